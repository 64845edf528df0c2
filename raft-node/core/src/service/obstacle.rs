//! What a server can know about a service without any client.

use core::net::{IpAddr, SocketAddr};
use std::collections::BTreeSet;

use crate::code::ConditionCode;
use crate::event::protocol_name;
use crate::model::{ModuleName, ServiceKey};
use crate::time::Span;
use crate::{Fact, fact};

/// How long an application may take to open its port after it has been reported as up.
const LISTENER_GRACE: Span = Span::seconds(10);
/// The same if it has opened the port on another address.
const ADDRESS_GRACE: Span = Span::seconds(5);
/// Outlasts the reload of a firewall or of the network configuration.
const RELOAD_GRACE: Span = Span::seconds(3);
/// Ports of a range that a peer tries at once. Few servers have more listeners.
const PORTS_TRIED: usize = 8;

/// A socket that takes new clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Listener {
    /// Its local address.
    pub at: SocketAddr,
    /// It has `IPV6_V6ONLY` set.
    pub v6_only: bool,
    /// Its accept queue is full.
    pub full: bool,
}

impl Listener {
    /// Whether it receives the clients of `service`.
    #[must_use]
    pub fn covers(&self, service: SocketAddr) -> bool {
        let family = if self.at.is_ipv4() { service.is_ipv4() } else { service.is_ipv6() || !self.v6_only };
        let address = self.at.ip() == service.ip() || (self.at.ip().is_unspecified() && family);
        address && self.at.port() == service.port()
    }
}

/// Which packets of a service the firewall drops or rejects.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Refused {
    /// The rules are not understood.
    #[default]
    Unknown,
    /// None, except for those of banned sources.
    Nothing,
    /// Those of every source that no rule lists.
    Unlisted,
    /// Those that follow a SYN.
    AfterSyn,
    /// All, whatever their source.
    All,
}

/// What the kernel of a server says about one service.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LocalFacts {
    /// The sockets on its ports, at any address.
    pub listeners: Vec<Listener>,
    /// A rule may send its clients to another address or port.
    pub translated: bool,
    /// What the firewall refuses.
    pub refused: Refused,
    /// The firewall has accepted unlisted sources before, or that of a peer does.
    pub is_public: bool,
    /// The server has no default route, although it had one before or a peer has one.
    pub lacks_route: bool,
    /// The router of its default route, if that does not answer.
    pub dead_gateway: Option<IpAddr>,
}

impl LocalFacts {
    /// The first obstacle that a client of `service` meets.
    #[must_use]
    pub fn obstacle(&self, service: SocketAddr) -> Option<Obstacle> {
        let is_heard = self.translated || self.listeners.iter().any(|listener| listener.covers(service));
        if is_heard || self.refused == Refused::All {
            return self.obstacle_in_range();
        }
        let elsewhere = self.listeners.iter().map(|listener| listener.at).min();
        Some(elsewhere.map_or(Obstacle::NoListener, Obstacle::ListensElsewhere))
    }

    /// The same for a range. It may have no listener for a long time, as the data ports of FTP do.
    #[must_use]
    pub fn obstacle_in_range(&self) -> Option<Obstacle> {
        match (self.refused, self.dead_gateway) {
            (Refused::All, _) => Some(Obstacle::PortBlocked),
            (Refused::AfterSyn, _) => Some(Obstacle::OnlySyns),
            _ if self.lacks_route => Some(Obstacle::NoRoute),
            (_, Some(router)) => Some(Obstacle::DeadGateway(router)),
            (Refused::Unlisted, None) if self.is_public => Some(Obstacle::OnlyListed),
            _ => None,
        }
    }

    /// The ports of `service` that a peer tries, and whether they are all that can answer. In a range, the attempts that
    /// fail may be a scan of closed ports, so only the ports with a listener count.
    #[must_use]
    pub fn ports_to_try(&self, (vip, _, ports): ServiceKey) -> (Vec<u16>, bool) {
        if let Some(port) = ports.single() {
            return (vec![port], true);
        }
        let open: BTreeSet<u16> = self.listeners_at(vip.ip).map(|listener| listener.at.port()).collect();
        let are_all = open.len() <= PORTS_TRIED && !self.translated;
        (open.into_iter().take(PORTS_TRIED).collect(), are_all)
    }

    /// The listeners that receive clients of the address `vip`.
    pub fn listeners_at(&self, vip: IpAddr) -> impl Iterator<Item = &Listener> {
        self.listeners
            .iter()
            .filter(move |listener| listener.covers(SocketAddr::new(vip, listener.at.port())))
    }
}

/// Why a server cannot serve the clients of a service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// No socket has the port.
    NoListener,
    /// The port is open only at this other address.
    ListensElsewhere(SocketAddr),
    /// The firewall drops the port.
    PortBlocked,
    /// The firewall passes the SYN of a connection, and drops what follows.
    OnlySyns,
    /// The firewall accepts listed sources only, unlike before or unlike that of a peer.
    OnlyListed,
    /// Answers cannot leave the local networks.
    NoRoute,
    /// Neither can they if this router of the default route does not answer.
    DeadGateway(IpAddr),
}

/// A service on one server.
#[derive(Clone, Copy, Debug)]
pub struct Site<'a> {
    /// The name of the server.
    pub node: &'a str,
    /// The module of the service.
    pub module: &'a ModuleName,
    /// The service.
    pub service: ServiceKey,
}

/// A service as commands name it: `192.0.2.100:80/tcp`.
#[must_use]
pub fn label((vip, protocol, port): ServiceKey) -> String {
    format!("{}/{}", vip.at(port), protocol_name(protocol))
}

impl Site<'_> {
    /// The code, the cause and the next step of the condition of an application that has not opened its port yet.
    #[must_use]
    pub fn describe_start(&self) -> (ConditionCode, Fact, String) {
        let (node, module, service) = (self.node, self.module, label(self.service));
        let cause = fact!(
            "no_listener_yet",
            "{module} is starting on {node}: nothing listens on {service} yet",
            module,
            node,
            service
        );
        (ConditionCode::ApplicationStarting, cause, format!("farmctl module applog {module} --node {node}"))
    }

    /// The same for a server that gets clients again after their connections failed.
    #[must_use]
    pub fn describe_retry(&self) -> (ConditionCode, Fact, String) {
        let (node, module, service) = (self.node, self.module, label(self.service));
        let cause = fact!(
            "connections_retried",
            "connections to {service} failed on {node}; it gets clients again, and no connection has completed yet",
            service,
            node
        );
        (ConditionCode::ConnectionsRetried, cause, format!("farmctl firewall check --module {module}"))
    }
}

impl Obstacle {
    /// How long it must last to be reported while no client calls. Without an application, Farm does not know whether a
    /// port should be open yet, so only a listener on the loopback address counts.
    #[must_use]
    pub fn grace(self, has_application: bool) -> Option<Span> {
        match self {
            Self::NoListener => has_application.then_some(LISTENER_GRACE),
            Self::ListensElsewhere(at) => (has_application || at.ip().is_loopback()).then_some(ADDRESS_GRACE),
            Self::PortBlocked | Self::OnlySyns | Self::NoRoute | Self::DeadGateway(_) => Some(RELOAD_GRACE),
            // The list may have all clients.
            Self::OnlyListed => None,
        }
    }

    /// Whether it turns every attempt away.
    #[must_use]
    pub const fn refuses_all(self) -> bool {
        matches!(self, Self::NoListener | Self::ListensElsewhere(_) | Self::PortBlocked)
    }

    /// Whether it fails only the clients in other networks.
    #[must_use]
    pub const fn spares_local_clients(self) -> bool {
        matches!(self, Self::NoRoute | Self::DeadGateway(_))
    }

    /// The code, the cause and the next step of its condition.
    #[must_use]
    pub fn describe(self, site: &Site<'_>) -> (ConditionCode, Fact, String) {
        let Site { module, service: (vip, protocol, port), .. } = *site;
        let (code, next) = match self {
            Self::NoListener | Self::ListensElsewhere(_) => (
                ConditionCode::NoListener,
                format!("ss --listening --numeric --processes --{} sport = :{port}", protocol_name(protocol)),
            ),
            Self::PortBlocked | Self::OnlySyns | Self::OnlyListed => {
                (ConditionCode::PortBlocked, format!("farmctl firewall check --module {module}"))
            }
            Self::NoRoute | Self::DeadGateway(_) => {
                let family = if vip.ip.is_ipv4() { 4 } else { 6 };
                (ConditionCode::NoRouteBack, format!("ip -{family} route show default"))
            }
        };
        (code, self.cause(site), next)
    }

    fn cause(self, site: &Site<'_>) -> Fact {
        let (node, service) = (site.node, label(site.service));
        match self {
            Self::NoListener => fact!(
                "no_listener",
                "nothing listens on {service} on {node}: start the application there, or correct its port",
                service,
                node
            ),
            Self::ListensElsewhere(at) => fact!(
                "listens_elsewhere",
                "nothing listens on {service} on {node}, only on {at}: make the application listen on {ip} or on \
                 all addresses",
                service,
                node,
                at,
                ip = site.service.0.ip
            ),
            Self::PortBlocked => fact!(
                "port_blocked",
                "the firewall of {node} blocks {service}: open that port there",
                node,
                service
            ),
            Self::OnlySyns => fact!(
                "port_blocked_after_syn",
                "the firewall of {node} passes only the first packet of a connection to {service}: accept established \
                 connections there",
                node,
                service
            ),
            Self::OnlyListed => fact!(
                "port_blocked_unless_listed",
                "the firewall of {node} accepts {service} from listed sources only, and no connection completes: add \
                 the networks of the clients there",
                node,
                service
            ),
            Self::NoRoute => fact!(
                "no_route_back",
                "{node} has no default route, so it cannot answer clients of {service} in other networks: add the \
                 route there",
                node,
                service
            ),
            Self::DeadGateway(router) => fact!(
                "no_route_back_gateway",
                "{node} gets no answer from its gateway {router}, so it cannot answer clients of {service} in other \
                 networks: check the default route there, and the network up to that gateway",
                node,
                router,
                service
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    fn listening(text: &str, v6_only: bool) -> LocalFacts {
        LocalFacts {
            listeners: vec![Listener { at: at(text), v6_only, full: false }],
            ..LocalFacts::default()
        }
    }

    #[test]
    fn a_service_needs_a_listener_for_its_address_or_a_translation() {
        let web = at("10.0.0.100:80");
        for bound in ["10.0.0.100:80", "0.0.0.0:80", "[::]:80"] {
            assert_eq!(listening(bound, false).obstacle(web), None, "{bound}");
        }
        for (bound, v6_only) in [("127.0.0.1:80", false), ("[::]:80", true)] {
            assert_eq!(listening(bound, v6_only).obstacle(web), Some(Obstacle::ListensElsewhere(at(bound))));
        }
        assert!(listening("0.0.0.0:80", false).obstacle(at("[fd00::100]:80")).is_some());
        assert_eq!(LocalFacts::default().obstacle(web), Some(Obstacle::NoListener));
        assert_eq!(LocalFacts { translated: true, ..LocalFacts::default() }.obstacle(web), None);
    }

    #[test]
    fn a_range_is_judged_by_the_listeners_that_it_has() {
        let service = (at("10.0.0.100:1").ip().into(), crate::model::Protocol::Tcp, crate::model::Ports::ALL);
        assert_eq!(LocalFacts::default().obstacle_in_range(), None);
        assert_eq!(
            LocalFacts { refused: Refused::All, ..LocalFacts::default() }.obstacle_in_range(),
            Some(Obstacle::PortBlocked)
        );
        assert!(listening("127.0.0.1:25", false).ports_to_try(service).0.is_empty());
        let web = listening("0.0.0.0:80", false);
        assert_eq!(web.ports_to_try(service), (vec![80], true));
        assert_eq!(LocalFacts { translated: true, ..web }.ports_to_try(service), (vec![80], false));
        let listeners =
            (1..10).flat_map(|port| listening(&format!("0.0.0.0:{port}"), false).listeners).collect();
        assert_eq!(
            LocalFacts { listeners, ..LocalFacts::default() }.ports_to_try(service),
            ((1..9).collect(), false)
        );
    }

    #[test]
    fn a_list_of_sources_is_an_obstacle_only_for_a_public_service() {
        for (is_public, obstacle) in [(false, None), (true, Some(Obstacle::OnlyListed))] {
            let facts =
                LocalFacts { refused: Refused::Unlisted, is_public, ..listening("0.0.0.0:80", false) };
            assert_eq!(facts.obstacle(at("10.0.0.100:80")), obstacle);
        }
    }

    #[test]
    fn a_closed_port_is_expected_without_an_application() {
        assert_eq!(Obstacle::NoListener.grace(false), None);
        assert_eq!(Obstacle::ListensElsewhere(at("10.0.0.1:80")).grace(false), None);
        assert!(Obstacle::ListensElsewhere(at("127.0.0.1:80")).grace(false).is_some());
        assert!(Obstacle::NoListener.grace(true).is_some());
    }
}
