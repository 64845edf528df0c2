//! P1 for UDP: at most one node answers a datagram. Each has a client address and port of its own.

use std::collections::BTreeMap;

use farm_chaos::coverage::Situation;
use farm_chaos::invariant::Property;

use super::Judgement;
use crate::real::history::History;

pub(super) fn judge(history: &History, judgement: &mut Judgement) {
    let mut answered = BTreeMap::new();
    for answer in &history.datagrams {
        if let Some(other) = answered.insert(answer.client, answer.node).filter(|node| *node != answer.node) {
            let fact = format!("{other} and {} answered the datagram of {}", answer.node, answer.client);
            judgement.violated(history, Property::Exclusive, answer.at, fact);
        }
    }
    let closed = history.faults().filter_map(|injected| injected.impact.closed);
    let served =
        closed.filter(|w| history.datagrams.iter().any(|answer| (w.from..w.until).contains(&answer.at)));
    judgement.cover(Situation::DatagramDuringFailure, served.count());
}
