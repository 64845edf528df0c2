//! Decides whether a server that started alone may serve with the state that it has (docs/protocol.md).
//!
//! The server cannot ask whether its peer is serving. But a serving peer that reaches the same router reclaims the lock
//! every second. So if the router answers for long enough without a miss, there is no such peer.
//!
//! If both servers wait, and reach the router but not each other, they take the lock from each other. The second one
//! then backs off for as long as the first one needs to win.
//!
//! ```text
//!            ┌──────── not answered ◀──────┐
//!            ▼                             │
//!  Resting ─▶ Held ── answered each time ──┴── for `hold` ─▶ Serve
//! ```

use crate::time::{BootTime, Span};

/// Back-off of the first server after a miss. A serving peer reclaims the lock much sooner.
const REST: Span = Span::seconds(10);

/// After a longer pause earlier answers do not count, because a serving peer has had time to reclaim the lock.
const PAUSE_MAX: Span = Span::seconds(3);

/// What to do in this turn. Turns are a second apart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Turn {
    /// Claim the lock, and ping the routers.
    Claim,
    /// Ping the routers to check that the lock is still held.
    Ask,
    /// Back off, and send nothing.
    Rest,
    /// The lock was held for long enough.
    Serve,
}

/// The state machine of a server that waits to start alone.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StartAlone {
    hold: Span,
    /// Back-off after a miss.
    rest: Span,
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Phase {
    Resting { until: BootTime },
    Held { since: BootTime, asked: BootTime },
}

impl StartAlone {
    /// The server may serve after it has held the lock for `hold`. `first` must be true on exactly one of the two
    /// servers.
    #[must_use]
    pub fn new(hold: Span, first: bool) -> Self {
        let rest = if first { REST } else { REST + hold };
        Self { hold, rest, phase: Phase::Resting { until: BootTime(0) } }
    }

    /// How long a server may keep serving without reclaiming the lock. Its peer cannot have held the lock for `hold` by
    /// then, even with a faster clock.
    #[must_use]
    pub fn licence(hold: Span) -> Span {
        Span(hold.0 / 4 * 3)
    }

    /// Takes a turn. `answered`: the pings of the last turn were answered, and no other host has claimed the lock.
    pub fn turn(&mut self, now: BootTime, answered: bool) -> Turn {
        match self.phase {
            Phase::Resting { until } if now < until => Turn::Rest,
            Phase::Resting { .. } => {
                self.phase = Phase::Held { since: now, asked: now };
                Turn::Claim
            }
            Phase::Held { asked, .. } if !answered || now.since(asked) > PAUSE_MAX => {
                self.phase = Phase::Resting { until: now + self.rest };
                Turn::Rest
            }
            Phase::Held { since, .. } if now.since(since) >= self.hold => Turn::Serve,
            Phase::Held { since, .. } => {
                self.phase = Phase::Held { since, asked: now };
                Turn::Ask
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> BootTime {
        BootTime(0) + Span::seconds(second)
    }

    #[test]
    fn serves_after_uninterrupted_answers() {
        let mut start_alone = StartAlone::new(Span::seconds(60), false);
        assert_eq!(start_alone.turn(at(100), false), Turn::Claim);
        assert!((101..160).all(|second| start_alone.turn(at(second), true) == Turn::Ask));
        assert_eq!(start_alone.turn(at(160), true), Turn::Serve);
    }

    #[test]
    fn one_miss_restarts_the_wait_after_a_back_off() {
        let mut start_alone = StartAlone::new(Span::seconds(60), true);
        start_alone.turn(at(100), false);
        assert!((101..159).all(|second| start_alone.turn(at(second), true) == Turn::Ask));
        assert_eq!(start_alone.turn(at(159), false), Turn::Rest);
        assert!((160..169).all(|second| start_alone.turn(at(second), true) == Turn::Rest));
        assert_eq!(start_alone.turn(at(169), true), Turn::Claim);
        assert!((170..229).all(|second| start_alone.turn(at(second), true) == Turn::Ask));
        assert_eq!(start_alone.turn(at(229), true), Turn::Serve);
    }

    #[test]
    fn answers_before_a_pause_do_not_count() {
        let mut start_alone = StartAlone::new(Span::seconds(5), true);
        start_alone.turn(at(100), false);
        assert_eq!(start_alone.turn(at(101), true), Turn::Ask);
        assert_eq!(start_alone.turn(at(200), true), Turn::Rest);
    }

    /// Which of two servers serve after `seconds`, if the second starts `later`. The router answers the last one that
    /// claimed, and a serving one claims every second.
    fn serving(hold: u64, later: u64, seconds: u64) -> [bool; 2] {
        let mut start_alones = [true, false].map(|first| StartAlone::new(Span::seconds(hold), first));
        let (mut lock, mut serves) = (None, [false; 2]);
        for now in 0..seconds {
            for (me, start_alone) in
                start_alones.iter_mut().enumerate().filter(|(me, _)| *me == 0 || now >= later)
            {
                if serves[me] {
                    lock = Some(me);
                    continue;
                }
                match start_alone.turn(at(1 + now), lock == Some(me)) {
                    Turn::Claim => lock = Some(me),
                    Turn::Serve => serves[me] = true,
                    Turn::Ask | Turn::Rest => {}
                }
            }
        }
        serves
    }

    #[test]
    fn exactly_one_of_two_waiting_servers_serves() {
        for hold in [5, 60] {
            for later in 0..2 * hold {
                let serves = serving(hold, later, 10 * (hold + 10));
                assert!(serves[0] != serves[1], "{hold} s, {later} s later: {serves:?}");
            }
        }
    }
}
