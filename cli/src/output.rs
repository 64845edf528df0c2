//! The output of a command, and what it supports.

use std::io::{self, IsTerminal, Write};

use serde::Serialize;

use crate::error::Error;
use crate::view::Stamped;

/// The output of one command.
pub struct Output<'a> {
    to: &'a mut (dyn Write + Send),
    /// Print JSON.
    pub json: bool,
    /// A terminal that can be redrawn.
    pub terminal: bool,
    /// Use colours. They only repeat what the text says.
    pub colour: bool,
}

impl<'a> Output<'a> {
    /// Plain text or JSON to `to`.
    pub fn plain(to: &'a mut (dyn Write + Send), json: bool) -> Self {
        Self { to, json, terminal: false, colour: false }
    }

    /// The standard output, with what it supports.
    pub fn standard(to: &'a mut (dyn Write + Send), json: bool) -> Self {
        let dumb = std::env::var_os("TERM").is_some_and(|t| t == "dumb");
        let terminal = io::stdout().is_terminal() && !dumb;
        let no_colour = std::env::var_os("NO_COLOR").is_some_and(|v| !v.is_empty());
        Self { to, json, terminal, colour: terminal && !no_colour }
    }

    /// Writes `text` as it is.
    ///
    /// # Errors
    /// The output cannot be written, or its reader has closed it.
    pub fn text(&mut self, text: &str) -> Result<(), Error> {
        self.to.write_all(text.as_bytes())?;
        Ok(self.to.flush()?)
    }

    /// Writes `text` and a line feed.
    ///
    /// # Errors
    /// The output cannot be written, or its reader has closed it.
    pub fn line(&mut self, text: &str) -> Result<(), Error> {
        self.text(&format!("{text}\n"))
    }

    /// Writes a line only for a person at a terminal, so that a pipe or a file gets nothing but the result.
    ///
    /// # Errors
    /// The output cannot be written.
    pub fn hint(&mut self, text: &str) -> Result<(), Error> {
        if self.terminal && !self.json { self.line(text) } else { Ok(()) }
    }

    /// Writes `value` with the schema version as one JSON object on one line.
    ///
    /// # Errors
    /// The output cannot be written, or its reader has closed it.
    pub fn json(&mut self, value: &impl Serialize) -> Result<(), Error> {
        let text = serde_json::to_string(&Stamped::new(value)).map_err(io::Error::from)?;
        self.line(&text)
    }

    /// Writes the JSON of `value`, or the text of `human`.
    ///
    /// # Errors
    /// The output cannot be written, or its reader has closed it.
    pub fn show<V: Serialize>(&mut self, value: &V, human: impl FnOnce() -> String) -> Result<(), Error> {
        if self.json { self.json(value) } else { self.text(&human()) }
    }
}
