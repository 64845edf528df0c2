//! Reads and writes the directory of a module.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path};

use farm_module::{FILES, TOTAL_BYTES};
use farm_proto::v1::ModuleFile;

use crate::error::Problem;
use crate::exit::Exit;

/// Limit on the number of files: a directory with more is not that of a module.
const FILES_MAX: usize = 1_000;
/// Limit on the size of all files. Below it, the daemon reports which files are too large.
const BYTES_MAX: u64 = 12 << 20;

/// The content of a directory.
#[derive(Default)]
pub(super) struct Content {
    /// The files of the module, ascending by path.
    pub files: Vec<ModuleFile>,
    /// Files of other programs, which are ignored.
    pub ignored: Vec<String>,
    bytes: u64,
}

/// All files below `directory`.
///
/// # Errors
/// `no_module` if there is no module.toml, `unreadable`, `too_large`.
pub(super) fn read(directory: &Path) -> Result<Content, Problem> {
    // One that exists but cannot be read is reported like any other file.
    let there = directory.join("module.toml").symlink_metadata();
    if there.is_err_and(|e| matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)) {
        let why = if directory.is_dir() { "has no module.toml" } else { "is not a directory" };
        let fact = format!("{} {why}", directory.display());
        let cure = similar(directory).map_or("farmctl module new NAME".into(), |name| {
            format!("mv {} {}", directory.join(name).display(), directory.join("module.toml").display())
        });
        return Err(Problem::new(Exit::Usage, "no_module", fact, cure));
    }
    let mut content = Content::default();
    content.add(directory, "")?;
    content.files.sort_by(|a, b| a.path.cmp(&b.path));
    content.ignored.sort();
    Ok(content)
}

/// The files below `bin/` and `conf/` of a SafeKit module, and the other entries of its directory without their content.
///
/// # Errors
/// `unreadable`, `too_large`.
pub(super) fn read_installed(directory: &Path) -> Result<Vec<ModuleFile>, Problem> {
    let mut content = Content::default();
    let failed = |error| Problem::unreadable(directory, &error);
    for entry in fs::read_dir(directory).map_err(failed)?.take(FILES_MAX / 2) {
        let name = entry.map_err(failed)?.file_name().to_string_lossy().into_owned();
        if !["bin", "conf"].contains(&name.as_str()) && !is_foreign(&name) {
            content.files.push(ModuleFile { path: name, ..ModuleFile::default() });
        }
    }
    for name in ["bin", "conf"].into_iter().filter(|name| directory.join(name).exists()) {
        content.add(&directory.join(name), &format!("{name}/"))?;
    }
    Ok(content.files)
}

/// A file that was probably meant to be `module.toml`: Windows hides file extensions and ignores case.
fn similar(directory: &Path) -> Option<OsString> {
    let names = fs::read_dir(directory).ok()?.filter_map(|entry| Some(entry.ok()?.file_name()));
    let is_similar = |name: &OsString| name.to_string_lossy().to_lowercase().starts_with("module.toml");
    names.into_iter().find(|name| is_similar(name) && !is_foreign(&name.to_string_lossy()))
}

/// Whether the file belongs to a version control system, an editor or a file manager.
fn is_foreign(name: &str) -> bool {
    const NAMES: [&str; 9] = [
        ".DS_Store",
        ".directory",
        ".hg",
        ".idea",
        ".svn",
        ".vscode",
        "Thumbs.db",
        "__pycache__",
        "desktop.ini",
    ];
    const BEGINNINGS: [&str; 6] = [".#", "._", ".fuse_hidden", ".git", ".nfs", ".~lock."];
    // Windows stores the origin of a download there; WSL shows it as a file.
    const ENDS: [&str; 3] = [".kate-swp", ":Zone.Identifier", "~"];
    let swap = name.starts_with('.') && name.rsplit_once(".sw").is_some_and(|(_, end)| end.len() == 1);
    let saved = name.starts_with('#') && name.ends_with('#');
    let known =
        BEGINNINGS.iter().any(|begin| name.starts_with(begin)) || ENDS.iter().any(|end| name.ends_with(end));
    NAMES.contains(&name) || known || swap || saved
}

impl Content {
    fn add(&mut self, directory: &Path, below: &str) -> Result<(), Problem> {
        let failed = |at: &Path, error: &io::Error| {
            let cure = if error.kind() == io::ErrorKind::PermissionDenied { "chmod +r" } else { "ls -l" };
            let fact = format!("cannot read {}: {error}", at.display());
            Problem::new(Exit::Local, "unreadable", fact, format!("{cure} {}", at.display()))
        };
        let outside = |at: &Path| format!("mv {} ..", at.display());
        for entry in fs::read_dir(directory).map_err(|e| failed(directory, &e))? {
            let entry = entry.map_err(|e| failed(directory, &e))?;
            let (at, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
            let path = format!("{below}{name}");
            if is_foreign(&name) {
                self.ignored.push(path);
                continue;
            }
            let metadata = fs::metadata(&at).map_err(|e| failed(&at, &e))?;
            if metadata.is_dir() {
                self.add(&at, &format!("{path}/"))?;
                continue;
            }
            if !metadata.is_file() {
                let fact = format!("cannot read {}: it is a pipe, a socket or a device", at.display());
                return Err(Problem::new(Exit::Local, "unreadable", fact, outside(&at)));
            }
            self.bytes += metadata.len();
            if self.files.len() == FILES_MAX || self.bytes > BYTES_MAX {
                let fact = format!(
                    "cannot add {} to the module: the directory has more than {FILES_MAX} files or {} MiB, and a module may have {FILES} files and {} KiB",
                    at.display(),
                    BYTES_MAX >> 20,
                    TOTAL_BYTES >> 10
                );
                return Err(Problem::new(Exit::Usage, "too_large", fact, outside(&at)));
            }
            let content = fs::read(&at).map_err(|e| failed(&at, &e))?.into();
            let executable = metadata.permissions().mode() & 0o111 != 0;
            self.files.push(ModuleFile { path, content, executable });
        }
        Ok(())
    }
}

/// Writes `files` into a directory that must not exist. Only its owner may enter it, because they may contain passwords.
///
/// # Errors
/// `exists`, or `unwritable`; files that were already written stay.
pub(super) fn write(directory: &Path, files: &[ModuleFile]) -> Result<(), Problem> {
    write_masked(directory, files, 0o777)
}

/// Like [`write()`], but the files have only the permissions in `mask`.
pub(super) fn write_masked(directory: &Path, files: &[ModuleFile], mask: u32) -> Result<(), Problem> {
    let shown = directory.display();
    let failed = |error: io::Error| {
        if error.kind() == io::ErrorKind::AlreadyExists {
            let cure = format!("mv {shown} {shown}.old");
            return Problem::new(Exit::Local, "exists", format!("{shown} already exists"), cure);
        }
        Problem::unwritable(directory, &error)
    };
    farm_files::create_directory(directory, farm_files::PRIVATE_DIRECTORY).map_err(failed)?;
    files.iter().try_for_each(|file| write_file(directory, file, mask)).map_err(failed)
}

fn write_file(directory: &Path, file: &ModuleFile, mask: u32) -> io::Result<()> {
    // With --server, the path comes from another machine.
    if !Path::new(&file.path).components().all(|part| matches!(part, Component::Normal(_))) {
        return Err(io::Error::other(format!("{:?} is outside the module", file.path)));
    }
    let at = directory.join(&file.path);
    farm_files::create_directories(at.parent().unwrap_or(directory), farm_files::PUBLIC_DIRECTORY & mask)?;
    farm_files::create(&at, mask & if file.executable { 0o755 } else { 0o644 })?.write_all(&file.content)
}
