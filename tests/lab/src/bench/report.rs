//! The result of a bench: its figures and where they were measured; as JSON and as tables.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::figure::Figure;
use super::group::commands;
use super::stats::Summary;
use crate::shell;

/// Version of the shape of the JSON; grows when a field changes its meaning or goes, not when one comes.
const SCHEMA: u32 = 1;
/// Unit of what is so many times something else.
pub(super) const RATIO: &str = "ratio";
/// Unit of frames per second of a core's time.
pub(super) const MEGAFRAMES: &str = "Mframes/s";
/// Units whose values are small.
const FINE: [&str; 2] = [RATIO, MEGAFRAMES];

/// Figures and where they were measured.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// Version of this shape.
    pub schema: u32,
    /// The versions and commits that were measured: several if parts were measured again.
    #[serde(default)]
    pub commits: BTreeSet<String>,
    /// Where the latest figures were measured.
    pub machine: Machine,
    /// The origin of the figures of each command, if parts were measured again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub origins: BTreeMap<String, Origin>,
    /// What.
    pub figures: Vec<Figure>,
}

/// What may differ between the parts of a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The version and the commit.
    pub commits: BTreeSet<String>,
    /// Version of the kernel.
    pub kernel: String,
}

/// Where figures were measured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// Processors: for three nodes, clients and the measuring itself.
    pub cores: usize,
    /// Version of the kernel.
    pub kernel: String,
    /// Profile that farm-lab was built with: `release` or `dev`.
    pub profile: String,
}

impl Machine {
    /// This one.
    ///
    /// # Errors
    /// The kernel does not tell.
    pub fn this() -> Result<Self> {
        let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").context("osrelease")?;
        let profile = if cfg!(debug_assertions) { "dev" } else { "release" };
        Ok(Self {
            cores: std::thread::available_parallelism()?.get(),
            // What follows the numbers names a build.
            kernel: kernel
                .split(|c: char| c != '.' && !c.is_ascii_digit())
                .next()
                .unwrap_or_default()
                .to_owned(),
            profile: profile.to_owned(),
        })
    }
}

impl Report {
    /// Without figures, from this machine.
    pub(super) fn begin() -> Result<Self> {
        let head = shell::run(Command::new("git").args(["describe", "--always", "--dirty", "--abbrev=7"]));
        let version = env!("CARGO_PKG_VERSION");
        // Outside of a clone, only the version is known.
        let commit = head.map_or_else(|_| version.to_owned(), |head| format!("{version} ({})", head.trim()));
        let (commits, machine) = ([commit].into(), Machine::this()?);
        Ok(Self { schema: SCHEMA, commits, machine, origins: BTreeMap::new(), figures: Vec::new() })
    }

    /// Adds the figures of a group.
    pub(super) fn add(&mut self, figures: Vec<Figure>) {
        self.figures.extend(figures);
        sort(&mut self.figures);
    }

    /// Reads what [`Report::write`] wrote.
    ///
    /// # Errors
    /// It cannot be read, has another shape, or a verdict does not follow from value and budget.
    pub fn read(path: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
        let report: Self = serde_json::from_str(&text).with_context(|| path.display().to_string())?;
        ensure!(report.schema == SCHEMA, "{} has schema {}, not {SCHEMA}", path.display(), report.schema);
        for figure in &report.figures {
            ensure!(figure.met == figure.judged(), "{}: met is {:?}", figure.name, figure.met);
        }
        Ok(report)
    }

    /// Together with what `before` has of other commands, in the order of a whole run.
    ///
    /// # Errors
    /// It was measured with other processors, or with another build profile.
    pub fn over(&self, before: &Self) -> Result<Self> {
        let (machine, other) = (&self.machine, &before.machine);
        ensure!(
            machine.cores == other.cores && machine.profile == other.profile,
            "the figures there are of {other:?}, these are of {machine:?}: name another --out"
        );
        let new: BTreeSet<&str> = self.figures.iter().map(|figure| figure.command.as_str()).collect();
        let kept = before.figures.iter().filter(|figure| !new.contains(figure.command.as_str()));
        let mut figures: Vec<Figure> = kept.chain(&self.figures).cloned().collect();
        sort(&mut figures);
        let origin = |figure: &Figure| {
            let report = if new.contains(figure.command.as_str()) { self } else { before };
            (figure.command.clone(), report.origin_of(figure))
        };
        let origins = figures.iter().map(origin).collect();
        Ok(Self { figures, origins, commits: &self.commits | &before.commits, ..self.clone() })
    }

    fn origin_of(&self, figure: &Figure) -> Origin {
        let whole = || Origin { commits: self.commits.clone(), kernel: self.machine.kernel.clone() };
        self.origins.get(&figure.command).cloned().unwrap_or_else(whole)
    }

    /// Writes it as JSON.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, path: &Path) -> Result<()> {
        let text = serde_json::to_string_pretty(self)? + "\n";
        std::fs::write(path, text).with_context(|| path.display().to_string())
    }

    /// Every figure, as a Markdown table.
    #[must_use]
    pub fn table(&self) -> String {
        let head = "| figure | unit | runs | mean | p50 | p99 | max | budget | |\n|---|---|---|---|---|---|---|---|---|\n";
        self.figures.iter().fold(head.to_owned(), |mut text, figure| {
            let _ = writeln!(text, "{}", line(figure));
            text
        })
    }

    /// Where the `figures` of one table were measured, in a sentence. Figures of two kernels do not stand in one table.
    pub(super) fn origin(&self, figures: &[&Figure]) -> Result<String> {
        let first = figures.first().context("a table without figures")?;
        let Origin { mut commits, kernel } = self.origin_of(first);
        for figure in figures {
            let other = self.origin_of(figure);
            ensure!(
                other.kernel == kernel,
                "one table has figures of Linux {kernel} ({}) and of Linux {} ({}): measure the older ones again",
                first.command,
                other.kernel,
                figure.command
            );
            commits.extend(other.commits);
        }
        let Machine { cores, profile, .. } = &self.machine;
        let commits = commits.into_iter().collect::<Vec<_>>().join(" and ");
        Ok(format!(
            "These figures hold for a {profile} build of {commits}, on Linux {kernel}. Servers, clients and the measurement \
             shared {cores} cores.\n"
        ))
    }
}

/// Into the order of the groups.
fn sort(figures: &mut [Figure]) {
    let order = commands();
    figures.sort_by_key(|figure| order.iter().position(|command| *command == figure.command));
}

fn line(figure: &Figure) -> String {
    let value = |part: fn(&Summary) -> f64| {
        figure.value.as_ref().map_or("-".into(), |summary| shown(part(summary), &figure.unit))
    };
    let [mean, p50, p99, max] = [value(|s| s.mean), value(|s| s.p50), value(|s| s.p99), value(|s| s.max)];
    let budget = figure.budget.map_or("-".into(), |budget| budget.text());
    let Figure { name, unit, .. } = figure;
    let (runs, verdict) = (runs(figure), verdict(figure));
    format!("| {name} | {unit} | {runs} | {mean} | {p50} | {p99} | {max} | {budget} | {verdict} |")
}

/// Small numbers need their second digit.
pub(super) fn shown(value: f64, unit: &str) -> String {
    if FINE.contains(&unit) { format!("{value:.2}") } else { format!("{value:.1}") }
}

pub(super) fn runs(figure: &Figure) -> String {
    let runs = figure.value.map_or(0, |summary| summary.runs);
    match figure.without_value {
        0 => runs.to_string(),
        without => format!("{runs} + {without} without value"),
    }
}

pub(super) fn verdict(figure: &Figure) -> &'static str {
    match figure.met {
        Some(true) => "met",
        Some(false) => "**missed**",
        None => "-",
    }
}

#[cfg(test)]
mod tests {
    use super::super::figure::Budget;
    use super::super::group::Group;
    use super::*;

    fn report(samples: &[Option<f64>]) -> Report {
        let plain = Figure::of(Group::Idle, "cpu", "CPU", "%", &[Some(1.0)]);
        let cut =
            Figure::of(Group::Idle, "cut", "time", "ms", samples).within(Budget::mean_p99(150.0, 200.0));
        Report { figures: vec![plain, cut], ..Report::begin().expect("this machine") }
    }

    #[test]
    fn the_table_has_every_figure() {
        let table = report(&[Some(100.0), None]).table();
        assert!(table.contains("| idle/cpu | % | 1 | 1.0 | 1.0 | 1.0 | 1.0 | - | - |"), "{table}");
        let missed = "| idle/cut | ms | 1 + 1 without value | 100.0 | 100.0 | 100.0 | 100.0 | mean <= 150, p99 <= 200 | **missed** |";
        assert!(table.contains(missed), "{table}");
    }

    #[test]
    fn ratios_are_shown_with_two_digits() {
        let ratio = Figure::of(Group::Idle, "share", "", RATIO, &[Some(0.79)]).within(Budget::at_least(0.8));
        assert!(line(&ratio).ends_with("| 0.79 | p50 >= 0.8 | **missed** |"), "{}", line(&ratio));
    }

    #[test]
    fn a_part_that_is_measured_anew_takes_its_old_place() {
        let of = |group: Group, value: f64| Figure::of(group, "x", "", "ms", &[Some(value)]);
        let with = |figures| Report { figures, ..Report::begin().expect("this machine") };
        let before = with(vec![of(Group::CommitToFlip, 1.0), of(Group::Idle, 2.0), of(Group::Verdict, 3.0)]);
        let before = Report { commits: ["earlier".to_owned()].into(), ..before };
        let both = with(vec![of(Group::Idle, 4.0)]).over(&before).expect("the same machine");
        let expected = vec![of(Group::CommitToFlip, 1.0), of(Group::Idle, 4.0), of(Group::Verdict, 3.0)];
        assert_eq!((both.figures, both.commits.len()), (expected, 2));
        let mut elsewhere = before.clone();
        elsewhere.machine.cores += 1;
        assert!(before.over(&elsewhere).is_err());
    }

    #[test]
    fn each_part_keeps_its_origin_and_a_table_has_one_kernel() -> Result<()> {
        let measured = |group: Group, commit: &str, kernel: &str| -> Result<Report> {
            let figures = vec![Figure::of(group, "x", "", "ms", &[Some(1.0)])];
            let machine = Machine { kernel: kernel.into(), ..Machine::this()? };
            Ok(Report { figures, machine, commits: [commit.to_owned()].into(), ..Report::begin()? })
        };
        let both =
            measured(Group::Idle, "second", "7.3")?.over(&measured(Group::CommitToFlip, "first", "6.18")?)?;
        let all = measured(Group::Verdict, "third", "7.3")?.over(&both)?;
        let figures: Vec<&Figure> = all.figures.iter().collect();
        assert!(all.origin(&figures[..1])?.contains("of first, on Linux 6.18."));
        assert!(all.origin(&figures[1..])?.contains("of second and third, on Linux 7.3."));
        assert!(all.origin(&figures).is_err());
        Ok(())
    }

    #[test]
    fn what_is_written_is_read_and_a_forged_verdict_is_not() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let mut report = report(&[Some(250.0)]);
        report.write(file.path()).expect("written");
        assert_eq!(Report::read(file.path()).expect("read"), report);
        report.figures[1].met = Some(true);
        report.write(file.path()).expect("written");
        assert!(Report::read(file.path()).is_err());
    }
}
