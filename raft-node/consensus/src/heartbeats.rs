//! Lets late answers to heartbeats count.
//!
//! A heartbeat times out when the next one is due, so that the link leaves a dead network before an election starts. A leader
//! without answers refuses all commands, so a peer that always answers a little later would count as dead. With a late answer,
//! openraft overestimates the leader's lease. That affects only when the leader refuses commands and votes, because Farm reads
//! nothing under that lease.

use std::future::pending;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

/// The unanswered heartbeats of one connection, with the times at which they were sent, oldest first.
pub(crate) struct Heartbeats<T> {
    open: Vec<(Instant, BoxFuture<'static, T>)>,
    age_max: Duration,
}

impl<T> Heartbeats<T> {
    /// Heartbeats that are older than `age_max` will not count.
    pub(crate) fn new(age_max: Duration) -> Self {
        Self { open: Vec::new(), age_max }
    }

    /// Cancels the unanswered heartbeats.
    pub(crate) fn clear(&mut self) {
        self.open.clear();
    }

    /// The answer to `call` by `deadline`, or else the newest unused answer to an earlier call. Never returns without one.
    pub(crate) async fn answer(&mut self, mut call: BoxFuture<'static, T>, deadline: Instant) -> T {
        let sent = Instant::now();
        if let Ok(answer) = timeout_at(deadline, &mut call).await {
            self.clear();
            return answer;
        }
        self.open.push((sent, call));
        self.open.retain(|(sent, _)| sent.elapsed() < self.age_max);
        let mut newest_first = self.open.iter_mut().enumerate().rev();
        let late = newest_first.find_map(|(at, (_, call))| Some((at, call.now_or_never()?)));
        let Some((at, answer)) = late else { return pending().await };
        self.open.drain(..=at);
        answer
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;

    /// Sends one heartbeat per round, which is answered after its delay in rounds. Returns whose answer each one got.
    async fn answers(age_max: Duration, delays: &[usize]) -> Vec<Option<usize>> {
        let (mut heartbeats, mut answers) = (Heartbeats::new(age_max), Vec::new());
        let round = watch::Sender::new(0);
        for (number, delay) in delays.iter().copied().enumerate() {
            round.send_replace(number);
            let mut rounds = round.subscribe();
            let call =
                async move { rounds.wait_for(|now| *now >= number + delay).await.map(|_| number).unwrap() };
            let deadline = Instant::now();
            let late = deadline + Duration::from_millis(5);
            answers.push(timeout_at(late, heartbeats.answer(call.boxed(), deadline)).await.ok());
        }
        answers
    }

    #[tokio::test]
    async fn a_late_answer_counts_once_unless_it_is_outdated() {
        assert_eq!(answers(Duration::MAX, &[1, 1, 9, 9]).await, [None, Some(0), Some(1), None]);
        assert_eq!(answers(Duration::MAX, &[1, 0, 9]).await, [None, Some(1), None]);
        assert_eq!(answers(Duration::MAX, &[2, 1, 9, 9]).await, [None, None, Some(1), None]);
        assert_eq!(answers(Duration::ZERO, &[1, 1]).await, [None, None]);
    }
}
