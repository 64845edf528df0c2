//! The nftables tables around the hop, the VXLAN device through which nodes forward the packets of routed addresses.
//!
//! * In the family `netdev`, a rule on each service interface sends the frames that the filter has diverted into the device.
//! * In the family `inet`, only members may use the UDP port, only packets for routed addresses may leave the device, and
//!   the MSS of their connections is lowered, so that segments still fit with the headers of the tunnel.
//!
//! P1 and P2 do not depend on these tables: the filter and the guard protect the virtual IPs on the device too. Every rule
//! has a digest of all settings as its comment, so a listing shows whether the tables are complete and current.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{IpAddr, Ipv4Addr};

use serde_json::Value;

use crate::guard::listing::objects;
use crate::guard::{GuardError, Mac, check_name, format_mac, nft};

/// The name of the device.
pub const DEVICE: &str = "farm-hop";
/// Bytes that the tunnel adds to a packet: IPv4, UDP, VXLAN and Ethernet headers.
pub const OVERHEAD: u32 = 50;

/// What the tables hold.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct HopRules {
    /// The index of the device. The kernel keeps it in the rule, so a new device needs new rules.
    pub ifindex: u32,
    /// This node's MAC on the hop.
    pub mac: Mac,
    /// The UDP port.
    pub port: u16,
    /// The service interfaces, with their indices.
    pub interfaces: Vec<(String, u32)>,
    /// The addresses of the members in the network of the tunnel, with that of this node.
    pub members: BTreeSet<Ipv4Addr>,
    /// The routed addresses.
    pub vips: BTreeSet<IpAddr>,
    /// The smallest MTU of the members in the network of the tunnel.
    pub mtu: u32,
}

/// A base chain.
struct Chain {
    family: &'static str,
    name: String,
    hook: String,
    rules: Vec<String>,
}

const FAMILIES: [&str; 2] = ["inet", "netdev"];

impl HopRules {
    fn chains(&self) -> Vec<Chain> {
        let (mut arrivals, mut segments) = (Vec::new(), Vec::new());
        for (ip, is_ipv4, headers) in [("ip", true, 40), ("ip6", false, 60)] {
            let Some(vips) = set(self.vips.iter().filter(|vip| vip.is_ipv4() == is_ipv4)) else { continue };
            let mss = self.mtu.saturating_sub(OVERHEAD + headers).min(u16::MAX.into());
            arrivals.push(format!("iifname \"{DEVICE}\" {ip} daddr {vips} accept"));
            // The kernel only ever lowers this option.
            segments.push(format!(
                "{ip} saddr {vips} tcp flags & (syn | rst) == syn tcp option maxseg size set {mss}"
            ));
        }
        arrivals.push(format!("iifname \"{DEVICE}\" drop"));
        let strangers = set(self.members.iter()).map(|members| format!("ip saddr != {members} "));
        let port = format!("{}udp dport {} drop", strangers.unwrap_or_default(), self.port);
        let inet = |name: &str, hook: &str, rules| Chain {
            family: "inet",
            name: name.into(),
            hook: hook.into(),
            rules,
        };
        let entry = |(index, (name, _)): (usize, &(String, u32))| Chain {
            family: "netdev",
            name: format!("entry{index}"),
            hook: format!("ingress device \"{name}\" priority -450"),
            rules: vec![format!("ether saddr {} fwd to \"{DEVICE}\"", format_mac(&self.mac))],
        };
        let mut chains = vec![
            inet("arrivals", "prerouting priority -450", arrivals),
            // Fragments are reassembled by then.
            inet("members", "input priority -450", vec![port]),
            // This follows source NAT, which gives the answers of a container their virtual IP.
            inet("segments", "postrouting priority 200", segments),
        ];
        chains.extend(self.interfaces.iter().enumerate().map(entry));
        chains
    }

    fn digest(&self) -> String {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        format!("{:016x}", hasher.finish())
    }
}

fn set<T: ToString>(items: impl Iterator<Item = T>) -> Option<String> {
    let items: Vec<String> = items.map(|item| item.to_string()).collect();
    (!items.is_empty()).then(|| format!("{{ {} }}", items.join(", ")))
}

/// The tables, in the network namespace of the calling thread. Dropping the value leaves them in force.
#[derive(Clone, Debug)]
pub struct HopTables(String);

impl HopTables {
    /// The tables that go with the guard named `guard`.
    #[must_use]
    pub fn beside(guard: &str) -> Self {
        Self(guard.to_owned())
    }

    fn name(&self) -> Result<String, GuardError> {
        check_name(&self.0)?;
        Ok(format!("{}_hop", self.0))
    }

    /// Replaces the tables in one transaction, unless they hold `rules` already.
    ///
    /// # Errors
    /// [`GuardError`]; the tables are then unchanged.
    pub fn ensure(&self, rules: &HopRules) -> Result<(), GuardError> {
        rules.interfaces.iter().try_for_each(|(name, _)| check_name(name))?;
        let (table, chains, digest) = (self.name()?, rules.chains(), rules.digest());
        let mut is_current = true;
        for family in FAMILIES {
            let count = chains.iter().filter(|chain| chain.family == family).map(|chain| chain.rules.len());
            is_current &= comments(family, &table)? == Some(vec![digest.clone(); count.sum()]);
        }
        if is_current {
            return Ok(());
        }
        // Adding a table first makes the removal of a missing one succeed.
        let renew = |family| ["add", "delete", "add"].map(|verb| format!("{verb} table {family} {table}"));
        let mut commands: Vec<String> = FAMILIES.into_iter().flat_map(renew).collect();
        for Chain { family, name, hook, rules } in chains {
            commands.push(format!("add chain {family} {table} {name} {{ type filter hook {hook}; }}"));
            let add = |rule: &String| format!("add rule {family} {table} {name} {rule} comment \"{digest}\"");
            commands.extend(rules.iter().map(add));
        }
        run(table, &commands)
    }

    /// Removes the tables, and returns whether there were any.
    ///
    /// # Errors
    /// [`GuardError`].
    pub fn remove(&self) -> Result<bool, GuardError> {
        let (table, mut commands) = (self.name()?, Vec::new());
        for family in FAMILIES {
            commands.extend(comments(family, &table)?.map(|_| format!("delete table {family} {table}")));
        }
        if commands.is_empty() { Ok(false) } else { run(table, &commands).map(|()| true) }
    }
}

/// The comment of each rule of a table; `None` if there is no such table.
fn comments(family: &str, table: &str) -> Result<Option<Vec<String>>, GuardError> {
    let listed = nft(&["-j", "list", "table", family, table], "")?;
    if !listed.status.success() {
        return Ok(None);
    }
    let listing: Value = serde_json::from_slice(&listed.stdout)
        .map_err(|error| GuardError::Listing { table: table.to_owned(), message: error.to_string() })?;
    let comment = |rule: &Value| rule["comment"].as_str().unwrap_or_default().to_owned();
    Ok(Some(objects(&listing, "rule").map(comment).collect()))
}

fn run(table: String, commands: &[String]) -> Result<(), GuardError> {
    let output = nft(&["-f", "-"], &(commands.join("\n") + "\n"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(GuardError::Refused { table, message: String::from_utf8_lossy(&output.stderr).trim().to_owned() })
}
