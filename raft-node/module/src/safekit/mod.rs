//! Converts a module of SafeKit into a draft, with a report on every element, attribute and file.
//!
//! The draft may have errors. For example, published modules leave their virtual IP empty.

mod checks;
mod config;
mod mirror;
mod scripts;
mod xml;

use farm_core::model::ModuleKind;
use farm_core::{Fact, fact};

use crate::draft::TablePath;
use crate::files::{FILE_BYTES, File, Files};
use crate::finding::{Finding, Findings, SETTINGS};
use crate::{text, tree};

const USERCONFIG: &str = "conf/userconfig.xml";

/// A converted module.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Imported {
    /// The draft.
    pub files: Files,
    /// The report: first the configuration by line, then the other files.
    pub notes: Vec<Note>,
}

/// What became of a file or a line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Note {
    /// The path in the SafeKit module.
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

/// Converts the files of a `.safe` archive into those of module `name`.
///
/// # Errors
/// The configuration is unreadable, or the files exceed the limits of a module.
pub fn convert(name: &str, source: &Files) -> Result<Imported, Vec<Finding>> {
    let elements = read(source).map_err(|finding| vec![*finding])?;
    let runs_scripts = elements.iter().any(|element| element.name == "user");
    let (settings, notes) = config::convert(elements);
    let mut imported = Imported { files: Files::default(), notes };
    let is_mirror = settings.get(&TablePath::Root.key("kind")) == Some("mirror");
    let kind = if is_mirror { ModuleKind::Mirror } else { ModuleKind::Farm };
    scripts::convert(source, kind, runs_scripts, &mut imported);
    let text = format!("# {}, imported from SafeKit.\n{}", name.escape_debug(), settings.as_str());
    imported.files.0.insert(SETTINGS.into(), File { bytes: text.into(), executable: false });
    let mut found = Findings::default();
    tree::check(&imported.files, &mut found);
    found.or(Some(imported))
}

fn read(source: &Files) -> Result<Vec<xml::Element>, Box<Finding>> {
    let refuse = |line, fact, remedy| Box::new(Finding { file: USERCONFIG.into(), line, fact, remedy });
    let export = || fact!("import_export_again", "use the .safe file of a module that works in SafeKit");
    let foreign = || {
        refuse(None, fact!("import_foreign", "this is not the configuration of a SafeKit module"), export())
    };
    let file = source.0.get(USERCONFIG).filter(|file| file.bytes.len() <= FILE_BYTES).ok_or_else(foreign)?;
    let elements =
        xml::parse(&text(&file.bytes)).map_err(|(line, fact)| refuse(Some(line), fact, export()))?;
    elements.iter().find(|element| element.place() == ("safe", "service")).ok_or_else(foreign)?;
    Ok(elements)
}
