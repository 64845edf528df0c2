//! Accepts connections on the peer port: limits them, authenticates them, and ends them when their key no longer counts.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use farm_auth::Credentials;
use farm_auth::tls::{self, Alpn, Session};
use farm_core::keyring::Roster;
use farm_core::limits;
use farm_core::state::Snapshot;
use farm_host::quota::{Pace, Quota, Slot};
use futures::FutureExt;
use futures::future::{BoxFuture, Fuse, FusedFuture};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tonic::transport::server::Connected;
use tonic::{Request, Status};

use crate::dial::{HANDSHAKE_TIMEOUT, Io};

/// Connections of members, in total and from one address. A member has up to fourteen, and more while dead ones time out.
const MEMBERS_MAX: (usize, usize) = (14 * limits::NODES, 128);
/// Connections that have not shown a member's key, in total and from one address.
const UNPROVEN_MAX: (usize, usize) = (64, 32);
/// Handshakes per second with the addresses of members, and with others: a node that joins, or one that has moved. One takes
/// about a millisecond of Raft's threads.
const HANDSHAKES: (u32, u32) = (200, 50);
/// Handshakes that do not wait after a quiet time, as in an election.
const HANDSHAKE_BURST: u32 = 64;
/// Lifetime of a connection that has not shown a member's key or address. It exceeds the timeout of a join.
const STRANGER_LIFETIME: Duration = Duration::from_secs(20);
/// Bytes that are read from a connection to `Admission`. The record of a node has less than 2 KiB.
pub(crate) const ADMISSION_BYTES: usize = 32 << 10;
/// Pause after `accept` failed, usually for lack of a file descriptor.
const AFTER_ERROR: Duration = Duration::from_millis(20);

/// Where a request comes from. tonic attaches it to each request.
#[derive(Clone, Copy)]
pub(crate) struct Origin {
    pub(crate) address: SocketAddr,
    /// `None` without TLS.
    pub(crate) session: Option<Session>,
}

impl Origin {
    pub(crate) fn of<T>(request: &Request<T>) -> Result<Self, Status> {
        request.extensions().get().copied().ok_or_else(|| Status::internal("served without the listener"))
    }
}

/// The limits for connections before they are authenticated. The addresses of members have their own, so that a flood from
/// elsewhere delays no election.
struct Lane {
    quota: Quota,
    pace: Pace,
}

impl Lane {
    fn new(per_second: u32) -> Self {
        Self {
            quota: Quota::new(UNPROVEN_MAX.0, UNPROVEN_MAX.1),
            pace: Pace::new(per_second, HANDSHAKE_BURST),
        }
    }
}

/// Passes accepted connections to the two gRPC servers.
pub(crate) struct Listener {
    credentials: Credentials,
    state: watch::Receiver<Arc<Snapshot>>,
    members: Quota,
    known: Lane,
    strangers: Lane,
    peer: mpsc::Sender<io::Result<Connection>>,
    admission: mpsc::Sender<io::Result<Connection>>,
}

impl Listener {
    pub(crate) fn new(
        credentials: Credentials,
        state: watch::Receiver<Arc<Snapshot>>,
        peer: mpsc::Sender<io::Result<Connection>>,
        admission: mpsc::Sender<io::Result<Connection>>,
    ) -> Arc<Self> {
        let members = Quota::new(MEMBERS_MAX.0, MEMBERS_MAX.1);
        let (known, strangers) = (Lane::new(HANDSHAKES.0), Lane::new(HANDSHAKES.1));
        Arc::new(Self { credentials, state, members, known, strangers, peer, admission })
    }

    /// Accepts connections until Raft's runtime ends.
    pub(crate) async fn run(self: Arc<Self>, socket: TcpListener) {
        loop {
            let Ok((stream, address)) = socket.accept().await else {
                sleep(AFTER_ERROR).await;
                continue;
            };
            let slot = self.lane(address.ip()).quota.take_or_evict(address.ip());
            let ends = timeout(HANDSHAKE_TIMEOUT, slot.evicted());
            tokio::spawn(first_of(ends, self.clone().admit(stream, address, slot)));
            // Lets an evicted connection close before the next one is accepted.
            tokio::task::yield_now().await;
        }
    }

    fn lane(&self, ip: IpAddr) -> &Lane {
        if self.is_member(ip) { &self.known } else { &self.strangers }
    }

    fn is_member(&self, ip: IpAddr) -> bool {
        self.state.borrow().state.nodes.values().any(|node| node.addresses.values().any(|own| *own == ip))
    }

    /// Returns `None` if the connection is refused.
    async fn admit(self: Arc<Self>, stream: TcpStream, address: SocketAddr, slot: Slot) -> Option<()> {
        let (io, session) = self.handshake(stream, address.ip()).await?;
        let (to, ends, slot, readable) = match session {
            Some(Session { alpn: Alpn::Admission, .. }) => {
                (&self.admission, sleep(STRANGER_LIFETIME).boxed(), slot, ADMISSION_BYTES)
            }
            Some(Session { alpn: Alpn::Peer, peer, .. }) => {
                let ends = self.as_long_as(move |roster| roster.owner(&peer).is_some())?;
                (&self.peer, ends, self.members.take(address.ip())?, usize::MAX)
            }
            None => {
                let ends = self.as_long_as(|roster| roster.secret.authenticates())?;
                let slot = if self.is_member(address.ip()) { self.members.take(address.ip())? } else { slot };
                (
                    &self.peer,
                    first_of(ends, self.clone().expire_stranger(address.ip())).boxed(),
                    slot,
                    usize::MAX,
                )
            }
        };
        let ends = first_of(ends, slot.evicted()).boxed().fuse();
        let connection = Connection { io, origin: Origin { address, session }, ends, readable };
        to.send(Ok(connection)).await.ok()
    }

    async fn handshake(&self, stream: TcpStream, from: IpAddr) -> Option<(Box<dyn Io>, Option<Session>)> {
        let mut first = [0];
        stream.set_nodelay(true).ok()?;
        stream.peek(&mut first).await.ok().filter(|read| *read > 0)?;
        self.lane(from).pace.turn(from).await;
        if first != [tls::FIRST_BYTE] {
            return Some((Box::new(stream), None));
        }
        let (stream, session) = tls::accept(self.credentials.key(), stream).await.ok()?;
        Some((Box::new(stream), Some(session)))
    }

    /// A future that ends when `holds` becomes false; `None` if it is false now.
    fn as_long_as(
        &self,
        holds: impl Fn(&Roster) -> bool + Send + Sync + 'static,
    ) -> Option<BoxFuture<'static, ()>> {
        let mut rosters = self.credentials.rosters();
        let holds_now = holds(&rosters.borrow());
        holds_now.then(|| async move { drop(rosters.wait_for(|roster| !holds(roster)).await) }.boxed())
    }

    async fn expire_stranger(self: Arc<Self>, ip: IpAddr) {
        sleep(STRANGER_LIFETIME).await;
        if self.is_member(ip) {
            std::future::pending().await
        }
    }
}

async fn first_of(a: impl Future, b: impl Future) {
    tokio::select! {
        _ = a => {}
        _ = b => {}
    }
}

/// An accepted connection. It fails in both directions once `ends` is ready, which also ends its open streams.
pub(crate) struct Connection {
    io: Box<dyn Io>,
    origin: Origin,
    ends: Fuse<BoxFuture<'static, ()>>,
    /// Bytes that may still be read.
    readable: usize,
}

impl Connection {
    fn io(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut dyn Io>> {
        if self.readable == 0 || self.ends.is_terminated() || self.ends.poll_unpin(context).is_ready() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(Pin::new(&mut *self.io))
    }
}

impl Connected for Connection {
    type ConnectInfo = Origin;

    fn connect_info(&self) -> Origin {
        self.origin
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(self.io(context)?.poll_read(context, buffer))?;
        self.readable = self.readable.saturating_sub(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.io(context)?.poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io(context)?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io(context)?.poll_shutdown(context)
    }
}
