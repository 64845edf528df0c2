//! `conf/farmd.toml` has every key, with its real default. The reference in the manual is generated from that file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::{Config, File};

const EXAMPLE: &str = include_str!("../../../conf/farmd.toml");

/// The sections and keys of the example, also those that are commented out.
fn settings() -> impl Iterator<Item = &'static str> {
    EXAMPLE.lines().filter(|line| !line.is_empty() && !line.starts_with("# "))
}

/// The keys that the daemon accepts below `header`. serde lists them when it refuses another one.
fn accepted(header: &str) -> BTreeSet<String> {
    let error = toml::from_str::<File>(&format!("{header}\nunknown = 1")).expect_err(header);
    let (_, keys) = error.message().split_once("expected").expect("a list of keys");
    keys.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

#[test]
fn the_example_has_every_key() {
    let mut sections: BTreeMap<&str, (&str, BTreeSet<String>)> = BTreeMap::new();
    let mut section = "";
    for line in settings().map(|line| line.trim_start_matches('#')) {
        let (parent, key) = if let Some((key, _)) = line.split_once(" = ") {
            (section, key)
        } else {
            section = line.trim_matches(['[', ']']);
            sections.entry(section).or_default().0 = line;
            section.rsplit_once('.').unwrap_or(("", section))
        };
        sections.entry(parent).or_default().1.insert(key.to_owned());
    }
    for (header, keys) in sections.into_values() {
        assert_eq!(keys, accepted(header), "{header}");
    }
}

#[test]
fn the_defaults_in_the_example_change_nothing() {
    let with = |is_set: &dyn Fn(&str) -> bool| {
        let lines = settings().map(|line| line.trim_start_matches('#')).filter(|line| is_set(line));
        let config = Config::parse(&lines.collect::<Vec<_>>().join("\n"), Path::new("x"), None);
        format!("{:?}", config.expect("the example is valid with every key"))
    };
    let is_default = |line: &str| {
        line.contains(" = ") && !line.ends_with("# example") && !settings().any(|set| set == line)
    };
    assert_eq!(with(&|_| true), with(&|line| !is_default(line)));
}
