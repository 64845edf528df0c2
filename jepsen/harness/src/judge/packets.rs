//! P1 and P2: gives the packet observer the times at which nodes must have been closed, and lets it judge.

use std::collections::BTreeMap;

use farm_chaos::coverage::Situation;
use farm_chaos::invariant::Property;
use farm_chaos::nemesis::Fault;
use farm_lab::Mode;
use farm_lab::witness::{self, BootTime, Case, Verdict, Violation, Window};

use super::Judgement;
use crate::real::history::{History, Injected};
use crate::real::layout::{Layout, Members};

/// Attempts that must reach a closed node. An open filter would accept a third or a fifth of them.
const ATTEMPTS_MIN: usize = 30;

pub(super) fn judge(history: &History, judgement: &mut Judgement) {
    match witness::judge(&history.packets.testimony, &case(history)) {
        Verdict::Upheld => {}
        Verdict::Void(why) => judgement.doubts.extend(why),
        Verdict::Broken(found) => {
            for violation in found {
                let (property, at) = classify(&violation);
                judgement.violated(history, property, at, format!("{violation:?}"));
            }
        }
    }
    let closed: Vec<&Injected> = history.faults().filter(|fault| was_tested(history, fault)).collect();
    let paused = closed.iter().filter(|injected| matches!(injected.fault, Fault::Pause(..)));
    judgement
        .cover(Situation::OwnerPausedPastLease, paused.filter(|fault| hit_owner(history, fault)).count());
    judgement.cover(Situation::ClosedUnderLoad, closed.len());
    judgement.cover(Situation::LeaderFailed, closed.iter().filter(|fault| fault.hit_leader).count());
    let count = failovers(history);
    kinds_of_failover(&history.layout).for_each(|situation| judgement.cover(situation, count));
}

fn kinds_of_failover(layout: &Layout) -> impl Iterator<Item = Situation> {
    let kinds = [
        (Situation::FailedOver, true),
        (Situation::FailedOverWithWitness, layout.members == Members::TwoAndWitness),
        (Situation::FailedOverByTieBreak, layout.members == Members::TwoAndRouter),
        (Situation::FailedOverIpv6, layout.vip.is_ipv6()),
        (Situation::FailedOverRouted, layout.mode == Mode::Routed),
    ];
    kinds.into_iter().filter_map(|(situation, applies)| applies.then_some(situation))
}

fn case(history: &History) -> Case {
    let closed = history.faults().filter_map(|injected| injected.impact.closed).collect();
    let unfiltered = history.episodes.iter().flat_map(|episode| {
        let window = |injected: &Injected| {
            let node = injected.impact.unfiltered?;
            Some(Window { node, from: injected.period.from, until: episode.period.until })
        };
        episode.faults.iter().filter_map(window)
    });
    let mut case = Case { closed, ..history.packets.case.clone() };
    case.unfiltered.extend(unfiltered);
    if history.layout.members == Members::TwoAndRouter {
        // After any fault, the loser of the tie-break may rejoin, and remove its filter and addresses for that.
        case.unfiltered.extend(history.nodes.iter().copied().map(Window::always));
    }
    case
}

fn classify(violation: &Violation) -> (Property, BootTime) {
    match violation {
        Violation::TwoAnswers(_, second)
        | Violation::TwoSpeakers(_, second)
        | Violation::OutOfOrder(_, second) => (Property::Exclusive, second.at),
        Violation::PassedTwice(_, second) => (Property::Exclusive, second.at),
        Violation::NamesVirtualIp(_, at, _) | Violation::AnnouncedByAnother(_, at, _) => {
            (Property::Exclusive, *at)
        }
        Violation::AcceptedWhileClosed(acceptance) => (Property::Closed, acceptance.at),
        Violation::PassedWhileClosed(sighting) => (Property::Closed, sighting.at),
    }
}

/// Whether enough attempts reached a node while the fault kept it closed.
fn was_tested(history: &History, injected: &Injected) -> bool {
    let attempts = |w: Window| history.packets.testimony.syns(w.node, history.layout.vip, w.from, w.until);
    injected.impact.closed.is_some_and(|window| attempts(window) >= ATTEMPTS_MIN)
}

/// Whether a victim still answered clients after the fault had begun.
fn hit_owner(history: &History, injected: &Injected) -> bool {
    let mut answers = history.attempts.iter().filter_map(|attempt| attempt.answer);
    answers.any(|(node, at)| injected.period.contains(at) && injected.impact.victims.contains(&node))
}

/// The faults during which a client of a victim was answered by another node.
fn failovers(history: &History) -> usize {
    let (mut owners, mut moves) = (BTreeMap::new(), Vec::new());
    for attempt in &history.attempts {
        let Some((node, at)) = attempt.answer else { continue };
        moves.extend(owners.insert(attempt.syn.source, node).filter(|old| *old != node).map(|old| (old, at)));
    }
    let moved = |f: &&Injected| {
        moves.iter().any(|(old, at)| f.period.contains(*at) && f.impact.victims.contains(old))
    };
    history.faults().filter(moved).count()
}
