//! `status` and `watch`.

use std::time::Duration;

use farm_core::access::Caller;
use farm_proto::v1;
use tokio::sync::Mutex;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::IntervalStream;
use tonic::Status;

use super::{Api, Streamed};
use crate::health::Health;

/// Interval of `watch`: as fast as a person can follow.
const WATCH_EVERY: Duration = Duration::from_millis(250);
/// Less than that interval, so that each message has a new status.
const WATCH_AGE_MAX: Duration = Duration::from_millis(200);

/// The last status for clients on the network, and when its collection began. They share it, because calls to each node wait in
/// one queue, in which `farmctl` on the Unix socket must not wait behind hundreds of them.
#[derive(Default)]
pub(super) struct SharedStatus(Mutex<Option<(Instant, v1::StatusResponse)>>);

impl SharedStatus {
    /// A status whose collection began at most `age_max` before this call.
    async fn get(&self, health: &Health, caller: &Caller, age_max: Duration) -> v1::StatusResponse {
        if *caller == Caller::Root {
            return health.status_with_incident().await;
        }
        let asked = Instant::now();
        let mut last = self.0.lock().await;
        if let Some((_, status)) = last.as_ref().filter(|(began, _)| *began + age_max >= asked) {
            return status.clone();
        }
        let (began, status) = (Instant::now(), health.status_with_incident().await);
        *last = Some((began, status.clone()));
        status
    }
}

/// The status now. Without a cluster it says only why this node is no member any more.
pub(super) async fn now(api: &Api, caller: &Caller) -> v1::StatusResponse {
    recent(api, caller, Duration::ZERO).await
}

/// The status, periodically.
pub(super) fn stream(api: &Api, caller: &Caller) -> Result<Streamed<v1::StatusResponse>, Status> {
    api.handles()?;
    let mut ticks = tokio::time::interval(WATCH_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (api, caller) = (api.clone(), caller.clone());
    Ok(Box::pin(IntervalStream::new(ticks).then(move |_| {
        let (api, caller) = (api.clone(), caller.clone());
        async move { Ok(recent(&api, &caller, WATCH_AGE_MAX).await) }
    })))
}

async fn recent(api: &Api, caller: &Caller, age_max: Duration) -> v1::StatusResponse {
    match api.daemon.handles() {
        Some(handles) => api.status.get(&handles.health, caller, age_max).await,
        None => v1::StatusResponse {
            conditions: api.daemon.why_outside().into_iter().collect(),
            ..v1::StatusResponse::default()
        },
    }
}
