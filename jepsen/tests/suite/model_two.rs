//! Two nodes that lose contact never both take over, and each planted bug of the tie-break breaks that.
//!
//! `cargo test -p farm-chaos model_two -- --include-ignored --nocapture` prints the table of docs/model.md; `FARM_MODEL_STATES` cuts
//! later.

use std::cmp::Ordering::{Equal, Greater, Less};
use std::time::Instant;

use farm_chaos::model::two::{ALL, Config, Found, search};
use farm_core::planted::{Bug, plant};

const STATES: usize = 3_000_000;

const EVEN: Config = Config {
    name: "even clocks",
    rates: [10, 10],
    ranks: [Equal; 2],
    ticks: 14,
    surprises: 5,
    crashes: 0,
    forgets: 0,
    heard: false,
    states: STATES,
};
const FIRST_FAST: Config = Config { name: "the first clock fast, the second slow", rates: [11, 9], ..EVEN };
const SECOND_FAST: Config = Config { name: "the second clock fast, the first slow", rates: [9, 11], ..EVEN };
const CRASH: Config = Config { name: "a crash", surprises: 2, crashes: 1, ..EVEN };
/// The shortest way to two survivors takes 10 ticks from there.
const HEARD: Config =
    Config { name: "a decision is withdrawn", ticks: 10, surprises: 3, crashes: 1, heard: true, ..EVEN };
const FORGETS: Config = Config { name: "the router restarts", surprises: 3, forgets: 1, ..EVEN };

fn cut(config: &Config) -> Config {
    let states = std::env::var("FARM_MODEL_STATES").ok();
    let states = states.map_or(config.states, |text| text.parse().unwrap_or_else(|e| panic!("{text}: {e}")));
    Config { states, ..*config }
}

fn searched(config: &Config) -> Found {
    let begun = Instant::now();
    let found = search(config);
    let end = if found.complete { "complete" } else { "cut" };
    let Found { states, depth, .. } = found;
    println!("| {} | {states} | {depth} | {end} | {:.1} |", config.name, begun.elapsed().as_secs_f64());
    found
}

#[test]
#[ignore = "slow"]
fn never_both_go_on() {
    println!("| configuration | states | depth | end | seconds |\n|---|---|---|---|---|");
    let (mut met, mut states) = (Vec::new(), 0);
    for config in [EVEN, FIRST_FAST, SECOND_FAST, CRASH, HEARD, FORGETS] {
        let found = searched(&cut(&config));
        if let Some((broken, steps, story)) = found.broken {
            panic!("{}: {broken:?} in {steps} steps\n{story}", config.name);
        }
        met.extend(found.met);
        states += found.states;
    }
    let never: Vec<_> = ALL.iter().filter(|what| !met.contains(what)).collect();
    assert!(never.is_empty(), "never met: {never:?}");
    assert!(states >= 1_000_000, "{states} states in all");
}

/// Only even clocks tick twice within the time in which a claim may start.
#[test]
fn repeated_claims_never_let_both_win() {
    let [none, one, both] = [[Less, Less], [Less, Greater], [Greater, Greater]].map(|ranks| {
        let found = search(&Config { ranks, surprises: 3, ..EVEN });
        assert!(found.complete && found.broken.is_none(), "{ranks:?}: {found:?}");
        found.states
    });
    assert!(none != one && one != both, "no claim was repeated");
}

#[track_caller]
fn breaks(bug: Bug, config: &Config) {
    plant(Some(bug));
    let found = search(config);
    plant(None);
    let Some((broken, steps, story)) = found.broken else {
        panic!("{bug:?} breaks nothing in {} states to depth {}", found.states, found.depth)
    };
    println!("| {bug:?} | {broken:?} | {steps} | {} |\n{story}", found.states);
}

macro_rules! planted {
    ($($(#[$mark:meta])? $name:ident: $bug:ident;)+) => {
        $(#[test] $(#[$mark])? fn $name() { breaks(Bug::$bug, &EVEN); })+

        #[test]
        fn every_planted_bug_is_tried() {
            assert_eq!([$(Bug::$bug),+], Bug::DECIDER);
        }
    };
}

#[test]
fn answer_before_withdrawn() {
    breaks(Bug::AnswerBeforeWithdrawn, &HEARD);
}

planted! {
    #[ignore = "slow"] late_claim: LateClaim;
    claim_again: ClaimAgain;
    no_hold: NoHold;
    gap_ignored: GapIgnored;
}
