//! `farmctl module import`, which converts on this machine and needs no daemon.

use std::fs;
use std::io::Read;
use std::net::ToSocketAddrs;
use std::path::Path;

use farm_module::safekit::{self, Imported, Note, Origin, Outcome, USERCONFIG};
use farm_module::{File, Files, Finding};
use farm_proto::v1;
use farm_wire::coded;

use super::directory;
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::output::Output;
use crate::render;
use crate::values::module_name;

/// Several times the size of a module, because an import leaves files out.
const ARCHIVE_BYTES_MAX: u64 = 3 << 20;

pub(super) fn import(path: &Path, name: Option<String>, out: &mut Output<'_>) -> Result<Exit, Error> {
    let source = if path.is_dir() { read_directory(path)? } else { read_archive(path)? };
    let old_name = name_in_safekit(path);
    let (module, old_name) = match name {
        // Only an installed module has a name of its own.
        Some(name) if !path.is_dir() => (name.clone(), name),
        Some(name) => (name, old_name),
        None => (named_like(&old_name)?, old_name),
    };
    // The usual remedy for an existing directory would move the module of SafeKit away.
    if path.is_dir() && Path::new(&module).canonicalize().ok() == path.canonicalize().ok() {
        let fact = format!("the import would create {module}, but that is the module of SafeKit");
        let source = path.canonicalize().unwrap_or_default();
        let cure = format!("cd && farmctl module import {}", source.display());
        return Err(Problem::new(Exit::Local, "exists", fact, cure).into());
    }
    let resolve = |host: &str| Some((host, 0).to_socket_addrs().ok()?.map(|at| at.ip()).collect());
    let answer = match safekit::convert(&module, &source, &Origin { name: &old_name, resolve: &resolve }) {
        Ok(Imported { files, notes }) => v1::ModuleImportResponse {
            files: files.0.into_iter().map(file).collect(),
            notes: notes.into_iter().map(note).collect(),
            findings: Vec::new(),
        },
        Err(found) => v1::ModuleImportResponse {
            findings: found.into_iter().map(finding).collect(),
            ..Default::default()
        },
    };
    if answer.findings.is_empty() {
        directory::write_masked(Path::new(&module), &answer.files, 0o700)?;
    }
    out.show(&answer, || render::imported(&module, &answer))?;
    Ok(if answer.findings.is_empty() { Exit::Done } else { Exit::Refused })
}

fn bad_archive(fact: String) -> Problem {
    Problem::new(Exit::Refused, "bad_archive", fact, "farmctl help bad_archive")
}

fn read_directory(path: &Path) -> Result<Files, Problem> {
    if path.join(USERCONFIG).try_exists().is_ok_and(|exists| !exists) {
        let shown = path.display();
        return Err(bad_archive(format!(
            "{shown} has no {USERCONFIG}: name a directory below /opt/safekit/modules"
        )));
    }
    let entry = |f: v1::ModuleFile| (f.path, File { bytes: f.content.to_vec(), executable: f.executable });
    Ok(Files(directory::read_installed(path)?.into_iter().map(entry).collect()))
}

fn read_archive(path: &Path) -> Result<Files, Problem> {
    let mut bytes = Vec::new();
    let read = fs::File::open(path).and_then(|file| file.take(ARCHIVE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| Problem::unreadable(path, &error))? as u64 > ARCHIVE_BYTES_MAX {
        let fact = format!(
            "{} is larger than {} MiB: keep only conf/ and bin/ in it",
            path.display(),
            ARCHIVE_BYTES_MAX >> 20
        );
        return Err(Problem::new(Exit::Usage, "too_large", fact, "farmctl module import --help"));
    }
    safekit::unpack(&bytes).map_err(|fact| bad_archive(fact.text))
}

/// The name of the directory, or of the file without its extension.
fn name_in_safekit(path: &Path) -> String {
    let whole = path.canonicalize().unwrap_or_default();
    let name = if path.is_dir() { path.file_name().or(whole.file_name()) } else { path.file_stem() };
    name.unwrap_or_default().to_string_lossy().into_owned()
}

/// `Apache_farm` becomes `apache-farm`.
fn named_like(old_name: &str) -> Result<String, Problem> {
    module_name(&old_name.to_lowercase().replace(['_', ' ', '.'], "-")).map_err(|why| {
        let fact = format!("the name of the file cannot be used: {why}");
        Problem::new(Exit::Usage, "usage", fact, "farmctl module import FILE --name MODULE")
    })
}

fn file((path, File { bytes, executable }): (String, File)) -> v1::ModuleFile {
    v1::ModuleFile { path, content: bytes.into(), executable }
}

fn note(Note { file, line, outcome, text }: Note) -> v1::ImportNote {
    let outcome = match outcome {
        Outcome::Taken => v1::ImportOutcome::Taken,
        Outcome::Adapted => v1::ImportOutcome::Adapted,
        Outcome::LeftOut => v1::ImportOutcome::LeftOut,
    };
    v1::ImportNote { file, line, outcome: outcome.into(), coded_text: coded(&text), text: text.text }
}

fn finding(Finding { file, line, fact, remedy }: Finding) -> v1::Finding {
    let (coded_fact, coded_remedy) = (coded(&fact), coded(&remedy));
    v1::Finding { file, line, coded_fact, coded_remedy, fact: fact.text, remedy: remedy.text }
}
