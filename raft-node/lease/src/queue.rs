//! A bounded queue whose receiver never waits for a sender.
//!
//! The channels of `std` do not fit: their `try_recv` spins until a sender has finished its write. A real-time thread that has
//! preempted that sender on the same processor spins for ever.

use std::collections::VecDeque;
use std::sync::mpsc::TryRecvError;
use std::sync::{Arc, Mutex, MutexGuard};

struct Shared<T> {
    /// `None` when the receiver is gone.
    items: Mutex<Option<VecDeque<T>>>,
    capacity: usize,
}

impl<T> Shared<T> {
    fn lock(&self) -> MutexGuard<'_, Option<VecDeque<T>>> {
        self.items.lock().expect("no thread panics with this lock")
    }
}

pub(crate) struct Sender<T>(Arc<Shared<T>>);

pub(crate) struct Receiver<T>(Arc<Shared<T>>);

pub(crate) fn bounded<T>(capacity: usize) -> (Sender<T>, Receiver<T>) {
    let items = Mutex::new(Some(VecDeque::with_capacity(capacity)));
    let shared = Arc::new(Shared { items, capacity });
    (Sender(shared.clone()), Receiver(shared))
}

impl<T> Sender<T> {
    /// Gives `item` back if the queue is full. Drops it if the receiver is gone.
    pub fn try_send(&self, item: T) -> Result<(), T> {
        match &mut *self.0.lock() {
            Some(items) if items.len() == self.0.capacity => return Err(item),
            Some(items) => items.push_back(item),
            None => {}
        }
        Ok(())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Receiver<T> {
    /// The queue also counts as empty while a sender uses it, so each sender must wake the receiver afterwards.
    pub fn try_recv(&self) -> Result<T, TryRecvError> {
        // Read first, because the last sender may add an item before it goes.
        let has_senders = Arc::strong_count(&self.0) > 1;
        let mut items = self.0.items.try_lock().map_err(|_| TryRecvError::Empty)?;
        let items = items.as_mut().expect("the receiver exists");
        items.pop_front().ok_or(if has_senders { TryRecvError::Empty } else { TryRecvError::Disconnected })
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_receiver_does_not_wait_for_a_preempted_sender() {
        let (sender, receiver) = bounded(2);
        sender.try_send(1).unwrap();
        let preempted = sender.0.lock();
        assert_eq!(receiver.try_recv(), Err(TryRecvError::Empty));
        drop(preempted);
        drop(sender);
        assert_eq!([receiver.try_recv(), receiver.try_recv()], [Ok(1), Err(TryRecvError::Disconnected)]);
    }

    #[test]
    fn a_full_queue_refuses_items_until_the_receiver_is_gone() {
        let (sender, receiver) = bounded(2);
        assert_eq!([1, 2, 3].map(|item| sender.try_send(item)), [Ok(()), Ok(()), Err(3)]);
        assert_eq!(receiver.try_recv(), Ok(1));
        assert_eq!([3, 4].map(|item| sender.try_send(item)), [Ok(()), Err(4)]);
        drop(receiver);
        assert_eq!(sender.try_send(4), Ok(()));
    }
}
