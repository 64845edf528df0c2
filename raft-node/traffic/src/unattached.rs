//! A filter that is not attached although it should be: why, since when, and when it is tried again.

use std::time::Duration;

use farm_core::{Fact, fact};
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use tokio::time::Instant;

use crate::HostError;

/// The shortest and the longest pause before a retry. An error before the program is loaded costs only a kernel query, and
/// is retried after the shortest pause. A load can take seconds of CPU time, so its pause doubles.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// Why the filter is not attached.
#[derive(Clone, Debug)]
pub struct Unattached {
    /// The error message.
    pub cause: Fact,
    /// The command that fixes or diagnoses the error.
    pub cure: String,
    /// Since when, as Unix time.
    pub since_ms: u64,
    /// The number of failed loads.
    loads: u32,
    due: Instant,
}

impl Unattached {
    /// The state after an attempt failed at `now` with `error`. `before` is the state after the previous attempt.
    pub(crate) fn after(before: Option<&Self>, error: &HostError, now: Instant) -> Self {
        let loads = before.map_or(0, |before| before.loads).saturating_add(u32::from(!error.is_cheap()));
        let pause = if error.is_cheap() { PAUSES.0 } else { pause(loads) };
        Self {
            cause: error.to_fact(),
            cure: error.cure(),
            since_ms: before.map_or_else(now_ms, |before| before.since_ms),
            loads,
            due: now + pause,
        }
    }

    /// Converts to protobuf, for the status on other nodes.
    #[must_use]
    pub fn to_wire(&self) -> v1::NoFilter {
        v1::NoFilter {
            cause: self.cause.text.clone(),
            coded_cause: farm_wire::coded(&self.cause),
            next: self.cure.clone(),
            since_ms: self.since_ms,
        }
    }

    /// Whether it is too early for another try.
    pub(crate) fn is_backing_off(&self, now: Instant) -> bool {
        now < self.due
    }
}

/// The message that `node` has no filter because of `cause`.
#[must_use]
pub fn no_filter(node: &str, cause: &Fact) -> Fact {
    fact!(
        "no_filter",
        "{node} accepts no clients, because its filter cannot be attached: {cause}",
        node,
        cause
    )
}

fn pause(loads: u32) -> Duration {
    let doubled = 2u32.saturating_pow(loads.saturating_sub(1));
    PAUSES.0.saturating_mul(doubled).min(PAUSES.1)
}

#[cfg(test)]
mod tests {
    use std::io;

    use farm_dataplane::attach::AttachError;

    use super::*;

    fn refused() -> HostError {
        AttachError::Refused { error: io::ErrorKind::PermissionDenied.into(), log: String::new() }.into()
    }

    fn foreign() -> HostError {
        AttachError::Foreign { interface: "eth0".into(), id: 7, name: "name other".into() }.into()
    }

    #[test]
    fn a_refused_program_is_retried_with_backoff() {
        let (now, mut last) = (Instant::now(), None);
        let mut pauses = Vec::new();
        for _ in 0..9 {
            let next = Unattached::after(last.as_ref(), &refused(), now);
            pauses.push((next.due - now).as_secs());
            last = Some(next);
        }
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 60, 60, 60]);
        assert_eq!(pause(u32::MAX), PAUSES.1);
    }

    #[test]
    fn a_foreign_program_is_rechecked_every_second() {
        let now = Instant::now();
        let mut last = Unattached::after(None, &refused(), now);
        for _ in 0..9 {
            last = Unattached::after(Some(&last), &foreign(), now);
        }
        assert!(last.is_backing_off(now) && !last.is_backing_off(now + PAUSES.0));
        assert_eq!(last.cure, "ip link set dev eth0 xdp off");
        let next = Unattached::after(Some(&last), &refused(), now);
        assert_eq!(next.due - now, PAUSES.0 * 2, "loads that failed before count");
    }
}
