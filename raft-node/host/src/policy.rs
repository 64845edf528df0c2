//! Policy routing that sends this host's own packets for a virtual IP to the network, although the address is on `lo`.
//!
//! The address stays local for everything else: binding, arriving packets, and packets from the address itself. The rules
//! must precede the kernel's rule for local addresses, which has priority 0. They get that priority too, and the kernel's
//! rule is moved behind them, so nothing has to be restored when they are removed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use farm_core::model::{Ports, Protocol};
use farm_core::{Fact, fact};
use ipnet::IpNet;
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage, RulePortRange};
use netlink_packet_route::{AddressFamily, IpProtocol, RouteNetlinkMessage};
use nix::errno::Errno;
use rtnetlink::packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_REQUEST};

use crate::{Error, Netlink};

/// The routing table with the routes to the network.
const TABLE: u32 = 64_018;
/// `RT_TABLE_LOCAL`.
const LOCAL_TABLE: u32 = 255;
/// The routing protocol numbers that mark Farm's rules. None of them is assigned.
const MARKS: RangeInclusive<u8> = 200..=249;
/// Rules cannot name port 65535 (`fib_rule_port_range_valid`).
const LAST_PORT: u16 = u16::MAX - 1;

/// One policy rule.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Rule {
    /// The virtual IP.
    pub to: IpAddr,
    /// The transport.
    pub protocol: Protocol,
    /// Which packets it is for.
    pub selector: Selector,
}

/// The packets of a rule. Rules are added in this order, because the kernel deletes the first rule that has all given
/// selectors, even if it has more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Selector {
    /// Packets from the virtual IP itself, which stay local. This rule names no interface, because only then does the kernel
    /// read the ports when it checks the source of an answer (`fib_rule_requires_fldissect`).
    Itself,
    /// Packets from this host to the ports `(first, last)`.
    Anyone((u16, u16)),
    /// The same from one address, or all its packets. The kernel accepts an answer from a local address only if a rule sends
    /// the query to the network, and it reads no ports of a fragment.
    Address(IpAddr, Option<(u16, u16)>),
    /// The packets of one socket to one port.
    Socket(SocketAddr, u16),
}

/// The bounds of `ports` that a rule can name.
#[must_use]
pub fn bounds(ports: Ports) -> Option<(u16, u16)> {
    (ports.first() <= LAST_PORT).then_some((ports.first(), ports.last().min(LAST_PORT)))
}

/// How a virtual IP is reached over the network.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Route {
    /// The interface.
    pub interface: String,
    /// This host's address there.
    pub from: IpAddr,
    /// The packets go to the default gateway, if that is on this interface.
    pub via_gateway: bool,
}

/// The rules and routes of one daemon. Dropping the value leaves them in force.
#[derive(Debug)]
pub struct Policy {
    netlink: Netlink,
    mark: u8,
}

fn action() -> Fact {
    fact!("host_set_policy", "change the routing rules for virtual IPs")
}

impl Policy {
    /// `owner` tells the rules of several daemons in one network namespace apart.
    ///
    /// # Errors
    /// As [`Netlink::open`].
    pub fn open(owner: &str) -> Result<Self, Error> {
        let offset = owner.bytes().map(usize::from).sum::<usize>() % MARKS.len();
        Ok(Self { netlink: Netlink::open()?, mark: MARKS.start() + offset as u8 })
    }

    /// The rules that are in force, also those of an earlier daemon.
    ///
    /// # Errors
    /// [`Error::System`] when they cannot be listed.
    pub async fn rules(&self) -> Result<BTreeSet<Rule>, Error> {
        Ok(self.own().await?.into_iter().collect())
    }

    /// Makes `rules` the only ones. Each of their addresses needs a [`Selector::Itself`] for its transports, and one of the
    /// `routes`. New rules are added before old ones are removed.
    ///
    /// # Errors
    /// [`Error::System`], for example if an interface is down. Calling it again completes the change.
    pub async fn set(&self, rules: &BTreeSet<Rule>, routes: &BTreeMap<IpAddr, Route>) -> Result<(), Error> {
        let (mut kept, mut obsolete) = (BTreeSet::new(), Vec::new());
        let found = self.own().await?;
        let addresses = |rule: &Rule| rule.to;
        let wanted: BTreeSet<IpAddr> = rules.iter().map(addresses).collect();
        let before: BTreeSet<IpAddr> = found.iter().map(addresses).collect();
        for rule in found {
            // A rule before its exception would take local connections away.
            let follows = kept.contains(&Rule { selector: Selector::Itself, ..rule });
            if !follows && rule.selector != Selector::Itself {
                self.delete(self.message(rule)).await?;
            } else if !rules.contains(&rule) || !kept.insert(rule) {
                obsolete.push(rule);
            }
        }
        for to in before.difference(&wanted) {
            self.delete_route(*to).await?;
        }
        for rule in rules.difference(&kept) {
            self.append(self.message(*rule)).await?;
        }
        obsolete.sort_by_key(|rule| rule.selector == Selector::Itself);
        for rule in obsolete {
            self.delete(self.message(rule)).await?;
        }
        for ipv4 in wanted.iter().map(IpAddr::is_ipv4).collect::<BTreeSet<_>>() {
            self.precede_local(ipv4).await?;
        }
        // One interface that is down must not keep the others from their routes.
        let mut result = Ok(());
        for (to, route) in routes.iter().filter(|(to, _)| wanted.contains(*to)) {
            result = result.and(self.put_route(*to, route).await);
        }
        result
    }

    /// Moves the other rules of priority 0 behind Farm's, in their order. The copies are added first and the rule for local
    /// addresses is deleted last, so that it is never missing or overtaken.
    async fn precede_local(&self, ipv4: bool) -> Result<(), Error> {
        let all = self.first_rules(ipv4).await?;
        let mut from_local = all.iter().skip_while(|rule| parse(rule).is_some() || !is_local(rule));
        if !from_local.any(|rule| parse(rule).is_some()) {
            return Ok(());
        }
        let mut others: Vec<RuleMessage> = all.into_iter().filter(|rule| parse(rule).is_none()).collect();
        for rule in &mut others {
            rule.attributes.push(RuleAttribute::Priority(0));
            self.append(rule.clone()).await?;
        }
        others.sort_by_key(is_local);
        for rule in others {
            self.delete(rule).await?;
        }
        Ok(())
    }

    /// The rules of this daemon, in the kernel's order.
    async fn own(&self) -> Result<Vec<Rule>, Error> {
        let all = [self.first_rules(true).await?, self.first_rules(false).await?].concat();
        Ok(all
            .iter()
            .filter_map(parse)
            .filter(|(mark, _)| *mark == self.mark)
            .map(|(_, rule)| rule)
            .collect())
    }

    /// The rules of priority 0, which the kernel lists without a priority.
    async fn first_rules(&self, ipv4: bool) -> Result<Vec<RuleMessage>, Error> {
        let mut request = RuleMessage::default();
        request.header.family = if ipv4 { AddressFamily::Inet } else { AddressFamily::Inet6 };
        let pick = |entry| if let RouteNetlinkMessage::NewRule(rule) = entry { Some(rule) } else { None };
        let all = match self.netlink.dump(action, RouteNetlinkMessage::GetRule(request), pick).await {
            // A kernel without policy routing for this family has no rules.
            Err(error) if matches!(error.errno(), Some(Errno::EAFNOSUPPORT | Errno::EOPNOTSUPP)) => {
                Vec::new()
            }
            all => all?,
        };
        let is_later = |attribute: &RuleAttribute| matches!(attribute, RuleAttribute::Priority(1..));
        Ok(all.into_iter().filter(|rule| !rule.attributes.iter().any(is_later)).collect())
    }

    async fn append(&self, rule: RuleMessage) -> Result<(), Error> {
        // This omits `NLM_F_EXCL`, with which the kernel takes a similar rule for a duplicate.
        let request =
            self.netlink.handle(action)?.rule().add(rule).set_flags(NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE);
        request.execute().await.map_err(|error| Error::rtnetlink(action(), error))
    }

    async fn delete(&self, rule: RuleMessage) -> Result<(), Error> {
        let deleted = self.netlink.handle(action)?.rule().del(rule).execute().await;
        deleted.map_err(|error| Error::rtnetlink(action(), error))
    }

    async fn put_route(&self, to: IpAddr, route: &Route) -> Result<(), Error> {
        let ifindex = nix::net::if_::if_nametoindex(route.interface.as_str())
            .map_err(|_| Error::NoSuchInterface(route.interface.clone()))?;
        let mut message = self.route(to);
        // Without a preferred source, IPv6 would choose the virtual IP itself.
        message
            .attributes
            .extend([RouteAttribute::Oif(ifindex), RouteAttribute::PrefSource(route.from.into())]);
        let gateway =
            if route.via_gateway { crate::route::gateway(&self.netlink, route.from).await } else { None };
        if let Some((_, router)) = gateway.filter(|(link, _)| *link == ifindex) {
            message.header.scope = RouteScope::Universe;
            message.attributes.push(RouteAttribute::Gateway(router.into()));
        }
        let added = self.netlink.handle(action)?.route().replace(message).execute().await;
        added.map_err(|error| Error::rtnetlink(action(), error))
    }

    async fn delete_route(&self, to: IpAddr) -> Result<(), Error> {
        let mut message = self.route(to);
        // This matches every scope.
        message.header.scope = RouteScope::Nowhere;
        let deleted = self.netlink.handle(action)?.route().del(message).execute().await;
        match deleted.map_err(|error| Error::rtnetlink(action(), error)) {
            // The kernel removes the routes of an interface that goes down.
            Err(error) if error.errno() == Some(Errno::ESRCH) => Ok(()),
            result => result,
        }
    }

    fn route(&self, to: IpAddr) -> RouteMessage {
        let mut message = RouteMessage::default();
        message.header.address_family = to.into();
        message.header.destination_prefix_length = IpNet::from(to).prefix_len();
        message.header.protocol = RouteProtocol::from(self.mark);
        message.header.scope = RouteScope::Link;
        message.header.kind = RouteType::Unicast;
        message.attributes = vec![RouteAttribute::Table(TABLE), RouteAttribute::Destination(to.into())];
        message
    }

    fn message(&self, Rule { to, protocol, selector }: Rule) -> RuleMessage {
        let range = |(start, end)| RulePortRange::new(start, end);
        let (from, from_port, ports) = match selector {
            Selector::Itself => (Some(to), None, None),
            Selector::Anyone(ports) => (None, None, Some(ports)),
            Selector::Address(from, ports) => (Some(from), None, ports),
            Selector::Socket(from, port) => (Some(from.ip()), Some(from.port()), Some((port, port))),
        };
        let leaves = selector != Selector::Itself;
        let mut message = RuleMessage::default();
        message.header.family = to.into();
        message.header.action = RuleAction::ToTable;
        message.header.dst_len = IpNet::from(to).prefix_len();
        message.header.src_len = from.map_or(0, |from| IpNet::from(from).prefix_len());
        message.attributes = vec![
            RuleAttribute::Priority(0),
            RuleAttribute::Protocol(RouteProtocol::from(self.mark)),
            RuleAttribute::Table(if leaves { TABLE } else { LOCAL_TABLE }),
            RuleAttribute::Destination(to),
            RuleAttribute::IpProtocol(match protocol {
                Protocol::Tcp => IpProtocol::Tcp,
                Protocol::Udp => IpProtocol::Udp,
            }),
        ];
        message.attributes.extend(from.map(RuleAttribute::Source));
        message.attributes.extend(from_port.map(|port| RuleAttribute::SourcePortRange(range((port, port)))));
        message.attributes.extend(ports.map(|ports| RuleAttribute::DestinationPortRange(range(ports))));
        message.attributes.extend(leaves.then(|| RuleAttribute::IifName("lo".into())));
        message
    }
}

fn is_local(rule: &RuleMessage) -> bool {
    u32::from(rule.header.table) == LOCAL_TABLE
}

/// A rule of any Farm daemon, with its mark.
fn parse(message: &RuleMessage) -> Option<(u8, Rule)> {
    let (mut mark, mut to, mut protocol, mut from, mut from_port, mut ports) =
        (None, None, None, None, None, None);
    for attribute in &message.attributes {
        match attribute {
            RuleAttribute::Protocol(number) => mark = Some(u8::from(*number)),
            RuleAttribute::Destination(ip) => to = Some(*ip),
            RuleAttribute::IpProtocol(IpProtocol::Tcp) => protocol = Some(Protocol::Tcp),
            RuleAttribute::IpProtocol(IpProtocol::Udp) => protocol = Some(Protocol::Udp),
            RuleAttribute::Source(ip) => from = Some(*ip),
            RuleAttribute::SourcePortRange(range) => from_port = Some(range.start),
            RuleAttribute::DestinationPortRange(range) => ports = Some((range.start, range.end)),
            _ => {}
        }
    }
    let selector = match (from, from_port, ports) {
        (_, None, None) if from == to => Selector::Itself,
        (None, None, Some(ports)) => Selector::Anyone(ports),
        (Some(from), None, ports) => Selector::Address(from, ports),
        (Some(from), Some(port), Some((to, _))) => Selector::Socket(SocketAddr::new(from, port), to),
        _ => return None,
    };
    Some((mark.filter(|mark| MARKS.contains(mark))?, Rule { to: to?, protocol: protocol?, selector }))
}
