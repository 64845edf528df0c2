//! Applies the access rules to requests, and to the streams that answer them.

use std::time::Duration;

use farm_auth::access::{Channel, Credential, Origin};
use farm_core::access::{Caller, Denial, Level, UserRole};
use farm_core::time::UnixTime;
use farm_core::{Problem, fact};
use farm_host::quota::{Quota, Slot};
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use farm_wire::Wire;
use futures::stream::try_unfold;
use futures::{StreamExt, TryStreamExt};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Status};

use super::audit::Action;
use super::refuse::{denied, status};
use super::{Api, Streamed};

/// How soon an idle stream ends after its caller has lost access.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Open streams on the gRPC port, in total and of one address.
const STREAMS_MAX: (usize, usize) = (64, 32);

/// Limits the streams on the gRPC port, because each one may poll all nodes.
pub(super) fn stream_quota() -> Quota {
    Quota::new(STREAMS_MAX.0, STREAMS_MAX.1)
}

/// A request whose credential has been checked.
pub(super) struct Call {
    pub(super) origin: Origin,
    pub(super) caller: Caller,
    level: Level,
}

impl Call {
    pub(super) fn is_admin(&self) -> bool {
        self.caller.role() == Some(UserRole::Admin)
    }
}

impl Api {
    /// Checks a request for another service on the same port.
    ///
    /// # Errors
    /// Why its caller does not have `level`.
    pub fn authorize<T>(&self, request: &Request<T>, level: Level) -> Result<(), Status> {
        self.admit(request, level, None).map(drop)
    }

    /// Checks a request. Records it if a known caller is not allowed its `action`.
    pub(super) fn admit<T>(
        &self,
        request: &Request<T>,
        level: Level,
        action: Option<&Action>,
    ) -> Result<Call, Status> {
        let origin = origin_of(request).ok_or_else(|| denied(Denial::LoginRequired))?;
        let call = Call { caller: self.identify(&origin), origin, level };
        let Err(denial) = call.caller.check(level, self.is_open()) else { return Ok(call) };
        if let Some(action) = action.filter(|_| call.caller.role().is_some()) {
            self.audit.denied(&call, action, &denial.problem().code);
        }
        Err(denied(denial))
    }

    /// Ends `stream` with an error when the caller may no longer open it, or loses the role that decided its content.
    pub(super) fn while_allowed<T: Send + 'static>(
        &self,
        call: &Call,
        stream: Streamed<T>,
    ) -> Result<Streamed<T>, Status> {
        let slot = self.count_stream(&call.origin)?;
        let level = call.caller.role().map_or(call.level, Level::from);
        let state = (self.clone(), call.origin.clone(), detached(stream), slot);
        Ok(Box::pin(try_unfold(state, move |(api, origin, mut stream, slot)| async move {
            loop {
                let next = timeout(RECHECK_INTERVAL, stream.try_next()).await;
                api.identify(&origin).check(level, api.is_open()).map_err(denied)?;
                if let Ok(item) = next {
                    return Ok(item?.map(|item| (item, (api, origin, stream, slot))));
                }
            }
        })))
    }

    /// The HTTP server counts its own streams, and those of root are not limited.
    fn count_stream(&self, origin: &Origin) -> Result<Option<Slot>, Status> {
        let Origin::Network { channel: Channel::Grpc, address, .. } = origin else { return Ok(None) };
        self.streams.take(*address).map(Some).ok_or_else(|| {
            let fact = fact!(
                "too_many_streams",
                "this node allows {all} open streams, and {each} for one address: close one, or use another node",
                all = STREAMS_MAX.0,
                each = STREAMS_MAX.1
            );
            status(Code::ResourceExhausted, &Problem::new("too_many_streams", fact, "farmctl node list"))
        })
    }

    fn identify(&self, origin: &Origin) -> Caller {
        if matches!(origin, Origin::Socket) {
            return Caller::Root;
        }
        let caller = self.daemon.handles().and_then(|handles| {
            let (cluster, snapshot) = (&handles.cluster, handles.cluster.snapshot());
            Some(origin.identify(
                snapshot.state.access_on(cluster.me())?,
                &cluster.vault(),
                UnixTime(now_ms()),
            ))
        });
        caller.unwrap_or(Caller::Rejected(Denial::NotMember))
    }

    /// A node that does not know the setting of its farm is closed.
    pub(super) fn show_access(&self) -> v1::AccessShowResponse {
        let open = self.daemon.handles().is_some_and(|handles| {
            handles
                .cluster
                .snapshot()
                .state
                .access_on(handles.cluster.me())
                .is_some_and(|access| !access.closed)
        });
        v1::AccessShowResponse { open, configured: self.daemon.config().https.open }
    }

    fn is_open(&self) -> bool {
        let settings = self.show_access();
        settings.configured.unwrap_or(settings.open)
    }

    pub(super) fn describe(&self, caller: &Caller) -> v1::Identity {
        let (kind, name) = match caller {
            Caller::Anonymous | Caller::Rejected(_) => (v1::CallerKind::Anonymous, ""),
            Caller::User { name, .. } => (v1::CallerKind::User, name.as_str()),
            Caller::Token { name, .. } => (v1::CallerKind::Token, name.as_str()),
            Caller::Root => (v1::CallerKind::Root, "root"),
        };
        v1::Identity {
            kind: kind.into(),
            name: name.into(),
            role: caller.role().map(|role| role.to_wire()).unwrap_or_default(),
            open: self.is_open(),
            needs_setup: self
                .daemon
                .handles()
                .is_some_and(|h| h.cluster.snapshot().state.ensure_needs_setup().is_ok()),
        }
    }
}

/// Produces the items in a task. A client that stops reading could otherwise suspend `stream` while it holds a shared lock.
fn detached<T: Send + 'static>(mut stream: Streamed<T>) -> Streamed<T> {
    let (items, received) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Ok(room) = items.reserve().await {
            let next = tokio::select! {
                next = stream.next() => next,
                () = items.closed() => None,
            };
            let Some(item) = next else { return };
            room.send(item);
        }
    });
    Box::pin(ReceiverStream::new(received))
}

fn origin_of<T>(request: &Request<T>) -> Option<Origin> {
    let mut origin = request.extensions().get::<Origin>()?.clone();
    if let Origin::Network { channel: Channel::Grpc, credential, .. } = &mut origin {
        let header = request.metadata().get("authorization");
        *credential = header.and_then(|header| Credential::bearer(header.to_str().ok()?));
    }
    Some(origin)
}

/// Withholds the files that only administrators may read, because redaction cannot recognize every secret in them.
pub(super) fn support_file_for(
    call: &Call,
    parts: Streamed<v1::CollectedPart>,
) -> Streamed<v1::CollectedPart> {
    if call.is_admin() {
        return parts;
    }
    Box::pin(parts.map_ok(|mut part| {
        if matches!(
            part.path.split('/').collect::<Vec<_>>()[..],
            ["farmd.toml"] | ["modules", _, "files", ..]
        ) {
            part.content.clear();
            part.missing = "only an administrator may read this file".into();
        }
        part
    }))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::{FutureExt, stream};
    use tokio::sync::Mutex;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(10);

    #[tokio::test]
    async fn a_client_that_stops_reading_or_disconnects_holds_no_lock() {
        let lock = Arc::new(Mutex::new(()));
        let held = lock.lock().await;
        let mut unread = detached(stream::once(lock.clone().lock_owned()).map(|_| Ok(())).boxed());
        assert!(unread.next().now_or_never().is_none());
        tokio::task::yield_now().await;
        drop(held);
        let held = timeout(LIMIT, lock.clone().lock_owned()).await.unwrap();

        let idle = detached::<()>(
            stream::once(async move {
                let _held = held;
                std::future::pending().await
            })
            .boxed(),
        );
        tokio::task::yield_now().await;
        drop(idle);
        drop(timeout(LIMIT, lock.lock()).await.unwrap());
    }
}
