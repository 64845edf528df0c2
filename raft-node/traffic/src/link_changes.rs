//! Wakes a task when a network interface changes.

use farm_host::links::{self, LinkWatch};
use tokio_stream::StreamExt;

/// Notifications of the kernel about interfaces. They may be unavailable, so callers also poll.
pub struct LinkChanges(Option<LinkWatch>);

impl LinkChanges {
    /// Subscribes, and logs a failure.
    #[must_use]
    pub fn watch() -> Self {
        Self(links::watch().inspect_err(|error| tracing::warn!(%error, "links are not watched")).ok())
    }

    /// Returns at the next change; never without a subscription.
    pub async fn changed(&mut self) {
        if let Some(events) = &mut self.0
            && events.next().await.is_some()
        {
            return;
        }
        std::future::pending().await
    }
}
