//! What the import does with scripts.

use farm_module::safekit::{Imported, Origin, Outcome, USERCONFIG, convert};
use farm_module::{Definition, File, Files, Visibility};

use super::import_files;

fn import(script: &str) -> Imported {
    let config = "<safe><service mode='light'><user/></service></safe>";
    import_files(&[("conf/userconfig.xml", config), ("bin/start_both", script)]).unwrap()
}

/// The outcomes for the second line of a script.
fn outcomes(line: &str) -> Vec<Outcome> {
    let notes = import(&format!("#!/bin/sh\n{line}\n")).notes;
    notes
        .iter()
        .filter(|note| note.file == "bin/start_both" && note.line == Some(2))
        .map(|n| n.outcome)
        .collect()
}

#[test]
fn a_script_keeps_its_text_and_is_private() {
    for script in ["#!/bin/sh\nfalse\n", "#!/usr/bin/perl\nexit 1;\n", "no first line\n"] {
        let definition = Definition::parse("shop", import(script).files).unwrap();
        assert_eq!(definition.script("start_both").unwrap().bytes, script.as_bytes());
        assert_eq!(definition.visibility, Some(Visibility::Private));
    }
}

#[test]
fn an_unknown_subcommand_or_helper_is_reported_with_its_line() {
    for line in [
        "safekit prim",
        "true && safekit -m shop second",
        "if x=$(\"${SAFE}/safekit\" module list); then :; fi",
        "sk=\"$SAFE/safekit\"; $sk cluster state",
        "$SAFE/safekit -H '*' stop",
        "safekit -r saferpc_send vipd",
        "safekit set -m other -r custom.a -v up",
        "$SAFEBIN/vip_if_ctrl -l",
        "tool=$SAFE/private/bin/firewallcfg",
        "cat $SAFE/conf/cluster.xml",
        "grep x $SAFEUSERCONF/userconfig.xml",
        "su db -c '/opt/safekit/safekit printi x'",
        "safekit \\\n    prim",
        "case $1 in STOP) safekit prim ;; esac",
        "LANG=C timeout 5 safekit prim",
        "command=\"$SAFE/safekit prim\"",
        "safekit get -r rfs.uptodate",
        "safekit set -r usersetting.errd -v off",
        "$SAFEBIN/xpathGet //replicated/@dir $SAFEUSERCONF/safeconf.xml",
        "cat $SAFEVAR/modules/other/flag",
    ] {
        assert!(outcomes(line).contains(&Outcome::LeftOut), "{line}");
    }
    for line in [
        "safekit start -m Other",
        "safekit state",
        "$SAFEBIN/gencron add db all -c x",
        "su db -c $SAFEUSERBIN/x",
        "safekit \"$1\"",
    ] {
        assert_eq!(outcomes(line), [Outcome::Adapted], "{line}");
    }
}

#[test]
fn what_the_program_provides_is_not_reported() {
    for line in [
        "echo safekit has started",
        "# safekit prim",
        "safekit printe \"prim failed\"",
        "[ -x $SAFE/safekit ] && $SAFE/safekit -m Shop stop -i me",
        "$SAFEBIN/boundcmd 5 sync; safekit -r processtree kill x",
        "safekit state -lq",
        "safekit get -r state.local; safekit set -r custom.note -v up # safekit prim",
        "x=$(\"$SAFEBIN/xpathGet\" \"//user/var[@name='A']/@value\" $SAFEUSERCONF/safeconf.xml)",
        "cat $SAFEVAR/modules/Shop/flag",
        ". $SAFE/modules/$SAFEMODULE/bin/common",
    ] {
        assert_eq!(outcomes(line), [], "{line}");
    }
}

#[test]
fn the_directories_of_an_installation_become_variables_where_the_shell_replaces_them() {
    let kept = "cat <<'END'\n/opt/safekit\nEND\necho '/var/safekit' /opt/safekit2 /srv/opt/safekit\n";
    let imported = import(&format!("#!/bin/sh\n{kept}/opt/safekit/safekit printi \"/var/safekit/x\"\n"));
    let expected = format!("#!/bin/sh\n{kept}${{SAFE}}/safekit printi \"${{SAFEVAR}}/x\"\n");
    assert_eq!(imported.files.0["bin/start_both"].as_text(), Some(expected.as_str()));
    let lines =
        imported.notes.iter().filter(|note| note.outcome == Outcome::LeftOut).filter_map(|note| note.line);
    assert_eq!(Vec::from_iter(lines), [3, 5]);
}

#[test]
fn the_command_is_recognized_in_the_variables_of_other_scripts_and_of_the_configuration() {
    let config = "<safe><service mode='light'><user><var name='B' value='/opt/safekit/safekit'/></user></service></safe>";
    let imported = import_files(&[
        ("conf/userconfig.xml", config),
        ("bin/start_both", "#!/bin/sh\n. $SAFEUSERBIN/utils\n$A prim\n$B prim\n$C prim\n"),
        ("bin/utils", "A=$SAFE/safekit\n"),
    ]);
    let notes = imported.unwrap().notes.into_iter().filter(|note| note.outcome == Outcome::LeftOut);
    assert_eq!(Vec::from_iter(notes.filter_map(|note| note.line)), [3, 4]);
}

#[test]
fn a_script_keeps_its_encoding() {
    for word in [&b"arr\xeat"[..], "arrêt à 5 €".as_bytes()] {
        let script =
            |safe: &str| [format!("#!/bin/sh\n{safe}/safekit printi ").as_bytes(), word, b"\n"].concat();
        let file = |bytes: Vec<u8>| File { bytes, executable: true };
        let config = "<safe><service mode='light'><user/></service></safe>";
        let files = [
            (USERCONFIG.into(), file(config.into())),
            ("bin/start_both".into(), file(script("/opt/safekit"))),
        ];
        let imported =
            convert("shop", &Files(files.into()), &Origin { name: "shop", resolve: &|_| None }).unwrap();
        assert_eq!(imported.files.0["bin/start_both"].bytes, script("${SAFE}"));
    }
}
