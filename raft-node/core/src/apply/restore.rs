//! Creates a new cluster from a backup, with the old configuration but without the old members.

use std::collections::BTreeSet;

use super::LEVEL;
use crate::electors::Electors;
use crate::id::{ClusterId, Generation};
use crate::keyring::Keyring;
use crate::model::{BucketState, Membership, Node, Role};
use crate::restart::Restarts;
use crate::standby::Standby;
use crate::state::ClusterState;
use crate::{Problem, fact};

/// The values that do not come from the backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewCluster {
    /// A new identity, so that surviving members of the old cluster are rejected.
    pub cluster: ClusterId,
    /// Tells its first generation from others.
    pub nonce: u64,
    /// Its first member. The id must be above every log index of the old cluster, whose ids were such.
    pub founder: Node,
    /// The founder's key, and the data keys for it.
    pub keyring: Keyring,
}

impl ClusterState {
    /// The first state of a new cluster with the name, timing, modules, weights, rooms, maintenance and users of this one.
    ///
    /// The members of the old cluster are awaited by name, like nodes that a survivor overruled: a node that joins under
    /// such a name gets its room, weights and maintenance. Until then they have neither addresses nor a vote. No bucket has
    /// an owner, and applications wait to be started.
    ///
    /// # Errors
    /// The founder is invalid, or this version does not support the whole state (`old_version`).
    pub fn restored_as(&self, new: NewCluster) -> Result<Self, Problem> {
        let NewCluster { cluster, nonce, founder, keyring } = new;
        let mut state = Self { cluster, keyring, ..self.clone() };
        if state.level > LEVEL {
            let fact = fact!(
                "backup_level_unknown",
                "it uses feature level {needs}, but this version supports {knows}",
                needs = state.level,
                knows = LEVEL
            );
            return Err(Problem::new("old_version", fact, "farmd --version"));
        }
        if founder.role == Role::Witness {
            let fact = fact!(
                "witness_cannot_found",
                "{name} is a witness: only a server can create a cluster",
                name = founder.name
            );
            return Err(Problem::new("witness", fact, "farmctl node join PEER"));
        }
        let (me, name) = (founder.id, founder.name.clone());
        state.generation = Generation { number: 1, lonely: 0, survivor: me, nonce };
        state.electors = Electors::new(BTreeSet::from([me]));
        state.restarts = Restarts::new();
        state.access.opens_at_secret_join = false;
        state.fences.clear();
        state.retired.clear();
        state.rolling_restarts.clear();
        state.doubt_mirrors(me.0);
        state.tie_break = self.tie_break.as_ref().map(|tie_break| tie_break.untested());
        for node in state.nodes.values_mut() {
            node.membership = Membership::Overruled;
            node.addresses.clear();
            node.links.clear();
        }
        for module in state.modules.values_mut() {
            module.assignment.fill(BucketState::UNOWNED);
            if let Some(standby) = &mut module.standby {
                *standby = Standby { settings: standby.settings, ..Standby::default() };
            }
            if let Some(application) = module.application_mut() {
                application.clear();
            }
        }
        let former = state.former(&name)?;
        let room = former.map(|id| state.nodes[&id].room.clone()).unwrap_or_default();
        let founder = Node { membership: Membership::Member, room, ..founder };
        state.check_node(&founder)?;
        if let Some(former) = former {
            state.succeed(former, me);
        }
        state.nodes.insert(me, founder);
        state.forget_former();
        Ok(state)
    }
}
