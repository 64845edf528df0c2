//! Starts a store that is on another machine than before, or gives up its identity; see [`crate::membership::copies`].

use std::sync::Arc;

use farm_core::code::EventCode;
use farm_core::{Fact, Problem, fact};
use farm_proto::v1;
use tokio::time::Instant;

use super::Daemon;
use super::rejoin::ASK_EVERY;
use crate::membership::copies::{Displaced, Original};
use crate::membership::rejoin::{Rejoin, refusal, rejoining};

impl Daemon {
    /// Asks until it is known whether the original is running, or until an operator has joined this node to a cluster.
    pub(super) async fn resume_displaced(self: Arc<Self>, displaced: Displaced) {
        let began = Instant::now();
        let show = |last: Fact| {
            let since_ms = began.elapsed().as_millis().try_into().unwrap_or(u64::MAX);
            self.set_rejoining(Some(v1::Condition {
                since_ms,
                // `farmctl events` needs a member.
                next: "farmd doctor".into(),
                ..rejoining(&displaced.name, &displaced.cause(), &last)
            }));
        };
        show(fact!("original_sought", "it checks that it is not a clone of a running server"));
        while self.member().is_none() {
            show(match displaced.find_original(&self.config).await {
                Ok(Original::Running) => return self.give_up_identity(&displaced.name).await,
                Ok(Original::Gone) => match self.resume_here(&displaced).await {
                    Ok(()) => return,
                    Err(problem) => problem.observed(),
                },
                Ok(Original::Unknown | Original::PortClosed) => fact!(
                    "original_unknown",
                    "it may be a clone, so it waits until it reaches another member. If a member runs at a new address, run farmctl node join with that address. If none is left, stop farmd and run farmctl recover"
                ),
                Err(problem) => problem.observed(),
            });
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    async fn resume_here(self: &Arc<Self>, displaced: &Displaced) -> Result<(), Problem> {
        let _guard = self.changing.lock().await;
        if self.member().is_some() {
            return Ok(());
        }
        if displaced.has_moved {
            farm_supervisor::distrust_volumes(&self.config.data_dir)?;
        }
        let Some((store, member_id)) = self.open_own_store()? else {
            // An operator has set the log aside in the meantime.
            self.set_rejoining(None);
            return Ok(());
        };
        self.resume_as(store, member_id, self.describe().await?).await?;
        let text = fact!(
            "original_gone",
            "this machine continues as {name}: {why}, but no other machine runs as that member",
            name = displaced.name,
            why = displaced.cause()
        );
        self.journal.of(member_id.node).note_about(EventCode::MachineChanged, &displaced.name, text, "");
        Ok(())
    }

    /// Makes this machine one that only an invitation admits. Its log and its volumes are kept.
    pub(super) async fn give_up_identity(&self, name: &str) {
        let _guard = self.changing.lock().await;
        if self.member().is_some() {
            return;
        }
        let (data_dir, record) = (&self.config.data_dir, Rejoin::refused(name));
        let remember = || record.save(data_dir).and_then(|()| farm_supervisor::distrust_volumes(data_dir));
        self.retry_until_done(|| remember().map_err(|problem| problem.observed())).await;
        if self.store_dir().exists() {
            self.set_log_aside().await;
        }
        self.retry_until_done(|| self.key_files().forget().map_err(|problem| problem.observed())).await;
        self.journal.note_about(EventCode::CopyRefused, name, refusal(name), "");
        self.set_rejoining(Some(record.refused_condition()));
    }
}
