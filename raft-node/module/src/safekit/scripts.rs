//! Copies the scripts and other files. Scripts keep their text, and get the variables and the command that they expect.

use farm_core::fact;
use farm_core::model::ModuleKind;

use super::config::{Converted, unsupported};
use super::{Imported, Note, Outcome, USERCONFIG};
use crate::files::{FILE_BYTES, File, Files};
use crate::tree::{BIN, is_called, odd};

/// The replacement for the `safekit` command, and the verbs that it knows.
const COMMAND: (&str, &str) = ("bin/safekit", include_str!("safekit.sh"));
const VERBS: [&str; 9] =
    ["printi", "printw", "printe", "stop", "restart", "stopstart", "incloop", "checkloop", "resetloop"];
/// Inserted below the first line of each shell script that Farm calls.
const VARIABLES: &str = r#"# The variables of SafeKit.
export SAFE="$FARM_BIN" SAFEUSERBIN="$FARM_BIN" SAFEMODULE="$FARM_MODULE"
export SAFEUSERCONF="$FARM_ETC/conf" SAFEVAR="$FARM_VAR" SAFEUSERVAR="$FARM_VAR"
"#;
/// Scripts that SafeKit calls. Farm calls some of them, depending on the kind of module.
const HOOKS: [&str; 15] = [
    "config",
    "postconfig",
    "deconfig",
    "confcheck",
    "state",
    "level",
    "update",
    "start_both",
    "stop_both",
    "start_prim",
    "stop_prim",
    "start_second",
    "stop_second",
    "start_sec",
    "stop_sec",
];
const WINDOWS: [&str; 5] = ["ps1", "cmd", "bat", "vbs", "exe"];
/// Limit on the notes about the lines of one script.
const LINES: usize = 20;

pub(super) fn convert(source: &Files, kind: ModuleKind, runs_scripts: bool, imported: &mut Imported) {
    let source = source.clone().as_saved_on_unix();
    let (Imported { files, notes }, shell_scripts) = (imported, source.shell_scripts());
    let mut note =
        |path: &str, line, (outcome, text)| notes.push(Note { file: path.into(), line, outcome, text });
    for (path, file) in source.0.iter().filter(|(path, _)| *path != USERCONFIG) {
        if let Some(reason) = exclusion(&source, kind, path, runs_scripts) {
            note(path, None, (Outcome::LeftOut, reason));
            continue;
        }
        let (copy, converted) = copy(kind, path, file, shell_scripts.contains_key(path.as_str()));
        files.0.insert(path.clone(), copy);
        note(path, None, converted);
        if path.starts_with(BIN) {
            let text = String::from_utf8_lossy(&file.bytes);
            for (line, call) in (1..)
                .zip(text.lines())
                .filter_map(|(number, line)| Some((number, foreign_call(line)?)))
                .take(LINES)
            {
                note(path, Some(line), unsupported(&call));
            }
        }
    }
    if files.0.keys().any(|path| path.starts_with(BIN)) {
        files.0.entry(COMMAND.0.into()).or_insert(File { bytes: COMMAND.1.into(), executable: true });
    } else if runs_scripts && kind != ModuleKind::Mirror {
        note(
            BIN,
            None,
            (
                Outcome::LeftOut,
                fact!(
                    "import_no_scripts",
                    "there are no scripts for Linux; add bin/start_both and bin/stop_both"
                ),
            ),
        );
    }
}

/// Why a file is not copied.
fn exclusion(source: &Files, kind: ModuleKind, path: &str, runs_scripts: bool) -> Option<farm_core::Fact> {
    let extension = path.rsplit_once('.').map(|(_, extension)| extension.to_lowercase()).unwrap_or_default();
    let is_own =
        path.starts_with("conf/") && !path.starts_with(USERCONFIG) && !path.starts_with("conf/modulekey.");
    Some(match path.strip_prefix(BIN) {
        None if !is_own => {
            fact!("import_not_needed", "only the application's files in bin/ and conf/ are imported")
        }
        Some(_) if !runs_scripts => {
            fact!("import_scripts_off", "the configuration has no <user>, so SafeKit did not run this script")
        }
        Some(name) if HOOKS.contains(&name) && !is_called(kind, name) => {
            fact!("import_hook", "Farm does not call this script; do its work by hand if it is needed")
        }
        Some(_) if WINDOWS.contains(&extension.as_str()) => {
            fact!("import_windows", "this is a program for Windows")
        }
        _ if source.0[path].bytes.len() > FILE_BYTES => {
            fact!("package_large_files", "install large files with a package instead")
        }
        _ => fact!("path_wrong", "bad path: {why}", why = odd(source, path)?),
    })
}

fn copy(kind: ModuleKind, path: &str, file: &File, is_shell: bool) -> (File, Converted) {
    // An archive from Windows has no modes.
    let mut copy = File { bytes: file.bytes.clone(), executable: file.executable || path.starts_with(BIN) };
    let is_called = path.strip_prefix(BIN).is_some_and(|name| is_called(kind, name));
    let converted = match file.bytes.iter().position(|byte| *byte == b'\n').filter(|_| is_called) {
        Some(end) if is_shell => {
            copy.bytes = [&file.bytes[..=end], VARIABLES.as_bytes(), &file.bytes[end + 1..]].concat();
            (
                Outcome::Adapted,
                fact!(
                    "import_script",
                    "the script now sets SafeKit's variables; bin/safekit replaces the safekit command"
                ),
            )
        }
        Some(_) => (
            Outcome::Adapted,
            fact!(
                "import_program",
                "this is not a shell script, so it gets only Farm's variables, such as FARM_BIN"
            ),
        ),
        None => (Outcome::Taken, fact!("import_copied", "the file is copied")),
    };
    (copy, converted)
}

/// A program of SafeKit that this line uses, and that has no replacement.
fn foreign_call(line: &str) -> Option<String> {
    let code = line.replace(['"', '\'', '{', '}'], "");
    let words = code.split([' ', '\t', ';', '(', ')', '`', '=']).filter(|word| !word.is_empty());
    let words: Vec<&str> = words.take_while(|word| !word.starts_with('#')).collect();
    words.iter().enumerate().find_map(|(at, word)| match (*word, words.get(at + 1)) {
        ("$SAFE/safekit", Some(verb)) if VERBS.contains(verb) => None,
        ("$SAFE/safekit", Some(verb)) => Some(format!("safekit {verb}")),
        _ => ["$SAFEBIN", "$SAFE/", "/opt/safekit"]
            .iter()
            .any(|start| word.starts_with(start))
            .then(|| (*word).into()),
    })
}
