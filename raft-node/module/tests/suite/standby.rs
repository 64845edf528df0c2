//! Standby modules and priorities.

use farm_core::id::FeatureLevel;
use farm_core::model::Priority;
use farm_core::time::Span;
use farm_module::{Action, Definition, File, Files, Finding, Scope, What, When, diff};

fn parse(settings: &str, scripts: &[&str]) -> Result<Definition, Vec<Finding>> {
    let scripts = scripts.iter().map(|name| (format!("bin/{name}"), "#!/bin/sh\n"));
    let texts = scripts.chain([("module.toml".into(), settings)]);
    let files = texts.map(|(path, text)| (path, File { bytes: text.into(), executable: true }));
    Definition::parse("shop", Files(files.collect()))
}

fn standby(more: &str, scripts: &[&str]) -> Definition {
    parse(&format!("kind = \"standby\"\n{more}"), scripts).unwrap()
}

#[test]
fn every_script_is_optional_and_only_start_prim_makes_it_exclusive() {
    assert!(!standby("", &[]).has_application());
    for script in ["start_both", "stop_both", "start_second", "stop_prim", "transition", "start_prim"] {
        let definition = standby("", &[script]);
        assert!(definition.has_application() && !definition.only_watches(), "{script}");
        assert_eq!(definition.stop_after, (script == "start_prim").then_some(Span::seconds(2)));
    }
    let definition = standby("failback = true\nstop_after = \"5s\"\n[priorities]\na = 200", &["start_prim"]);
    assert_eq!(
        definition.standby().map(|s| (s.failback, s.stop_after)),
        Some((true, Some(Span::seconds(5))))
    );
    assert_eq!(definition.priorities["a"], Priority(200));
    assert_eq!(diff(Some(&standby("", &["start_prim"])), &definition).len(), 3);
}

#[test]
fn without_scripts_a_failure_makes_the_server_wait() {
    let watched =
        "[[process]]\nname = \"p\"\ncommand = \"haproxy\"\n[[check]]\nname = \"c\"\nprogram = \"probe\"";
    let definition = standby(watched, &["probe"]);
    assert!(definition.has_application() && definition.only_watches());
    let (process, check) = (&definition.processes[0], &definition.checks[0]);
    assert_eq!(
        (process.action, &process.what),
        (Action::Wait, &What::Command("haproxy".into(), Scope::Host))
    );
    assert_eq!((check.action, check.when), (Action::Wait, When::Always));
    assert_eq!(standby(watched, &["probe", "start_both"]).checks[0].action, Action::StopStart);
}

#[test]
fn each_mistake_is_reported_once_with_its_line() {
    let check = "[[check]]\nname = \"c\"\ntcp = \"80\"\non";
    let cases: [(_, String, &[&str], _, _); 9] = [
        ("farm", "failback = true".into(), &[], Some(2), "failback_not_standby"),
        ("standby", "failback = 1".into(), &[], Some(2), "value_wrong"),
        ("standby", "stop_after = \"2s\"".into(), &["start_both"], Some(2), "stop_after_unused"),
        ("standby", "stop_after = \"1ms\"".into(), &["start_prim"], Some(2), "value_wrong"),
        ("light", "[priorities]\na = 1".into(), &[], Some(2), "priorities_wrong_kind"),
        ("farm", "[priorities]\nA = 1".into(), &[], Some(3), "priority_name_invalid"),
        ("standby", "[priorities]\na = -1".into(), &[], Some(3), "value_wrong"),
        ("farm", format!("{check} = \"all\""), &["start_both", "stop_both"], Some(5), "key_unknown"),
        ("standby", String::new(), &["start_prim.sh"], None, "script_misnamed"),
    ];
    for (kind, more, scripts, line, code) in cases {
        let found = parse(&format!("kind = \"{kind}\"\n{more}"), scripts).unwrap_err();
        assert!(
            matches!(&found[..], [only] if only.line == line && only.fact.code == code),
            "{more}: {found:?}"
        );
    }
}

#[test]
fn older_versions_could_not_read_them() {
    for settings in
        ["kind = \"standby\"", "kind = \"farm\"\n[priorities]\na = 1", "kind = \"farm\"\n[priorities]"]
    {
        let definition = parse(settings, &[]).unwrap();
        assert_eq!(
            [4, 5].map(|level| definition.ensure_supported(FeatureLevel(level)).is_ok()),
            [false, true]
        );
    }
}

#[test]
fn only_a_module_whose_connections_can_continue_has_a_hold_time() {
    let (unset, set) =
        (parse("kind = 'farm'", &[]).unwrap(), parse("kind = 'farm'\nhold = '0s'", &[]).unwrap());
    assert_eq!((unset.hold, set.hold), (None, Some(Span::ZERO)));
    assert!(unset.ensure_supported(FeatureLevel(4)).is_ok() && set.ensure_supported(FeatureLevel(5)).is_ok());
    assert_eq!(set.ensure_supported(FeatureLevel(4)).unwrap_err().code, "level_not_final");
    assert_eq!(standby("hold = '10s'", &["start_both"]).hold, Some(Span::seconds(10)));
    for kind in ["standby", "mirror"] {
        let found = parse(&format!("kind = '{kind}'\nhold = '1s'"), &["start_prim"]).unwrap_err();
        assert!(found.iter().any(|finding| finding.fact.code == "hold_unused"), "{kind}: {found:?}");
    }
}
