//! Redacts whole texts, in which a secret can span several lines.

use std::collections::BTreeMap;

use super::REMOVED;
use super::line::{Continuation, Scanner};
use super::words::secret_name;

/// Lines after which a secret without an end is considered over. An RSA key of 8192 bits has half as many.
const SECRET_LINES_MAX: usize = 200;
/// Keys are wrapped at 64 or 70 columns.
const KEY_LINE_MIN: usize = 64;

/// Replaces the secrets in `text` with [`REMOVED`].
#[must_use]
pub fn redact(text: &str) -> String {
    let mut redactor = Redactor::default();
    let redact_line = |ended: &str| {
        let line = ended.trim_end_matches(['\r', '\n']);
        redactor.line(line) + &ended[line.len()..]
    };
    text.split_inclusive('\n').map(redact_line).collect()
}

/// The first `bytes` of `text`. It is redacted first, because the cut could remove the part that marks a secret.
#[must_use]
pub fn excerpt(text: &str, bytes: usize) -> String {
    let text = redact(text);
    text[..text.floor_char_boundary(bytes)].to_owned()
}

/// Redacts the content of a file. Nothing remains of a binary file, which may be a key store, or of a file that is named
/// after the secret in it, such as `db_password`.
#[must_use]
pub fn redact_file(path: &str, text: &str) -> String {
    let name = path.rsplit('/').next().unwrap_or(path).trim_end_matches(".txt");
    let is_secret = (name.ends_with(".key") || secret_name(name).is_some()) && !text.starts_with("#!");
    if is_secret || text.contains('\0') { format!("{REMOVED}\n") } else { redact(text) }
}

/// Redacts an application log, in which the lines of several scripts are interleaved.
#[derive(Debug, Default)]
pub struct LogRedactor(BTreeMap<String, Redactor>);

impl LogRedactor {
    /// How many earlier lines it needs to notice that a line is part of a longer secret.
    pub const CONTEXT: usize = SECRET_LINES_MAX;

    /// Redacts the next line, which has the form `TIME LABEL: TEXT`.
    pub fn line(&mut self, line: &str) -> String {
        let parts = line.split_once(' ').and_then(|(time, rest)| Some((time, rest.split_once(": ")?)));
        match parts {
            Some((time, (label, text))) if time.ends_with('Z') && !label.contains(' ') => {
                format!("{time} {label}: {}", self.0.entry(label.into()).or_default().line(text))
            }
            _ => redact(line),
        }
    }
}

#[derive(Debug, Default)]
struct Redactor {
    scanner: Scanner,
    /// A secret that began on an earlier line, and how many lines ago.
    open: Option<(Continuation, usize)>,
}

impl Redactor {
    fn line(&mut self, line: &str) -> String {
        let body = line.trim_start();
        let indent = &line[..line.len() - body.len()];
        if body.is_empty() {
            return line.into();
        }
        let open = self.open.take().filter(|(_, lines)| *lines < SECRET_LINES_MAX);
        let continues = match open.map(|(how, _)| how) {
            Some(Continuation::Until(end)) => match body.split_once(end) {
                Some(("", rest)) => return format!("{indent}{end}{}", self.scan(rest)),
                Some((_, rest)) => return format!("{indent}{REMOVED}{end}{}", self.scan(rest)),
                None => true,
            },
            Some(Continuation::Indented(column)) => {
                indent.len() > column
                    || (indent.len() == column && body.starts_with("- ") && !body.contains(": "))
            }
            Some(Continuation::Base64) => is_base64(body),
            None => false,
        };
        self.open = match open {
            Some((how, lines)) if continues => Some((how, lines + 1)),
            _ if is_key_line(body) => Some((Continuation::Base64, 0)),
            _ => return self.scan(line),
        };
        format!("{indent}{REMOVED}")
    }

    fn scan(&mut self, line: &str) -> String {
        let (redacted, continuation) = self.scanner.line(line);
        self.open = continuation.map(|how| (how, 0));
        redacted
    }
}

fn is_base64(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
}

/// Recognizes the middle of a key whose first line is missing. Paths and hashes have few capitals.
fn is_key_line(text: &str) -> bool {
    let is_frequent = |class: fn(&u8) -> bool| text.bytes().filter(class).count() > text.len() / 8;
    text.len() >= KEY_LINE_MIN
        && is_base64(text)
        && is_frequent(u8::is_ascii_uppercase)
        && is_frequent(u8::is_ascii_lowercase)
}
