//! Modules whose application runs on this node, or is about to: it finds their virtual IPs on `lo` before any client comes,
//! so that it can listen on them alone, and be checked there.

use std::collections::BTreeSet;
use std::time::Duration;

use farm_core::model::ModuleName;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a start waits for the addresses. It takes an instant; without them most applications start as well.
const THERE_WITHIN: Duration = Duration::from_secs(5);

/// What applications need, and what was done about it.
#[derive(Default)]
pub struct Hosted {
    wanted: watch::Sender<BTreeSet<ModuleName>>,
    followed: watch::Sender<BTreeSet<ModuleName>>,
}

impl Hosted {
    /// The application of `module` runs.
    pub fn add(&self, module: &ModuleName) {
        self.wanted.send_if_modified(|wanted| wanted.insert(module.clone()));
    }

    /// The application of `module` is about to start: returns when it can have its addresses.
    pub async fn prepare(&self, module: &ModuleName) {
        self.add(module);
        let mut followed = self.followed.subscribe();
        if timeout(THERE_WITHIN, followed.wait_for(|there| there.contains(module))).await.is_err() {
            tracing::warn!(%module, "it starts without its virtual IPs");
        }
    }

    /// Nothing of it runs any more.
    pub fn remove(&self, module: &ModuleName) {
        self.wanted.send_if_modified(|wanted| wanted.remove(module));
    }

    /// What is wanted, now and whenever that changes.
    pub(crate) fn wanted(&self) -> watch::Receiver<BTreeSet<ModuleName>> {
        self.wanted.subscribe()
    }

    /// The addresses of these are there, as far as they can be had.
    pub(crate) fn follow(&self, modules: BTreeSet<ModuleName>) {
        self.followed.send_replace(modules);
    }
}
