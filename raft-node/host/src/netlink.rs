//! One routing netlink socket and the task that drives it.

use std::sync::Arc;

use farm_core::{Fact, fact};
use futures::{TryStream, TryStreamExt};
use rtnetlink::Handle;
use tokio::runtime;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use crate::Error;

/// A routing netlink socket, bound for life to the network namespace of the thread that opened it.
///
/// Requests may run concurrently. The socket closes when this value is dropped.
#[derive(Debug)]
pub struct Netlink {
    handle: Handle,
    driver: Driver,
    /// Dumps run here too, so that a caller with a low priority never keeps the turn from an urgent one.
    runtime: runtime::Handle,
    /// Whose dump it is now.
    turn: Arc<Mutex<()>>,
}

impl Netlink {
    /// Opens the socket in the calling thread's network namespace. Must be called within a tokio
    /// runtime. Every request waits for that runtime, also one from a thread with a higher priority.
    ///
    /// # Errors
    /// [`Error::System`] when the kernel gives no socket.
    pub fn open() -> Result<Self, Error> {
        let (connection, handle, _unsolicited) = rtnetlink::new_connection()
            .map_err(|e| Error::system(fact!("host_open_netlink", "open a routing netlink socket"), e))?;
        let runtime = runtime::Handle::current();
        Ok(Netlink { handle, driver: Driver::spawn(connection), runtime, turn: Arc::default() })
    }

    pub(crate) fn handle(&self, action: impl FnOnce() -> Fact) -> Result<&Handle, Error> {
        if self.driver.0.is_finished() {
            return Err(Error::Closed { action: action() });
        }
        Ok(&self.handle)
    }

    /// The complete answer to a dump. Dumps are serialized, because the kernel refuses a second one on the same socket
    /// with `EBUSY` (`__netlink_dump_start`). A cancelled dump is still read to its end.
    pub(crate) async fn dump<S>(
        &self,
        action: fn() -> Fact,
        request: impl FnOnce(&Handle) -> S + Send + 'static,
    ) -> Result<Vec<S::Ok>, Error>
    where
        S: TryStream<Error = rtnetlink::Error> + Send + 'static,
        S::Ok: Send + 'static,
    {
        let (handle, turn) = (self.handle(action)?.clone(), self.turn.clone());
        let dump = self.runtime.spawn(async move {
            let _turn = turn.lock_owned().await;
            request(&handle).try_collect::<Vec<_>>().await
        });
        let answers = dump.await.map_err(|_| Error::Closed { action: action() })?;
        answers.map_err(|e| Error::rtnetlink(action(), e))
    }
}

/// The task of one netlink connection; ends it when dropped.
#[derive(Debug)]
pub(crate) struct Driver(JoinHandle<()>);

impl Driver {
    pub(crate) fn spawn(connection: impl Future<Output = ()> + Send + 'static) -> Self {
        Driver(tokio::spawn(connection))
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}
