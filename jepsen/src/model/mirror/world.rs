//! The daemons, the log, the leader and the operator around the storage.

use std::fmt;

use farm_core::mirror::{
    Application, Data, EngineRole, Entry, Ledger, MirrorGeneration, Observation, Proposal, Reason, Remarks,
    Replica, Side, Step, VolumeId, Wait, Wish,
};
use farm_core::planted::{Bug, is_planted};
use farm_core::time::UnixTime;

use super::engine::Storage;
use super::{Broken, Config, Fault};

/// A generation that no ledger has, because [`World::renumber`] follows every action.
const NEW: MirrorGeneration = Proposal::BARRIER.generation;

/// What happens on a side.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Action {
    /// The daemon decides a step, or carries out the one that it has decided.
    Daemon,
    Engine,
    /// The leader of its log asks the secondary to take over, or withdraws that.
    Leader,
    /// Its proposal that timed out is committed.
    Late,
    /// One of its faults ends.
    Repair,
    Fault(Fault),
}

/// The actions that need no person and no repair.
pub(super) const AUTOMATIC: [Action; 4] = [Action::Daemon, Action::Engine, Action::Leader, Action::Late];

/// What a daemon knows of the log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Knowledge {
    Current,
    Stale(Ledger),
    NoQuorum,
    Dead,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Server {
    knows: Knowledge,
    replica: Replica,
    step: Option<Step>,
    late: Option<Proposal>,
    wish: Wish,
    running: bool,
    /// For [`Bug::KeepOverJoin`].
    kept: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct World {
    storage: Storage,
    servers: [Server; 2],
    ledger: Ledger,
    /// After a recovery: the side that is still in the old line of the log, and that line.
    old: Option<(Side, Ledger)>,
    /// Data was destroyed, so the mirror may have to wait for an operator.
    destroyed: bool,
    faults: u8,
}

fn permitted(generation: MirrorGeneration) -> Replica {
    let mut replica = Replica::default();
    replica.accepted(Proposal { generation, side: Side::A, entry: Entry::Alone(VolumeId(0), UnixTime(0)) });
    replica
}

impl World {
    pub fn new() -> Self {
        let server = Server {
            knows: Knowledge::Current,
            replica: Replica::default(),
            step: None,
            late: None,
            wish: Wish::Run,
            running: false,
            kept: false,
        };
        Self {
            storage: Storage::new(),
            servers: [server; 2],
            ledger: Ledger::default(),
            old: None,
            destroyed: false,
            faults: 0,
        }
    }

    /// The world after `action`; `None` if that is impossible or changes nothing. A restore goes back to the log of `start`.
    pub fn after(
        &self,
        (side, action): (Side, Action),
        config: &Config,
        start: &Self,
    ) -> Result<Option<Self>, Broken> {
        if matches!(action, Action::Fault(_)) && self.faults == config.budget {
            return Ok(None);
        }
        let mut next = self.clone();
        match action {
            Action::Daemon => next.run_daemon(side, config),
            Action::Engine => next.storage.advance(side, config.engine)?,
            Action::Leader => next.lead(side),
            Action::Late => next.commit_late(side),
            Action::Repair => next.repair(side),
            Action::Fault(fault) => next.suffer(side, fault, start),
        }
        if next == *self {
            return Ok(None);
        }
        next.faults += u8::from(matches!(action, Action::Fault(_)));
        next.storage.write(config.engine)?;
        next.check()?;
        next.renumber();
        Ok(Some(next))
    }

    fn run_daemon(&mut self, side: Side, config: &Config) {
        match self.servers[side].step.take() {
            None => self.decide(side),
            Some(Step::Propose(proposal)) => {
                if self.commit(side, proposal) {
                    self.servers[side].replica.accepted(proposal);
                } else if is_planted(Bug::VoidIsYes) {
                    self.servers[side].replica.accepted(Proposal { generation: NEW, ..proposal });
                }
            }
            Some(step) => {
                self.servers[side].step = (!self.storage.execute(side, step, config.engine)).then_some(step)
            }
        }
    }

    fn decide(&mut self, side: Side) {
        let ledger = match self.servers[side].knows {
            Knowledge::Current => Some(self.log(side)),
            Knowledge::Stale(ledger) => Some(ledger),
            Knowledge::NoQuorum => None,
            Knowledge::Dead => return,
        };
        let (server, engine) = (&mut self.servers[side], self.storage.volumes[side].observe());
        if server.kept && engine.frozen {
            (server.replica, server.kept) = (permitted(NEW), false);
        }
        let Server { wish, running, .. } = *server;
        let decision = server.replica.decide(&Observation {
            side,
            prefer: None,
            ledger,
            engine,
            wish,
            remarks: Remarks::default(),
            running,
            now: UnixTime(0),
        });
        (server.step, server.running) = (decision.step, decision.application == Application::Run);
    }

    fn log(&self, side: Side) -> Ledger {
        self.old.filter(|(left, _)| *left == side).map_or(self.ledger, |(_, ledger)| ledger)
    }

    fn commit(&mut self, side: Side, proposal: Proposal) -> bool {
        let old = self.old.as_mut().filter(|(left, _)| *left == side);
        let ledger = old.map_or(&mut self.ledger, |(_, ledger)| ledger);
        let accepted = ledger.apply(proposal, NEW).is_ok();
        // These fields would multiply the states, and no server decides by them.
        if let Some(record) = &mut ledger.record {
            (record.reason, record.alone_since) = (Reason::First, None);
        }
        accepted
    }

    fn commit_now(&mut self, side: Side, entry: Entry) {
        self.commit(side, self.log(side).proposal(side, entry));
    }

    fn commit_late(&mut self, side: Side) {
        let Some(mut proposal) = self.servers[side].late.take() else { return };
        if is_planted(Bug::ReadAfterAsking) && matches!(proposal.entry, Entry::Fresh(_)) {
            proposal.generation = self.log(side).generation;
        }
        self.commit(side, proposal);
    }

    /// The controller without its delays.
    fn lead(&mut self, side: Side) {
        let ledger = self.log(side);
        let Some(record) = ledger.trusted() else { return };
        let responds = |server: Side| {
            (server == side || self.old.is_none())
                && !matches!(self.servers[server].knows, Knowledge::Dead | Knowledge::NoQuorum)
        };
        let handover = if ledger.successor().is_none() || !responds(record.primary.peer()) {
            None
        } else if !responds(record.primary) {
            Some(Reason::Lost)
        } else {
            record
                .handover
                .filter(|reason| *reason != Reason::Lost)
                .or(ledger.incapacity().map(|_| Reason::Swap))
        };
        self.commit(side, ledger.proposal(record.primary.peer(), Entry::Handover(handover)));
    }

    fn suffer(&mut self, side: Side, fault: Fault, start: &Self) {
        let (has_data, has_failed) = (self.has_data_to_lose(side), self.is_known_to_have_failed(side));
        let ledger = self.log(side);
        let server = &mut self.servers[side];
        match fault {
            Fault::Cut => self.storage.cut(),
            Fault::PowerLoss => self.lose_power(side),
            Fault::DaemonCrash => self.crash(side),
            Fault::Lag if server.knows == Knowledge::Current => server.knows = Knowledge::Stale(ledger),
            Fault::NoQuorum if server.knows != Knowledge::Dead => server.knows = Knowledge::NoQuorum,
            Fault::Timeout => server.time_out(),
            Fault::Suspicion => self.commit_now(side.peer(), Entry::Handover(Some(Reason::Lost))),
            Fault::Swap => self.commit_now(side.peer(), Entry::Handover(Some(Reason::Swap))),
            Fault::Stop => server.wish = Wish::Stop,
            Fault::RestartLimit => server.wish = Wish::Standby,
            Fault::DiskFailure if has_data => {
                self.storage.fail_disk(side);
                self.destroyed = true;
            }
            Fault::ForgetFailure if has_failed => {
                self.lose_power(side);
                self.storage.volumes[side].state.data = Data::Complete;
            }
            Fault::NewDisk if start.ledger.record.is_some() => {
                self.lose_power(side);
                self.storage.replace(side);
                self.destroyed = true;
            }
            Fault::Recover if self.old.is_none() => {
                let own = if let Knowledge::Stale(stale) = server.knows { stale } else { ledger };
                self.recover(side, own);
            }
            Fault::Restore if self.old.is_none() => self.recover(side, start.ledger),
            Fault::Force => self.force(side),
            Fault::Lag
            | Fault::NoQuorum
            | Fault::DiskFailure
            | Fault::ForgetFailure
            | Fault::NewDisk
            | Fault::Recover
            | Fault::Restore => {}
        }
    }

    /// Whether `side` is a primary that has reported its failed disk, while its peer is fresh, to a log that is not given up.
    fn is_known_to_have_failed(&self, side: Side) -> bool {
        let ledger = self.log(side);
        self.old.is_none()
            && self.storage.volumes[side].state.data == Data::Failed
            && ledger.record.is_some_and(|record| record.primary == side)
            && ledger.reports[side].is_some_and(|report| report.data == Data::Failed)
            && ledger.reports[side.peer()].is_some_and(|report| report.data == Data::Complete)
            && ledger.is_fresh(side.peer())
    }

    /// An operator who forces an incomplete volume has accepted any content.
    fn has_data_to_lose(&self, side: Side) -> bool {
        let forced = self.log(side).record.is_some_and(|record| record.declared == Some(Data::Incomplete));
        self.storage.volumes[side].state.data != Data::Blank && !forced
    }

    fn crash(&mut self, side: Side) {
        let server = &mut self.servers[side];
        server.time_out();
        server.kept |= is_planted(Bug::KeepOverJoin) && server.replica.permission().is_some();
        (server.knows, server.replica, server.step) = (Knowledge::Dead, Replica::default(), None);
        if is_planted(Bug::NamesMembers) {
            let volume = &mut self.storage.volumes[side];
            volume.state.volume = Some(volume.next_id());
        }
    }

    fn lose_power(&mut self, side: Side) {
        self.crash(side);
        self.servers[side].running = false;
        self.storage.lose_power(side);
    }

    fn recover(&mut self, side: Side, mut ledger: Ledger) {
        self.crash(side);
        ledger.cast_doubt(NEW);
        (self.old, self.ledger) = (Some((side.peer(), self.ledger)), ledger);
    }

    /// The operator declares this volume to be the data.
    fn force(&mut self, side: Side) {
        let (ledger, own) = (self.log(side), self.storage.volumes[side]);
        let is_off = self.servers[side.peer()].knows == Knowledge::Dead
            && self.storage.volumes[side.peer()].state.role == EngineRole::Down;
        let is_usable = |id: &VolumeId| {
            ledger.reports[side].is_some_and(|report| {
                (report.volume, report.data) == (*id, own.state.data) && report.data != Data::Failed
            }) && ledger.record.is_some_and(|record| record.discarded != Some(*id))
        };
        let Some(id) = own.state.volume.filter(is_usable).filter(|_| is_off && !ledger.is_fresh(side)) else {
            return;
        };
        (self.ledger, self.old, self.destroyed) = (ledger, None, true);
        self.commit_now(side, Entry::Force(id));
        (self.storage.volumes[side].whole, self.storage.volumes[side].loser) = (true, false);
        let peer = &mut self.storage.volumes[side.peer()];
        peer.loser = peer.whole && !own.whole && peer.state.data == Data::Complete;
    }

    fn repair(&mut self, side: Side) {
        let server = &mut self.servers[side];
        if server.knows != Knowledge::Current {
            server.knows = Knowledge::Current;
        } else if server.wish != Wish::Run {
            server.wish = Wish::Run;
        } else if self.old.take_if(|(left, _)| *left == side).is_some() {
            self.crash(side);
        } else if self.storage.volumes[side].state.data == Data::Failed {
            self.lose_power(side);
        }
    }

    fn check(&self) -> Result<(), Broken> {
        for side in Side::BOTH {
            let volume = self.storage.volumes[side];
            if self.is_fresh(side) && !volume.whole {
                return Err(Broken::FalselyFresh);
            }
            if self.servers[side].running && !volume.state.mounted {
                return Err(Broken::Unmounted);
            }
        }
        Ok(())
    }

    /// The record cannot know at once that a disk has failed. The engine keeps that volume from serving.
    fn is_fresh(&self, side: Side) -> bool {
        let volume = self.storage.volumes[side];
        !volume.damaged
            && self.log(side).record.zip(volume.state.volume).is_some_and(|(record, id)| record.has(side, id))
    }

    /// Checks a world in which nothing happens by itself any more. `repaired`: no fault is left.
    pub fn check_at_rest(&self, repaired: bool) -> Result<(), Broken> {
        let serves = |side: Side| self.servers[side].running && self.storage.writes(side);
        for side in Side::BOTH {
            let (own, peer) = (self.servers[side], self.servers[side.peer()]);
            let survives =
                own.knows == Knowledge::Current && own.wish == Wish::Run && peer.knows == Knowledge::Dead;
            if survives && self.is_fresh(side) && !serves(side) {
                return Err(Broken::NoFailover);
            }
        }
        let fresh = Side::BOTH.map(|side| self.is_fresh(side));
        let is_healthy = fresh == [true; 2] && Side::BOTH.into_iter().any(serves);
        // The comparison cannot tell a volume that was never filled from a replaced one.
        let is_blank = self.storage.volumes.iter().any(|volume| volume.state.data == Data::Blank);
        let needs_operator = (self.destroyed
            || (is_blank && self.faults > 0 && self.ledger.undecided() == Some(Wait::Doubt)))
            && fresh == [false; 2];
        if !repaired || is_healthy || needs_operator { Ok(()) } else { Err(Broken::Stuck) }
    }

    /// Numbers the generations in the order in which they appear here, because only their equality matters.
    fn renumber(&mut self) {
        let mut known = Vec::new();
        let mut renumber = |generation: &mut MirrorGeneration| {
            if !known.contains(&generation.index) {
                known.push(generation.index);
            }
            generation.index = known.iter().take_while(|index| **index != generation.index).count() as u64;
        };
        renumber(&mut self.ledger.generation);
        if let Some((_, ledger)) = &mut self.old {
            renumber(&mut ledger.generation);
        }
        for server in &mut self.servers {
            if let Knowledge::Stale(ledger) = &mut server.knows {
                renumber(&mut ledger.generation);
            }
            if let Some(Step::Propose(proposal)) = &mut server.step {
                renumber(&mut proposal.generation);
            }
            if let Some(proposal) = &mut server.late {
                renumber(&mut proposal.generation);
            }
            if let Some(mut generation) = server.replica.permission() {
                renumber(&mut generation);
                server.replica = permitted(generation);
            }
        }
        // A late entry that can only be void is the same as none.
        for side in Side::BOTH {
            let current = self.log(side).generation;
            let counts = is_planted(Bug::NoGeneration) || is_planted(Bug::ReadAfterAsking);
            self.servers[side].late.take_if(|late| late.generation != current && !counts);
        }
    }
}

impl Server {
    /// An earlier late proposal is lost.
    fn time_out(&mut self) {
        if let Some(Step::Propose(proposal)) = self.step {
            (self.late, self.step) = (Some(proposal), None);
        }
    }
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for side in Side::BOTH {
            let engine = self.storage.volumes[side].observe();
            write!(f, " | {:?} {:?} {:?}", engine.role, engine.data, engine.connection)?;
            let flags = [(engine.frozen, "frozen"), (engine.ahead, "ahead"), (self.is_fresh(side), "fresh")];
            flags.iter().filter(|(is, _)| *is).try_for_each(|(_, word)| write!(f, " {word}"))?;
            match self.servers[side].step {
                Some(Step::Propose(Proposal { entry: Entry::Report(_), .. })) => write!(f, " → Report")?,
                Some(Step::Propose(proposal)) => write!(f, " → {:?}", proposal.entry)?,
                Some(step) => write!(f, " → {step:?}")?,
                None => {}
            }
        }
        Ok(())
    }
}
