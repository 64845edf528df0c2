//! Validates the files of a module: paths, sizes, scripts.

use std::collections::BTreeMap;

use farm_core::life::{Duty, Script};
use farm_core::model::ModuleKind;

use crate::files::{FILE_BYTES, FILES, File, Files, PATH_BYTES, TOTAL_BYTES};
use crate::finding::{Findings, WHOLE};
use farm_core::{Fact, fact};

/// Where the scripts are.
pub(crate) const BIN: &str = "bin/";

/// The script of `bin/` that moves a routed address to its holder.
pub const ATTRACT: &str = "attract";

/// Why `path` is not allowed in a module.
pub(crate) fn odd(files: &Files, path: &str) -> Option<Fact> {
    let legal = |c: char| c.is_ascii_alphanumeric() || "._+@-/".contains(c);
    if path.is_empty() || path.len() > PATH_BYTES {
        return Some(fact!(
            "path_length",
            "it has {bytes} bytes, not 1 to {most}",
            bytes = path.len(),
            most = PATH_BYTES
        ));
    }
    if let Some(c) = path.chars().find(|c| !legal(*c)) {
        return Some(fact!(
            "path_character",
            "{character} is not one of A-Z a-z 0-9 . _ + @ - /",
            character = format!("{c:?}")
        ));
    }
    let parts = || path.split('/');
    if let Some(part) = parts().find(|part| ["", ".", ".."].contains(part)) {
        return Some(fact!(
            "path_part",
            "{part} is not a valid name of a file or directory",
            part = format!("{part:?}")
        ));
    }
    if parts().any(|part| part.starts_with('-')) {
        return Some(fact!("path_like_option", "programs take a name that begins with - for an option"));
    }
    let above = path.match_indices('/').map(|(at, _)| &path[..at]);
    let file = above.into_iter().find(|above| files.0.contains_key(*above))?;
    Some(fact!("path_below_file", "{file} is a file, so nothing can be below it", file))
}

/// Number, sizes and paths.
pub(crate) fn check(files: &Files, found: &mut Findings) {
    if files.0.len() > FILES {
        let fact = fact!(
            "too_many_files",
            "{count} files; a module has at most {most}",
            count = files.0.len(),
            most = FILES
        );
        found.file(
            WHOLE,
            fact,
            fact!("package_application", "install what belongs to the application with a package instead"),
        );
    }
    if files.size() > TOTAL_BYTES {
        let fact = fact!(
            "files_too_large",
            "all files together have {size} KiB; the limit is {most} KiB",
            size = kib(files.size()),
            most = kib(TOTAL_BYTES)
        );
        found.file(WHOLE, fact, fact!("package_large_files", "install large files with a package instead"));
    }
    for (path, file) in &files.0 {
        if let Some(why) = odd(files, path) {
            found.file(
                path,
                fact!("path_wrong", "bad path: {why}", why),
                fact!("rename_file", "rename the file"),
            );
        }
        if file.bytes.len() > FILE_BYTES {
            let size = kib(file.bytes.len());
            let fact = fact!(
                "file_too_large",
                "the file has {size} KiB; the limit is {most} KiB",
                size,
                most = kib(FILE_BYTES)
            );
            found.file(
                path,
                fact,
                fact!("package_large_files", "install large files with a package instead"),
            );
        }
    }
}

/// Rounded up, so that what is too long also looks so.
fn kib(bytes: usize) -> usize {
    bytes.div_ceil(1024)
}

/// The scripts in `bin/`. A module without them and without anything watched, by what
/// is named, is traffic only. [`ATTRACT`] does not count if it `attracts`.
pub(crate) fn check_scripts(
    files: &Files,
    kind: ModuleKind,
    watches: Option<&str>,
    attracts: bool,
    found: &mut Findings,
) {
    let mut scripts: BTreeMap<&str, &File> =
        files.0.iter().filter_map(|(path, file)| Some((path.strip_prefix(BIN)?, file))).collect();
    scripts.retain(|name, _| !attracts || *name != ATTRACT);
    let is_mirror = kind == ModuleKind::Mirror;
    let duty = if is_mirror { Duty::Prim } else { Duty::Both };
    for name in duty.scripts().map(Script::name).into_iter().filter(|_| kind != ModuleKind::Standby) {
        if (is_mirror || watches.is_some() || !scripts.is_empty()) && !scripts.contains_key(name) {
            let fact = match watches {
                _ if is_mirror => {
                    fact!("script_missing_mirror", "the script is missing, and a mirror needs it")
                }
                Some(key) if scripts.is_empty() => fact!(
                    "script_missing_watched",
                    "the script is missing, but [[{key}]] watches an application",
                    key
                ),
                Some(_) | None => fact!(
                    "script_missing_among_others",
                    "the script is missing, but bin/ has scripts for an application"
                ),
            };
            // Windows hides file extensions and ignores case.
            let begins =
                |script: &str| script.split('.').next().is_some_and(|n| n.eq_ignore_ascii_case(name));
            let similar = scripts.keys().find(|script| begins(script));
            let remedy = similar.map_or(fact!("write_script", "write bin/{name}", name), |n| {
                format!("mv bin/{n} bin/{name}").into()
            });
            found.file(&format!("{BIN}{name}"), fact, remedy);
        }
    }
    if kind == ModuleKind::Standby {
        check_optional(&scripts, found);
    }
    for (name, file) in scripts {
        check_script(name, file, is_called(kind, name), found);
        if is_called(ModuleKind::Farm, name) && !is_called(kind, name) {
            let fact = fact!("script_not_of_mirror", "a mirror does not call this script");
            let remedy = fact!("use_prim_scripts", "move its commands to bin/start_prim or bin/stop_prim");
            found.file(&format!("{BIN}{name}"), fact, remedy);
        }
    }
}

/// Every script of a standby module is optional, so one with a wrong name would silently not run.
fn check_optional(scripts: &BTreeMap<&str, &File>, found: &mut Findings) {
    let absent = Script::of(ModuleKind::Standby).iter().map(|script| script.name());
    for name in absent.filter(|name| !scripts.contains_key(name)) {
        let begins = |script: &&&str| script.split('.').next().is_some_and(|n| n.eq_ignore_ascii_case(name));
        if let Some(similar) = scripts.keys().find(begins) {
            let fact =
                fact!("script_misnamed", "Farm calls a script only if its name is exactly {name}", name);
            found.file(&format!("{BIN}{similar}"), fact, format!("mv bin/{similar} bin/{name}").into());
        }
    }
}

/// A wrapper decides which scripts it runs, and how.
pub(crate) fn check_wrapper(files: &Files, name: &str, found: &mut Findings) {
    let path = format!("{BIN}{name}");
    match files.0.get(&path) {
        Some(file) => check_script(name, file, true, found),
        None => found.file(
            &path,
            fact!("wrapper_missing", "the file is missing, but [scripts] wrapper names it"),
            fact!("add_program", "add {path}, or name a file that is there", path),
        ),
    }
}

/// The script of the addresses with `attract = "script"`.
pub(crate) fn check_attract(files: &Files, found: &mut Findings) {
    let path = format!("{BIN}{ATTRACT}");
    match files.0.get(&path) {
        Some(file) => check_script(ATTRACT, file, true, found),
        None => found.file(
            &path,
            fact!("attract_missing", "the script is missing, but [[vip]] has attract = \"script\""),
            fact!("copy_attract", "write it, or copy an example from /usr/share/farm/routing/attract"),
        ),
    }
}

/// Whether Farm calls this script of `bin/`. All others are helpers.
fn is_called(kind: ModuleKind, name: &str) -> bool {
    Script::of(kind).iter().any(|script| script.name() == name)
}

/// A called script must be one that the kernel can run. A helper may also be read by another script.
fn check_script(name: &str, file: &File, called: bool, found: &mut Findings) {
    let path = format!("{BIN}{name}");
    if called && !file.executable {
        found.file(
            &path,
            fact!("script_not_executable", "Farm calls this script, but it is not executable"),
            format!("chmod +x {path}").into(),
        );
    }
    if called && !file.bytes.starts_with(b"#!") && !file.bytes.starts_with(b"\x7fELF") {
        let fact =
            fact!("script_without_interpreter", "the first bytes are neither #! nor those of a program");
        found.file(&path, fact, fact!("add_interpreter", "make #!/bin/sh the first line"));
    }
}
