//! The commands that open ports in the firewall managers of the distributions, for `farmctl setup` and the daemon.

use std::ops::RangeInclusive;

/// The ports of farmd.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ports {
    /// For clients, peers and HTTP.
    pub tcp: [u16; 3],
    /// For leases.
    pub udp: u16,
}

impl Ports {
    /// The rules that open them to an address or a subnet.
    #[must_use]
    pub fn rules(self, source: &str) -> [Rule; 2] {
        let tcp = self.tcp.into_iter().filter(|port| *port != 0).map(|port| port..=port).collect();
        [("tcp", tcp), ("udp", vec![self.udp..=self.udp])].map(|(protocol, ports)| Rule {
            side: Side::Source,
            address: source.into(),
            protocol,
            ports,
        })
    }
}

/// A firewall manager.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Manager {
    /// firewalld.
    Firewalld,
    /// ufw.
    Ufw,
}

impl Manager {
    /// In the order in which they are looked for.
    pub const ALL: [Self; 2] = [Self::Firewalld, Self::Ufw];

    /// The name of its package.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Firewalld => "firewalld",
            Self::Ufw => "ufw",
        }
    }

    /// How an administrator opens the port of an application.
    #[must_use]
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
    #[must_use]
    pub const fn question(self) -> &'static [&'static str] {
        match self {
            Self::Firewalld => &["firewall-cmd", "--state"],
            Self::Ufw => &["ufw", "status"],
        }
    }

    /// Whether the output of that command means that it is active.
    #[must_use]
    pub fn is_active(self, answer: &str) -> bool {
        match self {
            Self::Firewalld => answer.trim() == "running",
            Self::Ufw => answer.lines().any(|line| line.trim() == "Status: active"),
        }
    }

    /// The commands that add `rules`. Existing rules do not change.
    #[must_use]
    pub fn commands(self, rules: &[Rule], zone: Option<&str>) -> Vec<Vec<String>> {
        match self {
            // The running and the permanent rules are set separately, because a reload would remove Farm's guard for a moment.
            Self::Firewalld => {
                let mut now = vec!["firewall-cmd".to_owned(), "--quiet".to_owned()];
                now.extend(zone.map(|zone| format!("--zone={zone}")));
                now.extend(rules.iter().flat_map(Rule::rich).map(|rule| format!("--add-rich-rule={rule}")));
                let later = [now.clone(), vec!["--permanent".to_owned()]].concat();
                vec![now, later]
            }
            Self::Ufw => {
                rules.iter().map(|rule| rule.ufw().split(' ').map(str::to_owned).collect()).collect()
            }
        }
    }
}

/// Which address of a packet a rule compares.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    /// That of the sender.
    Source,
    /// That of the receiver.
    Destination,
}

/// Lets packets in.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rule {
    /// The address that must match.
    pub side: Side,
    /// An address or a subnet.
    pub address: String,
    /// `tcp` or `udp`.
    pub protocol: &'static str,
    /// The destination ports.
    pub ports: Vec<RangeInclusive<u16>>,
}

impl Rule {
    /// The rule for nftables, to add by hand.
    #[must_use]
    pub fn nft(&self) -> String {
        let Self { side, address, protocol, ports } = self;
        let family = if address.contains(':') { "ip6" } else { "ip" };
        let side = if *side == Side::Source { "saddr" } else { "daddr" };
        let list = self.port_texts('-').join(", ");
        let ports = if ports.len() == 1 { list } else { format!("{{ {list} }}") };
        format!("{family} {side} {address} {protocol} dport {ports} accept")
    }

    fn ufw(&self) -> String {
        let (from, to) =
            if self.side == Side::Source { (&*self.address, "any") } else { ("any", &*self.address) };
        format!(
            "ufw allow proto {} from {from} to {to} port {}",
            self.protocol,
            self.port_texts(':').join(",")
        )
    }

    fn rich(&self) -> impl Iterator<Item = String> {
        let Self { side, address, protocol, .. } = self;
        let family = if address.contains(':') { "ipv6" } else { "ipv4" };
        let side = if *side == Side::Source { "source" } else { "destination" };
        let addresses = format!(r#"family="{family}" {side} address="{address}""#);
        self.port_texts('-')
            .into_iter()
            .map(move |port| format!(r#"rule {addresses} port port="{port}" protocol="{protocol}" accept"#))
    }

    /// `to` stands between the bounds of a range.
    fn port_texts(&self, to: char) -> Vec<String> {
        let text =
            |(first, last)| if first == last { format!("{first}") } else { format!("{first}{to}{last}") };
        self.ports.iter().map(|ports| text((*ports.start(), *ports.end()))).collect()
    }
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
    fn each_firewall_has_its_spelling_of_a_range() {
        let rule = Rule {
            side: Side::Destination,
            address: "192.0.2.10".into(),
            protocol: "tcp",
            ports: vec![30..=39],
        };
        assert_eq!(rule.nft(), "ip daddr 192.0.2.10 tcp dport 30-39 accept");
        assert_eq!(rule.ufw(), "ufw allow proto tcp from any to 192.0.2.10 port 30:39");
        assert!(rule.rich().all(|rule| rule.contains(r#"port port="30-39""#)));
    }

    #[test]
    fn each_port_is_opened_for_the_servers_of_the_network() {
        let ports = Ports { tcp: [7600, 7601, 9010], udp: 7601 };
        let rules = ports.rules("192.0.2.0/24");
        let said = |manager: Manager| manager.commands(&rules, None).concat().join(" ");
        for manager in Manager::ALL {
            let said = said(manager);
            for port in ["7600", "7601", "9010", "udp", "192.0.2.0/24"] {
                assert!(said.contains(port), "{port} in {said}");
            }
        }
        assert_eq!(said(Manager::Firewalld).matches("--permanent").count(), 1);
        assert!(rules[0].nft().starts_with("ip saddr 192.0.2.0/24 tcp dport { 7600, 7601, 9010 } accept"));
    }
}
