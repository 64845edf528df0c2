//! The server against a primary that is played by the test. `tests/kernel` has the real one.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;

use tempfile::NamedTempFile;

use super::bitmap::Bitmap;
use super::channel::{self, DISK_TIMEOUT, Request, Response, Stage, read_array};
use super::ledger::{Generation, Ledger};
use super::leg::Leg;
use super::nbd::{REQUEST_MAGIC, WRITE};
use super::server::Server;
use super::superblock::{BITMAP_HEADER, Layout, Role};
use crate::{Disk, Link};

const LAYOUT: Layout = Layout { data: 8 << 20, device: 9 << 20 };

struct Secondary {
    server: Server,
    leg: Arc<Leg>,
    link: Link,
    image: NamedTempFile,
}

impl Secondary {
    fn start() -> Self {
        let image = NamedTempFile::new().unwrap();
        image.as_file().set_len(LAYOUT.device).unwrap();
        let leg = Arc::new(Leg::new(image.reopen().unwrap(), LAYOUT.data).unwrap());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let link = Link {
            local: address.ip(),
            peer: address.ip(),
            port: address.port() - 1,
            secret: [7; 32],
            endpoint: None,
        };
        Self {
            server: Server::start(listener, &link, leg.clone(), Arc::default()).unwrap(),
            leg,
            link,
            image,
        }
    }

    fn call(&self, request: &Request) -> (TcpStream, Response) {
        let stream = channel::connect(&self.link).unwrap();
        let response = channel::call(&stream, request, DISK_TIMEOUT).unwrap();
        (stream, response)
    }

    /// As a primary with these generations, oldest first.
    fn offer(&self, generations: &[u64]) -> (TcpStream, Response) {
        let mut ledger = Ledger::default();
        for generation in generations {
            ledger.share(ledger.current());
            ledger.begin(Generation(*generation));
        }
        self.call(&Request::Replicate { ledger, layout: LAYOUT })
    }

    fn complete(&self, generation: u64) -> Response {
        self.call(&Request::Heartbeat { generation: Some(Generation(generation)), stage: Stage::InSync }).1
    }

    fn disk_after_restart(&self) -> Disk {
        Leg::new(File::open(&self.image).unwrap(), LAYOUT.data).unwrap().disk()
    }
}

/// Writes with FUA, and returns whether there was a reply. A reply with an error fails the test.
fn write(mut stream: &TcpStream, offset: u64, data: &[u8]) -> bool {
    let (magic, length) = (REQUEST_MAGIC.to_be_bytes(), u32::try_from(data.len()).unwrap().to_be_bytes());
    let request =
        [&magic[..], &[0, 1], &WRITE.to_be_bytes(), b"a cookie", &offset.to_be_bytes(), &length, data];
    let reply = stream.write_all(&request.concat()).and_then(|()| read_array::<16>(&mut stream));
    reply.inspect(|reply| assert_eq!(reply, b"\x67\x44\x66\x98\0\0\0\0a cookie")).is_ok()
}

#[test]
fn a_primary_needs_the_secret_and_the_address() {
    let secondary = Secondary::start();
    let other_secret = Link { secret: [8; 32], ..secondary.link };
    assert_eq!(channel::connect(&other_secret).unwrap_err().kind(), ErrorKind::PermissionDenied);
    assert!(channel::connect(&Link { local: [127, 0, 0, 2].into(), ..secondary.link }).is_err());

    let mut stream =
        TcpStream::connect(channel::server_address(secondary.link.peer, &secondary.link)).unwrap();
    for _nonce_and_proof in 0..2 {
        let echo: [u8; 32] = read_array(&mut stream).unwrap();
        stream.write_all(&echo).unwrap();
    }
    let request = Request::Heartbeat { generation: None, stage: Stage::InSync };
    assert!(channel::call(&stream, &request, DISK_TIMEOUT).is_err());
}

#[test]
fn only_the_newest_generation_can_write() {
    let secondary = Secondary::start();
    let (old, _) = secondary.offer(&[1]);
    assert!(write(&old, 0, b"one"));
    let (new, _) = secondary.offer(&[1, 2]);
    assert_eq!([secondary.offer(&[1]).1, secondary.offer(&[1, 3]).1], [Response::Refused, Response::Refused]);
    assert!(write(&new, 0, b"two") && !write(&old, 0, b"old"));
    secondary.server.stop();
    assert!(!write(&new, 0, b"end"));
    assert!(fs::read(&secondary.image).unwrap().starts_with(b"two"));
}

#[test]
fn an_interrupted_copy_stays_incomplete_and_continues() {
    let secondary = Secondary::start();
    let (first, response) = secondary.offer(&[1]);
    assert_eq!(response, Response::Accepted(Bitmap(vec![0, 1])));
    assert!(write(&first, LAYOUT.bitmap() + BITMAP_HEADER as u64, &[0b10]));
    let (_second, response) = secondary.offer(&[1, 2]);
    assert_eq!(response, Response::Accepted(Bitmap(vec![1])));
    assert_eq!(
        (secondary.complete(1), secondary.disk_after_restart()),
        (Response::Refused, Disk::Incomplete)
    );
    assert_eq!((secondary.complete(2), secondary.disk_after_restart()), (Response::Alive, Disk::Complete));
}

#[test]
fn errors_end_the_connection_without_a_reply() {
    let secondary = Secondary::start();
    assert!(!write(&secondary.offer(&[1]).0, LAYOUT.device, b"beyond"));
    let (stream, _) = secondary.offer(&[1, 2]);
    assert!(write(&stream, 0, b"good"));
    secondary.leg.fail();
    assert!(!write(&stream, 0, b"lost"));
    assert_eq!(secondary.offer(&[1, 2, 3]).1, Response::Refused);
}

#[test]
fn the_secondary_refuses_to_become_the_only_leg() {
    let secondary = Secondary::start();
    let (stream, _) = secondary.offer(&[1]);
    let mut superblock = LAYOUT.encode_superblock(Role::Remote).unwrap();
    assert!(write(&stream, LAYOUT.superblock(), &superblock));
    // As Linux 6.1 writes it after a failure of the local leg.
    superblock[256..260].copy_from_slice(&[0xfe, 0xff, 1, 0]);
    assert!(!write(&stream, LAYOUT.superblock(), &superblock));
}
