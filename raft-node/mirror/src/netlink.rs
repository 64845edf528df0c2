//! Configures drivers by generic netlink, so that their tools need not be installed.

use std::io;
use std::os::fd::AsRawFd;

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};

use crate::md::read_array;

const CONTROLLER: u16 = 16;
const GET_FAMILY: u8 = 3;
const FAMILY_ID: u16 = 1;
const FAMILY_NAME: u16 = 2;
pub(crate) const NESTED: u16 = 1 << 15;
const REQUEST_WITH_ACK: u16 = 1 | 4;
const ERROR_OR_ACK: u16 = 2;
/// `nlmsghdr` and `genlmsghdr`.
const HEADERS: usize = 20;

/// Sends `command` to the driver with the family `name`.
pub(crate) fn call(name: &str, command: u8, attributes: &[u8]) -> io::Result<()> {
    request(family(name)?, command, attributes).map(drop)
}

fn family(name: &str) -> io::Result<u16> {
    let reply = request(CONTROLLER, GET_FAMILY, &text_attribute(FAMILY_NAME, name))?;
    let mut rest = reply.as_slice();
    loop {
        let length = usize::from(u16::from_ne_bytes(read_array(&mut rest)?));
        if u16::from_ne_bytes(read_array(&mut rest)?) == FAMILY_ID {
            return read_array(&mut rest).map(u16::from_ne_bytes);
        }
        rest = rest.get(length.saturating_sub(4).next_multiple_of(4)..).unwrap_or_default();
    }
}

pub(crate) fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(4 + value.len()).expect("attributes are short");
    let mut bytes = [&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

pub(crate) fn text_attribute(kind: u16, text: &str) -> Vec<u8> {
    attribute(kind, format!("{text}\0").as_bytes())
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
