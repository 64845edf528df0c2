//! Supports servers that respond and close without reading the request, such as scripts behind inetd. Their response may arrive
//! before the request is sent. Unread data makes them close with a RST, which may also fail the write of the request. This
//! stream hides both from the HTTP client.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Delays reads until the first write, and treats a reset as the end of the stream.
pub(super) struct Early {
    stream: TcpStream,
    spoken: bool,
    /// The task that tried to read before the first write.
    listener: Option<Waker>,
}

impl Early {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self { stream, spoken: false, listener: None }
    }
}

fn is_broken_off(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::NotConnected)
}

impl AsyncRead for Early {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context, buffer: &mut ReadBuf) -> Poll<io::Result<()>> {
        if !self.spoken {
            self.listener = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        Poll::Ready(read.or_else(|error| if is_broken_off(&error) { Ok(()) } else { Err(error) }))
    }
}

impl AsyncWrite for Early {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));
        self.spoken = true;
        if let Some(listener) = self.listener.take() {
            listener.wake();
        }
        Poll::Ready(written.or_else(|error| if is_broken_off(&error) { Ok(bytes.len()) } else { Err(error) }))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    /// A connection that the peer has closed needs no shutdown.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context) -> Poll<io::Result<()>> {
        let _ = ready!(Pin::new(&mut self.stream).poll_shutdown(cx));
        Poll::Ready(Ok(()))
    }
}
