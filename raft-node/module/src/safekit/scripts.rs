//! Copies the scripts and other files, and adds `bin/safekit`, through which Farm runs the scripts.

use farm_core::model::ModuleKind;
use farm_core::{Fact, fact};

use super::calls::{self, Remark};
use super::config::{Converter, PROGRAM};
use super::{Note, Outcome, USERCONFIG, advice};
use crate::files::{FILE_BYTES, File, Files};
use crate::tree::{BIN, odd};

/// The scripts that run when the state changes.
const LIFE: [&str; 11] = [
    "prestart",
    "poststop",
    "transition",
    "start_both",
    "stop_both",
    "start_prim",
    "stop_prim",
    "start_second",
    "stop_second",
    "start_sec",
    "stop_sec",
];
/// Those that SafeKit runs when the module is configured.
const CONFIGURATION: [&str; 2] = ["config", "postconfig"];
/// Those of commands that Farm does not have.
const NOT_CALLED: [&str; 5] = ["deconfig", "confcheck", "state", "level", "update"];
const WINDOWS: [&str; 5] = ["ps1", "cmd", "bat", "vbs", "exe"];
/// Limit on the notes about the lines of one script.
const LINES: usize = 50;

pub(super) fn is_for_windows(path: &str) -> bool {
    path.rsplit_once('.').is_some_and(|(_, extension)| WINDOWS.contains(&extension.to_lowercase().as_str()))
}

impl Converter<'_> {
    pub(super) fn copy_files(&mut self) -> Files {
        let (source, mut files) = (self.source, Files::default());
        let shell_scripts = source.shell_scripts();
        self.scanner.resources = self.watched.iter().map(|watched| watched.old.clone()).collect();
        for path in shell_scripts.keys() {
            self.scanner.learn_script(&String::from_utf8_lossy(&source.0[*path].bytes));
        }
        for (path, file) in source.0.iter().filter(|(path, _)| *path != USERCONFIG) {
            if let Some(reason) = self.exclusion(path, file) {
                self.note_file(path, None, Outcome::LeftOut, reason);
                continue;
            }
            let (outcome, text) = self.use_of(path);
            self.note_file(path, None, outcome, text);
            // SafeKit leaves a script without an interpreter line to the shell.
            let is_hook = path.strip_prefix(BIN).is_some_and(|name| LIFE.contains(&name));
            let is_shell =
                shell_scripts.contains_key(path.as_str()) || (is_hook && !file.bytes.starts_with(b"#!"));
            files.0.insert(path.clone(), self.copy(path, file, is_shell));
        }
        let has_start =
            ["start_both", "start_prim"].iter().any(|name| files.0.contains_key(&format!("{BIN}{name}")));
        if self.runs_scripts && !has_start {
            let script = if self.has_roles() { "prim" } else { "both" };
            let text = fact!(
                "import_no_start",
                "no script for Linux starts the application; add bin/start_{script} and bin/stop_{script}",
                script
            );
            self.note_file(BIN, None, Outcome::LeftOut, text);
        }
        // Without this script, the servers of a standby module have no roles.
        if self.kind == ModuleKind::Standby {
            self.generated.push(format!("{BIN}start_prim"));
        }
        for path in self.generated.iter().filter(|path| odd(source, path).is_none()) {
            files.0.entry(path.clone()).or_insert(File { bytes: "#!/bin/sh\n".into(), executable: true });
        }
        let program = File { bytes: include_str!("safekit.sh").into(), executable: true };
        files.0.insert(format!("{BIN}{PROGRAM}"), program);
        files
    }

    fn note_file(&mut self, path: &str, line: Option<u32>, outcome: Outcome, text: Fact) {
        self.notes.push(Note { file: path.into(), line, outcome, text });
    }

    /// Why a file is not copied.
    fn exclusion(&self, path: &str, file: &File) -> Option<Fact> {
        let of_safekit = [USERCONFIG, "conf/modulekey.", "conf/safeconf.xml"];
        let is_own = path.starts_with("conf/") && !of_safekit.iter().any(|start| path.starts_with(start));
        Some(match path.strip_prefix(BIN) {
            None if !is_own => {
                fact!("import_not_needed", "only the application's files in bin/ and conf/ are imported")
            }
            Some(name) if !self.runs_scripts && (LIFE.contains(&name) || CONFIGURATION.contains(&name)) => {
                fact!(
                    "import_scripts_off",
                    "the configuration has no <user>, so SafeKit did not run this script"
                )
            }
            Some(PROGRAM) => fact!(
                "import_name_taken",
                "Farm needs this name; rename the file, and import the module again"
            ),
            Some(name) if is_for_windows(name) => fact!("import_windows", "this is a program for Windows"),
            _ if file.bytes.len() > FILE_BYTES => {
                fact!("package_large_files", "install large files with a package instead")
            }
            _ => fact!("path_wrong", "bad path: {why}", why = odd(self.source, path)?),
        })
    }

    /// When a file that is copied runs.
    fn use_of(&self, path: &str) -> (Outcome, Fact) {
        let name = path.strip_prefix(BIN).unwrap_or_default();
        match name {
            "start_both" | "stop_both" if self.kind == ModuleKind::Mirror => (
                Outcome::Adapted,
                fact!(
                    "import_both_restarts",
                    "this also runs when the server changes between primary and secondary; to keep its application running, move it to a light module"
                ),
            ),
            "start_sec" | "stop_sec" if self.kind == ModuleKind::Standby => (
                Outcome::Adapted,
                fact!(
                    "import_never_alone",
                    "this runs on the secondaries only, because a standby module has no state ALONE"
                ),
            ),
            "transition" if self.has_roles() => (
                Outcome::Adapted,
                fact!(
                    "import_transition",
                    "a change of role has other states in the arguments than in SafeKit; check the states that this script tests"
                ),
            ),
            _ if LIFE.contains(&name) => (
                Outcome::Taken,
                fact!(
                    "import_script",
                    "the script runs with SafeKit's variables and commands; as there, its exit code has no effect"
                ),
            ),
            _ if CONFIGURATION.contains(&name) => (
                Outcome::Adapted,
                fact!(
                    "import_configuration",
                    "this runs on each server before the first prestart of each revision, and stops the module there if it fails"
                ),
            ),
            _ if NOT_CALLED.contains(&name) => (
                Outcome::LeftOut,
                fact!("import_hook", "Farm does not call this script; do its work by hand if it is needed"),
            ),
            _ => (Outcome::Taken, fact!("import_copied", "the file is copied")),
        }
    }

    fn copy(&mut self, path: &str, file: &File, is_shell: bool) -> File {
        let mut remarks: Vec<Remark> = Vec::new();
        let bytes: Vec<u8> = if is_shell && !file.bytes.contains(&0) {
            // One character for each byte, so that a script keeps its encoding.
            let text: String = file.bytes.iter().copied().map(char::from).collect();
            calls::relocate(&text, &mut remarks).chars().filter_map(|c| u8::try_from(c).ok()).collect()
        } else {
            file.bytes.clone()
        };
        if !bytes.contains(&0) && (is_shell || path.starts_with(BIN)) {
            let script = String::from_utf8_lossy(&bytes);
            self.scanner.learn_script(&script);
            self.scanner.scan(&script, &mut remarks);
        }
        remarks.sort_by_key(|(line, outcome, _)| (*outcome != Outcome::LeftOut, *line));
        let more = remarks.len().saturating_sub(LINES);
        for (line, outcome, text) in remarks.into_iter().take(LINES) {
            self.note_file(path, Some(line), outcome, text);
        }
        if more > 0 {
            self.note_file(path, None, Outcome::LeftOut, advice::more(more));
        }
        // An archive from Windows has no modes.
        File { bytes, executable: file.executable || path.starts_with(BIN) }
    }
}
