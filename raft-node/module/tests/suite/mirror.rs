//! Mirror modules: `[replicate]`, their scripts, their changes and their import.

use std::path::PathBuf;

use farm_core::id::FeatureLevel;
use farm_module::draft::{SettingsText, TablePath};
use farm_module::safekit::{Origin, Outcome, convert};
use farm_module::{Definition, File, Files, Finding, diff};

const SETTINGS: &str = r#"kind = "mirror"
[replicate]
directories = [
  "/var/lib/shop/",
  "/etc//shop",
]
size = "1TiB"
private_network = true
nodes = ["b", "a"]
prefer = "a"
"#;
const SCRIPTS: [&str; 2] = ["bin/start_prim", "bin/stop_prim"];

fn files(settings: (&str, &str), scripts: &[&str]) -> Files {
    let texts = scripts.iter().map(|path| (*path, "#!/bin/sh\n")).chain([settings]);
    Files(texts.map(|(path, text)| (path.into(), File { bytes: text.into(), executable: true })).collect())
}

fn with(old: &str, new: &str) -> Result<Definition, Vec<Finding>> {
    assert!(SETTINGS.contains(old));
    Definition::parse("shop", files(("module.toml", &SETTINGS.replace(old, new)), &SCRIPTS))
}

#[test]
fn directories_are_normalized_and_the_size_is_rounded_up() {
    let replicate = with("1TiB", "65537KiB").unwrap().replicate.unwrap();
    assert_eq!(format!("{:?}", replicate.directories), r#"["/etc/shop", "/var/lib/shop"]"#);
    assert_eq!(replicate.size, 65 << 20);
}

#[test]
fn each_mistake_is_reported_once_with_its_line() {
    for (old, new, line, expected) in [
        ("/etc//shop", "shop", 5, "must begin with /"),
        ("/etc//shop", "/srv/../etc", 5, "must not contain .."),
        ("/etc//shop", "/srv/a, /srv/b", 5, "a comma"),
        ("/etc//shop", "/srv/a\\n", 5, "control character"),
        ("/etc//shop", "/etc/", 5, "system files"),
        ("/etc//shop", "/var/lib/farm/x", 5, "system files"),
        ("/etc//shop", "/var/lib/shop/log", 5, "overlaps /var/lib/shop"),
        ("\"1TiB\"", "20", 7, "has no unit"),
        ("1TiB", "1MiB", 7, "is not 64MiB to 15TiB"),
        ("true", "\"yes\"", 8, "is not true or false"),
        ("\"b\", ", "", 9, "is not a list of 2"),
        ("\"b\"", "\"a\"", 9, "listed twice"),
        ("\"b\"", "\"B\"", 9, "not a valid node name"),
        ("= \"a\"", "= \"c\"", 10, "is not \"a\" or \"b\""),
        ("prefer = \"a\"", "[weights]\na = 1", 10, "no weights"),
        (SETTINGS, "kind = \"mirror\"", 1, "[replicate] is missing"),
    ] {
        let found = with(old, new).unwrap_err();
        assert!(
            matches!(&found[..], [only] if only.line == Some(line) && only.fact.contains(expected)),
            "{new}: {found:?}"
        );
    }
    let found = with("mirror", "farm").unwrap_err();
    assert!(found.iter().any(|finding| finding.fact.code == "replicate_without_mirror"));
}

#[test]
fn a_mirror_needs_the_scripts_of_a_primary() {
    let wrong = |scripts: &[&str]| -> Vec<String> {
        let found = Definition::parse("shop", files(("module.toml", SETTINGS), scripts)).unwrap_err();
        found.into_iter().map(|finding| finding.file).collect()
    };
    assert_eq!(wrong(&[]), SCRIPTS);
    assert_eq!(wrong(&[SCRIPTS[0], SCRIPTS[1], "bin/start_both"]), ["bin/start_both"]);
}

#[test]
fn the_preferred_primary_can_change_and_the_volume_can_only_grow() {
    let [old, preferred] = [("", ""), ("= \"a\"", "= \"b\"")].map(|(old, new)| with(old, new).unwrap());
    assert_eq!(diff(Some(&old), &preferred)[0].text.text, "[replicate] prefer: a → b");
    for (before, after, level, refusal) in [
        ("= \"a\"", "= \"b\"", 4, None),
        ("1TiB", "2TiB", 5, None),
        ("1TiB", "2TiB", 4, Some("growth_needs_level")),
        ("1TiB", "1000GiB", 5, Some("mirror_only_grows")),
        ("1TiB", "1025GiB", 5, Some("mirror_only_grows")),
        ("\"/etc//shop\"", "\"/etc/shop\", \"/srv/shop\"", 5, None),
        ("\"/etc//shop\"", "\"/etc/shop\", \"/srv/shop\"", 4, Some("growth_needs_level")),
        ("/etc//shop", "/srv/shop", 5, Some("mirror_directory_stays")),
        ("prefer = \"a\"", "engine = \"md\"", 5, Some("mirror_fixed")),
    ] {
        let replaced = with(before, after).unwrap().ensure_can_replace(&old, FeatureLevel(level));
        assert_eq!(replaced.err().map(|problem| problem.observed().code).as_deref(), refusal, "{after}");
    }
    assert_eq!([3, 4].map(|level| old.ensure_supported(FeatureLevel(level)).is_ok()), [false, true]);
}

#[test]
fn a_small_volume_grows_by_more_than_the_room_for_its_metadata() {
    let old = with("1TiB", "64MiB").unwrap();
    let grows = |size| with("1TiB", size).unwrap().ensure_can_replace(&old, FeatureLevel::VOLUMES).is_ok();
    assert_eq!(["68MiB", "72MiB"].map(grows), [false, true]);
}

#[test]
fn a_mirror_is_encrypted_unless_its_network_is_private() {
    let private = with("", "").unwrap();
    assert!(!private.replicate.as_ref().unwrap().encrypted);
    for new in ["", "private_network = false"] {
        let encrypted = with("private_network = true", new).unwrap();
        assert!(encrypted.replicate.as_ref().unwrap().encrypted);
        assert_eq!(
            [4, 5].map(|level| encrypted.ensure_supported(FeatureLevel(level)).is_ok()),
            [false, true]
        );
        assert_eq!(
            diff(Some(&private), &encrypted)[0].text.text,
            "[replicate] private_network: true → false"
        );
    }
}

#[test]
fn an_imported_mirror_lacks_only_what_safekit_does_not_know() {
    let config = r#"<safe><macro name="Data" value="/var/lib/pgsql"/>
<service mode="mirror" defaultprim="NODE1" failover="on">
<heart pulse="700"><heartbeat name="default" ident="flow"/></heart>
<rfs async="second" acl="off"><replicated dir="%Data%" mode="read_only"/><replicated dir="/srv/wal">
<notreplicated path="tmp"/></replicated></rfs>
<vip><interface_list><interface><real_interface><virtual_addr addr="192.0.2.10" where="one_side_alias"/>
</real_interface></interface></interface_list></vip>
<errd><proc name="postgres" action="restart" class="prim"/></errd>
<check><tcp ident="a" when="prim"><to addr="192.0.2.10" port="5432"/></tcp></check><user/></service></safe>"#;
    let source = files(("conf/userconfig.xml", config), &[SCRIPTS[0], SCRIPTS[1], "bin/start_both"]);
    let mut imported = convert("shop", &source, &Origin { name: "shop", resolve: &|_| None }).unwrap();
    let left_out = imported.notes.iter().filter(|note| note.outcome == Outcome::LeftOut);
    let left_out: Vec<_> = left_out.map(|note| (&*note.file, note.line)).collect();
    assert_eq!(left_out, [("conf/userconfig.xml", Some(5))]);

    let file = imported.files.0.get_mut("module.toml").unwrap();
    let mut text = SettingsText::parse(file.as_text().unwrap()).unwrap();
    text.set(&TablePath::Named("replicate").key("size"), "1GiB");
    file.bytes = text.as_str().into();
    let definition = Definition::parse("shop", imported.files).unwrap();
    assert_eq!((definition.processes.len(), definition.checks.len()), (1, 1));
    let replicate = definition.replicate.unwrap();
    assert_eq!(replicate.directories, ["/srv/wal", "/var/lib/pgsql"].map(PathBuf::from));
    assert_eq!(replicate.prefer.as_deref(), Some("node1"));
}
