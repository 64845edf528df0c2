//! Shares the connections and the processor time of a listener between the addresses of its clients.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::{Mutex as Queue, watch};
use tokio::time::{Instant, sleep_until};

/// Counts open connections. Clones share the count.
#[derive(Clone, Debug)]
pub struct Quota {
    total: usize,
    per_address: usize,
    open: Arc<Mutex<Open>>,
}

/// The connections of each address that has any, the oldest first.
type Open = BTreeMap<IpAddr, Vec<Counted>>;

/// Dropping it evicts the connection.
#[derive(Debug)]
struct Counted {
    since: Instant,
    slot: watch::Sender<()>,
}

/// One connection of a [`Quota`], until it is dropped or evicted.
#[derive(Debug)]
pub struct Slot(watch::Receiver<()>);

impl Quota {
    /// Allows `total` connections, of which one address may have `per_address`.
    #[must_use]
    pub fn new(total: usize, per_address: usize) -> Self {
        Self { total, per_address, open: Arc::default() }
    }

    /// Counts a connection; `None` if it exceeds a limit.
    #[must_use]
    pub fn take(&self, from: IpAddr) -> Option<Slot> {
        let mut open = self.open();
        self.in_the_way(&open, from).is_none().then(|| count(&mut open, from))
    }

    /// Counts a connection. At a limit, the address with the most connections loses its oldest one, so that clients who
    /// only hold connections open cannot keep others out.
    #[must_use]
    pub fn take_or_evict(&self, from: IpAddr) -> Slot {
        let mut open = self.open();
        if let Some(connections) = self.in_the_way(&open, from).and_then(|ip| open.get_mut(&ip)) {
            connections.remove(0);
        }
        count(&mut open, from)
    }

    fn open(&self) -> MutexGuard<'_, Open> {
        let mut open = lock(&self.open);
        open.retain(|_, connections| {
            connections.retain(|counted| !counted.slot.is_closed());
            !connections.is_empty()
        });
        open
    }

    /// The address that must lose a connection before `from` may have another one.
    fn in_the_way(&self, open: &Open, from: IpAddr) -> Option<IpAddr> {
        let ranked =
            open.iter().map(|(ip, own)| (Reverse(own.len() + usize::from(*ip == from)), own[0].since, *ip));
        let (Reverse(most), _, ip) = ranked.min()?;
        (most > self.per_address || open.values().map(Vec::len).sum::<usize>() >= self.total).then_some(ip)
    }
}

fn count(open: &mut Open, from: IpAddr) -> Slot {
    let (slot, receiver) = watch::channel(());
    open.entry(from).or_default().push(Counted { since: Instant::now(), slot });
    Slot(receiver)
}

impl Slot {
    /// Waits until the slot is given to another connection. Its owner must then close this one. The slot stays taken for as
    /// long as the future exists.
    pub fn evicted(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut receiver = self.0.clone();
        async move { while receiver.changed().await.is_ok() {} }
    }
}

/// Limits how often something expensive happens. Addresses that wait take turns.
#[derive(Debug)]
pub struct Pace {
    interval: Duration,
    /// How far ahead of the steady rate a turn may be.
    burst: Duration,
    /// When the next turn is due at the steady rate. Only one caller of each address waits for this lock.
    due: Queue<Instant>,
    queues: Mutex<BTreeMap<IpAddr, Weak<Queue<()>>>>,
}

impl Pace {
    /// Allows `per_second` turns, and `burst` more after a quiet time.
    #[must_use]
    pub fn new(per_second: u32, burst: u32) -> Self {
        let interval = Duration::from_secs(1) / per_second;
        Self { interval, burst: interval * burst, due: Queue::new(Instant::now()), queues: Mutex::default() }
    }

    /// Waits for the next turn of `from`. A caller that gives up uses no turn.
    pub async fn turn(&self, from: IpAddr) {
        let queue = self.queue(from);
        let _first_of_address = queue.lock().await;
        let mut due = self.due.lock().await;
        if *due > Instant::now() + self.burst {
            sleep_until(*due - self.burst).await;
        }
        // With the lock held, so that other tasks run between two turns, also during a burst or on a slow machine.
        tokio::task::yield_now().await;
        *due = Instant::now().max(*due) + self.interval;
    }

    fn queue(&self, from: IpAddr) -> Arc<Queue<()>> {
        let mut queues = lock(&self.queues);
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = queues.get(&from).and_then(Weak::upgrade).unwrap_or_default();
        queues.insert(from, Arc::downgrade(&queue));
        queue
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics while a lock is held.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::join_all;

    use super::*;

    fn host(number: u8) -> IpAddr {
        [192, 0, 2, number].into()
    }

    #[test]
    fn both_limits_hold_until_a_slot_is_dropped() {
        let quota = Quota::new(3, 2);
        let mut slots = [1, 1, 1, 2, 3].map(|number| quota.take(host(number)));
        assert_eq!(slots.each_ref().map(Option::is_some), [true, true, false, true, false]);
        slots[0] = None;
        assert!(quota.take(host(3)).is_some());
    }

    #[test]
    fn the_address_with_the_most_connections_loses_its_oldest() {
        for (arrivals, wanted) in [([1, 2, 2, 3], 1), ([1, 2, 2, 2], 1), ([1, 2, 3, 3], 2), ([1, 2, 3, 4], 0)]
        {
            let quota = Quota::new(3, 2);
            let slots = arrivals.map(|number| quota.take_or_evict(host(number)));
            let evicted: Vec<usize> =
                (0..4).filter(|at| slots[*at].evicted().now_or_never().is_some()).collect();
            assert_eq!(evicted, [wanted], "{arrivals:?}");
        }
    }

    #[tokio::test]
    async fn addresses_take_turns_at_the_given_rate() {
        let (pace, order, start) = (Pace::new(200, 0), Mutex::new(Vec::new()), Instant::now());
        let all_are_waiting = pace.due.lock().await;
        let turns = [1, 1, 1, 2, 2, 3].map(async |number| {
            pace.turn(host(number)).await;
            lock(&order).push(number);
        });
        tokio::join!(biased; join_all(turns), async { drop(all_are_waiting) });
        assert_eq!(*lock(&order), [1, 2, 3, 1, 2, 1]);
        assert!(start.elapsed() >= Duration::from_millis(25));
    }
}
