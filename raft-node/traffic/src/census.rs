//! The connections of a module's services on this host, with the buckets of their clients: sockets, and flows that the
//! filter remembers in place of sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use farm_common::flow::protocol;
use farm_common::memory::Stage;
use farm_core::model::{Criterion, Module, Protocol};
use farm_core::state::ClusterState;
use farm_core::table::bucket_of;
use farm_dataplane::memory::Remembered;
use farm_host::sockets::{SockDiag, Socket};

use crate::socketless::service;

/// The criteria of the services of `module` that have this local address. A socket does not show its VLAN, so if two VLANs
/// use the same address, it is counted under the criteria of both.
pub(crate) fn criteria(module: &Module, transport: Protocol, at: SocketAddr) -> BTreeSet<Criterion> {
    let vips = module.vips.keys().filter(|vip| vip.ip == at.ip());
    let services = vips.filter_map(|vip| module.service_at(*vip, transport, at.port()));
    services.map(|key| module.services[&key].criterion).collect()
}

/// Every TCP socket of `module`'s services that has a peer, with its bucket.
///
/// # Errors
/// When the kernel cannot list its sockets.
pub(crate) async fn tcp(
    diag: &mut SockDiag,
    state: &ClusterState,
    module: &Module,
) -> Result<Vec<(Socket, usize)>, farm_host::Error> {
    in_buckets(diag, state, module, Protocol::Tcp).await
}

/// Like [`tcp`], for connected UDP sockets.
///
/// # Errors
/// As [`tcp`].
pub(crate) async fn udp(
    diag: &mut SockDiag,
    state: &ClusterState,
    module: &Module,
) -> Result<Vec<(Socket, usize)>, farm_host::Error> {
    in_buckets(diag, state, module, Protocol::Udp).await
}

/// The remembered flows of `module`, each as (is UDP, stage, bucket).
pub(crate) fn remembered(
    flows: &BTreeSet<Remembered>,
    state: &ClusterState,
    module: &Module,
) -> Vec<(bool, Stage, usize)> {
    let of = |flow: &Remembered| {
        let udp = transport(flow) == Protocol::Udp;
        let criteria = criteria(module, transport(flow), flow.service.at);
        let buckets = criteria.into_iter().map(|by| bucket_of(state, flow.client, by).index());
        buckets.map(|bucket| (udp, flow.stage, bucket)).collect::<Vec<_>>()
    };
    flows.iter().flat_map(of).collect()
}

/// The protocol of a remembered flow.
pub(crate) fn transport(flow: &Remembered) -> Protocol {
    if flow.service.protocol == protocol::UDP { Protocol::Udp } else { Protocol::Tcp }
}

/// Removes the flow of a socket, so that its connection is not counted twice.
pub(crate) fn remove_flow(
    flows: &mut BTreeSet<Remembered>,
    transport: Protocol,
    at: SocketAddr,
    client: SocketAddr,
) {
    let service = service((at.ip().into(), transport, at.port().into()));
    for stage in [Stage::Opening, Stage::Open, Stage::Closing] {
        flows.remove(&Remembered { service, client, stage });
    }
}

async fn in_buckets(
    diag: &mut SockDiag,
    state: &ClusterState,
    module: &Module,
    transport: Protocol,
) -> Result<Vec<(Socket, usize)>, farm_host::Error> {
    if !module.services.keys().any(|key| key.1 == transport) {
        return Ok(Vec::new());
    }
    let sockets = diag.connections(transport, |at| module.vips.keys().any(|vip| vip.ip == at.ip())).await?;
    // Most sockets share a few local addresses.
    let mut known = BTreeMap::new();
    let mut found = Vec::new();
    for socket in sockets {
        let criteria = known.entry(socket.local).or_insert_with(|| criteria(module, transport, socket.local));
        found.extend(criteria.iter().map(|by| (socket, bucket_of(state, socket.remote, *by).index())));
    }
    Ok(found)
}
