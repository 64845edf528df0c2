//! Hashes one password at a time on a blocking thread, so that logins use at most one processor and 19 MiB.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use farm_auth::access::password;
use farm_consensus::{Cluster, servers_only};
use farm_core::access::Throttle;
use farm_core::time::Span;
use farm_core::{Fact, Problem, fact};
use farm_host::quota::{Quota, Slot};
use tokio::sync::OwnedMutexGuard;
use tonic::{Code, Status};

use super::refuse::{refused, status};

/// Logins that may wait for their turn: a few seconds of work.
const WAITING_MAX: usize = 64;
/// The same for one address, so that it cannot keep the others out.
const WAITING_PER_ADDRESS_MAX: usize = 4;

/// The queue and the throttle of this server.
pub(super) struct Passwords {
    turn: Arc<tokio::sync::Mutex<()>>,
    waiting: Quota,
    throttle: Arc<Mutex<Throttle>>,
}

impl Default for Passwords {
    fn default() -> Self {
        Self {
            turn: Arc::default(),
            waiting: Quota::new(WAITING_MAX, WAITING_PER_ADDRESS_MAX),
            throttle: Arc::default(),
        }
    }
}

impl Passwords {
    /// The stored form of a new password.
    pub(super) async fn seal(
        &self,
        cluster: &Cluster,
        name: &str,
        password: String,
    ) -> Result<Arc<[u8]>, Status> {
        cluster.snapshot().state.ensure_secured().map_err(|p| refused(&p))?;
        let (vault, name) = (cluster.vault(), name.to_owned());
        let seal = move || password::seal(&vault, &name, &password)?.ok_or_else(servers_only);
        hash(self.turn.clone().lock_owned().await, seal).await
    }

    /// The stored form of the password of `name`, if `password` matches it.
    pub(super) async fn verify(
        &self,
        cluster: &Cluster,
        address: IpAddr,
        name: &str,
        password: String,
    ) -> Result<Option<Arc<[u8]>>, Status> {
        let too_early = |wait| throttled(fact!("logins_failed", "too many logins have failed"), wait);
        lock(&self.throttle).check(address, name, farm_lease::now()).map_err(too_early)?;
        let _waiting = self.enqueue(address)?;
        let turn = self.turn.clone().lock_owned().await;
        lock(&self.throttle).check(address, name, farm_lease::now()).map_err(too_early)?;
        let stored = cluster.snapshot().state.access.users.get(name).map(|user| user.password.clone());
        let (vault, name, throttle) = (cluster.vault(), name.to_owned(), self.throttle.clone());
        let verify = move || {
            if password::verify(&vault, &name, stored.as_deref(), &password)? {
                lock(&throttle).succeeded(address, &name);
                return Ok(Ok(stored));
            }
            // Counted after the hash, which may take longer than the first delays on a busy server.
            Ok(lock(&throttle).attempt(address, &name, farm_lease::now()).map(|()| None))
        };
        hash(turn, verify).await?.map_err(too_early)
    }

    /// Whether `password` is the `stored` one. It is for administrators, so it counts as no attempt to log in.
    pub(super) async fn matches(
        &self,
        cluster: &Cluster,
        name: &str,
        stored: Arc<[u8]>,
        password: String,
    ) -> Result<bool, Status> {
        let (vault, name) = (cluster.vault(), name.to_owned());
        let verify = move || password::verify(&vault, &name, Some(&stored[..]), &password);
        hash(self.turn.clone().lock_owned().await, verify).await
    }

    fn enqueue(&self, address: IpAddr) -> Result<Slot, Status> {
        self.waiting.take(address).ok_or_else(|| {
            throttled(fact!("logins_in_progress", "too many logins are in progress"), Span::seconds(1))
        })
    }
}

/// The thread holds `turn`, because it continues if the client disconnects.
async fn hash<T: Send + 'static>(
    turn: OwnedMutexGuard<()>,
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Status> {
    let hashed = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    hashed.await.map_err(|error| Status::internal(error.to_string()))?.map_err(|p| refused(&p))
}

fn throttled(cause: Fact, wait: Span) -> Status {
    let seconds = wait.0.div_ceil(Span::seconds(1).0);
    let problem = Problem::new(
        "login_throttled",
        fact!("try_again_in", "{cause}: try again in {seconds} s", cause, seconds),
        "farmctl help login_throttled",
    );
    let mut status = status(Code::ResourceExhausted, &problem);
    status.metadata_mut().insert("retry-after", seconds.into());
    status
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_cannot_fill_the_queue() {
        let passwords = Passwords::default();
        let enqueue = |host| passwords.enqueue(IpAddr::from([192, 0, 2, host])).ok();
        let of_one: Vec<_> = (0..200).filter_map(|_| enqueue(0)).collect();
        let of_others: Vec<_> = (1..200).filter_map(enqueue).collect();
        assert_eq!((of_one.len(), of_one.len() + of_others.len()), (WAITING_PER_ADDRESS_MAX, WAITING_MAX));
        drop(of_one);
        assert!(enqueue(0).is_some());
    }

    #[tokio::test]
    async fn a_hash_keeps_its_turn_when_the_client_disconnects() {
        let turn = Passwords::default().turn;
        let (finish, finished) = std::sync::mpsc::channel::<()>();
        let hashing = hash(turn.clone().lock_owned().await, move || Ok(finished.recv()));
        assert!(futures::FutureExt::now_or_never(hashing).is_none());
        assert!(turn.try_lock().is_err());
        drop(finish);
        drop(turn.lock().await);
    }
}
