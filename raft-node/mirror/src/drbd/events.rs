//! Wakes the supervisor when DRBD reports a change. The state itself is always read again, because an event may be old.

use std::io::{self, BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;

use tokio::sync::Notify;

use super::commands::Call;
use crate::lock;

pub(super) struct Events {
    call: Call,
    changed: Arc<Notify>,
    listener: Mutex<Option<Child>>,
}

impl Events {
    pub fn new(call: Call, changed: Arc<Notify>) -> Self {
        Self { call, changed, listener: Mutex::default() }
    }

    /// Starts the listener unless it runs. It prints the current state first, so no change is missed.
    pub fn ensure_running(&self) {
        let mut listener = lock(&self.listener);
        if !listener.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None))) {
            *listener = self
                .start()
                .inspect_err(|error| tracing::warn!(%error, "cannot listen to DRBD's events"))
                .ok();
        }
    }

    fn start(&self) -> io::Result<Child> {
        let (reader, writer) = io::pipe()?;
        let changed = Arc::clone(&self.changed);
        let forward =
            move || BufReader::new(reader).lines().map_while(Result::ok).for_each(|_| changed.notify_one());
        thread::Builder::new().name("farm-drbd".into()).spawn(forward)?;
        self.call.command().stdout(writer).stderr(Stdio::null()).spawn()
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        if let Some(mut child) = lock(&self.listener).take() {
            // It may have ended already.
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}
