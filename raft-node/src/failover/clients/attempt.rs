//! A server whose clients do not complete their connections asks its peers to try.

use std::net::SocketAddr;
use std::time::Duration;

use farm_consensus::{Cluster, Peers};
use farm_core::id::NodeId;
use farm_core::model::{Node, Protocol, Role, ServiceKey};
use farm_core::service::probe_source;
use farm_core::state::ClusterState;
use farm_host::handshake::Attempt;
use farm_proto::v1;
use farm_traffic::HostView;
use futures::future::join_all;

/// The kernel of a host on the same link answers a SYN long before.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(300);
/// Peers that try at once. The second one covers a fault of the first.
const PEERS: usize = 2;

/// Whether a peer gets an answer from one of the `ports` of `service` on this server; `None` if none can try.
pub(super) async fn ask_peers(
    cluster: &Cluster,
    peers: &Peers,
    state: &ClusterState,
    service: ServiceKey,
    ports: &[u16],
) -> Option<bool> {
    let me = cluster.me();
    let can_try = |n: &&Node| {
        n.id != me
            && n.role == Role::Server
            && cluster.absence(n.id).is_none()
            && probe_source(state, n.id, me, service).is_some()
    };
    let asked: Vec<NodeId> = state.nodes.values().filter(can_try).map(|n| n.id).take(PEERS).collect();
    let request = |port: u16| v1::TryServiceRequest { vip: service.0.to_string(), port: port.into() };
    let attempts: Vec<(NodeId, u16)> =
        asked.iter().flat_map(|id| ports.iter().map(|port| (*id, *port))).collect();
    let answers = join_all(attempts.into_iter().map(|(id, port)| peers.try_service(id, request(port)))).await;
    answers.into_iter().filter_map(|answer| answer.ok()?.answered).max()
}

/// Tries a configured service on `target`; `None` if this server cannot.
pub async fn try_service(
    host: &HostView,
    state: &ClusterState,
    me: NodeId,
    target: NodeId,
    request: &v1::TryServiceRequest,
) -> Option<bool> {
    let port = u16::try_from(request.port).ok()?;
    let vip =
        *state.modules.values().flat_map(|m| m.vips.keys()).find(|vip| vip.to_string() == request.vip)?;
    let source =
        probe_source(state, me, target, state.module_of(vip)?.1.service_at(vip, Protocol::Tcp, port)?)?;
    let link = host.links().await.ok()?.into_iter().nth(source.link)??;
    if !link.carrier || !link.addresses.iter().any(|net| net.addr() == source.from.ip()) {
        return None;
    }
    let service = SocketAddr::new(vip.ip, port);
    let attempt = Attempt { ifindex: link.ifindex, mac: link.mac, to: source.to, from: source.from, service };
    attempt.is_answered(ANSWER_TIMEOUT).await.ok()
}
