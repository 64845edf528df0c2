//! Creates the store of a cluster that starts from an existing state instead of an empty log.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use farm_core::id::{EntryId, Leadership, NodeId};
use farm_core::state::ClusterState;
use farm_proto::v1;
use farm_store::{LogStore, Snapshot, wait};
use farm_wire::encode;
use prost::Message;

use crate::codec::bytes;
use crate::start::OWNER;
use crate::types::{Endpoint, Members, SnapshotMeta, StoredMembers, Vote, log_id};

/// The term of the initial snapshot. The first election uses the next one.
const TERM: u64 = 1;

/// Initializes the empty `disk` as the store of `me`, the only voter of the cluster in `state`. The log starts after
/// the index that equals the id of `me`.
///
/// # Errors
/// If the store cannot be written.
pub fn found(disk: &dyn LogStore, me: NodeId, state: &ClusterState) -> io::Result<()> {
    let last = log_id(EntryId { by: Leadership { term: TERM, leader: me }, index: me.0 });
    let endpoint = state.nodes.get(&me).map(Endpoint::of).unwrap_or_default();
    let members = Members::new(vec![BTreeSet::from([me.0])], BTreeMap::from([(me.0, endpoint)]));
    let members = members.map_err(io::Error::other)?;
    let last_membership = StoredMembers::new(Some(last), members);
    let meta = SnapshotMeta { last_log_id: Some(last), last_membership };
    let snapshot = Snapshot { meta: bytes(&meta).into(), data: encode(state).into() };
    wait(|done| disk.put_snapshot(snapshot, done))?;
    wait(|done| disk.purge(me.0, bytes(&last).into(), done))?;
    wait(|done| disk.save_vote(bytes(&Vote::new(TERM, me.0)).into(), done))?;
    let owner = v1::StoreOwner { cluster: state.cluster.0.to_vec().into(), node: me.0 };
    wait(|done| disk.put_meta(OWNER, owner.encode_to_vec().into(), done))
}
