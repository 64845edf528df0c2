//! The kernel's NBD device on the primary, configured by generic netlink (`linux/nbd-netlink.h`). RHEL has no `nbd-client`.

use std::io;
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::path::Path;

use super::superblock::SECTOR;
use super::{nbd, system};
use crate::netlink::{self, NESTED, attribute};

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
        netlink::call("nbd", command, &[&index, attributes].concat())
    }
}
