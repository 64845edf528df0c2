//! `farmctl status`: nodes, modules, what is not green and the next step, on one terminal screen.

use farm_proto::v1::{self, LifeStatus, Place};

use super::module::place;
use super::status::{raft, title};
use super::table::{Paint, Table, Text};
use super::words::{Names, percent, service};
use super::{mirror, standby, state};
use crate::view::mirror::{MirrorView, in_transition};
use crate::view::standby::{accepts_clients, is_inactive};
use crate::view::{BUCKETS, Level, Open, State};

/// Lines of the smallest common terminal (DEC VT100). The output never has more.
const LINES: usize = 24;
/// Lines that are always there: the first and the last one, three blank lines, two table headers.
const FIXED: usize = 7;
/// Lines that are reserved for what is not green, because that matters most.
const PROBLEMS: usize = 6;
/// Most lines for recommendations: those that come first.
const RECOMMENDATIONS: usize = 2;

/// A line of a table, and its level.
pub(super) type Row = (Level, Vec<Text>);

/// The whole screen, at most 24 lines.
#[must_use]
pub fn screen(status: &v1::StatusResponse, colour: bool) -> String {
    if !status.member {
        return super::status::alone(status, colour);
    }
    let names = Names::of(status);
    let problems = problems(status);
    let nodes: Vec<Row> = status.nodes.iter().filter_map(|node| node_row(status, node)).collect();
    let modules: Vec<Row> = status.modules.iter().filter_map(|m| module_row(status, m, &names)).collect();
    let line = |r: &v1::Recommendation| format!("recommended: {} ({})\n", r.next, r.text);
    let recommended = status.recommendations.iter().take(RECOMMENDATIONS).map(line);
    let felt = status.incident.iter().filter(|incident| !incident.interruptions.is_empty());
    let incident = felt.map(|incident| format!("last incident: {} (farmctl why)\n", incident.clients));
    let notes: Vec<String> = incident.chain(recommended).collect();
    let room = LINES - FIXED - notes.len();
    let wanted = problems.len().min(PROBLEMS);
    let for_nodes = nodes.len().min((room - wanted).saturating_sub(modules.len()).max((room - wanted) / 2));
    let for_modules = modules.len().min(room - wanted - for_nodes);
    let for_problems = problems.len().min(room - for_nodes - for_modules);
    let parts = [
        head(status, &names, &problems, colour),
        table(&["NODE", "STATE", "RAFT", "APPLICATIONS"], nodes, for_nodes, colour),
        table(&["MODULE", "STATE", "SERVICES", "SHARES"], modules, for_modules, colour),
        listed(&problems, for_problems, colour) + &notes.concat(),
    ];
    let mut steps = problems.iter().map(|p| &p.next).chain(status.recommendations.iter().map(|r| &r.next));
    let next = steps.next().map_or("nothing to do", String::as_str);
    format!("{}Next: {next}\n", parts.join("\n"))
}

/// What is not green, the worst first; within a level in the order of the daemon.
pub(super) fn problems(status: &v1::StatusResponse) -> Vec<Open> {
    let mut problems = Open::all(status);
    problems.sort_by_key(|problem| std::cmp::Reverse(problem.level));
    problems
}

/// The overall level, and the number of conditions that are not green.
pub(super) fn word(problems: &[Open]) -> (Level, String) {
    let level = problems.first().map_or(Level::Green, |problem| problem.level);
    let word = match (level, problems.len()) {
        (Level::Green, _) => "GREEN".into(),
        (worst, 1) => format!("{}, 1 condition not green", worst.word()),
        (worst, count) => format!("{}, {count} conditions not green", worst.word()),
    };
    (level, word)
}

fn head(status: &v1::StatusResponse, names: &Names, problems: &[Open], colour: bool) -> String {
    let (level, word) = word(problems);
    let leader = if status.leader == 0 { "none".into() } else { names.name(status.leader) };
    format!(
        "cluster {}: {}   leader {leader}   epoch {}   (reported by {})\n",
        status.name,
        level.paint(&word, colour),
        status.epoch,
        names.name(status.answered_by)
    )
}

pub(super) fn node_row(status: &v1::StatusResponse, entry: &v1::NodeStatus) -> Option<Row> {
    let node = entry.node.as_ref()?;
    let state = State::of(entry, status.epoch);
    let lives = status.modules.iter().flat_map(|m| &m.lives).filter(|life| life.node == node.id);
    let (mut level, mut words) = (state.level(), Vec::new());
    let mut up = 0;
    for life in lives {
        if (life.place(), life.status()) == (Place::Up, LifeStatus::Ready) {
            up += 1;
        } else {
            level = level.max(life_level(life));
            words.push(format!("{} {}", life.module, life_word(life)));
        }
    }
    if up > 0 {
        words.insert(0, format!("{up} up"));
    }
    let applications = if words.is_empty() { "-".into() } else { words.join(", ") };
    let cells = [
        Text::plain(&node.name),
        state::text(state, entry),
        Text::plain(raft(status, entry)),
        Text::plain(&applications),
    ];
    Some((level, cells.into()))
}

fn module_row(cluster: &v1::StatusResponse, status: &v1::ModuleStatus, names: &Names) -> Option<Row> {
    let module = status.module.as_ref()?;
    let (level, state) = module_state(cluster, status, module);
    let services = match module.services.as_slice() {
        [] => "-".into(),
        [only] => service(only),
        [first, more @ ..] => format!("{} and {} more", service(first), more.len()),
    };
    let share = |share: &v1::Share| format!("{} {}", names.name(share.node), percent(share.buckets));
    let some: Vec<String> = open_shares(cluster, status).filter(|s| s.buckets > 0).map(share).collect();
    let shares = if module.services.is_empty() || some.is_empty() { "-".into() } else { some.join(", ") };
    let cells =
        [Text::plain(&module.name), Text::level(&state, level), Text::plain(&services), Text::plain(&shares)];
    Some((level, cells.into()))
}

/// The shares of nodes that can accept clients. A node without a filter, or whose application does not run, accepts none even if it owns buckets.
pub(super) fn open_shares<'a>(
    cluster: &'a v1::StatusResponse,
    status: &'a v1::ModuleStatus,
) -> impl Iterator<Item = &'a v1::Share> {
    let closed = |id: u64| {
        let of_node = |n: &&v1::NodeStatus| n.node.as_ref().is_some_and(|node| node.id == id);
        cluster.nodes.iter().find(of_node).is_some_and(|found| {
            found.filter_ok == Some(false)
                || found.node.as_ref().is_some_and(|node| is_inactive(status, node))
        })
    };
    let is_down = |id: u64| status.lives.iter().any(|life| life.node == id && !accepts_clients(status, life));
    // The last server is still up while its stop script runs.
    let name = status.module.as_ref().map(|module| &module.name);
    let is_served = !cluster.conditions.iter().any(|c| c.code == "not_served" && Some(&c.resource) == name);
    let is_served = is_served && !has_no_quorum(cluster);
    status.shares.iter().filter(move |share| is_served && !closed(share.node) && !is_down(share.node))
}

/// Whether the node that has answered has neither a leader nor a lease.
pub(super) fn has_no_quorum(cluster: &v1::StatusResponse) -> bool {
    ["no_leader", "no_lease"].iter().all(|code| cluster.conditions.iter().any(|c| c.code == *code))
}

/// The state of a module, and its level.
pub(super) fn module_state(
    cluster: &v1::StatusResponse,
    status: &v1::ModuleStatus,
    module: &v1::Module,
) -> (Level, String) {
    let nodes = cluster.nodes.len();
    let owned: u32 = open_shares(cluster, status).map(|share| share.buckets).sum();
    let served = module.services.is_empty() || owned >= BUCKETS;
    let application = module.definition.as_ref().is_some_and(|d| d.application);
    let up = status.lives.iter().filter(|life| life.status() == LifeStatus::Ready).count();
    let worst = status.lives.iter().map(life_level).max().unwrap_or(Level::Green);
    let has_fault = cluster.conditions.iter().any(|found| found.resource == module.name && !found.passing);
    match (application, served) {
        // Other nodes may have a quorum, so it is unknown whether the module is served.
        _ if !module.services.is_empty() && has_no_quorum(cluster) => (Level::Red, "no quorum".into()),
        (_, false) if owned > 0 => (Level::Red, format!("{} not served", percent(BUCKETS - owned))),
        (true, _) if up == 0 && status.lives.iter().all(|l| l.place() == Place::Stop && !l.failed) => {
            (Level::Yellow, "stopped".into())
        }
        (_, false) => (Level::Red, "not served".into()),
        (true, true) if status.mirror.is_some() => {
            let summary = MirrorView::of(cluster, status).as_ref().and_then(mirror::summary);
            summary.unwrap_or_else(|| (worst.max(Level::Yellow), "not up".into()))
        }
        _ if has_fault && worst < Level::Red => (Level::Red, "has a fault".into()),
        (_, true) if status.standby.as_ref().is_some_and(|standby| !standby.active.is_empty()) => {
            (worst, status.standby.as_ref().map(standby::summary).unwrap_or_default())
        }
        (true, true) if up < status.lives.len() => (worst, format!("up on {up} of {nodes}")),
        (true, true) => (worst, "up".into()),
        (false, true) if status.open_changes > 0 => (Level::Yellow, "served, moving".into()),
        (false, true) => (Level::Green, "served".into()),
    }
}

fn life_level(life: &v1::ModuleLife) -> Level {
    match (life.status(), life.place()) {
        _ if life.failed => Level::Red,
        (LifeStatus::Ready, _) => Level::Green,
        (LifeStatus::NotReady, Place::Wait) => Level::Red,
        (LifeStatus::NotReady | LifeStatus::Transient | LifeStatus::Unspecified, _) => Level::Yellow,
    }
}

fn life_word(life: &v1::ModuleLife) -> &'static str {
    match (life.status(), life.place()) {
        _ if life.failed => "failed",
        (_, Place::Prim | Place::Alone | Place::Second) if !in_transition(life) => place(life),
        (LifeStatus::Ready, _) => "up",
        (LifeStatus::NotReady, Place::Wait) => "waiting",
        (LifeStatus::NotReady, _) => "stopped",
        (LifeStatus::Transient, _) => "on its way",
        (LifeStatus::Unspecified, _) => "unknown",
    }
}

/// The rows. If there is no room for all, the worst ones and the number of the others.
fn table(header: &[&str], mut rows: Vec<Row>, room: usize, colour: bool) -> String {
    let mut table = Table::new(header);
    let all = rows.len();
    if all > room {
        rows.sort_by_key(|(level, _)| std::cmp::Reverse(*level));
        let hidden = rows.split_off(room.saturating_sub(1));
        let bad = hidden.iter().filter(|(level, _)| *level != Level::Green).count();
        let word = if bad == 0 { "all green".into() } else { format!("{bad} not green") };
        rows.push((Level::Green, vec![Text::plain(&format!("{} more", hidden.len())), Text::plain(&word)]));
    }
    rows.into_iter().for_each(|(_, cells)| table.row(cells));
    table.draw(colour)
}

/// What is not green, one line each.
fn listed(problems: &[Open], room: usize, colour: bool) -> String {
    let shown = if problems.len() > room { room.saturating_sub(1) } else { problems.len() };
    let line = |open: &Open| {
        let word = if open.level == Level::Red { "red" } else { "yellow" };
        format!("{} {}: {}\n", open.level.paint(word, colour), title(open), open.cause)
    };
    let mut text: String = problems.iter().take(shown).map(line).collect();
    if shown < problems.len() {
        text.push_str(&format!("{} more: farmctl cluster status\n", problems.len() - shown));
    }
    text
}
