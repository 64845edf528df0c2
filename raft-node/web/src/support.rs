//! How far the latest download of the support file from this server is. The API reports it, and the page shows it.

use std::collections::BTreeMap;

use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use tokio::sync::watch;

/// How long after its start a download that has ended is still shown.
const SHOWN_MS: u64 = 10 * 60_000;

#[derive(Clone, Default)]
pub(crate) struct Progress {
    /// Unix time.
    pub(crate) began_ms: u64,
    pub(crate) has_ended: bool,
    /// The nodes that have answered, by name.
    pub(crate) nodes: BTreeMap<String, FileCount>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct FileCount {
    pub(crate) received: u32,
    pub(crate) missing: u32,
    pub(crate) remaining: u32,
}

#[derive(Default)]
pub(crate) struct LatestDownload(watch::Sender<Option<watch::Receiver<Progress>>>);

impl LatestDownload {
    /// Returns the function that counts each part. The download has ended when that is dropped.
    pub(crate) fn begin(&self) -> impl Fn(&v1::CollectedPart) + use<> {
        let (progress, watched) = watch::channel(Progress { began_ms: now_ms(), ..Progress::default() });
        self.0.send_replace(Some(watched));
        move |part| {
            progress.send_modify(|progress| {
                let count = progress.nodes.entry(part.node.clone()).or_default();
                count.received += u32::from(part.missing.is_empty());
                count.missing += u32::from(!part.missing.is_empty());
                count.remaining = part.remaining;
            });
        }
    }

    pub(crate) fn progress(&self) -> Option<Progress> {
        let watched = self.0.borrow().clone()?;
        let progress = Progress { has_ended: watched.has_changed().is_err(), ..watched.borrow().clone() };
        (!progress.has_ended || now_ms().abs_diff(progress.began_ms) < SHOWN_MS).then_some(progress)
    }
}
