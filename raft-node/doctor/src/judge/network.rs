//! The way to the other nodes, and what stands in it.

use farm_core::{Fact, fact};

use crate::facts::{Clients, Pair};
use crate::{Facts, Finding, Level, Manager, Packet, Protocol, Purpose, Ruling};

pub(super) fn judge(facts: &Facts) -> Vec<Finding> {
    let unknown = |(network, mtu): (&String, &Result<u16, Fact>)| {
        let why = mtu.as_ref().err()?;
        Some(Finding::unknown("mtu", network.as_str(), why, "ip -brief address"))
    };
    let mtus = facts.mtus.iter().filter_map(unknown);
    let pairs = facts.pairs.iter().flat_map(|pair| [peer_port(pair), lease_port(pair), mtu(pair)]);
    mtus.chain(firewall(facts)).chain(pairs).chain(facts.clients.map(clients)).collect()
}

/// Names the hop by what has counted the requests.
fn clients(found: Clients) -> Finding {
    let (check, resource) = ("clients", fact!("doctor_virtual_ips", "virtual IPs"));
    match found {
        Clients { reached: true, .. } => Finding::ok(
            check,
            resource,
            fact!("doctor_reached", "the other servers can reach this one as clients do"),
        ),
        Clients { accepted: 0, tunnel: Some(port), .. } => {
            let fact = fact!(
                "doctor_tunnel_blocked",
                "no request of another server arrives through the tunnel on UDP port {port}",
                port
            );
            let remedy = fact!(
                "doctor_open_tunnel",
                "allow UDP port {port} between the servers, also in security groups; on each server: farmctl firewall open",
                port
            );
            Finding::new(check, Level::Fault, resource, fact, remedy)
        }
        Clients { accepted: 0, .. } => {
            let fact = fact!(
                "doctor_nothing_arrives",
                "no other server reaches this one as clients do, and none of their requests arrives at the filter"
            );
            let remedy = fact!(
                "doctor_check_link",
                "check the cable, the switch port and the VLAN of the service interface, and a bridge or bond above it: ip -brief link"
            );
            Finding::new(check, Level::Fault, resource, fact, remedy)
        }
        Clients { accepted, .. } => {
            let fact = fact!(
                "doctor_no_replies",
                "the filter has accepted {accepted} requests of other servers, but none gets an answer: a firewall rule drops them, or the return path is different",
                accepted
            );
            let remedy = "nft list ruleset; sysctl net.ipv4.conf.all.rp_filter net.ipv4.icmp_echo_ignore_all; ip route";
            Finding::new(check, Level::Fault, resource, fact, remedy)
        }
    }
}

fn firewall(facts: &Facts) -> Vec<Finding> {
    let firewall = match &facts.firewall {
        Ok(firewall) => firewall,
        Err(why) => return vec![Finding::unknown("firewall", "nftables", why, "nft list ruleset")],
    };
    let mut findings: Vec<Finding> = firewall
        .rulings
        .iter()
        .filter_map(|(packet, ruling)| ruled(packet, *ruling, firewall.manager))
        .collect();
    if firewall.legacy {
        let fact = fact!(
            "doctor_legacy_rules",
            "there are also rules of the old iptables, which this check does not read"
        );
        findings.push(Finding::new("firewall", Level::Advice, "iptables", fact, "iptables-legacy -S INPUT"));
    }
    if findings.is_empty() {
        let by = match firewall.manager {
            Some(Manager::Firewalld) => " (firewalld)",
            Some(Manager::Ufw) => " (ufw)",
            None => "",
        };
        findings.push(Finding::ok(
            "firewall",
            "nftables",
            fact!("doctor_ports_allowed", "the rules{by} allow Farm's ports", by),
        ));
    }
    findings
}

fn ruled(packet: &Packet, ruling: Ruling, manager: Option<Manager>) -> Option<Finding> {
    let Packet { what, protocol, port, to } = packet;
    let resource = format!("{port}/{}", protocol.word());
    // Without its peers or its leases, a node cannot work.
    let (what, level) = match what {
        Purpose::Peers => (fact!("port_for_peers", "peers"), Level::Fault),
        Purpose::Leases => (fact!("port_for_leases", "leases"), Level::Fault),
        Purpose::Api => ("farmctl --server".into(), Level::Advice),
        Purpose::Http => (fact!("port_for_monitoring", "load balancers and Prometheus"), Level::Advice),
    };
    match ruling {
        Ruling::Accepted => None,
        Ruling::Unclear => {
            let fact = fact!(
                "doctor_rules_unclear",
                "this check does not understand all rules for {to} ({what}); the checks from other nodes decide",
                to,
                what
            );
            Some(Finding::new("firewall", Level::Advice, resource, fact, "nft list ruleset"))
        }
        Ruling::Dropped => {
            let fact = fact!(
                "doctor_packets_dropped",
                "the firewall of this machine drops packets to {to} ({what})",
                to,
                what
            );
            Some(Finding::new("firewall", level, resource, fact, opening(*protocol, *port, manager)))
        }
    }
}

fn opening(protocol: Protocol, port: u16, manager: Option<Manager>) -> Fact {
    let protocol = protocol.word();
    match manager {
        Some(Manager::Firewalld) => {
            format!("firewall-cmd --permanent --add-port={port}/{protocol} && firewall-cmd --reload").into()
        }
        Some(Manager::Ufw) => format!("ufw allow {port}/{protocol}").into(),
        None => fact!(
            "doctor_add_rule",
            "nft list ruleset shows the rule; add before it: {protocol} dport {port} accept",
            protocol,
            port
        ),
    }
}

fn resource(pair: &Pair) -> Fact {
    fact!("doctor_peer_on", "{peer} on {network}", peer = pair.peer, network = pair.network)
}

fn peer_port(pair: &Pair) -> Finding {
    let at = format!("{}:{}/tcp", pair.ip, pair.ports.peer);
    reached("peer_port", pair, &pair.peer_port, &at, Protocol::Tcp, pair.ports.peer)
}

fn lease_port(pair: &Pair) -> Finding {
    let at = format!("{}:{}/udp", pair.ip, pair.ports.lease);
    reached("lease_port", pair, &pair.lease_port, &at, Protocol::Udp, pair.ports.lease)
}

fn reached(
    check: &'static str,
    pair: &Pair,
    found: &Result<Result<(), Fact>, Fact>,
    at: &str,
    protocol: Protocol,
    port: u16,
) -> Finding {
    let resource = resource(pair);
    let remedy = fact!(
        "doctor_check_path",
        "check that farmd runs there, and that every firewall in between allows {port}/{protocol}: farmctl doctor --node {peer}",
        port,
        protocol = protocol.word(),
        peer = pair.peer
    );
    match found {
        Ok(Ok(())) => Finding::ok(check, resource, fact!("doctor_port_answers", "{at} answers", at)),
        Ok(Err(why)) => Finding::new(
            check,
            Level::Fault,
            resource,
            fact!("doctor_port_silent", "{at} does not answer: {why}", at, why),
            remedy,
        ),
        Err(why) => Finding::unknown(check, resource, why, remedy),
    }
}

fn mtu(pair: &Pair) -> Finding {
    let resource = resource(pair);
    let remedy = fact!(
        "doctor_set_path_mtu",
        "use the same MTU on every interface and switch of {network}: ip link set dev DEVICE mtu N",
        network = pair.network
    );
    match &pair.mtu {
        Ok((own, carried)) if carried >= own => Finding::ok(
            "mtu",
            resource,
            fact!(
                "doctor_mtu_carried",
                "packets of {own} bytes reach {ip} without fragmentation",
                own,
                ip = pair.ip
            ),
        ),
        Ok((_, 0)) => {
            let why = fact!("doctor_no_ping", "{ip} does not answer pings", ip = pair.ip);
            Finding::unknown("mtu", resource, &why, format!("ping {}", pair.ip))
        }
        Ok((own, carried)) => {
            let fact = fact!(
                "doctor_mtu_too_large",
                "the interface here sends packets of {own} bytes, but only those of up to {carried} reach {ip}: large messages between the nodes are lost",
                own,
                carried,
                ip = pair.ip
            );
            Finding::new("mtu", Level::Fault, resource, fact, remedy)
        }
        Err(why) => Finding::unknown("mtu", resource, why, remedy),
    }
}
