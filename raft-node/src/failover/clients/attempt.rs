//! A server whose clients do not complete their connections asks its peers to try.

use std::net::SocketAddr;
use std::time::Duration;

use farm_consensus::{Cluster, Peers};
use farm_core::id::NodeId;
use farm_core::model::{Node, Protocol, Role, ServiceKey};
use farm_core::service::{ProbeSource, probe_source};
use farm_core::state::ClusterState;
use farm_host::handshake::Attempt;
use farm_host::route::with_detour;
use farm_proto::v1;
use farm_traffic::HostView;
use futures::future::join_all;

/// The kernel of a host on the same link answers a SYN long before.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(300);
/// Peers that try at once. The second one covers a fault of the first.
const PEERS: usize = 2;

/// Whether a peer gets an answer from one of the `ports` of `service` on this server (`None` if no attempt tells), and the number
/// of attempts. A switch may drop a borrowed source, so such an attempt fails only if packets with foreign sources have just come
/// from that peer (`forwards`).
pub(super) async fn ask_peers(
    cluster: &Cluster,
    peers: &Peers,
    state: &ClusterState,
    service: ServiceKey,
    ports: &[u16],
    forwards: impl Fn(NodeId) -> bool,
) -> (Option<bool>, u64) {
    let me = cluster.me();
    let is_peer = |n: &&Node| n.id != me && n.role == Role::Server && cluster.absence(n.id).is_none();
    let with_source = |n: &Node| Some((n.id, probe_source(state, n.id, me, service)?));
    let mut sources: Vec<_> = state.nodes.values().filter(is_peer).filter_map(with_source).collect();
    sources.sort_by_key(|(_, source)| source.is_borrowed());
    let request = |port: &u16| v1::TryServiceRequest { vip: service.0.to_string(), port: (*port).into() };
    let ask = |(id, source): (NodeId, ProbeSource)| {
        let can_fail = forwards(id);
        async move {
            let attempt = async {
                let answers = join_all(ports.iter().map(|port| peers.try_service(id, request(port)))).await;
                answers.into_iter().filter_map(|answer| answer.ok()?.answered).collect::<Vec<bool>>()
            };
            if !source.is_borrowed() {
                return (attempt.await, true);
            }
            let answers = with_detour(service.0.ip, source.from.ip(), source.own, attempt).await;
            (answers.unwrap_or_default(), can_fail)
        }
    };
    let attempts: Vec<_> = sources.into_iter().take(PEERS).map(ask).collect();
    let (mut answered, mut count) = (None::<bool>, 0_u64);
    for (answers, can_fail) in join_all(attempts).await {
        count += answers.len() as u64;
        answered = answered.max(answers.into_iter().max().filter(|answered| *answered || can_fail));
    }
    (answered, count)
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
    let links = host.links().await.ok()?;
    let link = links.get(source.link)?.as_ref()?;
    // The source of an attempt through the hop is on a service link.
    let has_source = links
        .iter()
        .flatten()
        .any(|link| link.carrier && link.addresses.iter().any(|net| net.addr() == source.own));
    if !link.carrier || !has_source {
        return None;
    }
    let service = SocketAddr::new(vip.ip, port);
    let attempt = Attempt { ifindex: link.ifindex, mac: link.mac, to: source.to, from: source.from, service };
    attempt.is_answered(ANSWER_TIMEOUT).await.ok()
}
