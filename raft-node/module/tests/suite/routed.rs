//! The keys of a routed address, and its script.

use farm_core::model::Mode;
use farm_core::routed::{Attract, Routing};
use farm_module::draft::Interruption;
use farm_module::{Definition, Effect, File, Files, diff};

fn files(keys: &str, script: Option<&str>) -> Files {
    let toml = format!(
        "kind = 'farm'\n[[vip]]\naddress = '203.0.113.10'\n{keys}\n[[service]]\nprotocol = 'tcp'\nport = 80\n"
    );
    let file = |text: &str, executable| File { bytes: text.into(), executable };
    let script = script.map(|text| ("bin/attract".to_owned(), file(text, true)));
    Files([("module.toml".to_owned(), file(&toml, false))].into_iter().chain(script).collect())
}

#[test]
fn every_example_is_a_valid_script_and_makes_no_application() {
    let examples =
        std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../conf/routing/attract")).unwrap();
    let scripts: Vec<String> =
        examples.map(|entry| std::fs::read_to_string(entry.unwrap().path()).unwrap()).collect();
    assert_eq!(scripts.len(), 5);
    for script in scripts {
        let definition =
            Definition::parse("web", files("mode = 'routed'\nattract = 'script'", Some(&script))).unwrap();
        let (service, mode) = definition.services[0];
        assert_eq!(
            (mode, service.settings.routing.map(|routing| routing.attract)),
            (Mode::Routed, Some(Attract::Script))
        );
        assert!(!definition.has_application());
    }
}

#[test]
fn keys_that_cannot_work_are_findings() {
    for (keys, code) in [
        ("attract = 'none'", "routing_needs_mode"),
        ("mode = 'routed'\nvlan = 30", "routed_in_vlan"),
        ("mode = 'routed'\ninterface = 'eth1'", "routed_in_vlan"),
        ("mode = 'routed'\nreplies = 'holder'", "holder_replies_need_mirror"),
        ("mode = 'routed'\nattract = 'script'", "attract_missing"),
        ("mode = 'routed'\nattract = 'bgp'", "value_wrong"),
    ] {
        let found = Definition::parse("web", files(keys, None)).unwrap_err();
        assert_eq!(
            found.iter().map(|finding| finding.fact.code.as_str()).collect::<Vec<_>>(),
            [code],
            "{keys}"
        );
    }
}

#[test]
fn what_attracts_an_address_changes_in_place() {
    let [old, new] = ["mode = 'routed'", "mode = 'routed'\nattract = 'none'"].map(|keys| files(keys, None));
    assert_eq!(Interruption::between("web", &old, &new), None);
    let [old, new] = [old, new].map(|files| Definition::parse("web", files).unwrap());
    assert_eq!(old.services[0].0.settings.routing, Some(Routing::default()));
    assert_eq!(diff(Some(&old), &new).len(), 1);
}

#[test]
fn a_new_script_needs_no_restart() {
    let [old, new] = ["#!/bin/sh\ntrue\n", "#!/bin/sh\nfalse\n"].map(|script| {
        Definition::parse("web", files("mode = 'routed'\nattract = 'script'", Some(script))).unwrap()
    });
    let effects: Vec<Effect> = diff(Some(&old), &new).iter().map(|change| change.effect).collect();
    assert_eq!(effects, [Effect::AtOnce]);
}
