//! Carries the cluster's own traffic between real nodes, through the network model of the simulation.
//!
//! The switch drops every frame of the peer port. A thread captures these frames, and sends each on as often and as late
//! as the [`Network`] says. This needs no netem. The traffic of clients and ARP do not pass through here.

use std::collections::BTreeMap;
use std::io::Read;
use std::os::fd::{AsFd, AsRawFd};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, mpsc};
use std::thread::JoinHandle;
use std::time::Instant;

use anyhow::{Context, Result};
use farm_chaos::nemesis::Traffic;
use farm_chaos::world::sim::network::{Network, Weather};
use farm_core::time::Span;
use farm_lab::{Lab, Place, shell};
use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{LinkAddr, MsgFlags, sendto, setsockopt, sockopt};
use nix::unistd::gettid;
use socket2::{Domain, Protocol, SockFilter, Socket, Type};

use super::duration;
use super::history::Period;
use super::stalls::{Stalls, TICK};

/// Neither delay nor loss.
pub const CLEAR: Weather = Weather { delay_min: Span::ZERO, delay_max: Span::ZERO, loss: 0, twice: 0 };

/// The port of leases (UDP) and of calls between nodes (TCP).
const PEER_PORT: u32 = 7601;
/// Offsets in an Ethernet frame with an IPv4 header without options.
const ETHER_TYPE: u32 = 12;
const PROTOCOL: usize = 23;
const SOURCE_PORT: u32 = 34;
const DESTINATION_PORT: u32 = 36;
/// More than the lab's MTU.
const FRAME_MAX: usize = 2048;
/// Holds the burst of a snapshot that is sent to a new node.
const RECEIVE_BUFFER: usize = 8 << 20;

/// The network between the nodes. They cannot communicate after it is dropped.
pub struct Wire {
    network: Arc<Mutex<Network>>,
    stalls: Arc<Mutex<Stalls>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Wire {
    pub fn start(lab: &Lab, seed: u64) -> Result<Self> {
        divert(lab)?;
        let (socket, ports) = lab.namespace(Place::Switch).run(|| Ok((capture()?, ports(lab)?)))?;
        let (network, stop) = (Arc::<Mutex<Network>>::default(), Arc::<AtomicBool>::default());
        let rng = fastrand::Rng::with_seed(seed);
        let relay = Relay { socket, ports, network: network.clone(), rng, queue: BTreeMap::new() };
        let stalls = Arc::new(Mutex::new(Stalls::new()));
        let mut wire = Self { network, stalls: stalls.clone(), stop: stop.clone(), thread: None };
        wire.network().weather = CLEAR;
        let (tell, told) = mpsc::channel();
        wire.thread = Some(std::thread::spawn(move || {
            let _ = tell.send(gettid());
            relay.run(&stop, &stalls);
        }));
        // A switch does not wait for a processor. With normal priority, a busy machine delays renewals beyond a lease.
        shell::run(Command::new("chrt").args(["--rr", "--pid", "1", &told.recv()?.to_string()]))?;
        Ok(wire)
    }

    /// When no frame was carried, because the thread did not run.
    pub fn stalls(&self) -> Vec<Period> {
        self.stalls.lock().expect("no thread panics with the lock").found.clone()
    }

    /// The cuts and delays that are in force.
    pub fn network(&self) -> MutexGuard<'_, Network> {
        self.network.lock().expect("no thread panics with the lock")
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // A panic of the thread has been printed, and the farm has failed for lack of a network.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn divert(lab: &Lab) -> Result<()> {
    // With offloading, captured frames would have no checksum and could exceed the MTU.
    for node in lab.nodes() {
        shell::run(lab.command(node, "ethtool")?.args(["-K", "eth0", "tx", "off"]))?;
    }
    let drop_by = |port| format!("ether type ip meta l4proto {{ tcp, udp }} th {port} {PEER_PORT} drop;");
    let chain = format!("type filter hook forward priority 0; {} {}", drop_by("sport"), drop_by("dport"));
    let table = format!("table bridge wire {{\n chain forward {{ {chain} }}\n}}\n");
    shell::feed(lab.command(Place::Switch, "nft")?.args(["-f", "-"]), &table).map(drop)
}

/// A socket that receives the frames of the peer port from all ports of the switch.
fn capture() -> Result<Socket> {
    let load = |offset| SockFilter::new((libc::BPF_LD | libc::BPF_H | libc::BPF_ABS) as u16, 0, 0, offset);
    let equals = |value, yes, no| SockFilter::new((libc::BPF_JMP | libc::BPF_JEQ) as u16, yes, no, value);
    let keep = |bytes: usize| SockFilter::new(libc::BPF_RET as u16, 0, 0, bytes as u32);
    let all = Protocol::from(i32::from((libc::ETH_P_ALL as u16).to_be()));
    let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(all))?;
    socket.attach_filter(&[
        load(ETHER_TYPE),
        equals(libc::ETH_P_IP as u32, 0, 5),
        load(SOURCE_PORT),
        equals(PEER_PORT, 2, 0),
        load(DESTINATION_PORT),
        equals(PEER_PORT, 0, 1),
        keep(FRAME_MAX),
        keep(0),
    ])?;
    setsockopt(&socket, sockopt::RcvBufForce, &RECEIVE_BUFFER)?;
    Ok(socket)
}

/// A node's MAC address, and the port of the switch that leads to it.
struct Port {
    mac: [u8; 6],
    link: LinkAddr,
}

fn ports(lab: &Lab) -> Result<Vec<Port>> {
    let lan = farm_lab::Network::Lan;
    let port = |node: Place| {
        let mut named = nix::ifaddrs::getifaddrs().ok()?.filter(|i| i.interface_name == lan.port(node));
        Some(Port { mac: node.mac(lan)?, link: named.find_map(|i| i.address?.as_link_addr().copied())? })
    };
    lab.nodes().map(|node| port(node).with_context(|| format!("the switch has no port for {node}"))).collect()
}

struct Relay {
    socket: Socket,
    ports: Vec<Port>,
    network: Arc<Mutex<Network>>,
    rng: fastrand::Rng,
    /// Frames and their machines, by the time at which they are due.
    queue: BTreeMap<Instant, Vec<(usize, Vec<u8>)>>,
}

impl Relay {
    fn run(mut self, stop: &AtomicBool, stalls: &Mutex<Stalls>) {
        let mut frame = [0; FRAME_MAX];
        while !stop.load(Ordering::Relaxed) {
            self.wait();
            while let Ok(length) = self.socket.read(&mut frame) {
                self.enqueue(&frame[..length]);
            }
            self.deliver();
            stalls.lock().expect("no thread panics with the lock").tick();
        }
    }

    /// Waits until a frame arrives or is due.
    fn wait(&self) {
        let next = self.queue.keys().next().map_or(TICK, |due| due.saturating_duration_since(Instant::now()));
        // Rounded up, because a timeout of 0 ms would spin.
        let timeout = PollTimeout::from(next.min(TICK).as_millis() as u16 + 1);
        // An interrupted wait only ends early.
        let _ = poll(&mut [PollFd::new(self.socket.as_fd(), PollFlags::POLLIN)], timeout);
    }

    fn enqueue(&mut self, frame: &[u8]) {
        let machine = |mac: &[u8]| self.ports.iter().position(|port| port.mac == mac);
        let (Some(to), Some(from)) = (machine(&frame[..6]), machine(&frame[6..12])) else { return };
        // Only the transport is visible, so `Renewals` stands for both lease messages and `Log` for all calls.
        let traffic =
            if frame[PROTOCOL] == libc::IPPROTO_UDP as u8 { Traffic::Renewals } else { Traffic::Log };
        let network = self.network.lock().expect("no thread panics with the lock");
        for delay in network.copies(&mut self.rng, from, to, traffic).into_iter().flatten() {
            self.queue.entry(Instant::now() + duration(delay)).or_default().push((to, frame.to_vec()));
        }
    }

    fn deliver(&mut self) {
        while let Some(due) = self.queue.first_entry().filter(|first| *first.key() <= Instant::now()) {
            for (to, frame) in due.remove() {
                // A frame for an unplugged cable is lost.
                let _ = sendto(self.socket.as_raw_fd(), &frame, &self.ports[to].link, MsgFlags::empty());
            }
        }
    }
}
