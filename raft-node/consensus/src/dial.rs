//! Opens connections to the peer port.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use farm_auth::PrivateKey;
use farm_auth::tls::{self, Alpn, Session};
use farm_core::keyring::TlsKey;
use farm_core::{Fact, fact};
use farm_proto::v1::admission_client::AdmissionClient;
use hyper_util::rt::TokioIo;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

/// The wait for a join, which no failover waits for.
pub(crate) const ADMISSION_CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Time for the first byte and the TLS handshake, on both sides. It allows for a distant witness and a lost segment.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the result of an attempt to connect waits for a call. It exceeds the pause between two elections in every profile.
const UNUSED_MAX: Duration = Duration::from_secs(3);
/// The interval of pings, which detect a peer that vanished without a FIN. It is also their usual timeout.
const KEEPALIVE: Duration = Duration::from_millis(500);
/// The timeout of a ping if either daemon may be too busy to run.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// When a connection to a member is given up.
#[derive(Clone, Copy)]
pub(crate) struct Timeouts {
    pub(crate) connect: Duration,
    /// For an answer of the daemon.
    ping: Duration,
    /// For an acknowledgement of the kernel (`TCP_USER_TIMEOUT`).
    acknowledgement: Option<Duration>,
}

impl Timeouts {
    /// Gives up as soon as the daemon is silent.
    pub(crate) const fn prompt(connect: Duration) -> Self {
        Self { connect, ping: KEEPALIVE, acknowledgement: None }
    }

    /// Waits for a busy daemon, but not for a machine or network that is silent for longer than a lease.
    pub(crate) fn patient(connect: Duration, lease: Duration) -> Self {
        Self { connect, ping: BUSY_TIMEOUT, acknowledgement: Some(lease.max(KEEPALIVE)) }
    }
}

/// A connection with or without TLS.
pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// How a connection to a member is authenticated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Authentication {
    /// By the shared secret in each message, without TLS.
    Secret,
    /// By TLS, in which the member must show this key.
    Key(TlsKey),
}

/// A channel to `farm.v1.Peer`. It connects when it is used, and again after a failure.
pub(crate) fn member(
    own: &PrivateKey,
    address: SocketAddr,
    by: Authentication,
    timeouts: Timeouts,
) -> Channel {
    let own = own.clone();
    let connector = service_fn(move |_| {
        let own = own.clone();
        async move {
            loop {
                if let Some(result) = detached(connect(own.clone(), address, by, timeouts)).await? {
                    return result.map(TokioIo::new);
                }
            }
        }
    });
    let endpoint = endpoint(address).http2_keep_alive_interval(KEEPALIVE).keep_alive_timeout(timeouts.ping);
    endpoint.keep_alive_while_idle(true).connect_with_connector_lazy(connector)
}

/// Continues `attempt` after the call that started it has timed out, so that the next call finds a connection. Returns `None` if
/// that call comes too late: an old error may no longer hold, and nothing pings a connection before its first use.
async fn detached<T: Send + 'static>(
    attempt: impl Future<Output = T> + Send + 'static,
) -> io::Result<Option<T>> {
    let (sender, receiver) = oneshot::channel();
    tokio::spawn(async move {
        let result = Arc::new(Mutex::new(Some(attempt.await)));
        if sender.send(Arc::downgrade(&result)).is_ok() {
            sleep(UNUSED_MAX).await;
        }
    });
    let result = receiver.await.map_err(io::Error::other)?;
    Ok(result.upgrade().and_then(|result| result.lock().ok()?.take()))
}

async fn connect(
    own: PrivateKey,
    address: SocketAddr,
    by: Authentication,
    timeouts: Timeouts,
) -> io::Result<Box<dyn Io>> {
    let stream = tcp(address, timeouts.connect).await?;
    SockRef::from(&stream).set_tcp_user_timeout(timeouts.acknowledgement)?;
    let Authentication::Key(key) = by else { return Ok(Box::new(stream)) };
    let (stream, session) = timeout(HANDSHAKE_TIMEOUT, tls::connect(&own, Alpn::Peer, stream)).await??;
    if session.peer != key {
        return Err(io::Error::other(
            fact!("peer_impostor", "the machine at this address does not have the key of the member").text,
        ));
    }
    Ok(Box::new(stream))
}

/// Why there is no connection to `farm.v1.Admission`.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.to_fact())]
pub enum DialError {
    /// Nothing answers at the address.
    Unreachable(io::Error),
    /// Something answers, but not with TLS. It may be an earlier version.
    NoTls(io::Error),
}

impl DialError {
    /// The message, with its code and values.
    #[must_use]
    pub fn to_fact(&self) -> Fact {
        match self {
            Self::NoTls(error) => fact!("handshake_failed", "the TLS handshake failed: {error}", error),
            Self::Unreachable(error) => Fact::foreign(error),
        }
    }
}

/// Connects to `farm.v1.Admission`. The caller must check the key in the session before it uses the client, which never
/// connects again.
///
/// # Errors
/// [`DialError`].
pub async fn dial_admission(
    own: &PrivateKey,
    address: SocketAddr,
) -> Result<(AdmissionClient<Channel>, Session), DialError> {
    let stream = tcp(address, ADMISSION_CONNECT_TIMEOUT).await.map_err(DialError::Unreachable)?;
    let handshake = timeout(HANDSHAKE_TIMEOUT, tls::connect(own, Alpn::Admission, stream)).await;
    let (stream, session) =
        handshake.map_err(|late| DialError::Unreachable(late.into()))?.map_err(DialError::NoTls)?;
    let mut stream = Some(TokioIo::new(stream));
    let once = service_fn(move |_| {
        std::future::ready(stream.take().ok_or(io::Error::from(io::ErrorKind::NotConnected)))
    });
    Ok((AdmissionClient::new(endpoint(address).connect_with_connector_lazy(once)), session))
}

async fn tcp(address: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
    let stream = timeout(limit, TcpStream::connect(address)).await??;
    stream.set_nodelay(true).map(|()| stream)
}

fn endpoint(address: SocketAddr) -> Endpoint {
    Endpoint::from_shared(format!("http://{address}")).expect("a socket address makes a valid URI")
}
