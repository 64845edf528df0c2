//! Opens TCP connections.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use farm_core::{Fact, fact};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use super::{Finding, Found, Host, Limit, Target, bad, name, unreachable};

/// How long the other side gets to close its half.
const FAREWELL: Duration = Duration::from_millis(100);

pub(super) async fn check(to: &Target, limit: Limit) -> Found {
    close(connect(to, limit).await?, limit).await;
    Ok(())
}

/// Connects to the first address that accepts. Each gets an equal share of the remaining time, so that an unreachable address
/// does not hide the others.
pub(super) async fn connect(to: &Target, limit: Limit) -> Found<TcpStream> {
    let addresses = match &to.host {
        Host::Address(ip) => vec![*ip],
        Host::Name(name) => name::lookup(name, limit).await?,
    };
    let mut failures = Vec::new();
    for (tried, ip) in addresses.iter().enumerate() {
        match connect_to(SocketAddr::new(*ip, to.port), &to.own, limit.share(addresses.len() - tried)).await {
            Ok(stream) => return Ok(stream),
            Err(finding) => failures.push(finding),
        }
    }
    Err(together(to, failures))
}

async fn open(to: SocketAddr, own: &[IpAddr]) -> std::io::Result<TcpStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if own.contains(&to.ip()) {
        // This fails if the address is not on this host, and then nothing can be asked here.
        let _ = socket.bind(SocketAddr::new(to.ip(), 0));
    }
    socket.connect(to).await
}

async fn connect_to(to: SocketAddr, own: &[IpAddr], limit: Limit) -> Found<TcpStream> {
    let open = async { open(to, own).await.map_err(|error| unreachable(to, &error)) };
    let stream =
        limit.of(open, || fact!("target_timed_out", "no answer from {to} within {limit}", to, limit)).await?;
    if is_own(&stream) {
        // Closed in order, it would hold the port for a minute (TIME-WAIT) and keep the service from starting. This ends it
        // at once, even where a process that is just being forked has the descriptor too (connect(2), `AF_UNSPEC`).
        let _ = rustix::net::connect_unspec(&stream);
        return bad(fact!("target_is_self", "no program listens on {to}: the connection reached itself", to));
    }
    Ok(stream)
}

/// A connection from a port to itself: the kernel gave it the very port it is to reach, and two SYNs that cross make a
/// connection (RFC 9293 §3.5). Happens where a service of this host with a port of the ephemeral range does not run.
fn is_own(stream: &TcpStream) -> bool {
    matches!((stream.local_addr(), stream.peer_addr()), (Ok(local), Ok(peer)) if local == peer)
}

/// Closes this side, then reads the remaining data, because with unread data close(2) sends a RST, which servers log as an
/// error.
async fn close(mut stream: TcpStream, limit: Limit) {
    let mut heard = [0; 4096];
    let goodbye = async {
        let _ = stream.shutdown().await;
        while stream.read(&mut heard).await.is_ok_and(|length| length > 0) {}
    };
    let _ = timeout(FAREWELL.min(limit.left()), goodbye).await;
}

/// Unknown where one of them could not be tried.
fn together(to: &Target, mut failures: Vec<Finding>) -> Finding {
    if matches!(to.host, Host::Address(_)) && failures.len() == 1 {
        return failures.remove(0);
    }
    let tried = !failures.iter().any(|failure| matches!(failure, Finding::Unknown(_)));
    let texts: Vec<Fact> = failures
        .into_iter()
        .filter_map(|failure| match failure {
            Finding::Bad(text) | Finding::Unknown(text) => Some(text),
            Finding::Good => None,
        })
        .collect();
    let text = Fact::from(to.to_string()).because(Fact::sequence(texts));
    if tried { Finding::Bad(text) } else { Finding::Unknown(text) }
}
