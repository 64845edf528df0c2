//! The import from SafeKit.

mod meaning;
mod scripts;

use farm_module::safekit::{Imported, Origin, Outcome, convert};
use farm_module::{Definition, File, Files, Finding, diff};
use proptest::prelude::*;

const CONFIG: &str = r#"<?xml version="1.0"?><!DOCTYPE safe>
<safe><!-- <macro name="OLD"/> -->
<macro name="net" value="192.0.2"/>
<macro name="Vip" value='%net%.10'/>
<service mode="farm" boot="on" loop_interval="12" automatic_reboot="on">
<farm><lan name="default"/></farm>
<vip><interface_list><interface check="on"><virtual_interface type="vmac_invisible">
<virtual_addr addr="%Vip%" where="alias"/>
<virtual_addr addr="[2001:db8::10]"/>
</virtual_interface></interface></interface_list>
<loadbalancing_list><group name="G"><cluster><host name="node1" power="3"/></cluster>
<rule port="80" proto="tcp" filter="on_port"/>
<rule port="53" proto="udp" filter="on_ipid" virtual_addr="%Vip%"/>
</group></loadbalancing_list></vip>
<errd><proc name="shop" atleast="2" action="restart" class="both"/></errd>
<check><tcp ident="a" when="both"><to addr="%Vip%" port="80" interval="3"/></tcp>
<ping ident="a" when="pre"><to addr="%net%.1"/></ping>
<custom ident="c" exec="loop"/></check>
<failover><![CDATA[ if (a < b) then stop(); ]]></failover>
<user nicestoptimeout="20"><var name="TEXT" value="5% &amp; &#xe9;"/></user>
</service></safe>"#;

/// `vip.example` is the only name that has an address.
fn import_files(files: &[(&str, &str)]) -> Result<Imported, Vec<Finding>> {
    let files =
        files.iter().map(|(path, text)| ((*path).into(), File { bytes: (*text).into(), executable: false }));
    let resolve = |name: &str| (name == "vip.example").then(|| vec![[192, 0, 2, 77].into()]);
    convert("shop", &Files(files.collect()), &Origin { name: "Shop", resolve: &resolve })
}

fn import(config: &str) -> Result<Imported, Vec<Finding>> {
    let start = "#!/bin/sh\r\n\"$SAFE/safekit\" printi hello\r\n# $SAFEBIN/x\r\n${SAFE}/safekit prim\r\n";
    import_files(&[
        ("conf/userconfig.xml", config),
        ("bin/start_both", start),
        ("bin/stop_both", "#!/bin/sh\n"),
        ("bin/loop", "#!/bin/sh\n"),
        ("bin/stop_both.cmd", ""),
        ("conf/modulekey.p12", ""),
    ])
}

#[test]
fn a_farm_module_keeps_its_meaning() {
    let definition = Definition::parse("shop", import(CONFIG).unwrap().files).unwrap();
    let changes: Vec<_> = diff(None, &definition).into_iter().map(|change| change.text.text).collect();
    for expected in [
        "boot: auto → on",
        "192.0.2.10 tcp port 80 is added (source-port, flood)",
        "2001:db8::10 tcp port 80 is added",
        "192.0.2.10 udp port 53 is added (source-address",
        "node1: not set → 100",
        "command \"shop\" of the host, start_within 30s, at least 2, otherwise restart",
        "tcp.a is added (192.0.2.10:80 every 3s, at most 5s",
        "ping.a2 is added (192.0.2.1 every 10s, at most 5s, rise 1, fall 2, when always, otherwise wait",
        "stop_timeout: 5m → 20s",
        "TEXT=\"5% & é\"",
        "bin/safekit is added",
    ] {
        assert!(changes.iter().any(|change| change.contains(expected)), "{expected}: {changes:#?}");
    }
    assert_eq!((definition.services.len(), definition.loop_interval.0), (3, 12 * 3600 * 1_000_000_000));
}

#[test]
fn the_report_names_every_line_and_all_that_is_left_out() {
    let notes = import(CONFIG).unwrap().notes;
    for (number, line) in (1..).zip(CONFIG.lines()).skip(2).filter(|(_, line)| line.contains('=')) {
        assert!(notes.iter().any(|note| note.file.ends_with(".xml") && note.line == Some(number)), "{line}");
    }
    let left_out: Vec<_> = notes
        .iter()
        .filter(|note| note.outcome == Outcome::LeftOut)
        .map(|note| (&*note.file, note.line.unwrap_or(0)))
        .collect();
    assert_eq!(left_out[..3], [5, 13, 19].map(|line| ("conf/userconfig.xml", line)));
    assert_eq!(left_out[3..], [("bin/start_both", 4), ("bin/stop_both.cmd", 0), ("conf/modulekey.p12", 0)]);
}

#[test]
fn no_break_spaces_count_as_spaces() {
    let files = |config: &str| import(config).unwrap().files;
    assert_eq!(files(&CONFIG.replace(' ', "\u{a0}")), files(CONFIG));
}

#[test]
fn line_ends_change_neither_the_draft_nor_the_lines_of_the_report() {
    for end in ["\r\n", "\r"] {
        assert_eq!(import(&CONFIG.replace('\n', end)), import(CONFIG));
    }
}

#[test]
fn a_bare_ampersand_is_kept_and_no_declared_entity_is_expanded() {
    let config =
        CONFIG.replace("DOCTYPE safe", "DOCTYPE safe [<!ENTITY x 'y'>]").replace("<farm>", "<farm>a && b");
    let files = import(&config.replace("5% &amp;", "a&b &x; &lt;")).unwrap().files;
    let settings = files.0["module.toml"].as_text().unwrap();
    assert!(settings.contains("a&b &x; < é"), "{settings}");
}

#[test]
fn each_entity_that_is_not_expanded_is_reported_with_its_line() {
    let reported = |doctype: &str, text: &str| -> Vec<_> {
        let config = format!("{doctype}<safe><service mode='light'><user>\n{text}</user></service></safe>");
        let notes = import(&config).unwrap().notes.into_iter();
        let notes = notes.filter(|note| ["import_entity", "import_more"].contains(&&*note.text.code));
        notes.map(|note| (note.line.unwrap(), note.outcome, note.text.text.contains("&x;"))).collect()
    };
    for doctype in ["<!DOCTYPE safe [<!ENTITY x '&y;'>]>", "<!DOCTYPE safe SYSTEM 'safe.dtd'>", ""] {
        for text in ["<var name='A' value='a&x;&x;'/>", "&x;"] {
            assert_eq!(reported(doctype, text), [(2, Outcome::LeftOut, true)], "{doctype}{text}");
        }
        let known = "<var name='A' value='&amp;x; &#233; a && b; c&d'/><!-- &x; --><![CDATA[&x;]]>";
        assert_eq!(reported(doctype, known), []);
    }
    assert_eq!(reported("", &"&x;\n".repeat(1000)).len(), 33);
}

#[test]
fn what_cannot_be_converted_is_refused_with_its_line() {
    for (config, line, code) in [
        (CONFIG.replace("</farm>", "</lan>"), Some(6), "import_malformed"),
        (CONFIG.replace("\"53\"", "53"), Some(13), "import_malformed"),
        (CONFIG.replace("</safe>", ""), Some(2), "import_malformed"),
        (CONFIG.replace("<lan ", &format!("<{} ", "a".repeat(65))), Some(6), "import_malformed"),
        (CONFIG.replace("<![CDATA[", ""), Some(19), "import_malformed"),
        ("<a>".repeat(1000), Some(1), "import_too_long"),
        ("<safe><service/>\n<service/></safe>".into(), Some(2), "import_foreign"),
        (CONFIG.replace("\"192.0.2\"", "\"%Vip%%Vip%\""), Some(8), "import_macros_endless"),
        ("<html/>".into(), None, "import_foreign"),
    ] {
        let found = import(&config).unwrap_err();
        assert_eq!((found[0].line, &*found[0].fact.code), (line, code));
    }
}

proptest! {
    #[test]
    fn a_damaged_configuration_gives_toml_or_a_finding(at in 0..CONFIG.len(), damage in "[<>&%\"'/é=\n]{1,3}") {
        match import(&[&CONFIG[..at], &damage, &CONFIG[at + 1..]].concat()) {
            Ok(imported) => prop_assert!(toml::from_slice::<toml::Table>(&imported.files.0["module.toml"].bytes).is_ok()),
            Err(found) => prop_assert!(!found.is_empty()),
        }
    }
}
