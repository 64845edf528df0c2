//! The record of a mirror, and the entries that change it.

use super::{Data, MirrorGeneration, Proposal, Remarks, Side, VolumeId};
use crate::time::UnixTime;

/// What is agreed about the two volumes of a mirror.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Ledger {
    /// Entries that were made for another generation are void.
    pub generation: MirrorGeneration,
    /// `None` until the first primary is chosen.
    pub record: Option<Record>,
    /// The latest report of each server.
    pub reports: [Option<Report>; 2],
}

/// Which server may write, and which volumes have every acknowledged write.
///
/// ```text
///            First              Fresh
///  no record ─────▶ one fresh ─────────▶ both fresh
///                    ▲  │  ▲─────────────── │  Alone, for either one
///       Found, Force │  ▼                   │
///                    in doubt ◀─────────────┘  recover, restore, start alone
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Record {
    /// The server that may write.
    pub primary: Side,
    /// Why it became the primary.
    pub reason: Reason,
    /// The volumes that have every acknowledged write. The primary's is among them, unless its disk has failed.
    pub fresh: [Option<VolumeId>; 2],
    /// When the secondary stopped being fresh; `None` if it is fresh, or has not been since the primary was chosen.
    pub alone_since: Option<UnixTime>,
    /// The log may have lost entries, so the other fields may be wrong.
    pub doubt: bool,
    /// The secondary should take over, and why.
    pub handover: Option<Reason>,
    /// The content with which the primary was chosen or forced. It may be promoted once with that, even if it is not complete.
    pub declared: Option<Data>,
    /// A volume of the secondary whose history an operator has rejected.
    pub discarded: Option<VolumeId>,
    /// Returns to the preferred primary since it was last stable.
    pub failbacks: u8,
}

/// Why a server becomes the primary.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Reason {
    /// It provides the initial data.
    First,
    /// The comparison of both volumes chose it.
    Found,
    /// An operator chose it, and accepted the loss of data.
    Forced,
    /// An operator asked for a swap.
    Swap,
    /// It is the preferred primary.
    Preferred,
    /// The primary is in maintenance, shuts down or leaves.
    Drained,
    /// The primary cannot run the application: it is stopped or blocked, or has reached its restart limit.
    Stopped,
    /// The primary's disk has failed.
    DiskFailed,
    /// Clients cannot reach the primary.
    Unreached,
    /// The primary does not respond. Only then does the secondary not wait for it to release the volume.
    Lost,
}

/// What a server says about itself.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent observations")]
pub struct Report {
    /// Its volume.
    pub volume: VolumeId,
    /// The volume's content.
    pub data: Data,
    /// The volume may have acknowledged writes that the peer lacks.
    pub ahead: bool,
    /// Its engine refuses the history of the primary.
    pub diverged: bool,
    /// The volume is blank, and the replicated directories are not empty.
    pub has_files: bool,
    /// Its engine is a primary.
    pub promoted: bool,
    /// It would run the application.
    pub willing: bool,
    /// It knows that a primary has yet to be chosen, so its volume cannot get ahead after this report.
    pub comparable: bool,
    /// What it says about the application.
    pub remarks: Remarks,
}

/// A change of the ledger, about the server [`Proposal::side`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Entry {
    /// Its state has changed.
    Report(Report),
    /// It becomes the first primary.
    First(VolumeId),
    /// It asks for permission to write without its peer: it has lost the peer, starts, or takes over.
    Alone(VolumeId, UnixTime),
    /// The primary has brought its volume up to date.
    Fresh(VolumeId),
    /// The comparison of both volumes chose it, which ends the doubt.
    Found(VolumeId),
    /// An operator makes it the primary, whatever its volume lacks.
    Force(VolumeId),
    /// It should take over; with `None`, not any more.
    Handover(Option<Reason>),
    /// It is the preferred primary, and has served for long enough to forget earlier failbacks.
    Stable,
}

/// An entry changed nothing, because the ledger has changed since it was made.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Void;

impl Record {
    fn new(primary: Side, volume: VolumeId, reason: Reason) -> Self {
        Self {
            primary,
            reason,
            fresh: Side::BOTH.map(|side| (side == primary).then_some(volume)),
            alone_since: None,
            doubt: false,
            handover: None,
            declared: None,
            discarded: None,
            failbacks: 0,
        }
    }

    /// Whether `volume` on `side` has every acknowledged write.
    #[must_use]
    pub fn has(&self, side: Side, volume: VolumeId) -> bool {
        !self.doubt && self.fresh[side].is_some_and(|fresh| fresh == volume || planted!(NamesServers))
    }

    /// Whether both volumes are fresh.
    #[must_use]
    pub fn is_redundant(&self) -> bool {
        !self.doubt && self.fresh.iter().all(Option::is_some)
    }

    /// Whether `side` is a primary that is not fresh, because its disk has failed.
    pub(super) fn is_failed_primary(&self, side: Side) -> bool {
        self.primary == side && self.fresh[side].is_none()
    }

    fn alone(self, side: Side, volume: VolumeId, at: UnixTime) -> Self {
        let takes_over = side != self.primary;
        // An entry may arrive after its handover was withdrawn.
        let reason = if takes_over { self.handover.unwrap_or(Reason::Lost) } else { self.reason };
        Self {
            alone_since: if self.is_redundant() || takes_over { Some(at) } else { self.alone_since },
            declared: self.declared,
            discarded: self.discarded,
            failbacks: self.failbacks.saturating_add((takes_over && reason == Reason::Preferred).into()),
            ..Self::new(side, volume, reason)
        }
    }
}

impl Ledger {
    /// The record, unless there is none or it is in doubt.
    #[must_use]
    pub fn trusted(&self) -> Option<Record> {
        self.record.filter(|record| !record.doubt)
    }

    /// Whether the volume that `side` last reported has every acknowledged write.
    #[must_use]
    pub fn is_fresh(&self, side: Side) -> bool {
        let both = self.record.zip(self.reports[side]);
        both.is_some_and(|(record, report)| record.has(side, report.volume) && report.data != Data::Failed)
    }

    /// Whether that volume is also complete, so that it can be promoted.
    pub(super) fn is_usable(&self, side: Side) -> bool {
        self.is_fresh(side) && self.has_reported(side, Data::Complete)
    }

    /// Whether `data` is the content that `side` last reported.
    pub(super) fn has_reported(&self, side: Side, data: Data) -> bool {
        self.reports[side].is_some_and(|report| report.data == data)
    }

    /// Whether both disks work, but neither has a usable volume.
    pub(super) fn has_only_damaged_copies(&self) -> bool {
        Side::BOTH.into_iter().all(|side| !self.is_usable(side) && !self.has_reported(side, Data::Failed))
    }

    /// Whether `side` is fresh, and its peer is not.
    pub(crate) fn is_only_fresh(&self, side: Side) -> bool {
        self.is_fresh(side) && !self.is_fresh(side.peer())
    }

    /// Whether no volume is known to have held data.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.record.is_none() && self.reports.iter().flatten().all(|report| report.data == Data::Blank)
    }

    /// The secondary, if by its last report it could take over.
    #[must_use]
    pub fn successor(&self) -> Option<Side> {
        let side = self.record?.primary.peer();
        (self.is_usable(side) && self.reports[side]?.willing).then_some(side)
    }

    /// Why the primary cannot run the application, by its last report.
    #[must_use]
    pub fn incapacity(&self) -> Option<Reason> {
        let primary = self.trusted()?.primary;
        let report = self.reports[primary]?;
        if !self.is_usable(primary) {
            return Some(Reason::DiskFailed);
        }
        (!report.willing).then_some(Reason::Stopped)
    }

    /// Both reports, if they can be compared.
    pub(super) fn comparable(&self) -> Option<[Report; 2]> {
        let [a, b] = self.reports.map(|report| report.filter(|report| report.comparable));
        Some([a?, b?])
    }

    /// Whether the reports prove that nothing is lost if `side` becomes the primary.
    pub(super) fn has_everything(&self, side: Side) -> bool {
        let has_failed = self.record.is_some_and(|record| record.is_failed_primary(side));
        self.comparable().filter(|_| !has_failed).is_some_and(|reports| {
            let (own, peer) = (reports[side], reports[side.peer()]);
            match (own.data, peer.data) {
                (Data::Blank, Data::Blank) => self.record.is_none() && !peer.has_files,
                (Data::Complete, Data::Complete | Data::Incomplete) => !peer.ahead && !peer.promoted,
                // The volume that the peer has lost may have been ahead.
                (Data::Complete, Data::Blank | Data::Failed)
                | (Data::Blank | Data::Incomplete | Data::Failed, _) => false,
            }
        })
    }

    /// `entry` about `side`, for this generation.
    #[must_use]
    pub fn proposal(&self, side: Side, entry: Entry) -> Proposal {
        Proposal { generation: self.generation, side, entry }
    }

    /// Applies an entry. If it chooses a primary, the generation becomes `next`.
    ///
    /// # Errors
    /// [`Void`].
    pub fn apply(&mut self, proposal: Proposal, next: MirrorGeneration) -> Result<(), Void> {
        let Proposal { generation, side, entry } = proposal;
        require(generation == self.generation || planted!(NoGeneration))?;
        match entry {
            Entry::Report(report) => self.report(side, report),
            Entry::First(volume) => {
                require(self.record.is_none())?;
                self.begin(
                    Record { declared: Some(Data::Blank), ..Record::new(side, volume, Reason::First) },
                    next,
                );
            }
            Entry::Alone(volume, at) => {
                let record = self.trusted().ok_or(Void)?;
                require(record.has(side, volume) || planted!(AnybodyTakesOver))?;
                self.begin(record.alone(side, volume, at), next);
            }
            Entry::Fresh(volume) => {
                let mut record = self.trusted().ok_or(Void)?;
                require(side != record.primary && record.discarded != Some(volume))?;
                record.fresh[side] = Some(volume);
                self.record = Some(Record { alone_since: None, declared: None, discarded: None, ..record });
            }
            Entry::Found(volume) => {
                require(self.trusted().is_none())?;
                self.begin(Record::new(side, volume, Reason::Found), next);
            }
            Entry::Force(volume) => {
                let loser = self.reports[side.peer()].filter(|report| report.data != Data::Blank);
                let discarded = loser.map(|report| report.volume);
                let declared = self.reports[side].map(|report| report.data);
                self.begin(Record { declared, discarded, ..Record::new(side, volume, Reason::Forced) }, next);
            }
            Entry::Handover(handover) => {
                require(handover.is_none() || self.successor() == Some(side))?;
                self.record.as_mut().ok_or(Void)?.handover = handover;
            }
            Entry::Stable => self.record.as_mut().ok_or(Void)?.failbacks = 0,
        }
        self.drop_failed_primary();
        Ok(())
    }

    /// A primary whose disk has failed may have written to its peer's alone. That disk cannot be trusted to remember it, and
    /// may look complete after a repair.
    fn drop_failed_primary(&mut self) {
        let Some(primary) = self.trusted().map(|record| record.primary) else { return };
        let is_dropped = self.has_reported(primary, Data::Failed)
            && self.is_usable(primary.peer())
            && !planted!(TrustRepaired);
        if let Some(record) = self.record.as_mut().filter(|_| is_dropped) {
            record.fresh[primary] = None;
        }
    }

    /// The log may have lost entries, or another line of it may exist.
    pub fn cast_doubt(&mut self, next: MirrorGeneration) {
        self.generation = next;
        self.record =
            self.record.map(|record| Record { doubt: !planted!(NoDoubt), handover: None, ..record });
        for report in self.reports.iter_mut().flatten() {
            report.comparable = false;
        }
    }

    /// Another server takes the place of the one on `side`.
    pub(crate) fn replace(&mut self, side: Side, next: MirrorGeneration) {
        self.generation = next;
        self.reports[side] = None;
        if let Some(record) = &mut self.record {
            (record.fresh[side], record.handover) = (None, None);
        }
    }

    fn begin(&mut self, record: Record, next: MirrorGeneration) {
        (self.record, self.generation) = (Some(record), next);
    }

    fn report(&mut self, side: Side, report: Report) {
        self.reports[side] = Some(report);
        let Some(record) = self.record.as_mut().filter(|record| !record.doubt) else { return };
        if side == record.primary && report.promoted {
            record.declared = None;
        }
        // The log did not know this volume when an operator chose the other one.
        if side != record.primary && report.ahead && !record.has(side, report.volume) {
            record.discarded = Some(report.volume);
        }
    }
}

fn require(condition: bool) -> Result<(), Void> {
    condition.then_some(()).ok_or(Void)
}
