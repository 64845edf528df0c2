//! Lists and ranges of ports, and whole addresses.

use farm_core::id::FeatureLevel;
use farm_module::draft::{Interruption, SettingsText, TablePath};
use farm_module::{Definition, File, Files, template};

const VIP: &str = "kind = 'farm'\n[[vip]]\naddress = '192.0.2.10'\n";

fn files(toml: &str) -> Files {
    Files([("module.toml".into(), File { bytes: toml.into(), executable: false })].into())
}

fn with_ports(ports: &[&str]) -> Files {
    let tables: Vec<String> =
        ports.iter().map(|port| format!("[[service]]\nprotocol = 'tcp'\nport = {port}\n")).collect();
    files(&format!("{VIP}{}[macros]\nFTP = '21,30-39'\nWEB = '80'\n", tables.concat()))
}

fn services(definition: &Definition) -> Vec<String> {
    definition
        .services
        .iter()
        .map(|(service, _)| format!("{:?} {}", service.protocol, service.port))
        .collect()
}

/// A mirror with a virtual IP and no service.
fn whole(mode: &str) -> Files {
    let mut files = template("mirror").unwrap();
    let settings = files.0.get_mut("module.toml").unwrap();
    let mut text = SettingsText::parse(settings.as_text().unwrap()).unwrap();
    text.remove("service", 0);
    text.set(&TablePath::Named("replicate").key("private_network"), "true");
    text.set(&TablePath::Listed("vip", 0).key("mode"), mode);
    settings.bytes = text.as_str().into();
    files
}

#[test]
fn each_entry_is_a_service_and_only_a_plain_number_suits_earlier_versions() {
    for (port, expected, is_old) in [
        ("80", &["Tcp 80"][..], true),
        ("'%WEB%'", &["Tcp 80"], true),
        ("[80]", &["Tcp 80"], false),
        ("'80-80'", &["Tcp 80"], false),
        ("'all'", &["Tcp all"], false),
        ("[443, '30-39', '%WEB%']", &["Tcp 443", "Tcp 30-39", "Tcp 80"], false),
        ("'%FTP%'", &["Tcp 21", "Tcp 30-39"], false),
    ] {
        let definition = Definition::parse("web", with_ports(&[port])).unwrap();
        assert_eq!(services(&definition), expected, "{port}");
        assert_eq!(definition.ensure_supported(FeatureLevel(4)).is_ok(), is_old, "{port}");
        assert!(definition.ensure_supported(FeatureLevel::PORT_RANGES).is_ok());
    }
}

#[test]
fn mistakes_are_refused_with_their_line() {
    let many = format!("{:?}", (1..=200).collect::<Vec<_>>());
    let more = format!("{:?}", (201..=257).collect::<Vec<_>>());
    for (ports, line, says) in [
        (&["'39-30'"][..], 6, "ends before it starts"),
        (&["[21,\n'39-30']"], 7, "ends before it starts"),
        (&["'0-9'"], 6, "is not a port"),
        (&["'http'"], 6, "is not a port"),
        (&["[[80]]"], 6, "is not 1 to 65535"),
        (&["[70000]"], 6, "is not 1 to 65535"),
        (&["[]"], 6, "is not a list of 1 to 256"),
        (&["[80, 80]"], 6, "is declared twice"),
        (&["'30-39'", "'39-49'"], 9, "port 39-49 overlaps port 30-39 in line 6"),
        (&["'all'", "22"], 7, "port 22 overlaps port all in line 6"),
        (&[&many, &more], 9, "257 ports and ranges"),
    ] {
        let found = Definition::parse("web", with_ports(ports)).unwrap_err();
        assert!(
            matches!(&found[..], [only] if only.line == Some(line) && only.fact.contains(says)),
            "{found:?}"
        );
    }
}

#[test]
fn only_a_module_with_one_active_server_gets_a_whole_address() {
    let mirror = Definition::parse("db", whole("directed")).unwrap();
    assert_eq!(services(&mirror), ["Tcp all", "Udp all"]);
    assert_eq!(mirror.ensure_supported(FeatureLevel(4)).unwrap_err().code, "level_not_final");
    assert_eq!(Definition::parse("web", files(VIP)).unwrap_err()[0].fact.code, "vip_without_service");
}

#[test]
fn an_interruption_removes_whole_tables_and_exposes_nothing() {
    let left = |old: &Files, new: &Files| {
        let first = Interruption::between("web", old, new).unwrap();
        services(&Definition::parse("web", first.files).unwrap())
    };
    let new = with_ports(&["[1, 2]", "[3, '4-9']\ncriterion = 'source-port'", "10"]);
    assert_eq!(left(&with_ports(&["5"]), &new), ["Tcp 1", "Tcp 2", "Tcp 10"]);
    assert!(left(&whole("directed"), &whole("flood")).is_empty());
}

#[test]
fn ports_that_are_typed_with_commas_become_a_list() {
    let (mut text, key) =
        (SettingsText::parse("[[service]]\nport = 1").unwrap(), TablePath::Listed("service", 0).key("port"));
    text.set(&key, "21, 30-39");
    assert_eq!(text.get(&key), Some("[21, \"30-39\"]"));
    assert_eq!(text.texts(&key), ["21", "30-39"]);
}
