//! The secondary: lets one primary at a time write to the volume.

use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::thread::{self, JoinHandle};

use socket2::SockRef;
use tokio::sync::Notify;

use super::channel::{self, NETWORK_TIMEOUT, Request, Response, Stage};
use super::ledger::{Generation, Ledger, Resync};
use super::leg::Leg;
use super::nbd::Export;
use super::superblock::{Layout, Role};
use super::system::spawn_io_thread;
use crate::lock;
use crate::{Link, LinkState, Progress};

/// A primary needs two. The rest is for connections that have not timed out yet.
const CONNECTIONS: usize = 8;

pub(super) struct Server {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

struct Shared {
    listener: TcpListener,
    link: Link,
    leg: Arc<Leg>,
    changed: Arc<Notify>,
    /// Held for as long as a primary may write.
    writer: Mutex<()>,
    session: Mutex<Option<Arc<Session>>>,
    /// Whether the last primary that called had another history.
    diverged: AtomicBool,
}

struct Session {
    generation: Option<Generation>,
    export: Export,
    connection: Mutex<LinkState>,
}

impl Server {
    pub fn start(
        listener: TcpListener,
        link: &Link,
        leg: Arc<Leg>,
        changed: Arc<Notify>,
    ) -> io::Result<Self> {
        let (writer, session, diverged) = Default::default();
        let shared =
            Arc::new(Shared { listener, link: link.clone(), leg, changed, writer, session, diverged });
        let listening = shared.clone();
        let thread = spawn_io_thread("farm-nbd", move || listening.listen())?;
        Ok(Self { shared, thread: Mutex::new(Some(thread)) })
    }

    pub fn connection(&self) -> LinkState {
        let idle = if self.shared.diverged.load(Ordering::SeqCst) {
            LinkState::Diverged
        } else {
            LinkState::Waiting
        };
        self.shared.session().map_or(idle, |session| *lock(&session.connection))
    }

    /// Returns when no write is in progress any more.
    pub fn stop(&self) {
        let _ = SockRef::from(&self.shared.listener).shutdown(Shutdown::Both);
        if let Some(thread) = lock(&self.thread).take() {
            // Its workers have ended even if it panicked.
            let _ = thread.join();
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Shared {
    fn session(&self) -> Option<Arc<Session>> {
        lock(&self.session).clone()
    }

    fn set_session(&self, session: Option<Arc<Session>>) {
        *lock(&self.session) = session;
        self.changed.notify_one();
    }

    fn listen(&self) {
        thread::scope(|scope| {
            let mut open: Vec<Weak<TcpStream>> = Vec::new();
            while let Some(stream) = self.accept().map(Arc::new) {
                open.retain(|stream| stream.strong_count() > 0);
                if open.len() < CONNECTIONS {
                    open.push(Arc::downgrade(&stream));
                    scope.spawn(move || {
                        if let Err(error) = self.answer(&stream) {
                            tracing::debug!(%error, "a connection of the primary has ended");
                        }
                    });
                }
            }
            for stream in open.iter().filter_map(Weak::upgrade) {
                let _ = stream.shutdown(Shutdown::Both);
            }
        });
    }

    /// The next connection from the peer's address, or `None` after [`Server::stop`].
    fn accept(&self) -> Option<TcpStream> {
        loop {
            match self.listener.accept() {
                Ok((stream, from)) if from.ip() == self.link.peer => return Some(stream),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => return None,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept the primary");
                    thread::sleep(NETWORK_TIMEOUT);
                }
            }
        }
    }

    fn answer(&self, stream: &TcpStream) -> io::Result<()> {
        channel::accept(stream, &self.link)?;
        loop {
            match channel::receive(stream)? {
                Request::Replicate { ledger, layout } => return self.replicate(stream, &ledger, layout),
                Request::Heartbeat { generation, stage } => {
                    channel::send(stream, &self.heartbeat(generation, stage)?)?
                }
            }
        }
    }

    fn replicate(&self, stream: &TcpStream, primary: &Ledger, layout: Layout) -> io::Result<()> {
        let leg = &self.leg;
        let admit = || primary.resync_of(&leg.ledger()).filter(|_| layout == leg.layout && !leg.has_failed());
        self.diverged.store(primary.resync_of(&leg.ledger()).is_none(), Ordering::SeqCst);
        if admit().is_none() {
            self.changed.notify_one();
            return channel::send(stream, &Response::Refused);
        }
        if let Some(previous) = self.session() {
            previous.export.close();
        }
        let _writer = lock(&self.writer);
        // Another connection may have changed the ledger in the meantime.
        match admit() {
            None => return channel::send(stream, &Response::Refused),
            // Before the ledger, so that an interrupted copy continues.
            Some(Resync::Everything) => leg.mark_everything()?,
            Some(Resync::Marked) => {}
        }
        leg.update(|ledger| *ledger = primary.for_secondary())?;
        leg.format(Role::Remote)?;
        let response = Response::Accepted(leg.bitmap()?);
        let session = Arc::new(Session {
            generation: primary.current(),
            export: Export::new(stream.try_clone()?),
            connection: Mutex::new(LinkState::Resynchronizing(Progress::default())),
        });
        self.set_session(Some(session.clone()));
        let served = channel::send(stream, &response).map(|()| session.export.serve(leg));
        self.set_session(None);
        served
    }

    fn heartbeat(&self, generation: Option<Generation>, stage: Stage) -> io::Result<Response> {
        let session = self.session().filter(|session| session.generation == generation);
        let Some(session) = session.filter(|session| !session.export.is_stalled()) else {
            return Ok(Response::Refused);
        };
        let completed = stage == Stage::InSync && !self.leg.ledger().complete;
        if completed {
            self.leg.flush()?;
            self.leg.update(|ledger| ledger.complete |= ledger.current() == generation)?;
        }
        *lock(&session.connection) = stage.into();
        if completed {
            self.changed.notify_one();
        }
        Ok(Response::Alive)
    }
}
