//! `/metrics`: the metrics of this node for Prometheus (OpenMetrics 1.0). Names and labels are part of the
//! interface: [docs/operate/monitoring.md](../../../docs/operate/monitoring.md) lists them.

mod families;
mod ready;
mod routes;
mod sample;
mod table;

use std::sync::Arc;
use std::time::Duration;

use farm_web::Cached;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;
pub use routes::{conditions, routes};
use sample::Sample;

use crate::handles::Handles;

/// The content type of the response.
const TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// Maximum age of an answer, however many clients ask.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// Caches the last response.
#[derive(Debug)]
struct Metrics(Cached<str>);

impl Default for Metrics {
    fn default() -> Self {
        Self(Cached::new(CACHE_TTL))
    }
}

impl Metrics {
    /// The text, at most [`CACHE_TTL`] old.
    async fn text(&self, handles: Option<Arc<Handles>>) -> Arc<str> {
        self.0.get(scrape(handles)).await
    }
}

async fn scrape(handles: Option<Arc<Handles>>) -> Arc<str> {
    let look = match &handles {
        Some(handles) => handles.peers.look(handles.cluster.me()).await,
        None => None,
    };
    // The filter's counters are read from the kernel, behind a lock that an attachment may hold.
    let text = tokio::task::spawn_blocking(move || render(Sample::of(handles.as_deref().zip(look)))).await;
    text.unwrap_or_default().into()
}

fn render(sample: Sample) -> String {
    let mut registry = Registry::with_prefix("farm");
    registry.register_collector(Box::new(sample));
    let mut text = String::new();
    // Writing into a string does not fail.
    let _ = encode(&mut text, &registry);
    text
}

#[cfg(test)]
#[path = "metrics_test.rs"]
mod tests;
