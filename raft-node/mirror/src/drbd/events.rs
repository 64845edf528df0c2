//! Wakes the supervisor when DRBD reports a change. The state itself is always read again, because an event may be old.
//! Only the end of a verification comes from the events, because the state does not show how it has ended.

use std::io::{self, BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;

use tokio::sync::Notify;

use super::commands::Call;
use super::status::field;
use crate::lock;

/// The last verification, as far as the events show it.
///
/// ```text
///            verify              VerifyS           Established
/// Unknown ──────────▶ Requested ─────────▶ Running ─────────────▶ Ended
///    ▲                                        │                     │
///    └──────── any other replication state, or a new listener ──────┘
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) enum Verification {
    /// There was none, it was interrupted, or no listener saw its end.
    #[default]
    Unknown,
    /// Events from before its start may still arrive.
    Requested,
    Running,
    /// The link has lasted. If both disks still work, DRBD has reached the end of the volume.
    Ended,
}

impl Verification {
    pub fn is_pending(self) -> bool {
        matches!(self, Self::Requested | Self::Running)
    }

    fn after(self, event: &str) -> Self {
        match (self, field(event, "replication")) {
            (_, "VerifyS") => Self::Running,
            (_, "") => self,
            (Self::Requested, _) if event.starts_with("change") => self,
            (Self::Running | Self::Ended, "Established") => Self::Ended,
            (Self::Unknown | Self::Requested | Self::Running | Self::Ended, _) => Self::Unknown,
        }
    }
}

pub(super) struct Events {
    call: Call,
    changed: Arc<Notify>,
    listener: Mutex<Option<Listener>>,
}

struct Listener {
    process: Child,
    verification: Arc<Mutex<Verification>>,
}

impl Events {
    pub fn new(call: Call, changed: Arc<Notify>) -> Self {
        Self { call, changed, listener: Mutex::default() }
    }

    /// Starts the listener unless it runs. It prints the current state first, so no change is missed.
    pub fn ensure_running(&self) {
        let mut listener = lock(&self.listener);
        if !listener.as_mut().is_some_and(|listener| matches!(listener.process.try_wait(), Ok(None))) {
            *listener = self
                .start()
                .inspect_err(|error| tracing::warn!(%error, "cannot listen to DRBD's events"))
                .ok();
        }
    }

    pub fn verification(&self) -> Verification {
        lock(&self.listener).as_ref().map(|listener| *lock(&listener.verification)).unwrap_or_default()
    }

    pub fn set_verification(&self, verification: Verification) {
        if let Some(listener) = &*lock(&self.listener) {
            *lock(&listener.verification) = verification;
        }
    }

    fn start(&self) -> io::Result<Listener> {
        let (reader, writer) = io::pipe()?;
        let verification = Arc::<Mutex<Verification>>::default();
        let (changed, shared) = (Arc::clone(&self.changed), Arc::clone(&verification));
        let forward = move || {
            for event in BufReader::new(reader).lines().map_while(Result::ok) {
                let mut verification = lock(&shared);
                *verification = verification.after(&event);
                changed.notify_one();
            }
        };
        thread::Builder::new().name("farm-drbd".into()).spawn(forward)?;
        let process = self.call.command().stdout(writer).stderr(Stdio::null()).spawn()?;
        Ok(Listener { process, verification })
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        if let Some(Listener { mut process, .. }) = lock(&self.listener).take() {
            // It may have ended already.
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verification_has_ended_only_if_the_link_has_lasted() {
        let after = |events: &str| {
            events.split(' ').fold(Verification::Requested, |verification, event| {
                let (verb, state) = event.split_once('=').unwrap_or(("change", event));
                verification.after(&format!("{verb} peer-device name:farm-shop volume:0 replication:{state}"))
            })
        };
        assert_eq!(after("SyncSource Established"), Verification::Requested);
        assert_eq!(after("Established VerifyS Established"), Verification::Ended);
        assert_eq!(after("exists=VerifyS Established"), Verification::Ended);
        for interrupted in
            ["VerifyS Off Established", "VerifyS Established Off Established", "exists=Established"]
        {
            assert_eq!(after(interrupted), Verification::Unknown, "{interrupted}");
        }
    }
}
