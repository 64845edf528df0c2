//! The system disk of a guest, served to QEMU over NBD. Unlike a file, it has a write cache that a power cut empties, and
//! sectors that can fail. Changes stay in memory, so all guests share one image.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context, Result, bail};

const BLOCK: u64 = 4096;

/// The old-style greeting of NBD, which needs no negotiation.
const GREETING: &[u8] = b"NBDMAGIC\x00\x00\x42\x02\x81\x86\x12\x53";
/// `NBD_FLAG_HAS_FLAGS | NBD_FLAG_SEND_FLUSH`.
const FLAGS: u32 = 0b101;
const REPLY_MAGIC: u32 = 0x6744_6698;
const READ: u64 = 0;
const WRITE: u64 = 1;
const FLUSH: u64 = 3;
const EIO: u32 = 5;

/// A handle to the disk.
#[derive(Clone)]
pub struct Disk(Arc<Mutex<Content>>);

struct Content {
    image: File,
    flushed: BTreeMap<u64, Vec<u8>>,
    cached: BTreeMap<u64, Vec<u8>>,
    failing: Vec<Range<u64>>,
    ignores_flushes: bool,
    flush_time: Duration,
}

impl Disk {
    pub(super) fn from_image(path: &Path) -> Result<Self> {
        let image = File::open(path).with_context(|| path.display().to_string())?;
        let (flushed, cached) = (BTreeMap::new(), BTreeMap::new());
        let content = Content {
            image,
            flushed,
            cached,
            failing: Vec::new(),
            ignores_flushes: false,
            flush_time: Duration::ZERO,
        };
        Ok(Self(Arc::new(Mutex::new(content))))
    }

    /// Fails all reads and writes that touch these ranges of bytes, and no others.
    pub fn fail(&self, ranges: Vec<Range<u64>>) {
        self.content().failing = ranges;
    }

    /// Acknowledges flushes without performing them, until the next power cut.
    pub fn ignore_flushes(&self) {
        self.content().ignores_flushes = true;
    }

    /// Makes each flush take this long, until the next power cut. A cut during that time discards what was to be flushed.
    pub fn delay_flushes(&self, time: Duration) {
        self.content().flush_time = time;
    }

    pub(super) fn lose_power(&self) {
        let mut content = self.content();
        content.cached.clear();
        (content.ignores_flushes, content.flush_time) = (false, Duration::ZERO);
    }

    /// Serves QEMU until it exits, which ends this with an error.
    pub(super) fn serve(&self, mut qemu: UnixStream) -> Result<()> {
        let size = self.content().image.metadata()?.len();
        qemu.write_all(&[GREETING, &size.to_be_bytes(), &FLAGS.to_be_bytes(), &[0; 124]].concat())?;
        loop {
            let mut request = [0; 28];
            qemu.read_exact(&mut request)?;
            let field = |at: Range<usize>| request[at].iter().fold(0, |n, byte| n << 8 | u64::from(*byte));
            let (command, offset, length) = (field(6..8), field(16..24), field(24..28));
            let mut data = vec![0; usize::try_from(length)?];
            if command == WRITE {
                qemu.read_exact(&mut data)?;
            }
            if command == FLUSH {
                let time = self.content().flush_time;
                std::thread::sleep(time);
            }
            let error = self.content().execute(command, offset, &mut data)?;
            let payload = if command == READ && error == 0 { data.as_slice() } else { &[] };
            qemu.write_all(
                &[&REPLY_MAGIC.to_be_bytes(), &error.to_be_bytes(), &request[8..16], payload].concat(),
            )?;
        }
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.0.lock().expect("no thread panics with this lock")
    }
}

impl Content {
    /// Returns the error number for the guest.
    fn execute(&mut self, command: u64, offset: u64, data: &mut [u8]) -> Result<u32> {
        let end = offset + data.len() as u64;
        match command {
            FLUSH if self.ignores_flushes => {}
            FLUSH => self.flushed.extend(std::mem::take(&mut self.cached)),
            READ | WRITE if self.failing.iter().any(|bad| bad.start < end && offset < bad.end) => {
                return Ok(EIO);
            }
            READ | WRITE => self.transfer(command, offset, data)?,
            _ => bail!("NBD command {command} was not offered"),
        }
        Ok(0)
    }

    fn transfer(&mut self, command: u64, mut offset: u64, mut data: &mut [u8]) -> Result<()> {
        while !data.is_empty() {
            let (number, start) = (offset / BLOCK, usize::try_from(offset % BLOCK)?);
            let mut block = self.block(number)?;
            let length = data.len().min(block.len() - start);
            let (part, rest) = data.split_at_mut(length);
            if command == READ {
                part.copy_from_slice(&block[start..start + length]);
            } else {
                block[start..start + length].copy_from_slice(part);
                self.cached.insert(number, block);
            }
            (offset, data) = (offset + length as u64, rest);
        }
        Ok(())
    }

    fn block(&self, number: u64) -> Result<Vec<u8>> {
        if let Some(changed) = self.cached.get(&number).or_else(|| self.flushed.get(&number)) {
            return Ok(changed.clone());
        }
        let mut block = vec![0; usize::try_from(BLOCK)?];
        self.image.read_exact_at(&mut block, number * BLOCK)?;
        Ok(block)
    }
}
