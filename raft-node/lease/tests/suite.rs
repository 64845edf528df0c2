//! Tests the lease thread over loopback, from the position of a peer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

use farm_auth::{LeaseKeys, PairKey};
use farm_core::electors::Electors;
use farm_core::id::{ClusterId, Epoch, Generation, Incarnation, NodeId, Seq};
use farm_core::lease::{AppliedFences, Grant, Renewal, Timing};
use farm_core::model::Profile;
use farm_core::restart::Restarts;
use farm_core::run::{Extent, Mark, Run};
use farm_lease::datagram::{KeyOf, LeaseMessage, RenewalExtras, Sealer};
use farm_lease::socket::LeaseSockets;
use farm_lease::{Identity, LeaseHandle, LeaseState, Observation, Order, spawn};
use tokio::sync::mpsc;

const ELECTOR: NodeId = NodeId(1);
const HOLDER: NodeId = NodeId(2);
const CLUSTER: ClusterId = ClusterId([0xfa; 16]);
/// An address that no other test program uses.
const AT: Ipv4Addr = Ipv4Addr::new(127, 71, 0, 1);
/// Only a hanging test reaches this timeout.
const PATIENCE: Duration = Duration::from_secs(20);

fn keys_for(other: NodeId) -> LeaseKeys {
    LeaseKeys { pairs: [(other, PairKey { send: [7; 32], receive: [7; 32] })].into(), ..LeaseKeys::default() }
}

struct Peer {
    socket: UdpSocket,
    sealer: Sealer,
    seq: Seq,
}

impl Peer {
    fn new(port: u16) -> Self {
        let socket = UdpSocket::bind((Ipv4Addr::new(127, 71, 0, 2), 0)).expect("a free port");
        socket.connect((AT, port)).expect("an address of this machine");
        socket.set_read_timeout(Some(PATIENCE)).expect("not zero");
        Self { socket, sealer: Sealer::new(CLUSTER, HOLDER, keys_for(ELECTOR)), seq: Seq(0) }
    }

    fn send(&self, message: &LeaseMessage) {
        self.socket
            .send(&self.sealer.seal(message, KeyOf::Pair(ELECTOR)).expect("a key"))
            .expect("the lease thread listens");
    }

    /// Sends a renewal of `run` and then a probe. A grant, if there is one, arrives before the echo.
    fn ask(&mut self, run: u8) -> Option<Grant> {
        self.seq = Seq(self.seq.0 + 1);
        let timing = Timing::of(Profile::Standard);
        let mark = Mark {
            run: Run { number: run.into(), nonce: 0 },
            began: Extent::default(),
            holds: Extent::default(),
        };
        self.send(&LeaseMessage::Renewal(
            Renewal {
                generation: Generation::default(),
                node: HOLDER,
                incarnation: Incarnation([run; 16]),
                seq: self.seq,
                applied: Epoch(1),
                leased: true,
                lease: timing.lease,
            },
            RenewalExtras { mark: Some(mark), reach: None },
        ));
        self.send(&LeaseMessage::Call([3; 16]));
        let mut granted = None;
        loop {
            let mut buffer = [0; 512];
            let len = self.socket.recv(&mut buffer).expect("an answer in time");
            match self.sealer.open(&buffer[..len]).expect("of this cluster").0 {
                LeaseMessage::Grant(grant) => granted = Some(grant),
                LeaseMessage::Echo(_) => return granted,
                LeaseMessage::Renewal(..) | LeaseMessage::Call(_) => {}
            }
        }
    }
}

fn start_elector(port: u16) -> (LeaseHandle, mpsc::Receiver<Observation>, Peer) {
    let identity = Identity { cluster: CLUSTER, me: ELECTOR, incarnation: Incarnation([1; 16]) };
    let networks = BTreeMap::from([("lan".to_owned(), IpAddr::V4(AT))]);
    let sockets = LeaseSockets::bind(&networks, port).expect("the port is free");
    let (lease, observed) = spawn(identity, keys_for(HOLDER), sockets).expect("a thread");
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
    (lease, observed, Peer::new(port))
}

#[test]
fn an_elector_grants_nothing_before_others_count_on_its_store() {
    let (lease, _observed, mut peer) = start_elector(7601);
    assert_eq!(peer.ask(1), None, "its store may have lost its fences");
    lease.give(Order::StoreVerified);
    let begun = Instant::now();
    let granted = std::iter::repeat_with(|| peer.ask(1)).find(|g| g.is_some() || begun.elapsed() > PATIENCE);
    let granted = granted.flatten().expect("a grant");
    assert_eq!((granted.elector, granted.node), (ELECTOR, HOLDER));
    lease.give(Order::End);
}

#[test]
fn replayed_datagrams_of_earlier_runs_are_neither_granted_nor_observed() {
    let (lease, mut observed, mut peer) = start_elector(7602);
    lease.give(Order::StoreVerified);
    lease.install(AppliedFences::default());
    // A restarted elector cannot know that the first datagram is old.
    assert!(peer.ask(4).is_some());
    assert!(peer.ask(9).is_some());
    for earlier in [8, 1, 4, 7, 2, 6, 3, 5, 8] {
        assert_eq!(peer.ask(earlier), None);
        assert!(peer.ask(9).is_some(), "locked out by run {earlier}");
    }
    let marks = std::iter::from_fn(|| observed.try_recv().ok()?.aside.mark);
    let mut runs: Vec<u64> = marks.map(|mark| mark.run.number).collect();
    runs.dedup();
    assert_eq!(runs, [4, 9]);
    lease.give(Order::End);
}
