//! What is wrong with a module.

use core::fmt;
use farm_core::{Fact, fact};

/// The file of the settings.
pub const SETTINGS: &str = "module.toml";
/// The module as a whole.
pub(crate) const WHOLE: &str = ".";
/// The most findings that are reported, because a hostile file could cause millions.
const MOST: usize = 100;

/// One thing that is wrong with a module, where, and what to do about it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Finding {
    /// Path in the module; `.` for the module as a whole.
    pub file: String,
    /// Line of the file, from 1; `None` when it is about the whole file.
    pub line: Option<u32>,
    /// What is wrong.
    pub fact: Fact,
    /// What to do.
    pub remedy: Fact,
}

/// `module.toml:3: port = 0 is not 1 to 65535; write a number in that range`
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, line, fact, remedy } = self;
        match line {
            Some(line) => write!(f, "{file}:{line}: {fact}; {remedy}"),
            None => write!(f, "{file}: {fact}; {remedy}"),
        }
    }
}

/// All findings of a module, while they are made.
#[derive(Default)]
pub(crate) struct Findings(Vec<Finding>);

impl Findings {
    /// About a line of `module.toml`.
    pub(crate) fn line(&mut self, line: u32, fact: Fact, remedy: Fact) {
        self.push(SETTINGS, Some(line), fact, remedy);
    }

    /// About a whole file.
    pub(crate) fn file(&mut self, file: &str, fact: Fact, remedy: Fact) {
        self.push(file, None, fact, remedy);
    }

    fn push(&mut self, file: &str, line: Option<u32>, fact: Fact, remedy: Fact) {
        if self.0.len() < MOST {
            self.0.push(Finding { file: file.into(), line, fact, remedy });
        }
    }

    /// `what` when nothing was found, or else the findings by file and line.
    pub(crate) fn or<T>(mut self, what: Option<T>) -> Result<T, Vec<Finding>> {
        self.0.sort_by(|a, b| (&a.file, a.line).cmp(&(&b.file, b.line)));
        match what.filter(|_| self.0.is_empty()) {
            Some(what) => Ok(what),
            None => Err(self.0),
        }
    }
}

/// The remedy for a value in the wrong form.
pub(crate) fn write_as(key: &str, example: &str) -> Fact {
    fact!("write_as", "write it as {example}", example = format!("{key} = {example:?}"))
}

/// The keys of which a table must have exactly one.
pub(crate) fn given_keys(keys: &[&str]) -> Fact {
    if keys.is_empty() { fact!("no_key", "none") } else { Fact::all_of(keys.iter().copied()) }
}

/// `port = 0 is not 1 to 65535`
pub(crate) fn wrong_value(key: &str, value: &str, why: Fact) -> Fact {
    fact!("value_wrong", "{key} = {value} {why}", key, value, why)
}

/// Two tables of a list have the same name.
pub(crate) fn named_twice(table: &str, name: &str) -> Fact {
    fact!("table_named_twice", "two {table} have the name {name}", table, name = format!("{name:?}"))
}
