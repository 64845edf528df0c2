//! The gRPC services: `farm.v1.Farm` for clients in `calls`, and `farm.v1.Peer` for other nodes in [`peer`].

mod access;
mod applog;
mod audit;
mod backup;
mod calls;
mod changes;
mod collect;
mod counters;
mod doctor;
mod drafts;
mod dry_run;
mod events;
mod explain;
mod exposure;
mod files;
mod firewall;
mod history;
mod keys;
mod levels;
mod login;
pub mod look;
mod mirrors;
mod modules;
mod notify;
mod passwords;
pub mod peer;
mod preview;
mod refuse;
mod rolling;
mod services;
pub mod socket;
pub mod standard;
mod standby;
mod status;
mod survival;
mod tiebreak;
mod users;

use std::sync::Arc;

use farm_host::quota::Quota;
use futures::stream::BoxStream;
use tonic::Status;

use self::audit::Audit;
pub use self::calls::{LEVELS, offers_dry_run};
use self::passwords::Passwords;
use self::status::SharedStatus;
use crate::handles::{Handles, Lifecycle};

/// The service. All listeners must use clones of one value, so that they share its limits.
#[derive(Clone)]
pub struct Api {
    daemon: Arc<dyn Lifecycle>,
    audit: Arc<Audit>,
    passwords: Arc<Passwords>,
    status: Arc<SharedStatus>,
    streams: Quota,
}

type Streamed<T> = BoxStream<'static, Result<T, Status>>;

impl Api {
    /// Serves `daemon`.
    #[must_use]
    pub fn new(daemon: Arc<dyn Lifecycle>) -> Self {
        let audit = Arc::new(Audit::new(daemon.clone()));
        Self {
            daemon,
            audit,
            passwords: Arc::default(),
            status: Arc::default(),
            streams: access::stream_quota(),
        }
    }

    fn handles(&self) -> Result<Arc<Handles>, Status> {
        self.daemon
            .handles()
            .ok_or_else(|| self.daemon.why_outside().map_or_else(refuse::not_member, refuse::outside))
    }
}
