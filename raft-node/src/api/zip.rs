//! Reads a small zip file into memory. The offsets are those of PKWARE's APPNOTE.TXT, §4.3.7, §4.3.12 and §4.3.16.

use std::io::Read;

use farm_core::{Fact, fact};
use farm_module::{File, Files};
use flate2::CrcReader;
use flate2::read::DeflateDecoder;

/// Limit on all entries, packed and unpacked: ten times the size of a module, because an import leaves files out.
const BYTES_MAX: usize = 8 << 20;
/// Limit on the number of entries, because the import compares each script with every path.
const ENTRIES_MAX: usize = 512;
const STORED: usize = 0;
const DEFLATED: usize = 8;

/// A record of the central directory.
struct Entry<'a> {
    path: String,
    is_encrypted: bool,
    method: usize,
    crc: usize,
    size: usize,
    mode: usize,
    data: &'a [u8],
}

/// Returns the files without the directories. Their paths are not checked.
pub(super) fn extract(archive: &[u8]) -> Result<Files, Fact> {
    let damaged = || fact!("archive_damaged", "the archive is incomplete or damaged");
    let entries = directory(archive).ok_or_else(damaged)?;
    if entries.len() > ENTRIES_MAX {
        return Err(fact!(
            "archive_too_many",
            "the archive has more than {limit} files",
            limit = ENTRIES_MAX
        ));
    }
    if entries.iter().map(|entry| entry.size.max(entry.data.len())).fold(0, usize::saturating_add) > BYTES_MAX
    {
        return Err(fact!(
            "archive_too_large",
            "the files in the archive have more than {limit} MiB",
            limit = BYTES_MAX >> 20
        ));
    }
    let file = |entry: Entry<'_>| {
        if entry.is_encrypted || ![STORED, DEFLATED].contains(&entry.method) {
            return Err(fact!(
                "archive_unsupported",
                "the archive is encrypted, or not compressed with Deflate"
            ));
        }
        let bytes = entry.unpack().ok_or_else(damaged)?;
        Ok((entry.path, File { bytes, executable: entry.mode & 0o111 != 0 }))
    };
    entries
        .into_iter()
        .filter(|entry| !entry.path.ends_with('/'))
        .map(file)
        .collect::<Result<_, _>>()
        .map(Files)
}

fn directory(archive: &[u8]) -> Option<Vec<Entry<'_>>> {
    let end = &archive[archive.windows(4).rposition(|bytes| bytes == b"PK\x05\x06")?..];
    let mut record = archive.get(number(end, 16, 4)?..)?;
    let mut entries = Vec::new();
    for _ in 0..number(end, 10, 2)? {
        entries.push(Entry::parse(archive, record)?);
        record =
            record.get(46 + number(record, 28, 2)? + number(record, 30, 2)? + number(record, 32, 2)?..)?;
    }
    Some(entries)
}

impl<'a> Entry<'a> {
    fn parse(archive: &'a [u8], record: &[u8]) -> Option<Self> {
        let header = archive.get(number(record, 42, 4)?..)?;
        let data = header.get(30 + number(header, 26, 2)? + number(header, 28, 2)?..)?;
        let path = String::from_utf8_lossy(record.get(46..46 + number(record, 28, 2)?)?);
        (record.starts_with(b"PK\x01\x02") && header.starts_with(b"PK\x03\x04")).then_some(Self {
            // Some Windows programs write backslashes.
            path: path.replace('\\', "/"),
            is_encrypted: number(record, 8, 2)? & 1 != 0,
            method: number(record, 10, 2)?,
            crc: number(record, 16, 4)?,
            size: number(record, 24, 4)?,
            mode: number(record, 40, 2)?,
            data: data.get(..number(record, 20, 4)?)?,
        })
    }

    /// Reads no more than the declared size, so an entry that understates it fails its checksum.
    fn unpack(&self) -> Option<Vec<u8>> {
        let source: Box<dyn Read> = if self.method == STORED {
            Box::new(self.data)
        } else {
            Box::new(DeflateDecoder::new(self.data))
        };
        let (mut reader, mut bytes) = (CrcReader::new(source.take(self.size as u64)), Vec::new());
        reader.read_to_end(&mut bytes).ok()?;
        (reader.crc().sum() as usize == self.crc).then_some(bytes)
    }
}

/// A little-endian number.
fn number(bytes: &[u8], at: usize, length: usize) -> Option<usize> {
    Some(bytes.get(at..at + length)?.iter().rev().fold(0, |number, byte| (number << 8) | usize::from(*byte)))
}
