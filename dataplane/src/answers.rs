//! An nftables table that gives UDP answers the virtual IP as their source.
//!
//! A socket that is bound to all addresses answers from the server's own address, unless the program sets the source
//! itself. The table remembers the clients that last asked such a socket at a virtual IP, and rewrites what is sent to them.
//! It needs no connection tracking, and accepts nothing that the guard or a firewall drops: queries are noted after all
//! filters, and answers are rewritten before them.
//!
//! It is not part of the guard, which is listed with all its elements at every check.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::Value;

use crate::guard::listing::objects;
use crate::guard::{GuardError, check_name, nft};

/// Clients that are remembered for each virtual IP. It is the size of the filter's memory of flows.
const CLIENTS: u32 = 65_536;
/// How long a client is remembered after the last datagram in either direction, like `nf_conntrack_udp_timeout`.
const IDLE_SECONDS: u32 = 30;

/// The table, in the network namespace of the calling thread. Dropping the value leaves it in force.
#[derive(Clone, Debug)]
pub struct AnswerTable(String);

impl AnswerTable {
    /// The table that goes with the guard named `guard`.
    #[must_use]
    pub fn beside(guard: &str) -> Self {
        Self(guard.to_owned())
    }

    /// Makes the table serve `vips`, or removes it if there are none. Clients of the remaining virtual IPs stay remembered.
    /// Changes nothing if the table is complete.
    ///
    /// # Errors
    /// [`GuardError`]; the table is then unchanged.
    pub fn ensure(&self, vips: &BTreeSet<IpAddr>) -> Result<(), GuardError> {
        check_name(&self.0)?;
        let table = format!("{}_udp", self.0);
        let listed = list(&table, "sets", "set")?.unwrap_or_default();
        let sets: BTreeSet<String> =
            listed.iter().filter_map(|set| set["name"].as_str()).map(str::to_owned).collect();
        let (wanted, rules): (BTreeSet<String>, _) = (vips.iter().map(set_name).collect(), rules(vips));
        // Rules of other programs may be unreadable, and each repair would cause another check.
        let is_complete = |found: Option<Vec<Value>>| found.is_none_or(|found| found.len() == rules.len());
        let commands = match (vips.is_empty(), !sets.is_empty()) {
            (true, false) => return Ok(()),
            (true, true) => vec![format!("delete table inet {table}")],
            (false, _) if sets == wanted && is_complete(list(&table, "ruleset", "rule")?) => return Ok(()),
            (false, _) => {
                let mut commands = declarations(&table, vips);
                commands.extend(rules.iter().map(|rule| format!("add rule inet {table} {rule}")));
                commands.extend(sets.difference(&wanted).map(|set| format!("delete set inet {table} {set}")));
                commands
            }
        };
        let output = nft(&["-f", "-"], &(commands.join("\n") + "\n"))?;
        if output.status.success() {
            return Ok(());
        }
        Err(GuardError::Refused { table, message: String::from_utf8_lossy(&output.stderr).trim().to_owned() })
    }
}

/// The objects of one `kind` that `table` has in the listing of `what`; `None` if that is unreadable. To list the table itself,
/// nft 1.0.6 would read all clients, even with `-t`.
fn list(table: &str, what: &str, kind: &str) -> Result<Option<Vec<Value>>, GuardError> {
    let listed = nft(&["-j", "-t", "list", what, "inet"], "")?;
    let listing = serde_json::from_slice::<Value>(&listed.stdout).ok();
    Ok(listing.map(|all| objects(&all, kind).filter(|object| object["table"] == table).cloned().collect()))
}

/// Creates what is missing, and empties the chains. nft 0.9.8 crashes on `flush table` with new sets.
fn declarations(table: &str, vips: &BTreeSet<IpAddr>) -> Vec<String> {
    let mut commands = vec![
        format!("add table inet {table}"),
        format!("add chain inet {table} queries {{ type filter hook input priority 450; }}"),
        format!("add chain inet {table} answers {{ type route hook output priority -450; }}"),
        format!("flush chain inet {table} queries"),
        format!("flush chain inet {table} answers"),
    ];
    commands.extend(vips.iter().map(|vip| {
        format!(
            "add set inet {table} {set} {{ type {address} . inet_service . inet_service; size {CLIENTS}; \
             flags dynamic,timeout; timeout {IDLE_SECONDS}s; }}",
            set = set_name(vip),
            address = if vip.is_ipv4() { "ipv4_addr" } else { "ipv6_addr" },
        )
    }));
    commands
}

/// The rules, each after the name of its chain. Every virtual IP has a set of its own, because a rule cannot replace a value
/// in a map.
fn rules(vips: &BTreeSet<IpAddr>) -> Vec<String> {
    let mut rules =
        ["queries", "answers"].map(|chain| format!("{chain} meta l4proto != udp accept")).to_vec();
    for vip in vips {
        let (ip, set) = (if vip.is_ipv4() { "ip" } else { "ip6" }, set_name(vip));
        let family = vips.iter().filter(|other| other.is_ipv4() == vip.is_ipv4());
        let virtual_ips = family.map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let query = format!("{ip} saddr . udp sport . udp dport");
        let answer = format!("{ip} daddr . udp dport . udp sport");
        rules.extend([
            format!("queries {ip} daddr != {vip} delete @{set} {{ {query} }}"),
            format!("queries {ip} daddr {vip} socket wildcard 1 update @{set} {{ {query} }}"),
            format!(
                "answers {answer} @{set} {ip} saddr != {{ {virtual_ips} }} {ip} saddr set {vip} \
                 update @{set} {{ {answer} }}"
            ),
        ]);
    }
    rules
}

fn set_name(vip: &IpAddr) -> String {
    format!("to_{vip}").replace(['.', ':'], "_")
}
