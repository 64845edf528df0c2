//! An answer that is cached for a short time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

/// The last answer, and its maximum age.
#[derive(Debug)]
pub struct Cached<T: ?Sized> {
    last: Mutex<Option<(Instant, Arc<T>)>>,
    fresh: Duration,
}

impl<T: ?Sized> Cached<T> {
    /// An empty cache.
    pub const fn new(fresh: Duration) -> Self {
        Self { last: Mutex::const_new(None), fresh }
    }

    /// The last answer; `make` computes a new one if it is too old. Requests that arrive in the meantime wait for it.
    pub async fn get(&self, make: impl Future<Output = Arc<T>>) -> Arc<T> {
        let mut last = self.last.lock().await;
        if let Some((at, answer)) = &*last
            && at.elapsed() < self.fresh
        {
            return answer.clone();
        }
        let answer = make.await;
        *last = Some((Instant::now(), answer.clone()));
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn it_is_made_once_for_all_who_ask_in_time() {
        let recent = Cached::new(Duration::from_secs(60));
        let first = recent.get(async { Arc::new(1) }).await;
        assert!(Arc::ptr_eq(&first, &recent.get(async { Arc::new(2) }).await), "it was not made again");
        *recent.last.lock().await = Some((Instant::now() - Duration::from_secs(60), first));
        assert_eq!(*recent.get(async { Arc::new(3) }).await, 3, "and an old one is");
    }
}
