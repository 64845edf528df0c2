//! Creating a cluster from a backup.

use std::collections::BTreeMap;
use std::sync::Arc;

use farm_core::apply::{LEVEL, NewCluster};
use farm_core::command::{Body, Command};
use farm_core::id::{ClusterId, EntryId, Epoch, FeatureLevel, Leadership, NodeId};
use farm_core::model::{Definition, Maintenance, Membership, Node, Readiness, Revision, Role, Weight};
use farm_core::state::ClusterState;
use farm_core::time::UnixTime;

use crate::settled::{settled, web};
use crate::world::{code, node};

const OLD: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const FOUNDER: NodeId = NodeId(90);

/// Three servers in two rooms; one has half the weight, one is in maintenance. The module has an application.
fn kept() -> ClusterState {
    let mut state = settled(3, 0, &["north", "south", "south"], 4);
    let maintenance =
        Maintenance { since: UnixTime(1), until: None, reason: "a disk".into(), no_drain: false };
    state.maintenance.insert(OLD[2], maintenance);
    state.fences.insert(OLD[1], Epoch(3));
    let module = state.modules.get_mut(&web()).expect("it is there");
    module.weights.insert(OLD[1], Weight(50));
    let revisions = vec![Revision { number: 7, content: Arc::from([1, 2, 3]) }];
    let application = OLD.map(|id| (id, Readiness::Open)).into();
    module.definition = Some(Definition { revisions, born: 7, application: Some(application) });
    state
}

fn anew(founder: Node) -> NewCluster {
    NewCluster {
        keyring: Default::default(),
        cluster: ClusterId([8; 16]),
        nonce: 6,
        founder: Node { id: FOUNDER, ..founder },
    }
}

fn join(state: &mut ClusterState, node: Node, index: u64) -> Result<NodeId, &'static str> {
    let entry = EntryId { by: Leadership { term: 2, leader: FOUNDER }, index };
    let outcome = state.apply(&Command::any(Body::NodeJoin(node)), entry).expect("a known level");
    outcome.result.map(|applied| applied.node.expect("an id")).map_err(code)
}

#[test]
fn the_configuration_is_there_and_nobody_of_the_old_cluster_counts() {
    let (old, new) = (kept(), kept().restored_as(anew(node(2))).expect("it is founded"));
    assert_eq!((new.name.as_str(), new.profile, new.hash_key), ("c", old.profile, old.hash_key));
    assert_ne!(new.cluster, old.cluster);
    assert_eq!((new.generation.number, new.generation.survivor), (1, FOUNDER));
    assert_eq!(new.electors.all().into_iter().collect::<Vec<_>>(), [FOUNDER]);
    assert!(new.fences.is_empty(), "nobody holds anything of it");
    let (module, before) = (&new.modules[&web()], &old.modules[&web()]);
    assert_eq!((&module.services, &module.vips), (&before.services, &before.vips));
    assert!(module.assignment.iter().all(|bucket| bucket.parties().next().is_none()));
    let definition = module.definition.as_ref().expect("as before");
    assert_eq!(definition.revisions, before.definition.as_ref().expect("set above").revisions);
    assert_eq!(definition.application, Some(BTreeMap::new()), "nothing runs yet");
    assert!(new.awaited().map(|n| &n.name).eq(["node1", "node3"]));
    for id in [OLD[0], OLD[2]] {
        assert_eq!(new.nodes[&id].membership, Membership::Overruled);
        assert!(new.nodes[&id].addresses.is_empty() && new.nodes[&id].links.is_empty());
    }
}

#[test]
fn who_comes_under_a_name_has_what_that_name_had_wherever_it_is() {
    let elsewhere = Node { addresses: [("main".into(), [10, 9, 0, 2].into())].into(), ..node(2) };
    let mut state = kept().restored_as(anew(elsewhere)).expect("it is founded");
    let me = &state.nodes[&FOUNDER];
    assert_eq!((me.room.as_str(), me.membership), ("south", Membership::Member));
    assert_eq!(state.modules[&web()].weight(FOUNDER), Weight(50));
    assert!(!state.nodes.contains_key(&OLD[1]));
    // An address that another one had is free.
    let moved = Node { addresses: [("main".into(), [10, 0, 0, 1].into())].into(), ..node(3) };
    assert_eq!(join(&mut state, moved, 91), Ok(NodeId(91)));
    assert_eq!(state.nodes[&NodeId(91)].room, "south");
    assert_eq!(state.maintenance[&NodeId(91)].reason, "a disk");
    assert_eq!(join(&mut state, node(7), 92), Ok(NodeId(92)));
    assert!(state.awaited().map(|n| &n.name).eq(["node1"]));
}

#[test]
fn what_cannot_found_a_cluster_is_refused() {
    let refused = |state: ClusterState, founder: Node| state.restored_as(anew(founder)).map_err(code);
    assert_eq!(refused(kept(), Node { role: Role::Witness, ..node(1) }).err(), Some("witness"));
    assert_eq!(refused(kept(), Node { addresses: BTreeMap::new(), ..node(1) }).err(), Some("no_address"));
    let newer = ClusterState { level: FeatureLevel(LEVEL.0 + 1), ..kept() };
    assert_eq!(refused(newer, node(1)).err(), Some("old_version"));
}
