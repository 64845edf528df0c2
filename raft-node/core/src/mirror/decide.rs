//! What one server of a mirror does next.
//!
//! The caller repeats: read the ledger, **then** observe the engine, call [`Replica::decide`], and carry out the step. In the other
//! order an old "in sync" would be proposed for a new generation. A step may fail or be interrupted at any point, because the next
//! decision starts from what is observed.

use super::{
    Connection, Data, EngineRole, EngineState, Entry, Ledger, MirrorGeneration, Proposal, Reason, Record,
    Remarks, Report, Side, VolumeId,
};
use crate::time::UnixTime;

/// What the lifecycle of the module wants on this server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Wish {
    /// Stop the engine.
    Stop,
    /// Replicate, but leave the application to the peer: it is blocked here, or has reached its restart limit.
    Standby,
    /// Replicate, and run the application if this server is the primary.
    Run,
}

/// The input of a decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Observation {
    /// This server.
    pub side: Side,
    /// The preferred primary.
    pub prefer: Option<Side>,
    /// The applied ledger. `None` without a quorum, and until a new daemon has caught up with the log, because an old record
    /// could stop a healthy application.
    pub ledger: Option<Ledger>,
    /// The engine, observed after the ledger was read.
    pub engine: EngineState,
    /// What the lifecycle wants.
    pub wish: Wish,
    /// Passed on in the report. No step depends on them.
    pub remarks: Remarks,
    /// The application starts, runs or stops, so it may use the volume.
    pub running: bool,
    /// The time, for messages only.
    pub now: UnixTime,
}

/// An action on the log, the volume or the engine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Step {
    /// Propose this. Call [`Replica::accepted`] only if this very entry was applied and not refused.
    Propose(Proposal),
    /// Create the volume if there is none, and attach it as a secondary that refuses its peer.
    Attach,
    /// Accept the peer, or connect to it. Do not wait for it.
    Connect,
    /// Refuse the peer without telling it, so that a primary there freezes.
    Disconnect,
    /// Store [`EngineState::ahead`] durably.
    MarkAhead(bool),
    /// Become a primary that writes without its peer.
    Promote {
        /// Although the volume is incomplete, or blank. A blank one first gets the files of the replicated directories.
        force: bool,
    },
    /// Let a frozen primary continue without its peer. Do nothing if it is not frozen any more.
    Resume,
    /// Mount the volume.
    Mount,
    /// Unmount, and stop the engine.
    Demote,
    /// Free a primary without acknowledging what waits: disconnect, detach the disk, and only then resume, unmount and stop.
    Abort,
    /// Disconnect as in [`Step::Disconnect`], and stop the engine.
    Detach,
    /// Keep the detached volume under another name, so that the next [`Step::Attach`] creates a new one.
    SetAside,
}

/// What the application must do.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Application {
    /// It may start or continue.
    Run,
    /// It must not start, and is stopped by its scripts if it runs.
    Stop,
    /// It is killed before the step, without scripts and without waiting, because its I/O does not return.
    Kill,
}

/// Why a server is neither a primary nor a secondary.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Wait {
    /// The ledger is not known.
    Quorum,
    /// A primary has yet to be chosen, and the peer has not reported.
    Peer,
    /// Both servers have files, and an operator must choose the first primary.
    FirstChoice,
    /// Neither volume is known to have everything, and an operator must choose.
    Doubt,
    /// The peer has newer data, and is not connected.
    Outdated,
    /// The engine refuses the peer's history.
    Diverged,
    /// This server's disk has failed.
    DiskFailed,
    /// The only fresh volume was on this server, and is missing or damaged.
    VolumeLost,
    /// This server's volume may be an old copy, and the peer has no fresh one to replace it.
    Suspect,
}

/// The output of a decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub struct Decision {
    /// What to do now; `None` until something changes.
    pub step: Option<Step>,
    /// What the application must do. Decisions continue while its scripts run, because the engine may freeze under them.
    pub application: Application,
    /// What the server waits for.
    pub wait: Option<Wait>,
}

/// The memory of one server between two decisions. It must not outlive the daemon or its membership.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Replica {
    /// The generation that an accepted [`Entry::Alone`] has ended. It permits one promotion or one resume.
    permission: Option<MirrorGeneration>,
}

impl Replica {
    /// The log has applied `proposal`, and it was not void.
    pub fn accepted(&mut self, proposal: Proposal) {
        if matches!(proposal.entry, Entry::Alone(..)) {
            self.permission = Some(proposal.generation);
        }
    }

    /// The generation that the unused permission was asked in.
    #[must_use]
    pub fn permission(&self) -> Option<MirrorGeneration> {
        self.permission
    }

    /// Decides the next step.
    pub fn decide(&mut self, seen: &Observation) -> Decision {
        let has_caught_up = |ledger: &Ledger| self.permission != Some(ledger.generation);
        let Some(ledger) = seen.ledger.filter(has_caught_up) else { return seen.without_ledger() };
        let Some(volume) = seen.engine.volume else {
            return idle((seen.wish != Wish::Stop).then_some(Step::Attach));
        };
        let decision =
            Case { seen, engine: seen.engine, ledger, volume, permitted: self.permission.is_some() }.decide();
        // A permission is used at once or dropped, because it would still be there after the peer has become fresh again.
        let used = matches!(decision.step, Some(Step::Promote { .. } | Step::Resume));
        if decision.step != Some(Step::MarkAhead(true)) && (used || !planted!(KeepPermission)) {
            self.permission = None;
        }
        decision
    }
}

const fn idle(step: Option<Step>) -> Decision {
    Decision { step, application: Application::Stop, wait: None }
}

impl Observation {
    fn without_ledger(&self) -> Decision {
        match (self.wish, self.engine.role) {
            (Wish::Stop, EngineRole::Primary) if self.ledger.is_none() => self.release(),
            (Wish::Stop, EngineRole::Secondary) => idle(Some(Step::Detach)),
            (Wish::Stop, EngineRole::Down) => idle(None),
            (Wish::Stop | Wish::Standby | Wish::Run, _) => {
                self.hold(None, self.ledger.is_none().then_some(Wait::Quorum))
            }
        }
    }

    /// Starts nothing, but lets a running application continue.
    fn hold(&self, step: Option<Step>, wait: Option<Wait>) -> Decision {
        let continues = self.running && self.engine.mounted && self.wish == Wish::Run;
        Decision { step, application: if continues { Application::Run } else { Application::Stop }, wait }
    }

    /// Stops being the primary.
    fn release(&self) -> Decision {
        if self.is_stuck() {
            return Decision { step: Some(Step::Abort), application: Application::Kill, wait: None };
        }
        idle((!self.running).then_some(Step::Demote))
    }

    /// Whether a primary completes no write. One whose disk has failed may still write to its peer's.
    fn is_stuck(&self) -> bool {
        self.engine.frozen || (self.engine.data == Data::Failed && !self.is_connected())
    }

    fn is_connected(&self) -> bool {
        matches!(self.engine.connection, Connection::Syncing | Connection::InSync)
    }
}

/// An observation with a ledger and a volume.
struct Case<'a> {
    seen: &'a Observation,
    engine: EngineState,
    ledger: Ledger,
    volume: VolumeId,
    permitted: bool,
}

impl Case<'_> {
    fn decide(&self) -> Decision {
        let record = self.ledger.trusted();
        let stops = self.seen.wish == Wish::Stop;
        let seems_promoted = self.ledger.reports[self.seen.side].is_some_and(|report| report.promoted);
        let discarded = record.is_some_and(|record| record.discarded == Some(self.volume));
        match (self.engine.role, record) {
            // A successor waits for this report.
            (EngineRole::Down, _) if stops || seems_promoted => idle(self.report()),
            (EngineRole::Down, _) if discarded => idle(Some(Step::SetAside)),
            (EngineRole::Down, _) => idle(Some(Step::Attach)),
            (EngineRole::Secondary, _) if stops || discarded => idle(Some(Step::Detach)),
            (EngineRole::Secondary, Some(record)) if self.should_promote(&record) => {
                idle(Some(self.promote()))
            }
            (EngineRole::Secondary, Some(record)) => self.follow(&record),
            (EngineRole::Primary, Some(record)) if self.is_primary(&record) => self.lead(&record),
            (EngineRole::Primary, Some(_)) => self.seen.release(),
            (EngineRole::Primary, None) if stops || (self.seen.is_stuck() && !planted!(FrozenInDoubt)) => {
                self.seen.release()
            }
            (EngineRole::Primary | EngineRole::Secondary, None) => self.compare(),
        }
    }

    fn is_primary(&self, record: &Record) -> bool {
        // Until its peer takes over, a primary without a disk serves from that of the peer.
        let is_diskless = self.engine.data == Data::Failed && record.is_failed_primary(self.seen.side);
        is_diskless || (record.primary == self.seen.side && record.has(self.seen.side, self.volume))
    }

    fn should_promote(&self, record: &Record) -> bool {
        let usable = match self.engine.data {
            Data::Complete => true,
            Data::Blank | Data::Incomplete => {
                record.declared == Some(self.engine.data) || planted!(AloneUnable)
            }
            Data::Failed => false,
        };
        let is_due = match record.handover {
            None => record.primary == self.seen.side,
            Some(reason) => {
                let released = self.ledger.reports[record.primary].is_none_or(|report| !report.promoted);
                record.primary != self.seen.side
                    && self.seen.wish == Wish::Run
                    && (released || reason == Reason::Lost)
            }
        };
        let is_fresh = record.has(self.seen.side, self.volume);
        usable
            && if is_fresh {
                is_due
            } else {
                planted!(AnybodyTakesOver) && self.engine.connection != Connection::InSync
            }
    }

    /// Refuses the peer before it asks, so that an old primary acknowledges nothing after the entry.
    fn promote(&self) -> Step {
        let promote = Step::Promote { force: self.engine.data != Data::Complete };
        if planted!(PromoteConnected) && self.engine.connection == Connection::InSync {
            return promote;
        }
        let refuse = self.disconnect().filter(|_| !planted!(PromoteBeforeRefusing));
        refuse
            .or_else(|| self.report().filter(|_| !self.permitted))
            .or_else(|| self.go_alone())
            .unwrap_or(promote)
    }

    /// What must still happen before this server writes without its peer. It asks every time, even if the record names no
    /// other fresh volume, because that voids an [`Entry::Fresh`] that is still on its way.
    fn go_alone(&self) -> Option<Step> {
        let looks_alone =
            planted!(LookInsteadOfAsk) && self.ledger.record.is_some_and(|record| !record.is_redundant());
        if self.permitted || looks_alone {
            (!self.engine.ahead).then_some(Step::MarkAhead(true))
        } else {
            Some(self.propose(self.seen.side, Entry::Alone(self.volume, self.seen.now)))
        }
    }

    fn lead(&self, record: &Record) -> Decision {
        let failed = self.engine.data == Data::Failed;
        if failed && self.seen.is_stuck() {
            // The log must hear of it first, because a disk with a few bad sectors looks complete again after the abort. During
            // a stop, an interrupted abort may have failed a healthy disk.
            let report = self.report().filter(|_| self.seen.wish != Wish::Stop);
            return report.map_or_else(|| self.seen.release(), |report| self.seen.hold(Some(report), None));
        }
        // A primary that was taken for lost continues, because the leader is about to withdraw that handover.
        let leaves =
            self.seen.wish == Wish::Stop || record.handover.is_some_and(|reason| reason != Reason::Lost);
        let step = if self.engine.frozen {
            self.go_alone().or(Some(Step::Resume))
        } else if leaves {
            self.seen.release().step.or_else(|| self.report())
        } else if failed {
            self.report()
        } else {
            self.drop_failed_peer(record).or_else(|| self.report()).or_else(|| self.replicate(record))
        };
        let runs = !leaves && self.engine.mounted && self.seen.wish == Wish::Run;
        Decision { step, application: if runs { Application::Run } else { Application::Stop }, wait: None }
    }

    /// An engine need not freeze when only the peer's disk fails.
    fn drop_failed_peer(&self, record: &Record) -> Option<Step> {
        let counts_on_peer = record.is_redundant() || !self.engine.ahead;
        self.go_alone().filter(|_| counts_on_peer && self.engine.connection != Connection::InSync)
    }

    /// Mounts the volume, and brings the peer up to date.
    fn replicate(&self, record: &Record) -> Option<Step> {
        if !self.engine.mounted && self.seen.wish == Wish::Run {
            return Some(Step::Mount);
        }
        match self.engine.connection {
            Connection::Off | Connection::Diverged => Some(Step::Connect),
            Connection::Syncing if planted!(FreshTooEarly) => self.declare_fresh(record),
            Connection::Waiting | Connection::Syncing => None,
            Connection::InSync if self.engine.ahead => Some(Step::MarkAhead(false)),
            Connection::InSync => self.declare_fresh(record),
        }
    }

    /// The engine does not say which volume it is in sync with. A new volume is complete only after it was.
    fn declare_fresh(&self, record: &Record) -> Option<Step> {
        let peer = self.seen.side.peer();
        let volume = self.ledger.reports[peer].filter(|report| report.data == Data::Complete)?.volume;
        (!record.has(peer, volume) && record.discarded != Some(volume))
            .then(|| self.propose(peer, Entry::Fresh(volume)))
    }

    fn follow(&self, record: &Record) -> Decision {
        let is_named = record.primary == self.seen.side;
        let wait = if self.engine.data == Data::Failed {
            Some(Wait::DiskFailed)
        } else if self.engine.connection == Connection::Diverged {
            Some(Wait::Diverged)
        } else if is_named && record.fresh[self.seen.side.peer()].is_none() {
            Some(Wait::VolumeLost)
        } else if record.declared.is_none() && self.ledger.has_only_damaged_copies() {
            Some(Wait::Doubt)
        } else {
            (!record.has(self.seen.side, self.volume) && !self.seen.is_connected()).then_some(Wait::Outdated)
        };
        // A volume that is ahead is never overwritten, whatever the record says.
        let link = if self.engine.ahead || self.engine.data == Data::Failed {
            self.disconnect()
        } else {
            (self.engine.connection == Connection::Off && !is_named).then_some(Step::Connect)
        };
        Decision { wait, ..idle(self.report().or(link)) }
    }

    /// Chooses a primary from both reports. Of two equal volumes it takes the preferred one, or else the last primary's.
    fn compare(&self) -> Decision {
        let first = self.seen.prefer.or(self.ledger.record.map(|record| record.primary)).unwrap_or(Side::A);
        let chosen = [first, first.peer()].into_iter().find(|side| self.ledger.has_everything(*side));
        let entry = if self.engine.data == Data::Blank {
            Entry::First(self.volume)
        } else {
            Entry::Found(self.volume)
        };
        let claim = (chosen == Some(self.seen.side)).then(|| self.propose(self.seen.side, entry));
        self.seen.hold(self.report().or(claim), self.ledger.undecided())
    }

    fn disconnect(&self) -> Option<Step> {
        (self.engine.connection != Connection::Off).then_some(Step::Disconnect)
    }

    /// Reports this server's state, if it has changed.
    fn report(&self) -> Option<Step> {
        let known = self.ledger.reports[self.seen.side];
        let (willing, remarks) = (self.seen.wish == Wish::Run, self.seen.remarks);
        let report = match self.engine.role {
            EngineRole::Down => Report {
                promoted: false,
                willing: willing && known?.willing,
                comparable: false,
                remarks,
                ..known?
            },
            EngineRole::Secondary | EngineRole::Primary => Report {
                volume: self.volume,
                data: self.engine.data,
                ahead: self.engine.ahead,
                diverged: self.engine.role == EngineRole::Secondary
                    && self.engine.connection == Connection::Diverged,
                has_files: self.engine.has_files && self.engine.data == Data::Blank,
                promoted: self.engine.role == EngineRole::Primary,
                willing,
                comparable: self.ledger.trusted().is_none(),
                remarks,
            },
        };
        (known != Some(report)).then(|| self.propose(self.seen.side, Entry::Report(report)))
    }

    fn propose(&self, side: Side, entry: Entry) -> Step {
        Step::Propose(self.ledger.proposal(side, entry))
    }
}

impl Ledger {
    /// Why no primary can be chosen; `None` if there is one, or will be in a moment.
    #[must_use]
    pub fn undecided(&self) -> Option<Wait> {
        if self.trusted().is_some() || Side::BOTH.into_iter().any(|side| self.has_everything(side)) {
            return None;
        }
        Some(match self.comparable() {
            None => Wait::Peer,
            Some(_) if self.is_unused() => Wait::FirstChoice,
            Some(_) => Wait::Doubt,
        })
    }
}
