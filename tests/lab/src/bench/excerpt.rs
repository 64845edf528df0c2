//! The figures that the documents show, as tables and as a plot. `docs/bench.json` has all others.

use std::fmt::Write;

use anyhow::{Context, Result, ensure};

use super::figure::Figure;
use super::report::{RATIO, Report, runs, shown, verdict};
use super::vrrp;

/// A description for the reader, and the name of the figure.
type Row = (&'static str, &'static str);

const SERVER: Row = ("one of three servers dies", "failover/directed/follower-cut/client/gap");
const LEADER: Row = ("the leader of three servers dies", "failover/directed/leader-cut/client/gap");
const WITNESS: Row = ("one of two dies, with a witness", "failover/two-and-witness/leader-cut/client/gap");
const ROUTER: Row = ("one of two dies, with a router", "failover/two-and-router/leader-cut/client/gap");
const APPLICATION: Row = ("the application crashes", "failover/directed/application-killed/client/gap");

const GAP: &str = "gap for the clients of the failed server";
/// The columns of the README: the title, and the groups in which a follower and the leader fail.
const RIVALS: [(&str, [&str; 2]); 4] = [
    ("Farm, `instant`", ["instant-follower", "instant-leader"]),
    ("Farm, `fast`", ["farm-follower", "farm-leader"]),
    ("keepalived, 10 ms", ["vrrp-10ms"; 2]),
    ("keepalived, 1 s", ["vrrp-1s"; 2]),
];
/// Its rows: the description, which of those groups, and the figure.
const HEADLINES: [(&str, usize, &str); 7] = [
    ("a server dies: gap for new connections", 0, "node-cut/gap"),
    ("the same if it is Farm's leader", 1, "node-cut/gap"),
    ("a server dies: an open connection that waits is reset after", 0, "node-cut/reset"),
    ("a planned move: gap for new connections", 0, "planned-move/gap"),
    ("a planned move: open connections that are lost", 0, "planned-move/lost"),
    ("the daemon freezes: gap for new connections", 0, "daemon-frozen/gap"),
    ("the daemon freezes: servers that accept the same client", 0, "daemon-frozen/holders-frozen"),
];
/// The tables of `docs/figures.md` show no median of fewer runs.
const RUNS_FOR_MEDIAN: usize = 20;
const FAILOVERS: &[Row] = &[
    ("a server is stopped on purpose", "failover/directed/graceful-leave/client/gap"),
    APPLICATION,
    ("the daemon is killed", "failover/directed/daemon-killed/client/gap"),
    ("the daemon is frozen", "failover/directed/daemon-frozen/client/gap"),
    SERVER,
    ("one of three servers dies, in flood mode", "failover/flood/follower-cut/client/gap"),
    LEADER,
    WITNESS,
    ROUTER,
];
const OTHER_CLIENTS: &[Row] = &[
    ("their entry node dies", "failover/directed/follower-cut/client/entry-dies/gap-of-others"),
    ("it dies as the leader", "failover/directed/leader-cut/client/entry-dies/gap-of-others"),
    (
        "it is one of two with a router, and its peer dies",
        "failover/two-and-router/leader-cut/client/entry-lives/gap-of-others",
    ),
];
const KEEPALIVED: &[Row] = &[
    ("Farm, `instant`: a follower dies", "against-keepalived/instant-follower/node-cut/gap"),
    ("Farm, `instant`: the leader dies", "against-keepalived/instant-leader/node-cut/gap"),
    ("keepalived, 10 ms: the master dies", "against-keepalived/vrrp-10ms/node-cut/gap"),
];
const STEADY: &[Row] = &[
    ("Farm, `fast`: idle", "steady/fast/idle"),
    ("Farm, `fast`: busy", "steady/fast/busy"),
    ("Farm, `instant`: idle", "steady/instant/idle"),
    ("Farm, `instant`: busy", "steady/instant/busy"),
    ("keepalived, 10 ms: idle", "steady/vrrp-10ms/idle"),
    ("keepalived, 10 ms: busy", "steady/vrrp-10ms/busy"),
];
const RESETS: &[Row] = &[
    ("5,000 connections: age", "resets/5000/age"),
    ("5,000 connections: all are reset after", "resets/5000/all-reset"),
    ("100,000 connections: age", "resets/100000/age"),
    ("100,000 connections: all are reset after", "resets/100000/all-reset"),
    ("100,000 connections: added CPU time, of one core", "resets/100000/cpu"),
    ("100,000 connections: added memory", "resets/100000/memory"),
];
const BROKEN: &[Row] = &[
    ("a drain: Farm", "routed/drain/farm"),
    ("a drain: plain ECMP", "routed/drain/ecmp"),
    ("a join: Farm", "routed/join/farm"),
    ("a join: plain ECMP", "routed/join/ecmp"),
    ("a change of a weight: Farm", "routed/weight/farm"),
    ("a change of a weight: plain ECMP", "routed/weight/ecmp"),
    ("a change of the route: Farm", "routed/route/farm"),
    ("a change of the route: plain ECMP", "routed/route/ecmp"),
    ("another server dies: Farm", "routed/death/farm"),
    ("another server dies: plain ECMP", "routed/death/ecmp"),
];
const ROUTED: &[Row] = &[
    (
        "a dead server's clients are served again, after its route and its lease have ended",
        "routed/served-again",
    ),
    ("HTTP requests through the hop, compared with direct ones", "routed/hop-keep-alive/to-direct"),
    ("the same with a connection for each request", "routed/hop-connection-each/to-direct"),
    (
        "HTTP requests through the hop, compared with HAProxy on that server",
        "routed/hop-keep-alive/to-haproxy",
    ),
    ("the same with a connection for each request", "routed/hop-connection-each/to-haproxy"),
];
const IDLE: &[Row] = &[
    ("CPU time, of one core", "idle/cpu"),
    ("resident memory", "idle/memory"),
    ("resident memory with 32 modules and 249 services", "idle/memory-when-large"),
];
const LOAD: &[Row] = &[
    ("open connections that end while all daemons restart", "flows/rolling-restart/ended"),
    ("longest stall of a connection during that restart", "flows/rolling-restart/stall"),
];
const COST: &[Row] = &[
    ("the filter accepts an IPv4 packet", "verdict/ipv4-accept"),
    ("HTTP requests through Farm, compared with direct ones", "http/farm-keep-alive/to-direct"),
    ("the same, forwarded by another node", "http/farm-forwarded-keep-alive/to-direct"),
    ("the same, through HAProxy instead of Farm", "http/haproxy-keep-alive/to-direct"),
];
/// The tables of `docs/figures.md`: the name of the block, the title of the first column, and the rows.
const TABLES: [(&str, &str, &[Row]); 10] = [
    ("failovers", GAP, FAILOVERS),
    ("other-clients", "gap for the clients of a healthy server", OTHER_CLIENTS),
    ("keepalived", "gap", KEEPALIVED),
    ("steady", "false failovers in 10 minutes", STEADY),
    ("resets", "resets", RESETS),
    ("broken", "connections that break", BROKEN),
    ("routed", "routed address", ROUTED),
    ("load", "under load", LOAD),
    ("cost", "cost", COST),
    ("idle", "an idle daemon", IDLE),
];

/// The layout of the plot, in pixels.
const LABELS_WIDTH: f64 = 280.0;
const BARS_WIDTH: f64 = 480.0;
const ROW_HEIGHT: usize = 26;
const TOP: usize = 40;
/// The axis has this many intervals, each a multiple of [`TICK_MS`].
const TICKS: u8 = 6;
const TICK_MS: f64 = 50.0;

impl Report {
    /// The table of the README: Farm beside keepalived.
    ///
    /// # Errors
    /// One of its figures was not measured.
    pub fn headlines(&self) -> Result<String> {
        let (mut rows, mut figures) = (String::new(), Vec::new());
        for (what, group, name) in HEADLINES {
            let row = RIVALS.iter().map(|(_, groups)| self.figure(&headline(groups[group], name)));
            let row = row.collect::<Result<Vec<_>>>()?;
            let cells = row.iter().copied().map(median).collect::<Result<Vec<_>>>()?;
            let _ = writeln!(rows, "| {what} | {} |", cells.join(" | "));
            figures.extend(row);
        }
        let tried = |figure: &&Figure| figure.value.map_or(0, |value| value.runs) + figure.without_value;
        let runs = figures.iter().map(tried).min().unwrap_or(0);
        let (titles, rule) = (RIVALS.map(|(title, _)| title).join(" | "), "|---".repeat(RIVALS.len() + 1));
        Ok(format!("| median of {runs} runs | {titles} |\n{rule}|\n{rows}\n{}", self.origin(&figures)?))
    }

    /// The blocks of `docs/figures.md`, by name. The block `missed` names the missed budgets that no table shows.
    ///
    /// # Errors
    /// One of their figures was not measured.
    pub fn excerpts(&self) -> Result<Vec<(&'static str, String)>> {
        let is_shown = |name: &str| TABLES.iter().flat_map(|table| table.2).any(|row| row.1 == name);
        let missed =
            self.figures.iter().filter(|figure| figure.met == Some(false) && !is_shown(&figure.name));
        let missed: Vec<String> = missed.map(|figure| format!("`{}`", figure.name)).collect();
        let missed = if missed.is_empty() { "none".to_owned() } else { missed.join(", ") };
        let missed = ("missed", format!("Other figures that miss their budget: {missed}.\n"));
        let tables = TABLES.iter().map(|(block, title, rows)| Ok((*block, self.excerpt(title, rows)?)));
        tables.chain([Ok(missed)]).collect()
    }

    /// The failover times as SVG: a bar up to the mean, and a line up to the highest value.
    ///
    /// # Errors
    /// One of them has no value.
    pub fn plot(&self) -> Result<String> {
        let value = |name| self.figure(name)?.value.with_context(|| format!("{name} has no value"));
        let values = FAILOVERS.iter().map(|(_, name)| value(name)).collect::<Result<Vec<_>>>()?;
        let highest = values.iter().map(|value| value.max).fold(1.0, f64::max);
        let tick = (highest / f64::from(TICKS) / TICK_MS).ceil() * TICK_MS;
        let length = |ms: f64| (ms / tick / f64::from(TICKS) * BARS_WIDTH).round();
        let bottom = TOP + ROW_HEIGHT * values.len();
        let (width, height) = (LABELS_WIDTH + BARS_WIDTH + 40.0, bottom + 30);
        let mut svg = format!(
            "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' font-family='sans-serif' \
             font-size='13'>\n<rect width='100%' height='100%' fill='white'/>\n\
             <text x='{LABELS_WIDTH}' y='24' font-weight='bold'>Gap for clients: mean (bar) and highest value (line)</text>\n"
        );
        for ms in (0..=TICKS).map(|n| f64::from(n) * tick) {
            let (x, y) = (LABELS_WIDTH + length(ms), bottom + 18);
            let _ = writeln!(
                svg,
                "<path d='M{x} {TOP}V{bottom}' stroke='#ddd'/><text x='{x}' y='{y}' text-anchor='middle'>{ms} ms</text>"
            );
        }
        for (row, ((what, _), value)) in FAILOVERS.iter().zip(values).enumerate() {
            let (x, y) = (LABELS_WIDTH, TOP + ROW_HEIGHT * row + ROW_HEIGHT / 2);
            let (mean, max) = (length(value.mean), length(value.max));
            let _ = writeln!(
                svg,
                "<text x='{x}' y='{y}' dx='-10' dy='4' text-anchor='end'>{what}</text>\
                 <path d='M{x} {y}h{mean}' stroke='#7aa9dc' stroke-width='16'/>\
                 <path d='M{x} {y}m{mean} 0H{}m0 -5v10' stroke='black'/>",
                x + max
            );
        }
        Ok(svg + "</svg>\n")
    }

    fn figure(&self, name: &str) -> Result<&Figure> {
        self.figures
            .iter()
            .find(|figure| figure.name == name)
            .with_context(|| format!("{name} was not measured"))
    }

    /// Figures that were measured once have one value instead of a distribution.
    fn excerpt(&self, title: &str, rows: &[Row]) -> Result<String> {
        let figures = rows.iter().map(|(_, name)| self.figure(name)).collect::<Result<Vec<_>>>()?;
        let are_single = figures.iter().all(|figure| runs(figure) == "1");
        let columns: &[&str] = if are_single { &["one run"] } else { &["runs", "mean", "median", "highest"] };
        let rule = "|---".repeat(columns.len() + 2);
        let mut table = format!("| {title} | {} | budget |\n{rule}|\n", columns.join(" | "));
        for ((what, _), figure) in rows.iter().zip(figures.iter().copied()) {
            let cell = |value: Option<f64>| value.map_or("-".to_owned(), |value| amount(value, figure));
            let median = figure.value.filter(|value| value.runs >= RUNS_FOR_MEDIAN).map(|value| value.p50);
            let [mean, median, highest] =
                [figure.value.map(|value| value.mean), median, figure.value.map(|value| value.max)].map(cell);
            let values = if are_single { mean } else { [runs(figure), mean, median, highest].join(" | ") };
            let budget = figure.budget.map(|budget| format!("{}: {}", budget.text(), verdict(figure)));
            let _ = writeln!(table, "| {what} | {values} | {} |", budget.unwrap_or_default());
        }
        Ok(format!("{table}\n{}", self.origin(&figures)?))
    }
}

fn headline(rival: &str, figure: &str) -> String {
    format!("{}/{rival}/{figure}", vrrp::NAME)
}

/// A figure without any value stands for something that did not happen. One that lacks only some says so.
fn median(figure: &Figure) -> Result<String> {
    let is_measured = figure.value.is_some() || figure.without_value > 0;
    ensure!(is_measured && figure.complaints.is_empty(), "{} was not measured", figure.name);
    Ok(match (figure.value, figure.without_value) {
        (None, _) => "never".to_owned(),
        (Some(value), 0) => amount(value.p50, figure),
        (Some(value), without) => format!("{} ({without} never)", amount(value.p50, figure)),
    })
}

/// Times are whole numbers, because the runs differ by more than a fraction.
fn amount(value: f64, figure: &Figure) -> String {
    match figure.unit.as_str() {
        RATIO => format!("{} ×", shown(value, RATIO)),
        unit @ ("s" | "ms" | "ns") => format!("{value:.0} {unit}"),
        unit @ ("%" | "MiB") => format!("{} {unit}", (value * 10.0).round() / 10.0),
        _ => format!("{}", (value * 10.0).round() / 10.0),
    }
}

#[cfg(test)]
mod tests {
    use super::super::figure::Budget;
    use super::super::group::Group;
    use super::*;

    fn figure(name: &str, samples: &[Option<f64>]) -> Figure {
        let figure = Figure::of(Group::Idle, "", "", "ms", samples).within(Budget::p99(200.0));
        Figure { name: name.to_owned(), ..figure }
    }

    /// A report in which every figure of the documents has these samples.
    fn report(samples: &[Option<f64>]) -> Result<Report> {
        let rows = TABLES.iter().flat_map(|table| table.2).map(|row| row.1.to_owned());
        let cells = HEADLINES
            .into_iter()
            .flat_map(|(_, group, name)| RIVALS.map(|(_, groups)| headline(groups[group], name)));
        let figures = rows.chain(cells).map(|name| figure(&name, samples)).collect();
        Ok(Report { figures, ..Report::begin()? })
    }

    #[test]
    fn a_row_has_its_runs_and_its_verdict() -> Result<()> {
        let met = report(&[Some(100.0), Some(120.0)].repeat(10))?.excerpt(GAP, FAILOVERS)?;
        assert!(met.contains("dies | 20 | 110 ms | 100 ms | 120 ms | p99 <= 200: met |"), "{met}");
        let few = report(&[Some(100.0), Some(120.0)])?.excerpt(GAP, FAILOVERS)?;
        assert!(few.contains("dies | 2 | 110 ms | - | 120 ms | p99 <= 200: met |"), "{few}");
        let once = report(&[Some(100.0)])?.excerpt(GAP, FAILOVERS)?;
        assert!(once.contains("| one run | budget |") && once.contains("dies | 100 ms | p99"), "{once}");
        let missed = report(&[None])?.excerpt(GAP, FAILOVERS)?;
        assert!(
            missed.contains("dies | 0 + 1 without value | - | - | - | p99 <= 200: **missed** |"),
            "{missed}"
        );
        Ok(())
    }

    #[test]
    fn the_headlines_show_farm_beside_keepalived() -> Result<()> {
        let mut report = report(&[Some(30.0); 2])?;
        report.figures.insert(0, figure("against-keepalived/vrrp-1s/daemon-frozen/gap", &[Some(7.0), None]));
        report.figures.insert(0, figure("against-keepalived/vrrp-10ms/daemon-frozen/gap", &[None, None]));
        let table = report.headlines()?;
        assert!(table.starts_with("| median of 2 runs |"), "{table}");
        assert!(table.contains("new connections | 30 ms | 30 ms | never | 7 ms (1 never) |"), "{table}");
        Ok(())
    }

    #[test]
    fn a_figure_that_was_not_measured_is_an_error() -> Result<()> {
        let empty = Report::begin()?;
        assert!(empty.headlines().is_err() && empty.excerpts().is_err() && empty.plot().is_err());
        assert!(report(&[])?.headlines().is_err(), "no run is not the same as never");
        Ok(())
    }

    #[test]
    fn a_missed_budget_outside_the_tables_is_named() -> Result<()> {
        let mut report = report(&[Some(100.0)])?;
        report.figures.insert(0, figure(SERVER.1, &[Some(300.0)]));
        report.figures.extend([figure("quick", &[Some(1.0)]), figure("slow", &[Some(300.0)])]);
        let (_, missed) = report.excerpts()?.pop().context("a block")?;
        assert_eq!(missed, "Other figures that miss their budget: `slow`.\n");
        Ok(())
    }

    #[test]
    fn the_axis_of_the_plot_covers_the_highest_value() -> Result<()> {
        let plot = report(&[Some(100.0), Some(500.0)])?.plot()?;
        assert!(plot.contains(">600 ms<") && plot.contains("h240'") && plot.contains("H680m"), "{plot}");
        Ok(())
    }
}
