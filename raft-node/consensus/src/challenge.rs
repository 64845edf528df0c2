//! Replaces a leader that sends its log but accepts no connections, so that no other node can propose a command.
//!
//! Only a command that is waiting does this. The next leader cannot send its log to that node, which leaves one voter less.

use std::time::Duration;

use farm_core::id::NodeId;
use futures::future::join_all;
use openraft::Instant as _;
use openraft::raft::TransferLeaderRequest;
use tokio::time::Instant;

use crate::{Handle, Peers};

/// For how long every connection to the leader must have failed.
const UNREACHABLE_MIN: Duration = Duration::from_millis(1500);

/// The failed connections of one command.
#[derive(Default)]
pub(crate) struct Challenge {
    /// The leader, and the time of the first failure.
    since: Option<(NodeId, Instant)>,
}

impl Challenge {
    /// Records that `leader` has accepted no connection. If that has lasted, this node campaigns against it.
    pub(crate) async fn on_connect_failure(&mut self, leader: NodeId, raft: &Handle, peers: &Peers) {
        self.since.take_if(|(earlier, _)| *earlier != leader);
        let (_, since) = *self.since.get_or_insert((leader, Instant::now()));
        if since.elapsed() < UNREACHABLE_MIN {
            return;
        }
        self.since = None;
        if reaches_majority(raft, peers, leader).await {
            campaign_against(raft, leader).await;
        }
    }
}

/// Whether this node could lead without `leader`. If not, a campaign might leave the cluster without any leader.
async fn reaches_majority(raft: &Handle, peers: &Peers, leader: NodeId) -> bool {
    let voters = raft.role().borrow().voters.clone();
    let others = voters.iter().filter(|id| ![leader, raft.me()].contains(id));
    let answers = join_all(others.map(|id| peers.accepts_connection(*id))).await;
    let votes = 1 + answers.into_iter().filter(|accepts| *accepts).count();
    voters.contains(&raft.me()) && votes > voters.len() / 2
}

/// Campaigns as after a leadership transfer, because the voters refuse any other candidate while they hear the leader.
///
/// A node that no longer receives the log does not campaign: two nodes without contact would depose each other in turn.
async fn campaign_against(raft: &Handle, leader: NodeId) {
    let read = raft.raft().with_raft_state(|state| (*state.vote_ref(), state.vote_last_modified()));
    let Ok((vote, Some(heard))) = read.await else { return };
    let follows = vote.is_committed() && vote.leader_id().node_id == leader.0;
    if follows && heard.elapsed() < raft.timing().election_max {
        tracing::warn!(%leader, "the leader accepts no connections; starting an election");
        // If Raft refuses, the leader has already changed, or Raft has stopped.
        drop(raft.raft().handle_transfer_leader(TransferLeaderRequest::new(vote, raft.me().0, None)).await);
    }
}
