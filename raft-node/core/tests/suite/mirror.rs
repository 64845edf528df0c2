//! Mirrors in a cluster: refusals, an operator's requests, and when the leader asks for a takeover. The model check covers the steps
//! of the two servers (`docs/model.md`).

use std::cmp::Ordering;
use std::collections::BTreeMap;

use farm_core::apply::{LEVEL, NewCluster};
use farm_core::command::{Body, Command};
use farm_core::id::{ClusterId, Decided, EntryId, FeatureLevel, NodeId};
use farm_core::keyring::Keyring;
use farm_core::mirror::Side::{A, B};
use farm_core::mirror::{
    Application, Connection, Data, Decision, EngineRole, EngineState, Entry, Failures, Ledger, Observation,
    Proposal, Reason, Remarks, Replica, Report, Side, Step, VolumeId, Wait, Wish,
};
use farm_core::model::{Mode, ModuleKind, Node, Outline, Readiness, Weight};
use farm_core::preview::PlannedAction;
use farm_core::state::ClusterState;
use farm_core::tiebreak::TieBreak;
use farm_core::tiebreak::decide::Kind;
use farm_core::time::{Span, UnixTime};
use farm_core::{drill, survival};

use crate::settled::web;
use crate::world::{World, code, node, service};

const VOLUMES: [VolumeId; 2] = [VolumeId(10), VolumeId(11)];

fn ready(side: Side) -> Report {
    Report {
        volume: VOLUMES[side],
        data: Data::Complete,
        ahead: false,
        diverged: false,
        has_files: false,
        promoted: false,
        willing: true,
        comparable: false,
        remarks: Remarks::default(),
    }
}

fn alone(side: Side) -> Entry {
    Entry::Alone(VOLUMES[side], UnixTime(60_000))
}

fn outline(state: &ClusterState, servers: [&str; 2], prefer: Option<&str>) -> Outline {
    Outline {
        kind: ModuleKind::Mirror,
        services: vec![(service(80), Mode::Directed)],
        weights: BTreeMap::new(),
        drain: None,
        application: true,
        pair: Some(state.pair(&web(), &servers.map(String::from), prefer).unwrap()),
        priorities: BTreeMap::new(),
        other_weight: None,
        hold: None,
        standby: None,
    }
}

fn define(outline: Outline) -> Body {
    Body::ModuleApply { module: web(), outline, content: [1].into() }
}

/// Applies `body`, and returns the codes of its events.
fn apply(state: &mut ClusterState, body: Body) -> Result<Vec<&'static str>, &'static str> {
    let index = state.mirror(&web()).map_or(0, |mirror| mirror.ledger.generation.index) + 1_000;
    let outcome = state.apply(&Command::any(body), EntryId { index, ..EntryId::default() }).unwrap();
    outcome.result.map_err(code)?;
    Ok(outcome.events.iter().map(|event| event.kind.code().as_str()).collect())
}

fn ledger(state: &ClusterState) -> Ledger {
    state.mirror(&web()).unwrap().ledger
}

fn body(state: &ClusterState, side: Side, entry: Entry) -> Body {
    ledger(state).proposal(side, entry).command(&web()).body
}

fn enter(state: &mut ClusterState, side: Side, entry: Entry) -> Result<Vec<&'static str>, &'static str> {
    let body = body(state, side, entry);
    apply(state, body)
}

fn id(state: &ClusterState, side: Side) -> NodeId {
    state.node_named(["node2", "node3"][side]).unwrap()
}

/// node1 leads, and node2 and node3 hold a mirror.
struct Farm(World);

impl Farm {
    fn defined(prefer: Option<&str>) -> Self {
        let mut farm = Self(World::new(3, 4));
        farm.commit(Body::FinalizeLevel(FeatureLevel::MIRRORS));
        farm.commit(define(outline(&farm.0.state(), ["node2", "node3"], prefer)));
        farm
    }

    /// node2 is the primary, and node3 is fresh.
    fn running(prefer: Option<&str>) -> Self {
        let mut farm = Self::defined(prefer);
        for side in Side::BOTH {
            farm.enter(side, Entry::Report(ready(side)));
        }
        farm.enter(A, Entry::First(VOLUMES[A]));
        farm.take_over(A);
        farm
    }

    fn commit(&mut self, body: Body) {
        self.0.state().dry_run(&Command::any(body.clone())).unwrap();
        self.0.propose(body);
        self.0.run(50);
    }

    fn enter(&mut self, side: Side, entry: Entry) {
        self.commit(body(&self.0.state(), side, entry));
    }

    fn take_over(&mut self, side: Side) {
        self.enter(side, alone(side));
        self.commit(Body::ModuleReadiness { module: web(), node: self.id(side), readiness: Readiness::Open });
        self.enter(side.peer(), Entry::Fresh(VOLUMES[side.peer()]));
    }

    fn id(&self, side: Side) -> NodeId {
        id(&self.0.state(), side)
    }

    fn server(&mut self, side: Side) -> &mut crate::world::Server {
        let id = self.id(side);
        self.0.servers.get_mut(&id).unwrap()
    }

    fn handover_after(&mut self, ms: u64) -> Option<Reason> {
        self.0.run(ms);
        ledger(&self.0.state()).record.unwrap().handover
    }
}

fn running() -> ClusterState {
    Farm::running(None).0.state()
}

#[test]
fn the_connections_of_a_lost_primary_are_given_up_with_the_takeover() {
    let mut farm = Farm::running(None);
    farm.server(A).busy = true;
    farm.server(A).cut = true;
    assert_eq!(farm.handover_after(1_000), Some(Reason::Lost));
    farm.enter(B, alone(B));
    farm.commit(Body::ModuleReadiness { module: web(), node: farm.id(B), readiness: Readiness::Open });
    farm.0.run(200);
    let (state, primary) = (farm.0.state(), Some(farm.id(B)));
    let mut buckets = state.modules[&web()].assignment.iter();
    assert!(buckets.all(|b| (b.current, b.previous) == (primary, None)), "{}", farm.0.tail());
}

#[test]
fn connections_that_outlive_a_swap_are_not_drained() {
    let mut farm = Farm::running(None);
    farm.server(A).busy = true;
    farm.commit(farm.0.state().swap(&web()).unwrap().body);
    farm.take_over(B);
    farm.0.run(200);
    assert_eq!(farm.0.accepting().get(&farm.id(B)), Some(&4));
    assert!(farm.0.unsettled().is_empty(), "{}", farm.0.tail());
}

#[test]
fn a_mirror_waits_for_the_end_of_a_rolling_upgrade() {
    let mut state = World::new(3, 4).state();
    let body = define(outline(&state, ["node2", "node3"], None));
    apply(&mut state, Body::FinalizeLevel(FeatureLevel::KEYS)).unwrap();
    assert_eq!(apply(&mut state, body.clone()), Err("level_not_final"));
    apply(&mut state, Body::FinalizeLevel(FeatureLevel::MIRRORS)).unwrap();
    assert!(apply(&mut state, body).is_ok());
}

#[test]
fn a_mirror_and_a_plain_tie_break_exclude_each_other() {
    let routers = [([10, 0, 0, 250].into(), [2, 0, 0, 0, 0, 250])].into();
    let plain = TieBreak { kind: Kind::Plain, routers, address: None, start_alone: None, rehearsed: None };
    let exclusive = TieBreak { kind: Kind::Exclusive, address: Some([10, 0, 0, 99].into()), ..plain.clone() };
    let mut state = Farm::defined(None).0.state();
    let again = define(outline(&state, ["node2", "node3"], None));
    assert_eq!(apply(&mut state, Body::TieBreakSet(Some(plain.clone()))), Err("mirror_tie_break"));
    apply(&mut state, Body::TieBreakSet(Some(exclusive))).unwrap();
    apply(&mut state, Body::ModuleRemove(web())).unwrap();
    apply(&mut state, Body::TieBreakSet(Some(plain))).unwrap();
    assert_eq!(apply(&mut state, again), Err("mirror_tie_break"));
}

#[test]
fn a_refused_change_leaves_the_mirror_as_it_was() {
    let mut state = running();
    let (before, same) = (state.clone(), outline(&state, ["node2", "node3"], None));
    let (node, weight) = (id(&state, B), Weight(5));
    for (refusal, body) in [
        ("module_kind", Body::WeightSet { module: web(), node, weight }),
        ("module_kind", define(Outline { weights: [(node, weight)].into(), ..same.clone() })),
        ("module_kind", define(Outline { pair: None, ..same.clone() })),
        ("kind_conflict", define(Outline { kind: ModuleKind::Farm, pair: None, ..same })),
        ("mirror_last_copy", define(outline(&state, ["node1", "node3"], None))),
        ("mirror_void", Body::ModuleReadiness { module: web(), node, readiness: Readiness::Open }),
        ("mirror_void", Proposal::BARRIER.command(&web()).body),
        ("mirror_void", body(&state, B, Entry::Alone(VolumeId(99), UnixTime(0)))),
        ("mirror_void", body(&state, B, Entry::First(VOLUMES[B]))),
        ("mirror_void", body(&state, B, Entry::Found(VOLUMES[B]))),
    ] {
        assert_eq!(apply(&mut state, body.clone()), Err(refusal), "{body:?}");
        assert_eq!(state, before);
    }
}

#[test]
fn a_mirror_has_exactly_two_known_servers() {
    let (two, three) = (World::new(2, 4).state(), World::new(3, 4).state());
    assert_eq!(two.pair(&web(), &[], Some("NODE2")).unwrap().prefer, Some(B));
    let wrong: [(&[&str], _); 4] = [
        (&[], None),
        (&["node1", "Node1"], None),
        (&["node1", "node9"], None),
        (&["node1", "node2"], Some("node3")),
    ];
    for (nodes, prefer) in wrong {
        let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        assert_eq!(three.pair(&web(), &nodes, prefer).map_err(code), Err("mirror_servers"), "{nodes:?}");
    }
    assert_eq!(running().pair(&web(), &[], None).unwrap().servers, ["node2", "node3"]);
}

#[test]
fn a_replaced_secondary_is_not_fresh_and_its_entries_are_void() {
    let mut state = running();
    let (late, replace) =
        (body(&state, B, Entry::Fresh(VOLUMES[B])), define(outline(&state, ["node1", "node2"], None)));
    apply(&mut state, replace).unwrap();
    assert_eq!(apply(&mut state, late), Err("mirror_void"));
    let mirror = state.mirror(&web()).unwrap();
    assert_eq!(
        (mirror.primary(), mirror.is_fresh("node2"), mirror.is_fresh("node1")),
        (Some("node2"), true, false)
    );
}

#[test]
fn the_server_with_the_only_fresh_volume_cannot_leave() {
    let mut state = running();
    let leave = Side::BOTH.map(|side| Command::any(Body::NodeLeave(id(&state, side))));
    assert_eq!(state.dry_run(&leave[A]), Ok(()));
    let generation = state.generation.next(Decided::People, id(&state, A), 1);
    for first in [leave[B].body.clone(), Body::TakeOver { generation, overruled: vec![id(&state, B)] }] {
        let mut state = state.clone();
        apply(&mut state, first).unwrap();
        assert_eq!(
            (state.dry_run(&leave[A]).map_err(code), state.dry_run(&leave[B])),
            (Err("mirror_last_copy"), Ok(()))
        );
    }
    assert_eq!(enter(&mut state, A, alone(A)), Ok(vec!["mirror_alone"]));
    assert_eq!(leave.map(|leave| state.dry_run(&leave).map_err(code)), [Err("mirror_last_copy"), Ok(())]);
}

#[test]
fn a_takeover_closes_the_old_primary_and_voids_its_entries() {
    let mut state = running();
    let late = body(&state, A, alone(A));
    assert_eq!(enter(&mut state, B, alone(B)), Ok(vec!["mirror_failover", "module_closed"]));
    assert_eq!(enter(&mut state, A, alone(A)), Err("mirror_void"));
    assert_eq!(enter(&mut state, A, Entry::Fresh(VOLUMES[A])), Ok(vec!["mirror_fresh"]));
    assert_eq!(apply(&mut state, late), Err("mirror_void"));
}

#[test]
fn only_a_tie_break_keeps_the_record_out_of_doubt() {
    let before = running();
    for (by, wait) in [
        (Decided::TieBreak, None),
        (Decided::StartAlone, Some(Wait::Peer)),
        (Decided::People, Some(Wait::Peer)),
    ] {
        let mut state = before.clone();
        let generation = state.generation.next(by, id(&state, B), 1);
        apply(&mut state, Body::TakeOver { generation, overruled: vec![id(&before, A)] }).unwrap();
        assert_eq!(ledger(&state).undecided(), wait, "{by:?}");
        assert_eq!(enter(&mut state, B, alone(B)).is_ok(), wait.is_none(), "{by:?}");
    }
    let founder = Node { id: NodeId(9_000), ..node(2) };
    let new = NewCluster { cluster: ClusterId([1; 16]), nonce: 1, founder, keyring: Keyring::default() };
    assert_eq!(enter(&mut before.restored_as(new).unwrap(), A, alone(A)), Err("mirror_void"));
}

#[test]
fn an_operator_chooses_if_both_servers_have_files() {
    let mut state = Farm::defined(None).0.state();
    assert_eq!(state.make_primary(&web(), "node3", true, true).map_err(code), Err("mirror_not_ready"));
    enter(&mut state, B, Entry::Report(Report { data: Data::Blank, ..ready(B) })).unwrap();
    assert_eq!(state.make_primary(&web(), "node3", false, true).map_err(code), Err("mirror_data_loss"));
    for side in Side::BOTH {
        let report = Report { data: Data::Blank, has_files: true, comparable: true, ..ready(side) };
        enter(&mut state, side, Entry::Report(report)).unwrap();
    }
    assert_eq!(ledger(&state).undecided(), Some(Wait::FirstChoice));
    let first = state.make_primary(&web(), "node3", false, true).unwrap().unwrap();
    assert_eq!(apply(&mut state, first.body), Ok(vec!["mirror_primary"]));
    assert_eq!(state.make_primary(&web(), "node3", true, true), Ok(None));
}

#[test]
fn force_names_the_loss_and_is_used_only_as_a_last_resort() {
    let mut state = running();
    assert_eq!(state.make_primary(&web(), "node3", true, true), Ok(Some(state.swap(&web()).unwrap())));
    enter(&mut state, A, alone(A)).unwrap();
    enter(&mut state, A, Entry::Report(Report { promoted: true, ahead: true, ..ready(A) })).unwrap();
    assert_eq!(state.swap(&web()).map_err(code), Err("mirror_not_ready"));
    assert_eq!(state.make_primary(&web(), "node3", true, true).map_err(code), Err("mirror_not_ready"));
    let refusal = state.make_primary(&web(), "node3", false, false).unwrap_err();
    assert!(
        refusal.fact.contains("node2 has acknowledged since 1970-01-01T00:01:00Z would be lost"),
        "{refusal}"
    );
    let force = state.make_primary(&web(), "node3", true, false).unwrap().unwrap();
    assert_eq!(apply(&mut state, force.body), Ok(vec!["mirror_forced", "module_closed"]));
    assert_eq!(
        enter(&mut state, A, Entry::Fresh(VOLUMES[A])),
        Err("mirror_void"),
        "that volume is set aside"
    );
}

#[test]
fn the_tie_break_favours_the_data_and_then_the_primary() {
    let mut state = running();
    let ranks =
        |state: &ClusterState| Side::BOTH.map(|side| state.rank(id(state, side), id(state, side.peer())));
    assert_eq!(ranks(&state), [Ordering::Greater, Ordering::Less]);
    enter(&mut state, A, Entry::Report(Report { data: Data::Failed, ..ready(A) })).unwrap();
    assert_eq!(ranks(&state), [Ordering::Less, Ordering::Greater]);
    state.modules.clear();
    assert_eq!(ranks(&state), [Ordering::Equal; 2]);
}

#[test]
fn a_lost_primary_is_replaced_after_the_grace_period_and_the_clients_follow() {
    let mut farm = Farm::running(None);
    farm.server(A).cut = true;
    // The profile `fast`: 75 ms without a renewal, and a grace period of 650 ms.
    assert_eq!(farm.handover_after(600), None);
    assert_eq!(farm.handover_after(300), Some(Reason::Lost));
    farm.take_over(B);
    assert_eq!(farm.handover_after(500), None);
    assert!(
        farm.0.state().modules[&web()].assignment.iter().all(|bucket| bucket.current == Some(farm.id(B)))
    );
}

#[test]
fn a_primary_that_cannot_serve_hands_over_only_to_a_fresh_secondary() {
    type Failure = fn(&mut Farm);
    let failures: [(Reason, Failure); 6] = [
        (Reason::Lost, |farm| farm.server(A).ungranted = true),
        (Reason::Unreached, |farm| farm.server(A).unplugged = true),
        (Reason::Drained, |farm| farm.0.maintain(farm.id(A))),
        (Reason::Stopped, |farm| farm.enter(A, Entry::Report(Report { willing: false, ..ready(A) }))),
        (Reason::DiskFailed, |farm| farm.enter(A, Entry::Report(Report { data: Data::Failed, ..ready(A) }))),
        (Reason::DiskFailed, |farm| {
            farm.enter(A, Entry::Report(Report { volume: VolumeId(99), ..ready(A) }))
        }),
    ];
    for (reason, fail) in failures {
        let mut farm = Farm::running(None);
        farm.enter(A, alone(A));
        fail(&mut farm);
        assert_eq!(farm.handover_after(3_000), None, "{reason:?}");
        farm.enter(B, Entry::Fresh(VOLUMES[B]));
        assert_eq!(farm.handover_after(2_200), Some(reason));
    }
}

fn decide(state: &ClusterState, side: Side, engine: EngineState) -> Decision {
    Replica::default().decide(&Observation {
        side,
        prefer: None,
        ledger: Some(ledger(state)),
        engine: EngineState { volume: Some(VOLUMES[side]), ..engine },
        wish: Wish::Run,
        remarks: Remarks::default(),
        running: engine.mounted,
        now: UnixTime(60_000),
    })
}

#[test]
fn a_primary_that_must_detach_to_grow_stops_its_application_first_and_needs_a_record() {
    let engine = EngineState { role: EngineRole::Primary, data: Data::Complete, ..Default::default() };
    let known = Some(ledger(&running()));
    let detaching = |ledger, running, step| {
        let seen = Observation {
            side: A,
            prefer: None,
            ledger,
            engine,
            wish: Wish::Run,
            remarks: Remarks::default(),
            running,
            now: UnixTime(0),
        };
        let decision = Decision { step, application: Application::Run, wait: None }.detaching(&seen);
        (decision.step, decision.application)
    };
    assert_eq!(detaching(known, true, None), (None, Application::Stop));
    assert_eq!(detaching(known, false, None), (Some(Step::Demote), Application::Stop));
    assert_eq!(detaching(known, false, Some(Step::Resume)), (Some(Step::Resume), Application::Stop));
    assert_eq!(detaching(None, true, None), (None, Application::Run));
}

#[test]
fn a_frozen_primary_reports_its_failed_disk_before_it_is_aborted() {
    let mut state = running();
    let engine = EngineState {
        role: EngineRole::Primary,
        data: Data::Failed,
        frozen: true,
        mounted: true,
        ..Default::default()
    };
    let Some(Step::Propose(report)) = decide(&state, A, engine).step else { panic!("no report") };
    enter(&mut state, A, report.entry).unwrap();
    assert_eq!(decide(&state, A, engine).step, Some(Step::Abort));

    let repaired = EngineState { role: EngineRole::Secondary, data: Data::Complete, ..Default::default() };
    enter(&mut state, A, Entry::Report(ready(A))).unwrap();
    assert_eq!(decide(&state, A, repaired).wait, Some(Wait::Outdated));
}

#[test]
fn the_advice_after_two_failed_disks_leads_to_a_repair_and_then_to_a_choice() {
    let mut state = running();
    let mut advice = |data: [Data; 2]| {
        for side in Side::BOTH {
            enter(&mut state, side, Entry::Report(Report { data: data[side], ..ready(side) })).unwrap();
        }
        Side::BOTH.map(|side| {
            let engine = EngineState {
                role: EngineRole::Secondary,
                data: data[side],
                connection: Connection::Off,
                ..Default::default()
            };
            let wait = decide(&state, side, engine).wait;
            wait.map(|wait| wait.problem(&web(), state.mirror(&web()).unwrap(), side).cure)
                .unwrap_or_default()
        })
    };
    let stop = |node| format!("farmctl module stop web --node {node}");
    assert_eq!(advice([Data::Failed; 2]), [stop("node2"), stop("node3")]);
    assert_eq!(advice([Data::Incomplete, Data::Failed]), [stop("node3"), stop("node3")]);
    assert_eq!(advice([Data::Incomplete; 2]), ["farmctl module prim web NODE"; 2]);
}

#[test]
fn servers_with_the_same_failure_do_not_take_turns() {
    let (mut unreached, mut stopped) = (Farm::running(None), Farm::running(None));
    for side in Side::BOTH {
        unreached.server(side).unplugged = true;
        stopped.enter(side, Entry::Report(Report { willing: false, ..ready(side) }));
    }
    assert_eq!((unreached.handover_after(5_000), stopped.handover_after(5_000)), (None, None));
}

fn failed(side: Side) -> Entry {
    Entry::Report(Report { remarks: Remarks { failed: true, mounted_only: false }, ..ready(side) })
}

#[test]
fn only_a_primary_that_has_failed_after_its_peer_keeps_the_role() {
    let (mut state, marked) = (running(), Failures::resumed(true));
    enter(&mut state, A, failed(A)).unwrap();
    assert!(!ledger(&state).fails_on_both(A, &marked));
    enter(&mut state, B, failed(B)).unwrap();
    assert_eq!(Side::BOTH.map(|side| ledger(&state).fails_on_both(side, &marked)), [true, false]);
    assert!(!ledger(&state).fails_on_both(A, &Failures::default()));
}

#[test]
fn a_server_on_which_the_application_has_failed_gets_no_failback_but_replaces_a_lost_primary() {
    let mut farm = Farm::running(Some("node3"));
    farm.enter(B, failed(B));
    assert_eq!(farm.handover_after(12_000), None);
    farm.server(A).ungranted = true;
    assert_eq!(farm.handover_after(2_200), Some(Reason::Lost));
}

#[test]
fn a_swap_does_not_wait_for_a_server_that_fails() {
    for (side, then) in [(A, Some(Reason::Lost)), (B, None)] {
        let mut farm = Farm::running(None);
        farm.commit(farm.0.state().swap(&web()).unwrap().body);
        assert_eq!(farm.handover_after(3_000), Some(Reason::Swap));
        farm.server(side).cut = true;
        assert_eq!(farm.handover_after(2_200), then);
    }
}

#[test]
fn the_application_returns_three_times_to_a_preferred_primary_that_keeps_failing() {
    let mut farm = Farm::running(Some("node3"));
    for _ in 0..3 {
        assert_eq!(farm.handover_after(9_000), None);
        assert_eq!(farm.handover_after(1_200), Some(Reason::Preferred));
        farm.take_over(B);
        farm.take_over(A);
    }
    assert_eq!(farm.handover_after(11_000), None);
    farm.enter(B, Entry::Stable);
    assert_eq!(farm.handover_after(11_000), Some(Reason::Preferred));
}

#[test]
fn a_swap_outranks_the_preference() {
    let mut farm = Farm::running(Some("node2"));
    farm.commit(farm.0.state().swap(&web()).unwrap().body);
    farm.take_over(B);
    assert_eq!(farm.handover_after(11_000), None);
}

#[test]
fn predictions_count_on_the_secondary_only_while_it_is_fresh() {
    let mut state = running();
    let (primary, secondary, all) = (id(&state, A), id(&state, B), state.nodes.keys().copied().collect());
    for is_fresh in [true, false] {
        let view = survival::View {
            state: &state,
            present: &all,
            voters: &all,
            deaf: &[].into(),
            slow: &[].into(),
            failing: &[].into(),
        };
        let survives = [primary, secondary].map(|lost| view.without(&[lost].into(), &"it".into()).is_empty());
        assert_eq!(survives, [is_fresh, true]);
        let view = drill::View { state: &state, present: &all, voters: &all, open: &[], loops_left: None };
        assert_eq!(
            drill::objections(&drill::Target::Application(web(), primary), &view).is_empty(),
            is_fresh
        );
        let served_after = [vec![primary], vec![primary, secondary]].map(|nodes| {
            let stop = PlannedAction::Stop { module: web(), nodes, drain: true };
            stop.consequences(&state, &all, &[].into()).unwrap()[0].after.contains_key(&secondary)
        });
        assert_eq!(served_after, [is_fresh, false]);
        enter(&mut state, A, alone(A)).unwrap();
    }
}

#[test]
fn the_hold_of_a_mirror_cannot_be_set() {
    let mut farm = Farm::defined(None);
    farm.commit(Body::FinalizeLevel(LEVEL));
    let body = Body::HoldSet { module: web(), hold: Span::seconds(1) };
    assert_eq!(apply(&mut farm.0.state(), body), Err("module_kind"));
}
