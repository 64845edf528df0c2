//! A package upgrade stops the application of a mirror. That is no reason for a failover: the primary restarts it in place
//! when its packages are configured.

use std::future::pending;
use std::time::Duration;

use farm_core::code::EventCode;
use farm_core::fact;
use farm_core::life::{By, Duty, Input, Request, Run, Script, Step};
use farm_core::mirror::Excuses;
use farm_core::time::UnixTime;
use farm_mirror::packages::is_upgrading;
use farm_telemetry::journal::now_ms;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{AbortOnDrop, ActiveKeeper};
use crate::mirror::packages::{self, Installed};

/// What the keeper of a mirror knows of the package manager.
pub(super) struct Upgrade {
    units: watch::Sender<Vec<String>>,
    installed: watch::Receiver<Installed>,
    excuses: Excuses,
    /// Has a task while a restart waits for the packages.
    wait: JoinSet<()>,
    _follower: AbortOnDrop,
}

/// Waits for news of the packages.
pub(super) async fn changed(upgrade: Option<&mut Upgrade>) {
    let Some(Upgrade { installed, wait, .. }) = upgrade else { return pending().await };
    tokio::select! {
        Ok(()) = installed.changed() => {}
        Some(_) = wait.join_next() => {}
        else => pending::<()>().await,
    }
}

impl ActiveKeeper {
    /// Begins to follow the package manager, if the module is a mirror.
    pub(super) fn follow_packages(&mut self) {
        if self.mirror.is_none() {
            return;
        }
        let (units, known_units) = watch::channel(self.newest.definition.units());
        let (sender, installed) = watch::channel(Installed::default());
        let (context, name) = (self.keeper.context.clone(), self.keeper.name.clone());
        let follower = tokio::spawn(packages::follow(context, name, known_units, sender));
        self.upgrade = Some(Upgrade {
            units,
            installed,
            excuses: Excuses::default(),
            wait: JoinSet::new(),
            _follower: AbortOnDrop(follower.abort_handle()),
        });
        // The daemon was replaced while the application was down, perhaps by the same upgrade.
        if self.life.is_asked() {
            self.excuse_failure();
        }
    }

    /// Passes on the units of the newest revision, and gives the next upgrade its own limits.
    pub(super) fn update_upgrade(&mut self) {
        let Some(upgrade) = &mut self.upgrade else { return };
        upgrade.units.send_replace(self.newest.definition.units());
        if upgrade.wait.is_empty() && !upgrade.installed.borrow().is_upgrading {
            upgrade.excuses = Excuses::default();
        }
    }

    /// Asks for a restart in place, if a package manager may have caused a failure. Returns whether it has.
    pub(super) fn excuse_failure(&mut self) -> bool {
        let is_primary = self.life.stays_up() && self.life.duty().is_some_and(Duty::is_primary);
        let Some(upgrade) = self.upgrade.as_mut().filter(|_| is_primary) else { return false };
        // One stop fails several checks.
        if !upgrade.wait.is_empty() {
            return true;
        }
        let data_dir = self.keeper.context.settings.data_dir.clone();
        if !is_upgrading(&data_dir) {
            return false;
        }
        let Some(limit) = upgrade.excuses.grant(UnixTime(now_ms())) else { return false };
        let configured = packages::configured(data_dir, self.newest.definition.units());
        upgrade.wait.spawn(async move {
            // After the limit the restart is tried anyway, and its failure counts.
            let _ = timeout(Duration::from_nanos(limit.0), configured).await;
        });
        let text = fact!(
            "mirror_upgrade",
            "{module} stopped during a package upgrade, and is restarted here when its packages are configured",
            module = self.keeper.name
        );
        self.log(&text);
        self.keeper.note(EventCode::MirrorUpgrade, text);
        self.handle(Input::Ask(Request::Restart, By::Haste));
        true
    }

    /// The same for a `step` that has failed. A request that has arrived meanwhile takes precedence.
    pub(super) fn excuse_start(&mut self, step: Option<Step>) -> bool {
        matches!(step, Some(Step::Run(Run { script: Script::StartPrim, .. })))
            && !self.life.is_asked()
            && self.excuse_failure()
    }

    /// Whether `step` must wait, because a script would interfere with those of the package. A stop or a swap does not wait.
    pub(super) fn waits_for_packages(&self, step: Step) -> bool {
        matches!(step, Step::Run(_))
            && self.upgrade.as_ref().is_some_and(|upgrade| !upgrade.wait.is_empty())
            && self.life.stays_up()
            && !self.life.is_asked()
    }

    /// Ends that wait, because a script runs.
    pub(super) fn stop_waiting_for_packages(&mut self) {
        if let Some(upgrade) = &mut self.upgrade {
            upgrade.wait = JoinSet::new();
        }
    }

    pub(super) fn installed_packages(&self) -> Vec<String> {
        self.upgrade.as_ref().map(|upgrade| upgrade.installed.borrow().packages.clone()).unwrap_or_default()
    }
}
