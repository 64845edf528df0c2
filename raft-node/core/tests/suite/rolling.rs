//! The rules of rolling restarts in the log.

use farm_core::command::Body;
use farm_core::id::{FeatureLevel, NodeId};
use farm_core::model::{ModuleName, Readiness};
use farm_core::rolling::{RollingEntry, Turn};
use farm_core::state::ClusterState;

use crate::world::{World, code};

/// The id that `suppose` gives.
const ID: u64 = u64::MAX;

struct Farm {
    state: ClusterState,
    module: ModuleName,
    servers: Vec<String>,
}

impl Farm {
    fn new() -> Self {
        let mut world = World::new(3, 12);
        world.propose(Body::FinalizeLevel(FeatureLevel(5)));
        world.module_apply();
        (1..=3).for_each(|node| world.readiness(NodeId(node), Readiness::Open));
        world.run(500);
        let state = world.state();
        let module = state.modules.keys().next().unwrap().clone();
        Self { servers: state.nodes.values().map(|node| node.name.clone()).collect(), module, state }
    }

    fn apply(&mut self, entry: RollingEntry) -> Result<(), &'static str> {
        self.state.suppose(&entry.of(&self.module)).map_err(code)
    }

    fn begin(&mut self, count: usize) -> Result<(), &'static str> {
        self.apply(RollingEntry::Begin { servers: self.servers[..count].to_vec(), previous: 0 })
    }

    fn step(&mut self, server: usize, turn: Turn, cause: &str) -> Result<(), &'static str> {
        self.apply(RollingEntry::Step {
            id: ID,
            server: self.servers[server].clone(),
            turn,
            cause: cause.into(),
        })
    }
}

#[test]
fn only_the_server_whose_turn_it_is_may_restart() {
    let mut farm = Farm::new();
    assert_eq!(farm.begin(1), Err("rolling_restart_impossible"));
    farm.begin(3).unwrap();
    assert_eq!(farm.begin(3), Err("rolling_restart_open"));
    farm.step(0, Turn::Restarting, "").unwrap();
    assert_eq!(farm.step(1, Turn::Restarting, ""), Err("no_rolling_restart"));
    farm.step(0, Turn::Done, "").unwrap();
    assert_eq!(farm.step(0, Turn::Restarting, ""), Err("no_rolling_restart"));
    assert_eq!(farm.step(1, Turn::Done, ""), Err("no_rolling_restart"));
    farm.step(1, Turn::Skipped, "").unwrap();
    farm.step(2, Turn::Restarting, "").unwrap();
    farm.step(2, Turn::Done, "").unwrap();
    assert_eq!(farm.state.rolling_restarts[&farm.module].awaited(), None);
    farm.begin(3).unwrap();
}

#[test]
fn no_server_restarts_after_a_failure_even_if_the_failed_one_recovers() {
    let mut farm = Farm::new();
    farm.begin(3).unwrap();
    farm.step(0, Turn::Restarting, "").unwrap();
    farm.step(0, Turn::Failed, "it crashed").unwrap();
    assert_eq!(farm.state.rolling_restarts[&farm.module].failed(), Some(&*farm.servers[0]));
    assert_eq!(farm.step(1, Turn::Restarting, ""), Err("no_rolling_restart"));
    farm.step(0, Turn::Done, "").unwrap();
    assert_eq!(farm.state.rolling_restarts[&farm.module].failed(), None);
    assert_eq!(farm.step(1, Turn::Restarting, ""), Err("no_rolling_restart"));
}

#[test]
fn a_cancellation_stops_it_and_a_second_one_dismisses_it() {
    let mut farm = Farm::new();
    farm.begin(3).unwrap();
    farm.apply(RollingEntry::Cancel).unwrap();
    assert_eq!(farm.step(0, Turn::Restarting, ""), Err("no_rolling_restart"));
    farm.apply(RollingEntry::Cancel).unwrap();
    assert_eq!(farm.apply(RollingEntry::Cancel), Err("no_rolling_restart"));
}

#[test]
fn a_server_is_the_only_one_if_no_other_that_serves_responds() {
    let Farm { state, module, .. } = Farm::new();
    let module = &state.modules[&module];
    assert!(!state.is_only_server(module, NodeId(1), |node| node == NodeId(3)));
    assert!(state.is_only_server(module, NodeId(1), |node| node == NodeId(1)));
}
