//! Finds the code and the values of a sentence that was stored as plain text: a line of an application log, the result of a
//! self-test, or the message of an `io::Error`.
//!
//! The whole text must fit a sentence of `proto/facts.txt`. Anything else is foreign, and stays as it is.

use std::cmp::Reverse;
use std::sync::LazyLock;

use farm_proto::v1;

use super::{CAUSES, ENGLISH, catalog};
use crate::facts::is_command;

/// Limits on the work for one text, which a script can write.
const BYTES_MAX: usize = 1024;
const ATTEMPTS_MAX: usize = 24;
/// A pattern with fewer letters, such as `of {unit}`, fits too much foreign text. It is only tried for a value.
const SENTENCE_LETTERS: usize = 6;
const VALUE_LETTERS: usize = 2;
/// The facts that only join two others: separator, code and names.
const JOINTS: [(&str, &str, [&str; 2]); 2] =
    [("; ", "sequence", ["first", "second"]), (": ", "with_reason", ["state", "reason"])];

/// The most specific first.
static PATTERNS: LazyLock<Vec<Pattern>> = LazyLock::new(|| {
    let mut all: Vec<_> = catalog(ENGLISH).into_iter().map(|(code, text)| Pattern::new(code, text)).collect();
    all.sort_by_key(|pattern| Reverse(pattern.letters));
    all
});

struct Pattern {
    code: &'static str,
    start: &'static str,
    /// The name of each value, and the words after it.
    values: Vec<(&'static str, &'static str)>,
    letters: usize,
}

impl Pattern {
    fn new(code: &'static str, sentence: &'static str) -> Self {
        let words = sentence.split(['{', '}']).step_by(2);
        let letters = words.flat_map(str::chars).filter(char::is_ascii_alphabetic).count();
        let mut parts = sentence.split('{');
        let start = parts.next().unwrap_or_default();
        Self { code, start, values: parts.filter_map(|part| part.split_once('}')).collect(), letters }
    }

    /// The name and the text of each value.
    fn split<'t>(&self, text: &'t str) -> Option<Vec<(&'static str, &'t str)>> {
        let rest = text.strip_prefix(self.start)?;
        let Some((&(last, end), others)) = self.values.split_last() else {
            return rest.is_empty().then(Vec::new);
        };
        let (mut rest, mut found) = (rest.strip_suffix(end)?, Vec::new());
        for &(name, words) in others {
            let (value, after) = rest.split_once(words)?;
            found.push((name, value));
            rest = after;
        }
        found.push((last, rest));
        Some(found)
    }
}

pub(super) fn recognize(text: &str) -> Option<v1::Fact> {
    Search { attempts: ATTEMPTS_MAX }.find(text, SENTENCE_LETTERS)
}

struct Search {
    attempts: usize,
}

impl Search {
    fn find(&mut self, text: &str, letters: usize) -> Option<v1::Fact> {
        // A single word may be a name, such as that of a module `stop`.
        if text.len() > BYTES_MAX || !text.contains(' ') {
            return None;
        }
        self.attempts = self.attempts.checked_sub(1)?;
        let mut patterns = PATTERNS.iter().take_while(|pattern| pattern.letters >= letters);
        patterns.find_map(|pattern| self.fit(pattern, text)).or_else(|| self.joined(text))
    }

    fn fit(&mut self, pattern: &Pattern, text: &str) -> Option<v1::Fact> {
        let values = pattern.split(text)?;
        let mut fact = v1::Fact { code: pattern.code.into(), values: Vec::new() };
        for (name, value) in values {
            if CAUSES.contains(&name) {
                add(&mut fact, name, value, None);
                continue;
            }
            // Such a value has swallowed a neighbouring sentence.
            if value.contains("; ") || (value.contains(": ") && !text.ends_with(value)) {
                return None;
            }
            let nested = self.find(value, VALUE_LETTERS);
            // Many programs write "cannot {action}", so the action must be one of Farm's.
            if nested.is_none() && (name == "action" || is_prose(value)) {
                return None;
            }
            add(&mut fact, name, value, nested);
        }
        Some(fact)
    }

    /// Two parts, of which at least one is known.
    fn joined(&mut self, text: &str) -> Option<v1::Fact> {
        JOINTS.into_iter().find_map(|(separator, code, names)| {
            let (head, tail) = text.split_once(separator)?;
            let mut fact = v1::Fact { code: code.into(), values: Vec::new() };
            for (name, part) in names.into_iter().zip([head, tail]) {
                add(&mut fact, name, part, self.find(part, SENTENCE_LETTERS));
            }
            fact.values.iter().any(|value| !value.code.is_empty()).then_some(fact)
        })
    }
}

/// Whether a value is more than names, numbers or a command.
fn is_prose(value: &str) -> bool {
    let words = value.split(' ').filter(|word| word.chars().all(|c| c.is_ascii_lowercase()));
    value.contains(": ") || (words.count() > 1 && !is_command(value))
}

fn add(fact: &mut v1::Fact, name: &str, text: &str, nested: Option<v1::Fact>) {
    let v1::Fact { code, values } = nested.unwrap_or_default();
    fact.values.push(v1::FactValue { name: name.into(), text: text.into(), code });
    let below = |value: v1::FactValue| v1::FactValue { name: format!("{name}.{}", value.name), ..value };
    fact.values.extend(values.into_iter().map(below));
}
