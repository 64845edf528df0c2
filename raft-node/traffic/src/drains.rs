//! Counts the sockets that remain on this node in moved buckets. The leader gets the result while a change is in progress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use farm_common::memory::Stage;
use farm_core::controller::DrainState;
use farm_core::id::{Epoch, NodeId};
use farm_core::model::{BUCKETS, BucketSet, BucketState, Module, ModuleName, Phase, Protocol};
use farm_core::state::ClusterState;
use farm_dataplane::memory::Remembered;
use farm_host::sockets::{SockDiag, Socket, State};

use crate::census;

/// Sockets of buckets that are to leave this node, by module, as of the last survey.
#[derive(Debug, Default)]
pub struct Drains(Mutex<BTreeMap<ModuleName, u64>>);

impl Drains {
    /// Stores the result of a survey.
    pub fn put(&self, module: &ModuleName, state: &DrainState) {
        self.lock().insert(module.clone(), state.sockets);
    }

    /// Forgets all modules except those that are still draining.
    pub fn keep(&self, modules: &[ModuleName]) {
        self.lock().retain(|name, _| modules.contains(name));
    }

    /// The number of remaining sockets, by module.
    #[must_use]
    pub fn left(&self) -> BTreeMap<ModuleName, u64> {
        self.lock().clone()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<ModuleName, u64>> {
        // Every change of the map is atomic, so a panic cannot leave it inconsistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Modules in which `me` is the previous owner of an open change.
#[must_use]
pub fn draining(state: &ClusterState, me: NodeId) -> Vec<&ModuleName> {
    let drains = |m: &Module| m.assignment.iter().any(|bucket| leaves(bucket, me));
    state.modules.iter().filter(|(_, m)| drains(m)).map(|(name, _)| name).collect()
}

/// Whether the bucket has moved away from `me`, which may still hold its connections.
#[must_use]
pub fn leaves(bucket: &BucketState, me: NodeId) -> bool {
    let moved = matches!(bucket.phase, Phase::Move | Phase::MoveClosed | Phase::Activate);
    moved && bucket.previous == Some(me)
}

/// The inputs of a survey, besides the sockets.
#[derive(Clone, Copy, Debug)]
pub struct SurveyContext<'a> {
    /// This node.
    pub me: NodeId,
    /// The epoch that the filter had applied before the survey began.
    pub epoch: Epoch,
    /// Flows that the filter remembers in place of sockets.
    pub flows: &'a BTreeSet<Remembered>,
}

/// Counts the sockets and remembered flows in the buckets of `name` that are leaving this node.
///
/// # Errors
/// When the kernel cannot list its sockets.
pub async fn survey(
    diag: &mut SockDiag,
    context: &SurveyContext<'_>,
    state: &ClusterState,
    name: &ModuleName,
) -> Result<DrainState, farm_host::Error> {
    let SurveyContext { me, epoch, flows } = *context;
    let at = farm_lease::now();
    let none = BucketSet::empty(BUCKETS);
    let mut left = DrainState {
        epoch,
        requests: none.clone(),
        datagrams: none.clone(),
        established: none,
        sockets: 0,
        at,
    };
    let Some(module) = state.modules.get(name) else { return Ok(left) };
    // The filter also remembers connections that have a socket, if other ports of their range are translated.
    let mut flows = flows.clone();
    for (socket, bucket) in tcp(diag, me, state, module).await? {
        census::remove_flow(&mut flows, Protocol::Tcp, socket.local, socket.remote);
        left.sockets += 1;
        match socket.state {
            State::SynReceived => left.requests.insert(bucket),
            State::SynSent
            | State::Established
            | State::FinWait1
            | State::FinWait2
            | State::CloseWait
            | State::LastAck
            | State::Closing => left.established.insert(bucket),
        }
    }
    for bucket in udp(diag, me, state, module).await? {
        left.sockets += 1;
        left.datagrams.insert(bucket);
    }
    for (udp, stage, bucket) in remembered(&flows, me, state, module) {
        left.sockets += 1;
        match stage {
            _ if udp => left.datagrams.insert(bucket),
            Stage::Opening => left.requests.insert(bucket),
            Stage::Open | Stage::Closing => left.established.insert(bucket),
        }
    }
    Ok(left)
}

/// The remembered flows that are draining from this node, each as (is UDP, stage, bucket).
fn remembered(
    flows: &BTreeSet<Remembered>,
    me: NodeId,
    state: &ClusterState,
    module: &Module,
) -> Vec<(bool, Stage, usize)> {
    let held = |(udp, _, bucket): &(bool, Stage, usize)| {
        let bucket = &module.assignment[*bucket];
        leaves(bucket, me) && (!udp || reaches(bucket))
    };
    census::remembered(flows, state, module).into_iter().filter(held).collect()
}

/// Whether the datagrams of a bucket still reach its previous owner.
fn reaches(bucket: &BucketState) -> bool {
    matches!(bucket.phase, Phase::Move | Phase::MoveClosed)
}

async fn tcp(
    diag: &mut SockDiag,
    me: NodeId,
    state: &ClusterState,
    module: &Module,
) -> Result<Vec<(Socket, usize)>, farm_host::Error> {
    let mut sockets = census::tcp(diag, state, module).await?;
    sockets.retain(|(_, bucket)| leaves(&module.assignment[*bucket], me));
    Ok(sockets)
}

/// The buckets of connected UDP sockets that still receive datagrams, which they do until Activate.
async fn udp(
    diag: &mut SockDiag,
    me: NodeId,
    state: &ClusterState,
    module: &Module,
) -> Result<Vec<usize>, farm_host::Error> {
    let sockets = census::udp(diag, state, module).await?;
    let reached = |b: &usize| {
        let bucket = &module.assignment[*b];
        leaves(bucket, me) && reaches(bucket)
    };
    Ok(sockets.into_iter().map(|(_, bucket)| bucket).filter(reached).collect())
}
