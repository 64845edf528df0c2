//! How long Raft waits.

use std::time::Duration;

use farm_core::lease;
use farm_core::model::Profile;
use farm_core::time::Span;

/// Election and heartbeat times. openraft reads them once, at start: of its configuration only the switches for
/// ticks, heartbeats, elections and pre-votes can change while it runs. A new profile therefore takes effect for
/// elections when the daemon is started next; leases follow it at once (they are not Raft's).
/// Members with different times work together; the slowest voter sets the pace of a failover.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timing {
    /// A follower waits its leader's lease (`election_max`) plus a random time from here ...
    pub election_min: Duration,
    /// ... to here before it becomes a candidate.
    pub election_max: Duration,
    /// The leader's heartbeat interval.
    pub heartbeat: Duration,
}

impl Timing {
    /// The times of a profile.
    #[must_use]
    pub const fn of(profile: Profile) -> Self {
        let profile = lease::Timing::of(profile);
        Self {
            election_min: two_thirds(profile.election_min),
            election_max: two_thirds(profile.election_max),
            heartbeat: Duration::from_nanos(profile.beat().0),
        }
    }

    /// The timing for a voter that prefers other nodes as leader: it campaigns near the end of the election window. The
    /// leader's lease stays the same, because a longer one would delay their election.
    #[must_use]
    pub fn late(self) -> Self {
        let spread = self.election_max.saturating_sub(self.election_min);
        Self { election_min: self.election_max - spread / 8, ..self }
    }

    /// The slower of these times and those of `profile`. Calls follow a slower profile at once, because a distant member must
    /// be reached before it can be restarted.
    pub(crate) fn or_slower(self, profile: Profile) -> Self {
        std::cmp::max_by_key(Self::of(profile), self, |timing| timing.heartbeat)
    }

    /// Bounds the wait for a dead peer. In the slower profiles it ends before a vote times out, so the next tries another address.
    pub(crate) fn connect_timeout(&self) -> Duration {
        (self.heartbeat * 7 / 4).max(Duration::from_millis(100))
    }

    /// The shortest timeout of a call. The first one on a connection takes three round trips: TCP, TLS and the call.
    pub(crate) fn call_timeout_min(&self) -> Duration {
        self.heartbeat * 3
    }

    /// The longest supported round trip to a member, while leases follow `profile`. An election fails unless a vote is stored
    /// and answered within `election_min`. More than half of that time is left for the disk and for jitter.
    #[must_use]
    pub fn round_trip_max(&self, profile: Profile) -> Duration {
        self.heartbeat.min(Duration::from_nanos(lease::Timing::of(profile).renewal.0)) * 4 / 5
    }

    /// Timeout for a command or membership change. A failover takes at most three `election_max` (lease, timeout, vote)
    /// and may fail once. The minimum of 2 s allows for a slow disk.
    #[must_use]
    pub fn patience(&self) -> Duration {
        (self.election_max * 6).max(Duration::from_secs(2))
    }
}

/// openraft waits for the leader's lease (`election_max`) *before* the election timeout. Scaling to two thirds keeps
/// the duration of a failover close to the profile's times (docs/adr/0008).
const fn two_thirds(of_profile: Span) -> Duration {
    Duration::from_nanos(of_profile.0 / 3 * 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documents_have_the_election_times() {
        let page = include_str!("../../../docs/operate/ports.md").replace(',', "");
        for (name, profile) in [
            ("instant", Profile::Instant),
            ("fast", Profile::Fast),
            ("standard", Profile::Standard),
            ("virtual", Profile::Virtual),
        ] {
            let Timing { election_min, election_max, heartbeat } = Timing::of(profile);
            let [earliest, latest] = [election_max + election_min, election_max * 2]
                .map(|time| (time.as_secs_f64() * 1_000.0).round());
            let row = page.lines().find(|line| line.starts_with(&format!("| `{name}` |"))).expect("a row");
            let round_trip = Timing::of(profile).round_trip_max(profile).as_millis();
            let end = format!("| {earliest}–{latest} ms | {round_trip} ms |");
            assert!(row.ends_with(&end), "{row}: {end}");
            let renewal = lease::Timing::of(profile).renewal.as_millis();
            assert!(row.contains(&format!("` | {renewal} ms |")), "{row}");
            assert_eq!(heartbeat, Duration::from_millis(renewal.max(25)));
        }
    }
}
