//! The timing profiles, and how long to wait for a lease to expire.

use crate::model::Profile;
use crate::time::Span;

/// ρ in percent: by how much the rate of a node's clock may differ from real time.
pub const RATE_ERROR_PERCENT: u64 = 10;
/// ε: scheduling and rounding that the rate error does not cover.
pub const EPSILON: Span = Span::millis(5);
/// Missed renewals after which a node counts as unreachable.
pub const SILENT_RENEWALS: u64 = 3;
/// See [`Timing::beat`].
const BEAT_MIN: Span = Span::millis(25);

/// Timing of a profile (docs/protocol.md).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Timing {
    /// Between two renewals.
    pub renewal: Span,
    /// L, length of a lease.
    pub lease: Span,
    /// Shortest election timeout of Raft.
    pub election_min: Span,
    /// Longest election timeout of Raft.
    pub election_max: Span,
}

impl Timing {
    /// The numbers of `profile`.
    #[must_use]
    pub const fn of(profile: Profile) -> Self {
        let (renewal, lease, election_min, election_max) = match profile {
            Profile::Instant => (5, 18, 75, 150),
            Profile::Fast => (25, 100, 75, 150),
            Profile::Standard => (100, 500, 300, 600),
            Profile::Virtual => (250, 2_000, 1_000, 2_000),
        };
        Self {
            renewal: Span::millis(renewal),
            lease: Span::millis(lease),
            election_min: Span::millis(election_min),
            election_max: Span::millis(election_max),
        }
    }

    /// What everything except leases counts as one renewal: heartbeats, probes, damping and the tie-break. These wait for disks,
    /// routers or ordinary threads, so they do not follow a shorter renewal than that of the profile `fast`.
    #[must_use]
    pub const fn beat(&self) -> Span {
        if self.renewal.0 < BEAT_MIN.0 { BEAT_MIN } else { self.renewal }
    }

    /// The time without a renewal after which a node counts as unreachable.
    #[must_use]
    pub const fn silence(&self) -> Span {
        Span(self.renewal.0 * SILENT_RENEWALS)
    }
}

/// W(L) = ⌈L·(100+ρ)/(100−ρ)⌉ + ε, rounded up to a millisecond. When W has passed on the fastest clock since a grant, a
/// lease of length `lease` has expired on the slowest.
#[must_use]
pub fn wait(lease: Span) -> Span {
    if planted!(WaitEqualsLease) {
        return lease;
    }
    let stretched = u128::from(lease.0) * u128::from(100 + RATE_ERROR_PERCENT);
    let ms = stretched.div_ceil(u128::from(100 - RATE_ERROR_PERCENT) * 1_000_000);
    Span::millis(u64::try_from(ms).expect("leases are seconds, not centuries")) + EPSILON
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_of_each_profile_is_the_documented_one() {
        let waits = [Profile::Instant, Profile::Fast, Profile::Standard, Profile::Virtual]
            .map(|p| wait(Timing::of(p).lease).as_millis());
        assert_eq!(waits, [27, 128, 617, 2_450]);
    }

    #[test]
    fn a_lease_on_the_slowest_clock_ends_before_its_wait_on_the_fastest() {
        for lease_ms in 1..5_000 {
            let lease = Span::millis(lease_ms);
            // Real time: the holder's clock runs at 0.9, the counter's at 1.1.
            let lease_real = u128::from(lease.0) * 100 * 110;
            let wait_real = u128::from(wait(lease).0) * 100 * 90;
            assert!(wait_real >= lease_real, "{lease_ms} ms");
        }
    }

    #[test]
    fn a_lease_outlives_three_lost_renewals_in_every_profile() {
        for profile in [Profile::Instant, Profile::Fast, Profile::Standard, Profile::Virtual] {
            let timing = Timing::of(profile);
            assert!(timing.lease > timing.silence(), "{profile:?}");
            assert!(timing.election_min < timing.election_max, "{profile:?}");
        }
    }
}
