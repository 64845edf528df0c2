//! The part of the tie-break that runs on the lease thread. It pings the routers, passes their answers and the peer's
//! to the [`Decider`], and sends the decisions to the task that records them.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use farm_core::id::NodeId;
use farm_core::tiebreak::decide::{Act, Decider, Phase};
use farm_core::time::BootTime;
use farm_host::router::{Heard, Plain, Port};
use farm_lease::PeerWatch;
use tokio::sync::{mpsc, watch};

/// Pings remembered per router. An answer to an older ping is too late to count.
const REMEMBERED: usize = 64;
/// Answers that are read at once from one router.
const BATCH: usize = 16;

/// A socket to a router.
#[derive(Debug)]
pub enum Router {
    /// Its neighbour table is a lock.
    Lock(Port),
    /// It only answers pings.
    Plain(Plain),
}

/// A request of the decider that the lease thread cannot carry out itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    /// Record the decision, then send [`farm_lease::Order::Recorded`] or [`farm_lease::Order::Refused`].
    Record,
    /// Act on the recorded decision.
    TakeOver,
    /// Withdraw the decision, then send [`farm_lease::Order::Refused`].
    Withdraw,
}

/// Connects a [`Decider`] to the routers and to the lease thread.
pub struct TieBreakWatch {
    /// The one other voter.
    peer: NodeId,
    /// The state machine.
    pub decider: Decider,
    /// The routers, indexed as in the decider.
    routers: Vec<Router>,
    /// Mutes and unmutes Raft's answers to the peer.
    mute: Arc<dyn Fn(bool) + Send + Sync>,
    /// Sends decisions to the task that carries them out.
    decided: mpsc::UnboundedSender<Decision>,
    /// Publishes the phase for status and events.
    phase: watch::Sender<Phase>,
    /// The rank of this node. It changes in place, because a new watch knows no contact with the peer, and could not claim.
    pub rank: Option<watch::Receiver<Ordering>>,
    pings: VecDeque<(u64, BootTime)>,
    number: u64,
    listening: bool,
}

impl TieBreakWatch {
    /// Creates the watch. It sends nothing until the peer stops responding.
    #[must_use]
    pub fn new(
        peer: NodeId,
        decider: Decider,
        routers: Vec<Router>,
        mute: Arc<dyn Fn(bool) + Send + Sync>,
        decided: mpsc::UnboundedSender<Decision>,
        phase: watch::Sender<Phase>,
    ) -> Self {
        Self {
            peer,
            decider,
            routers,
            mute,
            decided,
            phase,
            rank: None,
            pings: VecDeque::new(),
            number: 0,
            listening: false,
        }
    }

    fn receive_answers(&mut self, now: BootTime) {
        for number in 0..self.routers.len() {
            for _ in 0..BATCH {
                match self.routers[number].receive() {
                    Ok(Some(heard)) => self.on_frame(number, heard, now),
                    Ok(None) => break,
                    Err(error) => {
                        tracing::debug!(%error, router = number, "cannot receive the answers of a router");
                        break;
                    }
                }
            }
        }
    }

    fn on_frame(&mut self, router: usize, heard: Heard, now: BootTime) {
        match heard {
            Heard::Pong(ping) => {
                if let Some((_, sent)) = self.pings.iter().find(|(number, _)| *number == ping) {
                    self.decider.pong(router, *sent, now);
                }
            }
            Heard::Foreign(_) => self.decider.foreign(router),
            Heard::Asked(question) => {
                if let Router::Lock(port) = &self.routers[router]
                    && self.decider.holds(router, now)
                {
                    // If this fails, the router asks again.
                    let _ = port.answer(&question);
                }
            }
        }
        self.publish_phase();
    }

    fn carry_out(&mut self, acts: &[Act], now: BootTime) {
        // Mute answers to the peer before the first claim is sent.
        self.publish_phase();
        for act in acts {
            let done = match *act {
                Act::Claim(router) => self.ping(router, true, now),
                Act::Ping(router) => self.ping(router, false, now),
                Act::Record => self.decide(Decision::Record),
                Act::TakeOver => self.decide(Decision::TakeOver),
                Act::Withdraw => self.decide(Decision::Withdraw),
            };
            if let Err(error) = done {
                tracing::debug!(%error, ?act, "an action of the tie-break failed; continuing without it");
            }
        }
    }

    /// Starts to receive from the routers, once, before the first ping.
    fn start_listening(&mut self) -> io::Result<()> {
        if std::mem::replace(&mut self.listening, true) {
            return Ok(());
        }
        self.routers.iter().try_for_each(|router| match router {
            Router::Lock(port) => port.listen(),
            Router::Plain(_) => Ok(()),
        })
    }

    /// Pings `router`, after a claim if requested. `now` must be read before the ping is sent.
    fn ping(&mut self, router: usize, claim: bool, now: BootTime) -> io::Result<()> {
        self.start_listening()?;
        self.number += 1;
        if self.pings.len() == REMEMBERED * self.routers.len() {
            self.pings.pop_front();
        }
        self.pings.push_back((self.number, now));
        match &self.routers[router] {
            Router::Lock(port) => {
                if claim {
                    port.claim()?;
                }
                port.ping(self.number)
            }
            Router::Plain(plain) => plain.ping(self.number),
        }
    }

    fn decide(&self, decision: Decision) -> io::Result<()> {
        self.decided.send(decision).map_err(|_| io::Error::other("the receiver of the decision is gone"))
    }

    fn publish_phase(&self) {
        (self.mute)(self.decider.muted());
        let phase = self.decider.phase();
        self.phase.send_if_modified(|shown| std::mem::replace(shown, phase) != phase);
    }
}

impl PeerWatch for TieBreakWatch {
    fn peer(&self) -> NodeId {
        self.peer
    }

    fn due(&self, now: BootTime) -> Option<BootTime> {
        self.decider.due(now)
    }

    fn fds(&self) -> Vec<BorrowedFd<'_>> {
        let fds = self.routers.iter().map(|router| match router {
            Router::Lock(port) => port.as_fd(),
            Router::Plain(plain) => plain.as_fd(),
        });
        fds.collect()
    }

    fn step(&mut self, now: BootTime) {
        if let Some(rank) = &self.rank {
            self.decider.set_rank(*rank.borrow());
        }
        self.receive_answers(now);
        let acts = self.decider.tick(now, true);
        self.carry_out(&acts, now);
    }

    fn heard(&mut self, now: BootTime) {
        self.decider.heard(now);
        self.publish_phase();
    }

    fn answered(&mut self, sent: BootTime, now: BootTime) {
        self.decider.heard(now);
        self.decider.answered(sent);
        self.publish_phase();
    }

    fn mutes_peer(&self) -> bool {
        self.decider.muted()
    }

    fn recorded(&mut self, now: BootTime) {
        // First process the answers that arrived during the write.
        self.receive_answers(now);
        let acts = self.decider.recorded(now);
        self.carry_out(&acts, now);
    }

    fn refused(&mut self) {
        self.decider.refused();
        self.publish_phase();
    }

    fn end(&self) {
        (self.mute)(false);
    }
}

impl Router {
    fn receive(&self) -> io::Result<Option<Heard>> {
        match self {
            Self::Lock(port) => port.receive(),
            Self::Plain(plain) => plain.receive().map(|number| number.map(Heard::Pong)),
        }
    }
}
