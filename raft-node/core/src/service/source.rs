//! The source from which one server can connect to another as a client would.

use core::net::SocketAddr;

use crate::id::NodeId;
use crate::model::{Criterion, Phase, ServiceKey, VirtualIp};
use crate::state::ClusterState;
use crate::table::bucket_of;

/// Source ports start above those that Linux chooses for its own connections.
const FIRST_PORT: u16 = 61_000;
/// So many ports almost surely have one for a server with 1 % of the buckets.
const PORTS: u16 = 1024;

/// How a probe travels.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProbeSource {
    /// The position of the link among those of the sender.
    pub link: usize,
    /// Its source, which belongs to a bucket of the target.
    pub from: SocketAddr,
    /// The MAC of the target.
    pub to: [u8; 6],
}

/// A source of `sender` that `target` accepts for `service` like any client. There may be none if the service balances
/// by address.
#[must_use]
pub fn probe_source(
    state: &ClusterState,
    sender: NodeId,
    target: NodeId,
    service: ServiceKey,
) -> Option<ProbeSource> {
    let vip = service.0;
    let (_, module) = state.module_of(vip)?;
    let criterion = module.services.get(&service)?.criterion;
    let (link, own) =
        state.nodes.get(&sender)?.links.iter().enumerate().find(|(_, link)| link.covers(vip))?;
    let there = state.nodes.get(&target)?.links.iter().find(|link| link.covers(vip))?;
    let mut addresses = own.addresses.iter().map(|(ip, _)| *ip).filter(|ip| ip.is_ipv4() == vip.ip.is_ipv4());
    let ip = addresses.find(|ip| there.covers(VirtualIp { ip: *ip, vlan: own.vlan }))?;
    let is_accepted = |from: &SocketAddr| {
        let bucket = module.assignment.get(bucket_of(state, *from, criterion).index());
        bucket.is_some_and(|bucket| bucket.current == Some(target) && bucket.phase == Phase::Stable)
    };
    let ports = if criterion == Criterion::SourcePort { PORTS } else { 1 };
    let from = (FIRST_PORT..FIRST_PORT + ports).map(|port| SocketAddr::new(ip, port)).find(is_accepted)?;
    Some(ProbeSource { link, from, to: there.mac })
}
