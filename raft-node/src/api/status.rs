//! `status` and `watch`.

use std::sync::Arc;
use std::time::Duration;

use farm_proto::v1;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::IntervalStream;

use super::Streamed;
use crate::handles::Lifecycle;
use crate::health::Health;

/// Interval of `watch`: as fast as a person can follow.
const WATCH_EVERY: Duration = Duration::from_millis(250);

/// The status now. Without a cluster it says only whether this node is rejoining one.
pub(super) async fn now(daemon: &dyn Lifecycle) -> v1::StatusResponse {
    match daemon.handles() {
        Some(handles) => handles.health.status().await,
        None => v1::StatusResponse {
            conditions: daemon.rejoining().into_iter().collect(),
            ..v1::StatusResponse::default()
        },
    }
}

/// The status, periodically.
pub(super) fn stream(health: Arc<Health>) -> Streamed<v1::StatusResponse> {
    let ticks = IntervalStream::new(tokio::time::interval(WATCH_EVERY));
    Box::pin(ticks.then(move |_| {
        let health = health.clone();
        async move { Ok(health.status().await) }
    }))
}
