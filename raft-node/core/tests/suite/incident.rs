//! `farmctl why`: transcripts of incidents. Times are in ms; the question is asked after 60 s.

use std::net::IpAddr;

use farm_core::id::{Epoch, NodeId};
use farm_core::incident::{Bound, Entry, Known, Observation, Question, Story, stories, story};
use farm_core::model::{BucketState, Criterion, Module, ModuleKind, ModuleName, Phase, Protocol};
use farm_core::observation::{EarlierOwners, Recorder, shares};
use farm_core::state::ClusterState;
use farm_core::time::UnixTime;

use crate::transcript::{number, play};
use crate::world::node;

const START: u64 = 1_000_000_000_000;

#[derive(Default)]
struct Journals {
    told: Vec<Entry>,
    open: Vec<Entry>,
    recorder: Recorder,
    earlier: EarlierOwners,
    /// Whether there is a bucket map.
    has_buckets: bool,
    /// The bucket of node1 is moving to node2.
    is_moving: bool,
    /// The node that has all buckets.
    only_owner: Option<u64>,
    silent: Vec<String>,
    unrecorded: Vec<String>,
}

fn words(text: &str) -> Vec<String> {
    text.split([' ', ',', ':']).filter(|word| !["", "-"].contains(word)).map(String::from).collect()
}

impl Journals {
    /// An event of the node's own.
    fn note(&mut self, at: u64, [node, kind, resource]: [&str; 3], text: &str) -> &mut Entry {
        let (id, names) = (format!("{node}-{at}-{kind}-{resource}"), words(text));
        let [node, kind, resource] = [node, kind, resource].map(String::from);
        let at = UnixTime(START + at);
        self.told.push(Entry { at, id, node, kind, resource, text: text.into(), names, ..Entry::default() });
        self.told.last_mut().expect("it was just added")
    }

    /// An event of the log.
    fn log(&mut self, at: u64, [kind, resource, also]: [&str; 3], text: &str) -> &mut Entry {
        let told = self.note(at, ["node1", kind, resource], text);
        (told.id, told.also) = (format!("log-{at}.0"), words(also));
        told
    }

    fn open(&mut self, since: u64, [code, resource, place]: [&str; 3], cause: &str, next: &str) {
        self.open.push(Entry {
            at: UnixTime(START + since),
            id: format!("condition-{}", self.open.len()),
            node: "node1".into(),
            kind: code.into(),
            resource: resource.into(),
            text: cause.into(),
            names: words(cause),
            also: words(place),
            observation: Some(Observation { next: next.into(), ..Observation::default() }),
            ..Entry::default()
        });
    }

    /// The three nodes own a third of `web` each.
    fn state(&self) -> ClusterState {
        let bucket = |owner| BucketState {
            current: Some(NodeId(owner)),
            previous: None,
            phase: Phase::Stable,
            changed: Epoch(1),
            pending: Vec::new(),
        };
        let service = (IpAddr::from([192, 0, 2, 1]).into(), Protocol::Tcp, 80.into());
        let mut module = Module {
            services: [(service, Criterion::SourceAddress.into())].into(),
            assignment: (1..=3).map(|node| bucket(self.only_owner.unwrap_or(node))).collect(),
            ..Module::new(ModuleKind::Farm, 0, 3)
        };
        if self.is_moving {
            module.assignment[0] = BucketState { previous: Some(NodeId(1)), phase: Phase::Move, ..bucket(2) };
        }
        let modules = self.has_buckets.then(|| (ModuleName("web".into()), module)).into_iter().collect();
        let nodes = (1..=3_u8).map(|id| (NodeId(id.into()), node(id))).collect();
        ClusterState { modules, nodes, ..ClusterState::default() }
    }

    /// The open conditions, and the shares that follow from them.
    fn observed(&self, now: u64) -> Vec<Entry> {
        let isolated = self.open.iter().any(|entry| entry.isolated);
        let observer =
            Entry { at: UnixTime(START + now), node: "node1".into(), isolated, ..Entry::default() };
        [self.open.clone(), shares(&self.state(), &self.earlier, &self.open, &observer)].concat()
    }

    fn observe(&mut self, now: u64) {
        let found = self.observed(now);
        self.told.extend(self.recorder.observe(UnixTime(START + now), Some(found)));
        self.earlier.note(&self.state(), UnixTime(START + now));
    }

    fn add(&mut self, command: &str, at: u64, rest: &[&str]) {
        match (command, rest) {
            ("event", &[node, kind, resource, ref text @ ..]) => {
                self.note(at, [node, kind, resource], &text.join(" "));
            }
            ("log", &[kind, resource, also, ref text @ ..]) => {
                self.log(at, [kind, resource, also], &text.join(" "));
            }
            ("repeated", &[node, kind]) => {
                let first = self.told.iter().find(|told| told.kind == kind).expect("an event").clone();
                self.told.insert(0, Entry { at: UnixTime(START + at), node: node.into(), ..first });
            }
            ("silent", &[node, "by", by]) => {
                self.note(at, [by, "node_silent", node], &format!("{node} does not respond"));
            }
            ("taken", &[node, modules]) => {
                let text = format!("{node} lost 1365 buckets (epoch 9)");
                let moved = self.log(at, ["buckets_moved", node, modules], &text).id.clone();
                let text = "new owners accept the clients of 1365 buckets (epoch 10)";
                self.log(at + 100, ["buckets_activated", "buckets", "-"], text).cause = moved;
            }
            ("unstartable", &[node, module]) => {
                let why = "start_both ended with exit code 1";
                for after in [0, 1_500, 3_000] {
                    self.note(at + after, [node, "script_failed", module], why);
                }
                let text = format!("{module} is in STOP (not ready): {why}");
                self.note(at + 3_001, [node, "module_state", module], &text);
            }
            ("node1-loses-quorum", []) => {
                let text = "node1 lost quorum and accepts no clients: node2 and node3 do not respond";
                let lost = self.note(at, ["node1", "quorum_lost", "node1"], text);
                lost.also = words("node2,node3");
                let (lost, text) = (lost.id.clone(), "no node that node1 reaches serves shop");
                self.note(at, ["node1", "service_stopped", "shop"], text).cause = lost;
            }
            ("open", &[code, resource, place, ref text @ ..]) => {
                let text = text.join(" ");
                let (cause, next) = text.split_once(" | ").unwrap_or((&text, "farmctl node list"));
                self.open(at, [code, resource, place], cause, next);
            }
            ("absent", &[node]) => {
                self.open(
                    at,
                    ["node_silent", node, "-"],
                    &format!("{node} does not respond"),
                    "farmctl node list",
                );
            }
            ("stopped", &[node, module]) => {
                let next = format!("farmctl module applog {module} --node {node}");
                self.open(
                    at,
                    ["application_stopped", module, node],
                    &format!("{module} is stopped on {node}"),
                    &next,
                );
            }
            _ => panic!("unknown command: {command} {rest:?}"),
        }
    }

    fn ask(&self, question: &Question, now: u64) -> Option<Story> {
        let (record, live) = (self.told.as_slice(), self.observed(now));
        let (silent, unrecorded) = (self.silent.as_slice(), self.unrecorded.as_slice());
        story(&Known { record, live: &live, silent, unrecorded, now: UnixTime(START + now) }, question)
    }

    /// The share, the start and the end of each interruption that the record alone shows for the last incident.
    fn interruptions(&self) -> Vec<(u32, u64, Option<u64>)> {
        let known = Known { record: &self.told, now: UnixTime(START + 60_000), ..Known::default() };
        let gaps = story(&known, &Question::default()).expect("an incident").interruptions;
        gaps.iter().map(|gap| (gap.permille, gap.from.0 - START, gap.to.map(|to| to.0 - START))).collect()
    }

    fn answer(&mut self, command: &[&str]) -> String {
        match command {
            ["reset"] => *self = Self::default(),
            ["green"] => self.open.clear(),
            ["buckets"] => self.has_buckets = true,
            ["leader", node] => self.open.iter_mut().for_each(|entry| entry.node = (*node).into()),
            ["no-answer", nodes] => self.silent = words(nodes),
            ["earlier-version", nodes] => self.unrecorded = words(nodes),
            ["isolated"] => self.open.iter_mut().for_each(|entry| entry.isolated = true),
            ["observe", times @ ..] => (0..times.len()).for_each(|i| self.observe(number(times, i))),
            ["restart"] => {
                let ends = Recorder::resume(&self.told);
                self.told.extend(ends);
                self.recorder = Recorder::default();
            }
            ["why", about @ ..] => {
                let question =
                    Question { about: about.iter().map(|name| (*name).into()).collect(), at: None };
                return self
                    .ask(&question, 60_000)
                    .map_or("nothing is known".into(), |story| story.lines.join("\n"));
            }
            ["list"] => {
                let (live, now) = (self.observed(60_000), UnixTime(START + 60_000));
                let all = stories(&Known { record: &self.told, live: &live, now, ..Known::default() });
                return all.iter().map(|one| format!("{}: {}\n", one.cause.text, one.clients)).collect();
            }
            ["events-at", _] => {
                let question =
                    Question { at: Some(UnixTime(START + number(command, 1))), ..Question::default() };
                let events = self.ask(&question, 300_000).expect("an incident").events;
                return events.into_iter().map(|told| format!("{}\n", told.text)).collect();
            }
            _ => self.add(command[0], number(command, 1), &command[2..]),
        }
        String::new()
    }
}

#[test]
fn incidents_are_told_as_recorded() {
    let mut journals = Journals::default();
    let mut previous = String::new();
    play("incident", |command| {
        let answer = journals.answer(command);
        let is_repeated = std::mem::replace(&mut previous, answer.clone()) == answer && !answer.is_empty();
        if is_repeated { "the same".into() } else { answer }
    });
}

#[test]
fn a_large_farm_that_fails_all_the_time_is_told_at_once() {
    // As many events as 30 nodes may have told. What compares each with each takes minutes.
    let mut journals = Journals::default();
    for n in 0..30_000 {
        let (node, module) = (format!("node{}", n % 30), format!("shop{}", n % 7));
        journals.note(n * 700, [&node, "process_down", &module], "nginx runs 0 times");
    }
    journals.add("stopped", 30_000 * 700, &["node1", "shop1"]);
    assert!(journals.answer(&["why"]).starts_with("Cause: nginx runs 0 times"));
}

#[test]
fn a_module_has_no_unserved_share_before_its_first_owner() {
    let service = (IpAddr::from([192, 0, 2, 1]).into(), Protocol::Tcp, 80.into());
    let mut module = Module {
        services: [(service, Criterion::SourceAddress.into())].into(),
        ..Module::new(ModuleKind::Farm, 0, 2)
    };
    let unserved = |module: &Module| -> Vec<u32> {
        let modules = [(ModuleName("web".into()), module.clone())].into();
        let state = ClusterState { modules, nodes: [(NodeId(1), node(1))].into(), ..ClusterState::default() };
        let found = shares(&state, &EarlierOwners::default(), &[], &Entry::default());
        found.into_iter().filter_map(|share| Some(share.observation?.unserved_permille)).collect()
    };
    assert!(unserved(&module).is_empty());
    module.assignment[0].current = Some(NodeId(1));
    assert_eq!(unserved(&module), [500]);
}

#[test]
fn a_fault_that_several_servers_share_counts_for_each_of_them() {
    let mut journals = Journals { has_buckets: true, ..Journals::default() };
    journals.open(0, ["port_blocked", "web", "node1"], "blocked on node1, node3", "");
    let share = journals.observed(5_000).pop().and_then(|share| share.observation);
    assert_eq!(share.map(|share| share.unserved_permille), Some(666));
}

#[test]
fn an_outage_that_a_health_check_has_found_is_a_lower_bound() {
    for (cause, is_bound) in [("check_down", true), ("process_down", false)] {
        let mut journals = Journals { has_buckets: true, ..Journals::default() };
        journals.observe(0);
        journals.note(1_000, ["node1", cause, "web"], "it failed");
        journals.open(1_000, ["not_served", "web", "-"], "no node serves web", "");
        journals.observe(1_500);
        journals.observe(2_000);
        let answer = journals.answer(&["why"]);
        assert_eq!(answer.contains("at least"), is_bound, "{answer}");
    }
}

#[test]
fn an_outage_that_a_full_accept_queue_has_shown_is_a_lower_bound() {
    for (code, is_bound) in [("accept_queue_full", true), ("port_blocked", false)] {
        let mut journals = Journals { has_buckets: true, ..Journals::default() };
        journals.observe(0);
        journals.open(1_000, [code, "web", "node1"], "it fails on node1", "");
        journals.observe(4_500);
        let answer = journals.answer(&["why"]);
        assert_eq!(answer.contains("at least"), is_bound, "{answer}");
    }
}

#[test]
fn clients_that_a_failing_server_forwards_are_served() {
    for (condition, unserved) in [(["no_listener", "web", "node1"], 0), (["node_silent", "node1", "-"], 333)]
    {
        let mut journals = Journals { has_buckets: true, is_moving: true, ..Journals::default() };
        journals.open(0, condition, "it fails on node1", "");
        let share = journals.observed(5_000).pop().and_then(|share| share.observation);
        assert_eq!(share.map(|share| share.unserved_permille), Some(unserved), "{condition:?}");
    }
}

#[test]
fn an_incident_is_not_resolved_while_its_server_is_tried_again() {
    let mut journals = Journals { has_buckets: true, ..Journals::default() };
    journals.note(0, ["node1", "process_down", "web"], "nginx runs 0 times");
    journals.log(4_000, ["module_opened", "web", "node1"], "web is up on node1");
    journals.open(4_500, ["connections_failing", "web", "node1"], "no connection completes on node1", "");
    [9_000, 10_000, 20_000].into_iter().for_each(|now| journals.observe(now));
    journals.open.clear();
    journals.open(20_200, ["connections_retried", "web", "node1"], "node1 gets clients again", "");
    let story = journals.ask(&Question::default(), 22_000).expect("an incident");
    assert!(story.is_open && story.cause.kind.starts_with("connections_"), "{:#?}", story.lines);
    assert!(!story.interruptions.is_empty(), "{:#?}", story.lines);
}

#[test]
fn an_outage_is_not_hidden_by_what_ended_it() {
    let after = |[kind, resource]: [&str; 2], at: Option<u64>| {
        let mut journals = Journals { has_buckets: true, ..Journals::default() };
        journals.observe(0);
        journals.open(1_000, ["port_blocked", "web", "node1"], "blocked on node1", "");
        [1_500, 2_000, 20_200].into_iter().for_each(|now| journals.observe(now));
        journals.open.clear();
        journals.log(20_600, [kind, resource, "-"], "it came last");
        journals.observe(20_700);
        let question = Question { at: at.map(|at| UnixTime(START + at)), ..Question::default() };
        journals.ask(&question, 25_000).expect("an incident").cause.kind
    };
    assert_eq!(after(["weight_set", "node2"], None), "port_blocked");
    assert_eq!(after(["process_down", "shop"], Some(20_100)), "port_blocked");
    assert_eq!(
        after(["process_down", "shop"], Some(20_500)),
        "port_blocked",
        "it may have lasted until then"
    );
    assert_eq!(after(["process_down", "shop"], Some(22_000)), "process_down");
    assert_eq!(after(["process_down", "shop"], None), "process_down");
}

#[test]
fn a_share_that_has_changed_is_an_upper_bound() {
    let mut journals = Journals { has_buckets: true, ..Journals::default() };
    journals.observe(0);
    for (at, nodes) in [(1_000, "node1"), (5_000, "node1, node3")] {
        journals.open.clear();
        journals.open(at, ["port_blocked", "web", "node1"], &format!("blocked on {nodes}"), "");
        [at + 500, at + 1_000].into_iter().for_each(|now| journals.observe(now));
        let answer = journals.answer(&["why"]);
        assert_eq!(answer.contains("Clients: up to 67%"), at == 5_000, "{answer}");
    }
}

/// The application fails while the farm has no quorum, and the fault is confirmed afterwards.
#[test]
fn the_time_of_an_outage_does_not_count_for_a_share_too() {
    let mut journals = Journals { has_buckets: true, ..Journals::default() };
    journals.note(10_000, ["node1", "service_stopped", "web"], "no node serves web");
    journals.note(20_000, ["node1", "service_resumed", "web"], "web is served again");
    journals.observe(22_500);
    journals.open(13_000, ["no_listener", "web", "node1"], "nothing listens on node1", "");
    [23_000, 23_500, 25_000].into_iter().for_each(|now| journals.observe(now));
    journals.open.clear();
    journals.observe(25_500);
    let clients = journals.ask(&Question::default(), 30_000).expect("an incident").clients.text;
    assert_eq!(clients, "web not served for 10.000 s; 33% of the clients of web not served for 5.000 s");
}

#[test]
fn a_leader_that_loses_its_lease_records_no_exact_end() {
    let mut journals = Journals { has_buckets: true, ..Journals::default() };
    journals.observe(0);
    journals.open(500, ["not_served", "web", "-"], "no node serves web", "");
    [500, 1_000].into_iter().for_each(|now| journals.observe(now));
    journals.answer(&["isolated"]);
    journals.observe(1_500);
    let ends = journals.told.iter().filter(|entry| entry.observation.as_ref().is_some_and(|o| o.ended));
    assert_eq!(ends.map(|end| end.inexact).collect::<Vec<_>>(), [true, true]);
}

#[test]
fn a_share_begins_when_its_buckets_come_to_a_failing_server() {
    let mut journals = Journals { has_buckets: true, is_moving: true, ..Journals::default() };
    journals.observe(0);
    journals.open(500, ["no_listener", "web", "node1"], "it fails on node1", "");
    [500, 1_000, 9_000].into_iter().for_each(|now| journals.observe(now));
    journals.is_moving = false;
    [9_500, 10_000].into_iter().for_each(|now| journals.observe(now));
    let share = journals.told.last().expect("the share");
    assert_eq!((share.kind.as_str(), share.at.0 - START), ("clients_unserved", 9_000));
}

#[test]
fn a_fault_that_is_confirmed_late_has_no_share_while_other_servers_had_all_clients() {
    for (owner, began) in [(2, 5_900), (1, 3_400)] {
        let mut journals = Journals { has_buckets: true, only_owner: Some(owner), ..Journals::default() };
        [3_900, 5_900].into_iter().for_each(|now| journals.observe(now));
        journals.only_owner = None;
        journals.observe(6_400);
        journals.open(3_400, ["port_blocked", "web", "node1"], "blocked on node1, node3", "");
        let live = journals.ask(&Question::default(), 6_800).expect("an incident").interruptions;
        assert_eq!(live.iter().map(|gap| gap.from.0 - START).collect::<Vec<_>>(), [began], "node{owner}");
        [6_900, 7_400].into_iter().for_each(|now| journals.observe(now));
        assert_eq!(journals.interruptions(), [(666, began, None)], "node{owner}");
    }
}

#[test]
fn an_outage_that_another_one_continues_is_a_lower_bound() {
    for (second, is_bound) in [(20_500, true), (26_000, false)] {
        let clients = followed_at(second).clients.text;
        assert_eq!(clients.contains("at least"), is_bound, "{clients}");
    }
}

#[test]
fn an_outage_that_continues_another_one_is_a_lower_bound() {
    let last = followed_at(19_900).interruptions.pop().expect("an interruption");
    assert_eq!((last.from.0 - START, last.bound), (19_900, Bound::AtLeast));
}

#[test]
fn a_pause_that_is_shorter_than_the_precision_of_the_record_does_not_divide_an_outage() {
    let divided = vec![(1_000, Some(5_000)), (6_500, Some(21_000))];
    let whole = vec![(1_000, Some(21_000))];
    for (second, expected) in [(5_050, &whole), (5_900, &whole), (6_500, &divided)] {
        let mut journals = Journals { has_buckets: true, ..Journals::default() };
        journals.note(950, ["node1", "process_down", "web"], "no process runs");
        journals.log(1_000, ["service_stopped", "web", "-"], "no node serves web");
        journals.log(5_000, ["service_resumed", "web", "-"], "web is served again");
        journals.observe(5_000);
        journals.open(second, ["port_blocked", "web", "node1"], "blocked on node1, node2, node3", "");
        [second + 3_000, 21_000].into_iter().for_each(|now| journals.observe(now));
        journals.open.clear();
        journals.observe(21_500);
        let gaps = journals.ask(&Question::default(), 40_000).expect("an incident").interruptions;
        let times = gaps.iter().map(|gap| (gap.from.0 - START, gap.to.map(|to| to.0 - START)));
        assert_eq!(&times.collect::<Vec<_>>(), expected, "blocked at {second}");
    }
}

#[test]
fn a_failover_during_an_outage_does_not_hide_it() {
    for (cut, cause) in [(1_300, "port_blocked"), (4_000, "port_blocked"), (9_000, "node_silent")] {
        let mut journals = Journals { has_buckets: true, ..Journals::default() };
        journals.observe(500);
        journals.open(1_000, ["port_blocked", "web", "node2"], "blocked on node2", "");
        [4_500, 5_500].into_iter().for_each(|now| journals.observe(now));
        journals.only_owner = Some(1);
        [6_000, 11_000].into_iter().for_each(|now| journals.observe(now));
        journals.open.clear();
        journals.observe(11_500);
        journals.add("silent", cut, &["node3", "by", "node1"]);
        journals.add("taken", cut + 200, &["node3", "web"]);
        let story = journals.ask(&Question::default(), 20_000).expect("an incident");
        assert_eq!(story.cause.kind, cause, "cut at {cut}");
    }
}

#[test]
fn an_application_that_serves_between_its_crashes_has_an_outage_for_each() {
    let outages = [(1_000, 1_100), (2_000, 2_100), (3_000, 4_100), (4_600, 9_000), (9_050, 12_000)];
    let mut journals = Journals { has_buckets: true, ..Journals::default() };
    for (from, to) in outages {
        journals.note(from - 20, ["node1", "process_down", "web"], "no process runs");
        journals.log(from, ["service_stopped", "web", "-"], "no node serves web");
        journals.log(to, ["service_resumed", "web", "-"], "web is served again");
    }
    let expected = [(1_000, 1_100), (2_000, 2_100), (3_000, 4_100), (4_600, 12_000)];
    assert_eq!(journals.interruptions(), expected.map(|(from, to)| (1000, from, Some(to))));
}

/// An outage that lasts until 20 s, after which one with another cause begins at `second`.
fn followed_at(second: u64) -> Story {
    let mut journals = Journals { has_buckets: true, ..Journals::default() };
    journals.observe(0);
    journals.log(900, ["weight_set", "web", "node1"], "weight of node1 for web is 0");
    journals.log(1_000, ["service_stopped", "web", "-"], "no node serves web");
    journals.log(20_000, ["service_resumed", "web", "-"], "web is served again");
    journals.observe(second - 100);
    journals.open(second, ["no_listener", "web", "node1"], "it fails on node1, node2, node3", "");
    [second + 3_000, second + 4_000].into_iter().for_each(|now| journals.observe(now));
    let question = Question { at: Some(UnixTime(START + 10_000)), ..Question::default() };
    journals.ask(&question, 40_000).expect("an incident")
}

#[test]
fn a_retry_does_not_hide_the_outage_before_it() {
    let mut journals = Journals { has_buckets: true, ..Journals::default() };
    journals.observe(0);
    journals.open(500, ["connections_failing", "web", "node1"], "none completes on node1, node2, node3", "");
    [4_000, 5_000, 51_000].into_iter().for_each(|now| journals.observe(now));
    journals.open.clear();
    journals.open(51_200, ["connections_retried", "web", "node3"], "node3 gets clients again", "");
    [51_500, 52_000, 55_000].into_iter().for_each(|now| journals.observe(now));
    journals.open.clear();
    journals.observe(55_500);
    let answer = journals.answer(&["why"]);
    assert!(answer.contains("Clients: web not served for 50"), "{answer}");
}

#[test]
fn an_outage_does_not_begin_with_the_first_server_that_had_its_fault() {
    for (first, spreads_at, (from, is_bound)) in [
        ("node1", 30_000, (29_500, true)),
        ("node3", 30_000, (29_500, true)),
        ("node1", 5_000, (1_000, false)),
    ] {
        let mut journals = Journals { has_buckets: true, ..Journals::default() };
        journals.observe(3_500);
        journals.open(1_000, ["port_blocked", "web", first], &format!("blocked on {first}"), "");
        [4_000, spreads_at - 500].into_iter().for_each(|now| journals.observe(now));
        journals.open.clear();
        journals.open(1_000, ["port_blocked", "web", "node1"], "blocked on node1, node2, node3", "");
        [spreads_at, spreads_at + 500].into_iter().for_each(|now| journals.observe(now));
        let is_total =
            |entry: &&Entry| entry.observation.as_ref().is_some_and(|o| o.unserved_permille == 1000);
        let total = journals.told.iter().find(is_total).expect("the outage");
        assert_eq!((total.at.0 - START, total.inexact), (from, is_bound), "{first} {spreads_at}");
    }
}

#[test]
fn an_outage_begins_with_its_youngest_cause_whichever_is_confirmed_last() {
    for (first, second) in [(500, 700), (700, 500)] {
        let mut journals = Journals { has_buckets: true, ..Journals::default() };
        journals.observe(3_500);
        journals.open(first, ["no_listener", "web", "node2"], "it fails on node2", "");
        [4_000, 6_000].into_iter().for_each(|now| journals.observe(now));
        journals.open(second, ["port_blocked", "web", "node1"], "blocked on node1, node3", "");
        journals.observe(6_500);
        assert_eq!(journals.interruptions().last(), Some(&(1000, 700, None)), "{first} {second}");
    }
}

#[test]
fn an_outage_is_recorded_until_its_last_server_recovers() {
    let mut journals = Journals { has_buckets: true, ..Journals::default() };
    journals.observe(0);
    let all = "node1, node2, node3";
    for (now, nodes) in [(4_000, all), (20_000, all), (20_500, "node1, node2"), (21_000, "node1")] {
        journals.open(500, ["port_blocked", "web", "node1"], &format!("blocked on {nodes}"), "");
        journals.observe(now);
        journals.open.clear();
    }
    journals.observe(21_500);
    let expected = [(1000, 500, Some(20_000)), (666, 20_000, Some(20_500)), (333, 20_500, Some(21_000))];
    assert_eq!(journals.interruptions(), expected);
}

#[test]
fn an_outage_that_is_recorded_twice_is_one_interruption() {
    let once = vec![(1000, 3_000, Some(24_800))];
    let twice = vec![(1000, 3_000, Some(20_000)), (1000, 21_000, Some(24_800))];
    for (stopped, expected) in [(4_100, once), (21_000, twice)] {
        let mut journals = Journals { has_buckets: true, ..Journals::default() };
        journals.observe(0);
        journals.open(3_000, ["not_served", "web", "-"], "no node serves web", "");
        [4_200, 20_000].into_iter().for_each(|now| journals.observe(now));
        journals.open.clear();
        journals.observe(20_500);
        journals.note(stopped, ["node1", "service_stopped", "web"], "no node serves web");
        journals.note(24_800, ["node1", "service_resumed", "web"], "web is served again");
        assert_eq!(journals.interruptions(), expected);
    }
}

#[test]
fn a_loss_that_cannot_be_counted_is_not_denied() {
    for condition in [["forwarding_blocked", "node1", "-"], ["vip_duplicate", "192.0.2.1", "-"]] {
        let mut journals = Journals { has_buckets: true, ..Journals::default() };
        journals.open(1_000, condition, "it fails", "");
        let answer = journals.answer(&["why"]);
        assert!(answer.contains("Clients: some may not have been served"), "{answer}");
    }
}

#[test]
fn the_cause_of_a_cut_is_what_the_quorum_saw() {
    let mut journals = Journals::default();
    journals.add("node1-loses-quorum", 20_000, &[]);
    journals.add("silent", 20_100, &["node1", "by", "node2"]);
    journals.add("taken", 20_400, &["node1", "shop"]);
    let answer = journals.answer(&["why"]);
    assert!(answer.starts_with("Cause: node1 does not respond"), "{answer}");
}

#[test]
fn a_failover_is_no_outage_without_the_record_of_its_leader() {
    // The activation follows the move after 100 ms. The last move is a planned one.
    for (moved, is_outage) in [(19_977, false), (19_800, false), (19_000, true)] {
        let mut journals = Journals::default();
        journals.add("node1-loses-quorum", 20_000, &[]);
        journals.add("taken", moved, &["node1", "shop"]);
        journals.note(29_000, ["node1", "lease_regained", "node1"], "it has a lease again");
        journals.note(29_000, ["node1", "service_resumed", "shop"], "shop is served again");
        let answer = journals.answer(&["why", "shop"]);
        assert_eq!(answer.contains("not served for 9.000 s"), is_outage, "{moved}: {answer}");
        assert_eq!(answer.contains("waited up to 0.100 s"), !is_outage, "{moved}: {answer}");
    }
}

#[test]
fn the_report_of_a_leader_without_a_quorum_ends_with_that_outage() {
    let mut journals = Journals::default();
    journals.add("silent", 980, &["node2", "by", "node1"]);
    journals.add("node1-loses-quorum", 1_000, &[]);
    journals.note(11_000, ["node1", "lease_regained", "node1"], "it has a lease again");
    journals.note(11_000, ["node1", "service_resumed", "shop"], "shop is served again");
    journals.add("silent", 25_000, &["node2", "by", "node1"]);
    journals.add("taken", 25_010, &["node2", "shop"]);
    journals.note(35_000, ["node1", "node_heard", "node2"], "node2 responds again");
    let answer = journals.answer(&["why", "node2"]);
    assert!(answer.contains("35s ago") && !answer.contains("not served"), "{answer}");
}

#[test]
fn a_move_does_not_hide_an_outage_in_which_no_node_had_a_lease() {
    for moved in [20_400, 30_000] {
        // A further node without a lease, and the time of that. The last one is no elector.
        for (other, (lost, regained), is_outage) in [
            ("node2", (19_900, 39_900), true),
            ("node2", (5_000, 50_000), true),
            ("node2", (19_900, 22_000), false),
            ("node2", (5_000, 19_500), false),
            ("node4", (19_900, 39_900), false),
        ] {
            let mut journals = Journals::default();
            journals.note(lost, [other, "lease_lost", other], "it has no lease");
            journals.note(regained, [other, "lease_regained", other], "it has a lease again");
            journals.add("node1-loses-quorum", 20_000, &[]);
            journals.add("taken", moved, &["node1", "shop"]);
            journals.note(40_000, ["node1", "lease_regained", "node1"], "it has a lease again");
            journals.note(40_000, ["node1", "service_resumed", "shop"], "shop is served again");
            let expected = Vec::from_iter(is_outage.then_some((1000, 20_000, Some(40_000))));
            assert_eq!(journals.interruptions(), expected, "{moved} {other} {lost} {regained}");
        }
    }
}

/// The other daemons were killed, so they have recorded nothing. The application of node1 has failed meanwhile.
#[test]
fn a_move_after_the_return_of_the_quorum_does_not_hide_the_outage() {
    for (regained, moved, is_outage) in
        [(40_000, 40_600, true), (40_000, 39_900, true), (40_000, 30_000, false), (23_000, 22_500, false)]
    {
        let mut journals = Journals::default();
        journals.add("node1-loses-quorum", 20_000, &[]);
        journals.add("taken", moved, &["node1", "shop"]);
        journals.note(regained, ["node1", "lease_regained", "node1"], "it has a lease again");
        journals.note(regained + 700, ["node1", "service_resumed", "shop"], "shop is served again");
        let expected = Vec::from_iter(is_outage.then_some((1000, 20_000, Some(regained + 700))));
        assert_eq!(journals.interruptions(), expected, "{regained} {moved}");
    }
}

#[test]
fn failed_starts_are_one_incident_until_one_succeeds() {
    for (opened, began) in [(None, 0), (Some(100_000), 200_000)] {
        let mut journals = Journals::default();
        [0, 60_000, 200_000].into_iter().for_each(|at| journals.add("unstartable", at, &["node2", "shop"]));
        opened
            .into_iter()
            .for_each(|at| _ = journals.log(at, ["module_opened", "shop", "node2"], "it is up"));
        let cause = journals.ask(&Question::default(), 210_000).expect("an incident").cause;
        assert_eq!(cause.at.0 - START, began);
    }
}
