//! The server of the two ports for clients, HTTP and gRPC. Each accepts connections with and without TLS, within [`limits`].

mod limits;
mod socket;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{self, Cursor};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use axum::response::Response;
use farm_auth::{certificate, tls};
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use rustls::server::{Acceptor, ResolvesServerCert};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;

use self::limits::{Limits, Usage};
pub use self::socket::{Listening, bind};
use crate::opening;

/// Timeout for the first line with the TLS handshake, then for the rest of a request, and for an idle HTTP connection.
const HEADER_WITHIN: Duration = Duration::from_secs(10);
/// Timeout for a gRPC connection without a call. Clients connect again for their next one.
const GRPC_IDLE: Duration = Duration::from_secs(60);
/// Limit on the size of a request without its body: several times what browsers send.
const HEADER_BYTES: u16 = 16 << 10;
/// Limit on the number of headers.
const HEADERS_MAX: usize = 64;
/// Open calls on one gRPC connection. A client queues further ones.
const STREAMS_MAX: u32 = 16;
/// Unread bytes of one gRPC connection: four times the default window of HTTP/2.
const WINDOW_BYTES: u32 = 256 << 10;
/// Time that a client has to close the connection after the last answer.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);
/// Time for the current answer when the settings change. Live updates have no end.
const LAST_ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// Connections that are accepted before they read their requests. With fewer, a health check waits long in the kernel's
/// queue; with many more, it is evicted unread.
const ACCEPT_BATCH: usize = 32;
/// Pause after a connection could not be accepted, usually for lack of a file descriptor.
const AFTER_ERROR: Duration = Duration::from_millis(100);

/// How a request has arrived. Every request has it as an extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection {
    /// The other end. A PROXY header does not change it, because any client can send one.
    pub peer: SocketAddr,
    /// This end.
    pub local: SocketAddr,
    /// Whether it uses TLS.
    pub encrypted: bool,
}

/// What a port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.x.
    Http,
    /// gRPC over HTTP/2.
    Grpc,
}

trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// One port, on any number of addresses.
pub struct Server {
    protocol: Protocol,
    router: TowerToHyperService<Router>,
    tls: Arc<ServerConfig>,
    limits: Arc<Limits>,
    /// Tells the open HTTP connections to end.
    reconnect: watch::Sender<()>,
}

impl Server {
    /// Answers with `router`, and asks `certificates` at each TLS handshake.
    #[must_use]
    pub fn new(protocol: Protocol, router: Router, certificates: Arc<dyn ResolvesServerCert>) -> Arc<Self> {
        let alpn: &[&str] = match protocol {
            Protocol::Http => &["http/1.1", "http/1.0"],
            Protocol::Grpc => &["h2"],
        };
        Arc::new(Self {
            protocol,
            router: TowerToHyperService::new(router),
            tls: Arc::new(certificate::server_config(certificates, alpn)),
            limits: Arc::new(Limits::of(protocol)),
            reconnect: watch::Sender::new(()),
        })
    }

    /// Serves the latest list of `addresses`. Each new list also ends the open HTTP connections, so a browser that continues
    /// has proved that it can use the new addresses and the new certificate.
    pub async fn listen(
        self: Arc<Self>,
        addresses: impl Stream<Item = Vec<SocketAddr>>,
        listening: Arc<Listening>,
    ) {
        let (mut addresses, mut listeners) = (pin!(addresses), BTreeMap::<_, JoinSet<()>>::new());
        while let Some(wanted) = addresses.next().await {
            self.reconnect.send_replace(());
            // The old sockets are closed first, because 0.0.0.0 conflicts with every other address.
            for (at, mut task) in listeners.extract_if(.., |at, _| !wanted.contains(at)).collect::<Vec<_>>() {
                task.shutdown().await;
                listening.forget(at);
            }
            for at in wanted {
                listeners
                    .entry(at)
                    .or_insert_with(|| JoinSet::from_iter([self.clone().listen_on(at, listening.clone())]));
            }
        }
    }

    /// Binds `at` as soon as it is free, and serves it.
    async fn listen_on(self: Arc<Self>, at: SocketAddr, listening: Arc<Listening>) {
        if let Some(listener) = listening.bind_when_free(at).await {
            self.run(listener).await;
        }
    }

    /// Accepts connections until this future is dropped. They stay open then, because one may still owe its answer.
    pub async fn run(self: Arc<Self>, listener: TcpListener) {
        let mut connections = FuturesUnordered::new();
        let mut count = 0;
        loop {
            // An evicted connection keeps its descriptor until its task has run.
            let has_room = connections.len() < self.limits.connections_max + ACCEPT_BATCH;
            tokio::select! {
                accepted = listener.accept(), if has_room => match accepted {
                    Ok((stream, peer)) => {
                        connections.push(tokio::spawn(self.clone().serve(stream, peer, self.limits.admit(peer.ip()))));
                        count = (count + 1) % ACCEPT_BATCH;
                        if count == 0 {
                            tokio::task::yield_now().await;
                        }
                    }
                    Err(error) => {
                        tracing::debug!(%error, "cannot accept a connection");
                        sleep(AFTER_ERROR).await;
                    }
                },
                // If a request panics, only its connection ends.
                Some(_) = connections.next() => {}
            }
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream, peer: SocketAddr, usage: Arc<Usage>) {
        tokio::select! {
            () = usage.evicted() => tracing::debug!(%peer, "too many connections; closing one"),
            ended = self.converse(stream, peer, &usage) => if let Err(error) = ended {
                tracing::debug!(%peer, %error, "a connection ended with an error");
            },
        }
    }

    async fn converse(
        self: Arc<Self>,
        stream: TcpStream,
        peer: SocketAddr,
        usage: &Arc<Usage>,
    ) -> io::Result<()> {
        let (local, mut reconnect) = (stream.local_addr()?, self.reconnect.subscribe());
        let (mut io, encrypted) = tokio::select! {
            opened = timeout(HEADER_WITHIN, self.open(stream, usage)) => opened??,
            _ = reconnect.changed() => return Ok(()),
        };
        let served = self.answer_all(&mut io, Connection { peer, local, encrypted }, usage, reconnect).await;
        // Unread data would reset the connection, and the client could lose its answer.
        let close = async {
            io.shutdown().await?;
            tokio::io::copy(&mut io, &mut tokio::io::sink()).await
        };
        // An error means that the client is gone.
        let _ = timeout(CLOSE_WITHIN, close).await;
        served.map_err(io::Error::other)
    }

    /// Waits for the start of the first request. Returns the connection from there on, and whether it is encrypted.
    async fn open(&self, stream: TcpStream, usage: &Usage) -> io::Result<(Box<dyn Io>, bool)> {
        let (read, write) = stream.into_split();
        let (io, first_byte) = skip_opening(usage.paced(read), write).await?;
        if first_byte != Some(tls::FIRST_BYTE) {
            return Ok((io, false));
        }
        let hello = LazyConfigAcceptor::new(Acceptor::default(), io).await?;
        usage.handshake_turn().await;
        let (read, write) = tokio::io::split(hello.into_stream(self.tls.clone()).await?);
        Ok((skip_opening(read, write).await?.0, true))
    }

    async fn answer_all(
        self: Arc<Self>,
        io: impl Io,
        connection: Connection,
        usage: &Arc<Usage>,
        mut reconnect: watch::Receiver<()>,
    ) -> hyper::Result<()> {
        let io = TokioIo::new(io);
        let service = service_fn(|request| self.clone().answer(request, connection, usage.clone()));
        match self.protocol {
            Protocol::Http => {
                let mut serving = pin!(http().serve_connection(io, service));
                tokio::select! {
                    ended = &mut serving => return ended,
                    _ = reconnect.changed() => serving.as_mut().graceful_shutdown(),
                }
                timeout(LAST_ANSWER_WITHIN, serving).await.unwrap_or(Ok(()))
            }
            Protocol::Grpc => {
                let mut serving = pin!(grpc().serve_connection(io, service));
                tokio::select! {
                    ended = &mut serving => return ended,
                    () = usage.idle_for(GRPC_IDLE) => serving.as_mut().graceful_shutdown(),
                }
                // A call may have been on its way.
                tokio::select! {
                    ended = serving => ended,
                    () = usage.idle_for(CLOSE_WITHIN) => Ok(()),
                }
            }
        }
    }

    async fn answer(
        self: Arc<Self>,
        mut request: Request<Incoming>,
        connection: Connection,
        usage: Arc<Usage>,
    ) -> Result<Response, Infallible> {
        let active = usage.request_turn(request.uri().path()).await;
        request.extensions_mut().insert(connection);
        let response = self.router.call(request.map(|body| self.limits.bound(Body::new(body)))).await?;
        Ok(response.map(|body| active.until_end_of(body)))
    }
}

/// The connection as [`opening::read`] corrects it, and its first byte.
async fn skip_opening(
    mut read: impl AsyncRead + Send + Unpin + 'static,
    write: impl AsyncWrite + Send + Unpin + 'static,
) -> io::Result<(Box<dyn Io>, Option<u8>)> {
    let start = opening::read(&mut read, HEADER_BYTES.into()).await?;
    let first_byte = start.first().copied();
    Ok((Box::new(tokio::io::join(Cursor::new(start).chain(read), write)), first_byte))
}

fn http() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_WITHIN);
    // A script that pipes its request into the connection closes its sending side immediately.
    builder.max_buf_size(HEADER_BYTES.into()).max_headers(HEADERS_MAX).half_close(true);
    builder
}

fn grpc() -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.max_concurrent_streams(STREAMS_MAX).max_header_list_size(HEADER_BYTES.into());
    builder.initial_connection_window_size(WINDOW_BYTES).max_send_buf_size(HEADER_BYTES.into());
    // A call that waits for its turn must not use up the window of the others.
    builder.initial_stream_window_size(WINDOW_BYTES / 4);
    builder
}
