//! Limits how long a package upgrade excuses the failures of an application on the primary.

use crate::time::{Span, UnixTime};

/// A package may be stopped when apt unpacks it, and configured only after all others, such as a kernel.
const LIMIT: Span = Span::seconds(15 * 60);
/// An application has a few packages that each may restart it. One that keeps failing is broken.
const RESTARTS_MAX: u32 = 5;

/// The failures that one run of a package manager has excused.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Excuses {
    first: Option<UnixTime>,
    count: u32,
}

impl Excuses {
    /// Excuses one more failure, and returns how long the restart may wait for the packages. `None` if it is a real failure.
    pub fn grant(&mut self, now: UnixTime) -> Option<Span> {
        let used = now.0.saturating_sub(self.first.get_or_insert(now).0);
        self.count = self.count.saturating_add(1);
        let left = LIMIT.as_millis().checked_sub(used)?;
        (self.count <= RESTARTS_MAX).then(|| Span::millis(left))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_restarts_share_one_limit() {
        let mut excuses = Excuses::default();
        let granted = [60, 70, 76].map(|minute| excuses.grant(UnixTime(minute * 60_000)));
        assert_eq!(granted, [Some(LIMIT), Some(Span::seconds(300)), None]);
    }

    #[test]
    fn an_application_that_keeps_failing_is_not_excused() {
        let mut excuses = Excuses::default();
        let granted = (0..10).filter_map(|ms| excuses.grant(UnixTime(ms)));
        assert_eq!(granted.count(), 5);
    }
}
