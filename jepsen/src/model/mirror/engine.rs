//! Two volumes and the engine between them.
//!
//! The workload is the worst one: a primary acknowledges a write whenever it can, and one more is always under way. So a volume
//! needs no blocks, only the knowledge of what it lacks.

use farm_core::mirror::{Connection, Data, EngineRole, EngineState, Side, Step, VolumeId};
use farm_core::planted::{Bug, is_planted};

use super::{Broken, Engine};

/// A write that reached only this volume, and was never acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Stray {
    /// The engine's bitmap or activity log has its block.
    Noted,
    Forgotten,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Volume {
    pub state: EngineState,
    /// It has every acknowledged write.
    pub whole: bool,
    /// Its disk has failed since it was last in sync.
    pub damaged: bool,
    /// It has acknowledged writes that an operator gave up.
    pub loser: bool,
    /// The engine has written to it alone.
    newer: bool,
    /// An acknowledged write is only in the cache of its disk.
    unflushed: bool,
    /// The first half of [`Step::Abort`] is done.
    detached: bool,
    stray: Option<Stray>,
}

impl Volume {
    fn blank(id: VolumeId) -> Self {
        Self { state: EngineState { volume: Some(id), ..EngineState::default() }, ..Self::default() }
    }

    pub fn observe(&self) -> EngineState {
        EngineState { data: if self.detached { Data::Failed } else { self.state.data }, ..self.state }
    }

    pub fn is_primary(&self) -> bool {
        self.state.role == EngineRole::Primary
    }

    pub fn next_id(&self) -> VolumeId {
        VolumeId(self.state.volume.map_or(0, |id| id.0) + 2)
    }

    fn seems_connected(&self) -> bool {
        matches!(self.state.connection, Connection::Syncing | Connection::InSync)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Storage {
    pub volumes: [Volume; 2],
    /// The side that sends, while there is a connection.
    source: Option<Side>,
}

impl Storage {
    /// Two blank volumes. The files are on the second server, so that no default chooses the right one.
    pub fn new() -> Self {
        let mut volumes = [VolumeId(0), VolumeId(1)].map(Volume::blank);
        (volumes[Side::B].whole, volumes[Side::B].state.has_files) = (true, true);
        Self { volumes, source: None }
    }

    /// Carries out `step`, or its next part. Returns whether it is finished.
    pub fn execute(&mut self, side: Side, step: Step, engine: Engine) -> bool {
        let refuses = engine == Engine::Drbd && self.source.is_some();
        let volume = &mut self.volumes[side];
        match step {
            Step::Attach => volume.state.role = EngineRole::Secondary,
            Step::Connect => volume.state.connection = Connection::Waiting,
            Step::Disconnect => self.disconnect(side),
            Step::MarkAhead(ahead) => volume.state.ahead = ahead,
            Step::Promote { .. } if !refuses && volume.state.data != Data::Failed => {
                (volume.state.role, volume.state.data, volume.newer) =
                    (EngineRole::Primary, Data::Complete, true);
                volume.unflushed = false;
            }
            Step::Resume if volume.state.frozen => {
                (volume.state.frozen, volume.state.connection, volume.newer) = (false, Connection::Off, true);
            }
            Step::Mount if !volume.state.frozen => volume.state.mounted = true,
            Step::Demote if !volume.state.frozen => self.stop(side),
            Step::Abort => return self.abort(side),
            Step::Detach => self.stop(side),
            Step::SetAside => self.replace(side),
            Step::Promote { .. } | Step::Resume | Step::Mount | Step::Demote | Step::Propose(_) => {}
        }
        true
    }

    fn abort(&mut self, side: Side) -> bool {
        self.disconnect(side);
        let volume = &mut self.volumes[side];
        if volume.detached {
            self.stop(side);
            return true;
        }
        if is_planted(Bug::ResumeBeforeDetach) && volume.state.frozen {
            volume.state.frozen = false;
        } else {
            (volume.detached, volume.stray) = (true, Some(Stray::Noted));
        }
        false
    }

    fn disconnect(&mut self, side: Side) {
        if is_planted(Bug::PlainDisconnect) && self.source == Some(side.peer()) {
            self.volumes[side.peer()].state.connection = Connection::Waiting;
        }
        self.cut();
        self.volumes[side].state.connection = Connection::Off;
    }

    fn stop(&mut self, side: Side) {
        self.disconnect(side);
        let volume = &mut self.volumes[side];
        volume.state = EngineState { role: EngineRole::Down, frozen: false, mounted: false, ..volume.state };
        (volume.detached, volume.unflushed) = (false, false);
    }

    /// A primary notices it later.
    pub fn cut(&mut self) {
        self.source = None;
        for volume in
            self.volumes.iter_mut().filter(|volume| !volume.is_primary() && volume.seems_connected())
        {
            volume.state.connection = Connection::Waiting;
        }
    }

    pub fn lose_power(&mut self, side: Side) {
        self.cut();
        let volume = &mut self.volumes[side];
        if volume.is_primary() {
            volume.stray = Some(if is_planted(Bug::NoActivityLog) { Stray::Forgotten } else { Stray::Noted });
        }
        volume.whole &= !volume.unflushed;
        volume.state.ahead &= !is_planted(Bug::NoMark);
        if volume.state.data == Data::Failed {
            volume.state.data = Data::Incomplete;
        }
        self.stop(side);
    }

    /// The connection stays, and nothing freezes.
    pub fn fail_disk(&mut self, side: Side) {
        let volume = &mut self.volumes[side];
        (volume.state.data, volume.damaged, volume.whole, volume.newer) = (Data::Failed, true, false, false);
        if self.source.is_some() {
            self.set_connection(Connection::Syncing);
        }
    }

    pub fn replace(&mut self, side: Side) {
        self.volumes[side] = Volume::blank(self.volumes[side].next_id());
    }

    /// What the engine on `side` does by itself: it notices a lost peer, meets the peer, or finishes a resynchronization.
    pub fn advance(&mut self, side: Side, engine: Engine) -> Result<(), Broken> {
        let (own, peer) = (self.volumes[side], self.volumes[side.peer()]);
        let healthy = own.observe().data == Data::Complete && peer.state.data != Data::Failed;
        let listens = !peer.is_primary() && peer.state.connection == Connection::Waiting;
        let offers = match own.state.role {
            EngineRole::Primary => {
                own.state.connection == Connection::Waiting && (engine == Engine::Drbd || !own.state.frozen)
            }
            EngineRole::Secondary => {
                is_planted(Bug::AnybodyCopies)
                    && own.state.connection == Connection::Waiting
                    && own.stray.is_some()
            }
            EngineRole::Down => false,
        };
        if self.source.is_none() && own.seems_connected() {
            let state = &mut self.volumes[side].state;
            (state.connection, state.frozen) = (Connection::Waiting, !is_planted(Bug::GoOnUnasked));
        } else if healthy && offers && listens {
            return self.connect(side, engine);
        } else if healthy && self.source == Some(side) && own.state.connection == Connection::Syncing {
            return self.finish(side);
        }
        Ok(())
    }

    fn connect(&mut self, source: Side, engine: Engine) -> Result<(), Broken> {
        let (own, target) = (self.volumes[source], &mut self.volumes[source.peer()]);
        if engine == Engine::Drbd && target.newer {
            target.state.connection = Connection::Diverged;
            return Ok(());
        }
        if target.loser {
            return Err(Broken::LoserOverwritten);
        }
        let differs =
            own.newer || own.stray.or(target.stray).is_some() || target.state.data != Data::Complete;
        if differs {
            (target.state.data, target.whole) = (Data::Incomplete, false);
        }
        (self.source, self.volumes[source].state.frozen) = (Some(source), false);
        self.set_connection(if differs { Connection::Syncing } else { Connection::InSync });
        Ok(())
    }

    fn finish(&mut self, source: Side) -> Result<(), Broken> {
        let overlooked = is_planted(Bug::OneBitmap) && self.volumes[source.peer()].stray.is_some();
        if overlooked || self.volumes.iter().any(|volume| volume.stray == Some(Stray::Forgotten)) {
            return Err(Broken::FalselyInSync);
        }
        let whole = self.volumes[source].whole;
        for volume in &mut self.volumes {
            let state = EngineState { data: Data::Complete, connection: Connection::InSync, ..volume.state };
            *volume = Volume { state, whole, ..Volume::default() };
        }
        Ok(())
    }

    fn set_connection(&mut self, connection: Connection) {
        for volume in &mut self.volumes {
            volume.state.connection = connection;
        }
    }

    /// Whether a write on `side` is acknowledged. Without a disk of its own, a primary uses its peer's.
    pub fn writes(&self, side: Side) -> bool {
        let (own, connected) = (self.volumes[side], self.source.is_some());
        let has_disk = own.observe().data != Data::Failed
            || (connected && self.volumes[side.peer()].state.data == Data::Complete);
        own.is_primary() && !own.state.frozen && has_disk && connected == own.seems_connected()
    }

    pub fn write(&mut self, engine: Engine) -> Result<(), Broken> {
        let Some(side) = Side::BOTH.into_iter().find(|side| self.writes(*side)) else { return Ok(()) };
        if self.writes(side.peer()) {
            return Err(Broken::TwoWriters);
        }
        let disk = if self.volumes[side].state.data == Data::Failed { side.peer() } else { side };
        if !self.volumes[disk].whole {
            return Err(Broken::LostWrite);
        }
        // md waits for the flush of both disks. DRBD does not, so its secondary must write synchronously.
        let is_cached = engine == Engine::Drbd && is_planted(Bug::CachedOnSecondary);
        let (peer, connected) = (&mut self.volumes[side.peer()], self.source.is_some());
        peer.whole &= connected;
        peer.unflushed |= connected && is_cached;
        Ok(())
    }
}
