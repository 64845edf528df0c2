//! Creates the configuration of a node from the example.

use std::net::Ipv4Addr;

use farm_view::firewall::Ports;
use toml_edit::{Array, DocumentMut, TomlError, value};

use super::layout::{SERVER, WITNESS};

/// Settings that `farmctl setup` chooses.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Settings {
    pub name: Option<String>,
    /// Address in the cluster network.
    pub ip: Option<Ipv4Addr>,
    /// Interface for virtual IPs.
    pub interface: Option<String>,
}

/// Whether `text` differs from the installed examples, so that it contains decisions of an operator. Comments do not
/// count, because those of the example change between versions.
pub(super) fn is_configured(text: &str) -> bool {
    fn lines(text: &str) -> Vec<&str> {
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).collect()
    }
    !text.trim().is_empty() && [SERVER, WITNESS].iter().all(|layout| lines(text) != lines(layout.example))
}

/// `before` with `settings`. Everything else is kept, including comments.
pub(super) fn configured(before: &str, settings: &Settings) -> Result<String, TomlError> {
    let mut file: DocumentMut = before.parse()?;
    if let Some(name) = &settings.name {
        file["name"] = value(name);
    }
    let first = file.get_mut("address").and_then(|all| all.as_array_of_tables_mut()?.get_mut(0));
    if let (Some(address), Some(ip)) = (first, settings.ip) {
        address["ip"] = value(ip.to_string());
    }
    if let Some(interface) = &settings.interface {
        file["interfaces"]["service"] = value(Array::from_iter([interface]));
    }
    Ok(file.to_string())
}

/// The cluster addresses of the server in `text`.
pub(super) fn addresses(text: &str) -> Vec<Ipv4Addr> {
    let file: DocumentMut = text.parse().unwrap_or_default();
    (0..)
        .map_while(|index: usize| file.get("address")?.get(index)?.get("ip")?.as_str()?.parse().ok())
        .collect()
}

/// The ports in `text`, or the defaults of farmd.
pub(super) fn ports(text: &str) -> Ports {
    let file: DocumentMut = text.parse().unwrap_or_default();
    let port = |key: &str| u16::try_from(file.get("ports")?.get(key)?.as_integer()?).ok();
    let tcp =
        [("api", 7600), ("peer", 7601), ("http", 9010)].map(|(key, default)| port(key).unwrap_or(default));
    Ports { tcp, udp: port("lease").unwrap_or(7601) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = SERVER.example;

    fn settings() -> Settings {
        let (name, interface) = (Some("web-1".into()), Some("ens3".into()));
        Settings { name, ip: Some([192, 0, 2, 77].into()), interface }
    }

    #[test]
    fn the_example_is_filled_in_and_keeps_its_comments() {
        let text = configured(EXAMPLE, &settings()).expect("the example is TOML");
        let changed: Vec<&str> = text.lines().filter(|line| !EXAMPLE.lines().any(|l| l == *line)).collect();
        assert_eq!(changed, ["name = \"web-1\"", "ip = \"192.0.2.77\"", "service = [\"ens3\"]"]);
        assert_eq!(text.lines().count(), EXAMPLE.lines().count());
    }

    #[test]
    fn settings_that_were_not_asked_for_are_kept() {
        let own = "# ours\nname = 'a'\ndata_dir = '/srv/farm'\n[[address]]\nnetwork='lan'\nip='192.0.2.1'\n\
                   [[address]]\nnetwork='two'\nip='198.51.100.1'\n[interfaces]\nservice=['eth7']\n";
        assert_eq!(configured(own, &Settings::default()).expect("TOML"), own);
        let text =
            configured(own, &Settings { name: Some("web-1".into()), ..Settings::default() }).expect("TOML");
        assert_eq!(text, own.replace("name = 'a'", "name = \"web-1\""));
        assert_eq!(addresses(own), [[192, 0, 2, 1], [198, 51, 100, 1]].map(Ipv4Addr::from));
        assert!(addresses("name = 'a'").is_empty());
    }

    #[test]
    fn configured_ports_replace_the_defaults() {
        assert_eq!(ports("[ports]\npeer = 8601\nlease = 8602"), Ports { tcp: [7600, 8601, 9010], udp: 8602 });
    }

    #[test]
    fn the_example_as_it_was_installed_is_no_configuration() {
        assert!(
            !is_configured(EXAMPLE) && !is_configured(&EXAMPLE.replace('\n', "\r\n")) && !is_configured("\n")
        );
        assert!(!is_configured(&format!("# of an earlier version\n\n{EXAMPLE}")));
        assert!(is_configured(&configured(EXAMPLE, &settings()).expect("the example is TOML")));
    }
}
