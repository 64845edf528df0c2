//! Calls about the keys of nodes: `node invite`, `node leave` and `cluster secure`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use farm_auth::Vault;
use farm_auth::invitation::VALID_FOR;
use farm_consensus::Endpoint;
use farm_core::access::AccessChange;
use farm_core::command::Body;
use farm_core::id::{FeatureLevel, NodeId};
use farm_core::keyring::{KeyChange, NodeKey, SecretUse};
use farm_core::model::Role;
use farm_core::{Fact, Problem, fact};
use farm_proto::v1;
use farm_wire::Wire;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::changes::{named_or_own, propose};
use super::refuse::{invalid, not_member, refused};
use crate::config::DEFAULT_PEER_PORT;
use crate::handles::Handles;
use crate::store::set_aside;

/// How long a step waits for other nodes. Three steps fit into the time that farmctl waits.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) async fn invite(
    handles: &Handles,
    request: &v1::InviteRequest,
) -> Result<v1::InviteResponse, Status> {
    let role = match request.role {
        0 => Role::Server,
        role => Role::from_wire(role)
            .map_err(|e| invalid("bad_request", Fact::foreign(e), "farmctl node invite --help"))?,
    };
    let own = handles.cluster.snapshot().state.nodes.get(&handles.cluster.me()).map(Endpoint::of);
    let address = own.and_then(|own| own.0.first().copied()).ok_or_else(not_member)?;
    if handles.cluster.snapshot().state.access.opens_at_secret_join {
        // Scripts that need an open farm know no invitations.
        propose(handles, Body::Access(AccessChange::SetClosed(true))).await?;
    }
    let token = handles.admission.invite(role).map_err(|p| refused(&p))?.to_string();
    let peer =
        if address.port() == DEFAULT_PEER_PORT { address.ip().to_string() } else { address.to_string() };
    let flag = if role == Role::Witness { " --role witness" } else { "" };
    let command = format!("farmctl node join {peer}{flag} --token {token}");
    Ok(v1::InviteResponse { command, peer, token, valid_ms: VALID_FOR.as_millis() })
}

pub(super) async fn leave(handles: &Handles, request: v1::LeaveRequest) -> Result<v1::Done, Status> {
    let node = named_or_own(handles, &request.node)?;
    if handles.cluster.snapshot().state.nodes.len() == 1 {
        let fact = fact!(
            "last_node",
            "the last node cannot leave; to give up the cluster, stop farmd, set its log aside and start farmd \
             again"
        );
        return Err(invalid("last_node", fact, set_aside(&handles.store_dir)));
    }
    if request.now {
        return shut_out(handles, node).await;
    }
    propose(handles, Body::NodeLeave(node)).await
}

/// Removes `node` without waiting for its connections. Returns when a quorum without it refuses its key for good.
async fn shut_out(handles: &Handles, node: NodeId) -> Result<v1::Done, Status> {
    let (cluster, name) = (&handles.cluster, handles.cluster.snapshot().state.name_of(node));
    ensure_can_shut_out(handles, node)?;
    let again = format!("farmctl node leave {name} --now");
    let leaving = propose(handles, Body::NodeLeave(node)).await?;
    if super::dry_run::is_active() {
        return Ok(leaving);
    }
    // A node that still responds gives up the leadership and, if the others need it, its vote. Otherwise their leases would end.
    let is_unneeded = || {
        let (state, role) = (&cluster.snapshot().state, cluster.role());
        let stays = |id| id != node && !cluster.is_silent_in(state, id);
        let votes = role.voters.iter().filter(|id| stays(**id)).count();
        role.leader.is_some_and(|leader| leader != node)
            && state.electors.majority(stays)
            && votes * 2 > role.voters.len()
    };
    let deadline = Instant::now() + STEP_TIMEOUT;
    while !is_unneeded() {
        if Instant::now() > deadline {
            let fact = fact!(
                "key_kept",
                "{name} is leaving, but still has its key: the other nodes need its vote, \
                 or it keeps the leadership",
                name
            );
            return Err(refused(&Problem::new("node_busy", fact, again)));
        }
        sleep(POLL_INTERVAL).await;
    }
    let done = change(handles, KeyChange::ShutOut(node)).await?;
    // Its own acknowledgement may have committed the entry, and it may lie about its log.
    let voters = &cluster.role().voters - &BTreeSet::from([node]);
    await_saved(handles, &voters, voters.len() / 2 + 1, done.index, "farmctl node list").await.map(|()| done)
}

pub(super) fn ensure_can_shut_out(handles: &Handles, node: NodeId) -> Result<(), Status> {
    let (cluster, name) = (&handles.cluster, handles.cluster.snapshot().state.name_of(node));
    cluster.snapshot().state.ensure_secured().map_err(|p| refused(&p))?;
    if node == cluster.me() {
        let fact = fact!(
            "shut_out_self",
            "a node cannot confirm that it has been shut out: run the command on another server"
        );
        return Err(invalid("bad_request", fact, format!("farmctl node leave {name} --now")));
    }
    Ok(())
}

/// Moves the cluster from its shared secret to keys: members first accept keys, then use them, then refuse the secret. Each step
/// begins when all have the previous one on disk, so no crash leaves two nodes that refuse each other. It can be repeated.
pub(super) async fn secure(handles: &Handles) -> Result<v1::Done, Status> {
    let secret = || handles.cluster.snapshot().state.keyring.secret;
    if secret() == SecretUse::Required {
        check_ready(handles).map_err(|p| refused(&p))?;
        change(handles, KeyChange::List(collect_keys(handles).await?)).await?;
        await_all_saved(handles).await?;
        let vault = Vault::default().with_new_key().map_err(|p| refused(&p))?;
        let data = vault.wrap_for(handles.cluster.snapshot().state.server_keys());
        change(handles, KeyChange::Use(data)).await?;
    }
    if !secret().authenticates() {
        return change(handles, KeyChange::EndSecret).await;
    }
    await_all_saved(handles).await?;
    seal_revisions(handles).await?;
    let done = change(handles, KeyChange::EndSecret).await?;
    await_all_saved(handles).await.map(|()| done)
}

fn check_ready(handles: &Handles) -> Result<(), Problem> {
    let state = &handles.cluster.snapshot().state;
    // A witness must not know the first data key.
    if state.nodes.get(&handles.cluster.me()).is_none_or(|own| own.role == Role::Witness) {
        return Err(farm_consensus::servers_only());
    }
    handles.proposer.too_early(FeatureLevel::KEYS).map_or(Ok(()), Err)
}

/// Returns when this node has applied `change`, because the next step builds on its state.
async fn change(handles: &Handles, change: KeyChange) -> Result<v1::Done, Status> {
    let done = propose(handles, Body::Keys(change)).await?;
    if handles.cluster.snapshot().last_applied.index < done.index {
        return Err(super::refuse::not_proposed(&farm_consensus::ProposeError::Unknown));
    }
    Ok(done)
}

async fn collect_keys(handles: &Handles) -> Result<BTreeMap<NodeId, NodeKey>, Status> {
    let mut keys = BTreeMap::new();
    for node in handles.cluster.snapshot().state.nodes.values() {
        let key = ask_for_key(handles, node.id).await.ok_or_else(|| {
            let fact = fact!(
                "key_not_reported",
                "{name} does not report its key: all members must run; start it, or remove it",
                name = node.name
            );
            refused(&Problem::new("node_silent", fact, "farmctl node list"))
        })?;
        keys.insert(node.id, key);
    }
    Ok(keys)
}

async fn ask_for_key(handles: &Handles, node: NodeId) -> Option<NodeKey> {
    let look = handles.peers.look(node).await?;
    let key = NodeKey::from_wire(look.key?).ok()?;
    (handles.credentials.secret()?.key_proof(node, &key) == look.key_proof[..]).then_some(key)
}

async fn seal_revisions(handles: &Handles) -> Result<(), Status> {
    let (snapshot, vault) = (handles.cluster.snapshot(), handles.cluster.vault());
    for (name, module) in &snapshot.state.modules {
        let Some(definition) = &module.definition else { continue };
        for revision in &definition.revisions {
            if let Some(sealed) = vault.seal_files(&revision.content) {
                change(handles, KeyChange::Seal(name.clone(), revision.number, sealed.into())).await?;
            }
        }
    }
    Ok(())
}

/// Waits until all members have the roster of this node on disk.
async fn await_all_saved(handles: &Handles) -> Result<(), Status> {
    let roster = handles.credentials.roster();
    let all: BTreeSet<NodeId> = roster.members.keys().copied().collect();
    await_saved(handles, &all, all.len(), roster.index, "farmctl cluster secure").await
}

/// Waits until `needed` of `nodes` have saved the roster as of the log entry `index`.
async fn await_saved(
    handles: &Handles,
    nodes: &BTreeSet<NodeId>,
    needed: usize,
    index: u64,
    cure: &str,
) -> Result<(), Status> {
    let (deadline, mut missing) = (Instant::now() + STEP_TIMEOUT, nodes.clone());
    loop {
        let looks = handles.peers.looks(missing.iter().copied()).await;
        missing.retain(|id| looks.get(id).is_none_or(|look| look.roster_saved < index));
        if nodes.len() - missing.len() >= needed {
            return Ok(());
        }
        if Instant::now() > deadline {
            let names = handles.cluster.snapshot().state.names(&missing).join(", ");
            let fact = fact!(
                "keys_unconfirmed",
                "the change of keys is not confirmed by {names}; it reaches a node when that node responds again",
                names
            );
            return Err(refused(&Problem::new("keys_unconfirmed", fact, cure)));
        }
        sleep(POLL_INTERVAL).await;
    }
}
