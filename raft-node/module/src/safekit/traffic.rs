//! Converts virtual IPs, and the rules and powers of load balancing.

use std::collections::{BTreeMap, BTreeSet};

use farm_core::model::{ModuleKind, Weight};
use farm_core::{fact, limits};

use super::Outcome;
use super::config::{Converter, without_brackets};
use super::xml::{Element, Value};
use crate::definition::OTHERS;
use crate::draft::TablePath;

/// A server with this many times the power of another one takes all of its clients.
const CHAIN: u64 = 64;
const PROTOCOLS: [&str; 2] = ["tcp", "udp"];

#[derive(Default)]
pub(super) struct Traffic {
    /// Whether the current `<virtual_interface>` sends frames to all servers.
    floods: bool,
    vips: Vec<Vip>,
    groups: Vec<Group>,
    rules: Vec<Rule>,
}

struct Vip {
    line: u32,
    /// As it was written, which may be a host name.
    name: String,
    address: Value,
}

struct Group {
    line: u32,
    /// Empty if all servers take part equally.
    powers: BTreeMap<String, u64>,
    has_rules: bool,
}

struct Rule {
    line: u32,
    /// `None` for all.
    vip: Option<String>,
    protocol: Option<&'static str>,
    port: Option<Value>,
    criterion: &'static str,
}

impl Traffic {
    pub(super) fn has_vip(&self, text: &str) -> bool {
        self.vips.iter().any(|vip| vip.is(text))
    }
}

impl Vip {
    fn is(&self, text: &str) -> bool {
        let ip = |text: &str| text.parse::<core::net::IpAddr>().ok();
        self.name.eq_ignore_ascii_case(text)
            || ip(text).is_some_and(|one| Some(one) == ip(&self.address.plain))
    }
}

impl Converter<'_> {
    /// `<vip>`, and all below it.
    pub(super) fn traffic(&mut self, element: &mut Element) {
        match element.place() {
            (_, "virtual_addr" | "rule" | "host") if self.kind == ModuleKind::Light => {
                let text = fact!(
                    "import_light_vip",
                    "a light module has no virtual IP; write kind = \"farm\" and add it"
                );
                self.leave_out(element, text);
            }
            (_, "rule" | "host") if self.has_roles() => {
                let text = fact!(
                    "import_not_balanced",
                    "the primary gets all clients on all ports, so this is not needed"
                );
                self.leave_out(element, text);
            }
            ("service", "vip") => {
                element.take_if("scriptcontrol", &["off"]);
                self.built_in(element, &["tcpreset"]);
            }
            ("interface_list", "interface") => {
                self.built_in(element, &["check", "arpreroute", "arpinterval", "arpelapse"]);
            }
            ("interface", "virtual_interface" | "real_interface") => {
                let kind = element.take_if("type", &["vmac_directed", "vmac_invisible"]);
                self.traffic.floods = kind == Some("vmac_invisible");
                self.taken(element, &format!("mode = {:?}", self.mode()));
            }
            ("virtual_interface" | "real_interface", "virtual_addr") => self.vip(element),
            ("loadbalancing_list", "group") => {
                element.take("name");
                self.traffic.groups.push(Group {
                    line: element.line,
                    powers: BTreeMap::new(),
                    has_rules: false,
                });
            }
            ("cluster", "host") => self.power(element),
            ("group", "rule") => self.rule(element),
            ("vip", "interface_list" | "loadbalancing_list") | ("group", "cluster") => {}
            _ => self.unknown(element),
        }
    }

    fn built_in(&mut self, element: &mut Element, attributes: &[&str]) {
        let given: Vec<_> = attributes.iter().copied().filter(|name| element.take(name).is_some()).collect();
        if !given.is_empty() {
            let text = fact!(
                "import_link",
                "{attributes}: not needed, because Farm always watches the link, announces a virtual IP, and moves its clients",
                attributes = given.join(", ")
            );
            self.adapted(element, text);
        }
    }

    fn mode(&self) -> &'static str {
        if self.traffic.floods { "flood" } else { "directed" }
    }

    fn vip(&mut self, element: &mut Element) {
        element.take_if("where", &["alias", "one_side_alias"]);
        element.take_if("check", &["on", "off"]);
        element.take_if("connections", &["off"]);
        let given = without_brackets(element.take("addr").unwrap_or_default());
        let (line, name) = (element.line, given.plain.clone());
        let address = self.address(line, given);
        self.settings.push("vip", &[("address", &address.written), ("mode", self.mode())]);
        if self.has_roles() {
            self.all_ports(line, &address);
        } else {
            self.taken(element, &format!("[[vip]] {}", address.plain));
        }
        self.traffic.vips.push(Vip { line, name, address });
    }

    fn all_ports(&mut self, line: u32, address: &Value) {
        let text = fact!(
            "import_every_port",
            "{address} gets every TCP and UDP port, except those of Farm itself",
            address = format!("[[vip]] {}", address.plain).trim_end()
        );
        self.note(line, Outcome::Taken, text);
    }

    fn power(&mut self, element: &mut Element) {
        let node = element.take_plain("name").to_lowercase();
        let power = element.attributes.get("power").map_or(Some(1), |power| power.plain.trim().parse().ok());
        if power.is_some() {
            element.take("power");
        }
        if let Some(group) = self.traffic.groups.last_mut() {
            group.powers.insert(node, power.unwrap_or(1));
        }
    }

    fn rule(&mut self, element: &mut Element) {
        if element.take_if("proto", &["arp"]).is_some() {
            element.attributes.clear();
            let text =
                fact!("import_arp", "no rule is needed for ARP: one server always answers each client");
            return self.adapted(element, text);
        }
        let protocol = element.take_if("proto", &PROTOCOLS);
        if element.attributes.contains_key("proto") {
            return;
        }
        let by_port = element.take_if("filter", &["on_addr", "on_port"]) == Some("on_port");
        let vip = element.take("virtual_addr").map(|vip| without_brackets(vip).plain);
        self.traffic.rules.push(Rule {
            line: element.line,
            vip: vip.filter(|vip| vip != "*"),
            protocol,
            port: element.take("port").filter(|port| port.plain != "*"),
            criterion: if by_port { "source-port" } else { "source-address" },
        });
        if let Some(group) = self.traffic.groups.last_mut() {
            group.has_rules = true;
        }
    }

    /// Writes the services and the shares, which depend on all rules and groups.
    pub(super) fn finish_traffic(&mut self) {
        if self.kind != ModuleKind::Farm {
            return;
        }
        let Traffic { vips, rules, groups, .. } = std::mem::take(&mut self.traffic);
        let (mut services, mut used) = (Vec::new(), BTreeSet::new());
        for vip in &vips {
            let of_vip =
                || rules.iter().enumerate().filter(|(_, r)| r.vip.as_ref().is_none_or(|v| vip.is(v)));
            if of_vip().next().is_none() {
                services
                    .extend(PROTOCOLS.map(|protocol| (vip, protocol, "all".to_owned(), "source-address")));
                self.all_ports(vip.line, &vip.address);
            }
            for protocol in PROTOCOLS {
                let mut seen = BTreeSet::new();
                let first: Vec<_> = of_vip()
                    .filter(|(_, rule)| rule.protocol.is_none_or(|own| own == protocol))
                    .filter(|(_, rule)| seen.insert(rule.port.as_ref().map(|port| port.plain.clone())))
                    .collect();
                used.extend(first.iter().map(|(at, _)| *at));
                let first: Vec<_> = first.into_iter().map(|(_, rule)| rule).collect();
                services.extend(ports(&first).into_iter().map(|(port, by)| (vip, protocol, port, by)));
            }
        }
        // One more than the limit, so that the check of the draft reports it.
        for (vip, protocol, port, criterion) in services.into_iter().take(limits::SERVICES + 1) {
            let values = [
                ("vip", &*vip.address.written),
                ("protocol", protocol),
                ("port", &port),
                ("criterion", criterion),
            ];
            self.settings.push("service", &values[usize::from(vips.len() == 1)..]);
        }
        for (at, rule) in rules.iter().enumerate() {
            self.report_rule(rule, used.contains(&at));
        }
        self.shares(&groups);
    }

    fn report_rule(&mut self, rule: &Rule, is_used: bool) {
        if !is_used {
            let text = fact!(
                "import_rule_unused",
                "this rule repeats an earlier one, or the module does not have its virtual IP; check [[service]]"
            );
            return self.note(rule.line, Outcome::LeftOut, text);
        }
        let port = rule.port.as_ref().map_or("all", |port| &port.plain);
        let setting =
            format!("[[service]] {} {port}, {}", rule.protocol.unwrap_or("tcp, udp"), rule.criterion);
        let text = fact!("import_taken", "<{element}> becomes {setting}", element = "rule", setting);
        self.note(rule.line, Outcome::Taken, text);
    }

    fn shares(&mut self, groups: &[Group]) {
        let mut groups = groups.iter().filter(|group| group.has_rules || !group.powers.is_empty());
        let Some(first) = groups.next() else { return };
        let shares = shares(&first.powers);
        for other in groups.filter(|other| self::shares(&other.powers) != shares) {
            let text = fact!(
                "import_second_group",
                "the hosts and powers of the group in line {line} apply to this group too; for other shares, move its ports to a module with its own virtual IP",
                line = first.line
            );
            self.note(other.line, Outcome::LeftOut, text);
        }
        if shares.is_empty() {
            return;
        }
        let is_chain = shares.values().any(|share| share.rank > 1);
        let mut settings = Vec::new();
        for (node, Share { rank, weight }) in &shares {
            self.settings.set(&TablePath::Named("weights").key(node), &weight.to_string());
            settings.push(format!("[weights] {node} = {weight}"));
            if is_chain && *weight > 0 {
                self.settings.set(&TablePath::Named("priorities").key(node), &(rank * 100).to_string());
                settings.push(format!("[priorities] {node} = {}", rank * 100));
            }
        }
        self.settings.set(&TablePath::Named("weights").key(OTHERS), "0");
        let text = fact!(
            "import_shares",
            "the powers become {settings}; servers that are not listed get no clients",
            settings = settings.join(", ")
        );
        self.note(first.line, Outcome::Taken, text);
    }
}

/// The ports and criteria for the rules of one address and protocol. Services must not overlap, so a rule for all ports gets
/// those that no other rule has.
fn ports(rules: &[&Rule]) -> Vec<(String, &'static str)> {
    let rest = rules.iter().find(|rule| rule.port.is_none()).map(|rule| rule.criterion);
    let own = rules.iter().filter(|rule| Some(rule.criterion) != rest);
    let own: Vec<_> = own.filter_map(|rule| Some((rule.port.as_ref()?, rule.criterion))).collect();
    let mut ports: Vec<_> = own.iter().map(|(port, criterion)| (port.written.clone(), *criterion)).collect();
    let Some(criterion) = rest else { return ports };
    if own.is_empty() {
        return vec![("all".into(), criterion)];
    }
    let taken: BTreeSet<u16> = own.iter().filter_map(|(port, _)| port.plain.parse().ok()).collect();
    let mut first = 1;
    for end in taken.into_iter().map(u32::from).chain([1 << 16]) {
        match end.saturating_sub(first) {
            0 => {}
            1 => ports.push((first.to_string(), criterion)),
            _ => ports.push((format!("{first}-{}", end - 1), criterion)),
        }
        first = end + 1;
    }
    ports
}

#[derive(PartialEq, Eq)]
struct Share {
    /// From 1, for the lowest powers.
    rank: usize,
    weight: u16,
}

/// Powers that are [`CHAIN`] times apart get different ranks. Within a rank, the weights keep their proportions.
fn shares(powers: &BTreeMap<String, u64>) -> BTreeMap<&str, Share> {
    let sorted = Vec::from_iter(powers.values().copied().filter(|power| *power > 0).collect::<BTreeSet<_>>());
    let ranks: Vec<&[u64]> = sorted.chunk_by(|low, high| high / low < CHAIN).collect();
    let share = |power: u64| {
        let Some(at) = ranks.iter().position(|rank| rank.contains(&power)) else {
            return Share { rank: 0, weight: 0 };
        };
        let [power, low, high] = [power, ranks[at][0], ranks[at][ranks[at].len() - 1]].map(u128::from);
        let weight = (power * u128::from(Weight::DEFAULT.0) / low).min(power * u128::from(u16::MAX) / high);
        Share { rank: at + 1, weight: u16::try_from(weight).unwrap_or(u16::MAX).max(1) }
    };
    powers.iter().map(|(node, power)| (node.as_str(), share(*power))).collect()
}
