//! Rate limit for messages, so that a verbose script does not push important events out of the journal.

use farm_core::time::UnixTime;
use farm_telemetry::redact::redact;

/// Lines that become events within [`WINDOW`]; all are in the application log.
const LINES: u32 = 20;
/// Length of the rate limit's window, in ms.
const WINDOW: u64 = 60_000;
/// Characters of a line that become part of an event.
const LENGTH: usize = 300;

/// Counts the lines in the current window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RateLimiter {
    since: UnixTime,
    lines: u32,
}

impl RateLimiter {
    /// Counts a line, and returns whether it is within the limit.
    pub(super) fn allows(&mut self, now: UnixTime) -> bool {
        // `abs_diff`, because the clock may be set back.
        if now.0.abs_diff(self.since.0) >= WINDOW {
            *self = Self { since: now, lines: 0 };
        }
        self.lines = self.lines.saturating_add(1);
        self.lines <= LINES
    }
}

/// Redacts and truncates a line, and replaces its control characters, for use in an event.
pub(super) fn event_text(text: &str) -> String {
    redact(text).chars().map(|c| if c.is_control() { ' ' } else { c }).take(LENGTH).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_rate_limited_and_sanitized() {
        let mut chatter = RateLimiter::default();
        let start = 1_700_000_000_000;
        let allowed =
            |chatter: &mut RateLimiter, at: u64| (0..100).filter(|_| chatter.allows(UnixTime(at))).count();
        assert_eq!(allowed(&mut chatter, start), 20);
        assert_eq!(allowed(&mut chatter, start + WINDOW - 1), 0);
        assert_eq!(allowed(&mut chatter, start + WINDOW), 20);
        assert_eq!(allowed(&mut chatter, start - WINDOW), 20);
        assert_eq!(event_text("a\nb\u{1b}c"), "a b c");
        assert_eq!(event_text(&"é".repeat(1000)).chars().count(), LENGTH);
    }
}
