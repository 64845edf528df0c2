//! Connections and their limits.

use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::opening;

/// Limit on connections on all addresses: enough for many load balancers and people. Each one costs a few KiB and no thread.
pub(crate) const CONNECTIONS_MAX: usize = 256;
/// Timeout for the first line, then for the rest of a request, and for a connection without a request.
const HEADER_WITHIN: Duration = Duration::from_secs(10);
/// Limit on the size of a request without its body, which is ignored: several times what browsers send.
const REQUEST_BYTES: usize = 16 << 10;
/// Limit on the number of headers.
const HEADERS_MAX: usize = 64;
/// Time that a client has to close the connection after the answer.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);
/// Pause after a connection could not be accepted, usually for lack of a file descriptor.
const AFTER_ERROR: Duration = Duration::from_millis(100);

/// The router, and the limit on connections.
#[derive(Clone)]
pub(crate) struct Server {
    router: Router,
    permits: Arc<Semaphore>,
}

impl Server {
    pub(crate) fn new(router: Router) -> Self {
        Self { router, permits: Arc::new(Semaphore::new(CONNECTIONS_MAX)) }
    }

    /// Accepts connections until this future is dropped, which closes them.
    pub(crate) async fn run(self, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                taken = listener.accept() => match taken {
                    Ok((stream, _)) => self.take(stream, &mut connections),
                    Err(error) => {
                        tracing::debug!(%error, "cannot accept a connection");
                        tokio::time::sleep(AFTER_ERROR).await;
                    }
                },
                // If a request panics, only its connection ends.
                Some(_) = connections.join_next() => {}
            }
        }
    }

    /// A connection above the limit is closed immediately. Its client can retry, and the others do not wait.
    fn take(&self, stream: TcpStream, connections: &mut JoinSet<()>) {
        if let Ok(permit) = self.permits.clone().try_acquire_owned() {
            connections.spawn(answer(stream, self.router.clone(), permit));
        }
    }
}

async fn answer(mut stream: TcpStream, router: Router, _permit: OwnedSemaphorePermit) {
    let Ok(Ok(begun)) = timeout(HEADER_WITHIN, opening::read(&mut stream, REQUEST_BYTES)).await else {
        return;
    };
    let (read, write) = stream.split();
    let whole = tokio::io::join(Cursor::new(begun).chain(read), write);
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_WITHIN);
    // A script that pipes its request into the connection closes its sending side immediately.
    builder.max_buf_size(REQUEST_BYTES).max_headers(HEADERS_MAX).half_close(true);
    if let Err(error) = builder.serve_connection(TokioIo::new(whole), TowerToHyperService::new(router)).await
    {
        tracing::debug!(%error, "an HTTP connection ended with an error");
    }
    // Unread data would reset the connection, and the client could lose its answer. Errors mean that the client is gone.
    let _ = stream.shutdown().await;
    let _ = timeout(CLOSE_WITHIN, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await;
}
