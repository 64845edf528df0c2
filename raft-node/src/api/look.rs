//! What only a node itself knows of itself, for the others to show.

use std::sync::Arc;

use farm_core::apply::LEVEL;
use farm_core::id::Incarnation;
use farm_core::model::ModuleName;
use farm_core::notice::Open;
use farm_core::time::BootTime;
use farm_lease::LeaseHandle;
use farm_proto::v1;
use farm_store::{DiskPressure, Gauge};
use farm_supervisor::Modules;
use farm_traffic::HostView;
use farm_wire::condition;

use crate::failover::prober::ProbeResults;
use crate::operations::notify::Notified;
use crate::tiebreak::TieBreaker;

/// The parts of a node that tell.
pub struct SelfReport {
    /// The run of its daemon.
    pub run: Incarnation,
    /// Its lease.
    pub lease: LeaseHandle,
    /// Its filter and host.
    pub host: Arc<HostView>,
    /// Its modules.
    pub modules: Arc<Modules>,
    /// What people were told.
    pub told: Arc<Notified>,
    /// Whether the routers of the tie-break answer it.
    pub tie_break: Arc<TieBreaker>,
    /// Whom it reaches as a client.
    pub probes: Arc<ProbeResults>,
    /// How full its disk is.
    pub disk: Gauge,
}

impl SelfReport {
    /// What is true now.
    #[must_use]
    pub fn look(&self) -> v1::LookResponse {
        let sockets = |(module, sockets): (&ModuleName, &u64)| v1::ModuleSockets {
            module: module.0.clone(),
            sockets: *sockets,
        };
        let probes = self.probes.get();
        v1::LookResponse {
            lease_left_ms: BootTime(self.lease.deadline()).since(farm_lease::now()).as_millis(),
            filter_ok: self.host.sound(),
            applied: self.lease.applied().0,
            feature_level: LEVEL.0,
            version: env!("CARGO_PKG_VERSION").into(),
            run: self.run.0.to_vec().into(),
            lives: self.modules.lives(),
            told: self.told.open().into_iter().map(told).collect(),
            silent_routers: self.tie_break.routers.silent(),
            no_filter: self.host.unattached().map(|refused| refused.to_wire()),
            draining: self.host.drains.left().iter().map(sockets).collect(),
            reach: probes.reach,
            unreached: probes.unreached,
            service_down: probes.down,
            disk: pressure(&self.disk).into(),
        }
    }
}

/// A disk that cannot be asked is the store's business.
fn pressure(disk: &Gauge) -> v1::DiskPressure {
    match disk.pressure() {
        Ok(DiskPressure::Ok) | Err(_) => v1::DiskPressure::Unspecified,
        Ok(DiskPressure::LogsOnly) => v1::DiskPressure::Low,
        Ok(DiskPressure::CommandsRefused) => v1::DiskPressure::Full,
    }
}

/// As the wire has it; its age is not known any more.
fn told(open: Open) -> v1::Condition {
    let Open { resource, word, red, cause, next } = open;
    v1::Condition { passing: !red, ..condition(&word, &resource, cause, &next) }
}
