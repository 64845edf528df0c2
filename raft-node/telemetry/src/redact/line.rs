//! Scans one line word by word, and asks the rules whether a secret begins at or after the word.

use super::words::secret_name;
use super::{REMOVED, named, unnamed};

/// How a secret continues on the following lines.
#[derive(Clone, Copy, Debug)]
pub(super) enum Continuation {
    /// Up to this delimiter.
    Until(&'static str),
    /// While they are indented beyond this column, as in YAML.
    Indented(usize),
    /// While they consist of Base64.
    Base64,
}

/// What a rule has found.
pub(super) struct Secret<'l> {
    /// A slice of the line.
    pub text: &'l str,
    pub continuation: Option<Continuation>,
}

impl<'l> From<&'l str> for Secret<'l> {
    fn from(text: &'l str) -> Self {
        Self { text, continuation: None }
    }
}

impl<'l> Secret<'l> {
    /// `rest` up to the delimiter `end`, which may be on a later line.
    pub fn until(rest: &'l str, end: &'static str) -> Self {
        let open = Self { text: rest, continuation: Some(Continuation::Until(end)) };
        rest.split_once(end).map_or(open, |(text, _)| text.into())
    }
}

/// A word, and the rest of its line.
pub(super) struct Word<'l> {
    pub before: &'l str,
    pub text: &'l str,
    pub after: &'l str,
    /// `text` and `after` together.
    pub onward: &'l str,
    /// The quotation mark of the string that contains the word.
    pub quote: Option<char>,
}

impl<'l> Word<'l> {
    /// The unquoted value at the start of `rest`. It ends with the enclosing string, or where `ends` accepts what follows.
    pub fn value(&self, rest: &'l str, ends: impl Fn(&str) -> bool) -> &'l str {
        let closes = |tail: &str| {
            let outside = self.quote.and_then(|quote| tail.strip_prefix(quote));
            outside.is_some_and(|outside| !outside.starts_with(char::is_alphanumeric))
        };
        up_to(rest, |tail| closes(tail) || ends(tail))
    }

    /// The quoted string or the shell word at the start of `rest`.
    pub fn argument(&self, rest: &'l str) -> &'l str {
        let bare = || self.value(rest, starts_blank).trim_end_matches([',', ':', ';', ')']);
        self.quoted(rest).unwrap_or_else(bare)
    }

    /// The content of the quoted string at the start of `rest`.
    pub fn quoted(&self, rest: &'l str) -> Option<&'l str> {
        let mark = ["\\\"", "\"", "'", "`"].into_iter().find(|mark| rest.starts_with(mark))?;
        let content = &rest[mark.len()..];
        let is_enclosing = self.quote.is_some_and(|quote| mark.starts_with(quote));
        if is_enclosing && (content.is_empty() || content.starts_with([' ', ',', '}', ']', ')'])) {
            return None;
        }
        // A mark in the middle of a word belongs to the value: 'it''s', 'it'\''s'.
        let goes_on = |c: char| c.is_alphanumeric() || (mark == "'" && "'\\".contains(c));
        Some(up_to(content, |tail| tail.strip_prefix(mark).is_some_and(|next| !next.starts_with(goes_on))))
    }

    /// The text from the next argument on, in a command line or in a list such as `["-u", "name"]`.
    pub fn next_arguments(&self) -> Option<&'l str> {
        let listed = self.after.strip_prefix(['"', '\'']).and_then(|rest| rest.strip_prefix(','));
        listed.or(starts_blank(self.after).then_some(self.after)).map(str::trim_start)
    }

    /// The word after this one.
    pub fn next(&self) -> Option<&'l str> {
        self.after.split(|c| !is_word_char(c)).find(|word| !word.is_empty())
    }

    /// Whether the word before this one is among `words`.
    pub fn follows(&self, words: &[&str]) -> bool {
        let previous = self.before.trim_end().rsplit(|c| !is_word_char(c)).next().unwrap_or_default();
        words.iter().any(|word| word.eq_ignore_ascii_case(previous))
    }
}

/// What earlier words say about later ones.
#[derive(Debug, Default)]
pub(super) struct Scanner {
    /// The password options of the program whose arguments are being read.
    options: &'static [&'static str],
    /// The next `value` belongs to a secret `name`, as in Kubernetes and in XML properties.
    value_is_secret: bool,
}

impl Scanner {
    /// Returns the redacted line, and how its last secret continues.
    pub fn line(&mut self, line: &str) -> (String, Option<Continuation>) {
        let (mut redacted, mut continuation) = (String::new(), None);
        let (mut at, mut copied, mut quote) = (0, 0, None);
        while let Some(gap) = line[at..].find(is_word_char) {
            let (before, rest) = line.split_at(at + gap);
            if before[at..].contains([';', '|']) || before[at..].contains("&&") {
                self.options = &[];
            }
            quote = open_quote(quote, before, at);
            let (text, after) = rest.split_at(rest.find(|c| !is_word_char(c)).unwrap_or(rest.len()));
            at = line.len() - after.len();
            let Some(secret) = self.find(&Word { before, text, after, onward: rest, quote }) else {
                continue;
            };
            continuation = secret.continuation;
            if !secret.text.trim().is_empty() {
                let start = secret.text.as_ptr().addr() - line.as_ptr().addr();
                quote = open_quote(quote, &line[..start], at.min(start));
                redacted.extend([&line[copied..start], REMOVED]);
                // Farm appends its own words to text that is already redacted.
                at = start
                    + if line[start..].starts_with(REMOVED) { REMOVED.len() } else { secret.text.len() };
                copied = at;
            }
            if continuation.is_some() {
                break;
            }
        }
        if !line.ends_with(['\\', ',']) {
            self.options = &[];
        }
        (redacted + &line[copied..], continuation)
    }

    fn find<'l>(&mut self, word: &Word<'l>) -> Option<Secret<'l>> {
        self.options = unnamed::password_options(word.text).unwrap_or(self.options);
        let field = word.text.trim_start_matches("param-");
        if matches!(field, "name" | "key" | "Name" | "Key") && !word.before.ends_with('/') {
            self.value_is_secret = word.next().and_then(secret_name).is_some();
        }
        if field.eq_ignore_ascii_case("value") && std::mem::take(&mut self.value_is_secret) {
            return named::announced(word);
        }
        unnamed::find(word, self.options).or_else(|| named::find(word))
    }
}

/// The quotation mark that is open at the end of `text`, if `quote` is open at offset `from`.
fn open_quote(mut quote: Option<char>, text: &str, from: usize) -> Option<char> {
    for (at, mark) in text[from..].char_indices().filter(|(_, c)| matches!(c, '"' | '\'')) {
        let before = &text[..from + at];
        quote = match quote {
            _ if before.ends_with('\\') => quote,
            // After a letter it is an apostrophe.
            None if !before.ends_with(char::is_alphanumeric) => Some(mark),
            _ => quote.filter(|open| *open != mark),
        };
    }
    quote
}

/// `text` up to the first position at which `ends` accepts the rest. A character after a backslash ends nothing.
fn up_to(text: &str, ends: impl Fn(&str) -> bool) -> &str {
    let mut escaped = false;
    for (at, c) in text.char_indices() {
        if !escaped && ends(&text[at..]) {
            return &text[..at];
        }
        escaped = !escaped && c == '\\';
    }
    text
}

pub(super) fn is_word_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.')
}

pub(super) fn starts_blank(text: &str) -> bool {
    text.starts_with(char::is_whitespace)
}
