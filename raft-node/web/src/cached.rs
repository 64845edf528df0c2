//! An answer that is cached for a short time.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

/// The last answer, and its maximum age.
#[derive(Debug)]
pub struct Cached<T: ?Sized> {
    last: Mutex<Option<(Instant, Arc<T>)>>,
    max_age: Duration,
}

impl<T: ?Sized> Cached<T> {
    /// An empty cache.
    pub const fn new(max_age: Duration) -> Self {
        Self { last: Mutex::const_new(None), max_age }
    }

    /// The last answer; `make` computes a new one if it is too old. Requests that arrive in the meantime wait for it.
    pub async fn get(&self, make: impl Future<Output = Arc<T>>) -> Arc<T> {
        let Ok(answer) = self.try_get(async { Ok::<_, Infallible>(make.await) }).await;
        answer
    }

    /// Like [`Self::get`]. An error is not cached, because it may concern only this caller.
    pub(crate) async fn try_get<E>(
        &self,
        make: impl Future<Output = Result<Arc<T>, E>>,
    ) -> Result<Arc<T>, E> {
        let mut last = self.last.lock().await;
        if let Some((at, answer)) = &*last
            && at.elapsed() < self.max_age
        {
            return Ok(answer.clone());
        }
        let answer = make.await?;
        *last = Some((Instant::now(), answer.clone()));
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_answer_is_reused_until_it_expires() {
        let recent = Cached::new(Duration::from_secs(60));
        let first = recent.get(async { Arc::new(1) }).await;
        assert!(Arc::ptr_eq(&first, &recent.get(async { Arc::new(2) }).await), "it was not made again");
        *recent.last.lock().await = Some((Instant::now() - Duration::from_secs(60), first));
        assert_eq!(*recent.get(async { Arc::new(3) }).await, 3, "and an old one is");
    }
}
