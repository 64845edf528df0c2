//! The volume: a preallocated image, and its identity.
//!
//! `HOME/volume` has the image, its id, its size, the mark "ahead" and the engine's files. The volume exists if the image does, so the
//! image is created last and deleted first.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use farm_core::mirror::VolumeId;
use farm_core::{Problem, fact};
use farm_files::{PRIVATE, PRIVATE_DIRECTORY, quoted};
use rustix::fs::{FallocateFlags, fallocate, ioctl_ficlone, statvfs};
use serde::{Deserialize, Serialize};

use crate::copy::walk;
use crate::error::{At, Result, failed};
use crate::lock;
use crate::users::FileId;

pub(crate) const MIB: u64 = 1 << 20;

/// Space that must stay free, because the replicated log is usually on the same disk.
const RESERVE: u64 = 64 * MIB;

const CURRENT: &str = "volume";
const AHEAD: &str = "ahead";
const SIZE: &str = "size.json";
const KEPT: &str = "kept-";
const IMAGE: &str = "data.img";
const FALLBACK: &str = "before-resync.img";
const UNFINISHED: &str = "unfinished.img";

/// The contents of `size.json`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Size {
    /// The room for the file system. The engine's metadata follows it.
    pub bytes: u64,
    /// Set before the image is extended, until the metadata is at its new end. The engine would not find it there, and
    /// take the volume for empty.
    pub growing_to: Option<u64>,
}

impl Size {
    pub const fn of(bytes: u64) -> Self {
        Self { bytes, growing_to: None }
    }

    fn load(directory: &Path) -> Result<Option<Self>> {
        let path = directory.join(SIZE);
        match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => serde_json::from_slice(&read.at(&path)?).map(Some).at(&path),
        }
    }

    fn save(self, directory: &Path) -> io::Result<()> {
        farm_files::replace(&directory.join(SIZE), &serde_json::to_vec(&self)?)
    }
}

pub(crate) struct Volume {
    pub id: VolumeId,
    pub directory: PathBuf,
    /// As it is on disk.
    size: Mutex<Size>,
    /// The content of the file, which a failed disk would not return.
    ahead: AtomicBool,
    /// The image that was opened.
    file: FileId,
}

impl Volume {
    /// Opens the volume in `home`, or creates it with `size`.
    pub fn open(home: &Path, size: u64) -> Result<Self> {
        farm_files::ensure_directory(home, PRIVATE_DIRECTORY).at(home)?;
        let directory = home.canonicalize().at(home)?.join(CURRENT);
        let (image, id_file) = (directory.join(IMAGE), directory.join("id"));
        if !image.try_exists().at(&image)? {
            set_fallback_aside(&directory)?;
            set_rest_aside(&directory)?;
            ensure_space(home, size)?;
            create(&directory, size).at(&image)?;
        }
        // The engine would not find its metadata at the end of another size, and take the volume for empty.
        let metadata = image.metadata().at(&image)?;
        let stored = Size::load(&directory)?;
        let size = stored.unwrap_or(Size::of(size));
        let lengths = image_size(size.bytes)..=image_size(size.growing_to.unwrap_or(size.bytes));
        if !lengths.contains(&metadata.len()) {
            let (path, size) = (image.display(), size.bytes / MIB);
            return Err(failed(fact!(
                "volume_wrong_size",
                "{path} is not a volume of {size} MiB",
                path,
                size
            )));
        }
        // Earlier releases did not store the size. A full disk must not keep their volumes from opening.
        if stored.is_none()
            && let Err(error) = size.save(&directory)
        {
            tracing::warn!(%error, image = %image.display(), "cannot store the size of the volume");
        }
        let id = u64::from_str_radix(fs::read_to_string(&id_file).at(&id_file)?.trim(), 16);
        let ahead = fs::read(directory.join(AHEAD)).at(directory.join(AHEAD))? != b"0\n";
        Ok(Self {
            id: VolumeId(id.map_err(io::Error::other).at(&id_file)?),
            directory,
            size: Mutex::new(size),
            ahead: ahead.into(),
            file: (&metadata).into(),
        })
    }

    pub fn exists(home: &Path) -> bool {
        Self::image_in(home).exists()
    }

    pub fn image_in(home: &Path) -> PathBuf {
        home.join(CURRENT).join(IMAGE)
    }

    pub fn image(&self) -> PathBuf {
        self.directory.join(IMAGE)
    }

    pub fn size(&self) -> Size {
        *lock(&self.size)
    }

    pub fn set_size(&self, size: Size) -> Result<()> {
        size.save(&self.directory).at(self.directory.join(SIZE))?;
        *lock(&self.size) = size;
        Ok(())
    }

    /// Whether the image has the length for a volume of `size`.
    pub fn has_length_for(&self, size: u64) -> Result<bool> {
        Ok(self.image().metadata().at(self.image())?.len() == image_size(size))
    }

    /// Begins a growth: records it, and reserves the space at the end of the image.
    pub fn extend(&self, size: u64) -> Result<()> {
        let (old, path) = (self.size().bytes, self.image());
        self.set_size(Size { bytes: old, growing_to: Some(size) })?;
        let image = farm_files::open(&path, File::options().write(true)).at(&path)?;
        let (start, end) = (image_size(old), image_size(size));
        let allocated = fallocate(&image, FallocateFlags::empty(), start, end - start).at(&path);
        // A failed allocation keeps what it got, which may be the rest of the disk.
        if allocated.is_err() && !self.has_length_for(size)? {
            self.truncate()?;
        }
        allocated.and_then(|()| image.sync_all().at(&path))
    }

    /// Gives the image the length from before the growth. The engine must not have moved its metadata.
    pub fn truncate(&self) -> Result<()> {
        let (length, path) = (image_size(self.size().bytes), self.image());
        let image = farm_files::open(&path, File::options().write(true)).at(&path)?;
        image.set_len(length).and_then(|()| image.sync_all()).at(&path)
    }

    pub fn is_replaced(&self) -> bool {
        match self.image().metadata() {
            Ok(image) => FileId::from(&image) != self.file,
            Err(error) => error.kind() == ErrorKind::NotFound,
        }
    }

    pub fn is_ahead(&self) -> bool {
        self.ahead.load(Ordering::SeqCst)
    }

    /// Overwrites one byte in place, because a failover must not need free space.
    pub fn mark_ahead(&self, ahead: bool) -> Result<()> {
        let path = self.directory.join(AHEAD);
        let file = farm_files::open(&path, File::options().write(true)).at(&path)?;
        file.write_all_at(if ahead { b"1" } else { b"0" }, 0).and_then(|()| file.sync_data()).at(&path)?;
        self.ahead.store(ahead, Ordering::SeqCst);
        Ok(())
    }

    /// Renames the volume, and returns the new path of its image.
    pub fn set_aside(&self) -> Result<PathBuf> {
        let kept = self.directory.with_file_name(format!("{KEPT}{:016x}", self.id.0));
        if !kept.exists() {
            rename(&self.directory, &kept).at(&kept)?;
        }
        Ok(kept.join(IMAGE))
    }

    /// The images that were set aside.
    pub fn kept(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.directory.with_file_name("")).into_iter().flatten().flatten();
        let kept = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(KEPT));
        let mut images: Vec<_> =
            kept.map(|entry| entry.path().join(IMAGE)).filter(|image| image.exists()).collect();
        images.sort();
        images
    }

    pub fn delete(&self) -> Result<()> {
        farm_files::remove(&self.image()).at(self.image())?;
        remove_tree(&self.directory)
    }

    /// Makes a reflink of the image. It needs room for a whole volume, because each shared block is copied when it changes.
    pub fn keep_fallback(&self) -> Result<()> {
        ensure_space(&self.directory, self.size().bytes)?;
        build(&self.directory, FALLBACK, |copy| Ok(ioctl_ficlone(copy, File::open(self.image())?)?))
            .at(self.image())
    }

    pub fn fallback(&self) -> Option<PathBuf> {
        Some(self.directory.join(FALLBACK)).filter(|path| path.exists())
    }

    pub fn drop_fallback(&self) -> Result<()> {
        self.fallback().map_or(Ok(()), |path| farm_files::remove(&path).at(&path))
    }
}

/// Makes the fallback of the volume in `directory` a kept copy, because it may be the last consistent one.
pub(crate) fn set_fallback_aside(directory: &Path) -> Result<()> {
    let fallback = directory.join(FALLBACK);
    let Ok(file) = fallback.metadata() else { return Ok(()) };
    let kept = directory.with_file_name(format!("{KEPT}before-resync-{}", file.ino()));
    farm_files::create_directories(&kept, PRIVATE_DIRECTORY)
        .and_then(|()| rename(&fallback, &kept.join(IMAGE)))
        .at(&kept)
}

/// Deletes what is left of a volume without an image. It is renamed instead if it has a file as large as an image, because an
/// operator may have given the image another name.
fn set_rest_aside(directory: &Path) -> Result<()> {
    let Ok(rest) = directory.metadata() else { return Ok(()) };
    let kept = directory.with_file_name(format!("{KEPT}rest-{}", rest.ino()));
    farm_files::remove(&directory.join(UNFINISHED)).at(directory)?;
    let mut has_image = false;
    walk(directory, |_, file| {
        has_image |= file.len() >= MIB;
        Ok(())
    })?;
    if has_image { rename(directory, &kept).at(&kept) } else { remove_tree(directory) }
}

/// Adds room for the engine's metadata: twice the bitmap of DRBD, which has a bit for 4 KiB, and a fixed part.
pub(crate) fn image_size(size: u64) -> u64 {
    size.saturating_add((4 * MIB + size / 16384).next_multiple_of(MIB))
}

/// Checks that a volume of `size` fits in `home`, which need not exist yet.
pub(crate) fn ensure_space(home: &Path, size: u64) -> Result<()> {
    ensure_free(home, image_size(size))
}

/// Checks that the volume in `home` can be created with `size`, or grow to it.
pub(crate) fn ensure_room(home: &Path, size: u64) -> Result<()> {
    let length = home.join(CURRENT).join(IMAGE).metadata().map_or(0, |image| image.len());
    match image_size(size).saturating_sub(length) {
        0 => Ok(()),
        missing => ensure_free(home, missing),
    }
}

/// Checks that `bytes` fit at `path`, which need not exist yet.
pub(crate) fn ensure_free(path: &Path, bytes: u64) -> Result<()> {
    let path = path.ancestors().find(|path| path.exists()).unwrap_or(path);
    let (free, needed) = (free_bytes(path)? / MIB, bytes.saturating_add(RESERVE) / MIB);
    if free >= needed {
        return Ok(());
    }
    let fact = fact!(
        "volume_no_space",
        "the mirror needs {needed} MiB in {path}, but only {free} MiB are free",
        needed,
        path = path.display(),
        free
    );
    Err(Problem::new("mirror_no_space", fact, format!("df -h {}", quoted(path))))
}

pub(crate) fn free_bytes(path: &Path) -> Result<u64> {
    statvfs(path).map(|disk| disk.f_bavail * disk.f_frsize).at(path)
}

fn create(directory: &Path, size: u64) -> io::Result<()> {
    farm_files::create_directory(directory, PRIVATE_DIRECTORY)?;
    let id = u64::from_le_bytes(farm_host::random()?);
    farm_files::replace(&directory.join("id"), format!("{id:016x}\n").as_bytes())?;
    farm_files::replace(&directory.join(AHEAD), b"0\n")?;
    Size::of(size).save(directory)?;
    build(directory, IMAGE, |image| Ok(fallocate(image, FallocateFlags::empty(), 0, image_size(size))?))?;
    sync_parent(directory)
}

/// Creates the file `name` completely or not at all.
fn build(directory: &Path, name: &str, fill: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    let unfinished = directory.join(UNFINISHED);
    let file = farm_files::recreate(&unfinished, PRIVATE)?;
    if let Err(error) = fill(&file).and_then(|()| file.sync_all()) {
        // A failed allocation keeps what it got, which may be the rest of the disk.
        return fs::remove_file(&unfinished).and(Err(error));
    }
    rename(&unfinished, &directory.join(name))
}

/// Renames durably.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

/// Removes a directory with its content, if it exists.
pub(crate) fn remove_tree(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.at(path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_of_the_first_version_opens() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join("volume");
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("id"), "00c0ffee00c0ffee\n").unwrap();
        fs::write(directory.join("ahead"), "1\n").unwrap();
        File::create(directory.join("data.img")).unwrap().set_len(69 * MIB).unwrap();
        let volume = Volume::open(home.path(), 64 * MIB).unwrap();
        assert_eq!((volume.id, volume.is_ahead()), (VolumeId(0x00c0_ffee_00c0_ffee), true));
    }

    #[test]
    fn a_size_of_the_first_version_opens() {
        let stored: Size = serde_json::from_str(r#"{"bytes":1,"growing_to":2}"#).unwrap();
        assert_eq!(stored, Size { bytes: 1, growing_to: Some(2) });
    }

    #[test]
    fn an_image_has_its_stored_size_unless_it_is_growing() {
        let home = tempfile::tempdir().unwrap();
        let volume = Volume::open(home.path(), MIB).unwrap();
        let reopened = || Volume::open(home.path(), 9 * MIB).map(|volume| volume.size());
        assert_eq!(reopened(), Ok(Size::of(MIB)));
        volume.extend(9 * MIB).unwrap();
        assert_eq!(reopened(), Ok(Size { bytes: MIB, growing_to: Some(9 * MIB) }));
        volume.set_size(Size::of(MIB)).unwrap();
        assert_eq!(reopened().unwrap_err().observed().code, "volume_wrong_size");
    }

    #[test]
    fn a_renamed_image_is_kept() {
        let home = tempfile::tempdir().unwrap();
        let old = Volume::open(home.path(), MIB).unwrap();
        fs::rename(old.image(), old.directory.join("data.img.bad")).unwrap();
        assert_ne!(Volume::open(home.path(), MIB).unwrap().id, old.id);
        let mut directories = fs::read_dir(home.path()).unwrap().map(|entry| entry.unwrap().path());
        assert!(directories.any(|directory| directory.join("data.img.bad").exists()));
    }
}
