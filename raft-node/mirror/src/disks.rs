//! The real storage: combines the volume, the engine, the mounts and the directories.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;

use farm_core::fact;
use farm_core::mirror::{Content, VolumeId};
use farm_files::PUBLIC_DIRECTORY;
use farm_module::EngineKind;
use nix::errno::Errno;
use tokio::sync::Notify;

use crate::copy::copy_trees;
use crate::drbd::Drbd;
use crate::error::{At, Result, failed};
use crate::loop_device::LoopDevice;
use crate::md::Md;
use crate::mounts::{self, MountTable};
use crate::retry::retry;
use crate::volume::{Volume, free_bytes, remove_tree, set_fallback_aside};
use crate::{
    Disk, Engine, EngineConfig, EngineStatus, Link, LinkState, LocalCopy, Plan, Scratch, Storage, Survey,
    content, directories, preflight, tunnel,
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

    fn content(&self, plan: &Plan, in_volume: bool) -> Result<Vec<Content>> {
        if in_volume {
            Ok(vec![content::of_image(&Volume::image_in(&plan.home))?])
        } else {
            content::of_directories(plan)
        }
    }

    fn restore_directories(&self, plan: &Plan) -> Result<()> {
        tunnel::remove(plan.slot)?;
        directories::release(plan, |directory| &directory.original)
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
        Ok(Arc::new(if copy.close_if_misaligned()? { open()? } else { copy }))
    }
}

struct DiskCopy {
    plan: Plan,
    volume: Volume,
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
        let Plan { module, slot, position, size, .. } = plan.clone();
        let (image, directory) = (volume.image(), volume.directory.clone());
        let engine =
            engine(EngineConfig { module, slot, position, backing, image, size, directory, changed })?;
        Ok(Self { plan: plan.clone(), volume, backing: device, engine, root })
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
        let directories = directories::seal(&self.plan)?;
        let clear = || directories.iter().try_for_each(|directory| remove_tree(&directory.outgoing));
        clear()?;
        let trees: Vec<_> = directories.iter().map(|d| (d.within(&self.root), d.outgoing.clone())).collect();
        let copy = || preflight::ensure_copies_fit(&trees).and_then(|()| copy_trees(&trees));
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

    fn prepare_link(&self, link: &Link) -> Result<()> {
        tunnel::prepare(self.plan.slot, link)
    }

    fn is_encrypted(&self) -> bool {
        tunnel::exists(self.plan.slot)
    }

    fn has_files(&self) -> Result<bool> {
        directories::have_files(&self.plan)
    }

    fn seal(&self) -> Result<()> {
        directories::seal(&self.plan).map(drop)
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
        let directories = directories::seal(&self.plan)?;
        self.stop()?;
        mounts::format(&self.backing.path(), self.volume.size)?;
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
        let directories = directories::seal(&self.plan)?;
        if MountTable::read()?.device_at(&self.root).is_none() {
            let mount =
                if self.engine.needs_flushes() { mounts::mount } else { mounts::mount_without_flushes };
            mount(&self.engine.device(), &self.root)?;
        }
        // After the mount above, because from then on no scratch directory is opened.
        Scratch::of(&self.plan.home).close()?;
        let table = MountTable::read()?;
        let mut missing =
            directories.iter().filter(|d| table.device_at(&d.path) != table.device_at(&self.root));
        missing.try_for_each(|directory| mounts::bind(&directory.within(&self.root), &directory.path))
    }

    fn is_mounted(&self) -> Result<bool> {
        let table = MountTable::read()?;
        let volume = table.device_at(&self.root);
        Ok(volume.is_some() && self.plan.directories.iter().all(|path| table.device_at(path) == volume))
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
                module = self.plan.module,
                "keeping no copy during the resynchronization: {}",
                problem.fact
            );
        }
    }

    fn drop_fallback(&self) {
        if let Err(problem) = self.volume.drop_fallback() {
            tracing::warn!(module = self.plan.module, "{}", problem.fact);
        }
    }

    fn set_fallback_aside(&self) -> Result<()> {
        set_fallback_aside(&self.volume.directory)
    }

    fn close_if_replaced(&self) -> Result<bool> {
        // The loop device still has the old file, so what is written to it would be gone after a reboot.
        let replaced = self.volume.is_replaced() && self.engine.state()?.disk == Disk::Detached;
        if replaced {
            self.backing.detach()?;
        }
        Ok(replaced)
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
            tunnel::remove(self.plan.slot)?;
            self.stage_outgoing()?;
            directories::release(&self.plan, |directory| &directory.outgoing)?;
        } else {
            Disks.restore_directories(&self.plan)?;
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
