//! What the rules of nftables do with a packet for a port of Farm or of a service, as far as they can be read. What is not known of
//! a rule makes the answer unknown: then only trying tells.

mod walk;

use std::net::IpAddr;

use farm_core::service::Refused;
use serde_json::Value;

use self::walk::{Matches, Sent, Walk};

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
    /// Which of their packets are dropped or rejected.
    pub refused: Refused,
    /// Only some sources, or only a limited rate, may be accepted. One failed attempt then says nothing about others.
    pub selective: bool,
}

impl ServiceRules {
    /// The assumption for rules that cannot be read.
    pub const UNKNOWN: Self = Self { translated: true, refused: Refused::Unknown, selective: true };

    /// Evaluates `ruleset`. Translations and restrictions count even in chains that the packet may never enter.
    #[must_use]
    pub fn of(ruleset: &Value, packet: &Arrival) -> Self {
        let (mut translated, mut selective) = (false, false);
        let is_outgoing = |chain: &Value| matches!(chain["hook"].as_str(), Some("output" | "postrouting"));
        for chain in objects(ruleset, "chain").filter(|c| applies(ruleset, c, packet) && !is_outgoing(c)) {
            let walk = Walk::new(ruleset, chain, packet, Sent::First);
            let has_nat = objects(ruleset, "chain").any(|other| other["type"] == "nat" && walk.beside(other));
            let rules = objects(ruleset, "rule").filter(|rule| is_in(rule, chain));
            for statements in rules.filter_map(|rule| rule["expr"].as_array()) {
                if bodies(statements, "match").all(|body| walk.matched(body) != Matches::No) {
                    translated |= translates(statements, has_nat);
                    selective |= selects(walk, statements);
                }
            }
        }
        let refused = if translated { Refused::Unknown } else { refused(ruleset, packet) };
        Self { translated, refused, selective }
    }
}

fn refused(ruleset: &Value, packet: &Arrival) -> Refused {
    let of = |sent| evaluate(ruleset, packet, sent);
    let is_tcp = packet.protocol == Protocol::Tcp;
    if of(Sent::First) == Ruling::Dropped {
        return Refused::All;
    }
    match of(Sent::Unlisted) {
        Ruling::Dropped => Refused::Unlisted,
        Ruling::Accepted if is_tcp && of(Sent::Later) == Ruling::Dropped => Refused::AfterSyn,
        Ruling::Accepted => Refused::Nothing,
        Ruling::Unclear => Refused::Unknown,
    }
}

/// The base chains that refuse `packet` from some or all sources, each as `family table chain`. Every one of them needs a
/// rule that accepts it.
#[must_use]
pub fn refusing_chains(ruleset: &Value, packet: &Arrival) -> Vec<String> {
    let refuses = |chain: &&Value| {
        let of = |sent| end(ruleset, chain, packet, sent);
        [Sent::Unlisted, Sent::Later].map(of).contains(&Ruling::Dropped)
    };
    let is_plain = |word: &&str| word.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
    let name = |chain: &Value| {
        let words = ["family", "table", "name"].map(|key| chain[key].as_str().filter(is_plain));
        Some(words.into_iter().collect::<Option<Vec<_>>>()?.join(" "))
    };
    inbound_chains(ruleset, packet).filter(refuses).filter_map(name).collect()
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
    evaluate(ruleset, &Arrival { protocol, to, ports: (port, port), interface: None }, Sent::First)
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
    // Neither does its guard: it drops only what has bypassed the filter.
    let is_guard = guards(ruleset).any(|table| chain["table"] == table);
    (chain["family"] == "inet" || chain["family"] == own)
        && !(is_hop || is_guard)
        && !objects(ruleset, "table").any(is_dormant)
}

fn inbound_chains<'a>(ruleset: &'a Value, packet: &'a Arrival) -> impl Iterator<Item = &'a Value> {
    objects(ruleset, "chain").filter(|chain| {
        let hook = chain["hook"].as_str().unwrap_or_default();
        applies(ruleset, chain, packet)
            && ["prerouting", "input"].contains(&hook)
            && chain["type"].as_str() == Some("filter")
    })
}

/// What one base chain does with the packet.
fn end(ruleset: &Value, chain: &Value, packet: &Arrival, sent: Sent) -> Ruling {
    let policy = if chain["policy"] == "drop" { Ruling::Dropped } else { Ruling::Accepted };
    Walk::new(ruleset, chain, packet, sent).end(Some(policy)).unwrap_or(policy)
}

fn evaluate(ruleset: &Value, packet: &Arrival, sent: Sent) -> Ruling {
    let mut worst = Ruling::Accepted;
    for chain in inbound_chains(ruleset, packet) {
        match end(ruleset, chain, packet, sent) {
            Ruling::Dropped => return Ruling::Dropped,
            Ruling::Unclear => worst = Ruling::Unclear,
            Ruling::Accepted => {}
        }
    }
    worst
}

pub(crate) fn objects<'a>(ruleset: &'a Value, kind: &'a str) -> impl Iterator<Item = &'a Value> {
    ruleset["nftables"].as_array().into_iter().flatten().filter_map(move |object| object.get(kind))
}

/// The names of the tables of Farm's guards, which have the set `proof`.
pub(crate) fn guards(ruleset: &Value) -> impl Iterator<Item = &str> {
    objects(ruleset, "set").filter(|set| set["name"] == "proof").filter_map(|set| set["table"].as_str())
}

fn is_in(rule: &Value, chain: &Value) -> bool {
    rule["family"] == chain["family"] && rule["table"] == chain["table"] && rule["chain"] == chain["name"]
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
        let ServiceRules { translated, refused, selective } = ServiceRules::of(&ruleset, &packet);
        [translated, refused == Refused::All, selective]
    }

    #[test]
    fn a_firewall_may_refuse_unlisted_sources_or_what_follows_a_syn() {
        let to = "10.0.0.100".parse().unwrap();
        let packet = Arrival { protocol: Protocol::Tcp, to, ports: (80, 80), interface: Some("eth0".into()) };
        let is =
            |left: Value, op: &str, right: Value| json!({"match": {"op": op, "left": left, "right": right}});
        let field = |header: &str, name: &str| json!({"payload": {"protocol": header, "field": name}});
        let from =
            |op, len| is(field("ip", "saddr"), op, json!({"prefix": {"addr": "10.0.0.0", "len": len}}));
        let state = |states| is(json!({"ct": {"key": "state"}}), "in", states);
        let masked = json!({"&": [field("tcp", "flags"), {"|": [{"|": ["fin", "syn"]}, "ack"]}]});
        let cases = [
            ("drop", vec![from("==", 24)], "accept", Refused::Unlisted),
            ("accept", vec![from("!=", 24)], "drop", Refused::Unlisted),
            ("accept", vec![from("==", 24)], "drop", Refused::Nothing),
            ("drop", vec![from("==", 0)], "accept", Refused::Nothing),
            ("drop", vec![state(json!("new"))], "accept", Refused::AfterSyn),
            ("drop", vec![state(json!(["new", "established"]))], "accept", Refused::Nothing),
            ("accept", vec![is(field("tcp", "flags"), "!", json!("syn"))], "drop", Refused::AfterSyn),
            ("accept", vec![is(field("tcp", "flags"), "in", json!("syn"))], "drop", Refused::All),
            ("accept", vec![is(masked.clone(), "!=", json!("syn"))], "drop", Refused::AfterSyn),
            ("accept", vec![is(masked, "!=", json!("syn")), state(json!("new"))], "drop", Refused::Nothing),
            ("drop", vec![json!({"limit": {"rate": 9}})], "accept", Refused::Unknown),
        ];
        for (policy, mut statements, verdict, expected) in cases {
            statements.push(json!({verdict: null}));
            let ruleset = json!({ "nftables": [chain("input", policy), rule("input", json!(statements))] });
            assert_eq!(ServiceRules::of(&ruleset, &packet).refused, expected, "{ruleset}");
            let is_open = matches!(expected, Refused::Nothing | Refused::Unknown);
            let chains = Vec::from_iter((!is_open).then_some("inet t input"));
            assert_eq!(refusing_chains(&ruleset, &packet), chains, "{ruleset}");
        }
        let proof = json!({"set": {"family": "inet", "table": "t", "name": "proof"}});
        let guarded = json!({ "nftables": [chain("guard", "drop"), proof] });
        assert!(refusing_chains(&guarded, &packet).is_empty());
        assert_eq!(ServiceRules::of(&guarded, &packet).refused, Refused::Nothing);
        let ban = rule("input", json!([from("==", 24), {"drop": null}]));
        let later = rule("input", json!([state(json!("established")), {"drop": null}]));
        let ruleset = json!({ "nftables": [chain("input", "accept"), ban, later] });
        assert_eq!(ServiceRules::of(&ruleset, &packet).refused, Refused::AfterSyn);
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
            (rules.refused == Refused::All, rules.translated)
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
