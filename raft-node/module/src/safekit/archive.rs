//! Reads a `.safe` file, which is a small zip file, into memory.

use std::io::{self, Cursor, Read, Seek, SeekFrom};

use farm_core::{Fact, fact};
use zip::read::{ArchiveOffset, Config};
use zip::{CompressionMethod, ZipArchive};

use super::USERCONFIG;
use crate::files::{File, Files};
use crate::text;

/// Limit on all entries, packed and unpacked: ten times the size of a module, because an import leaves files out.
const BYTES_MAX: usize = 8 << 20;
/// Limit on the number of entries, because the import compares each script with every path.
const ENTRIES_MAX: usize = 512;
/// Limit on all reads of the archive. A damaged archive can have thousands of end records, and the library tries the directory
/// of each.
const READ_MAX: usize = 2 * BYTES_MAX;

/// The files of a `.safe` file, of a zip file with the module's directory, or of the configuration alone.
///
/// # Errors
/// It is none of these, or it is damaged or too large.
pub fn unpack(upload: &[u8]) -> Result<Files, Fact> {
    let foreign =
        || fact!("not_safekit", "this is neither a .safe file with conf/userconfig.xml nor that file itself");
    if !upload.starts_with(b"PK") {
        let is_xml = text(upload).trim_start().starts_with('<');
        return is_xml
            .then(|| Files([(USERCONFIG.into(), File { bytes: upload.into(), executable: false })].into()))
            .ok_or_else(foreign);
    }
    let Files(all) = extract(upload)?;
    let mut roots = all.keys().filter_map(|path| path.strip_suffix(USERCONFIG));
    let root = roots.clone().min_by_key(|root| root.len()).ok_or_else(foreign)?.to_owned();
    // An installed module can contain copies of itself.
    if roots.any(|other| !other.starts_with(&root)) {
        return Err(fact!(
            "archive_several",
            "the archive has several modules: unzip it, and import the directory of each"
        ));
    }
    Ok(Files(
        all.into_iter().filter_map(|(path, file)| Some((path.strip_prefix(&root)?.into(), file))).collect(),
    ))
}

/// Returns the files without the directories. Their paths are not checked.
fn extract(archive: &[u8]) -> Result<Files, Fact> {
    // Otherwise the library takes a zip file inside a truncated archive for the archive.
    let config = Config { archive_offset: ArchiveOffset::Known(0) };
    let mut archive =
        ZipArchive::with_config(config, Limited { bytes: Cursor::new(archive), left: READ_MAX })
            .map_err(damaged)?;
    if archive.len() > ENTRIES_MAX {
        return Err(fact!(
            "archive_too_many",
            "the archive has more than {limit} files",
            limit = ENTRIES_MAX
        ));
    }
    let (mut files, mut total) = (Files::default(), 0_u64);
    for index in 0..archive.len() {
        let entry = archive.by_index_raw(index).map_err(damaged)?;
        // Some Windows programs write backslashes.
        let path = String::from_utf8_lossy(entry.name_raw()).replace('\\', "/");
        let (size, executable) = (entry.size(), entry.unix_mode().is_some_and(|mode| mode & 0o111 != 0));
        total = total.saturating_add(size.max(entry.compressed_size()));
        if total > BYTES_MAX as u64 {
            return Err(fact!(
                "archive_too_large",
                "the files in the archive have more than {limit} MiB",
                limit = BYTES_MAX >> 20
            ));
        }
        if path.ends_with('/') {
            continue;
        }
        if entry.is_symlink() && path.split('/').any(|part| part == "bin" || part == "conf") {
            return Err(fact!(
                "archive_link",
                "{path} is a symbolic link: unzip the archive, and import its directory",
                path = path.escape_debug().to_string()
            ));
        }
        if entry.encrypted()
            || !matches!(entry.compression(), CompressionMethod::Stored | CompressionMethod::Deflated)
        {
            return Err(fact!(
                "archive_unsupported",
                "the archive is encrypted, or not compressed with Deflate"
            ));
        }
        drop(entry);
        // One byte more than is declared, because the library verifies the checksum only at the end of the data.
        let mut bytes = Vec::new();
        archive.by_index(index).map_err(damaged)?.take(size + 1).read_to_end(&mut bytes).map_err(damaged)?;
        if bytes.len() as u64 > size {
            return Err(damaged(()));
        }
        files.0.insert(path, File { bytes, executable });
    }
    Ok(files)
}

fn damaged<E>(_: E) -> Fact {
    fact!("archive_damaged", "the archive is incomplete or damaged")
}

/// An archive of which only `left` more bytes may be read.
struct Limited<'a> {
    bytes: Cursor<&'a [u8]>,
    left: usize,
}

impl Read for Limited<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.bytes.read(buffer)?;
        self.left = self.left.checked_sub(count).ok_or(io::ErrorKind::QuotaExceeded)?;
        Ok(count)
    }
}

impl Seek for Limited<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.bytes.seek(to)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use zip::ZipWriter;
    use zip::write::SimpleFileOptions;

    use super::*;

    /// `count` executable files of `size` bytes.
    fn archive(count: usize, size: usize) -> Vec<u8> {
        let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
        let options = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
        for number in 0..count {
            writer.start_file(format!("bin\\é{number}"), options.unix_permissions(0o755)).unwrap();
            writer.write_all(&vec![b'x'; size]).unwrap();
        }
        writer.finish().unwrap().into_inner()
    }

    fn refusal(archive: &[u8]) -> String {
        extract(archive).map(drop).unwrap_err().code.to_string()
    }

    #[test]
    fn an_archive_may_reach_its_limits_but_not_exceed_them() {
        let Files(files) = extract(&archive(ENTRIES_MAX, BYTES_MAX / ENTRIES_MAX)).unwrap();
        assert!(files.len() == ENTRIES_MAX && files["bin/é0"].executable);
        assert_eq!(refusal(&archive(ENTRIES_MAX + 1, 0)), "archive_too_many");
        assert_eq!(refusal(&archive(2, BYTES_MAX / 2 + 1)), "archive_too_large");
    }

    #[test]
    fn one_of_several_modules_is_not_chosen() {
        let unpacked = |roots: [&str; 2]| {
            let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
            for root in roots {
                writer.start_file(format!("{root}{USERCONFIG}"), SimpleFileOptions::default()).unwrap();
            }
            unpack(&writer.finish().unwrap().into_inner())
        };
        assert_eq!(unpacked(["a/", "b/"]).unwrap_err().code.to_string(), "archive_several");
        assert!(unpacked(["a/", "a/old/"]).is_ok());
    }

    #[test]
    fn a_symbolic_link_is_not_taken_for_a_script() {
        let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
        writer.add_symlink("bin/stop_second", "stop_prim", SimpleFileOptions::default()).unwrap();
        assert_eq!(refusal(&writer.finish().unwrap().into_inner()), "archive_link");
    }

    #[test]
    fn an_entry_that_understates_its_size_is_damaged() {
        let mut bytes = archive(1, 100);
        let record = bytes.windows(4).position(|bytes| bytes == b"PK\x01\x02").unwrap();
        bytes[record + 24] = 99;
        assert_eq!(refusal(&bytes), "archive_damaged");
    }

    #[test]
    fn an_archive_inside_a_truncated_one_is_not_read() {
        assert_eq!(refusal(&[&archive(1, 500)[..100], &archive(1, 1)].concat()), "archive_damaged");
    }

    #[test]
    fn the_directory_is_not_read_for_each_of_many_end_records() {
        let bytes = archive(ENTRIES_MAX - 1, 0);
        let mut end = bytes[bytes.len() - 22..].to_vec();
        // It counts one entry more than there is.
        end[8..12].copy_from_slice(&[0, 2, 0, 2]);
        assert!(2_000 * bytes.len() > READ_MAX);
        assert!(extract(&[bytes, end.repeat(2_000)].concat()).is_ok());
    }
}
