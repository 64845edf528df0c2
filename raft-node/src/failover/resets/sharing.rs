//! Sends the changes of this server's list of connections to every other server.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use farm_consensus::{Cluster, Peers};
use farm_core::connections::{Connections, Update};
use farm_core::id::NodeId;
use farm_core::model::{Membership, Role};
use farm_proto::v1;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

/// The pause after a failed call. An unchanged list is confirmed as often, because a peer that restarts loses its copy.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// No copy has this version, so an update of it only shows whether the peer responds.
const NO_VERSION: u64 = u64::MAX;

/// What a peer has of this server's list.
enum Peer {
    /// Its last call failed, or there was none. It gets no whole list before it responds.
    Unknown,
    /// It responds, and needs the whole list.
    Outdated,
    /// It has this version of the list.
    Has(u64, Arc<Connections>),
}

/// Keeps one task for each other server, until Raft ends.
pub async fn share_connections(cluster: Cluster, peers: Peers, list: watch::Receiver<Arc<Connections>>) {
    let (mut states, mut tasks) = (cluster.states(), JoinSet::new());
    let mut running: BTreeMap<NodeId, AbortHandle> = BTreeMap::new();
    loop {
        let snapshot = states.borrow_and_update().clone();
        let others = snapshot.state.nodes.values().filter(|node| node.id != cluster.me());
        let servers =
            others.filter(|node| node.role == Role::Server && node.membership != Membership::Overruled);
        let mut former = std::mem::take(&mut running);
        for id in servers.map(|node| node.id) {
            let start = || tasks.spawn(share_with(peers.clone(), id, list.clone()));
            running.insert(id, former.remove(&id).unwrap_or_else(start));
        }
        former.values().for_each(AbortHandle::abort);
        while tasks.try_join_next().is_some() {}
        if states.changed().await.is_err() {
            return;
        }
    }
}

async fn share_with(peers: Peers, node: NodeId, mut lists: watch::Receiver<Arc<Connections>>) {
    let mut peer = Peer::Unknown;
    loop {
        let list = lists.borrow_and_update().clone();
        // The boot clock keeps the versions of two runs apart.
        let version = farm_lease::now().0;
        let (base, opened, closed) = match &peer {
            Peer::Unknown => (Some(NO_VERSION), Vec::new(), Vec::new()),
            Peer::Outdated => (None, to_wire(&list), Vec::new()),
            Peer::Has(base, sent) if Arc::ptr_eq(sent, &list) => (Some(*base), Vec::new(), Vec::new()),
            Peer::Has(base, sent) => {
                (Some(*base), to_wire(&list.without(sent)), to_wire(&sent.without(&list)))
            }
        };
        let update = v1::ConnectionsUpdate { base, version, opened, closed };
        peer = match peers.share_connections(node, update).await {
            Ok(true) => Peer::Has(version, list),
            Ok(false) => Peer::Outdated,
            Err(_) => Peer::Unknown,
        };
        let has_ended = match &peer {
            Peer::Unknown => {
                sleep(RETRY_INTERVAL).await;
                false
            }
            Peer::Outdated => false,
            Peer::Has(_, sent) if sent.is_empty() => lists.changed().await.is_err(),
            Peer::Has(..) => matches!(timeout(RETRY_INTERVAL, lists.changed()).await, Ok(Err(_))),
        };
        if has_ended {
            return;
        }
    }
}

fn to_wire(connections: &Connections) -> Vec<v1::VipConnections> {
    let of_vip = |(vip, bytes): (IpAddr, &[u8])| v1::VipConnections {
        vip: vip.to_string(),
        connections: bytes.to_vec().into(),
    };
    connections.to_bytes().map(of_vip).collect()
}

/// `None` if the update is malformed.
pub(super) fn from_wire(update: &v1::ConnectionsUpdate) -> Option<Update> {
    let read = |lists: &[v1::VipConnections]| {
        let lists = lists.iter().map(|list| Some((list.vip.parse::<IpAddr>().ok()?, &list.connections[..])));
        Connections::from_bytes(lists.collect::<Option<Vec<_>>>()?)
    };
    let (opened, closed) = (read(&update.opened)?, read(&update.closed)?);
    Some(Update { base: update.base, version: update.version, opened, closed })
}
