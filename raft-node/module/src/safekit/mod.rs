//! Converts a module of SafeKit into a draft, with a report on every element, attribute and file.
//!
//! The draft may have errors. For example, published modules leave their virtual IP empty.

mod advice;
mod archive;
mod calls;
mod checks;
mod config;
mod failover;
mod macros;
mod mirror;
mod processes;
mod scripts;
mod traffic;
mod xml;

use core::net::IpAddr;

pub use archive::unpack;
use farm_core::{Fact, fact};

use crate::definition::Definition;
use crate::files::{FILE_BYTES, File, Files};
use crate::finding::{Finding, Findings, SETTINGS};
use crate::{text, tree};

/// The configuration in a SafeKit module.
pub const USERCONFIG: &str = "conf/userconfig.xml";

/// What the files of a module do not say.
pub struct Origin<'a> {
    /// Its name in SafeKit, which scripts find in `SAFEMODULE`.
    pub name: &'a str,
    /// The addresses of a host name.
    pub resolve: &'a dyn Fn(&str) -> Option<Vec<IpAddr>>,
}

/// A converted module.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Imported {
    /// The draft.
    pub files: Files,
    /// The report: the configuration by line, the other files, and what the draft still lacks.
    pub notes: Vec<Note>,
}

/// What became of a file or a line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Note {
    /// The path in the SafeKit module, or `module.toml`.
    pub file: String,
    /// From 1; `None` for the whole file.
    pub line: Option<u32>,
    /// Whether it is in the draft.
    pub outcome: Outcome,
    /// What it became, or why it was left out.
    pub text: Fact,
}

/// Whether something is in the draft.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// It has the same meaning.
    Taken,
    /// Farm does it in another way.
    Adapted,
    /// Farm does not do it.
    LeftOut,
}

/// Converts the files of a SafeKit module into those of module `name`.
///
/// # Errors
/// The configuration is unreadable, or the files exceed the limits of a module.
pub fn convert(name: &str, source: &Files, origin: &Origin<'_>) -> Result<Imported, Vec<Finding>> {
    let xml::Document { mut elements, references } = read(source).map_err(|finding| vec![*finding])?;
    let macros = macros::expand(&mut elements, origin.name).map_err(|line| {
        let fact = fact!("import_macros_endless", "the macros refer to each other without end");
        vec![*refusal(Some(line), fact)]
    })?;
    let source = source.clone().as_saved_on_unix();
    let mut converter = config::Converter::new(name, &source, origin, macros);
    converter.report_references(&references);
    converter.convert(elements);
    let mut files = converter.copy_files();
    let text = format!("# {}, imported from SafeKit.\n{}", name.escape_debug(), converter.settings.as_str());
    files.0.insert(SETTINGS.into(), File { bytes: text.into(), executable: false });
    let mut found = Findings::default();
    tree::check(&files, &mut found);
    let files = found.or(Some(files))?;
    let mut notes = converter.notes;
    notes.extend(Definition::parse(name, files.clone()).err().into_iter().flatten().map(unfinished));
    Ok(Imported { files, notes })
}

fn unfinished(Finding { file, line, fact, remedy }: Finding) -> Note {
    let text = fact!("import_unfinished", "correct this before you apply: {fact}; {remedy}", fact, remedy);
    Note { file, line, outcome: Outcome::Adapted, text }
}

fn refusal(line: Option<u32>, fact: Fact) -> Box<Finding> {
    let remedy = fact!("import_export_again", "use the .safe file of a module that works in SafeKit");
    Box::new(Finding { file: USERCONFIG.into(), line, fact, remedy })
}

fn read(source: &Files) -> Result<xml::Document, Box<Finding>> {
    let foreign =
        |line| refusal(line, fact!("import_foreign", "this is not the configuration of a SafeKit module"));
    let file = source.0.get(USERCONFIG).filter(|file| file.bytes.len() <= FILE_BYTES);
    let document = xml::parse(&text(&file.ok_or_else(|| foreign(None))?.bytes))
        .map_err(|(line, fact)| refusal(Some(line), fact))?;
    let mut services = document.elements.iter().filter(|element| element.place() == ("safe", "service"));
    match (services.next().is_some(), services.next().map(|second| second.line)) {
        (true, None) => Ok(document),
        (_, line) => Err(foreign(line)),
    }
}
