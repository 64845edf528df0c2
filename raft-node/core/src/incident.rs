//! Summarizes an incident in about ten lines: cause, consequences, impact on clients, current state and next step. The
//! input is events and their recorded causes, never log lines.

mod clients;
mod thread;

use std::collections::BTreeSet;
use std::time::Duration;

use clients::{felt, listed};
use thread::{Thread, place, thread};

use crate::code::{ConditionCode, EventCode, EventRow, Part};
use crate::time::UnixTime;

/// Lines of what followed.
const STEPS: usize = 6;
/// Other things that are named as open.
const OTHERS: usize = 3;

/// Something that happened, as a journal has it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Told {
    /// When, by the clock of the node that says so.
    pub at: UnixTime,
    /// Unique in the cluster.
    pub id: String,
    /// Name of the node that says so.
    pub node: String,
    /// Stable code.
    pub kind: String,
    /// What it is about.
    pub resource: String,
    /// In a sentence.
    pub text: String,
    /// The nodes and modules that `text` names, among its other values.
    pub names: Vec<String>,
    /// Id of what caused it, or empty.
    pub cause: String,
    /// Nodes and modules that it concerns besides.
    pub also: Vec<String>,
}

impl Told {
    fn code(&self) -> Option<EventCode> {
        EventCode::parse(&self.kind)
    }

    fn is(&self, codes: &[EventCode]) -> bool {
        EventCode::is_among(&self.kind, codes)
    }

    fn row(&self) -> EventRow {
        EventRow::of(&self.kind)
    }
}

/// What is not green now.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Open {
    /// Stable code.
    pub code: String,
    /// What it is about.
    pub resource: String,
    /// Name of the node on which it is, or empty.
    pub place: String,
    /// Since when, by the clock that events are told by.
    pub since: UnixTime,
    /// Whether it harms clients or waits for a person.
    pub red: bool,
    /// Why, in a sentence.
    pub cause: String,
    /// The nodes and modules that `cause` names, among its other values.
    pub names: Vec<String>,
    /// The command that ends it or shows more.
    pub next: String,
}

/// Which incident is asked for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Question {
    /// All names of a node or a module, its addresses among them; anything when empty.
    pub about: BTreeSet<String>,
    /// The last one that had begun by then; the last of all without.
    pub at: Option<UnixTime>,
}

impl Question {
    fn is_about(&self, name: &str) -> bool {
        self.about.is_empty() || self.about.contains(name)
    }

    /// People read and type times to the second.
    fn had_begun(&self, at: UnixTime) -> bool {
        self.at.is_none_or(|asked| at.0 / 1000 <= asked.0 / 1000)
    }
}

/// What the nodes know.
#[derive(Clone, Copy, Debug)]
pub struct Known<'t> {
    /// The journals of all nodes that answered, in any order, with what several of them say more than once.
    pub told: &'t [Told],
    /// What is not green.
    pub open: &'t [Open],
    /// Names of the nodes that did not answer.
    pub silent: &'t [String],
    /// The clock.
    pub now: UnixTime,
}

impl Known<'_> {
    /// Whether anything that is known has this name.
    #[must_use]
    pub fn names(&self, name: &str) -> bool {
        let told = |t: &Told| thread::matter(t).any(|m| m == name) || t.also.iter().any(|m| m == name);
        self.told.iter().any(told) || self.open.iter().any(|o| o.resource == name)
    }
}

/// An incident, told.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Story {
    /// The lines.
    pub lines: Vec<String>,
    /// What happened, in order.
    pub events: Vec<Told>,
    /// What to do.
    pub next: String,
}

/// Tells the incident that is asked for. `None`: nothing of the kind is known.
#[must_use]
pub fn story(known: &Known<'_>, question: &Question) -> Option<Story> {
    let thread = thread(known, question)?;
    let next = next(&thread, known.open);
    let mut lines = vec![headline(&thread, known.now)];
    lines.extend(repeated(&thread));
    lines.extend(steps(&thread));
    lines.push(format!("Clients: {}", felt(&thread, known.silent, known.now)));
    lines.push(format!("Now: {}", present(&thread)));
    if question.about.is_empty() && question.at.is_none() {
        lines.extend(others(&thread, known.open));
    }
    lines.push(format!("Next: {next}"));
    Some(Story { lines, events: thread.events.into_iter().cloned().collect(), next })
}

fn headline(thread: &Thread<'_>, now: UnixTime) -> String {
    let root = &thread.root;
    let ago = Duration::from_secs(now.0.saturating_sub(root.at.0) / 1000);
    let word = if root.row().part == Part::Asked { "Requested" } else { "Cause" };
    let text = sentence(thread, root);
    format!("{word}: {text}, {}, {} ago", root.at, humantime::format_duration(ago))
}

/// With the nodes on which it was, where the text does not say so.
fn sentence(thread: &Thread<'_>, told: &Told) -> String {
    let alike = thread.events.iter().filter(|t| t.kind == told.kind && t.text == told.text);
    let nodes: BTreeSet<&str> = alike.map(|t| place(t)).chain([place(told)]).collect();
    let nodes: Vec<&str> =
        nodes.into_iter().filter(|n| !n.is_empty() && !told.names.iter().any(|name| name == n)).collect();
    if nodes.is_empty() || told.id.starts_with("log-") {
        return told.text.clone();
    }
    format!("{} (on {})", told.text, listed(&nodes))
}

fn repeated(thread: &Thread<'_>) -> Option<String> {
    let times = if thread.repeats == 1 { "once".to_owned() } else { format!("{} times", thread.repeats) };
    (thread.repeats > 0).then(|| format!("  the same happened {times} in the hour before"))
}

/// What was asked for before, and what followed, with the time from the cause on; what is alike is told once.
fn steps(thread: &Thread<'_>) -> Vec<String> {
    let root = &thread.root;
    let line = |told: &Told| {
        let (sign, ms) =
            if told.at < root.at { ('-', root.at.0 - told.at.0) } else { ('+', told.at.0 - root.at.0) };
        format!("  {sign}{} {}", elapsed(ms), sentence(thread, told))
    };
    let mut seen = BTreeSet::from([(root.kind.as_str(), root.text.as_str())]);
    let lead = thread.lead.into_iter().filter(|lead| thread.events.iter().all(|t| t.id != lead.id));
    // The line about clients has what modules felt.
    let felt = [EventCode::ServiceStopped, EventCode::ServiceResumed, EventCode::ServiceRemoved];
    let all = lead.chain(thread.events.iter().copied().filter(|t| !t.is(&felt)));
    let news: Vec<&Told> = all.filter(|t| seen.insert((t.kind.as_str(), t.text.as_str()))).collect();
    let mut lines: Vec<String> = news.iter().take(STEPS).map(|told| line(told)).collect();
    if let (true, Some(last)) = (news.len() > STEPS, news.last()) {
        let until = elapsed(last.at.0.saturating_sub(root.at.0));
        lines.push(format!("  and {} more until +{until}", news.len() - STEPS));
    }
    lines
}

fn elapsed(ms: u64) -> String {
    if ms < 60_000 {
        return format!("{}.{:03} s", ms / 1000, ms % 1000);
    }
    humantime::format_duration(Duration::from_secs(ms / 1000)).to_string()
}

fn present(thread: &Thread<'_>) -> String {
    match (thread.open, thread.over) {
        (Some(open), _) => open.cause.clone(),
        (None, Some(over)) => {
            format!("resolved after {}", elapsed(over.0.saturating_sub(thread.root.at.0)))
        }
        (None, None) => format!("no open problem with {}", thread.root.resource),
    }
}

/// Other open problems that need attention.
fn others(thread: &Thread<'_>, open: &[Open]) -> Option<String> {
    let told = |o: &&Open| {
        let of_it = thread.events.iter().any(|t| thread::matter(t).any(|m| m == o.resource));
        let is_name = !o.resource.contains(' ') && !["cluster", "electors"].contains(&o.resource.as_str());
        let news = o.resource != thread.root.resource && !thread.root.names.contains(&o.resource);
        o.red && is_name && news && !of_it
    };
    let names: BTreeSet<&str> = open.iter().filter(told).map(|o| o.resource.as_str()).collect();
    let commands: Vec<String> = names.iter().take(OTHERS).map(|name| format!("farmctl why {name}")).collect();
    (!commands.is_empty()).then(|| format!("Also open: {}", commands.join(", ")))
}

/// What ends it or shows more. What comes and goes is told with the command for this very story: here that would lead back.
fn next(thread: &Thread<'_>, open: &[Open]) -> String {
    let is_unsteady = |o: &Open| o.code == ConditionCode::Unsteady;
    if let Some(open) = thread.open.filter(|o| !is_unsteady(o)) {
        return open.next.clone();
    }
    let again = open.iter().any(|o| is_unsteady(o) && thread::matter(&thread.root).any(|m| m == o.resource));
    match remedy(&thread.root) {
        general if again && general == "farmctl status" => "farmctl doctor".into(),
        remedy => remedy,
    }
}

/// What to do about what is over.
fn remedy(root: &Told) -> String {
    use EventCode::{CheckDown, KeeperFailed, ProcessDown, ScriptError, ScriptFailed};
    if root.is(&[ProcessDown, CheckDown, ScriptFailed, ScriptError, KeeperFailed]) {
        format!("farmctl module applog {} --node {}", root.resource, root.node)
    } else {
        "farmctl status".into()
    }
}
