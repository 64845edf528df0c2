//! The controller under faults, with real leases and a real state.

use farm_core::command::Body;
use farm_core::id::NodeId;
use farm_core::model::{Membership, Readiness, Role};
use proptest::prelude::*;

use crate::transcript::{number, play};
use crate::world::World;

#[test]
fn reconcile_transcript() {
    let mut world = World::new(1, 2);
    play("reconcile", |words| {
        let node = || NodeId(number(words, 1));
        match words[0] {
            "up" => world = World::new(u8::try_from(number(words, 1)).unwrap(), 12),
            "service" => world.service_add(),
            "module" => world.module_apply(),
            "open" => world.readiness(node(), Readiness::Open),
            "closing" => world.readiness(node(), Readiness::Closing),
            "closed" => world.readiness(node(), Readiness::Closed),
            "run" => world.run(number(words, 1)),
            "cut" => world.servers.get_mut(&node()).unwrap().cut = true,
            "heal" => world.servers.get_mut(&node()).unwrap().cut = false,
            "freeze" => world.servers.get_mut(&node()).unwrap().runs = false,
            "thaw" => world.servers.get_mut(&node()).unwrap().runs = true,
            "stall" => world.servers.get_mut(&node()).unwrap().deaf = true,
            "follow" => world.servers.get_mut(&node()).unwrap().deaf = false,
            "ungrant" => world.servers.get_mut(&node()).unwrap().ungranted = true,
            "grant" => world.servers.get_mut(&node()).unwrap().ungranted = false,
            "unaware" => world.servers.get_mut(&node()).unwrap().unaware = true,
            "aware" => world.servers.get_mut(&node()).unwrap().unaware = false,
            "unplug" => world.servers.get_mut(&node()).unwrap().unplugged = true,
            "plug" => world.servers.get_mut(&node()).unwrap().unplugged = false,
            "busy" => world.servers.get_mut(&node()).unwrap().busy = true,
            "idle" => world.servers.get_mut(&node()).unwrap().busy = false,
            "connect" => world.servers.get_mut(&node()).unwrap().connected = true,
            "disconnect" => world.servers.get_mut(&node()).unwrap().connected = false,
            "restart" => world.restart(node()),
            "reboot" => world.reboot(node()),
            "join" => world.join(),
            "witness" => world.join_as(Role::Witness),
            "leader" => return format!("node{}", world.leader()),
            "leave" => drop(world.propose(Body::NodeLeave(node()))),
            "away" => drop(world.propose(Body::NodeAway(node()))),
            "back" => drop(world.propose(Body::NodeBack(node()))),
            "begin" => world.begin_restart(node()),
            "end" => world.end_restart(node()),
            "maintain" => world.maintain(node()),
            "release" => drop(world.propose(Body::MaintenanceOff { node: node(), due: None })),
            "drain" => world.drain_for(number(words, 1)),
            "weight" => world.weight(node(), u16::try_from(number(words, 2)).unwrap()),
            "elect" => assert!(world.elect(node())),
            "show" => {
                let shares: Vec<String> =
                    world.accepting().iter().map(|(n, c)| format!("n{n} {c}")).collect();
                return format!("accepting: {}; open: [{}]", shares.join(", "), world.unsettled().join("; "));
            }
            other => panic!("unknown command {other}"),
        }
        let said = std::mem::take(&mut world.journal);
        said.join("\n")
    });
}

/// One of two electors fails while there are already three voters. The remaining elector's report is enough.
#[test]
fn who_dies_while_a_third_vote_comes_stops_nobody() {
    for later in [0, 3, 10, 20] {
        let mut world = World::new(2, 12);
        world.service_add();
        world.run(2_000);
        world.join_as(Role::Witness);
        let between = |world: &World| world.voters().len() == 3 && world.state().electors.current.len() == 2;
        while !between(&world) {
            world.run(1);
        }
        world.run(later);
        assert!(between(&world), "{later} ms later");
        world.servers.get_mut(&NodeId(2)).unwrap().cut = true;
        world.run(5_000);
        assert_eq!(world.accepting().get(&NodeId(1)), Some(&12), "{later} ms later\n{}", world.tail());
    }
}

/// The witness leads for the one server that could, while that one restarts, and gives the lead back once.
#[test]
fn the_lead_does_not_go_to_and_fro_while_a_server_restarts() {
    let mut world = World::new(2, 12);
    world.service_add();
    world.join_as(Role::Witness);
    world.run(3_000);
    world.maintain(NodeId(2));
    world.run(1_000);
    let before = world.leaderships();
    world.begin_restart(NodeId(1));
    world.run(1_000);
    assert!(world.is_led_by_a_witness());
    assert_eq!(world.leaderships(), before + 1);
    world.end_restart(NodeId(1));
    world.run(1_000);
    assert_eq!((world.leader(), world.leaderships()), (NodeId(1), before + 2));
}

/// Only the leader announces the virtual IPs in place of a failed server.
#[test]
fn a_leader_that_clients_cannot_reach_moves_its_buckets_and_then_hands_over_once() {
    for (servers, witness) in [(2, false), (2, true), (3, false), (5, false)] {
        let mut world = World::new(servers, 12);
        world.service_add();
        if witness {
            world.join_as(Role::Witness);
        }
        world.run(5_000);
        let (first, before) = (world.leader(), world.leaderships());
        world.servers.get_mut(&first).unwrap().unplugged = true;
        world.run(250);
        assert_eq!((world.leader(), world.accepting().get(&first)), (first, None), "{}", world.tail());
        world.run(150);
        assert!(world.leader() != first && !world.is_led_by_a_witness(), "{}", world.tail());

        world.servers.values_mut().for_each(|server| server.unplugged = true);
        world.run(5_000);
        assert_eq!(world.leaderships(), before + 1, "no server is better\n{}", world.tail());
    }
}

fn is_even(world: &World) -> bool {
    let shares: Vec<usize> = world.accepting().values().copied().collect();
    let servers = world.state().nodes.into_values().filter(|n| n.role == Role::Server).count();
    shares.len() == servers && shares.iter().max().unwrap() - shares.iter().min().unwrap() <= 1
}

#[derive(Clone, Debug)]
enum Fault {
    Cut(u64),
    Heal(u64),
    Stall(u64),
    Ungrant(u64),
    Unaware(u64),
    Unplug(u64),
    Well(u64),
    Freeze(u64),
    Thaw(u64),
    Restart(u64),
    Reboot(u64),
    Elect(u64),
    Weight(u64, u16),
    Busy(u64, bool),
    Away(u64),
    Back(u64),
    Begin(u64),
    End(u64),
    Ready(u64, Readiness),
    Maintain(u64),
    Release(u64),
    Drain(u64),
    Join,
    Run(u64),
}

fn readiness() -> impl Strategy<Value = Readiness> {
    prop_oneof![Just(Readiness::Open), Just(Readiness::Closing), Just(Readiness::Closed)]
}

fn fault() -> impl Strategy<Value = Fault> {
    let node = || 1..5_u64;
    prop_oneof![
        3 => node().prop_map(Fault::Cut),
        3 => node().prop_map(Fault::Heal),
        1 => node().prop_map(Fault::Stall),
        1 => node().prop_map(Fault::Ungrant),
        1 => node().prop_map(Fault::Unaware),
        2 => node().prop_map(Fault::Unplug),
        3 => node().prop_map(Fault::Well),
        2 => node().prop_map(Fault::Freeze),
        3 => node().prop_map(Fault::Thaw),
        2 => node().prop_map(Fault::Restart),
        2 => node().prop_map(Fault::Reboot),
        2 => node().prop_map(Fault::Elect),
        2 => (node(), prop_oneof![Just(0), Just(50), Just(100)]).prop_map(|(n, w)| Fault::Weight(n, w)),
        1 => (node(), any::<bool>()).prop_map(|(n, b)| Fault::Busy(n, b)),
        1 => node().prop_map(Fault::Away),
        2 => node().prop_map(Fault::Back),
        2 => node().prop_map(Fault::Begin),
        1 => node().prop_map(Fault::End),
        2 => (node(), readiness()).prop_map(|(n, r)| Fault::Ready(n, r)),
        1 => node().prop_map(Fault::Maintain),
        2 => node().prop_map(Fault::Release),
        1 => prop_oneof![Just(0), Just(60_000)].prop_map(Fault::Drain),
        1 => Just(Fault::Join),
        8 => prop_oneof![1..40_u64, 40..400_u64, 400..2_000_u64].prop_map(Fault::Run),
    ]
}

fn inflict(world: &mut World, fault: &Fault) {
    let known = |n: &u64| world.servers.contains_key(&NodeId(*n));
    match fault {
        Fault::Cut(n) if known(n) => world.servers.get_mut(&NodeId(*n)).unwrap().cut = true,
        Fault::Heal(n) if known(n) => world.servers.get_mut(&NodeId(*n)).unwrap().cut = false,
        Fault::Stall(n) if known(n) => world.servers.get_mut(&NodeId(*n)).unwrap().deaf = true,
        Fault::Ungrant(n) if known(n) => world.servers.get_mut(&NodeId(*n)).unwrap().ungranted = true,
        Fault::Unaware(n) if known(n) => world.servers.get_mut(&NodeId(*n)).unwrap().unaware = true,
        Fault::Unplug(n) if known(n) => world.servers.get_mut(&NodeId(*n)).unwrap().unplugged = true,
        Fault::Well(n) if known(n) => {
            let server = world.servers.get_mut(&NodeId(*n)).unwrap();
            (server.deaf, server.ungranted, server.unaware, server.unplugged) = (false, false, false, false);
        }
        Fault::Freeze(n) if known(n) => world.servers.get_mut(&NodeId(*n)).unwrap().runs = false,
        Fault::Thaw(n) if known(n) => world.servers.get_mut(&NodeId(*n)).unwrap().runs = true,
        Fault::Busy(n, busy) if known(n) => world.servers.get_mut(&NodeId(*n)).unwrap().busy = *busy,
        // Never restart the leader here, because the test needs one to query.
        Fault::Restart(n) if known(n) && world.leader() != NodeId(*n) => world.restart(NodeId(*n)),
        Fault::Reboot(n) if known(n) && world.leader() != NodeId(*n) => world.reboot(NodeId(*n)),
        Fault::Elect(n) if known(n) => drop(world.elect(NodeId(*n))),
        Fault::Weight(n, weight) => world.weight(NodeId(*n), *weight),
        Fault::Away(n) => drop(world.propose(Body::NodeAway(NodeId(*n)))),
        Fault::Back(n) => drop(world.propose(Body::NodeBack(NodeId(*n)))),
        Fault::Begin(n) => world.begin_restart(NodeId(*n)),
        Fault::End(n) => world.end_restart(NodeId(*n)),
        Fault::Ready(n, readiness) => world.readiness(NodeId(*n), *readiness),
        Fault::Maintain(n) => world.maintain(NodeId(*n)),
        Fault::Release(n) => drop(world.propose(Body::MaintenanceOff { node: NodeId(*n), due: None })),
        Fault::Drain(ms) => world.drain_for(*ms),
        Fault::Join if world.servers.len() < 5 => world.join(),
        Fault::Run(ms) => world.run(*ms),
        _ => {}
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    /// P1 is checked at every millisecond by the world itself; here, that it comes to rest once nothing is wrong.
    #[test]
    fn one_acceptor_at_any_time_and_everything_served_in_the_end(
        faults in prop::collection::vec(fault(), 10..60),
        application in any::<bool>(),
        witness in any::<bool>(),
    ) {
        let mut world = World::new(if witness { 2 } else { 3 }, 12);
        if witness {
            world.join_as(Role::Witness);
            world.run(1_500);
        }
        if application {
            world.module_apply();
            (1..=3).for_each(|n| world.readiness(NodeId(n), Readiness::Open));
        } else {
            world.service_add();
        }
        world.run(1_500);
        for fault in &faults {
            inflict(&mut world, fault);
        }
        for server in world.servers.values_mut() {
            (server.cut, server.runs, server.busy) = (false, true, false);
            (server.deaf, server.ungranted, server.unaware, server.unplugged) = (false, false, false, false);
        }
        world.run(1_000);
        // Damping of a node that flapped all the time is at most 32 s, a change takes up to 13 s.
        for _ in 0..60 {
            let state = world.state();
            let default = |id: &NodeId| state.modules.values().all(|m| m.weights.get(id).is_none_or(|w| w.0 == 100));
            // A leader that is about to go may lose what it was told last.
            for (id, node) in &state.nodes {
                world.end_restart(*id);
                if node.membership == Membership::Away {
                    world.propose(Body::NodeBack(*id));
                }
                if state.maintenance.contains_key(id) {
                    world.propose(Body::MaintenanceOff { node: *id, due: None });
                }
                if !default(id) {
                    world.weight(*id, 100);
                }
                let serves = node.role == Role::Server;
                if serves && state.modules.values().any(|m| m.readiness(*id) != Readiness::Open) {
                    world.readiness(*id, Readiness::Open);
                }
            }
            world.run(1_000);
            if world.unsettled().is_empty() && is_even(&world) {
                return Ok(());
            }
        }
        prop_assert!(false, "{:?} {:?}\n{}", world.unsettled(), world.accepting(), world.tail());
    }
}

#[test]
fn what_is_not_green_says_so_with_its_cause() {
    use farm_core::condition::{Absence, conditions};
    let codes = |world: &World, absent: &[(u64, Absence)]| -> Vec<&str> {
        let absent = absent.iter().map(|(n, absence)| (NodeId(*n), *absence)).collect();
        let found = conditions(&world.state(), &absent);
        assert!(found.iter().all(|c| !c.cause.is_empty() && c.next.starts_with("farmctl ")), "{found:?}");
        found.iter().map(|c| c.code.as_str()).collect()
    };
    let mut world = World::new(3, 12);
    world.service_add();
    world.run(5);
    assert_eq!(codes(&world, &[]), ["no_owner"]);
    world.run(2_000);
    assert_eq!(codes(&world, &[]), Vec::<&str>::new());
    world.servers.get_mut(&NodeId(3)).unwrap().cut = true;
    world.run(85);
    let silent = Absence::Silent(world.now);
    assert_eq!(codes(&world, &[(3, silent)]), ["node_silent", "change_open"]);
    assert_eq!(codes(&world, &[(3, Absence::Idle)]), ["node_idle", "change_open"]);
    world.propose(Body::NodeAway(NodeId(2)));
    world.run(5);
    assert_eq!(codes(&world, &[]), ["node_away", "change_open"]);
    world.propose(Body::NodeBack(NodeId(2)));
    world.servers.get_mut(&NodeId(3)).unwrap().cut = false;
    world.run(40_000);
    world.maintain(NodeId(3));
    world.run(5);
    assert_eq!(codes(&world, &[(3, silent)]), ["node_silent", "node_maintenance"]);
    world.run(5_000);
    // Once it has no clients, its absence is not reported.
    assert_eq!(codes(&world, &[(3, silent)]), ["node_maintenance"]);
}
