//! The server side of NBD's transmission phase. It never sends an error, because md would then continue without this leg.
//! It closes the connection instead, which freezes the primary.

use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use super::channel::{DISK_TIMEOUT, read_array};
use super::leg::{Buffer, Leg};
use crate::lock;

pub(super) const REQUEST_MAGIC: u32 = 0x2560_9513;
const REPLY_MAGIC: u32 = 0x6744_6698;
const READ: u16 = 0;
pub(super) const WRITE: u16 = 1;
const DISCONNECT: u16 = 2;
const FLUSH: u16 = 3;
/// The flag of a write that must be durable before its reply.
const FUA: u16 = 1;
/// `NBD_FLAG_HAS_FLAGS`, `NBD_FLAG_SEND_FLUSH` and `NBD_FLAG_SEND_FUA`.
pub(super) const FEATURES: u64 = 1 | 4 | 8;
/// The limit of the kernel's driver.
const LONGEST_REQUEST: usize = 32 << 20;
/// Requests in progress at once, so that writes need not wait behind a flush.
const WORKERS: usize = 4;

struct Command {
    flags: u16,
    kind: u16,
    cookie: [u8; 8],
    offset: u64,
    length: usize,
}

/// One connection.
pub(super) struct Export {
    stream: TcpStream,
    replying: Mutex<()>,
    /// Since when each worker has been waiting for the disk.
    waiting: [Mutex<Option<Instant>>; WORKERS],
}

impl Export {
    pub fn new(stream: TcpStream) -> Self {
        Self { stream, replying: Mutex::default(), waiting: Default::default() }
    }

    /// Returns when the connection has ended and no write is in progress.
    pub fn serve(&self, leg: &Leg) {
        let reader = Mutex::new(Some(BufReader::new(&self.stream)));
        thread::scope(|scope| {
            for waiting in &self.waiting {
                scope.spawn(|| {
                    if let Err(error) = self.work(leg, &reader, waiting) {
                        tracing::warn!(%error, "closing the connection of the primary");
                    }
                    self.close();
                });
            }
        });
    }

    pub fn close(&self) {
        // It fails only if the connection has already ended.
        let _ = self.stream.shutdown(Shutdown::Both);
    }

    pub fn is_stalled(&self) -> bool {
        self.waiting.iter().any(|since| lock(since).is_some_and(|since| since.elapsed() > DISK_TIMEOUT))
    }

    fn work(
        &self,
        leg: &Leg,
        reader: &Mutex<Option<impl Read>>,
        waiting: &Mutex<Option<Instant>>,
    ) -> io::Result<()> {
        let mut buffer = Buffer::default();
        while let Some(command) = next(reader, leg, &mut buffer)? {
            let data = buffer.get(command.length);
            *lock(waiting) = Some(Instant::now());
            let payload = command.execute(leg, data)?;
            *lock(waiting) = None;
            let reply = [&REPLY_MAGIC.to_be_bytes()[..], &[0; 4], &command.cookie, payload].concat();
            let _replying = lock(&self.replying);
            (&self.stream).write_all(&reply)?;
        }
        Ok(())
    }
}

/// Reads a command, and its data into `buffer`. After an error no worker reads on, because it might take data for a command.
fn next(shared: &Mutex<Option<impl Read>>, leg: &Leg, buffer: &mut Buffer) -> io::Result<Option<Command>> {
    let mut shared = lock(shared);
    let Some(mut reader) = shared.take() else { return Ok(None) };
    let command = Command::read(&mut reader, leg.layout.device)?;
    if command.kind == DISCONNECT {
        return Ok(None);
    }
    if command.kind == WRITE {
        let data = buffer.get(command.length);
        reader.read_exact(data)?;
        if leg.layout.drops_local_leg(command.offset, data) {
            tracing::warn!("the disk of the primary has failed");
            return Ok(None);
        }
    }
    *shared = Some(reader);
    Ok(Some(command))
}

impl Command {
    fn read(reader: &mut impl Read, size: u64) -> io::Result<Self> {
        let magic = u32::from_be_bytes(read_array(reader)?);
        let command = Self {
            flags: u16::from_be_bytes(read_array(reader)?),
            kind: u16::from_be_bytes(read_array(reader)?),
            cookie: read_array(reader)?,
            offset: u64::from_be_bytes(read_array(reader)?),
            length: u32::from_be_bytes(read_array(reader)?) as usize,
        };
        let end = command.offset.saturating_add(command.length as u64);
        let valid = magic == REQUEST_MAGIC && command.length <= LONGEST_REQUEST && end <= size;
        if valid { Ok(command) } else { Err(ErrorKind::InvalidData.into()) }
    }

    /// Returns the payload of the reply.
    fn execute<'a>(&self, leg: &Leg, data: &'a mut [u8]) -> io::Result<&'a [u8]> {
        match self.kind {
            READ => return leg.read(self.offset, data).map(|()| &*data),
            WRITE => leg.write(self.offset, data)?,
            FLUSH => {}
            _ => return Err(ErrorKind::Unsupported.into()),
        }
        if self.kind == FLUSH || self.flags & FUA != 0 {
            leg.flush()?;
        }
        Ok(&[])
    }
}
