//! Records for `farmctl why` when, and for how long, a node has no lease or a module is not served. No decision depends
//! on it.
//!
//! ```text
//!            lapsed for BRIEF             granted again
//!  leased ────────────────────▶ lapsed ─────────────────▶ leased
//! ```

use std::collections::{BTreeMap, BTreeSet};

use crate::code::EventCode;
use crate::id::NodeId;
use crate::model::{BucketState, Module, ModuleName, Phase, Readiness};
use crate::obstacle::Absence;
use crate::restart::Restart;
use crate::state::ClusterState;
use crate::time::{BootTime, Span};
use crate::{Fact, fact};

/// A shorter lapse is counted, but no event: TCP sends again later than that.
const BRIEF: Span = Span::millis(50);
/// A longer gap between two polls means that the process was frozen.
const FROZEN: Span = Span::seconds(1);

/// What is worth an event.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Change {
    /// The lease has run out, and too few electors are heard to get another one.
    QuorumLost {
        /// The names of the unreachable nodes.
        missing: Vec<String>,
    },
    /// The lease has run out for another reason.
    LeaseLost {
        /// For so long this process did not run.
        frozen: Option<Span>,
    },
    /// There is a lease again.
    LeaseRegained {
        /// How long there was none, where that is known.
        after: Option<Span>,
    },
    /// A module is no longer served.
    ServiceStopped {
        /// The module.
        module: ModuleName,
    },
    /// The module is served again.
    ServiceResumed {
        /// The module.
        module: ModuleName,
        /// The length of the outage, if known.
        after: Option<Span>,
    },
}

impl Change {
    /// Stable code for scripts.
    #[must_use]
    pub const fn code(&self) -> EventCode {
        match self {
            Self::QuorumLost { .. } => EventCode::QuorumLost,
            Self::LeaseLost { .. } => EventCode::LeaseLost,
            Self::LeaseRegained { .. } => EventCode::LeaseRegained,
            Self::ServiceStopped { .. } => EventCode::ServiceStopped,
            Self::ServiceResumed { .. } => EventCode::ServiceResumed,
        }
    }

    /// The sentence; `me` is the name of the node that notes it, `leased`: it had a lease when the outage began,
    /// and so saw what the other nodes did.
    #[must_use]
    pub fn text(&self, me: &str, leased: bool) -> Fact {
        let after = |event: Fact, length: &Option<Span>| match length {
            Some(length) => fact!("after", "{event} after {length}", event, length),
            None => event,
        };
        match self {
            Self::QuorumLost { missing } if missing.len() == 1 => fact!(
                "quorum_lost_one",
                "{name} lost quorum and accepts no clients: {missing} does not respond",
                name = me,
                missing = missing[0]
            ),
            Self::QuorumLost { missing } => fact!(
                "quorum_lost",
                "{name} lost quorum and accepts no clients: {missing} do not respond",
                name = me,
                missing = Fact::all_of(missing)
            ),
            Self::LeaseLost { frozen: Some(span) } => {
                fact!(
                    "lease_lost_frozen",
                    "{name} lost its lease and accepted no clients: farmd did not run for {span}",
                    name = me,
                    span
                )
            }
            Self::LeaseLost { frozen: None } => {
                fact!(
                    "lease_lost",
                    "{name} lost its lease and accepts no clients: its renewals are not answered in time",
                    name = me
                )
            }
            Self::LeaseRegained { after: length } => {
                after(fact!("node_leased", "{name} has a lease again", name = me), length)
            }
            Self::ServiceStopped { module } if leased => {
                fact!("service_stopped", "no node serves {module}", module)
            }
            Self::ServiceStopped { module } => fact!(
                "service_stopped_here",
                "no node that {name} reaches serves {module}",
                name = me,
                module
            ),
            Self::ServiceResumed { module, after: length } if leased => {
                after(fact!("service_resumed", "{module} is served again", module), length)
            }
            // Without a length, because other nodes may have served the module all the time.
            Self::ServiceResumed { module, .. } => {
                fact!(
                    "service_resumed_here",
                    "{name} reaches a node that serves {module} again",
                    name = me,
                    module
                )
            }
        }
    }
}

/// One observation of the lease.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Look {
    /// The instant.
    pub now: BootTime,
    /// End of the lease; 0: there was none yet.
    pub deadline: BootTime,
    /// How often a lease was extended only after it had run out.
    pub lapses: u64,
    /// Electors that are not heard, by name, and whether the others are too few.
    pub missing: (Vec<String>, bool),
}

/// The lease of this node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct LeaseWatch {
    last: Look,
    lost: Option<Option<BootTime>>,
}

impl LeaseWatch {
    /// `lost`: an earlier run of the daemon ended without a lease.
    #[must_use]
    pub fn new(lost: bool) -> Self {
        Self { last: Look::default(), lost: lost.then_some(None) }
    }

    /// What has changed, and when.
    pub fn look(&mut self, look: Look) -> Vec<(BootTime, Change)> {
        let last = std::mem::replace(&mut self.last, look.clone());
        let gap = look.now.since(last.now);
        let frozen = (last.now > BootTime(0) && gap >= FROZEN).then_some(gap);
        let mut changes = Vec::new();
        let unseen = frozen.is_some() && look.lapses > last.lapses;
        let ended = if unseen { last.deadline } else { look.deadline };
        let lapsed = ended > BootTime(0) && look.now.since(ended) >= BRIEF;
        if lapsed && self.lost.is_none() {
            self.lost = Some(Some(ended));
            changes.push((ended, cause(frozen, look.missing)));
        }
        if look.deadline > look.now
            && let Some(since) = self.lost.take()
        {
            let after = since.map(|since| look.now.since(since));
            changes.push((look.now, Change::LeaseRegained { after }));
        }
        changes
    }
}

/// A frozen process receives nothing, which does not mean that the other nodes have failed.
fn cause(frozen: Option<Span>, (missing, too_few): (Vec<String>, bool)) -> Change {
    if frozen.is_none() && too_few { Change::QuorumLost { missing } } else { Change::LeaseLost { frozen } }
}

/// Tracks the modules that are not served.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ServiceWatch {
    served: BTreeSet<ModuleName>,
    /// The start of each outage, if known.
    stopped: BTreeMap<ModuleName, Option<BootTime>>,
}

impl ServiceWatch {
    /// `stopped`: the modules that were not served when the previous run of the daemon ended.
    #[must_use]
    pub fn new(stopped: BTreeSet<ModuleName>) -> Self {
        let stopped = stopped.into_iter().map(|module| (module, None)).collect();
        Self { served: BTreeSet::new(), stopped }
    }

    /// What has changed. `since`: when what has stopped did. `serves`: whether a node may accept clients now, as far as is known
    /// here.
    pub fn look(
        &mut self,
        state: &ClusterState,
        (now, since): (BootTime, BootTime),
        serves: impl Fn(NodeId) -> bool,
    ) -> Vec<Change> {
        let served =
            |module: &Module| module.assignment.iter().any(|b| is_served(module, b, &serves, &serves));
        let before = std::mem::take(&mut self.served);
        // An outage of an earlier run stays, because a node that has rejoined knows no modules at first.
        self.stopped.retain(|name, since| since.is_none() || state.modules.contains_key(name));
        let mut changes = Vec::new();
        for (name, module) in &state.modules {
            if !module.has_clients() {
                continue;
            }
            if served(module) {
                self.served.insert(name.clone());
                if let Some(since) = self.stopped.remove(name) {
                    let after = since.map(|since| now.since(since));
                    changes.push(Change::ServiceResumed { module: name.clone(), after });
                }
            } else if before.contains(name) {
                self.stopped.insert(name.clone(), Some(since));
                changes.push(Change::ServiceStopped { module: name.clone() });
            }
        }
        changes
    }
}

/// Whether another node may accept clients. During a planned `restart` its filter serves on the longer lease, while the old
/// daemon sends nothing and the new one has no lease of its own yet.
#[must_use]
pub fn peer_may_accept(absence: Option<Absence>, restart: Option<&Restart>, now: BootTime) -> bool {
    match absence {
        None => true,
        Some(Absence::Idle) => restart.is_some(),
        Some(Absence::Silent(since)) => restart.is_some_and(|restart| now.since(since) < restart.lease),
    }
}

/// Whether new clients of the bucket are accepted, as `farm_common::decide` does it.
pub(crate) fn is_served(
    module: &Module,
    bucket: &BucketState,
    serves: impl Fn(NodeId) -> bool,
    forwards: impl Fn(NodeId) -> bool,
) -> bool {
    // A draining node accepts clients until its buckets have moved.
    let accepts = |node: NodeId| module.readiness(node) != Readiness::Closed && serves(node);
    let (current, previous) = (bucket.current, bucket.previous);
    match bucket.phase {
        Phase::Stable | Phase::Activate => current.is_some_and(accepts),
        Phase::Prepare => previous.is_some_and(accepts),
        // The previous owner sends them on, whether or not its own application runs.
        Phase::Move => current.is_some_and(accepts) && previous.is_none_or(forwards),
        Phase::MoveClosed => false,
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;
    use crate::id::{EntryId, Epoch};
    use crate::model::{Criterion, Definition, ModuleKind, Protocol};

    fn at(ms: u64) -> BootTime {
        BootTime(1_000_000_000_000 + ms * 1_000_000)
    }

    fn look(now: u64, deadline: u64, lapses: u64) -> Look {
        Look { now: at(now), deadline: at(deadline), lapses, ..Look::default() }
    }

    #[test]
    fn a_lapse_is_told_with_its_reason_and_its_length() {
        let mut watch = LeaseWatch::default();
        assert_eq!(watch.look(Look { now: at(0), ..Look::default() }), [], "there was no lease yet");
        assert_eq!(watch.look(look(100, 150, 0)), []);
        assert_eq!(watch.look(look(190, 150, 0)), [], "a brief one");
        let missing = vec!["node2".to_owned(), "node3".to_owned()];
        let lost = watch.look(Look { missing: (missing.clone(), true), ..look(200, 150, 0) });
        assert_eq!(lost, [(at(150), Change::QuorumLost { missing })]);
        assert_eq!(
            lost[0].1.text("node1", false),
            "node1 lost quorum and accepts no clients: node2 and node3 do not respond"
        );
        assert_eq!(watch.look(look(300, 150, 0)), [], "told once");
        let regained = watch.look(look(34_350, 34_400, 1));
        assert_eq!(regained, [(at(34_350), Change::LeaseRegained { after: Some(Span::millis(34_200)) })]);
    }

    #[test]
    fn a_daemon_that_was_frozen_says_so_whoever_runs_first() {
        let frozen = Change::LeaseLost { frozen: Some(Span::millis(8_000)) };
        let mut watch = LeaseWatch::default();
        watch.look(look(0, 100, 0));
        let missing = (vec!["node2".to_owned(), "node3".to_owned()], true);
        let told = watch.look(Look { missing, ..look(8_000, 100, 0) });
        assert_eq!(told, [(at(100), frozen.clone())], "it has heard nobody meanwhile");
        let mut watch = LeaseWatch::default();
        watch.look(look(0, 100, 0));
        let told = watch.look(look(8_000, 8_090, 1));
        let regained = Change::LeaseRegained { after: Some(Span::millis(7_900)) };
        assert_eq!(told, [(at(100), frozen), (at(8_000), regained)], "the lease is there again already");
    }

    #[test]
    fn what_an_earlier_run_had_lost_is_told_as_regained() {
        let mut watch = LeaseWatch::new(true);
        assert_eq!(watch.look(look(0, 100, 0)), [(at(0), Change::LeaseRegained { after: None })]);
        assert_eq!(watch.look(look(50, 150, 0)), []);
    }

    #[test]
    fn an_isolated_node_does_not_claim_an_outage_of_the_farm() {
        let resumed =
            Change::ServiceResumed { module: ModuleName("shop".into()), after: Some(Span::seconds(18)) };
        assert_eq!(resumed.text("node1", true), "shop is served again after 18s");
        assert_eq!(resumed.text("node1", false), "node1 reaches a node that serves shop again");
    }

    /// Clients are served in every step, even while the previous owner is being stopped.
    #[test]
    fn a_planned_move_is_no_outage_and_the_death_of_an_owner_is_one() {
        let (from, to) = (NodeId(1), NodeId(2));
        let mut module = Module::new(ModuleKind::Farm, 0, 1);
        let bucket = |phase, current, previous| BucketState {
            current: Some(current),
            previous,
            phase,
            changed: Epoch(1),
            pending: Vec::new(),
        };
        let steps = [
            bucket(Phase::Stable, from, None),
            bucket(Phase::Prepare, to, Some(from)),
            bucket(Phase::Move, to, Some(from)),
            bucket(Phase::Activate, to, Some(from)),
            bucket(Phase::Stable, to, None),
        ];
        let mut served = |readiness, serves: fn(NodeId) -> bool| {
            let application = Some([(from, readiness), (to, Readiness::Open)].into());
            module.definition = Some(Definition { revisions: Vec::new(), born: 0, application });
            steps.each_ref().map(|step| is_served(&module, step, serves, serves))
        };
        assert_eq!(served(Readiness::Open, |_| true), [true; 5]);
        assert_eq!(served(Readiness::Closing, |_| true), [true; 5]);
        assert_eq!(served(Readiness::Closed, |_| true), [false, false, true, true, true]);
        assert_eq!(served(Readiness::Open, |node| node == NodeId(2)), [false, false, false, true, true]);
    }

    #[test]
    fn a_planned_restart_is_no_outage_until_its_lease_ends() {
        let restart =
            Restart { entry: EntryId::default(), lease: Span::seconds(10), everybody: false, over: None };
        let silent = Some(Absence::Silent(at(0)));
        for absence in [silent, Some(Absence::Idle)] {
            assert!(peer_may_accept(absence, Some(&restart), at(3_000)));
            assert!(!peer_may_accept(absence, None, at(3_000)));
        }
        assert!(!peer_may_accept(silent, Some(&restart), at(10_000)));
        assert!(peer_may_accept(None, None, at(0)));
    }

    #[test]
    fn a_module_that_nobody_serves_any_more() {
        let (one, two) = (NodeId(1), NodeId(2));
        let stable = |node| BucketState {
            current: Some(node),
            previous: None,
            phase: Phase::Stable,
            changed: Epoch(1),
            pending: Vec::new(),
        };
        let vip = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 100));
        let module = Module {
            services: [((vip.into(), Protocol::Tcp, 80.into()), Criterion::SourceAddress.into())].into(),
            assignment: vec![stable(one), stable(two)].into(),
            ..Module::new(ModuleKind::Farm, 0, 2)
        };
        let name = ModuleName("shop".into());
        let state = ClusterState { modules: [(name.clone(), module)].into(), ..ClusterState::default() };
        let mut watch = ServiceWatch::default();
        assert_eq!(watch.look(&state, (at(0), at(0)), |_| false), [], "it was never served");
        assert_eq!(watch.look(&state, (at(0), at(0)), |_| true), []);
        assert_eq!(watch.look(&state, (at(10), at(10)), |node| node == two), [], "one is enough");
        assert_eq!(
            watch.look(&state, (at(900), at(20)), |_| false),
            [Change::ServiceStopped { module: name.clone() }]
        );
        let after = Some(Span::millis(970));
        assert_eq!(
            watch.look(&state, (at(990), at(20)), |_| true),
            [Change::ServiceResumed { module: name.clone(), after }]
        );
        let mut rejoined = ServiceWatch::new([name.clone()].into());
        assert_eq!(rejoined.look(&ClusterState::default(), (at(0), at(0)), |_| false), []);
        assert_eq!(
            rejoined.look(&state, (at(10), at(10)), |_| true),
            [Change::ServiceResumed { module: name, after: None }]
        );
    }
}
