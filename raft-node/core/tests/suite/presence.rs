//! What the leader reports about nodes that start.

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
