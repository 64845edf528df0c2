//! Opens the volumes of this server, and moves their data out when their modules are removed.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use farm_core::code::EventCode;
use farm_core::mirror::{Measured, Side};
use farm_core::model::ModuleName;
use farm_core::{Fact, Problem, fact};
use farm_host::blocking;
use farm_host::file::{self, PRIVATE_DIRECTORY};
use farm_mirror::{Executor, Plan, Storage, Survey};
use farm_module::{Definition, EngineKind, Replicate};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, Notify};

use super::{catch_up, seat};
use crate::{Context, Modules};

/// Pause between attempts to move data out. The usual obstacle is a full disk.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The directory of all volumes, below `data_dir`.
pub(super) const DIRECTORY: &str = "mirror";

/// The directory that has the volume of a mirror.
#[must_use]
pub fn volume_home(data_dir: &Path, name: &ModuleName) -> PathBuf {
    data_dir.join(DIRECTORY).join(&name.0)
}

/// The contents of `layout.json`. The definition is gone when the data is moved out, so this file repeats a part of it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Layout {
    slot: u16,
    position: u8,
    directories: Vec<PathBuf>,
    size: u64,
    engine: EngineKind,
    /// Set once the module is known to be removed.
    removal: Option<Removal>,
}

/// The state of a volume when its module was removed.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Removal {
    /// It is known to have every acknowledged write.
    pub fresh: bool,
}

impl Layout {
    fn new(replicate: &Replicate, slot: u16, side: Side) -> Self {
        let Replicate { directories, size, engine, .. } = replicate.clone();
        Self { slot, position: side as u8, directories, size, engine, removal: None }
    }

    /// Whether the volume that was created for this layout serves `agreed`. The size and the directories may have been extended
    /// since, and a restore may have brought back the definition from before.
    fn continues_as(&self, agreed: &Self) -> bool {
        let contains =
            |all: &Self, some: &Self| some.directories.iter().all(|path| all.directories.contains(path));
        let identity = |layout: &Self| (layout.slot, layout.position, layout.engine, layout.removal);
        identity(self) == identity(agreed) && (contains(self, agreed) || contains(agreed, self))
    }

    /// What the applied state asks of this server.
    fn agreed(context: &Context, name: &ModuleName) -> Result<Option<Self>, Problem> {
        let snapshot = context.cluster.snapshot();
        let Some((_, side)) = seat(&snapshot.state, context.cluster.me(), name) else { return Ok(None) };
        let module = &snapshot.state.modules[name];
        let files = context.cluster.vault().newest_files(module);
        let replicate = files.and_then(|files| Definition::parse(&name.0, files).ok()?.replicate);
        Ok(Some(Self::new(&replicate.ok_or_else(|| undefined(name))?, module.slot.into(), side)))
    }
}

/// The volumes of this server, each in `DATA/mirror/MODULE`.
pub(crate) struct Volumes {
    storage: Arc<dyn Storage>,
    directory: PathBuf,
    /// Keeps a new module from opening a volume whose data is still being moved out.
    moving_out: Mutex<()>,
}

impl Volumes {
    /// The volumes below the daemon's `data_dir`.
    pub fn new(storage: Arc<dyn Storage>, data_dir: &Path) -> Self {
        Self { storage, directory: data_dir.join(DIRECTORY), moving_out: Mutex::default() }
    }

    /// See [`farm_mirror::written_bytes`].
    pub fn written_bytes(&self, name: &ModuleName) -> Option<u64> {
        farm_mirror::written_bytes(&self.directory.join(&name.0))
    }

    pub(crate) async fn preflight(&self, definition: &Definition) -> Survey {
        let Some(replicate) = &definition.replicate else { return Survey::default() };
        // The slot and the side are not assigned yet, and do not matter here.
        let plan = self.plan(&definition.name, Layout::new(replicate, 0, Side::A));
        let (storage, units) = (self.storage.clone(), definition.units());
        let encrypted = replicate.encrypted;
        blocking(move || {
            let mut survey = storage.preflight(&plan, &units);
            survey.problems.extend(encrypted.then(|| storage.check_encryption()).and_then(Result::err));
            survey
        })
        .await
    }

    pub(crate) async fn content(
        &self,
        definition: &Definition,
        in_volume: bool,
    ) -> Result<Measured, Problem> {
        let name = &definition.name;
        let replicate = definition.replicate.as_ref().ok_or_else(|| undefined(name))?;
        // Until the data of an earlier module is moved out, the directories do not have what a start would use.
        drop(self.moving_out.lock().await);
        if self.load(name)?.is_some_and(|layout| layout.removal.is_some()) {
            let fact =
                fact!("mirror_moving_out", "the data of an earlier {name} is still in its volume", name);
            return Err(Problem::new("mirror_not_ready", fact, format!("farmctl module log {name}")));
        }
        let (storage, plan) = (self.storage.clone(), self.plan(name, Layout::new(replicate, 0, Side::A)));
        blocking(move || storage.content(&plan, in_volume)).await
    }

    /// Opens the storage of a module, after the data of an earlier one with its name has been moved out.
    pub(super) async fn open(
        &self,
        context: &Context,
        name: &ModuleName,
        changed: Arc<Notify>,
    ) -> Result<Executor, Problem> {
        self.move_out_if_removed(context, name).await?;
        let layout = Layout::agreed(context, name)?.ok_or_else(|| undefined(name))?;
        if !self.layout_file(name).exists() {
            self.save(name, &layout)?;
        }
        Ok(Executor::new(self.storage.clone(), self.plan(name, layout), changed))
    }

    pub(crate) fn mark_removed(&self, name: &ModuleName, removal: Removal) -> Result<(), Problem> {
        let layout = self.load(name)?.filter(|layout| layout.removal.is_none());
        layout.map_or(Ok(()), |layout| self.save(name, &Layout { removal: Some(removal), ..layout }))
    }

    /// Ends the volumes that have no keeper any more, also if their modules were removed while this server was down.
    pub(crate) async fn sweep(self: Arc<Self>, context: Arc<Context>, modules: Arc<Modules>) {
        loop {
            let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
            let names: Vec<_> =
                entries.filter_map(|entry| entry.file_name().into_string().ok()).map(ModuleName).collect();
            for name in names {
                if !modules.has_keeper(&name)
                    && let Err(problem) = self.move_out_if_removed(&context, &name).await
                {
                    context.journal.note_problem(Some(&name.0), &problem);
                }
            }
            let _ = tokio::time::timeout(SWEEP_INTERVAL, modules.keeper_ended.notified()).await;
        }
    }

    /// The stored layout, if it belongs to a module that the applied state does not have on this server.
    fn obsolete(&self, context: &Context, name: &ModuleName) -> Result<Option<Layout>, Problem> {
        let agreed = Layout::agreed(context, name)?;
        Ok(self
            .load(name)?
            .filter(|stored| !agreed.as_ref().is_some_and(|agreed| stored.continues_as(agreed))))
    }

    async fn move_out_if_removed(&self, context: &Context, name: &ModuleName) -> Result<(), Problem> {
        if self.obsolete(context, name)?.is_none() {
            return Ok(());
        }
        let _exclusive = self.moving_out.lock().await;
        catch_up(context, name).await;
        let Some(layout) = self.obsolete(context, name)? else { return Ok(()) };
        let (removal, module) = (layout.removal, name.clone());
        let executor = Executor::new(self.storage.clone(), self.plan(name, layout), Arc::default());
        let kept = blocking(move || move_out(&executor, &module, removal)).await?;
        fs::remove_file(self.layout_file(name)).map_err(|error| self.failed(name, &error))?;
        let text = match kept {
            None => fact!("mirror_moved_out", "the directories of {name} are no longer replicated", name),
            Some(path) => fact!(
                "mirror_moved_aside",
                "the directories of {name} have their content from before the mirror again; this server's volume may be outdated, and is kept in {path}",
                name,
                path = path.display()
            ),
        };
        context.journal.note_about(EventCode::MirrorMovedOut, &name.0, text, "");
        Ok(())
    }

    fn plan(&self, name: &ModuleName, layout: Layout) -> Plan {
        let Layout { slot, position, directories, size, engine, .. } = layout;
        Plan {
            module: name.0.clone(),
            home: self.directory.join(&name.0),
            slot,
            position,
            directories,
            size,
            engine,
        }
    }

    fn layout_file(&self, name: &ModuleName) -> PathBuf {
        self.directory.join(&name.0).join("layout.json")
    }

    fn load(&self, name: &ModuleName) -> Result<Option<Layout>, Problem> {
        match fs::read(self.layout_file(name)).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(|error| self.failed(name, &error)),
        }
    }

    fn save(&self, name: &ModuleName, layout: &Layout) -> Result<(), Problem> {
        file::create_directories(&self.directory.join(&name.0), PRIVATE_DIRECTORY)
            .and_then(|()| file::replace(&self.layout_file(name), &serde_json::to_vec(layout)?))
            .map_err(|error| self.failed(name, &error))
    }

    fn failed(&self, name: &ModuleName, error: &io::Error) -> Problem {
        let fact = Fact::foreign(format!("{}: {error}", self.layout_file(name).display()));
        Problem::new("mirror_storage", fact, format!("df {}", self.directory.display()))
    }
}

/// Without a `removal`, this server has missed it, or the cluster was restored from a backup that lacks the module.
fn move_out(
    executor: &Executor,
    name: &ModuleName,
    removal: Option<Removal>,
) -> Result<Option<PathBuf>, Problem> {
    let engine = executor.observe()?.engine;
    if engine.mounted {
        let fact = fact!(
            "mirror_orphan_mounted",
            "the volume of the former module {name} is still mounted; stop its application and reboot, and Farm will move the data out",
            name
        );
        return Err(Problem::new("mirror_directory_busy", fact, "findmnt"));
    }
    executor.move_out(removal.map_or(engine.ahead, |removal| removal.fresh))
}

fn undefined(name: &ModuleName) -> Problem {
    let fact = fact!("definition_missing", "{name} has no definition", name);
    Problem::new("module_unusable", fact, format!("farmctl module show {name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_kept_when_its_mirror_is_extended_or_restored() {
        let layout = |directories: &[&str], size| Layout {
            slot: 0,
            position: 0,
            directories: directories.iter().map(PathBuf::from).collect(),
            size,
            engine: EngineKind::Drbd,
            removal: None,
        };
        let (first, extended) = (layout(&["/a"], 1), layout(&["/a", "/b"], 2));
        assert!(first.continues_as(&extended) && extended.continues_as(&first));
        assert!(!first.continues_as(&layout(&["/b"], 1)));
        assert!(!Layout { removal: Some(Removal { fresh: true }), ..first }.continues_as(&extended));
    }

    #[test]
    fn a_layout_of_the_first_version_opens() {
        let stored = r#"{"slot":3,"position":1,"directories":["/srv"],"size":1024,"engine":"md","removal":{"fresh":true}}"#;
        let (directories, removal) = (vec!["/srv".into()], Some(Removal { fresh: true }));
        let layout =
            Layout { slot: 3, position: 1, directories, size: 1024, engine: EngineKind::Md, removal };
        assert!(serde_json::from_str::<Layout>(stored).unwrap() == layout);
    }
}
