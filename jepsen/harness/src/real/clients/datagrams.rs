//! A client that sends each datagram from another address or port, so that the packet observer can tell the answers apart.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_lab::{Family, Lab, Place};

/// The port of the echo service.
pub const PORT: u16 = 7001;

/// Below the kernel's ephemeral ports.
const FIRST_CLIENT_PORT: usize = 20_000;
const PAUSE: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_millis(100);
/// So many datagrams almost certainly reach each of five servers.
const SAMPLE: usize = 50;

pub struct Datagrams<'a> {
    lab: &'a Lab,
    service: SocketAddr,
    addresses: Vec<IpAddr>,
    sent: AtomicUsize,
}

impl<'a> Datagrams<'a> {
    pub fn new(lab: &'a Lab, vip: IpAddr) -> Self {
        let addresses = Place::Client.crowd(Family::of(vip)).collect();
        Self { lab, service: SocketAddr::new(vip, PORT), addresses, sent: AtomicUsize::new(0) }
    }

    /// Sends until `stop` is set.
    pub fn send(&self, stop: &AtomicBool) {
        while !stop.load(Ordering::Relaxed) {
            // Faults lose datagrams. The packet observer records the answers.
            let _ = self.ask();
            sleep(PAUSE);
        }
    }

    /// Checks that the virtual IP answers clients of all servers.
    pub fn check(&self) -> Result<()> {
        (0..SAMPLE).try_for_each(|_| self.ask())
    }

    fn ask(&self) -> Result<()> {
        let (number, count) = (self.sent.fetch_add(1, Ordering::Relaxed), self.addresses.len());
        let port = u16::try_from(FIRST_CLIENT_PORT + number / count)?;
        let client = SocketAddr::new(self.addresses[number % count], port);
        let socket = self.lab.namespace(Place::Client).run(|| Ok(UdpSocket::bind(client)?))?;
        socket.connect(self.service)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.send(&number.to_be_bytes())?;
        let mut answer = [0; size_of::<usize>()];
        socket.recv(&mut answer).with_context(|| format!("the datagram of {client} got no answer"))?;
        ensure!(answer == number.to_be_bytes(), "the datagram of {client} got a wrong answer");
        Ok(())
    }
}
