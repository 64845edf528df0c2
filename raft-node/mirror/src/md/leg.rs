//! The volume of this server. All I/O is direct, because md bypasses the page cache too.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use super::bitmap::{self, Bitmap};
use super::ledger::{Generation, Ledger};
use super::superblock::{BITMAP_HEADER, BLOCK, Layout, Role};
use crate::Disk;
use crate::lock;

/// Memory that is aligned for direct I/O.
#[derive(Default)]
pub(super) struct Buffer(Vec<u8>);

impl Buffer {
    pub fn get(&mut self, length: usize) -> &mut [u8] {
        self.0.resize(self.0.len().max(length + BLOCK), 0);
        let start = self.0.as_ptr().align_offset(BLOCK);
        &mut self.0[start..][..length]
    }
}

pub(super) struct Leg {
    pub layout: Layout,
    file: File,
    /// As it is on disk. It is stored in the volume, so that a full system disk cannot prevent a failover.
    ledger: Mutex<Ledger>,
    /// Held during a change of the ledger, whose readers must not wait for the disk.
    updating: Mutex<()>,
    failed: AtomicBool,
}

impl Leg {
    pub fn open(path: &Path, size: u64) -> io::Result<Self> {
        Self::new(File::options().read(true).write(true).custom_flags(nix::libc::O_DIRECT).open(path)?, size)
    }

    pub fn new(mut file: File, size: u64) -> io::Result<Self> {
        let layout = Layout { data: size, device: file.seek(SeekFrom::End(0))? };
        let mut buffer = Buffer::default();
        let block = buffer.get(BLOCK);
        file.read_exact_at(block, layout.ledger())?;
        let ledger = Mutex::new(Ledger::decode(block)?);
        Ok(Self { layout, file, ledger, updating: Mutex::default(), failed: AtomicBool::new(false) })
    }

    pub fn disk(&self) -> Disk {
        if self.has_failed() { Disk::Failed } else { self.ledger().disk() }
    }

    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::SeqCst)
    }

    pub fn fail(&self) {
        self.failed.store(true, Ordering::SeqCst);
    }

    pub fn read(&self, offset: u64, data: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(data, offset).inspect_err(|_| self.fail())
    }

    pub fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file.write_all_at(data, offset).inspect_err(|_| self.fail())
    }

    /// Fails after any earlier error, because the disk may have dropped data then.
    pub fn flush(&self) -> io::Result<()> {
        self.file.sync_data().inspect_err(|_| self.fail())?;
        if self.has_failed() { Err(nix::Error::EIO.into()) } else { Ok(()) }
    }

    pub fn ledger(&self) -> Ledger {
        lock(&self.ledger).clone()
    }

    /// Changes the ledger durably, and returns it.
    pub fn update(&self, change: impl FnOnce(&mut Ledger)) -> io::Result<Ledger> {
        let _updating = lock(&self.updating);
        let mut ledger = self.ledger();
        change(&mut ledger);
        self.patch(self.layout.ledger(), 0, &ledger.encode()?)?;
        lock(&self.ledger).clone_from(&ledger);
        Ok(ledger)
    }

    pub fn begin_generation(&self) -> io::Result<Ledger> {
        let generation = Generation(u64::from_ne_bytes(farm_host::random()?));
        self.update(|ledger| ledger.begin(generation))
    }

    /// Prepares the leg for joining an array.
    pub fn format(&self, role: Role) -> io::Result<()> {
        self.patch(self.layout.bitmap(), 0, &self.layout.encode_bitmap_header()?)?;
        self.patch(self.layout.superblock(), 0, &self.layout.encode_superblock(role)?)
    }

    pub fn bitmap(&self) -> io::Result<Bitmap> {
        let mut buffer = Buffer::default();
        let blocks = buffer.get(bitmap::BYTES + BLOCK);
        self.read(self.layout.bitmap(), blocks)?;
        Ok(Bitmap::decode(&blocks[BITMAP_HEADER..], self.layout.data))
    }

    pub fn mark_everything(&self) -> io::Result<()> {
        self.patch(self.layout.bitmap(), BITMAP_HEADER, &[0xff; bitmap::BYTES])
    }

    /// Copies the ledger and the bitmap to their places in a volume of `size` bytes. The old ones stay valid.
    pub fn copy_metadata(&self, size: u64) -> io::Result<()> {
        let grown = Layout { data: size, ..self.layout };
        let bits = self.bitmap()?.encode_grown(self.layout.data, size);
        self.patch(grown.bitmap(), BITMAP_HEADER, &bits)?;
        self.patch(grown.ledger(), 0, &self.ledger().encode()?)
    }

    /// Writes `bytes` durably, `skip` bytes after the start of the block at `offset`.
    fn patch(&self, offset: u64, skip: usize, bytes: &[u8]) -> io::Result<()> {
        let mut buffer = Buffer::default();
        let blocks = buffer.get((skip + bytes.len()).next_multiple_of(BLOCK));
        self.read(offset, blocks)?;
        blocks[skip..][..bytes.len()].copy_from_slice(bytes);
        self.write(offset, blocks)?;
        self.flush()
    }
}
