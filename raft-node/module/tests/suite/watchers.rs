//! The wrapper of scripts, monitors, and the other settings of feature level 5 for checks, processes and weights.

use core::time::Duration;

use farm_core::id::FeatureLevel;
use farm_core::model::{ModuleName, Weight};
use farm_module::{Definition, File, Files, Finding, On, Probe, Scope, What, diff};

const CHECK: &str = "[[check]]\nname = 'a'\n";
const PROCESS: &str = "[[process]]\nname = 'a'\n";

fn with_scripts(settings: &str, scripts: &[&str]) -> Result<Definition, Vec<Finding>> {
    let scripts = scripts.iter().map(|name| (format!("bin/{name}"), "#!/bin/sh\n"));
    let texts = scripts.chain([("module.toml".into(), settings)]);
    let files = texts.map(|(path, text)| (path, File { bytes: text.into(), executable: true }));
    Definition::parse("shop", Files(files.collect()))
}

fn parse(more: &str) -> Result<Definition, Vec<Finding>> {
    with_scripts(&format!("kind = 'farm'\n{more}"), &["start_both", "stop_both", "run"])
}

#[test]
fn each_new_setting_needs_level_5_and_shows_in_a_dry_run() {
    for (old, new) in [
        ("[scripts]\n".to_owned(), "wrapper = 'run'"),
        ("[weights]\n".into(), "'*' = 0"),
        ("[env]\n".into(), "http_proxy = 'x'"),
        (CHECK.to_owned() + "program = 'run'\n", "arguments = ['x']"),
        (CHECK.to_owned() + "module = 'db'\n", "anywhere = true"),
        (PROCESS.to_owned() + "command = 'x'\n", "arguments_regex = 'x'"),
        (PROCESS.to_owned() + "command = 'x'\n", "start_within = '1m'"),
        (PROCESS.to_owned() + "command = 'x'\n", "grace = '1m'"),
        (String::new(), "[[check]]\nname = 'a'\nmonitor = 'run'"),
        (String::new(), "[[process]]\nname = 'a'\ncommand_regex = 'x'"),
    ] {
        let [before, after] = [&old, &format!("{old}{new}")].map(|text| parse(text).expect(text));
        assert!(before.ensure_supported(FeatureLevel(4)).is_ok(), "{old}");
        assert_eq!(after.ensure_supported(FeatureLevel(4)).expect_err(new).code, "level_not_final");
        assert!(after.ensure_supported(FeatureLevel(5)).is_ok());
        assert!(
            diff(Some(&before), &after).iter().all(|change| change.text.code != "diff_same_settings"),
            "{new}"
        );
    }
    let default = parse(&format!("{PROCESS}command = 'x'\nstart_within = '10s'")).unwrap();
    assert!(default.ensure_supported(FeatureLevel(4)).is_err());
}

#[test]
fn the_settings_have_their_values() {
    let definition = parse(
        "weights = { node1 = 5, '*' = 0 }
        check = [
            { name = 'a', monitor = 'run', arguments = ['x y'], timeout = '1m' },
            { name = 'b', module = 'db', anywhere = true },
        ]
        process = [{ name = 'a', command_regex = '^w', arguments_regex = 'x', start_within = '1m', grace = '5s' }]",
    )
    .unwrap();
    assert_eq!((definition.weights.len(), definition.other_weight), (1, Some(Weight(0))));
    let (monitor, module, process) = (&definition.checks[0], &definition.checks[1], &definition.processes[0]);
    let minute = Duration::from_secs(60);
    assert_eq!(monitor.probe, Probe::Monitor { program: "run".into(), silence: Some(minute) });
    assert_eq!((monitor.resource().as_str(), monitor.arguments[0].as_str()), ("monitor.a", "x y"));
    assert_eq!(module.probe, Probe::ModuleAnywhere(ModuleName("db".into())));
    assert_eq!(process.what, What::CommandRegex("^w".into(), Scope::Module));
    assert_eq!((process.start_within, process.grace.as_secs(), process.on), (minute, 5, On::Active));
}

#[test]
fn a_misplaced_or_wrong_setting_is_refused() {
    for (text, code) in [
        ("[scripts]\nwrapper = 'gone'".to_owned(), "wrapper_missing"),
        (CHECK.to_owned() + "monitor = 'gone'", "check_script_missing"),
        (CHECK.to_owned() + "tcp = '80'\narguments = ['x']", "check_key_misplaced"),
        (CHECK.to_owned() + "tcp = '80'\nanywhere = true", "check_key_misplaced"),
        (CHECK.to_owned() + "module = 'shop'\nanywhere = true", "check_of_itself"),
        (CHECK.to_owned() + "tcp = '80'\non = 'secondary'", "key_unknown"),
        (PROCESS.to_owned() + "unit = 'x'\narguments_regex = 'x'", "arguments_regex_misplaced"),
        (PROCESS.to_owned() + "command = 'x'\ncommand_regex = 'x'", "process_kinds"),
    ] {
        let codes: Vec<_> = parse(&text).expect_err(&text).into_iter().map(|found| found.fact.code).collect();
        assert_eq!(codes, [code], "{text}");
    }
    for key in ["command_regex = '('", "command = 'x'\narguments_regex = '('"] {
        assert!(parse(&format!("{PROCESS}{key}")).is_err(), "{key}");
    }
}

#[test]
fn only_a_module_with_a_wrapper_may_lack_its_scripts() {
    for kind in ["farm", "standby"] {
        let text = format!("kind = '{kind}'\n[scripts]\nwrapper = 'run'");
        assert!(with_scripts(&text, &["run"]).unwrap().has_application());
    }
    assert!(with_scripts("kind = 'farm'", &["run"]).is_err());
}
