//! What the rules of nftables do with a packet for a port of Farm or of a service, as far as they can be read. What is not known of
//! a rule makes the answer unknown: then only trying tells.

use std::net::IpAddr;

use serde_json::Value;

/// Chains that are followed into each other, at most.
const DEPTH: usize = 16;

/// TCP or UDP.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

impl Protocol {
    /// Its name in rules.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }

    const fn number(self) -> u64 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
        }
    }
}

/// What a port of Farm is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// Calls of other nodes.
    Peers,
    /// Renewals and grants.
    Leases,
    /// Calls of remote clients.
    Api,
    /// Health, metrics and the console.
    Http,
}

/// The first packet of a connection to this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Packet {
    /// What the port is for.
    pub what: Purpose,
    /// The protocol.
    pub protocol: Protocol,
    /// The address of this node.
    pub to: IpAddr,
    /// The port.
    pub port: u16,
}

/// A first packet, as far as rules can match it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Arrival {
    /// The protocol.
    pub protocol: Protocol,
    /// The destination address.
    pub to: IpAddr,
    /// The lowest and the highest destination port. A rule that matches only some of them may match.
    pub ports: (u16, u16),
    /// The interface on which it arrives, if that is known.
    pub interface: Option<String>,
}

/// What the rules do with the clients of a service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ServiceRules {
    /// A rule may send them to another address or port, for example to a container.
    pub translated: bool,
    /// They are dropped or rejected, whatever their source.
    pub dropped: bool,
    /// Only some sources, or only a limited rate, may be accepted. One failed attempt then says nothing about others.
    pub selective: bool,
}

impl ServiceRules {
    /// The assumption for rules that cannot be read.
    pub const UNKNOWN: Self = Self { translated: true, dropped: false, selective: true };

    /// Evaluates `ruleset`. Translations and restrictions count even in chains that the packet may never enter.
    #[must_use]
    pub fn of(ruleset: &Value, packet: &Arrival) -> Self {
        let (mut translated, mut selective) = (false, false);
        let is_outgoing = |chain: &Value| matches!(chain["hook"].as_str(), Some("output" | "postrouting"));
        for chain in objects(ruleset, "chain").filter(|c| applies(ruleset, c, packet) && !is_outgoing(c)) {
            let walk = Walk { ruleset, chain, packet, depth: DEPTH };
            let has_nat = objects(ruleset, "chain").any(|other| other["type"] == "nat" && walk.beside(other));
            let rules = objects(ruleset, "rule").filter(|rule| is_in(rule, chain));
            for statements in rules.filter_map(|rule| rule["expr"].as_array()) {
                if bodies(statements, "match").all(|body| walk.matched(body) != Matches::No) {
                    translated |= translates(statements, has_nat);
                    selective |= selects(walk, statements);
                }
            }
        }
        Self { translated, selective, dropped: !translated && evaluate(ruleset, packet) == Ruling::Dropped }
    }
}

fn bodies<'a>(statements: &'a [Value], name: &'a str) -> impl Iterator<Item = &'a Value> {
    statements.iter().filter_map(move |statement| statement.get(name))
}

fn has_any(statements: &[Value], names: &[&str]) -> bool {
    names.iter().any(|name| bodies(statements, name).next().is_some())
}

/// A target of iptables is the last statement of its rule. Older versions of nft do not print its name.
fn translates(statements: &[Value], has_nat: bool) -> bool {
    let target = statements.last().and_then(|last| last.get("xt")).map(|target| target["name"].as_str());
    let by_iptables = match target {
        Some(Some(name)) => ["DNAT", "REDIRECT", "NETMAP", "TPROXY"].contains(&name),
        Some(None) => has_nat,
        None => false,
    };
    by_iptables || has_any(statements, &["dnat", "redirect", "tproxy"])
}

/// Whether a rule accepts only some sources, or limits a rate. A ban of single sources leaves all others alike, but a ban
/// of networks may include the source of a peer's attempt.
fn selects(walk: Walk<'_>, statements: &[Value]) -> bool {
    let refuses = has_any(statements, &["drop", "reject"]);
    let is_network = |element: &Value| element.get("prefix").or(element.get("range")).is_some();
    let is_ban = |body: &Value| {
        refuses && body["op"] == "==" && !walk.elements(&body["right"]).iter().flatten().any(is_network)
    };
    let is_allow_list = |body: &Value| body["left"]["payload"]["field"] == "saddr" && !is_ban(body);
    let limits = has_any(statements, &["limit", "ct count", "meter", "set"]);
    bodies(statements, "match").any(is_allow_list)
        || (limits && (refuses || has_any(statements, &["accept"])))
}

/// What becomes of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ruling {
    /// It comes in.
    Accepted,
    /// It does not.
    Dropped,
    /// The rules say something that is not understood here.
    Unclear,
}

/// Who writes rules for the administrator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Manager {
    /// firewalld.
    Firewalld,
    /// ufw.
    Ufw,
}

/// Who has written `ruleset` (as `nft -j list ruleset` prints it).
#[must_use]
pub fn manager(ruleset: &Value) -> Option<Manager> {
    let tables = objects(ruleset, "table").any(|table| table["name"] == "firewalld");
    let chains =
        || objects(ruleset, "chain").any(|c| c["name"].as_str().is_some_and(|name| name.starts_with("ufw")));
    if tables { Some(Manager::Firewalld) } else { chains().then_some(Manager::Ufw) }
}

/// What `ruleset` does with `packet`: every base chain of the hooks on the way in must let it pass.
#[must_use]
pub fn ruling(ruleset: &Value, packet: &Packet) -> Ruling {
    let Packet { protocol, to, port, .. } = *packet;
    evaluate(ruleset, &Arrival { protocol, to, ports: (port, port), interface: None })
}

/// Whether the table of `chain` is active, and sees packets of this family.
fn applies(ruleset: &Value, chain: &Value, packet: &Arrival) -> bool {
    let own = if packet.to.is_ipv4() { "ip" } else { "ip6" };
    let is_dormant = |table: &Value| {
        (&table["family"], &table["name"]) == (&chain["family"], &chain["table"])
            && table["flags"].to_string().contains("dormant")
    };
    // Farm's own rules for the tunnel of routed addresses block no client and no member.
    let is_hop = chain["table"].as_str().is_some_and(|table| table.ends_with("_hop"))
        && matches!(chain["name"].as_str(), Some("arrivals" | "members"));
    (chain["family"] == "inet" || chain["family"] == own)
        && !is_hop
        && !objects(ruleset, "table").any(is_dormant)
}

fn evaluate(ruleset: &Value, packet: &Arrival) -> Ruling {
    let on_the_way = |chain: &&Value| {
        let hook = chain["hook"].as_str().unwrap_or_default();
        applies(ruleset, chain, packet)
            && ["prerouting", "input"].contains(&hook)
            && chain["type"].as_str() == Some("filter")
    };
    let mut worst = Ruling::Accepted;
    for chain in objects(ruleset, "chain").filter(on_the_way) {
        let policy = match chain["policy"].as_str() {
            Some("drop") => Ruling::Dropped,
            _ => Ruling::Accepted,
        };
        match (Walk { ruleset, chain, packet, depth: DEPTH }).end(Some(policy)) {
            Some(Ruling::Dropped) => return Ruling::Dropped,
            Some(Ruling::Unclear) => worst = Ruling::Unclear,
            Some(Ruling::Accepted) | None => {}
        }
    }
    worst
}

pub(crate) fn objects<'a>(ruleset: &'a Value, kind: &'a str) -> impl Iterator<Item = &'a Value> {
    ruleset["nftables"].as_array().into_iter().flatten().filter_map(move |object| object.get(kind))
}

fn is_in(rule: &Value, chain: &Value) -> bool {
    rule["family"] == chain["family"] && rule["table"] == chain["table"] && rule["chain"] == chain["name"]
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Matches {
    Yes,
    No,
    Maybe,
}

enum Verdict {
    Ends(Ruling),
    Returns,
}

/// A packet in a chain.
#[derive(Clone, Copy)]
struct Walk<'a> {
    ruleset: &'a Value,
    chain: &'a Value,
    packet: &'a Arrival,
    depth: usize,
}

impl Walk<'_> {
    /// What becomes of it; `last` where no rule says.
    fn end(self, last: Option<Ruling>) -> Option<Ruling> {
        // What rules say that may match, before the one that does.
        let mut maybe = Vec::new();
        let mut ended = last;
        for rule in objects(self.ruleset, "rule").filter(|rule| is_in(rule, self.chain)) {
            let Some((matches, verdict)) = self.outcome(rule) else { continue };
            let says = match verdict {
                Verdict::Ends(ruling) => Some(ruling),
                Verdict::Returns => last,
            };
            match matches {
                Matches::No => {}
                Matches::Maybe => maybe.push(says),
                Matches::Yes => {
                    ended = says;
                    break;
                }
            }
        }
        if maybe.iter().all(|other| *other == ended) { ended } else { Some(Ruling::Unclear) }
    }

    /// Whether a rule matches, and its verdict; `None` where it has none.
    fn outcome(self, rule: &Value) -> Option<(Matches, Verdict)> {
        let mut matches = Matches::Yes;
        for statement in rule["expr"].as_array().into_iter().flatten() {
            let (name, body) = statement.as_object()?.iter().next()?;
            let verdict = match name.as_str() {
                "match" => {
                    match self.matched(body) {
                        Matches::No => return None,
                        Matches::Maybe => matches = Matches::Maybe,
                        Matches::Yes => {}
                    }
                    continue;
                }
                "counter" | "log" | "comment" => continue,
                // It only changes a set, because no verdict follows.
                "set" if rule["expr"].as_array()?.last() == Some(statement) => continue,
                "accept" => Verdict::Ends(Ruling::Accepted),
                "drop" | "reject" => Verdict::Ends(Ruling::Dropped),
                "return" => Verdict::Returns,
                "jump" => Verdict::Ends(self.follow(body)?),
                "goto" => self.follow(body).map_or(Verdict::Returns, Verdict::Ends),
                // A limit, a map, an extension of iptables: it may match, and what it does is not known.
                _ => return Some((Matches::Maybe, Verdict::Ends(Ruling::Unclear))),
            };
            return Some((matches, verdict));
        }
        None
    }

    /// Into another chain of the same table; `None` where it comes back.
    fn follow(self, to: &Value) -> Option<Ruling> {
        if self.depth == 0 {
            return Some(Ruling::Unclear);
        }
        let target = |c: &&Value| c["name"] == to["target"] && self.beside(c);
        let chain = objects(self.ruleset, "chain").find(target)?;
        Walk { chain, depth: self.depth - 1, ..self }.end(None)
    }

    fn beside(self, object: &Value) -> bool {
        object["family"] == self.chain["family"] && object["table"] == self.chain["table"]
    }

    /// Whether `{"op": …, "left": …, "right": …}` is true of the packet.
    fn matched(self, body: &Value) -> Matches {
        // A field of a header that the packet lacks never matches, not even with `!=`.
        if body["left"]["payload"]["protocol"].as_str().is_some_and(|header| self.lacks(header)) {
            return Matches::No;
        }
        let Some(holds) = self.compared(&body["left"], &body["right"]) else { return Matches::Maybe };
        match (body["op"].as_str(), holds) {
            (Some("==" | "in"), true) | (Some("!="), false) => Matches::Yes,
            (Some("==" | "in"), false) | (Some("!="), true) => Matches::No,
            _ => Matches::Maybe,
        }
    }

    fn lacks(self, header: &str) -> bool {
        match header {
            "tcp" | "udp" => header != self.packet.protocol.word(),
            "ip" => !self.packet.to.is_ipv4(),
            "ip6" => self.packet.to.is_ipv4(),
            "icmp" | "icmpv6" | "sctp" | "dccp" | "igmp" => true,
            _ => false,
        }
    }

    /// Whether an interface name in a rule, which may end with `*`, is that of the packet. It is never `lo`.
    fn is_interface(self, value: &Value) -> Option<bool> {
        let name = value.as_str()?;
        match (self.packet.interface.as_deref(), name.strip_suffix('*')) {
            (Some(own), Some(prefix)) => Some(own.starts_with(prefix)),
            (Some(own), None) => Some(own == name),
            (None, _) => (name == "lo").then_some(false),
        }
    }

    /// Whether what is on the left is, or is among, what is on the right; `None`: not known.
    fn compared(self, left: &Value, right: &Value) -> Option<bool> {
        let Arrival { protocol, to, ports, .. } = *self.packet;
        let right = self.elements(right)?;
        let named = |value: &Value| {
            Some(value.as_str() == Some(protocol.word()) || value.as_u64() == Some(protocol.number()))
        };
        if let Some(payload) = left.get("payload") {
            let field = payload["field"].as_str()?;
            return match payload["protocol"].as_str()? {
                "tcp" | "udp" | "th" if field == "dport" => among(&right, |value| number(value, ports)),
                "ip" if field == "protocol" => among(&right, named),
                "ip6" if field == "nexthdr" => among(&right, named),
                "ip" | "ip6" if field == "daddr" => among(&right, |value| address(value, to)),
                _ => None,
            };
        }
        match left.get("meta").or(left.get("ct"))?["key"].as_str()? {
            "l4proto" => among(&right, named),
            "iifname" | "iif" => among(&right, |value| self.is_interface(value)),
            // Only services have an interface, and their rules are evaluated only if nothing translates them.
            "status" if self.packet.interface.is_some() => {
                among(&right, |value| (*value == "dnat").then_some(false))
            }
            "state" => among(&right, |value| Some(value.as_str() == Some("new"))),
            _ => None,
        }
    }

    /// The values of a set, be it written here or elsewhere, or the only one.
    fn elements(self, value: &Value) -> Option<Vec<Value>> {
        let named = match value.as_str().and_then(|text| text.strip_prefix('@')) {
            Some(name) => {
                let mut sets = objects(self.ruleset, "set");
                let set = sets.find(|set| set["name"] == name && self.beside(set))?;
                Some(set["elem"].as_array().cloned().unwrap_or_default())
            }
            None => None,
        };
        let written = || value.get("set").and_then(Value::as_array).or(value.as_array()).cloned();
        Some(named.or_else(written).unwrap_or_else(|| vec![value.clone()]))
    }
}

/// Whether `is` of any of the values.
fn among(values: &[Value], is: impl Fn(&Value) -> Option<bool>) -> Option<bool> {
    let each: Vec<Option<bool>> = values.iter().map(is).collect();
    match () {
        () if each.contains(&Some(true)) => Some(true),
        () if each.contains(&None) => None,
        () => Some(false),
    }
}

/// Whether all of the ports match, or none; `None` also if only some do.
fn number(value: &Value, (first, last): (u16, u16)) -> Option<bool> {
    let (low, high) = value.get("range").map_or((value, value), |range| (&range[0], &range[1]));
    let (low, high, first, last) = (low.as_u64()?, high.as_u64()?, u64::from(first), u64::from(last));
    let all = low <= first && last <= high;
    (all || high < first || last < low).then_some(all)
}

fn address(value: &Value, to: IpAddr) -> Option<bool> {
    let one: IpAddr = value.as_str()?.parse().ok()?;
    Some(one == to)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn packet(protocol: Protocol, port: u16) -> Packet {
        Packet { what: Purpose::Peers, protocol, to: "10.0.0.1".parse().unwrap(), port }
    }

    fn chain(name: &str, policy: &str) -> Value {
        json!({"chain": {"family": "inet", "table": "t", "name": name, "type": "filter", "hook": "input", "prio": 0,
                         "policy": policy}})
    }

    fn inner(name: &str) -> Value {
        json!({"chain": {"family": "inet", "table": "t", "name": name}})
    }

    fn rule(chain: &str, expr: Value) -> Value {
        json!({"rule": {"family": "inet", "table": "t", "chain": chain, "expr": expr}})
    }

    fn port(protocol: &str, right: Value) -> Value {
        json!({"match": {"op": "==", "left": {"payload": {"protocol": protocol, "field": "dport"}}, "right": right}})
    }

    fn ruled(objects: Vec<Value>, protocol: Protocol) -> Ruling {
        ruling(&json!({ "nftables": objects }), &packet(protocol, 7601))
    }

    #[test]
    fn a_policy_counts_unless_a_rule_comes_before() {
        let open = rule("input", json!([port("tcp", json!(7601)), {"accept": null}]));
        assert_eq!(ruled(vec![], Protocol::Tcp), Ruling::Accepted, "no rules");
        assert_eq!(ruled(vec![chain("input", "drop")], Protocol::Tcp), Ruling::Dropped);
        assert_eq!(ruled(vec![chain("input", "drop"), open.clone()], Protocol::Tcp), Ruling::Accepted);
        assert_eq!(ruled(vec![chain("input", "drop"), open], Protocol::Udp), Ruling::Dropped, "of TCP only");
        let other = json!({"chain": {"family": "ip6", "table": "t", "name": "i", "type": "filter", "hook": "input",
                                     "policy": "drop"}});
        assert_eq!(ruled(vec![other], Protocol::Tcp), Ruling::Accepted, "of IPv6");
    }

    #[test]
    fn ports_come_one_by_one_in_sets_and_in_ranges() {
        let with = |right: Value| {
            let rule =
                rule("input", json!([port("udp", right), {"counter": {"packets": 0}}, {"drop": null}]));
            ruled(vec![chain("input", "accept"), rule], Protocol::Udp)
        };
        assert_eq!(with(json!(7601)), Ruling::Dropped);
        assert_eq!(with(json!(7602)), Ruling::Accepted);
        assert_eq!(with(json!({"set": [22, 7601]})), Ruling::Dropped);
        assert_eq!(with(json!({"set": [22, {"range": [7600, 7610]}]})), Ruling::Dropped);
        assert_eq!(with(json!({"range": [1, 1024]})), Ruling::Accepted);
        assert_eq!(with(json!("@none")), Ruling::Unclear, "a set that is not there");
        let set = json!({"set": {"family": "inet", "table": "t", "name": "ports", "elem": [22, 7601]}});
        let named = rule("input", json!([port("udp", json!("@ports")), {"drop": null}]));
        assert_eq!(ruled(vec![chain("input", "accept"), set, named], Protocol::Udp), Ruling::Dropped);
    }

    #[test]
    fn what_cannot_match_the_first_packet_from_outside_is_passed() {
        let state =
            |states: Value| json!({"match": {"op": "in", "left": {"ct": {"key": "state"}}, "right": states}});
        let lo = json!({"match": {"op": "==", "left": {"meta": {"key": "iifname"}}, "right": "lo"}});
        let rules =
            |first: Value| vec![chain("input", "drop"), rule("input", json!([first, {"accept": null}]))];
        assert_eq!(ruled(rules(state(json!(["established", "related"]))), Protocol::Tcp), Ruling::Dropped);
        assert_eq!(ruled(rules(state(json!("new"))), Protocol::Tcp), Ruling::Accepted);
        assert_eq!(ruled(rules(lo), Protocol::Tcp), Ruling::Dropped);
    }

    #[test]
    fn other_chains_are_followed_and_come_back() {
        let jump = rule("input", json!([{"jump": {"target": "farm"}}]));
        let inside = rule("farm", json!([port("tcp", json!(7601)), {"accept": null}]));
        let all = vec![chain("input", "drop"), inner("farm"), jump, inside];
        assert_eq!(ruled(all.clone(), Protocol::Tcp), Ruling::Accepted);
        assert_eq!(ruled(all, Protocol::Udp), Ruling::Dropped, "it came back");
        let endless = rule("input", json!([{"jump": {"target": "input"}}]));
        assert_eq!(ruled(vec![chain("input", "drop"), endless], Protocol::Tcp), Ruling::Unclear);
    }

    #[test]
    fn what_is_not_understood_is_not_guessed() {
        let xt = rule("input", json!([{"xt": {"type": "match", "name": "multiport"}}, {"accept": null}]));
        assert_eq!(ruled(vec![chain("input", "drop"), xt.clone()], Protocol::Tcp), Ruling::Unclear);
        let source = json!({"match": {"op": "==", "left": {"payload": {"protocol": "ip", "field": "saddr"}},
                                      "right": "10.0.0.9"}});
        let some = rule("input", json!([source, {"accept": null}]));
        assert_eq!(ruled(vec![chain("input", "drop"), some.clone()], Protocol::Tcp), Ruling::Unclear);
        assert_eq!(
            ruled(vec![chain("input", "accept"), some], Protocol::Tcp),
            Ruling::Accepted,
            "either way"
        );
    }

    fn for_web(policy: &str, statements: Value) -> [bool; 3] {
        let to = "10.0.0.100".parse().unwrap();
        let packet = Arrival { protocol: Protocol::Tcp, to, ports: (80, 80), interface: Some("eth0".into()) };
        let ruleset = json!({ "nftables": [chain("input", policy), rule("input", statements)] });
        let ServiceRules { translated, dropped, selective } = ServiceRules::of(&ruleset, &packet);
        [translated, dropped, selective]
    }

    #[test]
    fn a_service_is_blocked_only_if_every_client_is() {
        let on =
            |name: &str| json!({"match": {"op": "==", "left": {"meta": {"key": "iifname"}}, "right": name}});
        let from = |header: &str, op: &str| json!({"match": {"op": op, "left": {"payload": {"protocol": header, "field": "saddr"}}, "right": "@some"}});
        let (web, refuse) = (port("tcp", json!(80)), json!({"drop": null}));
        let (open, blocked, selective) = ([false; 3], [false, true, false], [false, false, true]);
        assert_eq!(for_web("accept", json!([on("eth0"), web, refuse])), blocked);
        assert_eq!(for_web("accept", json!([on("eth*"), web, refuse])), blocked);
        assert_eq!(for_web("accept", json!([on("eth1"), web, refuse])), open);
        assert_eq!(for_web("accept", json!([from("ip", "=="), web, refuse])), open, "a ban");
        let mut bogons = from("ip", "==");
        bogons["match"]["right"] = json!({"prefix": {"addr": "198.18.0.0", "len": 15}});
        assert_eq!(for_web("accept", json!([bogons, refuse])), selective);
        assert_eq!(for_web("accept", json!([from("ip6", "!="), web, refuse])), open, "the other family");
        assert_eq!(for_web("accept", json!([from("ip", "!="), web, refuse])), selective);
        assert_eq!(for_web("drop", json!([from("ip", "=="), web, {"accept": null}])), selective);
        assert_eq!(for_web("drop", json!([web, {"limit": {"rate": 9}}, {"accept": null}])), selective);
    }

    #[test]
    fn a_translation_counts_only_for_its_port() {
        for target in
            [json!({"dnat": {"addr": "172.17.0.2"}}), json!({"xt": {"type": "target", "name": "DNAT"}})]
        {
            assert_eq!(for_web("drop", json!([port("tcp", json!(80)), target])), [true, false, false]);
            assert_eq!(for_web("accept", json!([port("tcp", json!(81)), target])), [false; 3]);
        }
    }

    #[test]
    fn a_range_is_blocked_only_if_all_its_ports_are() {
        let of = |policy: &str, ports: Value, verdict: Value| {
            let (to, interface) = ("10.0.0.100".parse().unwrap(), Some("eth0".into()));
            let packet = Arrival { protocol: Protocol::Tcp, to, ports: (100, 200), interface };
            let rule = rule("input", json!([port("tcp", ports), verdict]));
            let rules = ServiceRules::of(&json!({ "nftables": [chain("input", policy), rule] }), &packet);
            (rules.dropped, rules.translated)
        };
        assert_eq!(of("drop", json!(99), json!({"accept": null})), (true, false));
        assert_eq!(of("drop", json!(150), json!({"accept": null})), (false, false));
        assert_eq!(of("accept", json!({"range": [100, 200]}), json!({"drop": null})), (true, false));
        assert_eq!(of("accept", json!({"range": [100, 199]}), json!({"drop": null})), (false, false));
        assert_eq!(of("accept", json!(200), json!({"dnat": {"addr": "172.17.0.2"}})), (false, true));
        assert_eq!(of("accept", json!(201), json!({"dnat": {"addr": "172.17.0.2"}})), (false, false));
    }

    #[test]
    fn who_writes_the_rules_is_known_by_what_is_in_them() {
        let of = |object: Value| manager(&json!({ "nftables": [object] }));
        assert_eq!(of(json!({"table": {"family": "inet", "name": "firewalld"}})), Some(Manager::Firewalld));
        assert_eq!(of(json!({"chain": {"name": "ufw-user-input"}})), Some(Manager::Ufw));
        assert_eq!(of(json!({"table": {"family": "inet", "name": "farm"}})), None);
    }
}
