//! Rules, MTUs, and the way to another node.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::process::Stdio;
use std::time::{Duration, Instant};

use farm_core::service::Refused;
use farm_core::{Fact, fact};
use farm_host::check::{self, Finding, Host, Target};
use farm_host::{Netlink, links};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::timeout;

use crate::Purpose;
use crate::firewall::{guards, manager, objects, refusing_chains, ruling};
use crate::{Arrival, Firewall, Looked, Packet, Plan, Ports, Protocol, ServiceRules};

/// nft has listed its rules by then.
const NFT: Duration = Duration::from_secs(5);
/// A node in the same network answers a ping long before.
const PING: Duration = Duration::from_millis(300);
/// A ping may be lost.
const TRIES: usize = 2;
/// A connection is made by then, also where one attempt is lost (a second).
const CONNECT: Duration = Duration::from_millis(1500);
/// A busy machine delays some handshakes.
const HANDSHAKES: usize = 5;
/// What every link carries: the least MTU of IPv6 (RFC 8200 §5). IPv4 is asked for no less.
const LEAST: u16 = 1280;

/// Another node on a network that both have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    /// Its name.
    pub name: String,
    /// The network.
    pub network: String,
    /// This node's address there.
    pub own: IpAddr,
    /// Its address there.
    pub ip: IpAddr,
    /// Its ports.
    pub ports: Ports,
}

/// Whether a connection to a TCP port can be opened; else why not.
pub async fn port_open(ip: IpAddr, port: u16) -> Looked<Result<(), Fact>> {
    let to = Target { host: Host::Address(ip), port, own: Vec::new() };
    match check::tcp(&to, CONNECT).await {
        Finding::Good => Ok(Ok(())),
        Finding::Bad(why) => Ok(Err(why)),
        Finding::Unknown(why) => Err(why),
    }
}

/// The shortest time that a TCP handshake with `to` takes; `None` if one fails.
pub async fn round_trip(to: SocketAddr) -> Option<Duration> {
    let mut shortest = CONNECT;
    for _ in 0..HANDSHAKES {
        let began = Instant::now();
        timeout(CONNECT, TcpStream::connect(to)).await.ok()?.ok()?;
        shortest = shortest.min(began.elapsed());
    }
    Some(shortest)
}

/// The longest packet, up to `mtu`, that comes to `ip` and back in one piece; 0: none does.
///
/// # Errors
/// Why it cannot be tried.
pub async fn carried(ip: IpAddr, mtu: u16) -> Looked<u16> {
    if comes(ip, mtu).await? {
        return Ok(mtu);
    }
    let least = LEAST.min(mtu);
    if !comes(ip, least).await? {
        return Ok(0);
    }
    let (mut comes_still, mut too_long) = (least, mtu);
    while too_long - comes_still > 1 {
        let middle = comes_still.midpoint(too_long);
        if comes(ip, middle).await? { comes_still = middle } else { too_long = middle }
    }
    Ok(comes_still)
}

async fn comes(to: IpAddr, size: u16) -> Looked<bool> {
    for _ in 0..TRIES {
        match check::carries(to, size, PING).await {
            Finding::Good => return Ok(true),
            Finding::Bad(_) => {}
            Finding::Unknown(why) => return Err(why),
        }
    }
    Ok(false)
}

/// The MTU of the interface with this node's address, by network.
pub(super) async fn mtus(plan: &Plan) -> BTreeMap<String, Looked<u16>> {
    let found = interfaces().await;
    let mtu = |(network, ip): (&String, &IpAddr)| {
        let of = |links: &Vec<links::LinkInfo>| {
            let link = links.iter().find(|link| link.addresses.iter().any(|net| net.addr() == *ip));
            let link = link.ok_or_else(|| fact!("doctor_address_absent", "no interface has {ip}", ip))?;
            Ok(u16::try_from(link.mtu).unwrap_or(u16::MAX))
        };
        (network.clone(), found.as_ref().map_err(Clone::clone).and_then(of))
    };
    plan.addresses.iter().map(mtu).collect()
}

async fn interfaces() -> Looked<Vec<links::LinkInfo>> {
    let netlink = Netlink::open().map_err(|error| error.to_fact())?;
    links::list(&netlink).await.map_err(|error| error.to_fact())
}

pub(super) async fn firewall(plan: &Plan) -> Looked<Firewall> {
    let ruleset = ruleset().await?;
    let rulings = packets(plan).map(|packet| {
        let ruling = ruling(&ruleset, &packet);
        (packet, ruling)
    });
    Ok(Firewall {
        manager: manager(&ruleset),
        legacy: has_legacy_table("filter"),
        rulings: rulings.collect(),
    })
}

/// Whether the old iptables has this table. Without its module the files do not exist.
fn has_legacy_table(table: &str) -> bool {
    let lists = ["/proc/net/ip_tables_names", "/proc/net/ip6_tables_names"];
    lists.iter().any(|path| std::fs::read_to_string(path).is_ok_and(|names| names.contains(table)))
}

/// What the rules of this machine do with each of `packets`, in their order.
///
/// # Errors
/// Why the rules cannot be read.
pub async fn service_rules(packets: Vec<Arrival>) -> Looked<Vec<ServiceRules>> {
    let ruleset = ruleset().await?;
    // The old iptables and IPVS translate with rules that nft does not list.
    let has_ipvs = std::fs::read_to_string("/proc/net/ip_vs").is_ok_and(|list| {
        list.lines().any(|line| ["TCP", "UDP", "FWM"].iter().any(|kind| line.starts_with(kind)))
    });
    let (hidden_nat, hidden_filter) = (has_ipvs || has_legacy_table("nat"), has_legacy_table("filter"));
    let of = move |packet: &Arrival| {
        let rules = ServiceRules::of(&ruleset, packet);
        ServiceRules {
            translated: rules.translated || hidden_nat,
            refused: if hidden_nat { Refused::Unknown } else { rules.refused },
            selective: rules.selective || hidden_filter,
        }
    };
    let all = move || packets.iter().map(of).collect::<Vec<_>>();
    tokio::task::spawn_blocking(all).await.map_err(Fact::foreign)
}

/// For each packet, the base chains that need a rule to accept it, as `family table chain`. None if the rules cannot be read.
pub async fn chains_to_open(packets: Vec<Arrival>) -> Vec<Vec<String>> {
    let ruleset = ruleset().await.unwrap_or_default();
    let all = move || packets.iter().map(|packet| refusing_chains(&ruleset, packet)).collect();
    tokio::task::spawn_blocking(all).await.unwrap_or_default()
}

/// All rules, except for Farm's table of UDP answers. It filters nothing, and listing its clients can take seconds.
async fn ruleset() -> Looked<Value> {
    let sets = list(&["-t", "list", "sets", "inet"]).await.unwrap_or_default();
    let skipped = answer_tables(&sets);
    if skipped.is_empty() {
        return list(&["list", "ruleset"]).await;
    }
    let outline = list(&["-t", "list", "ruleset"]).await?;
    let tables: Vec<(&str, &str)> =
        objects(&outline, "table").filter_map(|t| t["family"].as_str().zip(t["name"].as_str())).collect();
    let mut all: Vec<Value> = Vec::new();
    for (family, name) in tables {
        if !skipped.iter().any(|table| table == name) {
            let table = list(&["list", "table", family, name]).await?;
            all.extend(table["nftables"].as_array().into_iter().flatten().cloned());
        }
    }
    Ok(json!({ "nftables": all }))
}

/// The tables of UDP answers in a listing of sets. Each is named after its guard.
fn answer_tables(sets: &Value) -> Vec<String> {
    let names = guards(sets).map(|guard| format!("{guard}_udp"));
    names.filter(|name| objects(sets, "set").any(|set| set["table"] == name.as_str())).collect()
}

async fn list(arguments: &[&str]) -> Looked<Value> {
    let mut nft = Command::new("nft");
    nft.arg("-j").args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    let output = match timeout(NFT, nft.output()).await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) => return Err(format!("nft: {error}").into()),
        Err(_) => {
            return Err(fact!(
                "doctor_nft_timed_out",
                "nft did not end within {seconds} s",
                seconds = NFT.as_secs()
            ));
        }
    };
    if !output.status.success() {
        return Err(format!("nft: {}", String::from_utf8_lossy(&output.stderr).trim()).into());
    }
    serde_json::from_slice(&output.stdout).map_err(|error| format!("nft: {error}").into())
}

/// The first packets of what comes to this node's ports.
fn packets(plan: &Plan) -> impl Iterator<Item = Packet> {
    let Ports { peer, lease, api, http } = plan.ports;
    let ports = [
        (Purpose::Peers, Protocol::Tcp, peer),
        (Purpose::Leases, Protocol::Udp, lease),
        (Purpose::Api, Protocol::Tcp, api),
        (Purpose::Http, Protocol::Tcp, http),
    ];
    let packet = move |to: IpAddr| {
        let used = ports.into_iter().filter(|(_, _, port)| *port != 0);
        used.map(move |(what, protocol, port)| Packet { what, protocol, to, port })
    };
    plan.addresses.values().copied().flat_map(packet)
}
