//! Deliberate protocol bugs, enabled one at a time to show that the tests detect them. Compiled only with the feature
//! `planted`.

use core::cell::Cell;

/// One broken rule.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Bug {
    /// The holder counts its lease from the answer instead of from its own send (L3).
    LeaseFromAnswer,
    /// The elector learns of a fence only when its entry is committed (L2). Planted by the shell.
    FenceOnlyCommitted,
    /// A restarted elector believes that no lease is out (L1).
    NoGrantReset,
    /// The elector answers a renewal on the check it made for the renewal before (L1).
    CheckApartFromStamp,
    /// The holder takes answers to another run's renewals (L1).
    NoIncarnation,
    /// The leader activates without evidence (L4).
    ActivateWithoutWaiting,
    /// An elector reports expiry for any fence of the node instead of for exactly the entry asked for (L4).
    EvidenceByEpoch,
    /// W(L) = L: clock rates are taken to be equal (L3).
    WaitEqualsLease,
    /// Epoch entries apply whatever epoch they were made for.
    NoBaseCheck,
    /// In Move the new owner takes frames from anyone as bounced. Planted by the shell.
    AcceptFromAnyone,
    /// An epoch is reported before the filter works with it. Planted by the shell.
    ReportBeforeFlip,
    /// A restarted daemon publishes below the pinned epoch. Planted by the shell.
    LowerEpochAfterRestart,
    /// A restarted elector believes that no longer lease of a planned restart is out (L8).
    RestartForgotten,
    /// A restarted elector takes an open restart for forgotten because a later Begin, which was refused, is in its log
    /// (L8).
    RefusedRestart,
    /// A restarted elector grants longer leases by a state that is older than what it told before (L8).
    LongerBeforeSettled,
    /// The longer leases of a restart count as over though a node that lags may hold one (L8).
    ForgottenByLaggard,
    /// The electors change from Joint to Final without a Seal (L7).
    JointWithoutSeal,
    /// A node that has lost its peer claims the lock however long ago the last round trip was (docs/protocol.md).
    LateClaim,
    /// Possession of the lock is counted from the receipt of answers (docs/protocol.md).
    PossessionByReceipt,
    /// A lock that was lost is claimed again (docs/protocol.md).
    ClaimAgain,
    /// The first answer decides (docs/protocol.md).
    NoHold,
    /// It does not matter whether answers stop (docs/protocol.md).
    GapIgnored,
    /// A node that has claimed the lock still answers Raft's requests (ADR 22). Planted by the shell.
    NoMute,
    /// It still counts its peer's answers. Planted by the shell.
    CountInTieBreak,
    /// Voters and electors are taken from committed entries only. Planted by the shell.
    EligibleByCommitted,
    /// A survivor acts before its decision is durable. Planted by the shell.
    ActBeforeRecord,
    /// The peer is answered again while a decision that was lost is still on the disk.
    AnswerBeforeWithdrawn,
    /// A node takes what is of another generation than its own.
    OldGeneration,
    /// A survivor, the only elector, opens what its peer had without waiting for its lease to run out. Planted by
    /// the shell.
    OpenAtOnce,
    /// A primary that loses its peer does not freeze. Planted by the shell.
    GoOnUnasked,
    /// A void `Alone` counts as a permission. Planted by the shell.
    VoidIsYes,
    /// A frozen primary is resumed before its disk is detached. Planted by the shell.
    ResumeBeforeDetach,
    /// A volume that is not fresh may take over.
    AnybodyTakesOver,
    /// A primary does not ask for `Alone` if its record names no other fresh volume.
    LookInsteadOfAsk,
    /// Entries of a mirror apply whatever generation they were made for.
    NoGeneration,
    /// `Fresh` names a generation that was read after the engine was observed. Planted by the shell.
    ReadAfterAsking,
    /// An unused permission stays valid.
    KeepPermission,
    /// A secondary may be the source of a resynchronization. Planted by the shell.
    AnybodyCopies,
    /// `Fresh` is proposed during the resynchronization.
    FreshTooEarly,
    /// A secondary tells the primary that it leaves, which then does not freeze. Planted by the shell.
    PlainDisconnect,
    /// The record names members, whose ids change at a rejoin, instead of volumes. Planted by the shell.
    NamesMembers,
    /// The record names servers instead of volumes.
    NamesServers,
    /// The record is trusted after a recovery.
    NoDoubt,
    /// A frozen primary stays frozen while the record is in doubt.
    FrozenInDoubt,
    /// A permission outlives the log that granted it. Planted by the shell.
    KeepOverJoin,
    /// The engine forgets in a crash which writes were under way. Planted by the shell.
    NoActivityLog,
    /// A resynchronization copies only the blocks that the source has changed. Planted by the shell.
    OneBitmap,
    /// A secondary is promoted while it still accepts the old primary.
    PromoteBeforeRefusing,
    /// A secondary that is in sync is promoted without `Alone`.
    PromoteConnected,
    /// An incomplete volume may take over.
    AloneUnable,
    /// The mark that a volume is ahead does not survive a power loss. Planted by the shell.
    NoMark,
    /// A primary stays fresh after its disk has failed.
    TrustRepaired,
    /// A secondary confirms a write that is only in the cache of its disk. Planted by the shell.
    CachedOnSecondary,
    /// The servers of a standby module share its clients (S1).
    StandbyShares,
    /// The chosen server may claim a lock that is held (S2).
    ClaimOfHeldLock,
    /// The chosen server runs `start_prim` before it has the lock (S2).
    StartsUnclaimed,
    /// The holder ignores `stop_after` (S3).
    RunsWithoutLease,
    /// A fenced holder continues for as long as it has a lease (S3).
    FenceIgnored,
    /// The leader evicts a holder as soon as its lease has expired (S4).
    EvictAtOnce,
}

impl Bug {
    /// Every bug of leases and changes, for the test that plants them in turn.
    pub const ALL: [Self; 17] = [
        Self::LeaseFromAnswer,
        Self::FenceOnlyCommitted,
        Self::NoGrantReset,
        Self::CheckApartFromStamp,
        Self::NoIncarnation,
        Self::ActivateWithoutWaiting,
        Self::EvidenceByEpoch,
        Self::WaitEqualsLease,
        Self::NoBaseCheck,
        Self::AcceptFromAnyone,
        Self::ReportBeforeFlip,
        Self::LowerEpochAfterRestart,
        Self::RestartForgotten,
        Self::RefusedRestart,
        Self::LongerBeforeSettled,
        Self::ForgottenByLaggard,
        Self::JointWithoutSeal,
    ];

    /// The bugs of [`crate::tiebreak::decide`] that show with two nodes, a router and one answer in flight.
    pub const DECIDER: [Self; 4] = [Self::LateClaim, Self::ClaimAgain, Self::NoHold, Self::GapIgnored];

    /// The bugs of [`crate::mirror`] and of the engines that it drives.
    pub const MIRROR: [Self; 24] = [
        Self::GoOnUnasked,
        Self::VoidIsYes,
        Self::ResumeBeforeDetach,
        Self::AnybodyTakesOver,
        Self::LookInsteadOfAsk,
        Self::NoGeneration,
        Self::ReadAfterAsking,
        Self::KeepPermission,
        Self::AnybodyCopies,
        Self::FreshTooEarly,
        Self::PlainDisconnect,
        Self::NamesMembers,
        Self::NamesServers,
        Self::NoDoubt,
        Self::FrozenInDoubt,
        Self::KeepOverJoin,
        Self::NoActivityLog,
        Self::OneBitmap,
        Self::PromoteBeforeRefusing,
        Self::PromoteConnected,
        Self::AloneUnable,
        Self::NoMark,
        Self::TrustRepaired,
        Self::CachedOnSecondary,
    ];

    /// The bugs of [`crate::standby`].
    pub const STANDBY: [Self; 6] = [
        Self::StandbyShares,
        Self::ClaimOfHeldLock,
        Self::StartsUnclaimed,
        Self::RunsWithoutLease,
        Self::FenceIgnored,
        Self::EvictAtOnce,
    ];

    /// The takeover bugs, which the model of two voters with a log detects.
    pub const ALONE: [Self; 7] = [
        Self::NoMute,
        Self::CountInTieBreak,
        Self::EligibleByCommitted,
        Self::ActBeforeRecord,
        Self::AnswerBeforeWithdrawn,
        Self::OldGeneration,
        Self::OpenAtOnce,
    ];
}

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Plants `bug` in every machine that runs on this thread, or none.
pub fn plant(bug: Option<Bug>) {
    PLANTED.set(bug);
}

/// Whether `bug` is planted on this thread.
#[must_use]
pub fn is_planted(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}
