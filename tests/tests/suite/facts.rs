//! `proto/facts.txt` lists every sentence that has a code, and the daemon sends the values from which it can be written.

mod literals;
mod pages;

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use farm_lab::{Mode, Place, shell};
use farm_proto::v1;
use farm_tests::farm::{Farm, LIMIT};
use serde_json::Value;

use crate::structure::{product_code, root};

const LIST: &str = "proto/facts.txt";
const ONE: Place = Place::Node(1);

/// The string literal at the start of `source`, and what follows it.
fn literal(source: &str) -> Option<(String, &str)> {
    let mut chars = source.trim_start().strip_prefix('"')?.chars();
    let mut text = String::new();
    loop {
        match chars.next()? {
            '"' => return Some((text, chars.as_str())),
            '\\' if chars.as_str().starts_with('\n') => chars = chars.as_str().trim_start().chars(),
            '\\' => text.push(chars.next()?),
            other => text.push(other),
        }
    }
}

fn in_sources() -> Result<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    for (path, source) in product_code("raft-node")? {
        let lines: Vec<&str> = source.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        for (code, rest) in lines.join("\n").split("fact!(").skip(1).filter_map(literal) {
            let (sentence, _) =
                literal(&rest[1..]).with_context(|| format!("{path}: {code} needs a plain literal"))?;
            let other = all.insert(code.clone(), sentence.clone());
            ensure!(other.is_none_or(|other| other == sentence), "{path}: {code} stands for two sentences");
        }
    }
    Ok(all)
}

#[test]
fn the_list_is_current() -> Result<()> {
    let list: String = in_sources()?.iter().map(|(code, sentence)| format!("{code}\t{sentence}\n")).collect();
    if std::env::var_os("FARM_REWRITE").is_some() {
        std::fs::write(root().join(LIST), &list)?;
    }
    ensure!(
        std::fs::read_to_string(root().join(LIST))? == list,
        "{LIST} is outdated: run this test with FARM_REWRITE=1"
    );
    Ok(())
}

/// Writes the sentence from the list, as a client would in its own language.
fn write(list: &str, fact: &v1::Fact) -> Option<String> {
    let sentence = list.lines().find_map(|line| line.strip_prefix(&fact.code)?.strip_prefix('\t'))?;
    let part = |(at, part): (usize, &str)| {
        if at % 2 == 0 {
            return Some(part.to_owned());
        }
        let (text, nested) = fact.value(part)?;
        nested.map_or(Some(text.into()), |nested| write(list, &nested))
    };
    sentence.split(['{', '}']).enumerate().map(part).collect()
}

/// The field `coded_FIELD` of `object` must give the sentence in `field`.
pub(crate) fn ensure_coded(object: &Value, field: &str) -> Result<()> {
    let fact = serde_json::from_value(object[format!("coded_{field}")].clone())
        .with_context(|| object.to_string())?;
    let written = write(&std::fs::read_to_string(root().join(LIST))?, &fact);
    ensure!(written.is_some() && written.as_deref() == object[field].as_str(), "{written:?} from {object}");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn conditions_and_events_have_codes_and_values_but_no_secrets() -> Result<()> {
    let farm = Farm::up("con-facts", Mode::Directed)?;
    farm.farmctl(ONE, &["node", "maintenance", "on", "node2", "--reason", "password=hunter2secret"])?;
    farm.farmctl(ONE, &["node", "maintenance", "off", "node2"])?;
    farm.farmctl(ONE, &["node", "maintenance", "on", "node2", "--reason", "{name} <b>"])?;
    farm.namespace(Place::Node(3)).ip("link set eth0 down\n")?;
    farm.await_status(ONE, "node3 is missed", LIMIT, |status| {
        status.conditions.iter().any(|c| c.code == "node_silent")
    })?;
    let status: Value = farm.farmctl_json(ONE, &["cluster", "status"])?;
    status["conditions"]
        .as_array()
        .context("conditions")?
        .iter()
        .try_for_each(|condition| ensure_coded(condition, "cause"))?;

    let printed = shell::await_value("the failure is recorded", LIMIT, || {
        Ok(Some(farm.farmctl(ONE, &["--json", "events", "--all", "--last", "500"])?)
            .filter(|events| events.contains("node3 does not respond")))
    })?;
    ensure!(!printed.contains("hunter2secret") && printed.contains("[removed]"), "{printed}");
    for line in printed.lines().filter(|line| !line.contains("[removed]")) {
        ensure_coded(&serde_json::from_str(line)?, "text")?;
    }
    Ok(())
}
