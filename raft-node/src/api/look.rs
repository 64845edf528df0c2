//! Builds the response to the peer call `Look`: the local state of this node, which other nodes show in their status.

use std::sync::Arc;

use farm_auth::Credentials;
use farm_consensus::Cluster;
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
use farm_wire::Wire;

use crate::failover::prober::ProbeResults;
use crate::health::{TrafficHistory, slow_paths, unheard};
use crate::membership::keys::SavedRoster;
use crate::operations::console::Console;
use crate::operations::notify::Notified;
use crate::tiebreak::TieBreaker;

/// The sources of the report.
pub struct SelfReport {
    /// Identifies this run of the daemon.
    pub run: Incarnation,
    /// The lease of this node.
    pub lease: LeaseHandle,
    /// The filter and the interfaces of this node.
    pub host: Arc<HostView>,
    /// The applications on this node.
    pub modules: Arc<Modules>,
    /// The conditions for which notifications were sent.
    pub told: Arc<Notified>,
    /// Knows which routers of the tie-break respond.
    pub tie_break: Arc<TieBreaker>,
    /// The results of probing the other servers as a client.
    pub probes: Arc<ProbeResults>,
    /// Measures the free disk space.
    pub disk: Gauge,
    /// What this node knows of its cluster.
    pub cluster: Cluster,
    /// Its keys.
    pub credentials: Credentials,
    /// The roster on its disk.
    pub roster: SavedRoster,
    /// The traffic of this node.
    pub traffic: Arc<TrafficHistory>,
    /// Where its console listens.
    pub console: Arc<Console>,
}

impl SelfReport {
    /// Returns the current report. `console` is the URL of this node's console.
    #[must_use]
    pub fn look(&self, console: String) -> v1::LookResponse {
        let sockets = |(module, sockets): (&ModuleName, &u64)| v1::ModuleSockets {
            module: module.0.clone(),
            sockets: *sockets,
        };
        let probes = self.probes.get();
        let key = self.credentials.key().public();
        let key_proof = self.credentials.secret().map(|secret| secret.key_proof(self.cluster.me(), &key));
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
            unanswered_since: probes.unanswered_since,
            coded_service_down: farm_wire::coded(&probes.down),
            service_down: probes.down.text,
            disk: pressure(&self.disk).into(),
            key: key_proof.map(|_| key.to_wire()),
            key_proof: key_proof.map(|proof| proof.as_bytes().to_vec()).unwrap_or_default().into(),
            roster_saved: self.roster.index(),
            console,
            services: Some(self.probes.services()),
            traffic: self.traffic.recent(),
            certificate: self.console.certificate_warning(),
            slow_paths: slow_paths::own(&self.cluster, &self.lease),
            leased: unheard::leased(&self.cluster),
        }
    }
}

/// Errors are ignored here, because the store handles a failing disk.
fn pressure(disk: &Gauge) -> v1::DiskPressure {
    match disk.pressure() {
        Ok(DiskPressure::Ok) | Err(_) => v1::DiskPressure::Unspecified,
        Ok(DiskPressure::LogsOnly) => v1::DiskPressure::Low,
        Ok(DiskPressure::CommandsRefused) => v1::DiskPressure::Full,
    }
}

/// Converts a notified condition to protobuf. Its age is no longer known.
fn told(open: Open) -> v1::Condition {
    let Open { resource, word, red, cause, next } = open;
    v1::Condition { code: word, resource, cause, next, passing: !red, ..v1::Condition::default() }
}
