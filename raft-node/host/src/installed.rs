//! Looks whether a program or a file is on this machine. Nothing is run.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::script::PATH;

/// Whether the scripts of a module would find `name`: a program, or an absolute path. A part of a path may end with `*`.
#[must_use]
pub fn is_installed(name: &str) -> bool {
    if name.starts_with('/') {
        return matches(PathBuf::from("/"), &name.split('/').collect::<Vec<_>>());
    }
    let is_program = |path: PathBuf| {
        path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    PATH.split(':').any(|directory| is_program(Path::new(directory).join(name)))
}

fn matches(at: PathBuf, parts: &[&str]) -> bool {
    let [part, rest @ ..] = parts else { return at.exists() };
    let Some(start) = part.strip_suffix('*') else { return matches(at.join(part), rest) };
    let mut entries = at.read_dir().into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().starts_with(start) && matches(entry.path(), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_paths_and_patterns_are_found() {
        assert!(["sh", "/bin/sh", "/et*/passwd"].into_iter().all(is_installed));
        assert!(
            !["farm-no-such-program", "/et/passwd", "/et*/farm-no-such-file"].into_iter().any(is_installed)
        );
    }
}
