//! Where the bucket of a connection has settled.

use super::Connection;
use crate::id::{Epoch, NodeId};
use crate::model::{BucketState, Module, Phase, Protocol};
use crate::state::ClusterState;
use crate::table::bucket_of;

/// The buckets that have settled after an epoch.
pub(super) struct Settled<'a> {
    state: &'a ClusterState,
    since: Epoch,
    /// The modules that have such buckets.
    modules: Vec<&'a Module>,
}

impl<'a> Settled<'a> {
    pub(super) fn since(since: Epoch, state: &'a ClusterState) -> Self {
        let has_some = |module: &&Module| {
            since != state.epoch && module.assignment.iter().any(|bucket| is_settled(bucket, since))
        };
        Self { state, since, modules: state.modules.values().filter(has_some).collect() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.modules.is_empty()
    }

    /// The owner of the bucket of `connection`, if it is one of these.
    pub(super) fn owner(&self, connection: Connection) -> Option<NodeId> {
        let found = self.modules.iter().find_map(|module| bucket(self.state, module, connection));
        found.filter(|bucket| is_settled(bucket, self.since))?.current
    }
}

fn is_settled(bucket: &BucketState, since: Epoch) -> bool {
    bucket.phase == Phase::Stable && bucket.changed > since
}

/// The bucket of a connection to `module`. A connection does not show its VLAN, so the first service with its address counts.
fn bucket<'a>(state: &ClusterState, module: &'a Module, connection: Connection) -> Option<&'a BucketState> {
    let mut vips = module.vips.keys().filter(|vip| vip.ip == connection.service.ip());
    let service = vips.find_map(|vip| module.service_at(*vip, Protocol::Tcp, connection.service.port()))?;
    let criterion = module.services.get(&service)?.criterion;
    module.assignment.get(bucket_of(state, connection.client, criterion).index())
}
