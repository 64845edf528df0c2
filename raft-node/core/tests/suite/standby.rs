//! Standby modules and priorities, with the real controller, leases and [`Tenure`]. The world checks in every millisecond that
//! one server at most accepts new clients of a standby module.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use farm_core::command::{Body, Command};
use farm_core::condition::{Absence, conditions};
use farm_core::id::{FeatureLevel, NodeId};
use farm_core::life::Duty;
use farm_core::model::{Mode, ModuleKind, ModuleName, Outline, Priority, Readiness};
use farm_core::planted::{Bug, plant};
use farm_core::service::Standings;
use farm_core::standby::{STOP_AFTER, Situation, StandbyEntry, StandbySettings, Tenure, Unfit};
use farm_core::time::{BootTime, Span};
use proptest::prelude::*;

use crate::world::{World, code, service};

const BUCKETS: usize = 12;
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const PLAIN: StandbySettings = StandbySettings { failback: false, stop_after: None, scripts: false };
const EXCLUSIVE: StandbySettings = StandbySettings { stop_after: Some(STOP_AFTER), scripts: true, ..PLAIN };

fn web() -> ModuleName {
    ModuleName("web".into())
}

/// A farm module if there are no `standby` settings.
fn definition(standby: Option<StandbySettings>, priorities: [u16; 3]) -> Body {
    let outline = Outline {
        kind: if standby.is_some() { ModuleKind::Standby } else { ModuleKind::Farm },
        services: vec![(service(80), Mode::Directed)],
        weights: BTreeMap::new(),
        other_weight: None,
        hold: None,
        drain: None,
        application: standby.is_some_and(|settings| settings.scripts),
        pair: None,
        priorities: NODES.into_iter().zip(priorities.map(Priority)).collect(),
        standby,
    };
    Body::ModuleApply { module: web(), outline, content: [1].into() }
}

fn world(standby: Option<StandbySettings>, priorities: [u16; 3]) -> World {
    let mut world = World::new(3, BUCKETS);
    world.propose(Body::FinalizeLevel(FeatureLevel::STANDBY));
    world.propose(definition(standby, priorities));
    world.run(500);
    world
}

fn cut(world: &mut World, node: u64, cut: bool) {
    world.servers.get_mut(&NodeId(node)).unwrap().cut = cut;
}

fn swap(world: &mut World) {
    let (_, command) = world.state().swap_standby(&web(), &Unfit::default()).unwrap();
    world.propose(command.body);
}

#[track_caller]
fn assert_active(world: &World, node: u64) {
    assert_eq!(world.accepting(), [(NodeId(node), BUCKETS)].into(), "{}", world.tail());
}

#[test]
fn the_highest_server_is_chosen_and_the_clients_return_only_with_failback() {
    for (failback, in_the_end) in [(false, 2), (true, 3)] {
        let mut world = world(Some(StandbySettings { failback, ..PLAIN }), [50, 100, 200]);
        assert_active(&world, 3);
        cut(&mut world, 3, true);
        world.run(500);
        assert_active(&world, 2);
        cut(&mut world, 3, false);
        world.run(6_000);
        assert_active(&world, in_the_end);
    }
}

/// The servers in `failing` say that they fail clients or would refuse them, and the others that they are sound.
fn fail(world: &mut World, failing: &[u64]) {
    for (id, server) in &mut world.servers {
        let failing = if failing.contains(&id.0) { u32::MAX } else { 0 };
        server.standings = Standings { failing, sound: !failing };
    }
    world.run(3_000);
}

#[test]
fn a_reserve_that_would_refuse_clients_is_passed_over_and_does_not_hold_back_the_others() {
    for standby in [Some(PLAIN), Some(StandbySettings { failback: true, ..PLAIN }), None] {
        for (reserve, successor) in [(2, 3), (3, 2)] {
            for is_cut in [true, false] {
                let mut world = world(standby, [200, 100, 50]);
                fail(&mut world, &[reserve]);
                assert_active(&world, 1);
                cut(&mut world, 1, is_cut);
                fail(&mut world, &[1, reserve]);
                world.run(6_000);
                assert_active(&world, successor);
            }
        }
    }
}

#[test]
fn a_reserve_that_would_refuse_clients_is_better_than_none() {
    let mut world = world(Some(PLAIN), [200, 100, 50]);
    fail(&mut world, &[2, 3]);
    cut(&mut world, 1, true);
    world.run(3_000);
    assert_active(&world, 2);
}

#[test]
fn a_failover_takes_no_longer_than_that_of_a_farm_module() {
    // Node 1 leads.
    for (victim, priorities) in [(3, [1, 2, 3]), (1, [3, 1, 2])] {
        let time = |standby, priorities| {
            let mut world = world(standby, priorities);
            world.run(2_000);
            cut(&mut world, victim, true);
            let is_served = |world: &World| {
                let others = world.accepting().into_iter().filter(|(node, _)| *node != NodeId(victim));
                others.map(|(_, buckets)| buckets).sum::<usize>() == BUCKETS
            };
            let ms = (0..2_000).find(|_| {
                world.run(1);
                is_served(&world)
            });
            (ms.expect("a failover"), world)
        };
        let (standby, world) = time(Some(PLAIN), priorities);
        assert!(standby <= time(None, [1; 3]).0, "{standby} ms");
        assert_active(&world, if victim == 3 { 2 } else { 3 });
    }
}

#[test]
fn a_swap_outranks_failback_until_its_server_fails() {
    let mut world = world(Some(StandbySettings { failback: true, ..PLAIN }), [200, 50, 100]);
    swap(&mut world);
    world.run(3_000);
    assert_active(&world, 3);
    cut(&mut world, 3, true);
    world.run(500);
    cut(&mut world, 3, false);
    world.run(6_000);
    assert_active(&world, 1);
}

#[test]
fn during_a_drain_the_clients_return_at_once_and_go_to_a_third_server_afterwards() {
    let mut world = world(Some(PLAIN), [200, 100, 50]);
    world.servers.get_mut(&NodeId(1)).unwrap().busy = true;
    swap(&mut world);
    world.run(2_000);
    assert_active(&world, 2);
    world.servers.get_mut(&NodeId(2)).unwrap().busy = true;
    swap(&mut world);
    world.run(500);
    assert_active(&world, 1);
    world.propose(world.state().make_active(&web(), NodeId(3), &Unfit::default()).unwrap().body);
    world.run(2_000);
    assert_active(&world, 1);
    world.servers.values_mut().for_each(|server| server.busy = false);
    world.run(3_000);
    assert_active(&world, 3);
}

#[test]
fn maintenance_and_weight_zero_move_the_clients_and_rule_a_server_out() {
    let mut world = world(Some(PLAIN), [200, 100, 50]);
    world.maintain(NodeId(1));
    world.run(1_500);
    assert_active(&world, 2);
    world.weight(NodeId(2), 0);
    world.run(1_500);
    assert_active(&world, 3);
    let refusal = world.state().swap_standby(&web(), &Unfit::default()).unwrap_err();
    assert_eq!(refusal.cure, "farmctl node maintenance off node1");
    assert_eq!(code(refusal), "standby_not_ready");
}

#[test]
fn the_first_server_that_is_up_waits_a_moment_for_a_better_one() {
    for (lateness, active) in [(1_000, 3), (4_000, 1)] {
        let mut world = world(Some(StandbySettings { scripts: true, ..PLAIN }), [100, 100, 200]);
        world.readiness(NodeId(1), Readiness::Open);
        world.run(lateness);
        world.readiness(NodeId(3), Readiness::Open);
        world.run(500);
        assert_active(&world, active);
    }
}

#[test]
fn the_servers_of_the_highest_priority_share_a_farm_module() {
    let mut world = world(None, [1, 100, 100]);
    world.weight(NodeId(2), 200);
    world.run(3_000);
    let shared = BTreeMap::from([(NodeId(2), 8), (NodeId(3), 4)]);
    assert_eq!(world.accepting(), shared);
    world.maintain(NodeId(2));
    world.run(1_500);
    assert_active(&world, 3);
    cut(&mut world, 3, true);
    world.run(500);
    assert_active(&world, 1);
    cut(&mut world, 3, false);
    world.propose(Body::MaintenanceOff { node: NodeId(2), due: None });
    world.run(9_000);
    assert_eq!(world.accepting(), shared);
}

#[test]
fn both_need_the_feature_level() {
    let state = World::new(3, BUCKETS).state();
    for standby in [None, Some(PLAIN)] {
        let command = Command::any(definition(standby, [1, 2, 3]));
        assert_eq!(command.level, FeatureLevel::STANDBY);
        assert_eq!(state.dry_run(&command).map_err(code), Err("level_not_final"));
    }
}

#[test]
fn a_standby_module_that_shares_its_clients_is_noticed() {
    plant(Some(Bug::StandbyShares));
    let outcome = catch_unwind(AssertUnwindSafe(|| drop(world(Some(PLAIN), [1; 3]))));
    plant(None);
    assert!(outcome.is_err());
}

/// An exclusive module, whose application ignores `stop_prim` if it `hangs`.
struct Exclusive {
    world: World,
    tenures: BTreeMap<NodeId, Tenure>,
    /// Where the application runs.
    runs: Option<NodeId>,
    starts: Vec<(NodeId, BootTime)>,
    hangs: bool,
}

impl Exclusive {
    fn start(priorities: [u16; 3]) -> Self {
        let world = world(Some(EXCLUSIVE), priorities);
        let tenures = NODES.map(|id| (id, Tenure::new(world.now, id.0 << 32, None))).into();
        let mut exclusive = Self { world, tenures, runs: None, starts: Vec::new(), hangs: false };
        exclusive.run(1_000);
        exclusive
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 20 {
            self.world.run(20);
            NODES.into_iter().for_each(|id| self.decide(id));
        }
    }

    fn decide(&mut self, me: NodeId) {
        let (now, server) = (self.world.now, &self.world.servers[&me]);
        let Some(module) = server.state.modules.get(&web()) else { return };
        let own = Situation {
            me,
            has_lease: self.world.has_lease(me),
            stays: true,
            is_prepared: true,
            runs: self.runs == Some(me),
            is_eligible: true,
            is_alone: false,
        };
        let orders = self.tenures.get_mut(&me).unwrap().decide(now, module, &own);
        let is_prim = orders.role == Some(Duty::Prim);
        if is_prim && !own.runs {
            assert_eq!(
                self.runs.replace(me),
                None,
                "{me} starts a second application\n{}",
                self.world.tail()
            );
            self.starts.push((me, now));
        } else if !is_prim && own.runs && (!self.hangs || orders.kill_at.is_some_and(|at| now >= at)) {
            self.runs = None;
        }
        let readiness = if is_prim { Readiness::Open } else { Readiness::Closed };
        let report = (module.readiness(me) != readiness).then(|| Body::ModuleReadiness {
            module: web(),
            node: me,
            readiness,
        });
        if !server.cut {
            for body in report.into_iter().chain(orders.entry.map(|entry| entry.of(&web()))) {
                self.world.propose(body);
            }
        }
    }

    fn started_on(&self) -> Vec<u64> {
        self.starts.iter().map(|(node, _)| node.0).collect()
    }
}

#[test]
fn the_successor_of_a_lost_server_waits_for_stop_after_and_the_time_to_stop() {
    let mut farm = Exclusive::start([50, 100, 200]);
    assert_active(&farm.world, 3);
    farm.hangs = true;
    let lost = farm.world.now;
    cut(&mut farm.world, 3, true);
    farm.run(1_000);
    let absent = [(NodeId(3), Absence::Silent(lost))].into();
    let shown = conditions(&farm.world.state(), &absent);
    assert!(shown[0].cause.contains("stop_after") && shown[0].next == "farmctl module show web", "{shown:?}");
    farm.run(5_000);
    assert_active(&farm.world, 2);
    assert!(farm.starts[1].1.since(lost) > Span::seconds(4), "{:?}", farm.starts);
    cut(&mut farm.world, 3, false);
    farm.run(4_000);
    assert_eq!(farm.started_on(), [3, 2]);
}

#[test]
fn a_short_loss_of_contact_does_not_restart_the_application() {
    let mut farm = Exclusive::start([50, 100, 200]);
    cut(&mut farm.world, 3, true);
    farm.run(1_500);
    cut(&mut farm.world, 3, false);
    farm.run(7_000);
    assert_active(&farm.world, 3);
    assert_eq!(farm.started_on(), [3]);
}

#[test]
fn a_swap_waits_for_a_slow_stop() {
    let mut farm = Exclusive::start([200, 100, 50]);
    farm.hangs = true;
    swap(&mut farm.world);
    farm.run(8_000);
    assert_eq!(farm.started_on(), [1]);
    farm.hangs = false;
    farm.run(500);
    assert_active(&farm.world, 2);
}

#[test]
fn connections_that_outlive_stop_prim_are_not_drained() {
    let mut farm = Exclusive::start([200, 100, 50]);
    farm.world.servers.get_mut(&NodeId(1)).unwrap().busy = true;
    swap(&mut farm.world);
    farm.run(2_000);
    assert_active(&farm.world, 2);
    assert!(farm.world.unsettled().is_empty(), "{}", farm.world.tail());
}

#[test]
fn the_first_check_leaves_an_address_served_and_start_prim_then_needs_a_stop() {
    let mut world = world(Some(PLAIN), [50, 100, 200]);
    let Body::ModuleApply { module, outline, .. } = definition(Some(PLAIN), [50, 100, 200]) else { panic!() };
    let outline = Outline { application: true, ..outline };
    world.propose(Body::ModuleApply { module, outline, content: [2].into() });
    world.run(500);
    let state = world.state();
    assert_eq!(NODES.map(|id| state.modules[&web()].readiness(id)), [Readiness::Open; 3]);
    let with_start_prim = Command::any(definition(Some(EXCLUSIVE), [1; 3]));
    assert_eq!(state.dry_run(&with_start_prim).map_err(code), Err("module_runs"));
}

#[test]
fn only_the_holder_opens_and_start_prim_stays_while_it_runs() {
    let state = Exclusive::start([200, 100, 50]).world.state();
    let refusal = |body| state.dry_run(&Command::any(body)).map_err(code);
    let open = Body::ModuleReadiness { module: web(), node: NodeId(2), readiness: Readiness::Open };
    assert_eq!(refusal(open), Err("misstep"));
    assert_eq!(refusal(StandbyEntry::Claim(NodeId(2), 1).of(&web())), Err("misstep"));
    assert_eq!(
        refusal(definition(Some(StandbySettings { scripts: true, ..PLAIN }), [1; 3])),
        Err("module_runs")
    );
    assert_eq!(refusal(Body::ModuleRemove(web())), Err("module_runs"));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn one_server_at_any_time_and_one_in_the_end(
        is_exclusive in any::<bool>(),
        faults in prop::collection::vec((0..8_u8, 1..=3_u64, prop_oneof![20..400_u64, 400..6_000_u64]), 4..10),
    ) {
        let mut farm = Exclusive::start([50, 100, 200]);
        if !is_exclusive {
            farm.world = world(Some(StandbySettings { failback: true, ..PLAIN }), [50, 100, 200]);
        }
        let run = |farm: &mut Exclusive, ms| if is_exclusive { farm.run(ms) } else { farm.world.run(ms) };
        for (fault, node, ms) in faults {
            let server = farm.world.servers.get_mut(&NodeId(node)).unwrap();
            match fault {
                0 => server.cut = !server.cut,
                1 => server.deaf = !server.deaf,
                2 => server.ungranted = !server.ungranted,
                3 => server.unaware = !server.unaware,
                4 => server.busy = !server.busy,
                5 => farm.hangs = !farm.hangs,
                6 => drop(farm.world.elect(NodeId(node))),
                _ => drop(farm.world.propose(StandbyEntry::Request(NodeId(node)).of(&web()))),
            }
            run(&mut farm, ms);
        }
        farm.hangs = false;
        for server in farm.world.servers.values_mut() {
            (server.cut, server.deaf, server.ungranted, server.unaware, server.busy) = (false, false, false, false, false);
        }
        let is_whole = (0..40).any(|_| {
            run(&mut farm, 1_000);
            let served_by = farm.world.accepting().into_keys().next();
            farm.world.unsettled().is_empty() && (!is_exclusive || served_by == farm.runs)
        });
        prop_assert!(is_whole, "{:?}\n{}", farm.world.unsettled(), farm.world.tail());
    }
}
