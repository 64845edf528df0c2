//! Tracks the modules whose application is running or starting on this node. Their virtual IPs are added to `lo` before any
//! client arrives, so that the application can bind to them and be checked there.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use farm_core::model::ModuleName;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a start waits for the addresses. Adding them is fast, and most applications also start without them.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(5);

/// The modules that need their addresses, and those that the follower has processed.
#[derive(Default)]
pub struct Hosted {
    wanted: watch::Sender<BTreeSet<ModuleName>>,
    followed: watch::Sender<BTreeSet<ModuleName>>,
    /// The modules whose processes reach their own addresses on this node.
    confined: watch::Sender<BTreeSet<ModuleName>>,
    groups: watch::Sender<BTreeMap<ModuleName, Vec<PathBuf>>>,
}

impl Hosted {
    /// Registers the running application of `module`.
    pub fn add(&self, module: &ModuleName) {
        self.wanted.send_if_modified(|wanted| wanted.insert(module.clone()));
    }

    /// Registers an application that is about to start, and waits for its addresses.
    pub async fn prepare(&self, module: &ModuleName) {
        self.add(module);
        let ready = async {
            for done in [&self.followed, &self.confined] {
                // This cannot fail, because `self` owns the sender.
                let _ = done.subscribe().wait_for(|there| there.contains(module)).await;
            }
        };
        if timeout(ADDRESS_TIMEOUT, ready).await.is_err() {
            tracing::warn!(%module, "it starts without its virtual IPs");
        }
    }

    /// Unregisters a stopped application.
    pub fn remove(&self, module: &ModuleName) {
        self.wanted.send_if_modified(|wanted| wanted.remove(module));
    }

    /// Registers the control groups of the scripts and checks of `module`.
    pub fn set_groups(&self, module: &ModuleName, groups: Vec<PathBuf>) {
        self.groups.send_modify(|all| drop(all.insert(module.clone(), groups)));
    }

    pub(crate) fn groups(&self) -> BTreeMap<ModuleName, Vec<PathBuf>> {
        self.groups.borrow().clone()
    }

    /// Reports that the processes of these modules reach their own addresses on this node, as far as possible.
    pub(crate) fn confine(&self, modules: BTreeSet<ModuleName>) {
        self.confined.send_replace(modules);
    }

    /// Subscribes to the set of modules that need their addresses.
    pub(crate) fn wanted(&self) -> watch::Receiver<BTreeSet<ModuleName>> {
        self.wanted.subscribe()
    }

    /// Reports that the addresses of these modules were added, as far as possible.
    pub(crate) fn follow(&self, modules: BTreeSet<ModuleName>) {
        self.followed.send_replace(modules);
    }
}
