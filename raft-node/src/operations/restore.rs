//! `farmd restore`: creates a cluster from a backup, on a machine that belongs to none. It works on the data directory; the
//! daemon uses it when it starts.

use std::path::Path;

use farm_auth::{KeyFiles, PrivateKey, Secret, random};
use farm_consensus::Endpoint;
use farm_core::apply::NewCluster;
use farm_core::code::EventCode;
use farm_core::id::{ClusterId, NodeId};
use farm_core::keyring::{Keyring, SecretUse};
use farm_core::state::ClusterState;
use farm_core::{Problem, fact};
use farm_store::Store;
use farm_telemetry::journal::Journal;

use crate::config::Config;
use crate::operations::backup::Backup;
use crate::operations::recover::confirm;
use crate::store::{open, options, set_aside};

/// Restores the backup in `file`. Shows the result first, and asks for confirmation unless `assume_yes` is set.
///
/// # Errors
/// Why the restore was refused or failed. Nothing was changed in that case.
pub fn restore(config: &Path, file: &Path, assume_yes: bool) -> Result<(), Problem> {
    let config = &Config::load(config, None)?;
    let backup = Backup::read(file)?;
    refuse_member(config)?;
    // Ids are log indexes, and the log continues after the founder's.
    let me = NodeId(backup.last.index + 1);
    let founder = farm_core::model::Node { id: me, ..config.described(Vec::new()) };
    let (cluster, nonce) = (ClusterId(random()?), u64::from_le_bytes(random()?));
    let seed = random()?;
    let keyring = match backup.state.keyring.secret {
        SecretUse::Required => Keyring::default(),
        secret @ (SecretUse::Accepted | SecretUse::JoinOnly | SecretUse::Ended) => {
            backup.vault.first_keyring(me, PrivateKey::from_seed(&seed).public(), secret)?
        }
    };
    let state = backup.state.restored_as(NewCluster { cluster, nonce, founder, keyring })?;
    println!("{}", summary(config, &backup, &state));
    confirm(assume_yes, "farmctl restore FILE --yes")?;
    if state.keyring.secret != SecretUse::Ended {
        Secret::load_or_create(&config.secret_file)?;
    }
    create_store(config, me, &state, &seed)?;
    let text = fact!(
        "restored",
        "cluster {name} was restored from {file}, made {made}",
        name = state.name,
        file = file.display(),
        made = backup.made()
    );
    Journal::open(&config.data_dir, &config.name).of(me).note_about(EventCode::Restored, "cluster", text, "");
    println!("Restored. Start the daemon.\n  next: systemctl restart farmd");
    if state.keyring.secret == SecretUse::JoinOnly {
        println!("Every copy of the secret file lets a machine join, until you run: farmctl cluster secure");
    }
    if state.awaited().next().is_none() {
        return Ok(());
    }
    if state.ensure_secured().is_ok() {
        println!("Then invite each of the others: farmctl node invite");
    } else {
        let peer = Endpoint::of(&state.nodes[&me]);
        let peer = peer.0.first().map(ToString::to_string).unwrap_or_default();
        println!(
            "Then run on each of the others, with the same {}: farmctl node join {peer}",
            config.secret_file.display()
        );
    }
    Ok(())
}

fn refuse_member(config: &Config) -> Result<(), Problem> {
    let dir = config.store_dir();
    if !dir.exists() || farm_consensus::owner(&open(config)?).is_none() {
        return Ok(());
    }
    let fact = format!("{} already belongs to a cluster, which a restore does not overwrite", config.name);
    Err(Problem::new("already_member", fact.into(), set_aside(&dir)))
}

/// Everything that the operator must know for this decision.
fn summary(config: &Config, backup: &Backup, state: &ClusterState) -> String {
    let list = |names: Vec<String>| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    let vips = state.modules.values().flat_map(|m| m.vips.keys()).map(|vip| vip.ip.to_string()).collect();
    [
        format!("{} will create cluster {} again, as its only node.", config.name, state.name),
        String::new(),
        format!("  made            {} (entry {}, epoch {})", backup.made(), backup.last.index, state.epoch),
        format!("  modules         {}", list(state.modules.keys().map(|name| name.0.clone()).collect())),
        format!("  virtual IPs     {}", list(vips)),
        format!("  awaited         {}", list(state.awaited().map(|node| node.name.clone()).collect())),
        String::new(),
        "  * Changes since the backup was made are lost.".into(),
        "  * It is a new cluster: members of the old one must not serve any more. To join, an awaited server sets its log aside"
            .into(),
        "    and runs farmctl node join; under its old name it gets its room, weights and maintenance back.".into(),
        "  * Applications are stopped: start them with farmctl module start.".into(),
    ].into_iter().chain(state.mirrors().map(|(name, _)| {
format!("  * The backup has no data of the mirror {name}. Both of its servers compare their volumes before it starts.")
})).collect::<Vec<_>>()
    .join("\n")
}

/// Creates the store of the new cluster atomically, with the key from `seed`.
fn create_store(config: &Config, me: NodeId, state: &ClusterState, seed: &[u8; 32]) -> Result<(), Problem> {
    let (dir, fresh) = (config.store_dir(), config.data_dir.join("log.restored"));
    let failed = |e: &dyn std::fmt::Display| {
        Problem::new(
            "data_dir",
            format!("{}: {e}", dir.display()).into(),
            format!("df {}", config.data_dir.display()),
        )
    };
    if fresh.exists() {
        // An interrupted restore left this directory.
        std::fs::remove_dir_all(&fresh).map_err(|e| failed(&e))?;
    }
    let (store, _) = Store::open(&fresh, &options()).map_err(|e| failed(&e))?;
    farm_consensus::found(&store, me, state).map_err(|e| failed(&e))?;
    drop(store);
    let files = KeyFiles::new(&config.data_dir);
    files.set_key(seed)?;
    files.save(&state.roster(me.0))?;
    if dir.exists() {
        farm_store::quarantine(&dir).map_err(|e| failed(&e))?;
    }
    std::fs::rename(&fresh, &dir).map_err(|e| failed(&e))?;
    std::fs::File::open(&config.data_dir).and_then(|d| d.sync_all()).map_err(|e| failed(&e))
}
