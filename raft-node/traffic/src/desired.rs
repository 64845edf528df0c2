//! Derives this host's configuration from the agreed state: the virtual IPs, with their interfaces and modes. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use farm_core::id::NodeId;
use farm_core::lease::Timing;
use farm_core::model::{Membership, Mode, Module, ModuleName, Node, Readiness, Role, VirtualIp};
use farm_core::state::ClusterState;
use farm_lease::{LeaseState, Routes};

/// One virtual IP as this host carries it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Carried {
    /// Index of the interface among this node's service links.
    pub link: usize,
    /// Name of the interface.
    pub interface: String,
    /// Delivery mode.
    pub mode: Mode,
    /// Whether hosts on the link resolve it to the MAC of a node, and must be told when that changes.
    pub is_resolved: bool,
    /// The virtual MAC of flood mode.
    pub vmac: [u8; 6],
    /// Whether this node serves or drains the module, or runs its application: then the address is local.
    pub local: bool,
}

/// Virtual IPs of `state` that this node's links cover; the applications of `hosted` run here.
#[must_use]
pub fn carried(
    state: &ClusterState,
    me: NodeId,
    hosted: &BTreeSet<ModuleName>,
) -> BTreeMap<VirtualIp, Carried> {
    let Some(node) = state.nodes.get(&me) else { return BTreeMap::new() };
    let mut carried = BTreeMap::new();
    for (name, module) in &state.modules {
        for (vip, mode) in &module.vips {
            let Some(link) = module.link_of(*vip, node) else { continue };
            let port = &node.links[link];
            carried.insert(
                *vip,
                Carried {
                    link,
                    interface: port.name.clone(),
                    mode: *mode,
                    is_resolved: *mode == Mode::Directed || (*mode == Mode::Routed && port.covers(*vip)),
                    vmac: farm_core::table::virtual_mac(state.cluster, *vip),
                    local: is_local(node, module) || hosted.contains(name),
                },
            );
        }
    }
    carried
}

/// Whether `node` serves or drains `module`: then it has its virtual IPs.
#[must_use]
pub fn is_local(node: &Node, module: &Module) -> bool {
    let me = node.id;
    let weight = module.weight(me);
    // The secondary of a mirror has the address too, because only then can probes show that clients would reach it.
    let open = module.readiness(me) == Readiness::Open
        || module.mirror.as_ref().is_some_and(|m| m.is_willing(&node.name));
    let willing = node.membership == Membership::Member && node.role == Role::Server && weight.0 > 0 && open;
    willing || module.assignment.iter().any(|b| b.current == Some(me) || b.previous == Some(me))
}

/// Departing nodes that no longer own a bucket.
#[must_use]
pub fn handed_over(state: &ClusterState) -> BTreeSet<NodeId> {
    let owners = state.owners();
    let goes = |n: &&Node| !state.takes_part(n) && !owners.contains(&n.id);
    state.nodes.values().filter(goes).map(|n| n.id).collect()
}

/// The node that announces itself in place of a departing node: the first remaining one that owns buckets.
#[must_use]
pub fn stand_in(state: &ClusterState) -> Option<NodeId> {
    let owners = state.owners();
    let stays = |n: &&Node| state.takes_part(n) && owners.contains(&n.id);
    state.nodes.values().find(stays).map(|n| n.id)
}

/// The virtual IPs of the modules in which `node` owns every bucket, as the primary of a mirror does.
#[must_use]
pub fn owned_alone(state: &ClusterState, node: NodeId) -> BTreeSet<VirtualIp> {
    let is_alone =
        |m: &&Module| !m.assignment.is_empty() && m.assignment.iter().all(|b| b.current == Some(node));
    state.modules.values().filter(is_alone).flat_map(|module| module.vips.keys().copied()).collect()
}

/// The lease addresses of all members.
#[must_use]
pub fn routes(state: &ClusterState) -> Routes {
    let of = |n: &Node| {
        n.addresses.iter().map(|(net, ip)| (net.clone(), SocketAddr::new(*ip, n.lease_port))).collect()
    };
    state.nodes.iter().map(|(id, n)| (*id, of(n))).collect()
}

/// The part of the state that leases depend on; `applied` is the index of its last entry.
#[must_use]
pub fn lease_state(state: &ClusterState, applied: u64) -> LeaseState {
    LeaseState {
        electors: state.electors.clone(),
        routes: routes(state),
        timing: Timing::of(state.profile),
        fences: state.applied_fences(applied),
        generation: state.generation,
        bound: state.lease_bound,
        restarts: state.restarts.clone(),
    }
}
