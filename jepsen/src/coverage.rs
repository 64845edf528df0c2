//! Records the situations that a run has reached, so that untested ones are visible.

use core::fmt;
use std::collections::BTreeMap;
use std::ops::AddAssign;

/// A situation that the protocol must survive.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Situation {
    /// A daemon that owned buckets was paused until after its lease expired.
    OwnerPausedPastLease,
    /// A leader was elected while another node held a lease.
    LeaderChangeWithLease,
    /// Filters worked with epochs that are two or more apart.
    TwoEpochsInFlight,
    /// Two nodes believed to lead.
    MinorityLeader,
    /// An elector restarted from an older state while leases that it had granted were out.
    ElectorRestartedWithOldMemory,
    /// A node renewed with an epoch below its fence.
    RenewedBeforeApplied,
    /// A restarted daemon came to an epoch below the one its filter worked with.
    ReplayedBelowPins,
    /// A machine came back without its pins.
    Rebooted,
    /// A Move was cut from a log before it was committed.
    MoveTruncated,
    /// Evidence was the node's own report.
    Released,
    /// Evidence was the electors' reports.
    Expired,
    /// A Move on top of a Move.
    ClosedMove,
    /// A planned change went through all its steps.
    Settled,
    /// The electors changed.
    ElectorsChanged,
    /// A step met another epoch than the one it was made for.
    StaleStep,
    /// An elector was asked for an entry that it did not hold.
    NotFenced,
    /// A flip was still being waited for when its daemon died.
    DiedBeforeGrace,
    /// An answer came to a later run of the daemon.
    AnswerToOlderRun,
    /// A daemon was restarted while its filter went by a longer lease.
    RestartedUnderLongerLease,
    /// A leader handed over.
    Transferred,
    /// Connection attempts reached a node whose lease had expired.
    ClosedUnderLoad,
    /// The leader was paused, killed or isolated until after its lease expired.
    LeaderFailed,
    /// The packet observer saw a client change its node while a fault was active.
    FailedOver,
    /// A connection stayed intact across a fault of another node.
    ConnectionSurvived,
    /// A change was acknowledged while a fault was active.
    ChangedDuringFault,
    /// A change was refused because another client was faster.
    ChangeConflicted,
    /// A client did not learn the outcome of its change.
    OutcomeUnknown,
    /// The application of a standby module started on another server.
    StandbyTookOver,
    /// Clients failed over between two servers with a witness.
    FailedOverWithWitness,
    /// Clients failed over between two servers with a tie-break.
    FailedOverByTieBreak,
    /// Clients of an IPv6 address failed over.
    FailedOverIpv6,
    /// Clients of a routed address failed over.
    FailedOverRouted,
    /// A datagram was answered while another node had no lease.
    DatagramDuringFailure,
    /// A node was upgraded or downgraded.
    SwitchedVersion,
}

impl Situation {
    /// What the simulation must reach.
    pub const SIMULATED: [Self; 20] = [
        Self::OwnerPausedPastLease,
        Self::LeaderChangeWithLease,
        Self::TwoEpochsInFlight,
        Self::MinorityLeader,
        Self::ElectorRestartedWithOldMemory,
        Self::RenewedBeforeApplied,
        Self::ReplayedBelowPins,
        Self::Rebooted,
        Self::MoveTruncated,
        Self::Released,
        Self::Expired,
        Self::ClosedMove,
        Self::Settled,
        Self::ElectorsChanged,
        Self::StaleStep,
        Self::NotFenced,
        Self::DiedBeforeGrace,
        Self::AnswerToOlderRun,
        Self::RestartedUnderLongerLease,
        Self::Transferred,
    ];

    /// What runs on real farms must reach. All of these are visible from outside the daemon.
    pub const REAL: [Self; 16] = [
        Self::OwnerPausedPastLease,
        Self::Rebooted,
        Self::ClosedUnderLoad,
        Self::LeaderFailed,
        Self::FailedOver,
        Self::ConnectionSurvived,
        Self::ChangedDuringFault,
        Self::ChangeConflicted,
        Self::OutcomeUnknown,
        Self::StandbyTookOver,
        Self::FailedOverWithWitness,
        Self::FailedOverByTieBreak,
        Self::FailedOverIpv6,
        Self::FailedOverRouted,
        Self::DatagramDuringFailure,
        Self::SwitchedVersion,
    ];
}

/// How often each was met.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Coverage(BTreeMap<Situation, u64>);

impl Coverage {
    /// It was met once more.
    pub fn met(&mut self, situation: Situation) {
        *self.0.entry(situation).or_default() += 1;
    }

    /// How often it was met.
    #[must_use]
    pub fn count(&self, situation: Situation) -> u64 {
        self.0.get(&situation).copied().unwrap_or(0)
    }

    /// Those of `required` that were never met.
    #[must_use]
    pub fn missing(&self, required: &[Situation]) -> Vec<Situation> {
        required.iter().copied().filter(|s| self.count(*s) == 0).collect()
    }
}

impl AddAssign<&Coverage> for Coverage {
    fn add_assign(&mut self, other: &Coverage) {
        for (situation, count) in &other.0 {
            *self.0.entry(*situation).or_default() += count;
        }
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(situation, count)| writeln!(f, "{count:>12}  {situation:?}"))
    }
}
