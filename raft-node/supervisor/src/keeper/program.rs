//! Sets a module up on this node: parses a revision and writes its files to disk.

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;

use farm_core::code::EventCode;
use farm_core::life::{Place, Script};
use farm_core::model::Revision;
use farm_core::state::Snapshot;
use farm_core::{Fact, fact};
use farm_host::cgroup::Cgroup;
use farm_module::{Definition, Visibility, needs_restart};

use super::{ActiveKeeper, Keeper, Ready, WEIGHT};
use crate::memory::Memory;
use crate::systemd;

/// A revision that can be run.
#[derive(Clone)]
pub(super) struct Program {
    /// Its number.
    pub revision: u64,
    /// The parsed definition.
    pub definition: Arc<Definition>,
    /// Directory of its files.
    pub files: PathBuf,
}

/// How the revision that has started the application compares with the newest one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Currency {
    /// A restart would change nothing.
    Current,
    /// A restart would use other scripts or settings.
    Outdated,
    /// It was outdated, and the cluster no longer stores it, so it cannot be compared again.
    Lost,
}

impl Currency {
    pub(super) fn of(running: &Program, newest: &Program) -> Self {
        let differs =
            running.revision != newest.revision && needs_restart(&running.definition, &newest.definition);
        if differs { Self::Outdated } else { Self::Current }
    }

    /// After a restart of the daemon. `running` is the result of [`Keeper::running_program`].
    pub(super) fn resumed(memory: &Memory, running: &Program, newest: &Program) -> Self {
        if memory.outdated && running.revision == newest.revision {
            Self::Lost
        } else {
            Self::of(running, newest)
        }
    }
}

impl Keeper {
    /// Creates the module's directories, files, token and cgroups.
    pub(super) fn set_up(&self, snapshot: &Snapshot) -> Result<Ready, Fact> {
        let failed = |error: std::io::Error| Fact::foreign(format!("{}: {error}", self.name));
        self.home.make().map_err(failed)?;
        let program = self
            .program(snapshot, 0)?
            .ok_or_else(|| fact!("definition_missing", "{name} has no definition", name = self.name))?;
        let token = self.home.token().map_err(failed)?;
        let root = self.modules.root.get().expect("set before any keeper begins");
        let group =
            systemd::group(self.context.settings.cgroup.as_deref(), root, &self.name).map_err(failed)?;
        let log_group = Cgroup::open(&format!("{root}/logs")).map_err(failed)?;
        let check_group = Cgroup::open(&format!("{root}/checks/{}", self.name)).map_err(failed)?;
        self.context.network.set_groups(&self.name, vec![group.path().into(), check_group.path().into()]);
        // The lease thread has real-time priority anyway. The weight protects the rest of the daemon.
        if !group.set_weight(WEIGHT).map_err(failed)? {
            tracing::debug!(module = %self.name, "cgroup2 does not control the CPU on this machine");
        }
        self.modules.set_token(&self.name, token);
        let definition = snapshot.state.modules.get(&self.name).and_then(|m| m.definition.as_ref());
        let born = definition.map_or(0, |d| d.born);
        Ok(Ready { program, group, log_group, check_group, token, born })
    }

    /// The revisions that the cluster stores, oldest first.
    pub(super) fn revisions<'s>(
        &self,
        snapshot: &'s Snapshot,
    ) -> impl Iterator<Item = &'s Revision> + use<'s> {
        let module = snapshot.state.modules.get(&self.name);
        module.and_then(|m| m.definition.as_ref()).into_iter().flat_map(|d| &d.revisions)
    }

    /// Writes the newest revision to disk and returns it; `None` if its number is `known`.
    pub(super) fn program(&self, snapshot: &Snapshot, known: u64) -> Result<Option<Program>, Fact> {
        let newest = self.revisions(snapshot).last().filter(|revision| revision.number != known);
        newest.map(|revision| self.write_revision(revision)).transpose()
    }

    /// The revision that the running application was started from, or `newest` if that one is no longer available.
    pub(super) fn running_program(&self, snapshot: &Snapshot, memory: &Memory, newest: &Program) -> Program {
        let found = self.revisions(snapshot).find(|revision| revision.number == memory.revision);
        let written = found.and_then(|revision| self.write_revision(revision).ok());
        written.unwrap_or_else(|| newest.clone())
    }

    fn unusable(&self, number: u64, why: &dyn Display) -> Fact {
        fact!("revision_unusable", "revision {number} of {name}: {why}", number, name = self.name, why)
    }

    fn write_revision(&self, revision: &Revision) -> Result<Program, Fact> {
        let number = revision.number;
        let failed = |why: &dyn Display| self.unusable(number, why);
        let files = self.context.cluster.vault().files(revision).map_err(|e| failed(&e))?;
        let definition = Definition::parse(&self.name.0, files).map_err(|found| {
            let first = found.first().map(ToString::to_string).unwrap_or_default();
            failed(&first)
        })?;
        let at = self
            .home
            .write(number, &definition.files, definition.visibility.unwrap_or_default())
            .map_err(|e| failed(&e))?;
        Ok(Program { revision: number, definition: Arc::new(definition), files: at })
    }
}

impl ActiveKeeper {
    /// Whether something runs that an outdated revision has started. A secondary uses the newest one when it takes over.
    pub(super) fn is_restart_pending(&self) -> bool {
        let has_scripts = |program: &Program| {
            let has = |script: Script| program.definition.script(script.name()).is_some();
            program.definition.wrapper.is_some() || has(Script::StartBoth) || has(Script::StartSecond)
        };
        self.currency != Currency::Current
            && self.life.state().place == Place::Up
            && (self.life.place() != Place::Second || has_scripts(&self.running) || has_scripts(&self.newest))
    }

    /// Writes the files of the running revision again if one has been deleted. Changed files are left alone, because the
    /// application may have written them.
    pub(super) fn restore_files(&self) {
        let (home, Program { revision, definition, files }) = (&self.keeper.home, &self.running);
        if definition.files.0.keys().all(|path| files.join(path).exists()) {
            return;
        }
        let visibility = definition.visibility.unwrap_or_default();
        if let Err(why) = home.make().and_then(|()| home.write(*revision, &definition.files, visibility)) {
            self.keeper.note(EventCode::ModuleUnusable, self.keeper.unusable(*revision, &why));
        }
    }

    /// Adds to a failure that the disk cannot be written, because the application log is then empty.
    pub(super) fn with_disk_error(&self, why: Fact) -> Fact {
        let Some(error) = self.keeper.home.write_error() else { return why };
        let path = self.keeper.home.var();
        Fact::sequence([
            why,
            fact!("var_unwritable", "{path} cannot be written: {error}", path = path.display(), error),
        ])
    }

    /// Removes the unused revisions of a private module from the disk, because they may be public and have the same passwords.
    pub(super) fn prune_if_private(&self) {
        if self.newest.definition.visibility == Some(Visibility::Private) {
            self.keeper.home.prune_revisions(&[self.running.revision, self.newest.revision]);
        }
    }
}
