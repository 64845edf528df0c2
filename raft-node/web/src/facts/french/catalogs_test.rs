//! Compares the French catalogs with their English sources, and all French texts with the glossary.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use farm_core::code::ConditionCode;
use farm_proto::v1;

use super::{DOCTOR, FACTS, PROBLEMS, catalog, sentence};

const ENGLISH: &str = include_str!("../../../../../proto/facts.txt");
const CODES: &str = include_str!("../../../../../docs/operate/codes.md");
const CHECKS: &str = include_str!("../../../../../docs/operate/doctor.md");

/// The code and the rest of each row of the tables in a page of the manual.
fn rows(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` | "))
}

/// The rows of `codes.md` that have one of `sources` in the column "from".
fn codes_from(sources: &[&str]) -> impl Iterator<Item = (&'static str, &'static str)> {
    rows(CODES).filter(|(_, rest)| {
        rest.split(" | ").take(1).flat_map(|from| from.split(", ")).any(|from| sources.contains(&from))
    })
}

#[track_caller]
fn assert_same<'a>(needed: impl Iterator<Item = &'a str>, translated: impl Iterator<Item = &'a str>) {
    let (needed, translated): (BTreeSet<_>, BTreeSet<_>) = (needed.collect(), translated.collect());
    assert!(needed == translated, "missing: {:?}, stale: {:?}", &needed - &translated, &translated - &needed);
}

fn value_names(template: &str) -> BTreeSet<&str> {
    template
        .split(['{', '}'])
        .skip(1)
        .step_by(2)
        .filter_map(|placeholder| placeholder.split(':').next())
        .collect()
}

#[test]
fn every_fact_has_a_sentence_that_shows_all_its_values() {
    assert_same(catalog(ENGLISH).into_keys(), FACTS.keys().copied());
    for (code, english) in catalog(ENGLISH) {
        assert_eq!(value_names(english), value_names(FACTS[code]), "{code}");
        let value =
            |name: &str| v1::FactValue { name: name.into(), text: format!("<{name}>"), code: String::new() };
        let fact =
            v1::Fact { code: code.into(), values: value_names(english).into_iter().map(value).collect() };
        let written = sentence(&fact).unwrap_or_else(|| panic!("{code} has an unknown format"));
        assert!(fact.values.iter().all(|value| written.contains(&value.text)), "{code}: {written}");
    }
}

#[test]
fn every_refusal_has_a_meaning() {
    let refusals = codes_from(&["cluster", "node", "http", "module"]).map(|(code, _)| code);
    let shared_with_farmctl = ["router_unknown", "timeout"];
    assert_same(refusals.chain(shared_with_farmctl), PROBLEMS.keys().copied());
}

#[test]
fn every_check_of_the_doctor_has_a_subject() {
    let tables = CHECKS.split_once("| check |").unwrap().1;
    assert_same(rows(tables).map(|(check, _)| check), DOCTOR.keys().copied());
}

#[test]
fn catalogs_are_sorted_and_have_each_code_once() {
    for lines in [include_str!("facts.txt"), include_str!("problems.txt"), include_str!("doctor.txt")] {
        let codes: Vec<_> = lines.lines().map(|line| line.split_once('\t').expect(line).0).collect();
        assert_eq!(codes.windows(2).find(|pair| pair[0] >= pair[1]), None);
    }
}

/// The English and French texts of the `texts!` tables in and below `path`.
fn page_texts(path: &Path) -> Vec<(String, String)> {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().flat_map(|entry| page_texts(&entry.unwrap().path())).collect();
    }
    let source = fs::read_to_string(path).unwrap().replace("\\\"", "");
    let tables = source.split("texts! {\n").skip(1).filter_map(|rest| rest.split("}\n").next());
    let pairs = |row: &str| -> Vec<_> {
        let texts: Vec<_> = row.split('"').skip(1).step_by(2).map(String::from).collect();
        let (english, french) = texts.split_at(texts.len() / 2);
        english.iter().cloned().zip(french.iter().cloned()).collect()
    };
    tables.flat_map(|table| table.split("\";\n")).flat_map(pairs).collect()
}

fn translations() -> Vec<(String, String)> {
    let mut all = page_texts(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    assert!(all.contains(&("Logs".into(), "Journaux".into())), "the texts of the pages were not found");
    all.extend(
        catalog(ENGLISH)
            .into_iter()
            .filter_map(|(code, english)| Some((english.into(), (*FACTS.get(code)?).into()))),
    );
    all.extend(ConditionCode::ALL.iter().map(|code| (code.row().english.into(), code.row().french.into())));
    all
}

/// The words of a text between single spaces, without values, keys and commands.
fn prose(text: &str) -> String {
    let outside: String = text.split(['{', '}', '`', '[', ']', '<', '>']).step_by(2).collect();
    let before_command = outside.split("farmctl ").next().unwrap_or_default();
    format!(" {} ", before_command.to_lowercase().replace(|c: char| !c.is_alphanumeric() && c != '-', " "))
}

#[test]
fn facts_and_pages_use_the_terms_of_the_glossary() {
    let glossary = catalog(include_str!("glossary.txt"));
    let mut wrong = Vec::new();
    for (english, french) in translations() {
        let (english, french) = (prose(&english), french.to_lowercase());
        for (terms, stems) in &glossary {
            let is_used = terms.split('|').any(|term| english.contains(&format!(" {term} ")));
            if is_used && !stems.split('|').any(|stem| french.contains(stem)) {
                wrong.push(format!("{terms} is {stems}: {french}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn facts_and_pages_follow_french_typography() {
    let meanings = PROBLEMS.values().chain(DOCTOR.values()).map(ToString::to_string);
    let is_wrong = |text: &String| {
        let text = text.split('`').step_by(2).collect::<Vec<_>>().join("command");
        let lacks_space = |word: &str| {
            word.chars().count() > 1 && (word.ends_with([':', ';', '?', '»']) || word.starts_with('«'))
        };
        text.contains(['\'', '“', '”']) || text.contains("...") || text.split_whitespace().any(lacks_space)
    };
    let wrong: Vec<_> =
        translations().into_iter().map(|(_, french)| french).chain(meanings).filter(is_wrong).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}
