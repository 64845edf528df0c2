//! Finds the commands in a page of the documentation.

use farm_lab::Place;

/// A command of a document.
#[derive(Debug, PartialEq)]
pub struct Command<'a> {
    /// Its line, from 1.
    pub line: usize,
    /// Where it is typed; `None` means on every server.
    pub at: Option<Place>,
    /// Its text, without the prompt and the remark.
    pub typed: &'a str,
}

/// The commands in the blocks of a page: what follows a prompt of root, up to a remark.
#[must_use]
pub fn commands(page: &str) -> Vec<Command<'_>> {
    let mut in_block = false;
    let mut found = Vec::new();
    for (number, line) in page.lines().enumerate() {
        if line.starts_with("```") {
            in_block = !in_block;
            continue;
        }
        let Some((prompt, typed)) = line.split_once("# ").filter(|_| in_block) else { continue };
        let at = if prompt.is_empty() { Ok(None) } else { prompt.parse().map(Some) };
        let typed = typed.split("  #").next().unwrap_or_default().trim();
        found.extend(at.ok().map(|at| Command { line: number + 1, at, typed }));
    }
    found
}
