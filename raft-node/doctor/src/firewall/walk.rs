//! Follows one packet through a chain of nftables.

use std::net::IpAddr;

use serde_json::Value;

use super::{Arrival, Ruling, is_in, objects};

/// Chains that are followed into each other, at most.
const DEPTH: usize = 16;
/// The names of the flags of TCP, from the lowest bit.
const FLAGS: [&str; 8] = ["fin", "syn", "rst", "psh", "urg", "ack", "ecn", "cwr"];

/// Which packet of a client is followed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Sent {
    /// The first one, from any source.
    First,
    /// The first one, from a source that no rule lists.
    Unlisted,
    /// The ACK that completes a handshake.
    Later,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Matches {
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
pub(super) struct Walk<'a> {
    ruleset: &'a Value,
    chain: &'a Value,
    packet: &'a Arrival,
    sent: Sent,
    depth: usize,
}

impl<'a> Walk<'a> {
    pub(super) fn new(ruleset: &'a Value, chain: &'a Value, packet: &'a Arrival, sent: Sent) -> Self {
        Self { ruleset, chain, packet, sent, depth: DEPTH }
    }

    /// What becomes of it; `last` where no rule says.
    pub(super) fn end(self, last: Option<Ruling>) -> Option<Ruling> {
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

    pub(super) fn beside(self, object: &Value) -> bool {
        object["family"] == self.chain["family"] && object["table"] == self.chain["table"]
    }

    /// Whether `{"op": …, "left": …, "right": …}` is true of the packet.
    pub(super) fn matched(self, body: &Value) -> Matches {
        // A field of a header that the packet lacks never matches, not even with `!=`.
        if body["left"]["payload"]["protocol"].as_str().is_some_and(|header| self.lacks(header)) {
            return Matches::No;
        }
        if let Some(holds) = self.has_flags(body) {
            return if holds { Matches::Yes } else { Matches::No };
        }
        let Some(holds) = self.compared(&body["left"], &body["right"]) else { return Matches::Maybe };
        match (body["op"].as_str(), holds) {
            (Some("==" | "in"), true) | (Some("!="), false) => Matches::Yes,
            (Some("==" | "in"), false) | (Some("!="), true) => Matches::No,
            _ => Matches::Maybe,
        }
    }

    /// The result of a match on the flags of TCP; `None` for another match.
    fn has_flags(self, body: &Value) -> Option<bool> {
        let own = flags(&Value::from(if self.sent == Sent::Later { "ack" } else { "syn" }))?;
        let (field, own) = match body["left"].get("&") {
            Some(masked) => (&masked[0], own & flags(&masked[1])?),
            None => (&body["left"], own),
        };
        if field["payload"]["protocol"] != "tcp" || field["payload"]["field"] != "flags" {
            return None;
        }
        let named = flags(&body["right"])?;
        match body["op"].as_str()? {
            "==" => Some(own == named),
            "!=" => Some(own != named),
            "in" => Some(own & named != 0),
            "!" => Some(own & named == 0),
            _ => None,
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
                "ip" | "ip6" if field == "saddr" && self.sent == Sent::Unlisted => {
                    among(&right, |value| Some(value["prefix"]["len"] == 0))
                }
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
            "state" => {
                let own = if self.sent == Sent::Later { "established" } else { "new" };
                among(&right, |value| Some(*value == own))
            }
            _ => None,
        }
    }

    /// The values of a set, be it written here or elsewhere, or the only one.
    pub(super) fn elements(self, value: &Value) -> Option<Vec<Value>> {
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

/// The bits of flags that are written as a name, a number, a list, or an expression with `|`.
fn flags(value: &Value) -> Option<u64> {
    match value.get("|").unwrap_or(value) {
        Value::Array(all) => all.iter().try_fold(0, |bits, one| Some(bits | flags(one)?)),
        Value::String(name) => FLAGS.iter().position(|flag| flag == name).map(|bit| 1 << bit),
        other => other.as_u64(),
    }
}
