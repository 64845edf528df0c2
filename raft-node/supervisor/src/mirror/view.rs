//! What the driver of a mirror tells its keeper.

use std::sync::Arc;

use farm_core::life::Duty;
use farm_core::mirror::{Application, Connection, Data, Decision, EngineRole, Observation, Step, Wait};
use farm_core::{Fact, fact};
use farm_mirror::{Observed, Progress};
use farm_module::Replicate;
use farm_proto::v1;

use super::first_port;

/// The right to use the volume. The driver does not unmount while a clone exists, so a script that starts just as the duty
/// ends still finds its data.
pub(crate) type Permit = Arc<()>;

/// The state of this server's replica after a decision.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct View {
    /// What the keeper may run.
    pub duty: Option<Duty>,
    /// Comes with the duty of a primary.
    pub permit: Option<Permit>,
    /// The application's I/O waits, so its checks and scripts would fail through no fault of its own.
    pub frozen: bool,
    /// The engine is stopped, and the cluster knows that unless it has no quorum.
    pub down: bool,
    /// Whether the volume has every acknowledged write, by the last known record.
    pub fresh: Option<bool>,
    /// What keeps this server from getting a duty.
    pub obstacle: Option<Fact>,
    /// The current step, if it can take long.
    pub doing: Fact,
    /// Counts the attempts to become the primary that were given up.
    pub failed_starts: u32,
    /// For the status.
    pub replica: v1::Replica,
}

/// The duty that follows from a decision. It stays as `before` while the record is not known.
pub(super) fn duty(seen: &Observation, decision: &Decision, before: Option<Duty>) -> Option<Duty> {
    let runs = decision.application == Application::Run;
    let follows =
        seen.engine.role == EngineRole::Secondary && matches!(decision.wait, None | Some(Wait::Quorum));
    let Some(ledger) = seen.ledger else {
        return before.filter(|duty| if duty.is_primary() { runs } else { follows });
    };
    match ledger.trusted() {
        Some(record) if runs && record.is_redundant() => Some(Duty::Prim),
        _ if runs => Some(Duty::Alone),
        record => (follows && record?.primary != seen.side).then_some(Duty::Second),
    }
}

pub(super) fn doing(step: Option<Step>, data: Data) -> Fact {
    match step {
        Some(Step::Attach) => fact!("step_attach", "its volume is being prepared"),
        Some(Step::Promote { .. }) if data == Data::Blank => {
            fact!("step_move_in", "its data is being copied into the volume")
        }
        Some(Step::Mount) => fact!("step_mount", "its volume is being mounted"),
        Some(Step::Demote | Step::Abort | Step::Detach) => {
            fact!("step_release", "its volume is being released")
        }
        _ => Fact::default(),
    }
}

/// The status, except for verifications.
pub(super) fn replica(observed: &Observed, slot: u8, replicate: &Replicate) -> v1::Replica {
    let engine = observed.engine;
    v1::Replica {
        engine: replicate.engine.name().into(),
        connected: matches!(engine.connection, Connection::Syncing | Connection::InSync),
        frozen: engine.frozen,
        disk_failed: engine.data == Data::Failed,
        incomplete: engine.role != EngineRole::Down && engine.data == Data::Incomplete,
        size_bytes: observed.size.unwrap_or(replicate.size),
        free_bytes: observed.free,
        full: observed.full,
        out_of_sync_bytes: observed.out_of_sync,
        resync: observed.resync.map(progress),
        port: first_port(slot, replicate).into(),
        encrypted: observed.encrypted,
        kept: observed.kept.iter().map(|path| path.display().to_string()).collect(),
        ..v1::Replica::default()
    }
}

pub(super) fn progress(progress: Progress) -> v1::ReplicaProgress {
    v1::ReplicaProgress {
        done_bytes: progress.total.saturating_sub(progress.left),
        total_bytes: progress.total,
        bytes_per_second: progress.bytes_per_second,
        remaining_ms: progress.remaining().and_then(|left| left.as_millis().try_into().ok()),
    }
}
