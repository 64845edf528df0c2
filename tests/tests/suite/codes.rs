//! `docs/operate/codes.md` has every stable code that the sources can produce, and no other.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::{Context, Result, ensure};
use farm_core::code::{ConditionCode, EventCode, Severity};
use farmctl::args::parse_cure;

use crate::structure::{product_code, root};

const PAGE: &str = "docs/operate/codes.md";
/// What makes an error or a recommendation with a code, which is then its first literal.
const MAKERS: [&str; 3] = ["Problem::new(", "invalid(", "recommend("];
/// The same within `impl Problem` of the command line.
const OWN_MAKER: (&str, &str) = ("cli/src/error.rs", "Self::new(");
/// First arguments of a maker that are no literal: each passes on a code that is read elsewhere.
const PASSED_ON: [&str; 4] = ["code,", "e.code(),", "problem.code,", "refusal.code,"];
/// Where codes are chosen by a `match`.
const CHOICES: [&str; 3] = [
    "raft-node/core/src/apply/changes.rs",
    "raft-node/consensus/src/denied.rs",
    "raft-node/store/src/error.rs",
];

/// The literal at the start of `text`, if it is `snake_case`.
fn literal(text: &str) -> Option<String> {
    let (inner, _) = text.trim_start().strip_prefix('"')?.split_once('"')?;
    let snake = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    (!inner.is_empty() && inner.chars().all(snake)).then(|| inner.to_owned())
}

/// `text` behind a first argument that is an exit code.
fn behind_exit(text: &str) -> &str {
    let text = text.trim_start();
    let is_exit = text.starts_with("Exit::") || text.starts_with("exit,");
    text.split_once(',').filter(|_| is_exit).map_or(text, |(_, rest)| rest.trim_start())
}

fn made(path: &str, text: &str) -> Result<Vec<String>> {
    let mut codes = Vec::new();
    let own = (path == OWN_MAKER.0).then_some(OWN_MAKER.1);
    for maker in MAKERS.into_iter().chain(own) {
        for (at, _) in text.match_indices(maker) {
            let arguments = behind_exit(&text[at + maker.len()..]);
            let readable =
                maker != "Problem::new(" || PASSED_ON.iter().any(|passed| arguments.starts_with(passed));
            match literal(arguments) {
                Some(code) => codes.push(code),
                None => ensure!(readable, "{path}: no code can be read from {maker}{:.40}", arguments),
            }
        }
    }
    codes.extend(text.match_indices(" code: ").filter_map(|(at, field)| literal(&text[at + field.len()..])));
    if CHOICES.contains(&path) {
        let opening = |c: char| c == '(' || c == '{' || c.is_whitespace();
        let arms =
            text.match_indices("=> ").map(|(at, arrow)| text[at + arrow.len()..].trim_start_matches(opening));
        codes.extend(arms.filter_map(literal));
    }
    Ok(codes)
}

/// Every code of an error or a recommendation in the sources, with one place of it.
fn in_sources() -> Result<BTreeMap<String, String>> {
    let mut codes = BTreeMap::new();
    for directory in ["cli/src", "raft-node", "proto/wire/src", "tests/lab/src"] {
        for (path, text) in product_code(directory)? {
            codes.extend(made(&path, &text)?.into_iter().map(|code| (code, path.clone())));
        }
    }
    Ok(codes)
}

/// The rows of the page: code, where from, meaning, remedy.
fn in_page() -> Result<Vec<[String; 4]>> {
    let text = fs::read_to_string(root().join(PAGE))?;
    let row = |line: &str| {
        let cells: Vec<String> = line.split('|').map(|cell| cell.trim().to_owned()).collect();
        let [_, code, from, meaning, remedy, _] = <[String; 6]>::try_from(cells).ok()?;
        Some([code.trim_matches('`').to_owned(), from, meaning, remedy])
    };
    let rows = text.lines().filter(|line| line.starts_with("| `"));
    rows.map(|line| row(line).with_context(|| format!("four cells: {line}"))).collect()
}

#[test]
fn the_page_has_every_code_and_no_other() -> Result<()> {
    let (sources, page) = (in_sources()?, in_page()?);
    ensure!(sources.len() > 100, "the codes were found: {sources:?}");
    let rows: Vec<&String> = page.iter().map(|[code, ..]| code).collect();
    ensure!(rows.is_sorted_by(|a, b| a < b), "sorted, each once: {rows:?}");
    let from = |wanted: fn(&str) -> bool| -> BTreeSet<&str> {
        page.iter().filter(|[_, from, ..]| from.split(", ").any(wanted)).map(|[code, ..]| &**code).collect()
    };
    let conditions: BTreeSet<&str> = ConditionCode::ALL.iter().map(|code| code.as_str()).collect();
    let made = &conditions | &sources.keys().map(String::as_str).collect();
    let listed = from(|from| from != "event");
    ensure!(made == listed, "not in {PAGE}: {:?}; only there: {:?}", &made - &listed, &listed - &made);
    let unmarked = &conditions - &from(|from| from == "state");
    ensure!(unmarked.is_empty(), "the rows of these conditions lack \"state\": {unmarked:?}");
    for code in from(|from| from == "event") {
        ensure!(EventCode::parse(code).is_some(), "{code} is not an event");
    }
    Ok(())
}

#[test]
fn the_table_of_events_is_current() -> Result<()> {
    const HEAD: &str = "| events | codes |\n|---|---|\n";
    let row = |title: &str, wanted: (Severity, bool)| {
        let codes = EventCode::ALL.iter().filter(|code| (code.row().severity, code.row().notifies) == wanted);
        let codes: Vec<String> = codes.map(|code| format!("`{}`", code.as_str())).collect();
        format!("| {title} | {} |\n", codes.join(", "))
    };
    let rows = [
        row("problems that send a notification", (Severity::Problem, true)),
        row("other problems", (Severity::Problem, false)),
        row("requests, changes and recoveries", (Severity::Normal, false)),
        row("steps of the protocol", (Severity::Routine, false)),
    ]
    .concat();
    ensure!(rows.matches('`').count() == 2 * EventCode::ALL.len(), "an event fits no row");
    let page = fs::read_to_string(root().join(PAGE))?;
    let (text, listed) = page.split_once(HEAD).context("the table of events")?;
    if std::env::var_os("FARM_REWRITE").is_some() {
        return Ok(fs::write(root().join(PAGE), [text, HEAD, &rows].concat())?);
    }
    ensure!(listed == rows, "{PAGE} is outdated: run this test with FARM_REWRITE=1");
    Ok(())
}

#[test]
fn every_row_says_what_to_do_with_commands_that_exist() -> Result<()> {
    for [code, from, meaning, remedy] in in_page()? {
        ensure!(![&from, &meaning, &remedy].iter().any(|cell| cell.is_empty()), "{code} has an empty cell");
        for command in remedy.split('`').skip(1).step_by(2).filter(|quoted| quoted.starts_with("farmctl")) {
            parse_cure(command).map_err(anyhow::Error::msg).context(code.clone())?;
        }
    }
    Ok(())
}

#[test]
fn codes_are_found_however_they_are_written() -> Result<()> {
    let text = r#"Problem::new(Exit::Local, "one", x); Problem::new(
        "two_2", fact); let r = Refusal { code: "three".into() }; Err( invalid("Field.name", x))"#;
    ensure!(made("x.rs", text)? == ["one", "two_2", "three"]);
    let arms = "A => \"four\", B => (\"five\", x), C => \"Not one\", D => {\n (\"six\", x) }";
    ensure!(made(CHOICES[0], arms)? == ["four", "five", "six"]);
    ensure!(made("x.rs", "Problem::new(format!(\"a{b}\"), x)").is_err(), "a code that is put together");
    Ok(())
}
