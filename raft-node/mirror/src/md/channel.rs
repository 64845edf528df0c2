//! A connection from the primary to the secondary. Both prove that they know the secret, then exchange JSON messages. This
//! replaces the handshake of NBD. As with DRBD, only a tunnel encrypts and signs what follows.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};

use super::bitmap::Bitmap;
use super::ledger::{Generation, Ledger};
use super::superblock::Layout;
use crate::Link;

/// A peer that does not respond for this long is lost. TCP retransmits three times within it.
pub(super) const NETWORK_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for a response that needs the peer's disk.
pub(super) const DISK_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest message is a full bitmap, with 384 KiB.
const LONGEST_MESSAGE: usize = 1 << 19;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// After [`Response::Accepted`], the connection carries NBD.
    Replicate { ledger: Ledger, layout: Layout },
    /// Asks whether the NBD connection of a generation still works.
    Heartbeat { generation: Option<Generation>, stage: Stage },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Stage {
    Copying { total: u64, left: u64, bytes_per_second: u64 },
    InSync,
}

impl From<Stage> for crate::LinkState {
    fn from(stage: Stage) -> Self {
        match stage {
            Stage::Copying { total, left, bytes_per_second } => {
                Self::Resynchronizing(crate::Progress { total, left, bytes_per_second })
            }
            Stage::InSync => Self::Synchronized,
        }
    }
}

#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Response {
    /// With the chunks that the secondary has marked.
    Accepted(Bitmap),
    Alive,
    Refused,
}

/// Part of each proof, so that it cannot be sent back to its author.
#[derive(Clone, Copy)]
enum Side {
    Primary = 1,
    Secondary = 2,
}

pub(super) fn server_address(secondary: IpAddr, link: &Link) -> SocketAddr {
    SocketAddr::new(secondary, link.port + 1)
}

pub(super) fn connect(link: &Link) -> io::Result<TcpStream> {
    let address = server_address(link.peer, link);
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.bind(&SocketAddr::new(link.local, 0).into())?;
    socket.connect_timeout(&address.into(), NETWORK_TIMEOUT)?;
    // The secondary does not read while it waits for its disk.
    socket.set_tcp_user_timeout(Some(DISK_TIMEOUT))?;
    let stream = socket.into();
    authenticate(&stream, link, Side::Primary, Side::Secondary)?;
    Ok(stream)
}

pub(super) fn accept(stream: &TcpStream, link: &Link) -> io::Result<()> {
    let (socket, second) = (SockRef::from(stream), Duration::from_secs(1));
    // The kernel of the primary answers these probes also while its daemon restarts.
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(second).with_interval(second))?;
    socket.set_tcp_user_timeout(Some(NETWORK_TIMEOUT))?;
    authenticate(stream, link, Side::Secondary, Side::Primary)
}

fn authenticate(mut stream: &TcpStream, link: &Link, own: Side, peer: Side) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(NETWORK_TIMEOUT))?;
    let key = blake3::derive_key("farm-mirror-md-1", &link.secret);
    let proof = |side: Side, nonces: [[u8; 32]; 2]| {
        blake3::Hasher::new_keyed(&key).update(&[side as u8]).update(nonces.as_flattened()).finalize()
    };
    let mut exchange = |mut bytes: [u8; 32]| {
        stream.write_all(&bytes)?;
        stream.read_exact(&mut bytes).map(|()| bytes)
    };
    let nonce = farm_host::random()?;
    let challenge = exchange(nonce)?;
    // Hashes are compared in constant time.
    if proof(peer, [challenge, nonce]) != exchange(proof(own, [nonce, challenge]).into())? {
        return Err(ErrorKind::PermissionDenied.into());
    }
    stream.set_read_timeout(None)
}

pub(super) fn call(stream: &TcpStream, request: &Request, timeout: Duration) -> io::Result<Response> {
    stream.set_read_timeout(Some(timeout))?;
    send(stream, request)?;
    let response = receive(stream)?;
    // The NBD driver would apply the timeout to an idle connection.
    stream.set_read_timeout(None)?;
    Ok(response)
}

pub(super) fn send(mut stream: &TcpStream, message: &impl Serialize) -> io::Result<()> {
    let text = serde_json::to_vec(message)?;
    let length = u32::try_from(text.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), text.as_slice()].concat())
}

pub(super) fn receive<T: DeserializeOwned>(mut stream: &TcpStream) -> io::Result<T> {
    let length = u32::from_be_bytes(read_array(&mut stream)?) as usize;
    if length > LONGEST_MESSAGE {
        return Err(ErrorKind::InvalidData.into());
    }
    let mut text = vec![0; length];
    stream.read_exact(&mut text)?;
    Ok(serde_json::from_slice(&text)?)
}

pub(crate) fn read_array<const N: usize>(reader: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    reader.read_exact(&mut bytes).map(|()| bytes)
}
