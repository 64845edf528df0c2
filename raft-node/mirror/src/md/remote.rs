//! The kernel's NBD device on the primary, configured by generic netlink (`linux/nbd-netlink.h`). RHEL has no `nbd-client`.

use std::io;
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::path::Path;

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};

use super::channel::read_array;
use super::superblock::SECTOR;
use super::{nbd, system};

/// Far above the devices that other programs pick. A fixed number ensures that a mirror never disconnects another one.
const FIRST_INDEX: u32 = 7700;
/// How long requests wait without a connection: 100 years. The default is to fail them at once.
const FOREVER_SECONDS: u64 = 100 * 365 * 86_400;

const CONNECT: u8 = 1;
const DISCONNECT: u8 = 2;
const INDEX: u16 = 1;
const SIZE_BYTES: u16 = 2;
const BLOCK_SIZE_BYTES: u16 = 3;
const TIMEOUT: u16 = 4;
const SERVER_FLAGS: u16 = 5;
const SOCKETS: u16 = 7;
const DEAD_CONN_TIMEOUT: u16 = 8;
const SOCK_ITEM: u16 = 1;
const SOCK_FD: u16 = 1;

const CONTROLLER: u16 = 16;
const GET_FAMILY: u8 = 3;
const FAMILY_ID: u16 = 1;
const FAMILY_NAME: u16 = 2;
const NESTED: u16 = 1 << 15;
const REQUEST_WITH_ACK: u16 = 1 | 4;
const ERROR_OR_ACK: u16 = 2;
/// `nlmsghdr` and `genlmsghdr`.
const HEADERS: usize = 20;

#[derive(Clone, Copy)]
pub(super) struct Remote {
    index: u32,
}

impl Remote {
    pub fn new(slot: u16) -> Self {
        Self { index: FIRST_INDEX + u32::from(slot) }
    }

    pub fn name(self) -> String {
        format!("nbd{}", self.index)
    }

    /// True from `connect` until the device is both disconnected and closed.
    pub fn exists(self) -> bool {
        Path::new("/sys/block").join(self.name()).join("pid").exists()
    }

    pub fn connect(self, stream: &TcpStream, size: u64) -> io::Result<()> {
        let socket = attribute(SOCK_ITEM | NESTED, &attribute(SOCK_FD, &stream.as_raw_fd().to_ne_bytes()));
        let numbers = [
            (SIZE_BYTES, size),
            (BLOCK_SIZE_BYTES, SECTOR),
            (SERVER_FLAGS, nbd::FEATURES),
            (TIMEOUT, 0),
            (DEAD_CONN_TIMEOUT, FOREVER_SECONDS),
        ];
        let mut attributes = numbers.map(|(kind, value)| attribute(kind, &value.to_ne_bytes())).concat();
        attributes.extend(attribute(SOCKETS | NESTED, &socket));
        system::while_busy(|| self.command(CONNECT, &attributes))
    }

    /// Fails all waiting and future requests.
    pub fn disconnect(self) -> io::Result<()> {
        if self.exists() { self.command(DISCONNECT, &[]) } else { Ok(()) }
    }

    fn command(self, command: u8, attributes: &[u8]) -> io::Result<()> {
        let index = attribute(INDEX, &self.index.to_ne_bytes());
        request(family()?, command, &[&index, attributes].concat()).map(drop)
    }
}

fn family() -> io::Result<u16> {
    let reply = request(CONTROLLER, GET_FAMILY, &attribute(FAMILY_NAME, b"nbd\0"))?;
    let mut rest = reply.as_slice();
    loop {
        let length = usize::from(u16::from_ne_bytes(read_array(&mut rest)?));
        if u16::from_ne_bytes(read_array(&mut rest)?) == FAMILY_ID {
            return read_array(&mut rest).map(u16::from_ne_bytes);
        }
        rest = rest.get(length.saturating_sub(4).next_multiple_of(4)..).unwrap_or_default();
    }
}

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(4 + value.len()).expect("attributes are short");
    let mut bytes = [&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// Returns the attributes of the reply.
fn request(family: u16, command: u8, attributes: &[u8]) -> io::Result<Vec<u8>> {
    let socket =
        socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkGeneric)?;
    let length = u32::try_from(HEADERS + attributes.len()).expect("attributes are short").to_ne_bytes();
    let (family, flags) = (family.to_ne_bytes(), REQUEST_WITH_ACK.to_ne_bytes());
    let message = [&length[..], &family, &flags, &[0; 8], &[command, 1, 0, 0], attributes].concat();
    send(socket.as_raw_fd(), &message, MsgFlags::empty())?;
    let mut reply = [0; 4096];
    let length = recv(socket.as_raw_fd(), &mut reply, MsgFlags::empty())?;
    if reply[4..6] != ERROR_OR_ACK.to_ne_bytes() {
        return Ok(reply.get(HEADERS..length).unwrap_or_default().to_vec());
    }
    match i32::from_ne_bytes(read_array(&mut &reply[16..])?) {
        0 => Ok(Vec::new()),
        error => Err(io::Error::from_raw_os_error(-error)),
    }
}
