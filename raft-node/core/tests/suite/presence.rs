//! What the leader does about nodes that start or return.

use farm_core::command::Body;
use farm_core::controller::{Controller, Effect, Input, Observed};
use farm_core::id::{Incarnation, Leadership, NodeId};
use farm_core::lease::{Heard, Timing};
use farm_core::model::Node;
use farm_core::time::{BootTime, Span};

use crate::world::{World, node};

#[test]
fn a_first_renewal_is_no_event_unless_it_ends_a_failure() {
    let mut state = World::new(1, 4).state();
    state.modules.clear();
    let founder = *state.nodes.keys().next().unwrap();
    let (second, replacement) = (NodeId(100), NodeId(200));
    let (applied, lease) = (state.epoch, Timing::of(state.profile).lease);
    let start = BootTime(0) + Span::seconds(100);
    let mut controller = Controller::new(founder, Leadership { term: 2, leader: founder }, start);
    let mut observed = Observed { voters: [founder].into(), ..Observed::default() };
    let mut notices = Vec::new();
    for ms in 0..7_000_u64 {
        let now = start + Span::millis(ms);
        if ms == 5_000 {
            state.nodes.remove(&second);
        }
        for (id, joins) in [(second, 2_000), (replacement, 5_000)] {
            if ms == joins {
                state.nodes.insert(id, Node { id, ..node(2) });
            }
        }
        for (id, renews) in [(founder, 1_000..7_000), (second, 3_000..4_000), (replacement, 6_000..7_000)] {
            if renews.contains(&ms) {
                let incarnation = Incarnation([1; 16]);
                observed.heard.insert(id, Heard { at: now, applied, incarnation, leased: true, lease });
            }
        }
        for effect in controller.step(now, &state, &observed, Input::Tick) {
            if let Effect::Notice(notice) = effect {
                notices.push((notice.code().as_str(), notice.node()));
            }
        }
    }
    assert_eq!(notices, [("node_silent", second), ("node_heard", replacement)]);
}

#[test]
fn a_flapping_server_does_not_wait_if_the_only_other_one_is_withdrawn() {
    const OWNER: NodeId = NodeId(1);
    const FLAPPING: NodeId = NodeId(2);
    let withdrawals: [fn(&mut World); 3] = [
        |world| _ = world.propose(Body::NodeAway(OWNER)),
        |world| world.maintain(OWNER),
        |world| world.weight(OWNER, 0),
    ];
    for withdraw in withdrawals {
        let mut world = World::new(3, 12);
        world.service_add();
        world.weight(NodeId(3), 0);
        world.run(3_000);
        for cut in [true, false].repeat(6) {
            world.servers.get_mut(&FLAPPING).unwrap().cut = cut;
            world.run(1_000);
        }
        world.run(5_000);
        assert_eq!(world.accepting(), [(OWNER, 12)].into(), "void: it is not damped\n{}", world.tail());
        withdraw(&mut world);
        world.run(2_000);
        assert_eq!(world.accepting(), [(FLAPPING, 12)].into(), "{}", world.tail());
    }
}
