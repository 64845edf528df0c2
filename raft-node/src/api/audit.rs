//! Records who changed what, and from where, in the journal of the node that was called.

use std::any::Any;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use farm_auth::access::Origin;
use farm_core::access::Caller;
use farm_core::code::EventCode;
use farm_core::time::{BootTime, Span};
use farm_core::{Fact, fact};
use farm_proto::v1;
use farm_telemetry::journal::{Record, now_ms};
use tonic::Status;

use super::access::Call;
use super::refuse::CODE;
use crate::handles::Lifecycle;

/// Rejections that become events in each period. More would let a stranger push the history of an incident out of the journal.
const REJECTIONS_MAX: u32 = 20;
const REJECTIONS_PERIOD: Span = Span::seconds(3600);

/// A change, or the download of something secret.
pub(super) struct Action {
    /// What the caller did, if the call succeeds.
    pub(super) done: Fact,
    /// The same, if it fails.
    pub(super) tried: Fact,
    /// The module in whose log it appears.
    pub(super) module: Option<String>,
}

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
    failure: Option<Fact>,
    revision: Option<u64>,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let Self { audit, call, action, failure, revision } = self;
        let Some(failure) = failure else {
            lock(&audit.last_failure).clear();
            let authorship =
                revision.map(|revision| v1::Authorship { revision, author: author(call).into() });
            let record = Record { authorship, ..Record::saying(done(&subject(call), &action.done)) };
            return audit.note(EventCode::Audit, action.module.as_deref(), record);
        };
        let text = tried(call, action, failure);
        if std::mem::replace(&mut *lock(&audit.last_failure), text.to_string()) != *text {
            audit.note(EventCode::Audit, None, Record::saying(text));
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
        let failure = || Some(fact!("outcome_unknown", "disconnected before the outcome was known"));
        let mut pending =
            action.map(|action| Pending { audit: self, call, action, failure: failure(), revision: None });
        let result = handler.await;
        if let Some(pending) = &mut pending {
            pending.revision = result.as_ref().ok().and_then(|response| revision_in(response));
            pending.failure = result
                .as_ref()
                .map_or_else(|status| Some(code_of(status).into()), |response| failure_in(response));
        }
        result
    }

    /// Records what a `user` did who was anonymous when the call began.
    pub(super) fn done_by(&self, user: &str, origin: &Origin, action: Fact) {
        self.note(EventCode::Audit, None, Record::saying(done(&user_at(user, origin), &action)));
    }

    pub(super) fn denied(&self, call: &Call, action: &Action, code: &str) {
        self.rejected(tried(call, action, &code.into()));
    }

    pub(super) fn login_failed(&self, origin: &Origin, with: Fact) {
        self.rejected(fact!("audit_login_failed", "a login with {with} failed ({origin})", with, origin));
    }

    fn rejected(&self, text: Fact) {
        let (now, mut rejections) = (farm_lease::now(), lock(&self.rejections));
        let (ends, count) = &mut *rejections;
        if now >= *ends {
            (*ends, *count) = (now + REJECTIONS_PERIOD, 0);
        }
        *count = count.saturating_add(1);
        if *count <= REJECTIONS_MAX {
            let more = (*count == REJECTIONS_MAX).then(|| {
                fact!("rejections_not_recorded", "further rejections are not recorded for up to an hour")
            });
            self.note(
                EventCode::AccessDenied,
                None,
                Record::saying(Fact::sequence([text].into_iter().chain(more))),
            );
        }
    }

    fn note(&self, kind: EventCode, module: Option<&str>, record: Record) {
        if let Some(handles) = self.daemon.handles() {
            handles.journal.add(Record {
                time_unix_ms: now_ms(),
                node: handles.cluster.me().0,
                kind: kind.as_str().into(),
                resource: module.unwrap_or("cluster").into(),
                ..record
            });
        } else {
            tracing::info!(kind = %kind.as_str(), "{}", record.text);
        }
    }
}

fn done(subject: &Fact, action: &Fact) -> Fact {
    fact!("audit_done", "{subject} {action}", subject, action)
}

fn tried(call: &Call, action: &Action, failure: &Fact) -> Fact {
    fact!(
        "audit_tried",
        "{subject} {action} ({failure})",
        subject = subject(call),
        action = action.tried,
        failure
    )
}

fn author(call: &Call) -> &str {
    match &call.caller {
        Caller::User { name, .. } | Caller::Token { name, .. } => name,
        Caller::Root => "root",
        Caller::Anonymous | Caller::Rejected(_) => "",
    }
}

fn subject(call: &Call) -> Fact {
    let origin = &call.origin;
    match &call.caller {
        Caller::User { name, .. } => user_at(name, origin),
        Caller::Token { name, .. } => fact!("subject_token", "the token {name} ({origin})", name, origin),
        Caller::Root => user_at("root", origin),
        Caller::Anonymous | Caller::Rejected(_) => {
            fact!("subject_anonymous", "an anonymous client ({origin})", origin)
        }
    }
}

/// The failure that two calls report in their response instead of their status.
fn failure_in(response: &dyn Any) -> Option<Fact> {
    if let Some(applied) = response.downcast_ref::<v1::ModuleApplyResponse>() {
        return (!applied.findings.is_empty()).then(|| fact!("files_have_errors", "its files have errors"));
    }
    let nodes = &response.downcast_ref::<v1::ModuleControlResponse>()?.nodes;
    let failed: Vec<&str> =
        nodes.iter().filter(|node| !node.failed.is_empty()).map(|node| &*node.name).collect();
    (!failed.is_empty()).then(|| fact!("failed_on", "failed on {nodes}", nodes = failed.join(", ")))
}

/// The revision that a call has stored.
fn revision_in(response: &dyn Any) -> Option<u64> {
    response
        .downcast_ref::<v1::ModuleApplyResponse>()
        .map(|applied| applied.revision)
        .filter(|revision| *revision != 0)
}

fn user_at(name: &str, origin: &Origin) -> Fact {
    fact!("subject_user", "{name} ({origin})", name, origin)
}

fn code_of(status: &Status) -> &str {
    status.metadata().get(CODE).and_then(|code| code.to_str().ok()).unwrap_or("failed")
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
