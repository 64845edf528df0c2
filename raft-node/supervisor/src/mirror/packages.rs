//! Follows the package manager of this server, for one mirror.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use farm_core::Problem;
use farm_core::model::ModuleName;
use farm_host::blocking;
use farm_mirror::Scratch;
use farm_mirror::packages::{self, Packages};
use tokio::sync::watch;
use tokio::time::sleep;

use super::volumes::{DIRECTORY, volume_home};
use crate::Context;

/// No event reports the end of a lock.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// What the package manager does, and what it has installed.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Installed {
    pub is_upgrading: bool,
    /// The packages of the application. They are not read again during an upgrade.
    pub packages: Vec<String>,
}

/// Lets the scripts of packages write to the directories of every mirror that is not mounted here, until the package manager
/// ends. It needs no daemon.
///
/// # Errors
/// The first one. The other mirrors are still prepared.
pub fn open_scratch_directories(data_dir: &Path) -> Result<(), Problem> {
    let mut result = Ok(());
    for home in fs::read_dir(data_dir.join(DIRECTORY)).into_iter().flatten().flatten() {
        result = result.and(Scratch::of(&home.path()).open());
    }
    result
}

/// Publishes the packages of the application with these `units`, and discards its scratch directories after an upgrade.
pub(crate) async fn follow(
    context: Arc<Context>,
    name: ModuleName,
    units: watch::Receiver<Vec<String>>,
    installed: watch::Sender<Installed>,
) {
    let data_dir = &context.settings.data_dir;
    let scratch = Scratch::of(&volume_home(data_dir, &name));
    let (mut queried, mut failure) = (None, None);
    loop {
        let current = units.borrow().clone();
        let (scratch, data_dir, known) = (scratch.clone(), data_dir.clone(), current.clone());
        let (tidied, is_upgrading, changed_at) = blocking(move || {
            let tidied = scratch.set_units(&known).and(scratch.close_if_idle(&data_dir));
            (tidied, packages::is_upgrading(&data_dir), packages::changed_at())
        })
        .await;
        if let Err(problem) = &tidied
            && failure.as_ref() != Some(problem)
        {
            context.journal.note_problem(Some(&name.0), problem);
        }
        failure = tidied.err();
        let mut now = installed.borrow().clone();
        now.is_upgrading = is_upgrading;
        let query = Some((changed_at, current.clone()));
        if !is_upgrading && queried != query {
            now.packages = blocking(move || Packages::of(&current).versions()).await;
            queried = query;
        }
        installed.send_if_modified(|before| std::mem::replace(before, now) != *before);
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the packages of the application are configured, or the package manager has ended.
pub(crate) async fn configured(data_dir: PathBuf, units: Vec<String>) {
    let own = blocking(move || Packages::of(&units)).await;
    loop {
        let (own, data_dir) = (own.clone(), data_dir.clone());
        if !blocking(move || own.are_in_transit(&data_dir)).await {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}
