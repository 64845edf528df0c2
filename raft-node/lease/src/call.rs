//! Tests whether another node's lease port is reachable. This is a diagnostic, and does not affect leases.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use farm_core::id::NodeId;
use farm_core::{Fact, fact};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::datagram::{DATAGRAM_MAX, LeaseMessage, Nonce, Sealer};

/// Several attempts, because a datagram may be lost.
const TRIES: usize = 4;
/// The lease thread answers within a few ms, on a busy machine too.
const WAIT: Duration = Duration::from_millis(250);

/// Probes `node` at `to` from the local address `own`. The inner error says why there was no answer.
///
/// # Errors
/// If a local error prevents the probe.
pub async fn answers(
    own: IpAddr,
    to: SocketAddr,
    node: NodeId,
    sealer: &Sealer,
) -> Result<Result<(), Fact>, Fact> {
    match exchange(own, to, node, sealer).await {
        Ok(true) => Ok(Ok(())),
        Ok(false) => Ok(Err(fact!("lease_call_unanswered", "no answer to {count} datagrams", count = TRIES))),
        Err(error) if is_network_error(&error) => Ok(Err(Fact::of_error(&error))),
        Err(error) => Err(Fact::of_error(&error)),
    }
}

/// Whether the network or the remote host reported the error: the port is closed, or a firewall rejects the datagram.
fn is_network_error(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable};
    [ConnectionRefused, HostUnreachable, NetworkUnreachable].contains(&error.kind())
}

async fn exchange(own: IpAddr, to: SocketAddr, node: NodeId, sealer: &Sealer) -> io::Result<bool> {
    let socket = UdpSocket::bind((own, 0)).await?;
    socket.connect(to).await?;
    let nonce: Nonce = farm_host::random()?;
    let call = sealer.seal(&LeaseMessage::Call(nonce), sealer.key_for(node));
    let call =
        call.ok_or_else(|| io::Error::other(fact!("lease_call_without_key", "the node has been shut out")))?;
    for _ in 0..TRIES {
        socket.send(&call).await?;
        if let Ok(heard) = timeout(WAIT, echo(&socket, sealer, nonce)).await {
            return heard.map(|()| true);
        }
    }
    Ok(false)
}

async fn echo(socket: &UdpSocket, sealer: &Sealer, nonce: Nonce) -> io::Result<()> {
    let mut buffer = [0; DATAGRAM_MAX];
    loop {
        let length = socket.recv(&mut buffer).await?;
        if sealer.open(&buffer[..length]).is_ok_and(|(message, _)| message == LeaseMessage::Echo(nonce)) {
            return Ok(());
        }
    }
}
