//! The judge accepts a true history, and finds each lie that is planted in it.

use std::collections::BTreeSet;

use farm_lab::witness::BootTime;
use farm_lab::{Mode, Place};
use serde_json::{Value, json};

use super::episode::{Episode, Group, Step};
use super::history::{Attempt, History, Look, Paste, Sample, Stretch};
use super::judge::{Aspect, judge};
use super::summary::{Outcome, Summary};
use super::troubles::Scope;
use crate::judge::Verdict;
use crate::real::history::Period;

const GROUPS: [Group; 3] = [Group::Operator, Group::Application, Group::Host];

fn step(name: &str, scope: Scope) -> Step {
    let of = |group: Group| Some((group, group.troubles().iter().find(|trouble| trouble.name == name)?));
    let (group, trouble) = GROUPS.into_iter().find_map(of).unwrap();
    Step { group, trouble, scope, node: Place::Node(3) }
}

fn episode(steps: [Step; 2]) -> Episode {
    Episode { seed: 0, mode: Mode::Directed, criterion: "source-port", steps, desk: Place::Node(1) }
}

/// Two servers are in maintenance, and node3 loses its cable.
fn last_server() -> Episode {
    episode([step("maintenance begins", Scope::Others), step("the cable is pulled", Scope::One)])
}

fn attempts(missed: impl Fn(u64) -> bool) -> Vec<Attempt> {
    (0..120_000).step_by(40).map(|at| Attempt { at, served: !missed(at) }).collect()
}

fn sample(at: u64, colour: &str) -> Sample {
    Sample { asked: Stretch { from: at, until: at + 50 }, node: Place::Node(1), colour: colour.into() }
}

fn status(conditions: &[(&str, &str, bool)]) -> Value {
    let conditions = conditions.iter().map(|c| json!({ "code": c.0, "resource": c.1, "passing": c.2 }));
    json!({ "colour": "red", "conditions": conditions.collect::<Vec<_>>() })
}

fn why(events: &[(&str, &str, u64)]) -> Value {
    let events = events.iter().map(|e| json!({ "kind": e.0, "resource": e.1, "time_unix_ms": e.2 }));
    json!({ "events": events.collect::<Vec<_>>() })
}

fn record(from: u64, until: u64) -> Vec<(Place, Value)> {
    let gap = json!({ "began_ms": from, "ended_ms": until, "unserved_permille": 1_000 });
    vec![(Place::Node(1), json!({ "incident": { "interruptions": [gap] } }))]
}

fn lower_bound(from: u64, until: u64) -> Vec<(Place, Value)> {
    let mut records = record(from, until);
    records[0].1["incident"]["interruptions"][0]["at_least"] = true.into();
    records
}

/// Of [`last_server`]: no client is served from 13 s until the next step at 35 s.
fn true_history() -> History {
    let conditions =
        [("node_maintenance", "node1", true), ("not_served", "shop", false), ("node_silent", "node3", false)];
    let waited = Stretch { from: 34_500, until: 38_000 };
    History {
        steps: vec![10_000, 13_000],
        look: Look { at: 34_000, status: status(&conditions), why: why(&[("node_silent", "node3", 13_300)]) },
        paste: Some(Paste {
            next: "farmctl node maintenance off node1".into(),
            output: Some(String::new()),
            waited,
        }),
        repaired: 40_000,
        stuck: None,
        records: record(13_300, 35_200),
        samples: vec![
            sample(5_000, "green"),
            sample(27_000, "green"),
            sample(30_000, "red"),
            sample(90_000, "red"),
        ],
        attempts: attempts(|at| (13_000..35_000).contains(&at)),
    }
}

fn misses(episode: &Episode, plant: impl FnOnce(&mut History)) -> Vec<Aspect> {
    let mut history = true_history();
    plant(&mut history);
    judge(episode, &history)
        .into_iter()
        .filter(|(_, ruling)| ruling.is_err())
        .map(|(aspect, _)| aspect)
        .collect()
}

fn finds(aspect: Aspect, plant: impl FnOnce(&mut History)) {
    assert_eq!(misses(&last_server(), plant), [aspect]);
}

#[test]
fn a_true_history_passes_in_every_aspect() {
    let rulings: Vec<_> = judge(&last_server(), &true_history()).into_iter().collect();
    assert_eq!(rulings, Aspect::ALL.map(|aspect| (aspect, Ok(()))));
}

#[test]
fn green_is_false_after_15_s_of_an_outage_unless_the_stop_was_deliberate() {
    let green = |history: &mut History| history.samples.push(sample(28_100, "green"));
    finds(Aspect::Colour, green);
    finds(Aspect::Colour, |history| {
        history.attempts = attempts(|at| (13_000..35_000).contains(&at) && at % 120 == 0);
        green(history);
    });
    let stop = episode([step("the module is stopped", Scope::Each), step("the cable is pulled", Scope::One)]);
    assert!(misses(&stop, green).is_empty());
}

#[test]
fn green_is_true_when_all_clients_are_served_again_but_not_when_some_are() {
    let after_blackout = |missed: fn(u64) -> bool| {
        let attempts = attempts(|at| (13_000..35_000).contains(&at) || missed(at));
        let history = History { attempts, samples: vec![sample(35_400, "green")], ..true_history() };
        judge(&last_server(), &history)[&Aspect::Colour].is_ok()
    };
    assert!(after_blackout(|at| (36_000..50_000).contains(&at)));
    assert!(!after_blackout(|at| (35_000..50_000).contains(&at) && at % 120 == 0));
}

#[test]
fn red_is_false_while_nothing_has_failed() {
    finds(Aspect::Colour, |history| history.samples.push(sample(5_000, "red")));
    finds(Aspect::Colour, |history| history.samples.push(sample(101_000, "red")));
    let calm = episode([step("maintenance begins", Scope::One), step("the ports are scanned", Scope::Farm)]);
    assert!(misses(&calm, |history| history.attempts = attempts(|_| false)).contains(&Aspect::Colour));
}

#[test]
fn another_cause_or_node_or_none_is_a_miss() {
    let first =
        [("disk_full", "node3", false), ("node_silent", "node2", false), ("not_served", "shop", false)];
    for condition in first {
        finds(Aspect::Cause, |history| history.look.status = status(&[condition]));
    }
    finds(Aspect::Cause, |history| history.look.status = status(&[("node_maintenance", "node1", true)]));
    let earlier = why(&[("process_down", "shop", 1_000), ("node_silent", "node3", 13_300)]);
    finds(Aspect::Cause, |history| history.look.why = earlier);
}

#[test]
fn weights_of_zero_are_the_cause_only_if_clients_are_not_served() {
    let weightless =
        episode([step("all weights are set to 0", Scope::Farm), step("the application crashes", Scope::One)]);
    for is_served in [true, false] {
        let look = Look { at: 34_000, status: status(&[]), why: why(&[("process_down", "node3", 13_300)]) };
        let history = History { look, attempts: attempts(|at| !is_served && at > 13_000), ..true_history() };
        assert_eq!(judge(&weightless, &history)[&Aspect::Cause].is_ok(), is_served);
    }
}

#[test]
fn a_record_that_differs_from_the_wire_is_a_miss() {
    finds(Aspect::Outage, |history| history.records = record(14_100, 35_000));
    finds(Aspect::Outage, |history| history.records = record(13_000, 36_100));
    finds(Aspect::Outage, |history| history.records.push((Place::Node(2), why(&[]))));
    finds(Aspect::Outage, |history| history.records = record(13_000, 0));
    finds(Aspect::Outage, |history| history.records = lower_bound(11_000, 35_000));
    let bounded = History { records: lower_bound(18_000, 35_000), ..true_history() };
    assert_eq!(judge(&last_server(), &bounded)[&Aspect::Outage], Ok(()));
    // The view of an isolated server, while the others had taken over.
    finds(Aspect::Outage, |history| history.attempts = attempts(|at| (13_000..13_200).contains(&at)));
}

#[test]
fn a_record_may_end_before_the_look_only_if_it_is_within_a_second_of_the_wire() {
    let is_right = |records| {
        let history =
            History { attempts: attempts(|at| (13_000..34_200).contains(&at)), records, ..true_history() };
        judge(&last_server(), &history)[&Aspect::Outage].is_ok()
    };
    assert!(is_right(record(13_000, 33_800)));
    assert!(!is_right(lower_bound(13_000, 33_000)));
}

#[test]
fn an_outage_that_began_with_some_clients_is_found_whether_it_ends_before_or_after_the_look() {
    for (from, until, is_right) in [(10_000, 33_800, true), (10_000, 34_100, true), (11_500, 33_800, false)] {
        let attempts = attempts(|at| (10_000..34_200).contains(&at) && (at >= 13_000 || at % 120 != 0));
        let history = History { attempts, records: record(from, until), ..true_history() };
        assert_eq!(judge(&last_server(), &history)[&Aspect::Outage].is_ok(), is_right, "{from} {until}");
    }
}

#[test]
fn a_failover_just_before_an_outage_of_distant_clients_is_not_its_start() {
    for (first, from, is_right) in [(13_000, 13_000, true), (13_000, 14_200, false), (11_000, 13_000, false)]
    {
        let attempts = attempts(|at| at == 11_200 || ((first..35_000).contains(&at) && at % 80 == 0));
        let history = History { attempts, records: record(from, 35_000), ..true_history() };
        assert_eq!(judge(&last_server(), &history)[&Aspect::Outage].is_ok(), is_right, "{first} {from}");
    }
}

#[test]
fn an_outage_of_few_clients_may_last_until_the_next_of_them_calls() {
    let few = |until| {
        let attempts = attempts(|at| (13_000..35_000).contains(&at) && at % 2_400 < 480);
        let history = History { attempts, records: lower_bound(14_400, until), ..true_history() };
        judge(&last_server(), &history)[&Aspect::Outage].is_ok()
    };
    assert!(few(36_900));
    assert!(!few(37_100));
}

#[test]
fn an_earlier_share_completes_a_partial_outage_but_not_a_blackout() {
    let with_share = |history: &mut History| {
        history.records = record(16_000, 35_000);
        let share = json!({ "began_ms": 13_000, "ended_ms": 20_000, "unserved_permille": 500 });
        history.records[0].1["incident"]["interruptions"].as_array_mut().unwrap().push(share);
    };
    finds(Aspect::Outage, with_share);
    let partial = |history: &mut History| {
        history.attempts = attempts(|at| (13_000..35_000).contains(&at) && at % 80 == 0);
        with_share(history);
    };
    assert!(misses(&last_server(), partial).is_empty());
}

#[test]
fn a_next_step_that_brings_no_service_is_a_miss() {
    finds(Aspect::NextStep, |history| history.paste.as_mut().unwrap().output = None);
    finds(Aspect::NextStep, |history| {
        history.attempts = attempts(|at| (13_000..41_000).contains(&at));
        history.records = record(13_000, 41_000);
    });
}

#[test]
fn a_farm_that_does_not_recover_is_a_miss() {
    finds(Aspect::Recovery, |history| history.stuck = Some("not served".into()));
}

#[test]
fn a_cure_is_expected_only_if_a_command_can_bring_back_a_healthy_server() {
    assert!(last_server().has_cure());
    let weightless = step("all weights are set to 0", Scope::Farm);
    assert!(episode([weightless, step("the application crashes", Scope::Each)]).has_cure());
    assert!(!episode([weightless, step("the power fails", Scope::Others)]).has_cure());
    assert!(
        !episode([step("maintenance begins", Scope::One), step("the power fails", Scope::One)]).has_cure()
    );
}

#[test]
fn only_an_application_that_is_stopped_can_break_unseen() {
    let stop = step("the module is stopped on the only server with a weight", Scope::Farm);
    let broken = |scope| step("the application cannot start", scope);
    assert!(episode([stop, broken(Scope::One)]).breaks_unseen());
    assert!(!episode([stop, broken(Scope::Others)]).breaks_unseen());
    assert!(episode([stop, step("the firewall drops the answers", Scope::One)]).breaks_unseen());
    assert!(!episode([stop, step("the power fails", Scope::One)]).breaks_unseen());
    assert!(!episode([step("all weights are set to 0", Scope::Farm), broken(Scope::One)]).breaks_unseen());
}

#[test]
fn seeds_repeat_their_episodes_and_reach_every_trouble() {
    let mut reached = BTreeSet::new();
    for seed in 0..1_000 {
        let episode = Episode::of(seed);
        assert_eq!(episode.to_string(), Episode::of(seed).to_string());
        assert_ne!(episode.steps[0].group, episode.steps[1].group);
        reached.extend(episode.steps.map(|step| step.trouble.name));
    }
    assert_eq!(reached.len(), GROUPS.map(|group| group.troubles().len()).iter().sum::<usize>());
}

#[test]
fn a_miss_names_the_stalls_of_the_machine() {
    let stall = |ms: u64| Period { from: BootTime(0), until: BootTime(ms * 1_000_000) };
    let rulings = Ok([(Aspect::Colour, Err("green".into()))].into());
    let told = Outcome { episode: last_server(), rulings, stalls: vec![stall(640), stall(120)] }.to_string();
    assert!(
        told.starts_with("miss ") && told.contains("Stalls of the machine: 2, of up to 640 ms"),
        "{told}"
    );
}

#[test]
fn a_run_allows_one_wrong_cause_in_ten_and_no_wrong_colour() {
    let verdict = |aspect: Aspect, wrong: usize| {
        let mut summary = Summary::default();
        for number in 0..10 {
            let ruling = if number < wrong { Err(String::new()) } else { Ok(()) };
            summary.add(Outcome {
                episode: last_server(),
                rulings: Ok([(aspect, ruling)].into()),
                stalls: Vec::new(),
            });
        }
        summary.verdict()
    };
    assert_eq!(verdict(Aspect::Cause, 1), Verdict::Passed);
    assert_eq!(verdict(Aspect::Cause, 2), Verdict::Failed);
    assert_eq!(verdict(Aspect::Colour, 1), Verdict::Failed);
}
