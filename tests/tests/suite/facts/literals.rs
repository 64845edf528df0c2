//! Finds English sentences in the daemon's sources that have no code, and therefore no translation.

use anyhow::{Result, ensure};

use crate::structure::product_code;

const EXCEPTIONS: &str = include_str!("english.txt");
/// Nearly every English sentence has one of these words.
const WORDS: &str =
    "a an are be cannot could did does for has have is it must no not of the this to was were with";
/// The text in these calls is translated, or is not for the console.
const CALLS: &str =
    "fact! texts! debug! info! warn! error! assert! assert_eq! assert_ne! unreachable! panic! expect allow";

fn is_among(list: &str, word: &str) -> bool {
    list.split(' ').any(|known| known == word)
}

/// The length of the comment, literal or single character at the start of `source`.
fn token_length(source: &str) -> Option<usize> {
    let through = |from: usize, end: &str| Some(from + source[from..].find(end)? + end.len());
    match source.as_bytes() {
        [b'/', b'/', ..] => through(2, "\n"),
        [b'r', b'#', b'"', ..] => through(3, "\"#"),
        [b'\'', b'\\', ..] => through(3, "'"),
        [b'\'', _, b'\'', ..] => Some(3),
        bytes @ [b'"', ..] => {
            let mut at = 1;
            while *bytes.get(at)? != b'"' {
                at += if bytes[at] == b'\\' { 2 } else { 1 };
            }
            Some(at + 1)
        }
        _ => source.chars().next().map(char::len_utf8),
    }
}

fn bare_sentences(source: &str) -> Vec<&str> {
    let (mut at, mut open_calls, mut found) = (0, Vec::new(), Vec::new());
    while let Some(length) = token_length(&source[at..]) {
        let (before, token) = (&source[..at], &source[at..at + length]);
        match token {
            "(" | "[" | "{" => {
                open_calls.extend(
                    before.trim_end().rsplit(|c: char| !c.is_alphanumeric() && !"_!".contains(c)).next(),
                );
            }
            ")" | "]" | "}" => _ = open_calls.pop(),
            _ if !token.starts_with('"') || before.ends_with("must_use = ") => {}
            _ if open_calls.iter().any(|call| is_among(CALLS, call)) => {}
            _ => found.push(&token[1..length - 1]),
        }
        at += length;
    }
    found.retain(|text| text.split(' ').count() > 2 && text.split(' ').any(|word| is_among(WORDS, word)));
    found
}

fn is_excepted(path: &str, text: &str) -> bool {
    let lines = EXCEPTIONS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| line.split_once('\t').unwrap_or((line, "")))
        .any(|(place, start)| path.starts_with(&format!("raft-node/{place}")) && text.starts_with(start))
}

#[test]
fn every_sentence_that_the_console_can_show_is_a_fact() -> Result<()> {
    let mut bare = Vec::new();
    for (path, source) in product_code("raft-node")? {
        if path.contains("/src/") && !path.contains("/tests") {
            let texts = bare_sentences(&source).into_iter().filter(|text| !is_excepted(&path, text));
            bare.extend(texts.map(|text| format!("{path}: {text}")));
        }
    }
    ensure!(bare.is_empty(), "use fact!, or add an exception to facts/english.txt: {bare:#?}");
    Ok(())
}

#[test]
fn a_bare_sentence_is_found_among_facts_comments_and_commands() {
    let source = r#"// "this is a comment" (
        note(fact!("known", "it is \"(\"", c = '(', d = '"'), "ip -brief link", format!("{name} is bare"));"#;
    assert_eq!(bare_sentences(source), ["{name} is bare"]);
}
