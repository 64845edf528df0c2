//! Tests the lease thread over loopback, from the position of a peer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

use farm_core::electors::Electors;
use farm_core::id::{ClusterId, Epoch, Generation, Incarnation, NodeId, Seq};
use farm_core::lease::{AppliedFences, Grant, Renewal, Timing};
use farm_core::model::Profile;
use farm_core::restart::Restarts;
use farm_lease::datagram::{LeaseMessage, RenewalExtras, Sealer};
use farm_lease::socket::LeaseSockets;
use farm_lease::{Identity, LeaseState, Order, spawn};

const ELECTOR: NodeId = NodeId(1);
const HOLDER: NodeId = NodeId(2);
const CLUSTER: ClusterId = ClusterId([0xfa; 16]);
const KEY: [u8; 32] = [7; 32];
/// An address that no other test uses.
const AT: (Ipv4Addr, u16) = (Ipv4Addr::new(127, 71, 0, 1), 7601);
/// Only a hanging test reaches this timeout.
const PATIENCE: Duration = Duration::from_secs(20);

struct Peer {
    socket: UdpSocket,
    sealer: Sealer,
    seq: Seq,
}

impl Peer {
    fn new() -> Self {
        let socket = UdpSocket::bind((Ipv4Addr::new(127, 71, 0, 2), 0)).expect("a free port");
        socket.connect(AT).expect("an address of this machine");
        socket.set_read_timeout(Some(PATIENCE)).expect("not zero");
        Self { socket, sealer: Sealer::new(CLUSTER, KEY), seq: Seq(0) }
    }

    fn send(&self, message: &LeaseMessage) {
        self.socket.send(&self.sealer.seal(message)).expect("somebody listens");
    }

    /// Sends a renewal and then a probe. A grant, if there is one, arrives before the echo.
    fn ask(&mut self) -> Option<Grant> {
        self.seq = Seq(self.seq.0 + 1);
        let timing = Timing::of(Profile::Standard);
        self.send(&LeaseMessage::Renewal(
            Renewal {
                generation: Generation::default(),
                node: HOLDER,
                incarnation: Incarnation([9; 16]),
                seq: self.seq,
                applied: Epoch(1),
                leased: true,
                lease: timing.lease,
            },
            RenewalExtras::default(),
        ));
        self.send(&LeaseMessage::Call([3; 16]));
        let mut granted = None;
        loop {
            let mut buffer = [0; 512];
            let len = self.socket.recv(&mut buffer).expect("an answer in time");
            match self.sealer.open(&buffer[..len]).expect("of this cluster") {
                LeaseMessage::Grant(grant) => granted = Some(grant),
                LeaseMessage::Echo(_) => return granted,
                LeaseMessage::Renewal(..) | LeaseMessage::Call(_) => {}
            }
        }
    }
}

#[test]
fn an_elector_grants_nothing_before_others_count_on_its_store() {
    let identity = Identity { cluster: CLUSTER, me: ELECTOR, incarnation: Incarnation([1; 16]) };
    let networks = BTreeMap::from([("lan".to_owned(), IpAddr::V4(AT.0))]);
    let sockets = LeaseSockets::bind(&networks, AT.1).expect("nobody else is there");
    let (lease, _observed) = spawn(identity, KEY, sockets).expect("a thread");
    let timing = Timing::of(Profile::Standard);
    lease.give(Order::Begin(Box::new(LeaseState {
        electors: Electors::new(BTreeSet::from([ELECTOR, HOLDER])),
        routes: BTreeMap::new(),
        timing,
        fences: AppliedFences::default(),
        generation: Generation::default(),
        bound: timing.lease,
        restarts: Restarts::new(),
    })));
    // Orders run in sequence, so this waits for `Begin`.
    lease.install(AppliedFences::default());
    let mut peer = Peer::new();
    assert_eq!(peer.ask(), None, "its store may have forgotten whom it must not grant any");
    lease.give(Order::StoreVerified);
    let begun = Instant::now();
    let granted = std::iter::repeat_with(|| peer.ask()).find(|g| g.is_some() || begun.elapsed() > PATIENCE);
    let granted = granted.flatten().expect("a grant");
    assert_eq!((granted.elector, granted.node), (ELECTOR, HOLDER));
    lease.give(Order::End);
}
