//! The record of incidents (ADR 38). Each node writes entries when things happen: its events, and the start and the end of
//! each red condition and of each share of clients that is not served ([`crate::observation`]). [`story()`] merges the records of all
//! nodes, and describes one incident.

mod availability;
mod merge;
mod story;

pub use availability::{DAY_MS, DAYS, Day, days};
pub use merge::{Bound, Interruption};
pub use story::{Known, Question, Story, stories, story};

use crate::Fact;
use crate::code::EventCode::{
    ClientsReset, NodeHeard, NodeIdle, NodeLeased, NodeReached, NodeSilent, NodeUnreached, ServiceResumed,
    ServiceStopped, VipDuplicate,
};
use crate::code::{ConditionCode, EventCode, EventRow, Fails, Part};
use crate::time::UnixTime;

/// All clients of a module, in thousandths.
pub const ALL_CLIENTS: u32 = 1000;
/// From this rank on, a fault only shows the effect of another one.
const SYMPTOM: u8 = 6;

/// An entry of a node's record.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Entry {
    /// When it happened.
    pub at: UnixTime,
    /// Unique in the cluster.
    pub id: String,
    /// The name of the node that wrote it.
    pub node: String,
    /// The code of the event or of the condition.
    pub kind: String,
    /// What it is about.
    pub resource: String,
    /// The sentence.
    pub text: Fact,
    /// The nodes and modules that `text` names, among its other values.
    pub names: Vec<String>,
    /// The id of the entry that caused it, or that it ends.
    pub cause: String,
    /// What it concerns besides. For a condition, the node on which it is; for a share, the resources that failed.
    pub also: Vec<String>,
    /// `None` for an event.
    pub observation: Option<Observation>,
    /// Its node had no lease, so it could not know what the other nodes did.
    pub isolated: bool,
    /// Its node did not see the change itself, so `at` is only a bound.
    pub inexact: bool,
}

/// A condition, or a share of clients that is not served.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Observation {
    /// The command that ends it or shows more.
    pub next: String,
    /// The clients of the module that are not served, in thousandths; 0 for a condition.
    pub unserved_permille: u32,
    /// This entry is its end.
    pub ended: bool,
}

impl Entry {
    fn is(&self, codes: &[EventCode]) -> bool {
        EventCode::is_among(&self.kind, codes)
    }

    /// Its role in an incident. An event names a cause more exactly than the condition that results from it.
    pub(crate) fn part(&self) -> Part {
        let Some(observation) = &self.observation else { return EventRow::of(&self.kind).part };
        match ConditionCode::parse(&self.kind).map(ConditionCode::row) {
            _ if observation.ended => Part::Nothing,
            _ if observation.unserved_permille > 0 => Part::Fault(SYMPTOM + 2),
            Some(row) if row.follows => Part::Nothing,
            Some(row) if !row.fault => Part::Follows,
            Some(row) if row.root => Part::Fault(0),
            Some(row) if row.symptom => Part::Fault(SYMPTOM),
            _ => Part::Fault(4),
        }
    }

    /// Whose clients a condition with its code fails.
    pub(crate) fn fails(&self) -> Fails {
        ConditionCode::parse(&self.kind).map_or(Fails::None, |code| code.row().fails)
    }

    fn is_symptom(&self) -> bool {
        matches!(self.part(), Part::Fault(SYMPTOM..))
    }

    /// An earlier version marks an isolated view only by naming the loss of its lease as the cause.
    fn is_isolated(&self) -> bool {
        self.isolated || (self.kind == ServiceStopped && !self.cause.is_empty())
    }

    /// The clients of the module `resource` that are not served from now on, in thousandths.
    pub(crate) fn unserved_permille(&self) -> u32 {
        let of_event = if self.kind == ServiceStopped { ALL_CLIENTS } else { 0 };
        self.observation.as_ref().map_or(of_event, |observation| observation.unserved_permille)
    }

    /// The resources that it is about. The effects that an isolated node sees are about that node.
    fn subjects(&self) -> impl Iterator<Item = &str> {
        let names = if self.is_isolated() && self.is_symptom() { &self.node } else { &self.resource };
        names.split(',').filter(|name| !["buckets", "electors"].contains(name))
    }

    /// The node on which it happened; empty if that is not known.
    pub(crate) fn place(&self) -> &str {
        match EventCode::parse(&self.kind) {
            Some(
                NodeSilent | NodeHeard | NodeIdle | NodeLeased | NodeUnreached | NodeReached | ClientsReset,
            ) => &self.resource,
            // The reporting node has only observed these.
            Some(ServiceStopped | ServiceResumed | VipDuplicate) => "",
            _ if self.observation.is_some() || self.id.starts_with("log-") => {
                self.also.first().map_or("", String::as_str)
            }
            _ => &self.node,
        }
    }
}
