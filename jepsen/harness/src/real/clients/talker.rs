//! A client that opens one connection after another, and checks the sequence of the data on each.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use farm_lab::witness::BootTime;
use farm_lab::{Lab, Place};
use farm_tests::talk::Talk;

use crate::real::history::{Connection, End, Period};

/// The port of the echo service.
pub const PORT: u16 = 7000;

/// Each connection has its own port, below the kernel's ephemeral ports.
const PORTS: std::ops::Range<u16> = 20_000..30_000;
/// Blocks of one connection. With [`PAUSE`] it outlasts most faults, but does not delay a drain for long.
const BLOCKS: std::ops::Range<u8> = 15..60;
const PAUSE: Duration = Duration::from_millis(100);

/// Talks from `address` to `vip` until `stop` is set.
pub fn talk(
    lab: &Lab,
    address: IpAddr,
    vip: IpAddr,
    mut rng: fastrand::Rng,
    stop: &AtomicBool,
) -> Vec<Connection> {
    let mut connections = Vec::new();
    for port in PORTS.take_while(|_| !stop.load(Ordering::Relaxed)) {
        // The packet observer accounts for attempts that no node answers.
        match Talk::open(lab, Place::Client, SocketAddr::new(address, port), SocketAddr::new(vip, PORT)) {
            Ok(talk) => connections.push(converse(talk, rng.u8(BLOCKS), stop)),
            Err(_) => sleep(PAUSE),
        }
    }
    connections
}

fn converse(mut talk: Talk, blocks: u8, stop: &AtomicBool) -> Connection {
    let opened = BootTime::now();
    let talked = (0..blocks).take_while(|_| !stop.load(Ordering::Relaxed)).try_for_each(|_| {
        sleep(PAUSE);
        talk.round()
    });
    let end = match talked {
        Ok(()) => End::Closed,
        Err(error) if error.is::<std::io::Error>() => End::Lost(format!("{error:#}")),
        Err(error) => End::Corrupt(format!("{error:#}")),
    };
    Connection { client: talk.client, node: talk.node, period: Period::since(opened), end }
}
