//! Keeps the table that gives UDP answers their virtual IP ([`farm_dataplane::answers`]) in line with the agreed state.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use farm_core::fact;
use farm_core::id::{FeatureLevel, NodeId};
use farm_core::model::Protocol;
use farm_core::state::ClusterState;
use farm_dataplane::answers::AnswerTable;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use crate::desired::carried;
use crate::task::{HostTask, Trouble};
use crate::{Alarm, stopped};

/// Runs until `task.stop` is set, and then removes the table. `alarms` reports changes of the firewall.
pub async fn follow_udp_services(mut task: HostTask, mut alarms: mpsc::Receiver<Alarm>) {
    let table = Arc::new(AnswerTable::beside(&task.view.guard_table));
    let (mut installed, mut trouble) = (None, Trouble::default());
    while task.begins().await {
        let snapshot = task.states.borrow_and_update().clone();
        let vips = with_udp(&snapshot.state, task.me);
        if installed.as_ref() != Some(&vips) {
            let failure = ensure(&table, vips.clone()).await.map(|error| {
                fact!(
                    "udp_answers_unchanged",
                    "UDP answers may not come from their virtual IP: {error}",
                    error
                )
            });
            trouble.report(&task.journal, failure);
            installed = Some(vips);
        }
        tokio::select! {
            biased;
            () = stopped(&mut task.stop) => break,
            changed = task.states.changed() => if changed.is_err() { break },
            Some(alarm) = alarms.recv() => {
                // A failure is retried only at the periodic alarm, because the attempt may have raised this one.
                let due = alarm == Alarm::Routine || (alarm == Alarm::Ruleset && !trouble.lasts());
                installed = installed.filter(|vips| !due || vips.is_empty());
            }
        }
    }
    if let Some(error) = ensure(&table, BTreeSet::new()).await {
        tracing::warn!(%error, "table of UDP answers: not removed");
    }
}

/// Runs nft on another thread, and returns its error.
async fn ensure(table: &Arc<AnswerTable>, vips: BTreeSet<IpAddr>) -> Option<String> {
    let table = table.clone();
    let done = spawn_blocking(move || table.ensure(&vips).err().map(|error| error.to_string())).await;
    done.unwrap_or_else(|error| Some(error.to_string()))
}

/// The virtual IPs of this node that have a UDP service.
fn with_udp(state: &ClusterState, me: NodeId) -> BTreeSet<IpAddr> {
    // An earlier release would not remove the table, and a node may return to one until the upgrade is final.
    if state.level < FeatureLevel::ADDRESSES {
        return BTreeSet::new();
    }
    let carried = carried(state, me, &BTreeSet::new());
    let services = state.modules.values().flat_map(|module| module.services.keys());
    services
        .filter(|key| key.1 == Protocol::Udp && carried.contains_key(&key.0))
        .map(|key| key.0.ip)
        .collect()
}
