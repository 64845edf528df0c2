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
use farm_core::state::Snapshot;
use farm_host::quota::{Quota, Slot};
use futures::FutureExt;
use futures::future::{BoxFuture, Fuse, FusedFuture};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::{sleep, timeout};
use tonic::transport::server::Connected;
use tonic::{Request, Status};

use crate::dial::{HANDSHAKE_TIMEOUT, Io};

/// Connections of members, in total and from one address. A member has about ten, and more while dead ones time out.
const MEMBERS_MAX: (usize, usize) = (512, 128);
/// Connections from other addresses, in total and from one address: a node that joins, or one that has moved.
const STRANGERS_MAX: (usize, usize) = (64, 16);
/// Time between two handshakes with other addresses. It keeps a flood to a few per cent of one of Raft's threads.
const STRANGER_PACE: Duration = Duration::from_millis(20);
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

/// Passes accepted connections to the two gRPC servers.
pub(crate) struct Listener {
    credentials: Credentials,
    state: watch::Receiver<Arc<Snapshot>>,
    members: Quota,
    strangers: Quota,
    pace: Mutex<()>,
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
        let [members, strangers] = [MEMBERS_MAX, STRANGERS_MAX].map(|(total, each)| Quota::new(total, each));
        Arc::new(Self { credentials, state, members, strangers, pace: Mutex::default(), peer, admission })
    }

    /// Accepts connections until Raft's runtime ends.
    pub(crate) async fn run(self: Arc<Self>, socket: TcpListener) {
        loop {
            let Ok((stream, address)) = socket.accept().await else {
                sleep(AFTER_ERROR).await;
                continue;
            };
            let quota = if self.is_member(address.ip()) { &self.members } else { &self.strangers };
            if let Some(slot) = quota.take(address.ip()) {
                tokio::spawn(timeout(HANDSHAKE_TIMEOUT, self.clone().admit(stream, address, slot)));
            }
        }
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
                let ends = futures::future::select(ends, self.clone().expire_stranger(address.ip()).boxed());
                (&self.peer, ends.map(drop).boxed(), slot, usize::MAX)
            }
        };
        let connection =
            Connection { io, origin: Origin { address, session }, ends: ends.fuse(), readable, _slot: slot };
        to.send(Ok(connection)).await.ok()
    }

    async fn handshake(&self, stream: TcpStream, from: IpAddr) -> Option<(Box<dyn Io>, Option<Session>)> {
        let mut first = [0];
        stream.set_nodelay(true).ok()?;
        stream.peek(&mut first).await.ok().filter(|read| *read > 0)?;
        if first != [tls::FIRST_BYTE] {
            return Some((Box::new(stream), None));
        }
        if !self.is_member(from) {
            let _turn = self.pace.lock().await;
            sleep(STRANGER_PACE).await;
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

/// An accepted connection. It fails in both directions once `ends` is ready, which also ends its open streams.
pub(crate) struct Connection {
    io: Box<dyn Io>,
    origin: Origin,
    ends: Fuse<BoxFuture<'static, ()>>,
    /// Bytes that may still be read.
    readable: usize,
    _slot: Slot,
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
