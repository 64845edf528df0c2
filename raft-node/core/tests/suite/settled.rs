//! A farm at rest, where only the state matters.

use std::collections::BTreeSet;

use farm_core::command::{Body, Command};
use farm_core::electors::Electors;
use farm_core::id::{EntryId, Leadership, NodeId};
use farm_core::model::{Mode, ModuleName, Node, Role};
use farm_core::state::ClusterState;

use crate::world::{founding, node, service};

/// The module that all servers serve.
pub fn web() -> ModuleName {
    ModuleName("web".into())
}

/// Servers and witnesses that all vote. The servers share the buckets, and `rooms` gives the room of each node.
pub fn settled(servers: u8, witnesses: u8, rooms: &[&str], buckets: usize) -> ClusterState {
    let room = |n: u8| rooms.get(usize::from(n) - 1).map_or(String::new(), |room| (*room).to_owned());
    let member = |n: u8| {
        let node = Node { room: room(n), ..node(n) };
        if n <= servers { node } else { Node { role: Role::Witness, links: Vec::new(), ..node } }
    };
    let mut found = founding();
    if let Body::Found { node, .. } = &mut found.body {
        node.room = room(1);
    }
    let joins = (2..=servers + witnesses).map(|n| Command::any(Body::NodeJoin(member(n))));
    let add = Body::ServiceAdd { module: web(), service: service(80), mode: Mode::Directed };
    let commands = [found].into_iter().chain(joins).chain([Command::any(add)]);
    let mut state = ClusterState::unfounded(buckets);
    for (index, command) in (1..).zip(commands) {
        let entry = EntryId { by: Leadership { term: 1, leader: NodeId(1) }, index };
        state.apply(&command, entry).expect("a known level").result.expect("it is applied");
    }
    state.electors = Electors::new(state.nodes.keys().copied().collect::<BTreeSet<_>>());
    let owners: Vec<NodeId> = state.nodes.values().filter(|n| n.role == Role::Server).map(|n| n.id).collect();
    let module = state.modules.get_mut(&web()).expect("it was added");
    for (bucket, owner) in module.assignment.iter_mut().zip(owners.iter().cycle()) {
        bucket.current = Some(*owner);
    }
    state
}
