//! Decides when a server that has started alone may serve, if the tie-break allows it: a server that waits must hold the
//! lock for long enough, and a leader whose peers are missing takes the lock back every second.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::io::Write;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use farm_core::code::EventCode;
use farm_core::condition::Absence;
use farm_core::fact;
use farm_core::id::{Decided, NodeId};
use farm_core::tiebreak::decide::{Kind, Loss};
use farm_core::tiebreak::start_alone::{StartAlone, Turn};
use farm_core::tiebreak::{Mac, START_ALONE_MIN, TieBreak};
use farm_core::time::{BootTime, Span};
use farm_host::router::{Heard, Port};
use farm_lease::now;

use super::TieBreaker;
use super::decide::place;

/// Interval between turns.
const TURN: Duration = Duration::from_secs(1);
/// Interval for reading from the routers. They resolve the address periodically, and forget a host that does not
/// answer.
const LISTEN_EVERY: Duration = Duration::from_millis(100);

/// Time limit for recording that this node serves. A serving peer reclaims the lock within that time.
const WRITTEN_WITHIN: Span = Span::seconds(1);

/// What this node currently has to do about the lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Duty {
    /// It is the leader, and a server that it does not know any more might start alone.
    Leads,
    /// The only other voter is unreachable.
    Waits { peer: NodeId, hold: Span },
    /// It continued without its peer, and then was away for so long that the peer may have started alone, and serve.
    Returns { peer: NodeId, hold: Span },
}

/// The locks of the routers.
struct Locks {
    ports: Vec<Port>,
    /// The number of configured routers, including unused ones.
    all: usize,
    number: u64,
    answered: Vec<bool>,
}

impl Locks {
    async fn open(tie_break: &TieBreak) -> io::Result<Self> {
        let address = tie_break.address.ok_or_else(|| {
            io::Error::other(fact!("no_claim_address", "the tie-break has no address to claim"))
        })?;
        let mut ports = Vec::new();
        for (router, mac) in tie_break.fit() {
            // Skip a router that is no longer on any link; the others may be enough to decide.
            match place(address, router, mac).await.and_then(Port::open) {
                Ok(port) => ports.push(port),
                Err(error) => tracing::debug!(%error, %router, "this router cannot be used"),
            }
        }
        ports.iter().try_for_each(Port::listen)?;
        let (answered, all) = (vec![false; ports.len()], tie_break.routers.len());
        if !Kind::Exclusive.suffices(ports.len(), all) {
            // The caller retries, because a link may still come up.
            return Err(io::Error::other(fact!(
                "too_few_routers",
                "too few routers are on a link of this machine"
            )));
        }
        Ok(Self { ports, all, number: 0, answered })
    }

    /// Claims the address at every router. Errors are only logged, because enough other routers may answer.
    fn claim(&self) {
        for error in self.ports.iter().filter_map(|port| port.claim().err()) {
            tracing::debug!(%error, "the address was not claimed");
        }
    }

    fn ping(&mut self) {
        self.number += 1;
        self.answered.fill(false);
        for error in self.ports.iter().filter_map(|port| port.ping(self.number).err()) {
            tracing::debug!(%error, "a ping was not sent");
        }
    }

    /// Reads pending frames, and answers ARP requests for the address if this node `claims` it. A claim by another host
    /// is an error, and counts as a miss.
    fn listen(&mut self, claims: bool) -> io::Result<()> {
        for (port, answered) in self.ports.iter().zip(&mut self.answered) {
            while let Some(heard) = port.receive()? {
                match heard {
                    Heard::Pong(number) => *answered |= number == self.number,
                    Heard::Asked(question) if claims => port.answer(&question)?,
                    Heard::Asked(_) => {}
                    Heard::Foreign(_) => {
                        return Err(io::Error::other(fact!(
                            "claimed_by_other_host",
                            "another host has claimed the address"
                        )));
                    }
                }
            }
        }
        Ok(())
    }

    /// Closes the sockets on a blocking thread, because that is slow.
    fn close(self) {
        tokio::task::spawn_blocking(move || drop(self));
    }

    /// Whether enough routers have answered the last ping.
    fn held(&self) -> bool {
        Kind::Exclusive.suffices(self.answered.iter().filter(|answered| **answered).count(), self.all)
    }
}

impl TieBreaker {
    /// Takes a turn every second, while the tie-break lets servers start alone. Ends with Raft.
    pub async fn watch_start_alone(self: Arc<Self>) {
        let mut states = self.cluster.states();
        let limited = || self.lease.licence.end().is_some();
        while states.wait_for(|s| s.state.start_alone().is_some() || limited()).await.is_ok() {
            if self.overruled_peer().is_none() {
                self.lease.licence.set(None);
            }
            match self.duty() {
                None => {}
                Some(Duty::Leads) => {
                    let at = now();
                    self.reclaim_lock().await;
                    if let Some((_, hold)) = self.overruled_peer() {
                        self.extend_licence(at, hold);
                    }
                }
                Some(duty @ (Duty::Waits { peer, hold } | Duty::Returns { peer, hold })) => {
                    let answered = self.hold_lock(duty, peer, hold).await;
                    if answered && matches!(duty, Duty::Waits { .. }) {
                        self.serve_alone(peer, hold).await;
                    } else if answered {
                        self.extend_licence(now(), hold);
                    }
                }
            }
            tokio::time::sleep(TURN).await;
        }
    }

    /// The node without which this one continued, and how long this one must be answered alone before it serves. A decision
    /// of an operator needs no such wait.
    fn overruled_peer(&self) -> Option<(NodeId, Span)> {
        let snapshot = self.cluster.snapshot();
        let state = &snapshot.state;
        let hold = state.start_alone()?;
        let decided = self.raft.decisions().borrow().clone().filter(|d| !d.generation.is_by_hand())?;
        let other = *decided.overruled.first()?;
        let is_out = state.awaited().any(|n| n.id == other);
        let alone = is_out && state.electors.all() == BTreeSet::from([self.cluster.me()]);
        (alone || self.raft.pending_takeover().is_some()).then_some((other, hold))
    }

    /// This node continues alone, and has just held the lock.
    pub(super) fn begin_licence(&self) {
        if let Some(hold) = self.cluster.snapshot().state.start_alone() {
            self.extend_licence(now(), hold);
        }
    }

    /// Records that this node held the lock at `at`, which lets it serve for longer.
    fn extend_licence(&self, at: BootTime, hold: Span) {
        self.lease.licence.set(Some(at + StartAlone::licence(hold)));
        // Saved for the next run of the daemon, which otherwise waits as long as after a reboot.
        let opened = farm_host::file::open(&self.last_held, File::options().write(true).truncate(true));
        if let Err(error) = opened.and_then(|mut file| file.write_all(at.0.to_string().as_bytes())) {
            tracing::debug!(%error, "the time of the last claim was not saved");
        }
    }

    /// Restores the licence after a restart. Must be called before a daemon that started without a valid lease requests
    /// one.
    pub fn resume_licence(&self) {
        let Some((_, hold)) = self.overruled_peer().filter(|_| self.lease.licence.end().is_none()) else {
            return;
        };
        let held = std::fs::read_to_string(&self.last_held).ok().and_then(|text| text.parse().ok());
        let held = if self.lease.is_valid() { Some(now()) } else { held.map(BootTime) };
        let end =
            held.filter(|held| *held <= now()).map_or(BootTime(0), |held| held + StartAlone::licence(hold));
        self.lease.licence.set(Some(end));
    }

    /// The node for which this one waits although it is the leader, and how long it must be answered alone before it serves
    /// again.
    pub(crate) fn returns_after(&self) -> Option<(NodeId, Span)> {
        self.overruled_peer().filter(|_| self.lease.licence.is_over(now()))
    }

    /// How long this node must hold the lock before it serves without its peer, if that is allowed.
    pub(crate) fn serves_alone_after(&self) -> Option<Span> {
        self.cluster.snapshot().state.start_alone().filter(|hold| self.lone_peer(*hold).is_some())
    }

    /// The peer without which this node has no quorum. The lease of a planned restart may be at most half of `hold`.
    fn lone_peer(&self, hold: Span) -> Option<NodeId> {
        self.plan_allowing_restart(Span(hold.0 / 2)).map(|plan| plan.peer)
    }

    fn duty(&self) -> Option<Duty> {
        let snapshot = self.cluster.snapshot();
        let state = &snapshot.state;
        let hold = state.start_alone()?;
        if self.status.in_progress() {
            // A tie-break in progress sends its own claims.
            return None;
        }
        if self.cluster.leads() {
            if let Some((peer, hold)) = self.returns_after() {
                return Some(Duty::Returns { peer, hold });
            }
            if self.lease.licence.end().is_some() || self.lease.is_valid() {
                return Some(Duty::Leads);
            }
            if self.overruled_peer().is_some() {
                // The licence has not been restored yet.
                return None;
            }
        }
        let Some(peer) = self.lone_peer(hold) else {
            // A leader defends the lock even while its own filter accepts no clients.
            return (self.cluster.leads()).then_some(Duty::Leads);
        };
        // Raft remembers the last leader, also this node, while no other one can be elected.
        (self.is_lost(peer) && !self.lease.is_valid()).then_some(Duty::Waits { peer, hold })
    }

    /// Whether `peer` has been unreachable for longer than its tie-break could last, and did not take the lock during
    /// this node's tie-break.
    fn is_lost(&self, peer: NodeId) -> bool {
        let silent = |at| now().since(at) >= START_ALONE_MIN;
        let silent = matches!(self.cluster.absence(peer), Some(Absence::Silent(at)) if silent(at));
        let loss = Loss::of(*self.status.phase.borrow());
        silent && !matches!(loss, Some(Loss::Claimed | Loss::Interrupted))
    }

    async fn locks(&self) -> io::Result<Locks> {
        let tie_break = self.cluster.snapshot().state.tie_break.clone();
        Locks::open(
            &tie_break.ok_or_else(|| io::Error::other(fact!("no_tie_break", "there is no tie-break")))?,
        )
        .await
    }

    /// A server that starts alone in the meantime must not hold the lock of any router for long. It may not know yet which
    /// routers are unfit, so all are claimed.
    async fn reclaim_lock(&self) {
        // The peer may be running a tie-break, and a claim would disturb it.
        if let Some(plan) = self.plan()
            && self.peers.look(plan.peer).await.is_none()
        {
            return;
        }
        let Some(tie_break) = self.cluster.snapshot().state.tie_break.clone() else { return };
        let Some(address) = tie_break.address else { return };
        // A self-test must not be disturbed at the router that it is testing: it may last longer than a server that starts
        // alone must hold the others.
        let tried = self.status.test.lock().await;
        for (router, mac) in tie_break.routers.into_iter().filter(|(router, _)| *tried != Some(*router)) {
            if let Err(error) = claim(address, router, mac).await {
                tracing::debug!(%error, %router, "the address was not claimed");
            }
        }
    }

    /// Returns `true` when this node has held the lock for `hold`, and `false` if its `duty` changes or the routers
    /// cannot be used.
    async fn hold_lock(&self, duty: Duty, peer: NodeId, hold: Span) -> bool {
        let mut locks = match self.locks().await {
            Ok(locks) => locks,
            Err(error) => {
                tracing::debug!(%error, "the routers cannot be used");
                return false;
            }
        };
        let mut start_alone = StartAlone::new(hold, self.cluster.me() < peer);
        let mut answered = false;
        let held = loop {
            if self.duty() != Some(duty) {
                break false;
            }
            let turn = start_alone.turn(now(), answered);
            match turn {
                Turn::Claim => {
                    locks.claim();
                    locks.ping();
                }
                Turn::Ask => locks.ping(),
                Turn::Rest => {}
                Turn::Serve => break true,
            }
            answered = listen_for_turn(&mut locks, turn != Turn::Rest).await.is_ok() && locks.held();
        };
        locks.close();
        held
    }

    async fn serve_alone(&self, peer: NodeId, hold: Span) {
        let gate = self.raft.gate();
        gate.mute_for_start_alone(true);
        let held = now();
        match self.record_decision(peer, Decided::StartAlone).await {
            Ok(_) if now().since(held) > WRITTEN_WITHIN => {
                self.withdraw_decision().await;
                let text = fact!(
                    "decision_written_late",
                    "writing the decision to disk took too long: another server may have claimed the address by now"
                );
                self.journal.note(EventCode::TakeOverRefused, text);
            }
            Ok(decision) => {
                let peer = self.cluster.snapshot().state.name_of(peer);
                let text = fact!(
                    "served_alone",
                    "this node started without {peer}, and the routers answered only this node \
                     for {hold}: it serves with the settings that it has",
                    peer,
                    hold
                );
                self.journal.note(EventCode::ServedAlone, text);
                self.continue_alone(decision).await;
            }
            Err(why) => self.journal.note(EventCode::TakeOverRefused, why),
        }
        gate.mute_for_start_alone(false);
    }
}

async fn claim(address: IpAddr, router: IpAddr, mac: Mac) -> io::Result<()> {
    let port = Port::open(place(address, router, mac).await?)?;
    let claimed = port.claim();
    // Closing the socket is slow.
    tokio::task::spawn_blocking(move || drop(port));
    claimed
}

/// Listens for one turn.
async fn listen_for_turn(locks: &mut Locks, claims: bool) -> io::Result<()> {
    let end = tokio::time::Instant::now() + TURN;
    while tokio::time::Instant::now() < end {
        tokio::time::sleep(LISTEN_EVERY).await;
        locks.listen(claims)?;
    }
    Ok(())
}
