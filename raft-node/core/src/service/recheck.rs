//! Keeps the status from turning green after an outage before the check of the clients can have a result (P7).
//!
//! A fault that has begun during an outage shows only when clients arrive again, and its confirmation takes seconds.

use crate::time::{BootTime, Span};

/// A shorter outage, such as a failover, leaves enough of the 15 s of P7 to confirm a fault.
const OUTAGE_MIN: Span = Span::seconds(3);
/// Clients repeat a SYN after a second.
const SAMPLE_MIN: Span = Span::seconds(1);
/// Outlasts the confirmation of every fault. Without a limit, a flood would keep the status yellow.
const SAMPLE_MAX: Span = Span::seconds(15);

/// Whether a server must still see that its clients are served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recheck {
    /// It need not.
    Done,
    /// An outage has begun at this time, and is still short.
    Interrupted(BootTime),
    /// It must, once the outage ends.
    Due,
    /// The outage has ended at this time.
    Running(BootTime),
}

impl Recheck {
    /// Takes one sample. `has_doubt` says that a service shows a sign of a fault, confirmed or not.
    pub fn update(&mut self, now: BootTime, is_outage: bool, has_doubt: bool) {
        let needed = if has_doubt { SAMPLE_MAX } else { SAMPLE_MIN };
        *self = match (*self, is_outage) {
            (Self::Done, true) => Self::Interrupted(now),
            (Self::Interrupted(since), true) if now.since(since) < OUTAGE_MIN => *self,
            (_, true) => Self::Due,
            (Self::Due, false) => Self::Running(now),
            (Self::Running(since), false) if now.since(since) < needed => *self,
            (_, false) => Self::Done,
        };
    }

    /// Whether the status must not be green. That begins during the outage, so that no gap follows its end.
    #[must_use]
    pub const fn is_pending(self) -> bool {
        matches!(self, Self::Due | Self::Running(_))
    }
}
