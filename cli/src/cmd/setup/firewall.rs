//! Opens the cluster's ports in the firewall managers of the distributions.

use super::machine::Place;

/// The ports of farmd.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Ports {
    pub tcp: [u16; 3],
    pub udp: u16,
}

/// A firewall manager.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Manager {
    Firewalld,
    Ufw,
}

impl Manager {
    pub const ALL: [Self; 2] = [Self::Firewalld, Self::Ufw];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Firewalld => "firewalld",
            Self::Ufw => "ufw",
        }
    }

    /// How an administrator opens the port of an application.
    pub fn example(self, zone: Option<&str>) -> String {
        let zone = zone.map(|zone| format!(" --zone={zone}")).unwrap_or_default();
        match self {
            Self::Firewalld => {
                format!("firewall-cmd{zone} --add-port=80/tcp && firewall-cmd --runtime-to-permanent")
            }
            Self::Ufw => "ufw allow 80/tcp".into(),
        }
    }

    /// The command that shows whether it is active.
    pub const fn question(self) -> &'static [&'static str] {
        match self {
            Self::Firewalld => &["firewall-cmd", "--state"],
            Self::Ufw => &["ufw", "status"],
        }
    }

    /// Whether the output of that command means that it is active.
    pub fn is_active(self, answer: &str) -> bool {
        match self {
            Self::Firewalld => answer.trim() == "running",
            Self::Ufw => answer.lines().any(|line| line.trim() == "Status: active"),
        }
    }

    /// The commands that open the ports for the network of `place`. Existing rules do not change.
    pub fn commands(self, place: &Place, ports: Ports, zone: Option<&str>) -> Vec<Vec<String>> {
        let from = place.network();
        match self {
            // The running and the permanent rules are set separately, because a reload would remove Farm's guard for a moment.
            Self::Firewalld => {
                let mut now = vec!["firewall-cmd".to_owned(), "--quiet".to_owned()];
                now.extend(zone.map(|zone| format!("--zone={zone}")));
                now.extend(rules(&from, ports).map(|rule| format!("--add-rich-rule={rule}")));
                let later = [now.clone(), vec!["--permanent".to_owned()]].concat();
                vec![now, later]
            }
            Self::Ufw => {
                let tcp = ports.tcp.map(|port| port.to_string()).join(",");
                [("tcp", tcp), ("udp", ports.udp.to_string())]
                    .map(|(protocol, ports)| {
                        let words = format!("ufw allow proto {protocol} from {from} to any port {ports}");
                        words.split(' ').map(str::to_owned).collect()
                    })
                    .into()
            }
        }
    }
}

fn rules(from: &str, ports: Ports) -> impl Iterator<Item = String> {
    let ports = ports.tcp.map(|port| (port, "tcp")).into_iter().chain([(ports.udp, "udp")]);
    ports.map(move |(port, protocol)| {
        format!("rule family=\"ipv4\" source address=\"{from}\" port port=\"{port}\" protocol=\"{protocol}\" accept")
    })
}

/// The rules to add by hand, for nftables.
pub(super) fn by_hand(place: &Place, ports: Ports) -> String {
    let (from, tcp) = (place.network(), ports.tcp.map(|port| port.to_string()).join(", "));
    format!("ip saddr {from} tcp dport {{ {tcp} }} accept; ip saddr {from} udp dport {} accept", ports.udp)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_firewall_in_force_is_told() {
        assert!(Manager::Firewalld.is_active("running\n") && !Manager::Firewalld.is_active("not running\n"));
        assert!(Manager::Ufw.is_active("Status: active\n\nTo  Action  From\n"));
        assert!(!Manager::Ufw.is_active("Status: inactive\n"));
    }

    #[test]
    fn each_port_is_opened_for_the_servers_of_the_network() {
        let place = Place { interface: "a".into(), ip: [192, 0, 2, 11].into(), prefix: 24, leased: false };
        let ports = Ports { tcp: [7600, 7601, 9010], udp: 7601 };
        let said = |manager: Manager| manager.commands(&place, ports, None).concat().join(" ");
        for manager in Manager::ALL {
            let said = said(manager);
            for port in ["7600", "7601", "9010", "udp", "192.0.2.0/24"] {
                assert!(said.contains(port), "{port} in {said}");
            }
        }
        assert_eq!(said(Manager::Firewalld).matches("--permanent").count(), 1);
        assert!(
            by_hand(&place, ports).starts_with("ip saddr 192.0.2.0/24 tcp dport { 7600, 7601, 9010 } accept")
        );
    }
}
