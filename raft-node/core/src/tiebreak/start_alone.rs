//! A server that started alone, and whether it may serve what it has (docs/protocol.md).
//!
//! It cannot know whether the other one serves. That one, if it does and reaches the same router, takes the lock back every
//! second: who was answered without a miss for long enough has nobody beside it there.
//!
//! Where both wait, and reach the router and not each other, they take the lock from each other. Then the second in line leaves it
//! to the first for as long as that needs.
//!
//! ```text
//!            ┌──────── not answered ◀──────┐
//!            ▼                             │
//!  Resting ─▶ Held ── answered each time ──┴── for `hold` ─▶ Serve
//! ```

use crate::time::{BootTime, Span};

/// After a miss of the first in line: who serves has its lock back long before.
const REST: Span = Span::seconds(10);

/// What was answered before a longer pause says nothing: who serves has had the time to take the lock back.
const PAUSE_MAX: Span = Span::seconds(3);

/// What to do in this turn. Turns are a second apart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Turn {
    /// Claim the lock, and ask whether that was noticed.
    Claim,
    /// Ask whether it is still held.
    Ask,
    /// Leave it to whoever has it.
    Rest,
    /// It was held for long enough.
    Serve,
}

/// The vigil of one server that waits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StartAlone {
    hold: Span,
    /// After a miss.
    rest: Span,
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Phase {
    Resting { until: BootTime },
    Held { since: BootTime, asked: BootTime },
}

impl StartAlone {
    /// It may serve when it has held the lock for `hold`. Of two that wait one is the `first`.
    #[must_use]
    pub fn new(hold: Span, first: bool) -> Self {
        let rest = if first { REST } else { REST + hold };
        Self { hold, rest, phase: Phase::Resting { until: BootTime(0) } }
    }

    /// How long who serves may go on without taking the lock back: by then nobody can have held it for `hold`, whose clock
    /// is the faster one.
    #[must_use]
    pub fn licence(hold: Span) -> Span {
        Span(hold.0 / 4 * 3)
    }

    /// Takes a turn. `answered`: whether what was asked in the last one was answered, and nobody else has claimed the lock.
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
    fn who_is_answered_all_the_time_serves() {
        let mut start_alone = StartAlone::new(Span::seconds(60), false);
        assert_eq!(start_alone.turn(at(100), false), Turn::Claim);
        assert!((101..160).all(|second| start_alone.turn(at(second), true) == Turn::Ask));
        assert_eq!(start_alone.turn(at(160), true), Turn::Serve);
    }

    #[test]
    fn one_miss_begins_it_anew_and_claims_nothing_for_a_while() {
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
    fn what_was_answered_before_a_pause_does_not_count() {
        let mut start_alone = StartAlone::new(Span::seconds(5), true);
        start_alone.turn(at(100), false);
        assert_eq!(start_alone.turn(at(101), true), Turn::Ask);
        assert_eq!(start_alone.turn(at(200), true), Turn::Rest);
    }

    /// Who of two serves after `seconds`, the second in line started so much later. A router answers who has claimed last;
    /// who serves claims every second.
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
    fn of_two_that_wait_one_serves_whoever_came_first() {
        for hold in [5, 60] {
            for later in 0..2 * hold {
                let serves = serving(hold, later, 10 * (hold + 10));
                assert!(serves[0] != serves[1], "{hold} s, {later} s later: {serves:?}");
            }
        }
    }
}
