//! This server's ends of the connections that another server has reset. The application does not know that their clients are
//! gone, so it keeps their locks and transactions, and the next drain would wait for them.

use super::settled::Settled;
use super::{Connection, Connections};
use crate::id::{Epoch, NodeId};
use crate::state::ClusterState;

/// The connections that this server had when their bucket settled on another one.
#[derive(Debug, Default)]
pub struct Stranded {
    connections: Connections,
    /// The epoch of the last call of [`Self::follow`].
    epoch: Epoch,
}

impl Stranded {
    /// Returns those that are still `open`, and whose bucket has returned to `me` since the last call. The packets of their
    /// clients reach this server again.
    pub fn follow(&mut self, state: &ClusterState, me: NodeId, open: &Connections) -> Connections {
        let settled = Settled::since(std::mem::replace(&mut self.epoch, state.epoch), state);
        if settled.is_empty() {
            return Connections::default();
        }
        let has_left = |connection: &Connection| settled.owner(*connection).is_some_and(|owner| owner != me);
        self.connections.remove(&self.connections.without(open));
        let returned = self.connections.iter().filter(|c| settled.owner(*c) == Some(me)).collect();
        self.connections.remove(&returned);
        self.connections.add(open.iter().filter(has_left).collect());
        returned
    }
}
