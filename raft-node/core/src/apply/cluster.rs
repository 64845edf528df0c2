//! Commands about the cluster as a whole.

use std::collections::BTreeSet;

use super::{Done, ensure, happened};
use crate::electors::Electors;
use crate::event::Kind;
use crate::id::{ClusterId, EntryId, FeatureLevel, Generation, NodeId};
use crate::keyring::Keyring;
use crate::lease::Timing;
use crate::model::{HashKey, Membership, Node, Profile, Role};
use crate::state::ClusterState;
use crate::{Problem, fact};

/// Identity of a new cluster.
pub(super) struct Founding<'a> {
    pub cluster: ClusterId,
    pub name: &'a str,
    pub hash_key: HashKey,
    pub nonce: u64,
    pub keyring: &'a Keyring,
    /// The level of the command, which is the level that the founder supports.
    pub level: FeatureLevel,
}

impl ClusterState {
    pub(super) fn found(
        &mut self,
        founding: &Founding<'_>,
        profile: Profile,
        node: &Node,
        entry: EntryId,
    ) -> Done {
        ensure(!self.is_founded(), || {
            let fact = fact!(
                "already_founded",
                "this node is already part of cluster {cluster}",
                cluster = self.name
            );
            Problem::new("already_founded", fact, "farmctl cluster status")
        })?;
        super::nodes::check_name("cluster", founding.name)?;
        ensure(node.role == Role::Server, || {
            let fact = fact!(
                "witness_cannot_found",
                "{name} is a witness: only a server can create a cluster",
                name = node.name
            );
            Problem::new("witness", fact, "farmctl node join PEER")
        })?;
        // The founder's Raft id was needed before there was a log; later ids are log indexes and thus higher.
        let id = if node.id == NodeId(0) { NodeId(entry.index) } else { node.id };
        ensure(id.0 > 0 && id.0 <= entry.index, || {
            let fact = fact!(
                "node_id_out_of_range",
                "node id {id} is not from 1 to the log index {index}, so it could be assigned twice",
                id,
                index = entry.index
            );
            Problem::new("bad_node_id", fact, "farmctl cluster init")
        })?;
        let founder = Node { id, membership: Membership::Member, ..node.clone() };
        self.check_node(&founder)?;
        self.cluster = founding.cluster;
        self.name = founding.name.to_owned();
        self.hash_key = founding.hash_key;
        self.generation = Generation { number: 1, lonely: 0, survivor: id, nonce: founding.nonce };
        self.level = founding.level;
        self.keyring = founding.keyring.clone();
        // A cluster without keys cannot have users, so it starts open.
        self.access.closed = self.ensure_secured().is_ok();
        self.profile = profile;
        self.lease_bound = Timing::of(profile).lease;
        self.electors = Electors::new(BTreeSet::from([id]));
        self.nodes.insert(id, founder);
        let (events, _) = happened(Kind::ClusterFounded { name: self.name.clone() })?;
        Ok((events, Some(id)))
    }

    pub(super) fn profile_set(&mut self, profile: Profile) -> Done {
        self.profile = profile;
        self.lease_bound = self.lease_bound.max(Timing::of(profile).lease);
        happened(Kind::ProfileSet { profile })
    }

    pub(super) fn cluster_rename(&mut self, name: &str) -> Done {
        super::nodes::check_name("cluster", name)?;
        self.name = name.to_owned();
        happened(Kind::ClusterRenamed { name: name.to_owned() })
    }

    pub(super) fn finalize_level(&mut self, level: FeatureLevel) -> Done {
        ensure(level > self.level, || {
            let fact = fact!(
                "level_not_higher",
                "feature level {level} is not above {current}, which the cluster uses",
                level,
                current = self.level
            );
            Problem::new("bad_level", fact, "farmctl cluster status")
        })?;
        self.level = level;
        happened(Kind::LevelFinalized { level })
    }
}
