//! The contest with the one other voter, as the real-time thread carries it out: routers are asked, their answers and the
//! peer's go into the arbiter, and what it decides goes to who can write it down.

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

/// Pings to a router whose answers are of use: what is answered after a gap is not.
const REMEMBERED: usize = 64;
/// Answers that are read at once from one router.
const BATCH: usize = 16;

/// A way to a router.
#[derive(Debug)]
pub enum Router {
    /// Its neighbour table is a lock.
    Lock(Port),
    /// It answers or not.
    Plain(Plain),
}

/// What the arbiter wants of those who can do it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    /// Write it down; then [`farm_lease::Order::Recorded`] or [`farm_lease::Order::Refused`].
    Record,
    /// Act by it.
    TakeOver,
    /// Take it back; then [`farm_lease::Order::Refused`].
    Withdraw,
}

/// See the module.
pub struct TieBreakWatch {
    /// The one other voter.
    peer: NodeId,
    /// Who decides.
    pub decider: Decider,
    /// Whom it asks, in the order of its numbers.
    routers: Vec<Router>,
    /// Told when answers of Raft's may leave and when not.
    mute: Arc<dyn Fn(bool) + Send + Sync>,
    /// Who carries out what is decided.
    decided: mpsc::UnboundedSender<Decision>,
    /// Where it stands, for people.
    phase: watch::Sender<Phase>,
    pings: VecDeque<(u64, BootTime)>,
    number: u64,
    listening: bool,
}

impl TieBreakWatch {
    /// Nothing is asked before the peer falls silent.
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
            pings: VecDeque::new(),
            number: 0,
            listening: false,
        }
    }

    fn listen(&mut self, now: BootTime) {
        for number in 0..self.routers.len() {
            for _ in 0..BATCH {
                match self.routers[number].receive() {
                    Ok(Some(heard)) => self.take(number, heard, now),
                    Ok(None) => break,
                    Err(error) => {
                        tracing::debug!(%error, router = number, "cannot receive the answers of a router");
                        break;
                    }
                }
            }
        }
    }

    fn take(&mut self, router: usize, heard: Heard, now: BootTime) {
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
                    // It asks again.
                    let _ = port.answer(&question);
                }
            }
        }
        self.settle();
    }

    fn carry_out(&mut self, acts: &[Act], now: BootTime) {
        // Before the first claim leaves.
        self.settle();
        for act in acts {
            let done = match *act {
                Act::Claim(router) => self.ask(router, true, now),
                Act::Ping(router) => self.ask(router, false, now),
                Act::Record => self.decide(Decision::Record),
                Act::TakeOver => self.decide(Decision::TakeOver),
                Act::Withdraw => self.decide(Decision::Withdraw),
            };
            if let Err(error) = done {
                tracing::debug!(%error, ?act, "an action of the contest failed; continuing without it");
            }
        }
    }

    /// Before the first question, and from then on.
    fn hear_routers(&mut self) -> io::Result<()> {
        if std::mem::replace(&mut self.listening, true) {
            return Ok(());
        }
        self.routers.iter().try_for_each(|router| match router {
            Router::Lock(port) => port.listen(),
            Router::Plain(_) => Ok(()),
        })
    }

    /// The time of a ping is read before it leaves.
    fn ask(&mut self, router: usize, claim: bool, now: BootTime) -> io::Result<()> {
        self.hear_routers()?;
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

    fn settle(&self) {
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
        self.listen(now);
        let acts = self.decider.tick(now, true);
        self.carry_out(&acts, now);
    }

    fn heard(&mut self, now: BootTime) {
        self.decider.heard(now);
        self.settle();
    }

    fn answered(&mut self, sent: BootTime, now: BootTime) {
        self.decider.heard(now);
        self.decider.answered(sent);
        self.settle();
    }

    fn mutes_peer(&self) -> bool {
        self.decider.muted()
    }

    fn recorded(&mut self, now: BootTime) {
        // What routers have answered meanwhile comes first.
        self.listen(now);
        let acts = self.decider.recorded(now);
        self.carry_out(&acts, now);
    }

    fn refused(&mut self) {
        self.decider.refused();
        self.settle();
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
