//! Measures the round trip to each elector, from a renewal to its grant.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use farm_core::id::NodeId;
use farm_core::time::{BootTime, Span};

/// The shortest round trip of at least this period counts, so that a pause of a machine is not blamed on the network.
const PERIOD: Span = Span::seconds(3);

/// The recent round trips. The lease thread never waits for readers.
#[derive(Debug, Default)]
pub struct RoundTrips(Mutex<BTreeMap<NodeId, Shortest>>);

/// The shortest round trips of the current period and of the one before it.
#[derive(Debug, Clone, Copy)]
struct Shortest {
    began: BootTime,
    current: Span,
    previous: Option<Span>,
}

impl Shortest {
    /// Whether the answers have stopped: otherwise another period would have begun.
    fn is_stale(&self, now: BootTime) -> bool {
        now.since(self.began) >= PERIOD + PERIOD
    }
}

impl RoundTrips {
    /// Records that `elector` has answered the renewal that was `sent` at that time.
    pub(crate) fn answered(&self, elector: NodeId, sent: BootTime, now: BootTime) {
        // Skipping is harmless, because the next grant repeats the measurement.
        let Ok(mut all) = self.0.try_lock() else { return };
        let new = Shortest { began: now, current: now.since(sent), previous: None };
        let known = all.entry(elector).or_insert(new);
        if now.since(known.began) < PERIOD {
            known.current = known.current.min(new.current);
        } else {
            *known = Shortest { previous: (!known.is_stale(now)).then_some(known.current), ..new };
        }
    }

    /// The shortest recent round trip to each elector that has answered for a whole period.
    #[must_use]
    pub fn shortest(&self, now: BootTime) -> BTreeMap<NodeId, Span> {
        // Poisoning is harmless: the map is always consistent.
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = all.iter().filter(|(_, known)| !known.is_stale(now));
        recent.filter_map(|(elector, known)| Some((*elector, known.previous?.min(known.current)))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELECTOR: NodeId = NodeId(2);

    /// The result after one renewal a second with these round trips, in ms. 0 stands for no answer.
    fn measured(round_trips: &[u64]) -> Option<u64> {
        let (all, mut now) = (RoundTrips::default(), BootTime(0));
        for ms in round_trips {
            now = now + Span::seconds(1);
            if *ms != 0 {
                all.answered(ELECTOR, BootTime(now.0 - Span::millis(*ms).0), now);
            }
        }
        all.shortest(now).get(&ELECTOR).map(|span| span.as_millis())
    }

    #[test]
    fn only_a_lasting_delay_counts() {
        assert_eq!(measured(&[90, 90, 90]), None);
        assert_eq!(measured(&[95, 90, 99, 92]), Some(90));
        assert_eq!(measured(&[1, 1, 1, 900, 900, 900]), Some(1));
        assert_eq!(measured(&[1, 1, 1, 90, 90, 90, 90]), Some(90));
        assert_eq!(measured(&[90, 90, 90, 90, 1]), Some(1));
    }

    #[test]
    fn a_node_that_stopped_answering_is_measured_again() {
        assert_eq!(measured(&[90, 90, 90, 90, 0, 0, 0, 0, 0, 0]), None);
        assert_eq!(measured(&[90, 90, 90, 90, 0, 0, 0, 0, 0, 0, 900]), None);
    }
}
