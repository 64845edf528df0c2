//! What the two servers tell each other about the application: that it has failed there, or must not start. The data does
//! not depend on it (ADR 44).

use super::{Ledger, Side};
use crate::time::{Span, UnixTime};

/// An application that serves for less than this has not recovered from its restart limit.
const STABLE: Span = Span::seconds(60);

/// The part of a [`Report`](super::Report) that is about the application. It needs feature level 5.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Remarks {
    /// [`Failures::is_marked`].
    pub failed: bool,
    /// As the primary, this server mounts the volume without starting the application.
    pub mounted_only: bool,
}

impl Ledger {
    /// The latest remarks of `side`.
    #[must_use]
    pub fn remarks(&self, side: Side) -> Remarks {
        self.reports[side].map(|report| report.remarks).unwrap_or_default()
    }

    /// Whether `side` is the primary, and the application has failed on both servers, so that a handover would not help.
    /// It takes the `own` failures, because their report comes too late to prevent the handover.
    #[must_use]
    pub fn fails_on_both(&self, side: Side, own: &Failures) -> bool {
        self.trusted().is_some_and(|record| record.primary == side)
            && own.is_marked()
            && self.remarks(side.peer()).failed
    }
}

/// What a server sees of the application.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sight {
    /// It accepts clients, on either server.
    Serves,
    /// This server is the primary, and stops the module because of a failure.
    Fails {
        /// It has reached its restart limit.
        at_limit: bool,
    },
    /// Neither.
    Other,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Mark {
    /// The application did not come up. Any successful start proves that the data is usable.
    NoStart,
    /// It came up, but did not last. Only a run that lasts proves anything.
    ShortRuns,
}

/// Remembers that the application has failed on this server, until it works on either one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Failures {
    mark: Option<Mark>,
    serves_since: Option<UnixTime>,
    /// The last sight was a failure. One failure is seen many times.
    is_failing: bool,
}

impl Failures {
    /// The state after a restart of the daemon.
    #[must_use]
    pub fn resumed(is_marked: bool) -> Self {
        Self { mark: is_marked.then_some(Mark::NoStart), ..Self::default() }
    }

    /// Whether the application is not expected to work on this server.
    #[must_use]
    pub fn is_marked(&self) -> bool {
        self.mark.is_some()
    }

    /// An operator has acted, and may have removed the cause.
    pub fn forget(&mut self) {
        self.mark = None;
    }

    /// Takes note of `sight`. Returns when the mark expires if nothing changes.
    pub fn observe(&mut self, sight: Sight, now: UnixTime) -> Option<UnixTime> {
        let was_failing = std::mem::replace(&mut self.is_failing, matches!(sight, Sight::Fails { .. }));
        let since = self.serves_since.take();
        match sight {
            Sight::Serves => {
                let since = *self.serves_since.insert(since.unwrap_or(now));
                let due = UnixTime(since.0 + STABLE.as_millis());
                self.mark = self.mark.filter(|mark| *mark == Mark::ShortRuns && now < due);
                return self.mark.map(|_| due);
            }
            Sight::Fails { at_limit } if !was_failing => {
                let is_short = |since: UnixTime| now.0.saturating_sub(since.0) < STABLE.as_millis();
                // An application that has served may well start here again, so the peer must be free to hand it back.
                let mark = match since {
                    None => Some(Mark::NoStart),
                    Some(since) => (at_limit && is_short(since)).then_some(Mark::ShortRuns),
                };
                self.mark = self.mark.max(mark);
            }
            Sight::Fails { .. } | Sight::Other => {}
        }
        None
    }
}

/// Lets a secondary catch up on a `module mount` that it has missed, and on the end of that mount.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MountFollower {
    seen: bool,
}

impl MountFollower {
    /// Returns the primary's `mounted_only` if it has changed. An unchanged one may be older than this server's own request.
    pub fn follow(&mut self, primary: Remarks) -> Option<bool> {
        let mounted = primary.mounted_only;
        (std::mem::replace(&mut self.seen, mounted) != mounted).then_some(mounted)
    }
}

#[cfg(test)]
mod tests {
    use super::Sight::{Other, Serves};
    use super::*;

    const FAILS: Sight = Sight::Fails { at_limit: false };
    const GIVES_UP: Sight = Sight::Fails { at_limit: true };

    /// Each sight comes with its time in seconds.
    fn is_marked(sights: &[(Sight, u64)]) -> bool {
        let mut failures = Failures::default();
        for (sight, second) in sights {
            failures.observe(*sight, UnixTime(second * 1000));
        }
        failures.is_marked()
    }

    #[test]
    fn a_failed_start_counts_until_any_start_succeeds() {
        assert!(is_marked(&[(FAILS, 0), (Other, 9999)]));
        assert!(is_marked(&[(Serves, 0), (Other, 100), (GIVES_UP, 101)]));
        assert!(!is_marked(&[(FAILS, 0), (Other, 1), (Serves, 2)]));
    }

    #[test]
    fn an_application_that_has_served_counts_only_at_the_limit_and_after_a_short_run() {
        assert!(!is_marked(&[(Serves, 0), (FAILS, 1), (FAILS, 2)]));
        assert!(!is_marked(&[(Serves, 0), (GIVES_UP, 60), (GIVES_UP, 61)]));
        assert!(is_marked(&[(Serves, 0), (GIVES_UP, 59)]));
    }

    #[test]
    fn short_runs_count_until_a_run_lasts() {
        let short =
            [(Serves, 0), (GIVES_UP, 1), (Other, 2), (FAILS, 3), (Serves, 10), (Other, 60), (Serves, 61)];
        assert!(is_marked(&[&short[..], &[(Serves, 120)]].concat()));
        assert!(!is_marked(&[&short[..], &[(Serves, 121)]].concat()));
    }

    #[test]
    fn an_operator_ends_the_mark_of_a_failure_that_is_still_seen() {
        let mut failures = Failures::default();
        failures.observe(FAILS, UnixTime(0));
        failures.forget();
        failures.observe(FAILS, UnixTime(1));
        assert!(!failures.is_marked());
    }

    #[test]
    fn a_secondary_follows_only_changes_of_the_mount() {
        let mut follower = MountFollower::default();
        let followed = [false, true, true, false]
            .map(|mounted_only| follower.follow(Remarks { mounted_only, ..Remarks::default() }));
        assert_eq!(followed, [None, Some(true), None, Some(false)]);
    }
}
