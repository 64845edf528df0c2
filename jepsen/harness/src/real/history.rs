//! What was done to a real farm, and what its clients saw: the input of the judges and of the report.

use std::net::SocketAddr;
use std::time::Duration;

use farm_chaos::nemesis::Fault;
use farm_lab::Place;
use farm_lab::witness::{self, BootTime, Window};
use farm_tests::load::Seen;

use super::layout::Layout;

/// A period of the clock that all namespaces share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Period {
    pub from: BootTime,
    pub until: BootTime,
}

impl Period {
    /// From `from` until now.
    pub fn since(from: BootTime) -> Self {
        Self { from, until: BootTime::now() }
    }

    pub fn length(self) -> Duration {
        self.until.since(self.from)
    }

    pub fn contains(self, at: BootTime) -> bool {
        (self.from..=self.until).contains(&at)
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.from <= other.until && other.from <= self.until
    }
}

/// What a fault means for the judges.
#[derive(Clone, Debug, Default)]
pub struct Impact {
    /// Nodes that may lose their lease, and with it their connections.
    pub victims: Vec<Place>,
    /// A node that cannot have had a lease for a time.
    pub closed: Option<Window>,
    /// A node whose filter was taken away, so that only its guard protects it.
    pub unfiltered: Option<Place>,
}

/// A fault that was injected and has ended.
#[derive(Clone, Debug)]
pub struct Injected {
    pub fault: Fault,
    pub period: Period,
    /// Whether the node that led at the beginning of the episode is a victim.
    pub hit_leader: bool,
    pub impact: Impact,
}

/// Faults that overlap, and the recovery from them.
#[derive(Clone, Debug)]
pub struct Episode {
    /// From the first fault until the farm has recovered.
    pub period: Period,
    pub faults: Vec<Injected>,
}

/// One TCP connection whose data was checked.
#[derive(Clone, Debug)]
pub struct Connection {
    pub client: SocketAddr,
    pub node: Place,
    pub period: Period,
    pub end: End,
}

/// How a connection ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The client closed it.
    Closed,
    /// It was reset or timed out.
    Lost(String),
    /// Other data came back than was sent.
    Corrupt(String),
}

/// One attempt to append a unique number to the list in the farm's configuration.
#[derive(Clone, Debug)]
pub struct Change {
    pub node: Place,
    pub period: Period,
    /// The list that the client had read. The change applies only if that revision is still current.
    pub read: Vec<u32>,
    pub appended: u32,
    pub outcome: Outcome,
}

/// What a client was told about its change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Applied,
    /// Refused with this code.
    Refused(String),
    /// No answer, or an answer that leaves the outcome open.
    Unknown,
}

/// Everything that was recorded of one farm.
#[derive(Debug)]
pub struct History {
    pub layout: Layout,
    pub period: Period,
    pub nodes: Vec<Place>,
    pub episodes: Vec<Episode>,
    /// Why the farm did not recover from the last episode.
    pub stuck: Option<String>,
    /// Why the harness could not complete the last episode.
    pub interrupted: Option<String>,
    /// The lines of the daemons' logs that report a panic.
    pub panics: Vec<String>,
    pub packets: Seen,
    /// The connection attempts of the load, and who answered each.
    pub attempts: Vec<witness::Outcome>,
    /// The answers to datagrams.
    pub datagrams: Vec<witness::Acceptance>,
    pub connections: Vec<Connection>,
    pub changes: Vec<Change>,
    /// The list on each server at the end. Empty if the farm is stuck.
    pub lists: Vec<(Place, Vec<u32>)>,
    /// The epoch, electors, members and shares on each node at the end. Empty if the farm is stuck.
    pub states: Vec<(Place, String)>,
    /// Each run of the application of the standby module, in the order of the starts.
    pub standby_runs: Vec<(Place, Period)>,
    /// When the machine kept a thread waiting. A stall may explain a violation, but excuses none.
    pub stalls: Vec<Period>,
    /// When buckets changed their owners, according to the daemons' events. No judge uses this.
    pub epochs: Vec<BootTime>,
}

impl History {
    pub fn faults(&self) -> impl Iterator<Item = &Injected> {
        self.episodes.iter().flat_map(|episode| &episode.faults)
    }

    /// Seconds since the beginning.
    pub fn seconds(&self, at: BootTime) -> f64 {
        at.since(self.period.from).as_secs_f64()
    }
}
