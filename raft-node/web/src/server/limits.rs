//! What the clients of one port may use. docs/operate/ports.md lists the numbers.
//!
//! A connection counts as *new* until it asks for more than a health check, and as *established* from then on. Each kind has
//! its own quota. So silent connections never end a session, and sessions never keep a load balancer out.
//!
//! Both ports together have at most 448 connections. That leaves more than half of the usual limit of 1024 file descriptors to
//! the rest of the daemon. The limit is not raised, because applications would inherit it.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::BoxError;
use axum::body::{Body, BodyDataStream, Bytes, HttpBody};
use farm_host::quota::{Pace, Quota, Slot};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::Protocol;

/// New and established HTTP connections, each in total and from one address. A load balancer checks all modules at the
/// same time, and a reverse proxy has the connections of a whole team.
const HTTP_CONNECTIONS: [(usize, usize); 2] = [(128, 64), (192, 96)];
/// The same for gRPC, where one connection carries many calls.
const GRPC_CONNECTIONS: [(usize, usize); 2] = [(64, 32), (64, 32)];
/// TLS handshakes per second. Each takes about a millisecond with an RSA key.
const HANDSHAKE_RATE: u32 = 100;
/// Requests per second. Many of them make this node call all others.
const REQUEST_RATE: u32 = 100;
/// Repeated health checks per second. The first one of a connection never waits, because it costs less than accepting did.
const PROBE_RATE: u32 = 1000;
/// How many of each may come at once without waiting.
const BURST: u32 = 200;
/// Only the files of a module make the body of a request larger than this.
const SMALL_BODY: usize = 32 << 10;
/// Larger bodies that are received at the same time. This bounds memory, which the daemon locks.
const LARGE_BODIES: usize = 4;
/// Timeout for a body: the largest module at 400 kbit/s.
const BODY_WITHIN: Duration = Duration::from_secs(30);
/// Bytes that a connection reads in one turn. The first turn is free, and enough for a health check with TLS.
const READ_BYTES: usize = 4 << 10;
/// Such turns per second: 2 MiB.
const READ_RATE: u32 = 512;

/// The limits of one port.
pub(super) struct Limits {
    /// Of both quotas together.
    pub(super) connections_max: usize,
    new: Quota,
    established: Quota,
    handshakes: Pace,
    requests: Pace,
    probes: Pace,
    reads: Pace,
    large_bodies: Arc<Semaphore>,
}

impl Limits {
    pub(super) fn of(protocol: Protocol) -> Self {
        let connections = match protocol {
            Protocol::Http => HTTP_CONNECTIONS,
            Protocol::Grpc => GRPC_CONNECTIONS,
        };
        let [new, established] = connections.map(|(total, each)| Quota::new(total, each));
        let [handshakes, requests, probes, reads] =
            [HANDSHAKE_RATE, REQUEST_RATE, PROBE_RATE, READ_RATE].map(|rate| Pace::new(rate, BURST));
        Self {
            connections_max: connections.iter().map(|(total, _)| total).sum(),
            new,
            established,
            handshakes,
            requests,
            probes,
            reads,
            large_bodies: Semaphore::new(LARGE_BODIES).into(),
        }
    }

    /// Counts a new connection, which may evict another one.
    pub(super) fn admit(self: &Arc<Self>, from: IpAddr) -> Arc<Usage> {
        let stage = watch::Sender::new(Stage::New(self.new.take_or_evict(from)));
        Arc::new(Usage {
            limits: self.clone(),
            from,
            stage,
            has_probed: false.into(),
            requests: watch::Sender::new(0),
        })
    }

    /// Applies [`BODY_WITHIN`] and [`LARGE_BODIES`] to the body of a request. The router limits its size.
    pub(super) fn bound(&self, body: Body) -> Body {
        if body.is_end_stream() {
            return body;
        }
        let (permits, deadline) = (self.large_bodies.clone(), Instant::now() + BODY_WITHIN);
        let upload = Upload { rest: body.into_data_stream(), received: 0, permits, permit: None };
        Body::from_stream(stream::try_unfold(upload, move |upload| async move {
            timeout_at(deadline, upload.next()).await?
        }))
    }
}

/// The body of a request while it is received.
struct Upload {
    rest: BodyDataStream,
    received: usize,
    permits: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Upload {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, BoxError> {
        let Some(bytes) = self.rest.try_next().await? else { return Ok(None) };
        self.received += bytes.len();
        if self.received > SMALL_BODY && self.permit.is_none() {
            self.permit = Some(self.permits.clone().acquire_owned().await?);
        }
        Ok(Some((bytes, self)))
    }
}

enum Stage {
    New(Slot),
    Established(Slot),
}

/// What one connection uses.
pub(super) struct Usage {
    limits: Arc<Limits>,
    from: IpAddr,
    stage: watch::Sender<Stage>,
    has_probed: AtomicBool,
    /// The number of open requests.
    requests: watch::Sender<usize>,
}

impl Usage {
    pub(super) fn paced<R>(&self, inner: R) -> PacedReader<R> {
        let turns = stream::repeat((self.limits.clone(), self.from)).then(|(limits, from)| async move {
            // In a task, because the connection may stop reading while others wait behind it. Dropping the set ends it.
            JoinSet::from_iter([async move { limits.reads.turn(from).await }]).join_next().await;
        });
        PacedReader { inner, left: READ_BYTES, turns: turns.boxed() }
    }

    pub(super) async fn handshake_turn(&self) {
        self.limits.handshakes.turn(self.from).await;
    }

    /// Waits until a request for `path` may be answered.
    pub(super) async fn request_turn(&self, path: &str) -> OpenRequest {
        self.requests.send_modify(|open| *open += 1);
        let request = OpenRequest(self.requests.clone());
        if is_probe(path) {
            if self.has_probed.swap(true, Ordering::Relaxed) {
                self.limits.probes.turn(self.from).await;
            }
        } else {
            self.establish();
            self.limits.requests.turn(self.from).await;
        }
        request
    }

    fn establish(&self) {
        self.stage.send_if_modified(|stage| match stage {
            Stage::New(_) => {
                *stage = Stage::Established(self.limits.established.take_or_evict(self.from));
                true
            }
            Stage::Established(_) => false,
        });
    }

    /// Waits until the connection must make room for another one.
    pub(super) async fn evicted(&self) {
        let mut stages = self.stage.subscribe();
        loop {
            let evicted = match &*stages.borrow_and_update() {
                Stage::New(slot) | Stage::Established(slot) => slot.evicted(),
            };
            tokio::select! {
                biased;
                _ = stages.changed() => {}
                () = evicted => return,
            }
        }
    }

    /// Waits until no request has been open for `time`.
    pub(super) async fn idle_for(&self, time: Duration) {
        let mut requests = self.requests.subscribe();
        while requests.wait_for(|open| *open == 0).await.is_ok() {
            if timeout(time, requests.changed()).await.is_err() {
                return;
            }
        }
    }
}

fn is_probe(path: &str) -> bool {
    matches!(path, "/healthz" | "/grpc.health.v1.Health/Check")
        || (path.starts_with("/var/modules/") && path.ends_with("/ready.txt"))
}

/// Keeps its connection from being idle.
pub(super) struct OpenRequest(watch::Sender<usize>);

impl OpenRequest {
    /// Keeps the request open for as long as the `body` of its answer exists.
    pub(super) fn until_end_of(self, body: Body) -> Body {
        Body::new(body.map_err(move |error| {
            let _owned = &self;
            error
        }))
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.send_modify(|open| *open -= 1);
    }
}

/// Waits for a turn after every [`READ_BYTES`]. This also limits frames and records that contain no request.
pub(super) struct PacedReader<R> {
    inner: R,
    left: usize,
    turns: BoxStream<'static, ()>,
}

impl<R: AsyncRead + Unpin> AsyncRead for PacedReader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.left == 0 {
            ready!(self.turns.poll_next_unpin(context));
            self.left = READ_BYTES;
        }
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(self.left.min(buffer.remaining())));
        ready!(Pin::new(&mut self.inner).poll_read(context, &mut part))?;
        let read = part.filled().len();
        buffer.advance(read);
        self.left -= read;
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn connect(limits: &Arc<Limits>, host: u8) -> Arc<Usage> {
        limits.admit([192, 0, 2, host].into())
    }

    fn is_open(usage: &Usage) -> bool {
        tokio::task::unconstrained(usage.evicted()).now_or_never().is_none()
    }

    #[tokio::test]
    async fn sessions_and_new_connections_do_not_evict_each_other() {
        let limits = Arc::new(Limits::of(Protocol::Grpc));
        let balancer = connect(&limits, 200);
        balancer.request_turn("/grpc.health.v1.Health/Check").await;
        let mut sessions = Vec::new();
        for host in 0..100 {
            let session = connect(&limits, host);
            session.request_turn("/farm.v1.Farm/Watch").await;
            sessions.push(session);
        }
        assert!(is_open(&balancer));
        let silent: Vec<_> = (0..100).map(|host| connect(&limits, host)).collect();
        assert_eq!([sessions, silent].map(|all| all.iter().filter(|usage| is_open(usage)).count()), [64, 64]);
    }

    #[tokio::test]
    async fn a_connection_is_not_idle_while_an_answer_is_sent() {
        let (usage, moment) = (connect(&Arc::new(Limits::of(Protocol::Grpc)), 1), Duration::from_millis(1));
        let answer = usage.request_turn("/").await.until_end_of(Body::empty());
        assert!(timeout(20 * moment, usage.idle_for(moment)).await.is_err());
        drop(answer);
        assert!(timeout(BODY_WITHIN, usage.idle_for(moment)).await.is_ok());
    }

    #[tokio::test]
    async fn only_large_bodies_wait_for_each_other() {
        let limits = Limits::of(Protocol::Http);
        let body = |length| limits.bound(Body::from(vec![0; length]));
        let is_read = |body: &mut Body| body.frame().now_or_never().is_some();
        let mut first = [SMALL_BODY + 1; LARGE_BODIES].map(body);
        let mut next = body(SMALL_BODY + 1);
        assert!(first.iter_mut().all(is_read) && !is_read(&mut next) && is_read(&mut body(SMALL_BODY)));
        drop(first);
        assert!(is_read(&mut next));
    }
}
