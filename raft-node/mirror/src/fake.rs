//! Two servers with one mirror in memory, for tests of the code that drives a [`Storage`].
//!
//! Like md, this engine does not prevent two primaries, so a wrong decision shows as a lost write.

use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use farm_core::Fact;
use farm_core::mirror::{Content, Measured, VolumeId};
use farm_module::EngineKind;
use tokio::sync::Notify;

use crate::error::failed;
use crate::{
    Disk, Engine, EngineStatus, Link, LinkState, LocalCopy, Plan, Progress, Result, Storage, Survey, lock,
};

/// The storage of the sides 0 and 1, and the cable between them.
#[derive(Clone, Default)]
pub struct Pair {
    world: Arc<Mutex<World>>,
    changed: Arc<Condvar>,
}

#[derive(Default)]
struct World {
    servers: [Server; 2],
    cut: bool,
    hold_resync: bool,
    /// The volumes differ.
    damaged: bool,
    /// How many of the next disconnects fail.
    failing_disconnects: u32,
    last_id: u64,
}

#[derive(Default)]
struct Server {
    id: Option<VolumeId>,
    /// What the next attach finds. `None` is an empty volume.
    stored: Option<Disk>,
    writes: Vec<u64>,
    state: EngineStatus,
    mounted: bool,
    ahead: bool,
    has_files: bool,
    /// When those files were last changed, in seconds since 1970.
    changed_s: u64,
    encrypted: bool,
    full: bool,
    size: u64,
    /// The size that the volume should have, and its engine.
    plan: (u64, EngineKind),
    kept: Vec<PathBuf>,
    changed: Arc<Notify>,
}

impl Pair {
    /// The storage of one side.
    #[must_use]
    pub fn storage(&self, side: usize) -> Arc<dyn Storage> {
        Arc::new(Side { pair: self.clone(), index: side, id: VolumeId(0) })
    }

    /// Gives the directories some content to move in.
    pub fn put_files(&self, side: usize) {
        self.world().servers[side].has_files = true;
    }

    /// Like [`put_files`](Self::put_files), with their newest change in seconds since 1970.
    pub fn put_files_of(&self, side: usize, changed_s: u64) {
        self.put_files(side);
        self.world().servers[side].changed_s = changed_s;
    }

    /// Writes as the application would, and returns whether the write was acknowledged.
    #[must_use]
    pub fn write(&self, side: usize, value: u64) -> bool {
        let servers = &mut self.world().servers;
        let Server { state, mounted, .. } = servers[side];
        let acknowledged = mounted && !state.frozen && state.disk == Disk::Complete;
        if acknowledged {
            servers[side].writes.push(value);
            if state.connection == LinkState::Synchronized {
                servers[1 - side].writes.push(value);
            }
        }
        acknowledged
    }

    /// The writes in the volume.
    #[must_use]
    pub fn read(&self, side: usize) -> Vec<u64> {
        self.world().servers[side].writes.clone()
    }

    /// Fills both volumes, or frees space in them.
    pub fn fill(&self, full: bool) {
        for server in &mut self.world().servers {
            server.full = full;
            server.changed.notify_one();
        }
    }

    /// Cuts or repairs the cable.
    pub fn cut(&self, cut: bool) {
        self.change(|world| world.cut = cut);
    }

    /// Keeps resynchronizations from ending, or lets them end.
    pub fn hold_resync(&self, hold: bool) {
        self.change(|world| world.hold_resync = hold);
    }

    /// Makes the volumes differ. A verification and a new connection repair them.
    pub fn damage(&self) {
        self.world().damaged = true;
    }

    /// Whether the volumes differ.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.world().damaged
    }

    /// Makes the next `count` disconnects fail.
    pub fn fail_disconnects(&self, count: u32) {
        self.world().failing_disconnects = count;
    }

    /// Loses all that is not on disk.
    pub fn crash(&self, side: usize) {
        self.change(|world| world.servers[side].stop());
    }

    /// Fails the disk until it is attached again.
    pub fn fail_disk(&self, side: usize) {
        self.change(|world| {
            let server = &mut world.servers[side];
            if server.state.connection == LinkState::Synchronized {
                server.stored = Some(Disk::Outdated);
            }
            server.state.disk = Disk::Failed;
        });
    }

    /// The state of the engine.
    #[must_use]
    pub fn state(&self, side: usize) -> EngineStatus {
        self.world().servers[side].state
    }

    /// Whether the volume is mounted.
    #[must_use]
    pub fn is_mounted(&self, side: usize) -> bool {
        self.world().servers[side].mounted
    }

    /// The volumes that were set aside.
    #[must_use]
    pub fn kept(&self, side: usize) -> Vec<PathBuf> {
        self.world().servers[side].kept.clone()
    }

    fn world(&self) -> MutexGuard<'_, World> {
        lock(&self.world)
    }

    fn change<T>(&self, change: impl FnOnce(&mut World) -> T) -> T {
        let mut world = self.world();
        let before = world.servers.each_ref().map(|server| server.state);
        let result = change(&mut world);
        let connection = world.replicate();
        for (server, before) in world.servers.iter_mut().zip(before) {
            if server.state.connection != LinkState::Isolated {
                server.set_connection(connection);
            }
            if server.state != before {
                server.changed.notify_one();
            }
        }
        self.changed.notify_all();
        result
    }
}

impl World {
    fn replicate(&mut self) -> LinkState {
        let [first, second] = &mut self.servers;
        let (source, target) = if first.state.primary { (first, second) } else { (second, first) };
        let isolated = [source.state.connection, target.state.connection].contains(&LinkState::Isolated);
        if self.cut
            || isolated
            || source.encrypted != target.encrypted
            || source.state.primary == target.state.primary
            || !source.writes.starts_with(&target.writes)
        {
            return LinkState::Waiting;
        }
        if source.state.out_of_sync > 0 || [source.state.disk, target.state.disk].contains(&Disk::Failed) {
            return LinkState::Degraded;
        }
        if self.hold_resync && source.state.connection != LinkState::Synchronized {
            target.store(Disk::Incomplete);
            return LinkState::Resynchronizing(Progress {
                total: 4 << 20,
                left: 2 << 20,
                bytes_per_second: 1 << 20,
            });
        }
        target.writes.clone_from(&source.writes);
        target.store(Disk::Complete);
        LinkState::Synchronized
    }
}

impl Server {
    fn set_connection(&mut self, connection: LinkState) {
        let state = &mut self.state;
        let lost = matches!(connection, LinkState::Isolated | LinkState::Waiting);
        state.frozen = state.primary && lost && (state.frozen || state.connection == LinkState::Synchronized);
        state.connection = connection;
    }

    fn store(&mut self, disk: Disk) {
        (self.stored, self.state.disk) = (Some(disk), disk);
    }

    fn stop(&mut self) {
        (self.state, self.mounted) = (EngineStatus::default(), false);
    }

    fn delete_volume(&mut self) {
        self.stop();
        (self.id, self.stored, self.writes, self.ahead) = (None, None, Vec::new(), false);
    }
}

/// The storage, copy and engine of one side.
#[derive(Clone)]
struct Side {
    pair: Pair,
    index: usize,
    id: VolumeId,
}

impl Side {
    /// Applies `change` if the server's state `allows` it.
    fn step(
        &self,
        name: &str,
        allows: impl FnOnce(&Server) -> bool,
        change: impl FnOnce(&mut Server),
    ) -> Result<()> {
        self.pair.change(|world| {
            let server = &mut world.servers[self.index];
            if !allows(server) {
                return Err(failed(Fact::foreign(format!("{name}: {:?}", server.state))));
            }
            change(server);
            Ok(())
        })
    }

    fn always(&self, change: impl FnOnce(&mut Server)) -> Result<()> {
        self.step("", |_| true, change)
    }

    fn block_while_frozen(&self) {
        drop(self.pair.changed.wait_while(self.pair.world(), |world| world.servers[self.index].state.frozen));
    }

    fn connect(&self, primary: bool) -> Result<()> {
        let allows = |server: &Server| server.state.disk != Disk::Detached && server.state.primary == primary;
        self.step("connect", allows, |server| {
            if server.state.connection == LinkState::Isolated {
                server.set_connection(LinkState::Waiting);
            }
        })
    }
}

impl Storage for Side {
    fn preflight(&self, _: &Plan, _: &[String]) -> Survey {
        Survey::default()
    }

    fn check_encryption(&self) -> Result<()> {
        Ok(())
    }

    fn has_volume(&self, _: &Plan) -> bool {
        self.pair.world().servers[self.index].id.is_some()
    }

    fn content(&self, _: &Plan, in_volume: bool) -> Result<Measured> {
        let server = &self.pair.world().servers[self.index];
        let bytes = if in_volume { server.writes.len() as u64 } else { u64::from(server.has_files) };
        Ok(Measured { parts: vec![Content { bytes, changed_s: server.changed_s }], is_restored: false })
    }

    fn restore_directories(&self, _: &Plan) -> Result<()> {
        Ok(())
    }

    fn open(&self, plan: &Plan, changed: Arc<Notify>) -> Result<Arc<dyn LocalCopy>> {
        let World { servers, last_id, .. } = &mut *self.pair.world();
        *last_id += 1;
        let server = &mut servers[self.index];
        (server.changed, server.plan) = (changed, (plan.size, plan.engine));
        if server.id.is_none() {
            server.size = plan.size;
        }
        Ok(Arc::new(Self { id: *server.id.get_or_insert(VolumeId(*last_id)), ..self.clone() }))
    }
}

impl LocalCopy for Side {
    fn id(&self) -> VolumeId {
        self.id
    }

    fn engine(&self) -> &dyn Engine {
        self
    }

    fn is_ahead(&self) -> bool {
        self.pair.world().servers[self.index].ahead
    }

    fn mark_ahead(&self, ahead: bool) -> Result<()> {
        self.always(|server| server.ahead = ahead)
    }

    fn free_bytes(&self) -> Option<u64> {
        Some(if self.is_full() { 0 } else { self.size() })
    }

    fn is_full(&self) -> bool {
        self.pair.world().servers[self.index].full
    }

    fn size(&self) -> u64 {
        self.pair.world().servers[self.index].size
    }

    fn set_plan(&self, plan: Plan) {
        self.pair.world().servers[self.index].plan = (plan.size, plan.engine);
    }

    fn add_directories(&self) -> Result<()> {
        Ok(())
    }

    fn grow(&self) -> Result<()> {
        let (size, engine) = self.pair.world().servers[self.index].plan;
        let is_attached = self.pair.state(self.index).disk != Disk::Detached;
        if is_attached == (engine == EngineKind::Drbd) { Engine::grow(self, size) } else { Ok(()) }
    }

    fn extend_file_system(&self) -> Result<bool> {
        let servers = &self.pair.world().servers;
        let (server, peer) = (&servers[self.index], &servers[1 - self.index]);
        Ok(server.plan.1 == EngineKind::Md || peer.id.is_none() || peer.size >= server.size)
    }

    fn prepare_link(&self, link: &Link) -> Result<()> {
        let is_isolated = |server: &Server| server.state.connection == LinkState::Isolated;
        self.step("prepare_link", is_isolated, |server| server.encrypted = link.endpoint.is_some())
    }

    fn is_encrypted(&self) -> bool {
        self.pair.world().servers[self.index].encrypted
    }

    fn has_files(&self) -> Result<bool> {
        Ok(self.pair.world().servers[self.index].has_files)
    }

    fn seal(&self) -> Result<()> {
        Ok(())
    }

    fn move_in(&self) -> Result<()> {
        let allows = |server: &Server| server.stored.is_none_or(|disk| disk == Disk::Complete);
        self.step("move_in", allows, |server| server.store(Disk::Complete))
    }

    fn mount(&self) -> Result<()> {
        self.block_while_frozen();
        self.step("mount", |server| server.state.primary, |server| server.mounted = true)
    }

    fn is_mounted(&self) -> Result<bool> {
        Ok(self.pair.is_mounted(self.index))
    }

    fn unmount(&self) -> Result<()> {
        self.block_while_frozen();
        self.always(|server| server.mounted = false)
    }

    fn keep_fallback(&self) {}

    fn drop_fallback(&self) {}

    fn set_fallback_aside(&self) -> Result<()> {
        Ok(())
    }

    fn close_if_replaced(&self) -> Result<bool> {
        Ok(false)
    }

    fn kept(&self) -> Vec<PathBuf> {
        self.pair.kept(self.index)
    }

    fn set_aside(&self) -> Result<PathBuf> {
        let path = PathBuf::from(format!("kept-{}/data.img", self.id.0));
        self.always(|server| {
            server.delete_volume();
            server.kept.push(path.clone());
        })?;
        Ok(path)
    }

    fn move_out(&self, fresh: bool) -> Result<Option<PathBuf>> {
        let is_empty = self.pair.world().servers[self.index].stored.is_none();
        if fresh || is_empty {
            self.always(Server::delete_volume).map(|()| None)
        } else {
            self.set_aside().map(Some)
        }
    }
}

impl Engine for Side {
    fn state(&self) -> Result<EngineStatus> {
        Ok(self.pair.state(self.index))
    }

    fn attach(&self) -> Result<()> {
        self.always(|server| {
            if server.state.disk == Disk::Detached {
                server.state.disk = server.stored.unwrap_or(Disk::Empty);
            }
        })
    }

    fn follow(&self, _: &Link) -> Result<()> {
        self.connect(false)
    }

    fn isolate(&self) -> Result<()> {
        self.pair.change(|world| {
            if world.failing_disconnects > 0 {
                world.failing_disconnects -= 1;
                return Err(failed(Fact::foreign("isolate")));
            }
            let server = &mut world.servers[self.index];
            server.set_connection(LinkState::Isolated);
            world.damaged &= std::mem::take(&mut server.state.out_of_sync) == 0;
            Ok(())
        })
    }

    fn promote(&self, force: bool) -> Result<()> {
        let allows = |Server { state, .. }: &Server| {
            let usable = state.disk == Disk::Complete
                || (force && !matches!(state.disk, Disk::Detached | Disk::Failed));
            usable && (state.primary || state.connection == LinkState::Isolated)
        };
        self.step("promote", allows, |server| {
            server.store(Disk::Complete);
            server.state.primary = true;
        })
    }

    fn lead(&self, _: &Link) -> Result<()> {
        self.connect(true)
    }

    fn resume(&self) -> Result<()> {
        self.always(|server| (server.state.connection, server.state.frozen) = (LinkState::Isolated, false))
    }

    fn abort(&self) -> Result<()> {
        self.always(|server| {
            if server.state.primary {
                server.state = EngineStatus { disk: Disk::Failed, primary: true, ..EngineStatus::default() };
            }
        })
    }

    fn detach(&self) -> Result<()> {
        self.step("detach", |server| !server.mounted, Server::stop)
    }

    fn verify(&self) -> Result<()> {
        let out_of_sync = if self.pair.is_damaged() { 4096 } else { 0 };
        let allows = |server: &Server| server.state.connection == LinkState::Synchronized;
        self.step("verify", allows, |server| {
            (server.state.out_of_sync, server.state.verified_equal) = (out_of_sync, out_of_sync == 0)
        })
    }

    fn grow(&self, size: u64) -> Result<()> {
        self.always(|server| server.size = size)
    }

    fn device(&self) -> PathBuf {
        PathBuf::new()
    }
}
