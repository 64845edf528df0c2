//! Whether the packets that one server forwards to another arrive. Probes cannot show that: they have the sender's own
//! address, and a switch that checks source addresses drops only packets with that of a client.

use std::collections::VecDeque;

use farm_common::tally::PeerCounts;

use crate::time::{BootTime, Span};

/// Samples with forwarded packets that must all be lost.
const SAMPLES: usize = 3;
/// Older samples are forgotten, because the network may have been repaired since.
const MEMORY: Span = Span::seconds(30);
/// A forwarded packet has arrived by then.
const TRANSIT: Span = Span::millis(500);

/// The packets between this server and one peer.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PeerWatch {
    forwarded: VecDeque<BootTime>,
    watched_since: Option<BootTime>,
    received_at: Option<BootTime>,
}

impl PeerWatch {
    /// Takes the increase of the counters. Packets for a peer that is not `reachable` are lost for a known reason.
    pub fn observe(&mut self, now: BootTime, counts: PeerCounts, reachable: bool) {
        if counts.forwarded > 0 {
            self.forwarded.push_back(now);
        }
        self.forwarded.retain(|at| reachable && now.since(*at) < MEMORY);
        if self.forwarded.len() > SAMPLES {
            self.forwarded.pop_front();
        }
        self.watched_since.get_or_insert(now);
        if counts.received > 0 {
            self.received_at = Some(now);
        }
    }

    /// Whether the sample taken at `now` had packets from the peer.
    #[must_use]
    pub fn has_received(&self, now: BootTime) -> bool {
        self.received_at == Some(now)
    }

    /// The age of the oldest of the last three samples with packets for the peer.
    #[must_use]
    pub fn sending(&self, now: BootTime) -> Option<Span> {
        self.forwarded.front().filter(|_| self.forwarded.len() == SAMPLES).map(|at| now.since(*at))
    }

    /// For how long nothing has come from the peer.
    #[must_use]
    pub fn quiet(&self, now: BootTime) -> Span {
        self.received_at.or(self.watched_since).map_or(Span::ZERO, |at| now.since(at))
    }
}

/// Whether a sender's packets since `sending` ago are lost. The receiver took its sample `sampled` ago, and had then
/// received nothing for `quiet`.
#[must_use]
pub fn is_lost(sending: Span, quiet: Span, sampled: Span) -> bool {
    sampled + TRANSIT < sending && sending < sampled + quiet
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is a second: `.` idle, `+` a packet arrives, `x` it is lost, `!` the peer is unreachable.
    fn ends_lost(seconds: &str) -> bool {
        let (mut sender, mut receiver, mut now) = (PeerWatch::default(), PeerWatch::default(), BootTime(0));
        for second in seconds.chars() {
            now = now + Span::seconds(1);
            sender.observe(now, PeerCounts { forwarded: (second != '.').into(), received: 0 }, second != '!');
            receiver.observe(now, PeerCounts { forwarded: 0, received: (second == '+').into() }, true);
        }
        sender.sending(now).is_some_and(|sending| is_lost(sending, receiver.quiet(now), Span::ZERO))
    }

    #[test]
    fn only_a_lasting_loss_counts() {
        for lost in [".xxx", "+++xxx", ".x..x..x...."] {
            assert!(ends_lost(lost), "{lost}");
        }
        for served in ["....", "++++....", "++xx", ".xxx+", ".!!!!..", &format!(".xxx{}", ".".repeat(30))] {
            assert!(!ends_lost(served), "{served}");
        }
        assert!(
            !is_lost(Span::seconds(3), Span::seconds(60), Span::seconds(5)),
            "an old sample proves nothing"
        );
    }
}
