//! Recovers the store and starts Raft.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use farm_core::id::{ClusterId, Generation, NodeId};
use farm_core::model::Profile;
use farm_proto::v1;
use farm_store::LogStore;
use farm_wire::{decode, encode};
use openraft::{Config, SnapshotPolicy};
use prost::Message;
use tokio::sync::{Mutex, watch};

use crate::gate::Gate;
use crate::machine::{GENERATION, Machine, Published};
use crate::network::{ElectionLinks, Matched, Network};
use crate::role::{self, Role};
use crate::runs::Runs;
use crate::store::{Log, durable, forget_leader, notify_appended};
use crate::takeover::{Overruled, TakeOver};
use crate::timing::Timing;
use crate::types::{Entry, Payload, Proposal};
use crate::{
    ENTRIES_KEPT, ENTRIES_PER_APPEND, Inner, Options, RaftOf, SNAPSHOT_EVERY, SNAPSHOT_TIMEOUT_MS,
    StartError, Threads,
};

/// Record: whose store this is (`farm.v1.StoreOwner`).
pub(crate) const OWNER: &str = "owner";

/// Builds everything except the runtime, which the caller owns.
pub(crate) async fn start_raft(options: Options) -> Result<Inner, StartError> {
    let disk = options.store.clone();
    claim(&disk, options.me, options.cluster).await?;
    let decided = TakeOver::recorded(&*disk)?;
    let generation = highest_generation(&disk, options.generation).await?;
    let generation = decided.as_ref().map_or(generation, |d| d.generation.max(generation));
    let (own, runs) = Runs::begin(options.me, options.machine, &disk).await?;
    let (cluster, credentials) = (options.cluster, options.credentials.clone());
    let gate = Gate::new(options.me, cluster, options.level, credentials, generation, runs.clone());
    let published = Published::new();
    tokio::spawn(runs.persist_changes(disk.clone(), published.state.subscribe()));
    let machine = Machine::recover(disk.clone(), options.watch.clone(), gate.clone(), published.clone())?;
    let log = Log::new(disk.clone(), options.watch.clone(), own);
    let entries = log.entries()?;
    notify_appended(&*options.watch, &entries);
    let timing = options.timing.unwrap_or_else(|| Timing::of(profile(&published, &entries)));
    gate.catch_up_to(entries.last().map_or(0, |entry| entry.log_id.index));
    drop(entries);

    let overruled = Overruled::new(decided.as_ref().map(|d| d.overruled.clone()).unwrap_or_default());
    let network = Network {
        me: options.me.0,
        gate: gate.clone(),
        timing,
        published: published.clone(),
        overruled: overruled.clone(),
        matched: Matched::default(),
        election_links: ElectionLinks::default(),
        durable_index: log.durable_index(),
    };
    let voted_term = log.voted_term();
    forget_leader(&*disk, options.me).await?;
    let config = config(options.cluster, if options.yields { timing.late() } else { timing })?;
    let raft = RaftOf::new(options.me.0, Arc::new(config), network, log, machine).await;
    let raft = raft.map_err(|e| StartError::Raft(e.to_string()))?;
    let stopping = Arc::new(AtomicBool::new(false));
    let (role_sender, role) = watch::channel(Role::default());
    tokio::spawn(role::follow(raft.clone(), role_sender, stopping.clone(), options.fatal.clone()));
    Ok(Inner {
        me: options.me,
        raft,
        gate,
        timing,
        disk: Arc::downgrade(&disk),
        overruled,
        decided: watch::Sender::new(decided),
        published,
        voted_term,
        role,
        membership: Mutex::new(()),
        stopping,
        threads: std::sync::Mutex::new(Threads(None)),
    })
}

/// The node and cluster that own `store`; `None` if it has never been used.
#[must_use]
pub fn owner(store: &dyn LogStore) -> Option<(NodeId, ClusterId)> {
    let record = v1::StoreOwner::decode(store.meta(OWNER)?).ok()?;
    Some((NodeId(record.node), ClusterId(record.cluster.as_ref().try_into().ok()?)))
}

/// Binds a new store permanently to this member, or checks its owner. Its votes and entries are invalid under another
/// id.
async fn claim(disk: &Arc<dyn LogStore>, me: NodeId, cluster: ClusterId) -> Result<(), StartError> {
    if disk.meta(OWNER).is_none() {
        let record = v1::StoreOwner { cluster: cluster.0.to_vec().into(), node: me.0 };
        return Ok(durable(|done| disk.put_meta(OWNER, record.encode_to_vec().into(), done)).await?);
    }
    match owner(&**disk) {
        Some((node, theirs)) if theirs == cluster && node == me => Ok(()),
        Some((recorded, theirs)) if theirs == cluster => Err(StartError::OtherNode { recorded, given: me }),
        Some(_) => Err(StartError::OtherCluster),
        None => Err(io::Error::new(io::ErrorKind::InvalidData, "its owner record is not readable").into()),
    }
}

/// The generation that was recorded last.
pub(crate) fn recorded_generation(disk: &dyn LogStore) -> io::Result<Option<Generation>> {
    let recorded = disk.meta(GENERATION).map(|record| decode::<Generation>(&record)).transpose();
    recorded.map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
}

/// Returns the higher of the recorded and the given generation, and persists it before any peer sees it.
async fn highest_generation(disk: &Arc<dyn LogStore>, given: Generation) -> Result<Generation, StartError> {
    match recorded_generation(&**disk)? {
        Some(recorded) if recorded >= given => Ok(recorded),
        Some(_) | None => {
            durable(|done| disk.put_meta(GENERATION, encode(&given).into(), done)).await?;
            Ok(given)
        }
    }
}

/// The newest profile that this node's log knows, committed or not: it only sets how long this node waits.
fn profile(published: &Published, entries: &[Entry]) -> Profile {
    let newest = entries.iter().rev().find_map(|entry| match &entry.payload {
        Payload::Normal(Proposal(command, _)) => command.profile(),
        Payload::Blank | Payload::Membership(_) => None,
    });
    let snapshot = published.state.borrow();
    let founded = snapshot.last_applied.index != 0;
    newest.unwrap_or(if founded { snapshot.state.profile } else { Profile::Standard })
}

fn config(cluster: ClusterId, timing: Timing) -> Result<Config, StartError> {
    let millis = |d: std::time::Duration| u64::try_from(d.as_millis()).expect("seconds at most");
    let config = Config {
        cluster_name: format!("{cluster:?}"),
        heartbeat_interval: millis(timing.heartbeat),
        election_timeout_min: millis(timing.election_min),
        election_timeout_max: millis(timing.election_max),
        // A node that was cut off must not depose a leader that a majority hears.
        enable_pre_vote: Some(true),
        // A leader without a quorum stops sending, so that its remaining followers can elect another.
        quorum_loss_probe_interval: Some(millis(timing.election_max * 2)),
        // The state is kept in memory, so a leader that restarts must be elected again.
        enable_leader_restore: Some(false),
        max_payload_entries: ENTRIES_PER_APPEND,
        // Only the blocking form of add_learner uses it, which we do not; 5000 would call an empty log caught up.
        replication_lag_threshold: ENTRIES_PER_APPEND,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY),
        max_in_snapshot_log_to_keep: ENTRIES_KEPT,
        install_snapshot_timeout: SNAPSHOT_TIMEOUT_MS,
        ..Config::default()
    };
    config.validate().map_err(|e| StartError::Raft(e.to_string()))
}
