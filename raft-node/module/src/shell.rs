//! Finds the shell and Python scripts of a module, and normalizes their encoding.

use std::collections::BTreeMap;

use crate::files::Files;
use crate::finding::SETTINGS;
use crate::text::{text, unreadable_line};
use crate::tree::BIN;

/// Shells that read the syntax of POSIX, or more.
const SHELLS: [&str; 7] = ["ash", "bash", "dash", "ksh", "mksh", "sh", "zsh"];
/// Behind these words a command begins.
const BEFORE: [&str; 10] = ["&&", "||", "!", "{", "(", "do", "else", "if", "then", "time"];
/// Endings of files that shells read even if no script names them, as in `. "$file"`.
const READ: [&str; 3] = [".bash", ".env", ".sh"];

impl Files {
    /// As Linux reads them, however they were saved: `module.toml` in UTF-8; scripts, and what they read, without
    /// byte-order marks and with Unix line ends; shell scripts with plain spaces. Files of the application stay as they are.
    #[must_use]
    pub fn as_saved_on_unix(mut self) -> Self {
        let settings = self.0.get_mut(SETTINGS);
        if let Some(settings) = settings.filter(|file| unreadable_line(&file.bytes).is_none()) {
            settings.bytes = unix(text(&settings.bytes).as_bytes());
        }
        for (path, file) in &mut self.0 {
            let is_read = path.starts_with(BIN) || READ.iter().any(|end| path.ends_with(end));
            if is_read || without_mark(&file.bytes).starts_with(b"#!") {
                file.bytes = unix(&file.bytes);
            }
        }
        let read: Vec<String> = self.shell_scripts().into_keys().map(str::to_owned).collect();
        for path in read {
            self.0.entry(path).and_modify(|file| file.bytes = with_plain_spaces(unix(&file.bytes)));
        }
        self
    }

    /// Scripts whose syntax can be checked without running them: [`Self::shell_scripts`] and Python scripts.
    #[must_use]
    pub fn scripts(&self) -> BTreeMap<&str, Vec<&str>> {
        let is_python = |name: &str| name.starts_with("python");
        let python =
            self.0.iter().filter_map(|(path, file)| Some((path.as_str(), begins(&file.bytes, is_python)?)));
        self.shell_scripts().into_iter().chain(python).collect()
    }

    /// Shell scripts, and what those read with `.` or `source`, each with the words of the first line that names the
    /// shell.
    #[must_use]
    pub fn shell_scripts(&self) -> BTreeMap<&str, Vec<&str>> {
        let scripts = self.0.iter().filter_map(|(path, file)| {
            let shell = begins(&file.bytes, |name| SHELLS.contains(&name))?;
            Some((path.as_str(), shell))
        });
        let mut found: BTreeMap<&str, Vec<&str>> = scripts.collect();
        let mut open: Vec<&str> = found.keys().copied().collect();
        while let Some(path) = open.pop() {
            let (script, shell) = (String::from_utf8_lossy(&self.0[path].bytes), found[path].clone());
            for name in script.lines().filter_map(sourced) {
                let named = |path: &&String| path.rsplit('/').next().is_some_and(|last| name.contains(&last));
                for path in self.0.keys().filter(named) {
                    if !found.contains_key(path.as_str()) {
                        found.insert(path, shell.clone());
                        open.push(path);
                    }
                }
            }
        }
        found
    }
}

/// The words of the first line, where it names such a program.
fn begins(script: &[u8], program: impl Fn(&str) -> bool) -> Option<Vec<&str>> {
    let first = script.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let words: Vec<&str> = str::from_utf8(first).ok()?.split_whitespace().collect();
    let named = words.iter().filter_map(|word| word.rsplit('/').next()).any(program);
    named.then_some(words)
}

/// The last parts of the paths behind a `.` or `source` on this line.
fn sourced(line: &str) -> Option<Vec<&str>> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let begins = |at: usize| {
        at.checked_sub(1)
            .is_none_or(|before| BEFORE.contains(&words[before]) || words[before].ends_with([';', ')']))
    };
    let at = (0..words.len()).find(|at| [".", "source"].contains(&words[*at]) && begins(*at))?;
    let last = words[at + 1..].iter().filter_map(|word| word.rsplit('/').next());
    Some(last.map(|name| name.trim_matches(['"', '\'', ';'])).collect())
}

fn without_mark(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes)
}

fn unix(bytes: &[u8]) -> Vec<u8> {
    let wide = bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff");
    if bytes.contains(&0) && !wide {
        // A program.
        return bytes.to_vec();
    }
    let decoded = wide.then(|| text(bytes).into_bytes());
    let bytes = without_mark(decoded.as_deref().unwrap_or(bytes));
    // Old programs of the Mac end lines with a carriage return alone.
    let end = if bytes.contains(&b'\n') { b'\n' } else { b'\r' };
    let lines = bytes.split(|byte| *byte == end);
    lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line)).collect::<Vec<_>>().join(&b'\n')
}

/// A command copied from a web page may have no-break spaces, which a shell takes for letters. Behind a quotation mark or in
/// a comment they may be meant.
fn with_plain_spaces(script: Vec<u8>) -> Vec<u8> {
    let Ok(text) = str::from_utf8(&script) else { return script };
    let line = |line: &str| {
        let (code, rest) = line.split_at(line.find(['#', '"', '\'']).unwrap_or(line.len()));
        code.replace('\u{a0}', " ") + rest
    };
    text.split('\n').map(line).collect::<Vec<_>>().join("\n").into_bytes()
}
