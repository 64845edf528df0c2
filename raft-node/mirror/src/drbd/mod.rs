//! DRBD as the engine: protocol C between two nodes, without DRBD's own cluster logic and without configuration files.
//!
//! * **No handler decides anything.** With `fencing resource-and-stonith`, a primary that loses its peer freezes and calls a
//!   helper. That helper is `/bin/true`, whose exit code means "no answer", so only [`Engine::resume`] ends the freeze. A
//!   dead daemon therefore cannot cause a second history.
//! * **Fencing is enabled just before a primary connects.** A promotion thus needs neither a handler nor `--force`, and DRBD
//!   still refuses an incomplete or outdated volume.
//! * **Each role has its own port.** Two secondaries never connect, so a crashed primary cannot overwrite an up-to-date peer.
//!   Two primaries never connect either.
//! * **Every disconnect is forced.** A plain one would negotiate with the peer, and let the primary continue alone.
//! * **Both servers write synchronously**, because DRBD's flushes are not reliable. See [`image`].

mod commands;
mod events;
mod image;
mod kernel;
mod status;
mod superblock;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, thread};

use farm_core::{Problem, fact};
use socket2::{Domain, Socket, Type};

use self::commands::{Call, Endpoints, Resize, Resource, Role};
use self::events::{Events, Verification};
pub(crate) use self::image::check_file_system;
use self::kernel::Version;
pub(crate) use self::kernel::check;
use self::status::Status;
use self::superblock::Superblock;
use crate::error::{At, Result, failed};
use crate::retry::retry;
use crate::{Disk, Engine, EngineConfig, EngineStatus, Link, LinkState, Progress, lock, users};

/// After a read error, DRBD marks the block as different, logs the error, and only then fails the disk. This is ample time
/// for that, also with a serial console.
const DETACH_DELAY: Duration = Duration::from_millis(100);

pub(crate) struct Drbd {
    resource: Resource,
    image: PathBuf,
    /// The addresses of the link, if this process has created it and not ended it. This saves a process start during a failover.
    endpoints: Mutex<Option<Endpoints>>,
    /// Exists from a disk failure until the metadata says "outdated". DRBD cannot note on a failed disk that the peer has
    /// continued without it, and would call it up to date after the next attach.
    failure_marker: PathBuf,
    /// The same in memory, because the marker is on the disk that has failed.
    has_failed: AtomicBool,
    events: Events,
}

impl Drbd {
    pub fn open(config: EngineConfig) -> Result<Self> {
        let resource = Resource::new(Version::loaded()?, &config);
        kernel::ensure_minor_is_ours(resource.minor, &config.backing)?;
        image::avoid_unsafe_direct_io(&config.backing)?;
        let failure_marker = config.directory.join("disk-failed");
        let has_failed = failure_marker.try_exists().at(&failure_marker)?.into();
        let events = Events::new(resource.events(), config.changed);
        let drbd = Self {
            resource,
            image: config.image,
            endpoints: Mutex::default(),
            failure_marker,
            has_failed,
            events,
        };
        drbd.adopt_link()?;
        Ok(drbd)
    }

    /// A link outlives the daemon, and that of an earlier release has a secondary that caches writes.
    fn adopt_link(&self) -> Result<()> {
        let status = self.status()?;
        if !status.primary
            && status.is_linked()
            && let Err(problem) = image::make_synchronous(&self.image)
        {
            tracing::warn!(%problem, resource = self.resource.name, "ending the link to the primary");
            return self.isolate();
        }
        Ok(())
    }

    fn status(&self) -> Result<Status> {
        let status = match self.resource.version {
            Version::V8 => {
                Status::from_proc(&fs::read_to_string(kernel::PROC).at(kernel::PROC)?, self.resource.minor)
            }
            Version::V9 => Status::from_events(&self.resource.snapshot().run()?, &self.resource.name),
        };
        if status.misses_writes()
            && !self.has_failed.swap(true, Ordering::SeqCst)
            && let Err(error) = farm_files::replace(&self.failure_marker, &[])
        {
            tracing::error!(%error, resource = self.resource.name, "cannot record the disk failure");
        }
        Ok(status)
    }

    fn connect(&self, role: Role, link: &Link) -> Result<()> {
        let status = self.status()?;
        self.require(status.primary == (role == Role::Primary), "connect", &status)?;
        // A frozen primary without a link is halfway through `resume` or `abort`.
        if status.is_linked() || status.frozen {
            return Ok(());
        }
        if lock(&self.endpoints).take().is_some() {
            let peer = link.peer;
            return Err(failed(fact!(
                "drbd_peer_rejected",
                "DRBD has rejected the peer {peer}; the kernel log has the reason",
                peer
            )));
        }
        kernel::disable_helper()?;
        self.repeat_growth();
        if role == Role::Secondary {
            image::make_synchronous(&self.image)?;
        }
        let (local, peer) = role.addresses(link);
        ensure_can_listen(local)?;
        let endpoints = Endpoints::new(local, peer);
        let calls = self.resource.connect(role, &endpoints, &link.secret, status.has_peer());
        calls.iter().try_for_each(Call::execute)?;
        *lock(&self.endpoints) = Some(endpoints);
        Ok(())
    }

    /// Two servers agree on the smaller of their sizes when they connect, and a peer whose device has grown since refuses that.
    fn repeat_growth(&self) {
        let size = self.resource.size.load(Ordering::SeqCst);
        let sectors = fs::read_to_string(format!("/sys/block/drbd{}/size", self.resource.minor));
        let is_smaller = sectors.is_ok_and(|text| text.trim().parse::<u64>().is_ok_and(|n| n * 512 < size));
        if is_smaller && let Err(problem) = self.resource.resize(size, Resize::Disconnected).execute() {
            tracing::warn!(%problem, resource = self.resource.name, "connecting with the old size");
        }
    }

    /// Replays the activity log of metadata in the format `stored`, and converts it to the format of the kernel module.
    fn recover_metadata(&self, stored: Version) -> Result<()> {
        self.resource.apply_activity_log(stored).execute()?;
        if stored == self.resource.version {
            return Ok(());
        }
        // The conversion forgets from which generation the bitmap counts. An outdated peer would then seem to have diverged.
        let generations = self.resource.generations(stored).run()?;
        let base = generations.split(':').nth(1).unwrap_or_default();
        tracing::info!(
            resource = self.resource.name,
            generations = generations.trim(),
            "converting DRBD's metadata"
        );
        self.resource.create_metadata().execute()?;
        self.resource.set_bitmap_generation(base).execute()
    }

    fn require(&self, condition: bool, step: &str, status: &Status) -> Result<()> {
        if condition {
            return Ok(());
        }
        let resource = &self.resource.name;
        Err(failed(fact!(
            "drbd_wrong_state",
            "the step `{step}` is not safe while the DRBD resource {resource} is {status}",
            step,
            resource,
            status
        )))
    }
}

impl Engine for Drbd {
    fn state(&self) -> Result<EngineStatus> {
        self.events.ensure_running();
        // Before the status, so that the status has the result of a verification that has ended.
        let verification = self.events.verification();
        let mut status = self.status()?;
        if status.has_differences() {
            thread::sleep(DETACH_DELAY);
            status = self.status()?;
        }
        let mut state = status.state();
        if state.verification.is_none() && state.connection == LinkState::Synchronized {
            state.verification = verification.is_pending().then(Progress::default);
            state.verified_equal = verification == Verification::Ended;
        }
        let is_connected = !matches!(state.connection, LinkState::Isolated | LinkState::Waiting);
        if state.disk == Disk::Incomplete
            && !is_connected
            && Superblock::read(&self.resource.backing)?.is_new()
        {
            state.disk = Disk::Empty;
        }
        Ok(state)
    }

    fn attach(&self) -> Result<()> {
        if self.status()?.state().disk != Disk::Detached {
            return Ok(());
        }
        let superblock = Superblock::read(&self.resource.backing)?;
        if superblock.is_blank() {
            self.resource.create_metadata().execute()?;
        } else {
            // `drbdmeta` refuses damaged metadata in either format.
            self.recover_metadata(superblock.format().unwrap_or(self.resource.version))?;
        }
        if self.has_failed.load(Ordering::SeqCst) {
            if superblock.is_consistent() {
                self.resource.outdate().execute()?;
            }
            farm_files::remove(&self.failure_marker).at(&self.failure_marker)?;
            self.has_failed.store(false, Ordering::SeqCst);
        }
        self.resource.attach().iter().try_for_each(Call::execute)
    }

    fn follow(&self, link: &Link) -> Result<()> {
        self.connect(Role::Secondary, link)
    }

    fn isolate(&self) -> Result<()> {
        let known = lock(&self.endpoints).take();
        if !self.status()?.is_linked() {
            return Ok(());
        }
        let disconnected = self.resource.disconnect(known).and_then(|call| call.execute());
        // DRBD may have dropped the link by itself in the meantime.
        let status = self.status()?;
        if status.is_linked() { disconnected.and(self.require(false, "disconnect", &status)) } else { Ok(()) }
    }

    fn promote(&self, force: bool) -> Result<()> {
        let status = self.status()?;
        if status.primary {
            return Ok(());
        }
        self.require(!status.is_linked(), "primary", &status)?;
        // A primary loses no write without it, so this must not stop a failover.
        if let Err(problem) = image::make_synchronous(&self.image) {
            tracing::warn!(%problem, resource = self.resource.name, "the volume needs flushes, which may hang after a freeze");
        }
        self.resource.promote(force || status.awaits_fencing()).execute()
    }

    fn lead(&self, link: &Link) -> Result<()> {
        self.connect(Role::Primary, link)
    }

    fn resume(&self) -> Result<()> {
        // A peer in its handshake could otherwise be found equal just before the first write that it does not get.
        self.isolate()?;
        if self.status()?.frozen { self.resource.resume().execute() } else { Ok(()) }
    }

    fn abort(&self) -> Result<()> {
        if !self.status()?.primary {
            return Ok(());
        }
        self.isolate()?;
        users::kill_users_of(&self.device())?;
        if !self.status()?.is_diskless() {
            self.resource.drop_disk().execute()?;
        }
        // With a disk, resuming would start a second history on it.
        retry(|| self.status().and_then(|status| self.require(status.is_diskless(), "resume-io", &status)))?;
        self.resource.resume().execute()
    }

    fn detach(&self) -> Result<()> {
        let status = self.status()?;
        if status.frozen {
            self.abort()?;
        } else if !status.primary {
            // `down` disconnects without force. That is harmless only on the primary, which it demotes first.
            self.isolate()?;
        }
        *lock(&self.endpoints) = None;
        if Path::new(&format!("/sys/block/drbd{}", self.resource.minor)).exists() {
            retry(|| self.resource.down().execute())?;
            image::allow_caching(&self.image);
        }
        Ok(())
    }

    fn verify(&self) -> Result<()> {
        if self.state()?.verification.is_some() {
            return Ok(());
        }
        self.events.set_verification(Verification::Requested);
        self.resource.verify().execute().inspect_err(|_| self.events.set_verification(Verification::Unknown))
    }

    fn grow(&self, size: u64) -> Result<()> {
        let is_connected =
            !matches!(self.status()?.state().connection, LinkState::Isolated | LinkState::Waiting);
        let how = if is_connected { Resize::Connected } else { Resize::Disconnected };
        self.resource.resize(size, how).execute()?;
        self.require(self.has_grown()?, "resize", &self.status()?)?;
        if Superblock::read(&self.resource.backing)?.is_new() {
            self.resource.resize(size, Resize::Blank).execute()?;
        }
        self.resource.size.store(size, Ordering::SeqCst);
        Ok(())
    }

    fn has_grown(&self) -> Result<bool> {
        Superblock::has_moved(&self.resource.backing)
    }

    fn needs_flushes(&self) -> bool {
        !image::is_synchronous(&self.image)
    }

    fn device(&self) -> PathBuf {
        format!("/dev/drbd{}", self.resource.minor).into()
    }
}

/// DRBD reports a port that is in use only in the kernel log.
fn ensure_can_listen(address: SocketAddr) -> Result<()> {
    let bound = Socket::new(Domain::for_address(address), Type::STREAM, None).and_then(|socket| {
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())
    });
    bound.map_err(|error| {
        let fact = fact!("drbd_cannot_listen", "DRBD cannot listen on {address}: {error}", address, error);
        Problem::new("mirror_storage", fact, format!("ss -tanp sport = :{}", address.port()))
    })
}
