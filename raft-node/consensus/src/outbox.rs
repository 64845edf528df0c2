//! Commands and drain reports for a leader that accepts no connections. It fetches them over its own connection.
//!
//! Such a leader stays, because a successor could not send it the log, and two voters could not elect one at all.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use farm_core::id::NodeId;
use farm_proto::v1;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout};

/// The pause between two fetches of the leader.
pub(crate) const FETCH_EVERY: Duration = Duration::from_millis(500);
/// After this time without a fetch, no further one is expected.
const FETCH_LATE: Duration = FETCH_EVERY.saturating_mul(3);

/// What became of a command in the outbox.
#[derive(Debug, PartialEq)]
pub(crate) enum Delivery {
    /// The leader has not seen it.
    NotFetched,
    /// The leader has fetched it, and its answer is missing.
    Unanswered,
    Answered(v1::fetched_outcome::Result),
}

/// What waits for the leader. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Outbox(Arc<Mutex<Waiting>>);

#[derive(Default)]
struct Waiting {
    /// The last fetch of each leader.
    fetched_at: BTreeMap<NodeId, Instant>,
    commands: VecDeque<Letter>,
    /// The fetched commands that have no answer yet.
    open: BTreeMap<(NodeId, u64), Reply>,
    /// The newest report of each module, with its receiver.
    drains: BTreeMap<String, (NodeId, v1::DrainReport)>,
    last_id: u64,
}

type Reply = oneshot::Sender<v1::fetched_outcome::Result>;

struct Letter {
    id: u64,
    to: NodeId,
    request: v1::ProposeRequest,
    reply: Reply,
}

impl Outbox {
    /// Offers a command to the leader `to` until its next fetch is overdue, or until it is `replaced`. Once it is fetched, waits
    /// up to `patience` for the answer. Cancel-safe: a command whose caller has gone is not fetched.
    pub(crate) async fn deliver(
        &self,
        (to, request): (NodeId, v1::ProposeRequest),
        replaced: impl Future,
        patience: Duration,
    ) -> Delivery {
        let (reply, mut answer) = oneshot::channel();
        let (id, overdue) = {
            let mut waiting = self.lock();
            let overdue = waiting.fetched_at.get(&to).map(|at| *at + FETCH_LATE);
            let Some(overdue) = overdue.filter(|at| *at > Instant::now()) else {
                return Delivery::NotFetched;
            };
            let id = waiting.last_id + 1;
            waiting.last_id = id;
            waiting.commands.push_back(Letter { id, to, request, reply });
            (id, overdue)
        };
        tokio::select! {
            biased;
            answer = &mut answer => return answer.map_or(Delivery::Unanswered, Delivery::Answered),
            () = sleep_until(overdue) => {}
            _ = replaced => {}
        }
        if self.withdraw(id) {
            return Delivery::NotFetched;
        }
        timeout(patience, answer)
            .await
            .ok()
            .and_then(Result::ok)
            .map_or(Delivery::Unanswered, Delivery::Answered)
    }

    fn withdraw(&self, id: u64) -> bool {
        let commands = &mut self.lock().commands;
        commands.iter().position(|letter| letter.id == id).and_then(|at| commands.remove(at)).is_some()
    }

    /// Keeps the report of `module` that could not be sent to a leader. `None` drops an older one.
    pub(crate) fn set_drain(&self, module: &str, report: Option<(NodeId, v1::DrainReport)>) {
        let drains = &mut self.lock().drains;
        drains.remove(module);
        drains.extend(report.map(|report| (module.to_owned(), report)));
    }

    /// Takes the outcome of the previous command from `leader`, and hands out the next one. No command is handed out twice.
    pub(crate) fn fetch(&self, leader: NodeId, request: v1::FetchRequest) -> v1::FetchResponse {
        let mut waiting = self.lock();
        let Waiting { fetched_at, commands, open, drains, .. } = &mut *waiting;
        fetched_at.insert(leader, Instant::now());
        if let Some(v1::FetchedOutcome { id, result }) = request.outcome
            && let Some((reply, result)) = open.remove(&(leader, id)).zip(result)
        {
            // The caller may have given up.
            drop(reply.send(result));
        }
        commands.retain(|letter| !letter.reply.is_closed());
        open.retain(|_, reply| !reply.is_closed());
        let drains =
            drains.extract_if(.., |_, (to, _)| *to == leader).map(|(_, (_, report))| report).collect();
        let next = commands.iter().position(|letter| letter.to == leader).and_then(|at| commands.remove(at));
        let Some(Letter { id, request, reply, .. }) = next else {
            return v1::FetchResponse { drains, ..Default::default() };
        };
        open.insert((leader, id), reply);
        v1::FetchResponse { id, command: Some(request), drains }
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        // No step can panic between two changes that belong together.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::pin::pin;

    use futures::poll;
    use v1::fetched_outcome::Result::NotLeader;

    use super::*;

    const LEADER: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);

    fn fetch(outbox: &Outbox, by: NodeId, answered: Option<u64>) -> Option<u64> {
        let outcome = answered.map(|id| v1::FetchedOutcome { id, result: Some(NotLeader(true)) });
        let fetched = outbox.fetch(by, v1::FetchRequest { outcome });
        fetched.command.map(|_| fetched.id)
    }

    async fn deliver(outbox: &Outbox, replaced: impl Future<Output = ()>) -> Delivery {
        outbox.deliver((LEADER, v1::ProposeRequest::default()), replaced, Duration::ZERO).await
    }

    fn fetched_before() -> Outbox {
        let outbox = Outbox::default();
        assert_eq!(fetch(&outbox, LEADER, None), None);
        outbox
    }

    #[tokio::test]
    async fn only_its_leader_fetches_and_answers_a_command_and_only_once() {
        let outbox = fetched_before();
        let mut delivery = pin!(deliver(&outbox, pending()));
        assert!(poll!(&mut delivery).is_pending());
        assert_eq!(fetch(&outbox, OTHER, None), None);
        let id = fetch(&outbox, LEADER, None).expect("the command");
        assert_eq!([fetch(&outbox, LEADER, None), fetch(&outbox, OTHER, Some(id))], [None, None]);
        assert!(poll!(&mut delivery).is_pending());
        fetch(&outbox, LEADER, Some(id));
        assert_eq!(delivery.await, Delivery::Answered(NotLeader(true)));
    }

    #[tokio::test]
    async fn a_command_does_not_wait_for_a_leader_that_does_not_fetch() {
        assert_eq!(poll!(pin!(deliver(&Outbox::default(), pending()))), Delivery::NotFetched.into());
    }

    #[tokio::test]
    async fn a_command_that_was_given_up_is_not_fetched() {
        let outbox = fetched_before();
        assert_eq!(deliver(&outbox, ready(())).await, Delivery::NotFetched);
        assert!(poll!(pin!(deliver(&outbox, pending()))).is_pending());
        assert_eq!(fetch(&outbox, LEADER, None), None);
    }

    #[tokio::test]
    async fn a_fetched_command_may_take_effect_although_the_leader_is_replaced() {
        let outbox = fetched_before();
        let replaced = async { assert!(fetch(&outbox, LEADER, None).is_some()) };
        assert_eq!(deliver(&outbox, replaced).await, Delivery::Unanswered);
    }
}
