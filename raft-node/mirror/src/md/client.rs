//! The primary: connects the remote leg once, and watches it until it is lost. It never releases a waiting write.

use std::io::{self, ErrorKind};
use std::net::{Shutdown, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use std::{fs, mem};

use super::array::Array;
use super::bitmap::Bitmap;
use super::channel::{self, DISK_TIMEOUT, NETWORK_TIMEOUT, Request, Response, Stage};
use super::ledger::Generation;
use super::leg::Leg;
use super::system::spawn_io_thread;
use crate::lock;
use crate::{EngineConfig, Link, LinkState};

/// Between heartbeats, and between attempts to connect.
const INTERVAL: Duration = Duration::from_millis(250);
/// After a refusal, which does not go away quickly.
const BACK_OFF: Duration = Duration::from_secs(5);

pub(super) struct Client {
    shared: Arc<Shared>,
    thread: JoinHandle<()>,
}

struct Shared {
    config: EngineConfig,
    link: Link,
    leg: Arc<Leg>,
    array: Array,
    status: Mutex<Status>,
    updated: Condvar,
}

#[derive(Default)]
struct Status {
    /// `Isolated` is final, and ends the thread.
    connection: LinkState,
    out_of_sync: u64,
    /// What is being copied, once it is known.
    marked: Bitmap,
    sockets: Vec<TcpStream>,
}

impl Client {
    /// If a former daemon has connected the remote leg, this returns when it is known whether that still works.
    pub fn start(config: &EngineConfig, link: &Link, leg: Arc<Leg>, array: &Array) -> io::Result<Self> {
        if let Err(error) = save_link(config, link) {
            tracing::warn!(module = config.module, %error, "a restart of the daemon will interrupt the replication");
        }
        let shared = Arc::new(Shared {
            config: config.clone(),
            link: link.clone(),
            leg,
            array: array.clone(),
            status: Mutex::new(Status { connection: LinkState::Waiting, ..Status::default() }),
            updated: Condvar::new(),
        });
        let (running, adopted) = (shared.clone(), array.remote().exists());
        let run = move || running.cut_on_error(if adopted { running.adopt() } else { running.replicate() });
        let thread = spawn_io_thread("farm-md", run)?;
        if adopted {
            shared.wait_while(DISK_TIMEOUT, |connection| connection == LinkState::Waiting);
        }
        Ok(Self { shared, thread })
    }

    pub fn connection(&self) -> LinkState {
        self.shared.connection()
    }

    /// The bytes that were written without the peer.
    pub fn out_of_sync(&self) -> u64 {
        lock(&self.shared.status).out_of_sync
    }

    /// Ends the link, which freezes an array that has a remote leg.
    pub fn cut(&self) {
        self.shared.cut();
    }

    pub fn has_ended(&self) -> bool {
        self.thread.is_finished()
    }
}

impl Drop for Client {
    /// Leaves the connection to the kernel.
    fn drop(&mut self) {
        lock(&self.shared.status).sockets.clear();
        self.shared.cut();
    }
}

impl Shared {
    fn replicate(&self) -> io::Result<()> {
        let Some((stream, generation, marked)) = self.find_peer()? else { return Ok(()) };
        self.leg.update(|ledger| ledger.share(generation))?;
        self.array.remote().connect(&stream, self.leg.layout.device)?;
        // Adding the leg blocks if the peer is lost just then, and only the heartbeats notice that.
        thread::scope(|scope| {
            scope.spawn(|| {
                let added = self.array.add_remote(&self.leg, &marked);
                self.cut_on_error(added.map(|marked| lock(&self.status).marked = marked));
            });
            self.cut_on_error(self.watch(generation));
        });
        Ok(())
    }

    fn adopt(&self) -> io::Result<()> {
        if !self.array.has_remote() {
            return Err(ErrorKind::NotConnected.into());
        }
        let marked = self.leg.bitmap()?;
        lock(&self.status).marked = marked;
        self.watch(self.leg.ledger().current())
    }

    /// Calls until the secondary accepts, or the link is cut.
    fn find_peer(&self) -> io::Result<Option<(TcpStream, Option<Generation>, Bitmap)>> {
        let mut pause = Duration::ZERO;
        while self.pause(pause) {
            let marked = self.leg.bitmap()?;
            lock(&self.status).out_of_sync = marked.bytes_from(0, self.config.size);
            pause = match self.offer() {
                Ok(accepted) => return Ok(Some(accepted)),
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                    tracing::warn!(
                        module = self.config.module,
                        "the peer has other data, another secret or a failed disk"
                    );
                    BACK_OFF
                }
                Err(_) => INTERVAL,
            };
            lock(&self.status).sockets.clear();
        }
        Ok(None)
    }

    fn offer(&self) -> io::Result<(TcpStream, Option<Generation>, Bitmap)> {
        let stream = self.connect()?;
        let ledger = self.leg.begin_generation()?;
        let generation = ledger.current();
        match channel::call(&stream, &Request::Replicate { ledger, layout: self.leg.layout }, DISK_TIMEOUT)? {
            Response::Accepted(marked) => Ok((stream, generation, marked)),
            Response::Alive | Response::Refused => Err(ErrorKind::PermissionDenied.into()),
        }
    }

    fn connect(&self) -> io::Result<TcpStream> {
        let stream = channel::connect(&self.link)?;
        let mut status = lock(&self.status);
        if status.connection == LinkState::Isolated {
            return Err(ErrorKind::ConnectionAborted.into());
        }
        status.sockets.push(stream.try_clone()?);
        Ok(stream)
    }

    fn watch(&self, generation: Option<Generation>) -> io::Result<()> {
        let stream = self.connect()?;
        let (began, origin) = (Instant::now(), self.array.position().unwrap_or(0));
        let (mut position, mut verifying) = (origin, false);
        loop {
            position = self.array.position().unwrap_or(position);
            let stage = self.stage(origin, position, began.elapsed());
            let completing = stage == Stage::InSync && self.connection() != LinkState::Synchronized;
            let timeout = if completing { DISK_TIMEOUT } else { NETWORK_TIMEOUT };
            let response = channel::call(&stream, &Request::Heartbeat { generation, stage }, timeout)?;
            if response != Response::Alive || self.array.has_remote_failed() {
                return Err(ErrorKind::ConnectionReset.into());
            }
            self.report(stage.into());
            if mem::replace(&mut verifying, self.array.is_verifying()) != verifying {
                self.config.changed.notify_one();
            }
            if !self.pause(INTERVAL) {
                return Ok(());
            }
        }
    }

    /// md's own progress and speed include the chunks that it skips.
    fn stage(&self, origin: u64, position: u64, elapsed: Duration) -> Stage {
        if self.array.is_remote_in_sync() {
            return Stage::InSync;
        }
        let [total, left] = {
            let status = lock(&self.status);
            [origin, position].map(|from| status.marked.bytes_from(from, self.config.size))
        };
        let bytes_per_second = total.saturating_sub(left).checked_div(elapsed.as_secs()).unwrap_or(0);
        Stage::Copying { total, left, bytes_per_second }
    }

    fn connection(&self) -> LinkState {
        lock(&self.status).connection
    }

    fn report(&self, connection: LinkState) {
        let mut status = lock(&self.status);
        if status.connection == LinkState::Isolated {
            return;
        }
        status.out_of_sync = 0;
        let before = mem::replace(&mut status.connection, connection);
        if mem::discriminant(&before) != mem::discriminant(&connection) {
            self.updated.notify_all();
            self.config.changed.notify_one();
        }
    }

    fn cut(&self) {
        self.report(LinkState::Isolated);
        // This also wakes a sender in the kernel, which would delay the disconnect.
        for socket in lock(&self.status).sockets.drain(..) {
            let _ = socket.shutdown(Shutdown::Both);
        }
    }

    fn cut_on_error(&self, result: io::Result<()>) {
        if let Err(error) = result
            && self.connection() != LinkState::Isolated
        {
            tracing::warn!(module = self.config.module, %error, "lost the link to the secondary");
            self.cut();
        }
    }

    /// Returns false as soon as the link is cut.
    fn pause(&self, duration: Duration) -> bool {
        self.wait_while(duration, |connection| connection != LinkState::Isolated)
    }

    fn wait_while(&self, limit: Duration, condition: impl Fn(LinkState) -> bool) -> bool {
        let waited =
            self.updated.wait_timeout_while(lock(&self.status), limit, |status| condition(status.connection));
        condition(waited.unwrap_or_else(PoisonError::into_inner).0.connection)
    }
}

fn link_file(config: &EngineConfig) -> PathBuf {
    config.directory.join("md-link.json")
}

/// The link of the last [`Client::start`], for the next daemon. Its tunnel, if it has one, is still in the kernel.
pub(super) fn saved_link(config: &EngineConfig) -> Option<Link> {
    let (local, peer, port, secret) = serde_json::from_slice(&fs::read(link_file(config)).ok()?).ok()?;
    Some(Link { local, peer, port, secret, endpoint: None })
}

fn save_link(config: &EngineConfig, link: &Link) -> io::Result<()> {
    if saved_link(config) == Some(Link { endpoint: None, ..link.clone() }) {
        return Ok(());
    }
    farm_files::replace(
        &link_file(config),
        &serde_json::to_vec(&(link.local, link.peer, link.port, link.secret))?,
    )
}
