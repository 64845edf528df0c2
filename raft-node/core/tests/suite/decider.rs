//! Typical runs of the tie-break between two voters. The model check covers all interleavings (`docs/model.md`).

use std::cmp::Ordering;

use farm_core::lease::Timing;
use farm_core::lease::timing::RATE_ERROR_PERCENT;
use farm_core::model::Profile;
use farm_core::tiebreak::decide::{Act, Decider, Kind, Loss, Phase, Rules};
use farm_core::time::{BootTime, Span};

const PROFILES: [Profile; 4] = [Profile::Instant, Profile::Fast, Profile::Standard, Profile::Virtual];

fn ms(ms: u64) -> BootTime {
    BootTime(0) + Span::millis(ms)
}

fn fast() -> Rules {
    Rules::of(&Timing::of(Profile::Fast))
}

/// A decider whose last round trip with its peer was at 1000 ms.
fn silent(kind: Kind, routers: usize) -> Decider {
    let mut decider = Decider::new(fast(), kind, routers, false);
    decider.answered(ms(1_000));
    decider.heard(ms(1_000));
    decider
}

/// Ticks every millisecond until `until`, and returns the decisions with their times. `answers` says whether a router
/// answers a ping sent at a given time.
fn play(decider: &mut Decider, until: u64, answers: impl Fn(usize, u64) -> bool) -> Vec<(u64, Act)> {
    turns(decider, 1_000..until, answers)
}

fn turns(
    decider: &mut Decider,
    turns: impl Iterator<Item = u64>,
    answers: impl Fn(usize, u64) -> bool,
) -> Vec<(u64, Act)> {
    let mut decided = Vec::new();
    for at in turns {
        for act in decider.tick(ms(at), true) {
            match act {
                Act::Claim(router) | Act::Ping(router) if answers(router, at) => {
                    decider.pong(router, ms(at), ms(at));
                }
                Act::Claim(_) | Act::Ping(_) => {}
                Act::Record | Act::TakeOver | Act::Withdraw => decided.push((at, act)),
            }
        }
    }
    decided
}

#[test]
fn the_lengths_are_the_documented_ones_and_let_only_one_win() {
    let lengths = PROFILES.map(|profile| {
        let Rules { quiet, back, gap, hold, ping } = Rules::of(&Timing::of(profile));
        // Worst case: the peer's clock runs at 0.9 of real time, the winner's at 1.1.
        let other = (back.0 + gap.0) * (100 + RATE_ERROR_PERCENT);
        let own = (quiet.0 + hold.0) * (100 - RATE_ERROR_PERCENT);
        assert!(other < own, "{profile:?}");
        assert!(quiet + ping < back, "who waits still begins in time");
        [quiet, back, gap, hold, ping].map(Span::as_millis)
    });
    let fast = [75, 125, 40, 132, 13];
    assert_eq!(lengths, [fast, fast, [300, 500, 160, 512, 13], [750, 1_250, 400, 1_272, 13]]);
}

#[test]
fn takes_over_once_the_decision_is_recorded() {
    let mut decider = silent(Kind::Exclusive, 1);
    assert!(!decider.muted() && decider.due(ms(1_000)) == Some(ms(1_075)));
    let decided = play(&mut decider, 1_300, |_, _| true);
    // The first ping is sent at 1075; the one at 1215 is the first that is at least 132 ms later.
    assert_eq!(decided, [(1_216, Act::Record)]);
    assert!(decider.muted());
    assert_eq!(decider.recorded(ms(1_300)), [Act::TakeOver]);
    assert!(decider.phase() == Phase::Alone && decider.muted());
}

#[test]
fn one_answer_may_be_lost_while_every_turn_is_late() {
    let every = || (1_005..1_300).step_by(7);
    for lost in every() {
        let mut decider = silent(Kind::Exclusive, 1);
        let decided = turns(&mut decider, every(), |_, at| at != lost);
        assert!(matches!(decided[..], [(_, Act::Record)]), "without the answer to the ping at {lost}");
    }
}

#[test]
fn a_late_first_answer_does_not_count() {
    let mut decider = silent(Kind::Exclusive, 1);
    play(&mut decider, 1_105, |_, _| false);
    decider.pong(0, ms(1_103), ms(1_116));
    decider.tick(ms(1_116), true);
    assert!(matches!(decider.phase(), Phase::Spent { loss: Loss::Unanswered, .. }));
}

#[test]
fn a_decision_recorded_too_late_is_withdrawn() {
    let mut decider = silent(Kind::Exclusive, 1);
    play(&mut decider, 1_217, |_, _| true);
    assert_eq!(decider.recorded(ms(1_400)), [Act::Withdraw], "nobody knows what happened since");
    assert!(decider.muted(), "a restart would go on from what is still written down");
    decider.refused();
    assert!(!decider.muted() && matches!(decider.phase(), Phase::Spent { loss: Loss::Interrupted, .. }));
}

#[test]
fn without_answers_the_claim_is_used_up_until_a_round_trip() {
    let mut decider = silent(Kind::Exclusive, 1);
    assert_eq!(play(&mut decider, 2_000, |_, _| false), []);
    assert!(matches!(decider.phase(), Phase::Spent { loss: Loss::Unanswered, .. }) && !decider.muted());
    decider.answered(ms(1_050));
    assert!(matches!(decider.phase(), Phase::Spent { .. }), "that was sent before the claim");
    decider.answered(ms(2_000));
    assert_eq!(decider.phase(), Phase::Together);
}

#[test]
fn a_lock_that_is_lost_is_not_taken_back() {
    let mut decider = silent(Kind::Exclusive, 1);
    assert_eq!(play(&mut decider, 2_000, |_, at| !(1_120..1_180).contains(&at)), []);
    let mut decider = silent(Kind::Exclusive, 1);
    play(&mut decider, 1_100, |_, _| true);
    decider.foreign(0);
    assert!(matches!(decider.phase(), Phase::Spent { loss: Loss::Claimed, .. }));
}

#[test]
fn a_responding_peer_ends_the_tie_break() {
    let mut decider = silent(Kind::Exclusive, 1);
    play(&mut decider, 1_150, |_, _| true);
    decider.heard(ms(1_150));
    assert!(matches!(decider.phase(), Phase::Spent { loss: Loss::Heard, .. }) && !decider.muted());
}

#[test]
fn it_is_too_late_long_after_the_last_round_trip() {
    let mut decider = silent(Kind::Exclusive, 1);
    decider.heard(ms(1_060));
    assert_eq!(decider.due(ms(1_060)), None);
    assert_eq!(play(&mut decider, 2_000, |_, _| true), []);
    assert_eq!(decider.phase(), Phase::Together);
}

#[test]
fn of_several_routers_a_majority_decides_and_of_plain_ones_any() {
    let two = |router: usize, _: u64| router < 2;
    assert_eq!(play(&mut silent(Kind::Exclusive, 3), 1_300, two).len(), 1);
    assert_eq!(play(&mut silent(Kind::Exclusive, 4), 1_300, two), []);
    assert_eq!(play(&mut silent(Kind::Plain, 4), 1_300, |router, _| router == 3).len(), 1);
}

#[test]
fn an_ineligible_node_does_not_claim() {
    let mut decider = silent(Kind::Exclusive, 1);
    for at in 1_000..1_200 {
        assert_eq!(decider.tick(ms(at), false), []);
    }
    play(&mut decider, 1_110, |_, _| true);
    decider.refused();
    assert!(matches!(decider.phase(), Phase::Spent { loss: Loss::Ineligible, .. }));
}

/// Who records a decision if both nodes reach the router. `contacts`: their last round trips, in ms. Each was last heard when it
/// sent that renewal or answered the peer's. With `overheard` they see each other's claims.
fn duel(rules: Rules, ranks: [Ordering; 2], contacts: [u64; 2], overheard: bool) -> [bool; 2] {
    let mut nodes = [0, 1].map(|n| {
        let mut decider = Decider::new(rules, Kind::Exclusive, 1, n == 1);
        decider.set_rank(ranks[n]);
        decider.answered(ms(contacts[n]));
        decider.heard(ms(contacts[0].max(contacts[1])));
        decider
    });
    let (mut holder, mut won) = (None, [false; 2]);
    for (at, n) in (1_000..5_000).flat_map(|at| [(ms(at), 0), (ms(at), 1)]) {
        for act in nodes[n].tick(at, true) {
            won[n] |= act == Act::Record;
            if act == Act::Claim(0) {
                holder = Some(n);
                if overheard {
                    nodes[1 - n].foreign(0);
                }
            }
            if holder == Some(n) {
                nodes[n].pong(0, at, at);
            }
        }
    }
    won
}

#[test]
fn the_higher_rank_wins_however_the_renewals_were_timed() {
    for timing in PROFILES.map(Timing::of) {
        let skews = (0..=timing.renewal.as_millis()).step_by(5);
        for contacts in skews.flat_map(|skew| [[1_000, 1_000 + skew], [1_000 + skew, 1_000]]) {
            for ranks in [[Ordering::Greater, Ordering::Less], [Ordering::Less, Ordering::Greater]] {
                let won = [false, true].map(|overheard| duel(Rules::of(&timing), ranks, contacts, overheard));
                assert_eq!(won, [ranks.map(Ordering::is_gt); 2], "{timing:?} {contacts:?}");
            }
        }
    }
}

#[test]
fn either_rank_wins_if_the_peer_is_dead() {
    for rank in [Ordering::Less, Ordering::Greater] {
        let mut decider = silent(Kind::Exclusive, 1);
        decider.set_rank(rank);
        assert!(matches!(play(&mut decider, 1_270, |_, _| true)[..], [(_, Act::Record)]), "{rank:?}");
    }
}
