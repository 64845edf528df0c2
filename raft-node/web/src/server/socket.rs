//! Listening sockets.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::errno::Errno;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;

/// Pause before retrying an address. There is no notification when another program releases a port.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// Connections that may wait to be accepted. If a burst fills the queue, a health check has to repeat its SYN a second later.
const BACKLOG: i32 = 1024;
/// A connection is closed if the other end acknowledges nothing for this time (TCP_USER_TIMEOUT, tcp(7)).
const DEAD_AFTER: Duration = Duration::from_secs(30);

/// The addresses on which the server cannot listen, and why.
#[derive(Debug, Default)]
pub struct Listening(Mutex<BTreeMap<SocketAddr, String>>);

impl Listening {
    /// The addresses that cannot be bound, with the system error.
    #[must_use]
    pub fn refused(&self) -> Vec<(SocketAddr, String)> {
        self.lock().iter().map(|(at, why)| (*at, why.clone())).collect()
    }

    /// Retries until `at` is bound. `None` if this machine does not support its protocol, so that no client can use it.
    pub(super) async fn bind_when_free(&self, at: SocketAddr) -> Option<TcpListener> {
        loop {
            match bind(at) {
                Ok(listener) => {
                    self.bound(at);
                    return Some(listener);
                }
                Err(error) if at.ip().is_unspecified() && is(&error, Errno::EAFNOSUPPORT) => return None,
                Err(error) => self.failed(at, &error),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Records a failure, and logs it if it is new.
    fn failed(&self, at: SocketAddr, error: &io::Error) {
        let why = error.to_string();
        if self.lock().insert(at, why.clone()).as_ref() != Some(&why) {
            tracing::warn!(%at, %why, "HTTP cannot listen; retrying");
        }
    }

    pub(super) fn forget(&self, at: SocketAddr) {
        self.lock().remove(&at);
    }

    fn bound(&self, at: SocketAddr) {
        self.forget(at);
        tracing::info!(%at, "HTTP listens");
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, String>> {
        // Every change of the map is atomic, so a panic cannot leave it inconsistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is(error: &io::Error, errno: Errno) -> bool {
    error.raw_os_error() == Some(errno as i32)
}

/// Listens on `at`.
///
/// # Errors
/// The port is in use, or this machine does not have the address.
pub fn bind(at: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(at), Type::STREAM.nonblocking(), Some(Protocol::TCP))?;
    if at.is_ipv6() {
        // IPv4 has its own socket.
        socket.set_only_v6(true)?;
    }
    // Old connections must not prevent a restarted daemon from binding the port.
    socket.set_reuse_address(true)?;
    socket.set_tcp_user_timeout(Some(DEAD_AFTER))?;
    socket.set_tcp_nodelay(true)?;
    socket.bind(&at.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_busy_port_is_reported_and_bound_once_free() {
        let other = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let at = other.local_addr().expect("its address");
        let listening = Listening::default();
        listening.failed(at, &bind(at).expect_err("it is taken"));
        let refused = listening.refused();
        assert!(refused.len() == 1 && refused[0].0 == at && refused[0].1.contains("in use"), "{refused:?}");
        drop(other);
        bind(at).expect("it is free");
        listening.bound(at);
        assert!(listening.refused().is_empty());
    }

    #[tokio::test]
    async fn ipv4_and_ipv6_bind_the_same_port() {
        let four = bind("0.0.0.0:0".parse().expect("address")).expect("IPv4");
        let port = four.local_addr().expect("its address").port();
        match bind(SocketAddr::new(std::net::Ipv6Addr::UNSPECIFIED.into(), port)) {
            Ok(_) => {}
            Err(error) => assert!(is(&error, Errno::EAFNOSUPPORT), "{error}"),
        }
    }
}
