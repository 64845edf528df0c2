//! Changes to single values, and merges.

use farm_module::draft::TablePath::{Listed, Named, Root};
use farm_module::draft::{Interruption, SettingsText, hunks, merge};
use farm_module::{Definition, File, Files};
use proptest::prelude::*;

const TEXT: &str = r#"# Shop
kind = "farm"

[macros]
# Also in
# the firewall.
PORT   = "80" # not 443

[[vip]]
address = "192.0.2.10"

[[service]]
vip = "192.0.2.10"
port = "%PORT%"

[[check]]
name = "web"
"#;

#[test]
fn a_value_changes_without_its_comments_and_macros() {
    let mut text = SettingsText::parse(TEXT).unwrap();
    let port = text.macro_of(&Listed("service", 0).key("port")).unwrap();
    assert_eq!((text.line(&port), text.comment(&port).as_deref()), (Some(7), Some("Also in the firewall.")));
    text.set(&port, "81");
    text.set(&Listed("vip", 0).key("address"), "192.0.2.99");
    text.set(&Root.key("maxloop"), "5");
    assert_eq!(
        text.as_str(),
        TEXT.replace("80", "81").replace(".10", ".99").replace("\"farm\"", "\"farm\"\nmaxloop = 5")
    );
}

#[test]
fn tables_are_added_beside_their_kind_and_removed() {
    let mut text = SettingsText::parse(TEXT).unwrap();
    text.push("service", &[("port", "53")]);
    assert_eq!(text.as_str(), TEXT.replace("[[check]]", "[[service]]\nport = 53\n\n[[check]]"));
    text.remove("service", 1);
    text.remove("service", 1);
    assert_eq!((text.as_str(), text.unused_name("check", "web")), (TEXT, "web2".into()));

    let mut inline = SettingsText::parse("service = [{ port = 1 }]\nvip = 3\n").unwrap();
    inline.set(&Listed("service", 0).key("port"), "2");
    inline.push("service", &[("port", "3")]);
    inline.set(&Listed("vip", 0).key("address"), "::1");
    assert_eq!(inline.as_str(), "service = [{ port = 2 }, { port = 3 }]\nvip = 3\n");
}

/// One file with a line break for each space; `-` is no file.
fn files(text: &str) -> Files {
    let file = File { bytes: text.replace(' ', "\n").into(), executable: false };
    Files((text != "-").then(|| ("f".into(), file)).into_iter().collect())
}

#[test]
fn a_merge_takes_both_changes_and_reports_what_it_drops() {
    for (base, ours, theirs, result, collides) in [
        ("a b c ", "A b c ", "a B c d ", "A B c d ", false),
        ("a b c ", "A b c ", "A b ", "A b ", false),
        ("a b c ", "A b c ", "X b C ", "A b C ", true),
        ("a ", "a b ", "a c ", "a b ", true),
        ("a ", "A", "a b ", "A", true),
        ("a ", "a ", "-", "-", false),
        ("a ", "-", "b ", "-", true),
        ("-", "-", "b ", "b ", false),
        ("\0 a b ", "\0 A b ", "\0 a B ", "\0 A b ", true),
    ] {
        let merged = merge(&files(base), &files(ours), &files(theirs));
        assert_eq!(
            (merged.files, merged.collisions == ["f"]),
            (files(result), collides),
            "{ours:?} and {theirs:?}"
        );
    }
}

#[test]
fn only_services_that_cannot_change_in_place_are_interrupted() {
    let module = |mode: &str, criterion: &str| {
        let mut text = SettingsText::parse("kind = 'farm'").unwrap();
        text.push("vip", &[("address", "192.0.2.1")]);
        text.push("vip", &[("address", "192.0.2.2"), ("mode", mode)]);
        for (vip, port, criterion) in [
            ("192.0.2.1", "1", "source-port"),
            ("192.0.2.2", "2", criterion),
            ("192.0.2.2", "3", "source-port"),
        ] {
            text.push(
                "service",
                &[("vip", vip), ("protocol", "tcp"), ("port", port), ("criterion", criterion)],
            );
        }
        Files([("module.toml".into(), File { bytes: text.as_str().into(), executable: false })].into())
    };
    let ports_left = |new: Files| -> Option<Vec<u16>> {
        let first = Interruption::between("web", &module("directed", "source-port"), &new)?;
        Some(
            Definition::parse("web", first.files)
                .unwrap()
                .services
                .iter()
                .map(|(service, _)| service.port.first())
                .collect(),
        )
    };
    assert_eq!(ports_left(module("directed", "source-port")), None);
    assert_eq!(ports_left(module("directed", "source-address")), Some(vec![1, 3]));
    assert_eq!(ports_left(module("flood", "source-port")), Some(vec![1]));
}

#[test]
fn a_difference_that_is_too_large_to_compare_is_one_hunk() {
    let starts = |between: usize| {
        let [old, new] =
            ["a", "b"].map(|line| format!("same\n{line}\n{}{line}\nsame\n", "\n".repeat(between)));
        hunks(&old, &new).iter().map(|hunk| (hunk.start, hunk.added.len())).collect::<Vec<_>>()
    };
    assert_eq!(starts(1021), [(1, 1), (1023, 1)]);
    assert_eq!(starts(1022), [(1, 1024)]);
}

proptest! {
    #[test]
    fn any_text_is_read_back(value in "(?s).*") {
        let (mut text, key) = (SettingsText::parse(TEXT).unwrap(), Named("env").key("A"));
        text.set(&key, &value);
        prop_assert_eq!(text.get(&key), Some(&*value));
    }

    #[test]
    fn hunks_turn_the_old_text_into_the_new_one(old in "[ab\n]{0,30}", new in "[ab\n]{0,30}") {
        let mut lines: Vec<_> = old.split_inclusive('\n').collect();
        for hunk in hunks(&old, &new).into_iter().rev() {
            let removed: Vec<_> = lines.splice(hunk.start..hunk.start + hunk.removed.len(), hunk.added).collect();
            prop_assert_eq!(removed, hunk.removed);
        }
        prop_assert_eq!(&lines.concat(), &new);
    }
}
