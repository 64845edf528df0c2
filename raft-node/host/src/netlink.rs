//! The routing netlink sockets and the tasks that drive them.

use std::io;
use std::sync::Arc;

use farm_core::{Fact, fact};
use futures::StreamExt;
use netlink_packet_route::RouteNetlinkMessage;
use rtnetlink::Handle;
use rtnetlink::packet_core::{NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use rtnetlink::proto::{ConnectionHandle, NetlinkProtoError};
use rtnetlink::sys::SocketAddr;
use tokio::runtime;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use crate::Error;

/// How often a table is read while it changes. The last reading counts even if it may lack an entry, because a host whose
/// containers come and go must still have its interfaces listed.
const READINGS_MAX: usize = 3;

type Dumps = ConnectionHandle<RouteNetlinkMessage>;

/// Routing netlink, bound for life to the network namespace of the thread that opened it.
///
/// Requests may run concurrently. The sockets close when this value is dropped.
#[derive(Debug)]
pub struct Netlink {
    handle: Handle,
    driver: Driver,
    /// Dumps run here too, so that a caller with a low priority never keeps the turn from an urgent one.
    runtime: runtime::Handle,
    /// A socket of its own, because [`Handle`] abandons a dump as soon as the table changes.
    dumps: Arc<Mutex<Dumps>>,
    _dump_driver: Driver,
}

impl Netlink {
    /// Opens the sockets in the calling thread's network namespace. Must be called within a tokio
    /// runtime. Every request waits for that runtime, also one from a thread with a higher priority.
    ///
    /// # Errors
    /// [`Error::System`] when the kernel gives no socket.
    pub fn open() -> Result<Self, Error> {
        let action = || fact!("host_open_netlink", "open a routing netlink socket");
        let (connection, handle, _unsolicited) =
            rtnetlink::new_connection().map_err(|e| Error::system(action(), e))?;
        let (dump_connection, dumps, _unsolicited) =
            rtnetlink::proto::new_connection(libc::NETLINK_ROUTE).map_err(|e| Error::netlink(action(), e))?;
        Ok(Netlink {
            handle,
            driver: Driver::spawn(connection),
            runtime: runtime::Handle::current(),
            dumps: Arc::new(Mutex::new(dumps)),
            _dump_driver: Driver::spawn(dump_connection),
        })
    }

    pub(crate) fn handle(&self, action: impl FnOnce() -> Fact) -> Result<&Handle, Error> {
        if self.driver.0.is_finished() {
            return Err(Error::Closed { action: action() });
        }
        Ok(&self.handle)
    }

    /// What `pick` takes from the answer to a dump. Dumps are serialized, because the kernel refuses a second one on the same
    /// socket with `EBUSY` (`__netlink_dump_start`). A cancelled dump is still read to its end.
    pub(crate) async fn dump<T>(
        &self,
        action: fn() -> Fact,
        request: RouteNetlinkMessage,
        pick: fn(RouteNetlinkMessage) -> Option<T>,
    ) -> Result<Vec<T>, Error> {
        let dumps = self.dumps.clone();
        let dump = self.runtime.spawn(async move {
            let dumps = dumps.lock().await;
            let mut reading = read(&dumps, request.clone()).await?;
            for _ in 1..READINGS_MAX {
                if reading.interrupted {
                    reading = read(&dumps, request.clone()).await?;
                }
            }
            Ok(reading.entries)
        });
        let entries = dump.await.map_err(|_| Error::Closed { action: action() })?;
        Ok(entries.map_err(|e| Error::netlink(action(), e))?.into_iter().filter_map(pick).collect())
    }
}

#[derive(Default)]
struct Reading {
    entries: Vec<RouteNetlinkMessage>,
    /// The table changed meanwhile.
    interrupted: bool,
}

async fn read(dumps: &Dumps, request: RouteNetlinkMessage) -> Result<Reading, NetlinkProtoError> {
    let mut message = NetlinkMessage::from(request);
    message.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
    let (mut answers, mut reading) = (dumps.request(message, SocketAddr::new(0, 0))?, Reading::default());
    while let Some(answer) = answers.next().await {
        let answer = match answer {
            // One exotic interface must not hide the others.
            Err(NetlinkProtoError::MalformedMessage { .. }) => continue,
            answer => answer?,
        };
        reading.interrupted |= answer.header.flags & NLM_F_DUMP_INTR != 0;
        match answer.payload {
            NetlinkPayload::InnerMessage(entry) => reading.entries.push(entry),
            NetlinkPayload::Error(error) => return Err(error.to_io().into()),
            NetlinkPayload::Done(done) if let Some(code @ ..0) = done.code => {
                return Err(io::Error::from_raw_os_error(-code).into());
            }
            _ => {}
        }
    }
    Ok(reading)
}

/// The task of one netlink connection; ends it when dropped. If the connection fails, its requests get the error.
#[derive(Debug)]
pub(crate) struct Driver(JoinHandle<Result<(), NetlinkProtoError>>);

impl Driver {
    pub(crate) fn spawn(
        connection: impl Future<Output = Result<(), NetlinkProtoError>> + Send + 'static,
    ) -> Self {
        Driver(tokio::spawn(connection))
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}
