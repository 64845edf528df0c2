//! The real storage: combines the volume, the engine, the mounts and the directories.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use farm_core::fact;
use farm_core::mirror::{Measured, VolumeId};
use farm_files::{PRIVATE_DIRECTORY, PUBLIC_DIRECTORY};
use farm_module::EngineKind;
use nix::errno::Errno;
use tokio::sync::Notify;

use crate::copy::copy_trees;
use crate::directories::Directory;
use crate::drbd::Drbd;
use crate::error::{At, Result, failed};
use crate::loop_device::LoopDevice;
use crate::md::Md;
use crate::mounts::{self, MountTable};
use crate::retry::retry;
use crate::volume::{Size, Volume, ensure_room, free_bytes, remove_tree, rename, set_fallback_aside};
use crate::{
    Disk, Engine, EngineConfig, EngineStatus, Link, LinkState, LocalCopy, Plan, Scratch, Storage, Survey,
    content, directories, file_system, lock, preflight, tunnel,
};

/// The storage of this machine.
#[derive(Clone, Copy, Debug)]
pub struct Disks;

impl Storage for Disks {
    fn preflight(&self, plan: &Plan, units: &[String]) -> Survey {
        let mut survey = preflight::survey(plan);
        survey.problems.extend(preflight::check_engine(plan.engine).err());
        survey.problems.extend(units.iter().filter_map(|unit| preflight::check_unit(unit).err()));
        survey
    }

    fn check_encryption(&self) -> Result<()> {
        tunnel::check_encryption()
    }

    fn has_volume(&self, plan: &Plan) -> bool {
        Volume::exists(&plan.home)
    }

    fn content(&self, plan: &Plan, in_volume: bool) -> Result<Measured> {
        let parts = if in_volume {
            vec![content::of_image(&Volume::image_in(&plan.home))?]
        } else {
            content::of_directories(plan)?
        };
        Ok(Measured { parts, is_restored: !in_volume && directories::were_restored(plan) })
    }

    fn restore_directories(&self, plan: &Plan) -> Result<()> {
        tunnel::remove(plan.slot)?;
        directories::restore(plan)
    }

    fn open(&self, plan: &Plan, changed: Arc<Notify>) -> Result<Arc<dyn LocalCopy>> {
        preflight::check_engine(plan.engine)?;
        let open = || {
            DiskCopy::open(plan, Arc::clone(&changed), |config| match plan.engine {
                EngineKind::Drbd => Ok(Box::new(Drbd::open(config)?)),
                EngineKind::Md => Ok(Box::new(Md::open(config)?)),
            })
        };
        let copy = open()?;
        let copy = if copy.close_if_growth_was_interrupted()? { open()? } else { copy };
        Ok(Arc::new(if copy.close_if_misaligned()? { open()? } else { copy }))
    }
}

struct DiskCopy {
    plan: Mutex<Plan>,
    volume: Volume,
    /// The size that the engine was opened with.
    opened_size: u64,
    backing: LoopDevice,
    engine: Box<dyn Engine>,
    /// Where the whole file system is mounted.
    root: PathBuf,
}

impl DiskCopy {
    fn open(
        plan: &Plan,
        changed: Arc<Notify>,
        engine: impl FnOnce(EngineConfig) -> Result<Box<dyn Engine>>,
    ) -> Result<Self> {
        let volume = Volume::open(&plan.home, plan.size)?;
        let device = LoopDevice::attach(&volume.image())?;
        let backing = device.path();
        let root = volume.directory.with_file_name("mount");
        // A daemon that was killed while it moved data has left the loop device mounted, and no engine could open it.
        if MountTable::read()?.device_at(&root) == Some(backing.metadata().at(&backing)?.rdev()) {
            mounts::unmount_all(&root)?;
        }
        let (Plan { module, slot, position, .. }, size) = (plan.clone(), volume.size().bytes);
        let (image, directory) = (volume.image(), volume.directory.clone());
        let engine =
            engine(EngineConfig { module, slot, position, backing, image, size, directory, changed })?;
        Ok(Self { plan: Mutex::new(plan.clone()), volume, opened_size: size, backing: device, engine, root })
    }

    fn plan(&self) -> Plan {
        lock(&self.plan).clone()
    }

    /// Completes an interrupted growth or takes it back, before the engine looks for its metadata.
    fn close_if_growth_was_interrupted(&self) -> Result<bool> {
        let Size { bytes, growing_to: Some(new) } = self.volume.size() else { return Ok(false) };
        if self.engine.state()?.disk != Disk::Detached {
            return Ok(false);
        }
        self.backing.set_capacity()?;
        let has_grown = self.volume.has_length_for(new)? && self.engine.has_grown()?;
        if !has_grown {
            self.volume.truncate()?;
            self.backing.set_capacity()?;
        }
        self.volume.set_size(Size::of(if has_grown { new } else { bytes })).map(|()| true)
    }

    fn is_root_mounted(&self) -> Result<bool> {
        Ok(MountTable::read()?.device_at(&self.root).is_some())
    }

    /// Copies this server's files of an added directory into the mounted volume. They appear there completely or not at all.
    fn move_in_added(&self, directory: &Directory) -> Result<()> {
        let (target, unfinished) = (directory.within(&self.root), self.root.join(".farm-unfinished"));
        if target.try_exists().at(&target)? {
            return Ok(());
        }
        let original = &directory.original;
        farm_files::create_directories(original, PUBLIC_DIRECTORY).at(original)?;
        remove_tree(&unfinished)?;
        preflight::ensure_fits_in_volume(original, &self.root)?;
        copy_trees(&[(original.clone(), unfinished.clone())])?;
        farm_files::create_directories(target.parent().unwrap_or(&self.root), PRIVATE_DIRECTORY)
            .and_then(|()| rename(&unfinished, &target))
            .at(&target)
    }

    /// On a disk with 4 KiB sectors, an earlier release has created a loop device that works for a secondary, but cannot be
    /// mounted. A blank volume does not show that, so an idle device is replaced on suspicion.
    fn close_if_misaligned(&self) -> Result<bool> {
        let is_misaligned = self.backing.is_inherited_with_cache()
            && MountTable::read()?.device_at(&self.root).is_none()
            && (self.engine.state()?.disk == Disk::Detached || self.backing.rejects_sectors());
        if !is_misaligned {
            return Ok(false);
        }
        self.engine.detach()?;
        self.backing.detach()?;
        // The kernel keeps the device while udev reads from it.
        let image = self.volume.image();
        retry(|| LoopDevice::find(&image)?.map_or(Ok(()), |_| Err(Errno::EBUSY).at(self.backing.path())))?;
        Ok(true)
    }

    fn attached_disk(&self) -> Result<Disk> {
        self.engine.attach()?;
        Ok(self.engine.state()?.disk)
    }

    fn stop(&self) -> Result<()> {
        self.unmount()?;
        self.engine.detach()
    }

    /// Runs `job` while the volume is mounted without its engine.
    fn offline(&self, job: impl FnOnce() -> Result<()>) -> Result<()> {
        mounts::mount(&self.backing.path(), &self.root)?;
        job().and(self.unmount())
    }

    /// Copies the content of the volume next to each directory. A marker says that all copies are complete.
    fn stage_outgoing(&self) -> Result<()> {
        if self.is_staged() {
            return Ok(());
        }
        let directories = directories::seal(&self.plan())?;
        let clear = || directories.iter().try_for_each(|directory| remove_tree(&directory.outgoing));
        clear()?;
        let copy = || {
            // A directory that was added since the last mount is not in the volume.
            let source = |d: &Directory| {
                let inside = d.within(&self.root);
                if matches!(inside.try_exists(), Ok(false)) { d.original.clone() } else { inside }
            };
            let trees: Vec<_> = directories.iter().map(|d| (source(d), d.outgoing.clone())).collect();
            preflight::ensure_copies_fit(&trees).and_then(|()| copy_trees(&trees))
        };
        // A partial copy may have filled the disk.
        self.offline(copy).or_else(|problem| clear().and(Err(problem)))?;
        farm_files::replace(&self.staged_marker(), &[]).at(self.staged_marker())
    }

    fn staged_marker(&self) -> PathBuf {
        self.volume.directory.join("moved-out")
    }

    fn is_staged(&self) -> bool {
        self.staged_marker().exists()
    }
}

impl LocalCopy for DiskCopy {
    fn id(&self) -> VolumeId {
        self.volume.id
    }

    fn engine(&self) -> &dyn Engine {
        &*self.engine
    }

    fn is_ahead(&self) -> bool {
        self.volume.is_ahead()
    }

    fn mark_ahead(&self, ahead: bool) -> Result<()> {
        self.volume.mark_ahead(ahead)
    }

    fn free_bytes(&self) -> Option<u64> {
        free_bytes(&self.root).ok()
    }

    fn is_full(&self) -> bool {
        file_system::is_full(&self.root, self.size())
    }

    fn size(&self) -> u64 {
        self.volume.size().bytes
    }

    fn set_plan(&self, plan: Plan) {
        *lock(&self.plan) = plan;
    }

    fn add_directories(&self) -> Result<()> {
        let plan = self.plan();
        let recorded = directories::recorded(&plan)?;
        // The directories of a mirror that has never run stay as they are.
        if recorded.is_empty() {
            return Ok(());
        }
        if !self.is_root_mounted()? {
            return self.seal();
        }
        // The application must not find a directory empty while its files are being copied.
        for path in directories::unrecorded(&plan, &recorded) {
            if directories::has_entries(path)? {
                return Ok(());
            }
        }
        self.mount()
    }

    fn grow(&self) -> Result<()> {
        let plan = self.plan();
        let size = self.volume.size().growing_to.unwrap_or(plan.size);
        ensure_room(&plan.home, size)?;
        let must_wait = plan.engine == EngineKind::Md && self.engine.state()?.disk != Disk::Detached;
        if must_wait || size <= self.size() {
            return Ok(());
        }
        self.volume.extend(size)?;
        // DRBD waits for the writes in progress, and cannot be resumed meanwhile. This shows that the peer still takes them.
        if self.is_root_mounted()? {
            rustix::fs::syncfs(File::open(&self.root).at(&self.root)?).at(&self.root)?;
        }
        self.backing.set_capacity()?;
        self.engine.grow(size)?;
        self.volume.set_size(Size::of(size))
    }

    fn extend_file_system(&self) -> Result<bool> {
        if !self.is_root_mounted()? {
            return Ok(false);
        }
        let (device, size) = (self.engine.device(), self.size());
        if file_system::extend(&device, &self.root, size, &self.volume.directory)? {
            return Ok(true);
        }
        // DRBD may have agreed on the old size again, when it connected before the peer had grown.
        let status = self.engine.state()?;
        let is_idle = status.connection == LinkState::Synchronized && status.verification.is_none();
        if is_idle && self.volume.size().growing_to.is_none() {
            self.engine.grow(size)?;
        }
        Ok(false)
    }

    fn prepare_link(&self, link: &Link) -> Result<()> {
        tunnel::prepare(self.plan().slot, link)
    }

    fn is_encrypted(&self) -> bool {
        tunnel::exists(self.plan().slot)
    }

    fn has_files(&self) -> Result<bool> {
        directories::have_files(&self.plan())
    }

    fn seal(&self) -> Result<()> {
        directories::seal(&self.plan()).map(drop)
    }

    fn move_in(&self) -> Result<()> {
        match self.attached_disk()? {
            Disk::Empty => {}
            Disk::Complete => return Ok(()),
            Disk::Detached | Disk::Incomplete | Disk::Outdated | Disk::Failed => {
                let path = self.volume.image();
                return Err(failed(fact!(
                    "volume_not_empty",
                    "{path} already has data, which Farm does not overwrite",
                    path = path.display()
                )));
            }
        }
        let directories = directories::seal(&self.plan())?;
        self.stop()?;
        mounts::format(&self.backing.path(), self.size())?;
        // An operator may have deleted the originals, long before forcing a blank volume.
        for original in directories.iter().map(|d| &d.original).filter(|original| !original.exists()) {
            farm_files::create_directory(original, PUBLIC_DIRECTORY).at(original)?;
        }
        let trees: Vec<_> = directories.iter().map(|d| (d.original.clone(), d.within(&self.root))).collect();
        self.offline(|| copy_trees(&trees))?;
        // This promotion commits the move: until then the engine calls the volume empty, and the next call starts again.
        self.engine.attach()?;
        self.engine.promote(true)?;
        self.engine.detach()?;
        self.engine.attach()
    }

    fn mount(&self) -> Result<()> {
        let directories = directories::seal(&self.plan())?;
        if MountTable::read()?.device_at(&self.root).is_none() {
            let mount =
                if self.engine.needs_flushes() { mounts::mount } else { mounts::mount_without_flushes };
            mount(&self.engine.device(), &self.root)?;
        }
        // After the mount above, because from then on no scratch directory is opened.
        Scratch::of(&self.plan().home).close()?;
        let table = MountTable::read()?;
        let mut missing =
            directories.iter().filter(|d| table.device_at(&d.path) != table.device_at(&self.root));
        missing.try_for_each(|directory| {
            self.move_in_added(directory)?;
            mounts::bind(&directory.within(&self.root), &directory.path)
        })
    }

    fn is_mounted(&self) -> Result<bool> {
        let table = MountTable::read()?;
        let volume = table.device_at(&self.root);
        Ok(volume.is_some() && self.plan().directories.iter().all(|path| table.device_at(path) == volume))
    }

    fn unmount(&self) -> Result<()> {
        mounts::unmount_all(&self.root)
    }

    fn keep_fallback(&self) {
        let is_at_rest = self.engine.state().is_ok_and(|state| {
            matches!(state.disk, Disk::Complete | Disk::Outdated)
                && !state.primary
                && state.connection == LinkState::Isolated
        });
        if is_at_rest && let Err(problem) = self.volume.keep_fallback() {
            tracing::debug!(
                module = self.plan().module,
                "keeping no copy during the resynchronization: {}",
                problem.fact
            );
        }
    }

    fn drop_fallback(&self) {
        if let Err(problem) = self.volume.drop_fallback() {
            tracing::warn!(module = self.plan().module, "{}", problem.fact);
        }
    }

    fn set_fallback_aside(&self) -> Result<()> {
        set_fallback_aside(&self.volume.directory)
    }

    fn close_if_replaced(&self) -> Result<bool> {
        // The loop device still has the old file, so what is written to it would be gone after a reboot.
        let replaced = self.volume.is_replaced();
        let is_obsolete = replaced || self.volume.size() != Size::of(self.opened_size);
        let closes = is_obsolete && self.engine.state()?.disk == Disk::Detached;
        if closes && replaced {
            self.backing.detach()?;
        }
        Ok(closes)
    }

    fn kept(&self) -> Vec<PathBuf> {
        let is_interrupted = |status: EngineStatus| {
            status.disk == Disk::Incomplete
                && matches!(status.connection, LinkState::Isolated | LinkState::Waiting)
        };
        let fallback = self.volume.fallback().filter(|_| self.engine.state().is_ok_and(is_interrupted));
        self.volume.kept().into_iter().chain(fallback).collect()
    }

    fn set_aside(&self) -> Result<PathBuf> {
        self.stop()?;
        self.backing.detach()?;
        self.volume.set_aside()
    }

    fn move_out(&self, fresh: bool) -> Result<Option<PathBuf>> {
        let disk = self.attached_disk()?;
        self.stop()?;
        if self.is_staged() || (fresh && disk == Disk::Complete) {
            tunnel::remove(self.plan().slot)?;
            self.stage_outgoing()?;
            directories::release(&self.plan())?;
        } else {
            Disks.restore_directories(&self.plan())?;
            if disk != Disk::Empty {
                return self.set_aside().map(Some);
            }
        }
        self.backing.detach()?;
        self.volume.delete().map(|()| None)
    }
}

#[cfg(test)]
#[path = "disks_test.rs"]
mod tests;
