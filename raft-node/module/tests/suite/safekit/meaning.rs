//! Each part of `userconfig.xml` keeps its meaning, or is reported.

use farm_core::model::{ModuleKind, Weight};
use farm_module::safekit::{Imported, Outcome};
use farm_module::{Action, Definition, On, Probe, Scope, What, When};

use super::import_files;

const VIP: &str = "<interface_list><interface><virtual_interface><virtual_addr addr='192.0.2.10'/>\
    </virtual_interface></interface></interface_list>";

/// `service` are the attributes of `<service>`.
fn import(service: &str, body: &str) -> Imported {
    let config = format!("<safe><service {service}>{body}<user/></service></safe>");
    let scripts = ["bin/start_both", "bin/start_second", "bin/loop"].map(|path| (path, "#!/bin/sh\n"));
    import_files(&[&scripts[..], &[("conf/userconfig.xml", &config)]].concat()).unwrap()
}

fn definition(imported: &Imported) -> Definition {
    Definition::parse("shop", imported.files.clone()).unwrap()
}

fn farm(body: &str) -> Definition {
    definition(&import("mode='farm'", body))
}

fn balanced(groups: &str) -> Imported {
    import("mode='farm'", &format!("<vip>{VIP}<loadbalancing_list>{groups}</loadbalancing_list></vip>"))
}

fn group(powers: &[u64]) -> String {
    let hosts = powers.iter().zip(1..).map(|(power, n)| format!("<host name='Node{n}' power='{power}'/>"));
    format!("<group><cluster>{}</cluster><rule port='80' proto='tcp'/></group>", hosts.collect::<String>())
}

fn services(imported: &Imported) -> Vec<String> {
    let services = definition(imported).services.into_iter();
    services.map(|(s, _)| format!("{:?} {} {}", s.protocol, s.port, s.settings.criterion.name())).collect()
}

fn left_out(imported: &Imported) -> Vec<&str> {
    let notes = imported.notes.iter().filter(|note| note.outcome == Outcome::LeftOut);
    notes.map(|note| note.text.text.as_str()).collect()
}

fn reports(imported: &Imported, code: &str) -> bool {
    imported.notes.iter().any(|note| note.text.code == code)
}

#[test]
fn a_mirror_without_data_is_a_standby_module_with_all_ports() {
    let imported = import("mode='mirror' defaultprim='NODE2'", &format!("<rfs/><vip>{VIP}</vip>"));
    let definition = definition(&imported);
    assert_eq!((definition.kind, definition.failback), (ModuleKind::Standby, true));
    assert!(definition.priorities["node2"].0 > 100 && definition.stop_after.is_some());
    assert_eq!(services(&imported), ["Tcp all source-address", "Udp all source-address"]);
}

#[test]
fn a_rule_without_a_port_gets_the_ports_that_no_other_rule_has() {
    assert_eq!(services(&balanced("")), ["Tcp all source-address", "Udp all source-address"]);
    let rules = |filter| {
        services(&balanced(&format!(
            "<group><rule proto='tcp' filter='on_addr'/><rule port='2' proto='tcp' filter='{filter}'/></group>"
        )))
    };
    assert_eq!(rules("on_addr"), ["Tcp all source-address"]);
    assert_eq!(rules("on_port"), ["Tcp 2 source-port", "Tcp 1 source-address", "Tcp 3-65535 source-address"]);
    let twice = balanced(
        "<group><rule port='80' proto='tcp'/><rule port='80' proto='tcp' filter='on_port'/></group>",
    );
    assert!(services(&twice) == ["Tcp 80 source-address"] && reports(&twice, "import_rule_unused"));
}

#[test]
fn powers_become_priorities_and_weights_and_only_listed_hosts_serve() {
    let cases: [(&[u64], &[u16], &[u16]); 5] = [
        (&[4096, 64, 1], &[100, 100, 100], &[300, 200, 100]),
        (&[1 << 36, 1], &[100, 100], &[200, 100]),
        (&[192, 64, 1], &[300, 100, 100], &[200, 200, 100]),
        (&[63, 1, 0], &[6300, 100, 0], &[]),
        (&[2500, 50, 1], &[65535, 1310, 26], &[]),
    ];
    for (powers, weights, priorities) in cases {
        let definition = definition(&balanced(&group(powers)));
        assert_eq!(Vec::from_iter(definition.weights.values().map(|w| w.0)), weights, "{powers:?}");
        assert_eq!(Vec::from_iter(definition.priorities.values().map(|p| p.0)), priorities, "{powers:?}");
        assert_eq!(definition.other_weight, Some(Weight(0)));
    }
    let differs =
        |second: &[u64]| reports(&balanced(&(group(&[3, 1]) + &group(second))), "import_second_group");
    assert_eq!([differs(&[6, 2]), differs(&[1, 3]), differs(&[3]), differs(&[])], [false, true, true, true]);
}

#[test]
fn a_name_becomes_its_address_or_is_reported() {
    let body = format!(
        "<vip>{}<loadbalancing_list><group><rule virtual_addr='vip.example' port='80' proto='tcp'/></group>\
        </loadbalancing_list></vip><check><ping ident='a'><to addr='vip.example'/></ping></check>",
        VIP.replace("192.0.2.10", "vip.example")
    );
    let (known, address) = (farm(&body), [192, 0, 2, 77].into());
    assert_eq!((known.services.len(), known.services[0].0.vip.ip), (1, address));
    assert_eq!(known.checks[0].probe, Probe::Ping(address));
    let unknown = import("mode='farm'", &body.replace("vip.", "gone."));
    assert!(reports(&unknown, "import_name_unknown") && reports(&unknown, "import_unfinished"));
}

#[test]
fn variables_keep_their_names_and_values() {
    let config = "<safe><macro name='early' value='%late%!'/><macro name='late' value='1'/>
        <macro name='LATE' value='2'/><macro name='9 a' value='5%'/><macro name='kind' value='light'/>
        <service mode='%kind%'><user>
        <var name='path' value='%late%%LATE%'/><var name='Path' value=' %early% %9 a% '/>
        <var name='PATH' value='/opt/x:%PATH%'/><var name='NAME' value='/srv/%SAFEMODULE%'/>
        <var name='DATE' value='+%Y%m%d 100%'/><var name='TOOL' value='%SAFEUSERBIN%/x'/>
        <macro name='late' value='3'/><var name='AGAIN' value='%late%'/>
        <var name='OTHER' value='%JAVA_HOME%/bin'/><var name='a-b' value=''/><var name='FARM_X' value=''/>
        </user></service></safe>";
    let imported = import_files(&[("conf/userconfig.xml", config), ("bin/start_both", "")]).unwrap();
    let env = definition(&imported).env;
    for (name, value) in [
        ("path", "12"),
        ("Path", " 1! 5% "),
        ("NAME", "/srv/Shop"),
        ("DATE", "+%Y%m%d 100%"),
        ("AGAIN", "3"),
        ("OTHER", "%JAVA_HOME%/bin"),
        ("SAFEKIT_EXPAND", "TOOL"),
        ("SAFEKIT_MODULE", "Shop"),
    ] {
        assert_eq!(env[name], value);
    }
    assert!(env["PATH"].starts_with("/opt/x:/usr/"));
    let reported = left_out(&imported);
    assert!(reported.len() == 3 && reported[0].contains("%JAVA_HOME%"), "{reported:?}");
}

#[test]
fn processes_are_selected_as_before_and_get_their_time() {
    let processes = farm(
        "<errd polltimer='20'><proc name='db' nameregex='db_.*' argregex='one$' start_after='3' action='stop'/>
        <proc name='a-very-long-program-name' argregex='x'/><proc name='web' service='yes'/><proc name='bad' atmax='0'/></errd>",
    )
    .processes;
    assert_eq!(processes[0].what, What::CommandRegex("db_.*".into(), Scope::Host));
    assert_eq!((processes[0].arguments_regex.as_deref(), processes[0].action), (Some("one$"), Action::Stop));
    assert_eq!([processes[0].grace, processes[0].start_within].map(|time| time.as_secs()), [40, 60]);
    assert_eq!(processes[1].what, What::Command("a-very-long-pro".into(), Scope::Host));
    assert_eq!((&processes[2].what, processes[2].start_within.as_secs()), (&What::Unit("web".into()), 20));
    assert_eq!((processes[3].at_least, processes[3].at_most), (0, Some(0)));
}

#[test]
fn what_a_process_cannot_express_is_watched_by_the_program() {
    for (attribute, argument) in [
        ("class='own'", "-class=own"),
        ("action='loop'", "-handler=loop"),
        ("argregex='[\\.]'", "-argregex=[\\.]"),
    ] {
        let definition = farm(&format!("<errd><proc name='x' {attribute}/></errd>"));
        assert!(definition.processes.is_empty());
        assert!(definition.checks[0].arguments.iter().any(|given| given == argument), "{attribute}");
    }
}

#[test]
fn processes_of_the_same_name_report_to_their_own_checks() {
    let checks = farm("<errd><proc name='java' class='a'/><proc name='java' class='b'/></errd>").checks;
    assert_eq!(checks.len(), 2);
    for check in checks {
        assert_eq!(check.arguments[1], format!("-target={}", check.resource()));
    }
}

#[test]
fn the_directories_of_an_installation_become_variables_in_values_or_are_reported() {
    let imported = import(
        "mode='farm'",
        "<check><custom ident='c' exec='/opt/safekit/modules/Shop/bin/loop' arg='/var/safekit/x'/>
        <custom ident='d' exec='/opt/safekit/tools/loop'/></check>",
    );
    let checks = definition(&imported).checks;
    assert_eq!(checks[0].arguments[1..], ["%SAFE%/modules/Shop/bin/loop", "custom.c", "%SAFEVAR%/x"]);
    assert_eq!((&*checks[1].arguments[1], left_out(&imported).len()), ("/opt/safekit/tools/loop", 1));
}

#[test]
fn each_phase_is_watched_on_its_servers() {
    for (word, when, on) in [
        ("prim", When::Up, On::Active),
        ("both", When::Up, On::All),
        ("second", When::Up, On::Secondary),
        ("pre", When::Always, On::Active),
    ] {
        let body = format!("<check><tcp when='{word}'><to addr='127.0.0.1' port='1'/></tcp></check>");
        let check = definition(&import("mode='mirror'", &body)).checks.remove(0);
        assert_eq!((check.when, check.on, check.action == Action::Wait), (when, on, word == "pre"));
    }
}

#[test]
fn checkers_keep_their_programs_targets_and_actions() {
    let checks = farm(&format!(
        "<macro name='TWO' value='b c'/><check>
        <custom ident='my check' exec='loop' arg='\"a 1\" %TWO%' action='restart'/><custom ident='quiet' exec='loop'/>
        <ip ident='own'><to addr='192.0.2.10'/></ip><ip ident='other'><to addr='192.0.2.11'/></ip>
        <intf ident='lan'><to local_addr='192.0.2.0'/></intf>
        <module name='My_DB'><to addr='192.0.2.20' port='9010'/></module><module name='cache'/></check><vip>{VIP}</vip>"
    ))
    .checks;
    let shown =
        checks.iter().map(|c| format!("{} {} {}", c.resource(), c.action.name(), c.arguments.join("|")));
    assert_eq!(
        Vec::from_iter(shown),
        [
            "monitor.my_check restart run-checker|loop|custom.my_check|a 1|b|c",
            "monitor.quiet noaction run-checker|loop|custom.quiet",
            "program.other stopstart has-address|192.0.2.11",
            "program.lan wait has-link|192.0.2.0",
            "module.My_DB_192.0.2.20 wait ",
            "module.cache_127.0.0.1 wait ",
        ]
    );
    assert!(matches!(checks[0].probe, Probe::Monitor { silence: Some(_), .. }));
    assert!(matches!(&checks[4].probe, Probe::ModuleAnywhere(name) if name.0 == "my-db"));
    assert!(matches!(checks[5].probe, Probe::Module(_)));
}

#[test]
fn failover_rules_are_converted_or_reported_by_line() {
    let imported = import(
        "mode='farm'",
        "<failover handle_time='30s'><![CDATA[
        --Lua Rules
        Rules.disable('p_a')
        Rules = Rules + { one=if_then('custom.c', 'down', Action.restart), _group='checker' }
        print('line 5')
        ]]><![CDATA[ /* a; comment */
        all: if (ping.* == down && local.custom.c == down) then stop();
        far: if (remote.custom.c == down) then stop();
        off: if (custom.c != up) then stopstart();
        late: if (custom.c == down) then wait(); ]]></failover>
        <check><ping ident='a'><to addr='192.0.2.1'/></ping><ping ident='b'><to addr='192.0.2.2'/></ping>
        <custom ident='c' exec='loop'/></check>",
    );
    let definition = definition(&imported);
    assert_eq!(
        Vec::from_iter(definition.rules.iter().map(|r| format!(
            "{}: {} → {}",
            r.name,
            r.text,
            r.action.name()
        ))),
        [
            "one: monitor.c is down → restart",
            "all: ((ping.a is down and ping.b is down) and monitor.c is down) → stop",
            "off: ((monitor.c is not up)) and (monitor.c is up or monitor.c is down) → stopstart",
        ]
    );
    let checks = definition.checks.iter().map(|check| (check.action, check.damping.fall));
    assert_eq!(Vec::from_iter(checks), [(Action::NoAction, 3), (Action::Wait, 3), (Action::NoAction, 30)]);
    let lines =
        imported.notes.iter().filter(|note| note.outcome == Outcome::LeftOut).filter_map(|note| note.line);
    assert_eq!(Vec::from_iter(lines), [5, 8, 10]);
}

#[test]
fn what_has_no_equivalent_is_reported_with_what_to_do() {
    let replicated =
        |rfs: &str, inner: &str| format!("<rfs {rfs}><replicated dir='/srv/a'>{inner}</replicated></rfs>");
    for (service, body, advice) in [
        ("failover='off'", String::new(), "farmctl node maintenance"),
        ("defaultprim='lastprim'", String::new(), "farmctl module swap"),
        ("automatic_reboot='on'", String::new(), "poststop"),
        ("boot_delay='soon'", String::new(), "spelling"),
        ("colour='red'", String::new(), "spelling"),
        ("", "<gadget/>".into(), "spelling"),
        ("", "<heart colour='red'/>".into(), "spelling"),
        (
            "",
            "<check><splitbrain exec='ping' arg='192.0.2.1 vip.example'/></check>".into(),
            "plain 192.0.2.1 192.0.2.77",
        ),
        ("", "<check><custom exec='gone'/></check>".into(), "bin/gone"),
        ("", "<errd><proc name='a' service='yes' restart_services='a'/></errd>".into(), "Restart="),
        ("", "<errd><proc name='a' service='yes' atleast='-1'/></errd>".into(), "atleast"),
        ("", "<vhost><virtualhostname name='v' envfile='e'/></vhost>".into(), "unshare"),
        ("", "<vip scriptcontrol='on'/>".into(), "[[check]]"),
        ("", format!("<vip>{}</vip>", VIP.replace("addr=", "where='one_side' addr=")), "binds"),
        ("", replicated("", "<notreplicated path='tmp'/>"), "symbolic link"),
        ("", replicated("", "<tocheck path='tmp'/>"), "start_prim"),
        ("", replicated("syncdelta='5'", ""), "--force"),
    ] {
        let imported = import(&format!("mode='mirror' {service}"), &body);
        let reported = left_out(&imported);
        assert!(reported.len() == 1 && reported[0].contains(advice), "{service}{body}: {reported:?}");
    }
}

#[test]
fn a_value_that_farm_refuses_is_reported_at_the_import() {
    assert!(reports(&import("mode='farm' maxloop='many'", ""), "import_unfinished"));
    let good = import("mode='farm' maxloop='5' boot_delay='2m'", "");
    assert!(!reports(&good, "import_unfinished"));
    assert_eq!(definition(&good).env["SAFEKIT_BOOT_DELAY"], "120");
}
