//! Merges the events and the output of applications from all servers.

use std::time::UNIX_EPOCH;

use farm_core::code::{EventCode, EventRow, Severity};
use farm_proto::{Rpc, v1};
use futures::{StreamExt, TryStreamExt, stream};

use crate::client::{Client, rpc};
use crate::console::Visit;
use crate::facts;
use crate::problem::Result;

/// Calls for output that run at the same time, so that other calls to the nodes do not wait behind them.
const PARALLEL_CALLS: usize = 4;
/// Limit on the lines of output from all modules and servers together.
const OUTPUT_LINES: usize = 4000;
/// The fewest events that are read, because most events of a failover are hidden.
const EVENTS_MIN: usize = 600;
/// Output has no levels, so these parts of words mark a problem.
const PROBLEM_WORDS: &[&str] = &[
    "cannot",
    "denied",
    "emerg",
    "erreur",
    "error",
    "exception",
    "exited",
    "fail",
    "fatal",
    "killed",
    "panic",
    "refused",
    "warn",
    "échec",
];

pub(super) struct Entry {
    pub(super) unix_ms: u64,
    pub(super) node: String,
    /// The module that wrote the line; `None` for an event.
    pub(super) module: Option<String>,
    pub(super) text: String,
    pub(super) is_problem: bool,
    /// The page hides it by default.
    pub(super) is_technical: bool,
}

#[derive(Default)]
pub(super) struct Timeline {
    /// The oldest first.
    pub(super) entries: Vec<Entry>,
    /// The servers whose logs could not be read.
    pub(super) missing: Vec<String>,
}

/// An empty `module` or `node` means all of them.
pub(in crate::pages) async fn events(
    client: &Client,
    module: &str,
    node: &str,
    last: usize,
) -> Result<Vec<v1::Event>> {
    let request = v1::EventsRequest {
        module: module.into(),
        node: node.into(),
        all: node.is_empty(),
        last: last as u64,
        follow: false,
    };
    Ok(rpc!(client, events, request)?.try_collect().await?)
}

pub(in crate::pages) async fn output(
    client: &Client,
    module: &str,
    node: &str,
    last: usize,
) -> Result<Vec<String>> {
    let request = v1::ModuleApplogRequest {
        module: module.into(),
        node: node.into(),
        last: last as u64,
        follow: false,
    };
    let lines: Vec<String> =
        rpc!(client, module_applog, request)?.map_ok(|batch| batch.lines).try_concat().await?;
    Ok(lines.iter().map(|line| facts::without_colours(line)).collect())
}

/// Whether lists hide the event by default: a step of the protocol, or the audit of a call that has changed nothing.
pub(in crate::pages) fn is_technical(event: &v1::Event) -> bool {
    let is_read = |fact: &v1::Fact| fact.values.iter().any(|value| value.code == "did_download");
    match EventCode::parse(&event.kind) {
        Some(EventCode::Audit) => event.coded_text.as_ref().is_some_and(is_read),
        Some(EventCode::ModuleState) => false,
        _ => EventRow::of(&event.kind).severity == Severity::Routine,
    }
}

/// Whether a short list of the latest events shows it. The audit would repeat each change, and add refused forms.
pub(in crate::pages) fn is_notable(event: &v1::Event) -> bool {
    event.kind != EventCode::Audit && EventRow::of(&event.kind).severity != Severity::Routine
}

/// The text of an event. Those of scripts and health checks do not name their module and server, so these are added.
pub(in crate::pages) fn describe(visit: &Visit, event: &v1::Event) -> String {
    let (text, module) = (facts::event(visit.language, event), &event.resource);
    let is_named = event.coded_text.iter().flat_map(v1::Fact::names).any(|name| name == module);
    let lacks_place = event.index == 0 && visit.module(module).is_ok() && !is_named;
    if lacks_place { format!("{text} ({module}, {})", visit.node_name(event.node)) } else { text }
}

/// The time at the start of a line of output, and the rest.
pub(in crate::pages) fn split_time(line: &str) -> Option<(u64, &str)> {
    let (stamp, text) = line.split_once(' ')?;
    let since = humantime::parse_rfc3339(stamp).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some((since.as_millis().try_into().ok()?, text))
}

impl Timeline {
    /// Reads up to `last` entries of each log that the query selects.
    pub(super) async fn read(client: &Client, visit: &Visit, last: usize) -> Result<Self> {
        let (module, node) = (visit.query.value("module"), visit.query.value("node"));
        let silent =
            visit.nodes().filter(|(known, status)| !status.heard && (node.is_empty() || known.name == node));
        let mut timeline =
            Self { entries: Vec::new(), missing: silent.map(|(node, _)| node.name.clone()).collect() };
        if timeline.missing.contains(&node) {
            return Ok(timeline);
        }
        let events = events(client, &module, &node, last.max(EVENTS_MIN)).await?;
        timeline.add_events(visit, &events);
        let sources = sources(visit, &module, &node);
        let last = last.min(OUTPUT_LINES.div_ceil(sources.len().max(1)));
        let read = |(module, id): (String, u64)| async move {
            (output(client, &module, &visit.node_name(id), last).await, module, id)
        };
        for (lines, module, id) in
            stream::iter(sources).map(read).buffered(PARALLEL_CALLS).collect::<Vec<_>>().await
        {
            let ahead_ms =
                events.iter().rfind(|event| event.node == id).map_or(0, |event| event.clock_ahead_ms);
            match lines {
                Ok(lines) => timeline.add_output(&module, &visit.node_name(id), ahead_ms, &lines),
                Err(_) => timeline.missing.push(visit.node_name(id)),
            }
        }
        Ok(timeline.filtered(&visit.query.trimmed("text"), visit.query.has("problems")))
    }

    pub(super) fn add_events(&mut self, visit: &Visit, events: &[v1::Event]) {
        self.entries.extend(events.iter().map(|event| Entry {
            unix_ms: farm_view::median_time_ms(event),
            node: visit.node_name(event.node),
            module: None,
            text: describe(visit, event),
            is_problem: EventRow::of(&event.kind).severity == Severity::Problem,
            is_technical: is_technical(event),
        }));
    }

    /// `ahead_ms` is how far the clock of the node is ahead. A line without a time stays behind the previous one.
    pub(super) fn add_output(&mut self, module: &str, node: &str, ahead_ms: i64, lines: &[String]) {
        let mut time = lines.iter().find_map(|line| split_time(line)).map_or(0, |(time, _)| time);
        for line in lines {
            let text;
            (time, text) = split_time(line).unwrap_or((time, line));
            let lower = text.to_lowercase();
            self.entries.push(Entry {
                unix_ms: time.saturating_sub_signed(ahead_ms),
                node: node.into(),
                module: Some(module.into()),
                text: text.into(),
                is_problem: PROBLEM_WORDS.iter().any(|word| lower.contains(word)),
                is_technical: false,
            });
        }
    }

    /// Sorts the entries, and keeps those that contain every word of `search`.
    pub(super) fn filtered(mut self, search: &str, only_problems: bool) -> Self {
        let normalize = |text: &str| text.to_lowercase().replace('’', "'");
        let search = normalize(search);
        self.entries.retain(|entry| {
            let has = |word| normalize(&entry.text).contains(word) || entry.source().contains(word);
            (entry.is_problem || !only_problems) && search.split_whitespace().all(has)
        });
        self.entries.sort_by_key(|entry| entry.unix_ms);
        self.missing.sort();
        self.missing.dedup();
        self
    }
}

impl Entry {
    pub(super) fn source(&self) -> String {
        self.module.as_ref().map_or_else(|| self.node.clone(), |module| format!("{}/{module}", self.node))
    }
}

/// The selected modules with each server that reports their application.
fn sources(visit: &Visit, module: &str, node: &str) -> Vec<(String, u64)> {
    let modules = visit
        .modules()
        .filter(|(known, _)| visit.may(Rpc::module_applog) && (module.is_empty() || known.name == module));
    let all =
        modules.flat_map(|(module, status)| status.lives.iter().map(|life| (module.name.clone(), life.node)));
    all.filter(|(_, id)| node.is_empty() || visit.node_name(*id) == node).collect()
}
