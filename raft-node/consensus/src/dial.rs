//! Opens connections to the peer port.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use farm_auth::PrivateKey;
use farm_auth::tls::{self, Alpn, Session};
use farm_core::keyring::TlsKey;
use farm_core::{Fact, fact};
use farm_proto::v1::admission_client::AdmissionClient;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

/// The wait for a join, which no failover waits for.
pub(crate) const ADMISSION_CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Time for the first byte and the TLS handshake, on both sides. It allows for a distant witness and a lost segment.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// A connection whose peer vanished without a FIN is given up after this much silence (interval plus timeout).
const KEEPALIVE: Duration = Duration::from_millis(500);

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

/// A channel to `farm.v1.Peer`. It connects when it is used, and again after a failure. `limit` bounds each attempt.
pub(crate) fn member(own: &PrivateKey, address: SocketAddr, by: Authentication, limit: Duration) -> Channel {
    let own = own.clone();
    let connector = service_fn(move |_| {
        // In a task, so that the handshake continues after the call that started it has timed out.
        let connecting = tokio::spawn(connect(own.clone(), address, by, limit));
        async { connecting.await?.map(TokioIo::new) }
    });
    let endpoint = endpoint(address).http2_keep_alive_interval(KEEPALIVE).keep_alive_timeout(KEEPALIVE);
    endpoint.keep_alive_while_idle(true).connect_with_connector_lazy(connector)
}

async fn connect(
    own: PrivateKey,
    address: SocketAddr,
    by: Authentication,
    limit: Duration,
) -> io::Result<Box<dyn Io>> {
    let stream = tcp(address, limit).await?;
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
