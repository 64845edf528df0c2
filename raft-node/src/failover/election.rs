//! Speeds up elections: when the leader is lost, its designated successor campaigns at once.
//!
//! Raft followers wait for a random time after the leader's lease, to avoid split votes. Here all nodes know which
//! nodes are alive, and so agree on one candidate. The random timeouts matter only if that node cannot be elected.

use std::time::Duration;

use farm_consensus::{Cluster, Handle};
use farm_core::id::NodeId;
use farm_core::lease::Timing;
use farm_lease::now;

/// Stands for election whenever it is this node's turn. Ends with Raft.
pub async fn campaign_on_leader_loss(cluster: Cluster, raft: Handle) {
    let timing = raft.timing();
    // The voters may have received the last heartbeat up to one renewal after this node received the last renewal. A
    // campaign can therefore be too early, and is retried.
    let last_try = timing.election_max + timing.heartbeat * 2;
    loop {
        let silence = silence_of_leader(&cluster);
        let wait = match silence {
            Some(silence) if silence < timing.election_max => timing.election_max - silence,
            Some(silence) if silence < last_try && is_successor(&cluster) => {
                if raft.campaign(cluster.role().term).await.is_err() {
                    return;
                }
                timing.heartbeat / 2
            }
            Some(_) | None => timing.election_max,
        };
        tokio::time::sleep(wait).await;
    }
}

/// For how long this node's elector has not heard the leader that it follows.
fn silence_of_leader(cluster: &Cluster) -> Option<Duration> {
    let leader = cluster.role().leader.filter(|leader| *leader != cluster.me())?;
    let heard = cluster.heard(leader)?;
    Some(Duration::from_nanos(now().since(heard.at).0))
}

fn is_successor(cluster: &Cluster) -> bool {
    let snapshot = cluster.snapshot();
    let silence = Timing::of(snapshot.state.profile).silence();
    let now = now();
    let hears = |id: NodeId| {
        id == cluster.me() || cluster.heard(id).is_some_and(|heard| now.since(heard.at) < silence)
    };
    snapshot.state.heir(&cluster.role().voters, hears) == Some(cluster.me())
}
