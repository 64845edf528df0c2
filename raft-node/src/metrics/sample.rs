//! The values of the metrics at one moment. Reading them needs no other node, no lease thread and no disk.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use farm_common::tally::{PeerCounts, ServiceCounts};
use farm_core::code::ConditionCode;
use farm_core::id::NodeId;
use farm_core::model::{Module, ModuleName, Phase};
use farm_core::service::label;
use farm_core::time::BootTime;
use farm_proto::v1;
use farm_supervisor::RunLabels;
use farm_telemetry::histogram::Histogram;
use farm_traffic::Spread;

use super::ready;
use crate::handles::Handles;
use crate::health::{mirrors, reach, status};

/// This node at one moment.
#[derive(Debug, Default)]
pub(super) struct Sample {
    /// Its name; empty before it is a member.
    pub node: String,
    /// The values of a member.
    pub member: Option<MemberSample>,
}

/// The values of a member.
#[derive(Debug)]
pub(super) struct MemberSample {
    /// The filter's counters; none without a filter.
    pub packets: Vec<v1::Counter>,
    /// Counters and refused attempts, by module and service.
    pub services: Vec<(String, String, ServiceCounts, u64)>,
    /// Forwarded packets by the name of the peer.
    pub peers: Vec<(String, PeerCounts)>,
    /// Whether a filter is attached.
    pub attached: bool,
    /// Whether filter and guard are in place, or not needed.
    pub sound: bool,
    /// The lease.
    pub lease: Lease,
    /// Epoch of the state, and of the filter.
    pub epochs: (u64, u64),
    /// All modules.
    pub modules: Vec<ModuleSample>,
    /// Applications on this node.
    pub lives: Vec<v1::ModuleLife>,
    /// Runs of scripts on this node.
    pub runs: Vec<(RunLabels, Histogram)>,
    /// Time until an appended entry of the log was on the disk.
    pub flushes: Histogram,
    /// Raft.
    pub raft: Raft,
    /// Number of tie-breaks, by result.
    pub tie_breaks: BTreeMap<&'static str, u64>,
    /// Number of conditions that are not green, by code and whether they end automatically.
    pub conditions: BTreeMap<(String, bool), u64>,
}

/// This node's lease.
#[derive(Debug)]
pub(super) struct Lease {
    /// Seconds until it expires.
    pub left: f64,
    /// Time that was left each time it was renewed.
    pub margins: Histogram,
    /// How often electors granted it.
    pub grants: u64,
    /// How often it had expired when it was granted.
    pub lapses: u64,
    /// Packets that were refused.
    pub refused: u64,
}

/// This node's part of a module.
#[derive(Debug)]
pub(super) struct ModuleSample {
    /// Its name.
    pub module: String,
    /// Buckets that it owns, or will own after the open change.
    pub owned: usize,
    /// Buckets that were moved to other nodes, with connections that may still be here.
    pub leaving: usize,
    /// Buckets of all nodes that are being moved.
    pub open: usize,
    /// Buckets without an owner: their clients are not served.
    pub unowned: usize,
    /// Connections that are draining from this node.
    pub draining: u64,
    /// Connections in the buckets that it owns; `None` before the first count.
    pub spread: Option<Spread>,
    /// Whether it accepts clients.
    pub ready: bool,
    /// For a mirror, the servers that have every acknowledged write.
    pub copies: Option<usize>,
}

/// Raft as this node knows it.
#[derive(Debug)]
pub(super) struct Raft {
    /// Highest term seen.
    pub term: u64,
    /// Index of the last entry applied.
    pub applied: u64,
    /// Id of the leader; 0 for none.
    pub leader: u64,
    /// Whether this node is the leader.
    pub leads: bool,
    /// Whether this node is a voter.
    pub votes: bool,
}

impl Sample {
    /// Reads everything.
    pub(super) fn of(handles: Option<(&Handles, v1::LookResponse)>) -> Self {
        let node = handles.as_ref().map(|(m, _)| m.name.clone()).unwrap_or_default();
        Self { node, member: handles.map(|(handles, report)| MemberSample::of(handles, &report)) }
    }
}

impl MemberSample {
    fn of(handles: &Handles, report: &v1::LookResponse) -> Self {
        let snapshot = handles.cluster.snapshot();
        let (state, role) = (&snapshot.state, handles.cluster.role());
        // Counters that cannot be read now are left out, as in `node counters`.
        let packets = farm_traffic::counters(&handles.host).ok().flatten().unwrap_or_default();
        let mut conditions = BTreeMap::new();
        let reports = BTreeMap::from([(handles.cluster.me(), report.clone())]);
        // One node cannot know whether a check fails on every node.
        let reported = status::reported(state, &reports, &reach::judged(state, &reports));
        let reported = reported.into_iter().filter(|c| c.code != ConditionCode::NotHealthy);
        for condition in handles.health.conditions().into_iter().chain(reported) {
            *conditions.entry((condition.code, condition.passing)).or_default() += 1;
        }
        let totals = handles.host.tallies.totals();
        let services = totals.services.into_iter().filter_map(|(service, counts)| {
            let (module, _) = state.module_of(service.0)?;
            Some((module.0.clone(), label(service), counts, handles.host.tallies.refused(&service)))
        });
        // A node that has rejoined is in the state twice for a while, and a name must have one row.
        let peers =
            totals.peers.into_iter().filter(|(id, _)| state.node_named(&state.name_of(*id)) == Some(*id));
        Self {
            packets,
            services: services.collect(),
            peers: peers.map(|(id, counts)| (state.name_of(id), counts)).collect(),
            attached: handles.host.attached(),
            sound: handles.host.sound(),
            lease: Lease::of(handles),
            epochs: (state.epoch.0, report.applied),
            modules: state
                .modules
                .iter()
                .map(|(name, m)| ModuleSample::of(handles, name, m, report))
                .collect(),
            lives: report.lives.clone(),
            runs: handles.modules.runs.read(),
            flushes: handles.flushes.read(),
            raft: Raft {
                term: role.term,
                applied: snapshot.last_applied.index,
                leader: handles.health.leader().map_or(0, |leader| leader.0),
                leads: role.leader == Some(handles.cluster.me()),
                votes: role.voters.contains(&handles.cluster.me()),
            },
            tie_breaks: handles.tie_break.status.counts(),
            conditions,
        }
    }
}

impl Lease {
    fn of(handles: &Handles) -> Self {
        let readings = &handles.lease.readings;
        let left = BootTime(handles.lease.deadline()).since(farm_lease::now());
        Self {
            left: std::time::Duration::from_nanos(left.0).as_secs_f64(),
            margins: readings.margins.read(),
            grants: readings.grants.load(Ordering::Relaxed),
            lapses: readings.lapses.load(Ordering::Relaxed),
            refused: readings.refused.load(Ordering::Relaxed),
        }
    }
}

impl ModuleSample {
    fn of(handles: &Handles, name: &ModuleName, module: &Module, report: &v1::LookResponse) -> Self {
        let mine = |node: Option<NodeId>| node == Some(handles.cluster.me());
        let draining = report.draining.iter().find(|sockets| sockets.module == name.0);
        Self {
            module: name.0.clone(),
            owned: module.assignment.iter().filter(|b| mine(b.current)).count(),
            leaving: module.assignment.iter().filter(|b| mine(b.previous)).count(),
            open: module.assignment.iter().filter(|b| b.phase != Phase::Stable).count(),
            unowned: module.assignment.iter().filter(|b| b.current.is_none()).count(),
            draining: draining.map_or(0, |sockets| sockets.sockets),
            spread: handles.host.spreads.of(name),
            ready: ready::serves(handles, name).is_ok(),
            copies: module.mirror.as_ref().map(|mirror| mirrors::up_to_date(mirror).len()),
        }
    }
}
