//! Which link carries a virtual IP, and whether a server must use it to reach that address.
//!
//! A virtual IP is on the link whose subnet contains it. One of another subnet is on the link whose subnet contains its
//! [`ServiceSettings::link_address`](crate::model::ServiceSettings::link_address). That works for servers that join later,
//! whatever their interfaces are called. A routed address is on every link without a VLAN.

use core::net::IpAddr;
use std::collections::BTreeSet;

use crate::model::{BucketState, Link, Mode, Module, Node, Phase, Role, Service, VirtualIp};
use crate::state::ClusterState;
use crate::{Problem, fact};

impl Service {
    /// An address in the subnet of the link that carries its virtual IP.
    #[must_use]
    pub fn location(&self) -> VirtualIp {
        VirtualIp { ip: self.settings.link_address.unwrap_or(self.vip.ip), ..self.vip }
    }
}

impl Module {
    /// An address in the subnet of the link that carries `vip`.
    #[must_use]
    pub fn locate(&self, vip: VirtualIp) -> VirtualIp {
        let service = self.services.iter().find(|(key, _)| key.0 == vip);
        service.map_or(vip, |(key, settings)| Service::new(*key, *settings).location())
    }

    /// Whether `link` carries `vip`.
    #[must_use]
    pub fn is_on(&self, vip: VirtualIp, link: &Link) -> bool {
        if self.vips.get(&vip) == Some(&Mode::Routed) {
            return link.vlan.is_none();
        }
        link.covers(vip) || link.covers(self.locate(vip))
    }

    /// The position of the link of `node` that carries `vip`. For a routed address it is the one with its subnet, or else the
    /// first.
    #[must_use]
    pub fn link_of(&self, vip: VirtualIp, node: &Node) -> Option<usize> {
        if self.vips.get(&vip) == Some(&Mode::Routed) {
            return node.routed_links().min_by_key(|(_, link)| !link.covers(vip)).map(|(at, _)| at.into());
        }
        node.links.iter().position(|link| self.is_on(vip, link))
    }

    /// Whether `node` reaches the clients of all its virtual IPs.
    #[must_use]
    pub fn is_reached_by(&self, node: &Node) -> bool {
        self.vips.keys().all(|vip| self.link_of(*vip, node).is_some())
    }

    /// Whether programs on `node` must go to another server, although `node` may have the virtual IPs on `lo`. That is not so
    /// while `node` accepts new clients of any bucket, because its own packets could be forwarded back to it.
    #[must_use]
    pub fn is_served_elsewhere(&self, node: &Node) -> bool {
        let me = Some(node.id);
        let accepts = |bucket: &BucketState| {
            bucket.current == me
                || (bucket.previous == me && matches!(bucket.phase, Phase::Prepare | Phase::Move))
        };
        self.mirror.as_ref().is_none_or(|mirror| mirror.pair.side_of(&node.name).is_some())
            && self.assignment.iter().any(|bucket| bucket.current.is_some())
            && !self.assignment.iter().any(accepts)
    }
}

impl Link {
    /// Its address in the subnet of `other`.
    #[must_use]
    pub fn address_beside(&self, other: VirtualIp) -> Option<IpAddr> {
        let has_subnet = |own: &&(IpAddr, u8)| Self { addresses: vec![**own], ..self.clone() }.covers(other);
        self.addresses.iter().find(has_subnet).map(|(ip, _)| *ip)
    }
}

impl ClusterState {
    /// An address in the subnet of the link that carries `vip`.
    #[must_use]
    pub fn locate(&self, vip: VirtualIp) -> VirtualIp {
        self.module_of(vip).map_or(vip, |(_, module)| module.locate(vip))
    }

    /// Whether `link` carries `vip`.
    #[must_use]
    pub fn is_on(&self, vip: VirtualIp, link: &Link) -> bool {
        self.module_of(vip).map_or_else(|| link.covers(vip), |(_, module)| module.is_on(vip, link))
    }

    /// The link address for a service of `vip`, on `interface` if one is named. A virtual IP that exists keeps its link.
    ///
    /// # Errors
    /// The interface is not that of `vip`, or several links could be meant.
    pub fn link_address(&self, vip: VirtualIp, interface: Option<&str>) -> Result<Option<IpAddr>, Problem> {
        let servers = self.nodes.values().filter(|node| node.role == Role::Server);
        let all: Vec<&Link> =
            servers.flat_map(|node| &node.links).filter(|link| link.vlan == vip.vlan).collect();
        let is_meant = |link: &&Link| interface.is_none_or(|name| link.name == name);
        let carriers: Vec<&Link> = all.iter().copied().filter(|link| self.is_on(vip, link)).collect();
        if let Some(interface) = interface.filter(|_| !carriers.is_empty() && !carriers.iter().any(is_meant))
        {
            return Err(on_other_link(vip, interface, &carriers));
        }
        if !carriers.is_empty() || self.module_of(vip).is_some() {
            return Ok(Some(self.locate(vip).ip).filter(|ip| *ip != vip.ip));
        }
        let usable = |link: &Link| -> Vec<IpAddr> {
            let addresses = link.addresses.iter().map(|(ip, _)| *ip);
            addresses.filter(|ip| ip.is_ipv4() == vip.ip.is_ipv4() && !is_link_local(*ip)).collect()
        };
        let candidates: Vec<&Link> =
            all.into_iter().filter(|link| is_meant(link) && !usable(link).is_empty()).collect();
        let is_shared = |ip: &IpAddr| candidates.iter().all(|link| link.covers(VirtualIp { ip: *ip, ..vip }));
        match (candidates.iter().flat_map(|link| usable(link)).find(is_shared), interface) {
            (Some(ip), _) => Ok(Some(ip)),
            // The command is refused later, like any address that no link carries.
            (None, None) if candidates.is_empty() => Ok(None),
            (None, _) => Err(no_single_link(vip, interface, &candidates)),
        }
    }
}

fn is_link_local(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
}

fn names(links: &[&Link]) -> Vec<String> {
    links.iter().map(|link| link.name.clone()).collect::<BTreeSet<_>>().into_iter().collect()
}

fn on_other_link(vip: VirtualIp, interface: &str, carriers: &[&Link]) -> Problem {
    let fact = fact!(
        "vip_on_other_link",
        "{vip} is on {links}, not on {interface}; correct the interface, or remove the virtual IP before you move it",
        vip,
        links = names(carriers).join(", "),
        interface
    );
    Problem::new("vip_uncovered", fact, "farmctl node list")
}

fn no_single_link(vip: VirtualIp, interface: Option<&str>, candidates: &[&Link]) -> Problem {
    let fact = match (names(candidates).as_slice(), interface) {
        ([], Some(interface)) => fact!(
            "vip_interface_unknown",
            "no server has a service interface {interface} with the VLAN and the IP version of {vip}",
            interface,
            vip
        ),
        ([interface], _) => fact!(
            "vip_link_split",
            "{vip} is in no subnet of the servers, and their interfaces {interface} share no subnet; \
             give the servers on its link an address of its subnet, or use the mode routed",
            vip,
            interface
        ),
        (several, _) => fact!(
            "vip_link_ambiguous",
            "{vip} is in no subnet of the servers, and could be on {links}; \
             name one with --interface, or with interface = \"…\" below [[vip]]",
            vip,
            links = several.join(", ")
        ),
    };
    Problem::new("vip_uncovered", fact, "farmctl node list")
}
