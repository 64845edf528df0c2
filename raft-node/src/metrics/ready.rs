//! Whether this node serves a module, for external load balancers.

use farm_core::id::NodeId;
use farm_core::model::{Module, ModuleName, Phase, Readiness};

use crate::handles::Handles;

/// The reason why a node does not serve a module.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotReady {
    /// The module does not exist.
    #[error("there is no such module")]
    Unknown,
    /// Its application is not up here, or is draining.
    #[error("its application does not accept clients on this node")]
    NotOpen,
    /// The node is to get no clients, and the module has no filter that enforces this.
    #[error("this node is in maintenance, or its weight is 0")]
    Excluded,
    /// Weight 0, maintenance, or a node that has just joined.
    #[error("this node owns none of its clients")]
    NoShare,
    /// The filter or guard is missing or not attached.
    #[error("the filter or guard of this node is missing")]
    NoFilter,
    /// No majority of the electors grants a lease.
    #[error("this node has no lease")]
    NoLease,
}

/// The state of this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Host {
    /// It is neither in maintenance nor leaving.
    takes_part: bool,
    /// Whether the application accepts clients; `None` if there is none, or if it has not been checked yet.
    open: Option<Readiness>,
    /// No filter can be attached, so other nodes own the buckets of this one.
    refused: bool,
    /// Filter and guard are in place.
    sound: bool,
    /// The lease is valid.
    leased: bool,
}

/// Whether this node accepts clients of the module now.
///
/// # Errors
/// [`NotReady`], the first reason why it does not.
pub fn serves(handles: &Handles, name: &ModuleName) -> Result<(), NotReady> {
    let snapshot = handles.cluster.snapshot();
    let state = &snapshot.state;
    let host = Host {
        takes_part: state.nodes.get(&handles.cluster.me()).is_some_and(|node| state.takes_part(node)),
        open: handles.modules.readiness(name),
        refused: handles.host.unattached().is_some(),
        sound: handles.host.attached() && handles.host.sound(),
        leased: handles.lease.is_valid(),
    };
    judge(state.modules.get(name), handles.cluster.me(), host)
}

fn judge(module: Option<&Module>, me: NodeId, host: Host) -> Result<(), NotReady> {
    let module = module.ok_or(NotReady::Unknown)?;
    // A module without services needs no filter: it is ready if the application is up, even without a quorum.
    let unfiltered = !module.has_clients();
    let agreed = module.readiness(me);
    if host.open.filter(|_| unfiltered).unwrap_or(agreed) != Readiness::Open {
        return Err(NotReady::NotOpen);
    }
    if unfiltered {
        // A primary in maintenance serves until its secondary takes over.
        let eligible = module.mirror.is_some() || (host.takes_part && module.weight(me).0 > 0);
        // An external balancer must follow the choice among the servers, which only the buckets show.
        let is_reserve = module.has_reserves() && module.assignment.iter().all(|b| b.loser() != Some(me));
        if eligible && is_reserve {
            return Err(NotReady::NoShare);
        }
        return if eligible { Ok(()) } else { Err(NotReady::Excluded) };
    }
    if host.refused {
        return Err(NotReady::NoFilter);
    }
    let accepts = |phase: Phase, current: bool, previous: bool| match phase {
        Phase::Stable | Phase::Activate => current,
        // The previous owner accepts clients until the move.
        Phase::Prepare => previous,
        Phase::Move | Phase::MoveClosed => false,
    };
    let mine = |node: Option<NodeId>| node == Some(me);
    if !module.assignment.iter().any(|b| accepts(b.phase, mine(b.current), mine(b.previous))) {
        return Err(NotReady::NoShare);
    }
    match host {
        Host { sound: false, .. } => Err(NotReady::NoFilter),
        Host { leased: false, .. } => Err(NotReady::NoLease),
        Host { sound: true, leased: true, .. } => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::{IpAddr, Ipv4Addr};

    use farm_core::id::Epoch;
    use farm_core::model::{BucketState, Criterion, Definition, ModuleKind, Protocol};

    use super::*;

    const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 100));
    const ME: NodeId = NodeId(2);
    const OTHER: NodeId = NodeId(3);
    const HEALTHY: Host = Host { takes_part: true, open: None, refused: false, sound: true, leased: true };

    fn module(current: NodeId, previous: Option<NodeId>, phase: Phase) -> Module {
        let bucket =
            BucketState { current: Some(current), previous, phase, changed: Epoch(1), pending: Vec::new() };
        Module {
            services: BTreeMap::from([(
                (VIP.into(), Protocol::Tcp, 80.into()),
                Criterion::SourceAddress.into(),
            )]),
            assignment: vec![bucket].into(),
            ..Module::new(ModuleKind::Farm, 0, 1)
        }
    }

    #[test]
    fn only_a_node_that_accepts_new_clients_is_ready() {
        let judged = |current, previous, phase| judge(Some(&module(current, previous, phase)), ME, HEALTHY);
        assert_eq!(judged(ME, None, Phase::Stable), Ok(()));
        assert_eq!(judged(ME, Some(OTHER), Phase::Activate), Ok(()));
        assert_eq!(judged(OTHER, Some(ME), Phase::Prepare), Ok(()));
        for phase in [Phase::Prepare, Phase::Move, Phase::MoveClosed] {
            assert_eq!(judged(ME, Some(OTHER), phase), Err(NotReady::NoShare), "{phase:?}");
        }
        for phase in [Phase::Move, Phase::MoveClosed, Phase::Activate] {
            assert_eq!(judged(OTHER, Some(ME), phase), Err(NotReady::NoShare), "{phase:?}");
        }
        assert_eq!(judge(None, ME, HEALTHY), Err(NotReady::Unknown));
    }

    #[test]
    fn a_node_without_lease_or_filter_is_not_ready() {
        let judged = |host| judge(Some(&module(ME, None, Phase::Stable)), ME, host);
        assert_eq!(judged(Host { leased: false, ..HEALTHY }), Err(NotReady::NoLease));
        assert_eq!(judged(Host { sound: false, ..HEALTHY }), Err(NotReady::NoFilter));
        let refused = Host { refused: true, sound: false, ..HEALTHY };
        assert_eq!(judge(Some(&module(OTHER, None, Phase::Stable)), ME, refused), Err(NotReady::NoFilter));
    }

    #[test]
    fn a_module_without_services_is_ready_where_it_is_open() {
        let module = Module { services: BTreeMap::new(), ..module(OTHER, None, Phase::Stable) };
        let judged = |open| judge(Some(&module), ME, Host { open, leased: false, sound: false, ..HEALTHY });
        assert_eq!(judged(None), Ok(()));
        // Without a quorum, the cluster cannot record this.
        assert_eq!(judged(Some(Readiness::Closed)), Err(NotReady::NotOpen));
        let maintained = Host { takes_part: false, ..HEALTHY };
        assert_eq!(judge(Some(&module), ME, maintained), Err(NotReady::Excluded));
    }

    #[test]
    fn an_application_serves_where_it_is_open_and_not_while_it_closes() {
        let judged = |readiness| {
            let application = Some([(ME, readiness)].into());
            let definition = Some(Definition { revisions: Vec::new(), born: 1, application });
            judge(Some(&Module { definition, ..module(ME, None, Phase::Stable) }), ME, HEALTHY)
        };
        assert_eq!(judged(Readiness::Open), Ok(()));
        assert_eq!(judged(Readiness::Closing), Err(NotReady::NotOpen));
        assert_eq!(judged(Readiness::Closed), Err(NotReady::NotOpen));
    }
}
