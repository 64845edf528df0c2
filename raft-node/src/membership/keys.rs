//! Loads the keys of a member, and keeps its disk, its lease thread and the data key in step with the roster.

use std::time::Duration;

use farm_auth::{Credentials, KeyFiles, Secret};
use farm_consensus::{Cluster, Handle, Proposer, StoredState};
use farm_core::code::EventCode;
use farm_core::command::{Body, Command};
use farm_core::id::{ClusterId, NodeId};
use farm_core::keyring::{KeyChange, Roster, SecretUse};
use farm_core::{Problem, fact};
use farm_lease::{LeaseHandle, Order};
use farm_store::Store;
use farm_telemetry::journal::Journal;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::config::Config;
use crate::store::set_aside;

/// Interval between retries of a write or a proposal.
const RETRY: Duration = Duration::from_secs(1);

/// The credentials with which the member `me` of `cluster` starts.
///
/// # Errors
/// A file that cannot be read, or `key_lost`.
pub fn load(config: &Config, store: &Store, cluster: ClusterId, me: NodeId) -> Result<Credentials, Problem> {
    let files = KeyFiles::new(&config.data_dir);
    // Raft reports a store that cannot be read.
    let from_log = || StoredState::read(store).ok()?.map(|stored| stored.state.roster(stored.agreed));
    let roster =
        files.roster()?.filter(|roster| roster.cluster == cluster).or_else(from_log).unwrap_or_default();
    let key = files.key()?;
    if roster.secret != SecretUse::Required
        && roster.members.get(&me).is_some_and(|(listed, _)| *listed != key.public())
    {
        let fact = fact!(
            "key_lost",
            "{path} does not have the node.key of this member: put that file back, or set the log aside and invite this node again",
            path = config.data_dir.display()
        );
        return Err(Problem::new("key_lost", fact, set_aside(&config.store_dir())));
    }
    let secret = match roster.secret {
        SecretUse::Required => Some(Secret::load(&config.secret_file)?),
        // The others may have ended the secret while this node was off, and the operator may have deleted it.
        SecretUse::Accepted => Secret::load(&config.secret_file).ok(),
        SecretUse::JoinOnly | SecretUse::Ended => None,
    };
    Ok(Credentials::new(key, secret, roster))
}

/// Gives the lease thread new keys whenever the roster changes.
pub async fn update_lease_keys(credentials: Credentials, lease: LeaseHandle) {
    let mut rosters = credentials.rosters();
    rosters.mark_changed();
    while rosters.changed().await.is_ok() {
        lease.give(Order::Keys(credentials.lease_keys()));
    }
}

/// The roster on this node's disk. After a restart the applied state may be older than what the node had acted on, because the
/// commit index is not flushed.
#[derive(Clone)]
pub struct SavedRoster {
    credentials: Credentials,
    saved: watch::Sender<Roster>,
}

impl SavedRoster {
    /// Follows `credentials` once [`SavedRoster::run`] runs.
    #[must_use]
    pub fn new(credentials: Credentials) -> Self {
        Self { credentials, saved: watch::Sender::default() }
    }

    /// The log index up to which every change of the roster is on disk.
    #[must_use]
    pub fn index(&self) -> u64 {
        let (current, saved) = (self.credentials.roster(), self.saved.borrow());
        if saved.agrees_with(&current) { current.index } else { saved.index }
    }

    /// Saves every change. No failover waits for it, so a full disk stops none.
    pub async fn run(self, files: KeyFiles, journal: Journal) {
        let mut rosters = self.credentials.rosters();
        let mut failing = false;
        rosters.mark_changed();
        while rosters.changed().await.is_ok() {
            let roster = rosters.borrow_and_update().clone();
            match tokio::task::block_in_place(|| files.save(&roster)) {
                Ok(()) => {
                    failing = false;
                    self.saved.send_replace(roster);
                }
                Err(problem) => {
                    if !std::mem::replace(&mut failing, true) {
                        journal.note(EventCode::DataDir, problem.observed());
                    }
                    rosters.mark_changed();
                    sleep(RETRY).await;
                }
            }
        }
    }
}

/// On a server that leads, adds a data key after a server was removed.
pub async fn rotate_data_key(cluster: Cluster, proposer: Proposer) {
    let mut states = cluster.states();
    while states
        .wait_for(|s| s.state.keyring.needs_new_data_key() && s.state.ensure_secured().is_ok())
        .await
        .is_ok()
    {
        if cluster.leads()
            && cluster.ensure_server().is_ok()
            && !cluster.is_shut_out()
            && let Ok(vault) = cluster.vault().with_new_key()
        {
            let data = vault.wrap_for(cluster.snapshot().state.server_keys());
            // The next state shows whether it has worked.
            let _ = proposer.propose_here(Command::any(Body::Keys(KeyChange::Rotate(data)))).await;
        }
        sleep(RETRY).await;
    }
}

/// Drops the log entries with unencrypted module files, once the cluster has been secured.
pub async fn drop_clear_entries(raft: Handle) {
    if raft.state().wait_for(|s| s.state.keyring.clear_until > 0).await.is_ok() {
        raft.drop_clear_entries().await;
    }
}
