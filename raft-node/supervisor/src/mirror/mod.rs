//! The storage side of a mirror module. A *driver* task carries out the decisions of [`farm_core::mirror`], beside the keeper
//! that runs the scripts, because a script may wait for a frozen volume that only the driver can free.
//!
//! ```text
//!          Wish: stop, stand by, run
//! keeper ─────────────────────────────▶ driver ──▶ Raft log
//!        ◀───────────────────────────── │
//!          View: duty, permit, status   └────────▶ farm-mirror
//! ```

mod driver;
mod growth;
mod pace;
pub(crate) mod packages;
mod route;
mod suspect;
mod verification;
mod view;
mod volumes;

use std::time::Duration;

pub(crate) use driver::{Driver, Requests};
use farm_consensus::Cluster;
use farm_core::id::NodeId;
use farm_core::mirror::{Mirror, Proposal, Side};
use farm_core::model::{Membership, ModuleName};
use farm_core::state::ClusterState;
pub use route::{MirrorRoute, first_port};
pub use suspect::distrust_volumes;
pub(crate) use view::{Permit, View};
pub use volumes::volume_home;
pub(crate) use volumes::{Removal, Volumes};

use crate::Context;
use crate::keeper::standby::has_successor;

/// Pause after a proposal has found no quorum.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The mirror `name` and the side of `node`, if that is one of its two servers.
pub(crate) fn seat<'s>(
    state: &'s ClusterState,
    node: NodeId,
    name: &ModuleName,
) -> Option<(&'s Mirror, Side)> {
    let mirror = state.modules.get(name)?.mirror.as_ref()?;
    Some((mirror, mirror.pair.side_of(&state.nodes.get(&node)?.name)?))
}

/// Whether the other server of the mirror runs the application, or could take it over.
pub(crate) fn peer_can_serve(cluster: &Cluster, name: &ModuleName) -> bool {
    let state = &cluster.snapshot().state;
    seat(state, cluster.me(), name).is_some_and(|(Mirror { pair, ledger }, side)| {
        let peer = state.node_named(&pair.servers[side.peer()]).and_then(|id| state.nodes.get(&id));
        peer.is_some_and(|peer| state.takes_part(peer) && cluster.absence_in(state, peer.id).is_none())
            && ledger.is_fresh(side.peer())
            && ledger.reports[side.peer()].is_some_and(|report| report.willing)
    })
}

/// Whether this server is the primary, and its peer could take over.
pub(crate) fn can_hand_over(cluster: &Cluster, name: &ModuleName) -> bool {
    let is_primary = |(mirror, side): (&Mirror, Side)| mirror.ledger.successor() == Some(side.peer());
    seat(&cluster.snapshot().state, cluster.me(), name).is_some_and(is_primary)
        && peer_can_serve(cluster, name)
}

/// Waits until a server whose daemon is being stopped is no longer the primary of any mirror, and holds the lock of no standby
/// module, that another server can take over.
pub async fn mirrors_handed_over(cluster: &Cluster) {
    let is_pending = |state: &ClusterState| {
        state.nodes.get(&cluster.me()).is_some_and(|me| me.membership == Membership::Away)
            && state.modules.iter().any(|(name, module)| {
                let holds = module.exclusive().is_some_and(|standby| standby.holder() == Some(cluster.me()));
                can_hand_over(cluster, name) || (holds && has_successor(cluster, state, name))
            })
    };
    // No event reports that the peer has stopped responding.
    while is_pending(&cluster.snapshot().state) && cluster.role().leader.is_some() {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Waits until this node has applied all that was committed before the call. That needs a quorum.
async fn catch_up(context: &Context, name: &ModuleName) {
    loop {
        if let Ok(barrier) = context.proposer.propose(Proposal::BARRIER.command(name)).await
            && barrier.index > 0
            && context
                .cluster
                .states()
                .wait_for(|snapshot| snapshot.last_applied.index >= barrier.index)
                .await
                .is_ok()
        {
            return;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
