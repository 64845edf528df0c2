//! Records who changed what, and from where, in the journal of the node that was called.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use farm_auth::access::Origin;
use farm_core::access::Caller;
use farm_core::time::{BootTime, Span};
use tonic::Status;

use super::access::Call;
use super::actions::{Action, failure_in};
use super::refuse::CODE;
use crate::handles::Lifecycle;

/// Rejections that become events in each period. More would let a stranger push the history of an incident out of the journal.
const REJECTIONS_MAX: u32 = 20;
const REJECTIONS_PERIOD: Span = Span::seconds(3600);

/// Writes the audit events of this node.
pub(super) struct Audit {
    daemon: Arc<dyn Lifecycle>,
    /// When the period ends, and the rejections in it.
    rejections: Mutex<(BootTime, u32)>,
    /// The text of the last call, if it failed. A client that retries is recorded once.
    last_failure: Mutex<String>,
}

/// A call in progress. It is recorded when dropped, so a client cannot avoid that by disconnecting.
struct Pending<'a> {
    audit: &'a Audit,
    call: &'a Call,
    action: Action,
    failure: Option<String>,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let Self { audit, call, action, failure } = self;
        let Some(failure) = failure else {
            lock(&audit.last_failure).clear();
            return audit.note(
                "audit",
                action.module.as_deref(),
                format!("{} {}", subject(call), action.done()),
            );
        };
        let text = format!("{} {} ({failure})", subject(call), action.tried());
        if std::mem::replace(&mut *lock(&audit.last_failure), text.clone()) != text {
            audit.note("audit", None, text);
        }
    }
}

impl Audit {
    pub(super) fn new(daemon: Arc<dyn Lifecycle>) -> Self {
        Self { daemon, rejections: Mutex::default(), last_failure: Mutex::default() }
    }

    /// Runs `handler`, and records `action` with its outcome.
    pub(super) async fn record<T: 'static>(
        &self,
        call: &Call,
        action: Option<Action>,
        handler: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let failure = || Some("disconnected before the outcome was known".into());
        let mut pending = action.map(|action| Pending { audit: self, call, action, failure: failure() });
        let result = handler.await;
        if let Some(pending) = &mut pending {
            pending.failure = result
                .as_ref()
                .map_or_else(|status| Some(code_of(status).into()), |response| failure_in(response));
        }
        result
    }

    /// Records what a `user` did who was anonymous when the call began.
    pub(super) fn done_by(&self, user: &str, origin: &Origin, done: &str) {
        self.note("audit", None, format!("{user} ({origin}) {done}"));
    }

    pub(super) fn denied(&self, call: &Call, action: &Action, code: &str) {
        self.rejected(format!("{} {} ({code})", subject(call), action.tried()));
    }

    pub(super) fn login_failed(&self, origin: &Origin, with: &str) {
        self.rejected(format!("a login with {with} failed ({origin})"));
    }

    fn rejected(&self, text: String) {
        let (now, mut rejections) = (farm_lease::now(), lock(&self.rejections));
        let (ends, count) = &mut *rejections;
        if now >= *ends {
            (*ends, *count) = (now + REJECTIONS_PERIOD, 0);
        }
        *count = count.saturating_add(1);
        if *count <= REJECTIONS_MAX {
            let more = if *count == REJECTIONS_MAX {
                "; further rejections are not recorded for up to an hour"
            } else {
                ""
            };
            self.note("access_denied", None, text + more);
        }
    }

    fn note(&self, kind: &str, module: Option<&str>, text: String) {
        if let Some(handles) = self.daemon.handles() {
            handles.journal.note_about(kind, module.unwrap_or("cluster"), text, "");
        } else {
            tracing::info!(%kind, "{text}");
        }
    }
}

fn subject(call: &Call) -> String {
    let origin = &call.origin;
    match &call.caller {
        Caller::User { name, .. } => format!("{name} ({origin})"),
        Caller::Token { name, .. } => format!("the token {name} ({origin})"),
        Caller::Root => format!("root ({origin})"),
        Caller::Anonymous | Caller::Rejected(_) => format!("an anonymous client ({origin})"),
    }
}

fn code_of(status: &Status) -> &str {
    status.metadata().get(CODE).and_then(|code| code.to_str().ok()).unwrap_or("failed")
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
