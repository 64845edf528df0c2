//! Writes to a mirror all the time, and checks its two promises without asking Farm: no acknowledged write is lost, and two
//! servers never acknowledge writes at the same time.
//!
//! One writer uses the virtual IP. Two more reach the servers over the control network, past leases, filters and network
//! faults, so only the storage keeps an old primary from acknowledging their writes.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use farm_lab::Place;
use farm_lab::shell::await_value;

use super::LIMIT;
use super::client::{Client, Connect, Route};

/// A writer pauses four times as long as its last write took, up to this, so that an emulated processor has time for the daemon.
const WRITE_PAUSE_MAX: Duration = Duration::from_secs(1);
const CONNECT_PAUSE: Duration = Duration::from_millis(300);

/// An acknowledged write.
#[derive(Clone, Debug)]
pub struct Receipt {
    /// The content, which is unique.
    pub entry: String,
    /// The server that acknowledged it.
    pub server: Place,
    /// The run of the application on that server.
    pub instance: String,
    /// When the client sent it.
    pub sent: Instant,
    /// When the client had the acknowledgement.
    pub acknowledged: Instant,
    /// Whether it took the route of ordinary clients.
    pub public: bool,
}

#[derive(Default)]
struct History {
    receipts: Vec<Receipt>,
    last_error: String,
}

/// The writers and their receipts. The writers end when this is dropped.
pub struct Judge {
    connect: Connect,
    public: Route,
    history: Arc<Mutex<History>>,
}

impl Judge {
    /// Starts a writer on the route of ordinary clients, and one on each of `direct`.
    #[must_use]
    pub fn start(connect: Connect, public: Route, direct: &[Route]) -> Self {
        let history = Arc::default();
        for (route, public) in direct.iter().map(|route| (route, false)).chain([(&public, true)]) {
            let writer = Writer { connect, route: route.clone(), public, history: Arc::downgrade(&history) };
            std::thread::spawn(move || writer.run());
        }
        Self { connect, public, history }
    }

    /// The acknowledged writes that were sent after `time`.
    #[must_use]
    pub fn receipts_since(&self, time: Instant) -> Vec<Receipt> {
        let history = lock(&self.history);
        let recent = history.receipts.partition_point(|receipt| receipt.acknowledged < time);
        history.receipts[recent..].iter().filter(|receipt| receipt.sent > time).cloned().collect()
    }

    /// Waits until one of `servers` acknowledges a write that an ordinary client sent after `time`.
    ///
    /// # Errors
    /// None does.
    pub fn await_write(&self, servers: &[Place], time: Instant) -> Result<Receipt> {
        let first =
            || Ok(self.receipts_since(time).into_iter().find(|r| r.public && servers.contains(&r.server)));
        await_value(&format!("one of {servers:?} acknowledges a write"), LIMIT, first)
            .with_context(|| format!("the client's last error: {}", lock(&self.history).last_error))
    }

    /// Checks both promises, and returns the number of writes that were looked up.
    ///
    /// # Errors
    /// A promise is broken, or the application does not answer.
    pub fn check(&self) -> Result<usize> {
        self.check_one_primary()?;
        let receipts = lock(&self.history).receipts.clone();
        ensure!(!receipts.is_empty(), "no write was acknowledged, so there is nothing to judge");
        let stored = self.stored()?;
        let lost: Vec<&Receipt> =
            receipts.iter().filter(|receipt| !stored.contains(&receipt.entry)).collect();
        if let Some(Receipt { entry, instance, acknowledged, .. }) = lost.first() {
            let (lost, all, ago) = (lost.len(), receipts.len(), acknowledged.elapsed());
            bail!(
                "{lost} of {all} acknowledged writes are lost; the first is {entry}, by {instance}, {ago:.1?} ago"
            );
        }
        Ok(receipts.len())
    }

    /// The entries that an ordinary client finds, as soon as the application answers.
    ///
    /// # Errors
    /// It does not answer.
    pub fn stored(&self) -> Result<HashSet<String>> {
        let read = || Ok((self.connect)(&self.public).and_then(Client::read).ok());
        Ok(await_value("the application returns its entries", LIMIT, read)?.into_iter().collect())
    }

    /// An instance must not acknowledge a write that was sent after a later instance had acknowledged one.
    fn check_one_primary(&self) -> Result<()> {
        let history = lock(&self.history);
        let mut first: BTreeMap<&str, Instant> = BTreeMap::new();
        for Receipt { instance, sent, acknowledged, .. } in &history.receipts {
            let began = *first.entry(instance).or_insert(*acknowledged);
            if let Some((later, since)) = first.iter().find(|(_, since)| began < **since && *since < sent) {
                bail!(
                    "two primaries: {instance} acknowledged a write sent {:.1?} after {later} had begun",
                    *sent - *since
                );
            }
        }
        Ok(())
    }
}

fn lock(history: &Mutex<History>) -> MutexGuard<'_, History> {
    history.lock().expect("no thread panics with this lock")
}

struct Writer {
    connect: Connect,
    route: Route,
    public: bool,
    history: Weak<Mutex<History>>,
}

impl Writer {
    fn run(&self) {
        while let Err(error) = self.write_until_error() {
            match self.history.upgrade() {
                Some(history) if self.public => lock(&history).last_error = format!("{error:#}"),
                Some(_) => {}
                None => return,
            }
            std::thread::sleep(CONNECT_PAUSE);
        }
    }

    fn write_until_error(&self) -> Result<()> {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let mut client = (self.connect)(&self.route)?;
        while self.history.strong_count() > 0 {
            let entry = format!("{:08}-{:016x}", NUMBER.fetch_add(1, Ordering::Relaxed), fastrand::u64(..));
            let sent = Instant::now();
            let instance = client.write(&entry)?;
            let server = instance.split(' ').next().unwrap_or_default().parse()?;
            if let Some(history) = self.history.upgrade() {
                // The time is read under the lock, so that the receipts are in its order.
                let (mut history, acknowledged) = (lock(&history), Instant::now());
                history.receipts.push(Receipt {
                    entry,
                    server,
                    instance,
                    sent,
                    acknowledged,
                    public: self.public,
                });
            }
            std::thread::sleep(WRITE_PAUSE_MAX.min(4 * sent.elapsed()));
        }
        Ok(())
    }
}
