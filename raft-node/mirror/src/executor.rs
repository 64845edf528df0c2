//! Carries out the steps that `farm_core::mirror` decides, and observes their result.

use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use farm_core::mirror::{Connection, Data, EngineRole, EngineState, Step};
use farm_core::{Fact, fact};
use tokio::sync::Notify;

use crate::error::{At, Result, failed};
use crate::{Disk, EngineStatus, Link, LinkState, LocalCopy, Plan, Progress, Storage, lock};

/// How often a mount or unmount that has not returned is checked for a frozen engine.
const FREEZE_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The storage of one mirror module on this server.
pub struct Executor {
    storage: Arc<dyn Storage>,
    plan: Mutex<Plan>,
    changed: Arc<Notify>,
    copy: Mutex<Option<Arc<dyn LocalCopy>>>,
    /// The result of a mount or unmount that waits for a frozen engine.
    pending: Mutex<Option<Receiver<Result<()>>>>,
}

/// The input for the next decision, and details for people.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Observed {
    /// What the decision depends on.
    pub engine: EngineState,
    /// The resynchronization, while one runs.
    pub resync: Option<Progress>,
    /// The verification, while one runs.
    pub verification: Option<Progress>,
    /// Whether the last verification is known to have compared every block, and the volumes are equal.
    pub verified_equal: bool,
    /// The bytes that are known to differ from the peer.
    pub out_of_sync: u64,
    /// The free bytes in the volume, while it is mounted.
    pub free: Option<u64>,
    /// Whether the volume is mounted, and an application may fail for lack of space in it.
    pub full: bool,
    /// The size of the volume, if there is one.
    pub size: Option<u64>,
    /// Whether the last link was set up with encryption.
    pub encrypted: bool,
    /// The images that were set aside.
    pub kept: Vec<PathBuf>,
}

#[expect(clippy::missing_errors_doc, reason = "every call fails if the kernel or a tool refuses")]
impl Executor {
    /// Touches nothing yet. `changed` is notified when it is worth observing again, except for progress.
    #[must_use]
    pub fn new(storage: Arc<dyn Storage>, plan: Plan, changed: Arc<Notify>) -> Self {
        Self { storage, plan: Mutex::new(plan), changed, copy: Mutex::default(), pending: Mutex::default() }
    }

    /// Reads the state, also that which an earlier daemon has left. It creates no volume.
    pub fn observe(&self) -> Result<Observed> {
        let Some(copy) = self.existing()? else { return Ok(Observed::default()) };
        let status = copy.engine().state()?;
        if status.connection == LinkState::Synchronized {
            copy.drop_fallback();
        }
        let engine = EngineState {
            volume: Some(copy.id()),
            role: role(status),
            data: data(status.disk),
            connection: connection(status.connection),
            frozen: status.frozen,
            mounted: status.primary && copy.is_mounted()?,
            ahead: copy.is_ahead(),
            has_files: status.disk == Disk::Empty && copy.has_files()?,
        };
        Ok(Observed {
            engine,
            resync: if let LinkState::Resynchronizing(progress) = status.connection {
                Some(progress)
            } else {
                None
            },
            verification: status.verification,
            verified_equal: status.verified_equal,
            out_of_sync: status.out_of_sync,
            free: engine.mounted.then(|| copy.free_bytes()).flatten(),
            full: engine.mounted && copy.is_full(),
            size: Some(copy.size()),
            encrypted: copy.is_encrypted(),
            kept: copy.kept(),
        })
    }

    /// Carries out any step but a proposal. Only [`Step::Connect`] needs the `link`. If the engine freezes during a mount or
    /// an unmount, this returns early, so that the next decision can end the freeze.
    pub fn execute(&self, step: Step, link: Option<&Link>) -> Result<()> {
        let copy = self.open()?;
        let engine = copy.engine();
        match step {
            Step::Attach => engine.attach(),
            Step::Connect => connect(&*copy, link),
            Step::Disconnect => engine.isolate(),
            Step::MarkAhead(ahead) => copy.mark_ahead(ahead),
            Step::Promote { force: true } if engine.state()?.disk == Disk::Empty => {
                copy.move_in()?;
                engine.promote(false)
            }
            Step::Promote { force: true } => copy.set_fallback_aside().and_then(|()| engine.promote(true)),
            Step::Promote { force: false } => engine.promote(false),
            Step::Resume if engine.state()?.frozen => engine.resume(),
            Step::Resume | Step::Propose(_) => Ok(()),
            Step::Mount => self.unless_frozen(&copy, |copy| copy.mount()).map(drop),
            Step::Demote | Step::Detach => self.stop(&copy),
            Step::Abort => engine.abort().and_then(|()| self.stop(&copy)),
            Step::SetAside => self.close(|| copy.set_aside()).map(drop),
        }
    }

    /// Adopts the size and the directories of the newest revision; see [`LocalCopy::add_directories`].
    pub fn adapt(&self, size: u64, directories: Vec<PathBuf>) -> Result<()> {
        let before = self.plan();
        let adds = directories != before.directories;
        if !adds && size == before.size {
            return Ok(());
        }
        *lock(&self.plan) = Plan { size, directories, ..before };
        let Some(copy) = lock(&self.copy).clone() else { return Ok(()) };
        copy.set_plan(self.plan());
        if adds { self.unless_frozen(&copy, |copy| copy.add_directories()).map(drop) } else { Ok(()) }
    }

    /// See [`LocalCopy::grow`]. It returns early if the engine freezes.
    pub fn grow(&self) -> Result<()> {
        self.unless_frozen(&self.open()?, |copy| copy.grow()).map(drop)
    }

    /// See [`LocalCopy::extend_file_system`]. It may take minutes and block on a frozen engine, but delays no other call.
    pub fn extend_file_system(&self) -> Result<bool> {
        let copy = lock(&self.copy).clone();
        copy.map_or(Ok(false), |copy| copy.extend_file_system())
    }

    /// Starts to compare all blocks with the peer.
    pub fn verify(&self) -> Result<()> {
        self.open()?.engine().verify()
    }

    /// Gives the directories back; see [`LocalCopy::move_out`].
    pub fn move_out(&self, fresh: bool) -> Result<Option<PathBuf>> {
        match self.existing()? {
            Some(copy) => self.close(|| copy.move_out(fresh)),
            None => self.storage.restore_directories(&self.plan()).map(|()| None),
        }
    }

    fn plan(&self) -> Plan {
        lock(&self.plan).clone()
    }

    fn existing(&self) -> Result<Option<Arc<dyn LocalCopy>>> {
        let mut copy = lock(&self.copy);
        if let Some(open) = &*copy
            && open.close_if_replaced()?
        {
            *copy = None;
        }
        if copy.is_none() && self.storage.has_volume(&self.plan()) {
            *copy = Some(self.storage.open(&self.plan(), Arc::clone(&self.changed))?);
        }
        Ok(copy.clone())
    }

    fn open(&self) -> Result<Arc<dyn LocalCopy>> {
        if let Some(copy) = self.existing()? {
            return Ok(copy);
        }
        let mut copy = lock(&self.copy);
        Ok(Arc::clone(copy.insert(self.storage.open(&self.plan(), Arc::clone(&self.changed))?)))
    }

    /// Forgets the copy even if `end` fails, because its loop device may belong to another file by then.
    fn close<T>(&self, end: impl FnOnce() -> T) -> T {
        let mut copy = lock(&self.copy);
        *copy = None;
        end()
    }

    fn stop(&self, copy: &Arc<dyn LocalCopy>) -> Result<()> {
        if self.unless_frozen(copy, |copy| copy.unmount())? { copy.engine().detach() } else { Ok(()) }
    }

    /// Runs `job` on its own thread, after an earlier one has ended. Returns `false` if the engine freezes first.
    fn unless_frozen(
        &self,
        copy: &Arc<dyn LocalCopy>,
        job: fn(&dyn LocalCopy) -> Result<()>,
    ) -> Result<bool> {
        let mut pending = lock(&self.pending);
        if let Some(earlier) = &*pending
            && wait(&**copy, earlier).is_none()
        {
            return Ok(false);
        }
        let (sender, receiver) = mpsc::channel();
        let shared = Arc::clone(copy);
        thread::Builder::new()
            .name("farm-mount".into())
            .spawn(move || sender.send(job(&*shared)).is_ok())
            .at(self.plan().home)?;
        let result = wait(&**copy, &receiver);
        *pending = result.is_none().then_some(receiver);
        Ok(result.transpose()?.is_some())
    }
}

/// Waits for the result of a job, unless the engine is frozen.
fn wait(copy: &dyn LocalCopy, job: &Receiver<Result<()>>) -> Option<Result<()>> {
    loop {
        match job.recv_timeout(FREEZE_CHECK_INTERVAL) {
            Ok(result) => return Some(result),
            Err(RecvTimeoutError::Timeout) if copy.engine().state().is_ok_and(|status| status.frozen) => {
                return None;
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(error @ RecvTimeoutError::Disconnected) => return Some(Err(failed(Fact::foreign(error)))),
        }
    }
}

fn connect(copy: &dyn LocalCopy, link: Option<&Link>) -> Result<()> {
    let link = link.ok_or_else(|| {
        failed(fact!("mirror_link_unknown", "the address or the key of the peer is not known yet"))
    })?;
    copy.prepare_link(link)?;
    if copy.engine().state()?.primary {
        return copy.engine().lead(link);
    }
    copy.seal()?;
    copy.keep_fallback();
    copy.engine().follow(link)
}

fn role(status: EngineStatus) -> EngineRole {
    match (status.primary, status.disk) {
        (true, _) => EngineRole::Primary,
        (false, Disk::Detached) => EngineRole::Down,
        (false, _) => EngineRole::Secondary,
    }
}

fn data(disk: Disk) -> Data {
    match disk {
        Disk::Empty => Data::Blank,
        Disk::Detached | Disk::Incomplete | Disk::Outdated => Data::Incomplete,
        Disk::Complete => Data::Complete,
        Disk::Failed => Data::Failed,
    }
}

fn connection(link: LinkState) -> Connection {
    match link {
        LinkState::Isolated => Connection::Off,
        LinkState::Waiting => Connection::Waiting,
        LinkState::Degraded | LinkState::Resynchronizing(_) => Connection::Syncing,
        LinkState::Synchronized => Connection::InSync,
        LinkState::Diverged => Connection::Diverged,
    }
}

#[cfg(test)]
mod tests {
    use farm_module::EngineKind;

    use super::*;
    use crate::fake::Pair;

    fn executor(pair: &Pair, position: u8) -> Executor {
        let (module, home, directories) = ("shop".into(), PathBuf::new(), Vec::new());
        let plan = Plan { module, slot: 0, position, home, directories, size: 0, engine: EngineKind::Drbd };
        Executor::new(pair.storage(position.into()), plan, Arc::default())
    }

    fn run(executor: &Executor, steps: &[Step]) -> EngineState {
        let link = Link {
            local: [192, 0, 2, 1].into(),
            peer: [192, 0, 2, 2].into(),
            port: 7700,
            secret: [0; 32],
            endpoint: None,
        };
        for step in steps {
            executor.execute(*step, Some(&link)).unwrap();
        }
        executor.observe().unwrap().engine
    }

    fn frozen_primary() -> (Pair, Executor) {
        let pair = Pair::default();
        let primary = executor(&pair, 0);
        assert_eq!(run(&primary, &[]).volume, None);
        run(&primary, &[Step::Attach, Step::Promote { force: true }, Step::Mount, Step::Connect]);
        run(&executor(&pair, 1), &[Step::Attach, Step::Connect, Step::Disconnect]);
        (pair, primary)
    }

    #[test]
    fn an_unmount_that_freezes_returns_and_ends_after_the_next_decision() {
        for steps in [&[Step::Resume, Step::Demote][..], &[Step::Abort]] {
            let (_, primary) = frozen_primary();
            assert!(run(&primary, &[Step::Demote, Step::Demote]).frozen);
            assert_eq!(run(&primary, steps).role, EngineRole::Down);
        }
    }

    #[test]
    fn a_new_daemon_sees_the_running_primary() {
        let (pair, _) = frozen_primary();
        let state = run(&executor(&pair, 0), &[]);
        assert!(state.role == EngineRole::Primary && state.frozen && state.mounted);
    }

    #[test]
    fn a_volume_that_is_set_aside_is_replaced_by_a_blank_one() {
        let (_, primary) = frozen_primary();
        let old = run(&primary, &[Step::MarkAhead(true), Step::Abort]);
        let new = run(&primary, &[Step::SetAside, Step::Attach]);
        assert!(old.ahead && !new.ahead && new.volume != old.volume && new.data == Data::Blank);
    }
}
