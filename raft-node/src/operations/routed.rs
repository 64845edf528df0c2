//! The findings of the doctor about routed addresses on this server.

use farm_core::fact;
use farm_core::id::NodeId;
use farm_core::model::{Protocol, ServiceKey};
use farm_core::routed::Attract;
use farm_core::service::Refused;
use farm_core::state::ClusterState;
use farm_dataplane::hop::DEVICE;
use farm_doctor::{Arrival, Finding, Level};
use farm_traffic::HostView;

use crate::failover::routed::has_routing_daemon;

/// Examines what attracts each address, and the firewall around the hop.
pub(super) async fn findings(state: &ClusterState, me: NodeId, host: &HostView) -> Vec<Finding> {
    let mut findings = attraction(state, me).await;
    let failed = |trouble| Finding::new("hop", Level::Fault, DEVICE, trouble, "farmctl help hop_failed");
    findings.extend(host.routing.troubles().into_iter().map(failed));
    let Some(own) = state.hop_addresses(host.routing.settings.network.as_deref()).get(&me).copied() else {
        return findings;
    };
    let port = host.routing.settings.port;
    let mut services: Vec<ServiceKey> = Vec::new();
    for module in state.modules.values() {
        services.extend(module.services.keys().filter(|key| module.needs_hop(key.0)));
    }
    let outer = Arrival {
        protocol: farm_doctor::Protocol::Udp,
        to: own.into(),
        ports: (port, port),
        interface: None,
    };
    let packets: Vec<Arrival> = [outer].into_iter().chain(services.iter().map(through_hop)).collect();
    let mut rulings = farm_doctor::service_rules(packets).await.unwrap_or_default().into_iter();
    if rulings.next().is_some_and(|rules| rules.refused == Refused::All) {
        let fact = fact!("doctor_hop_closed", "the firewall drops UDP port {port} of the tunnel", port);
        findings.push(Finding::new("hop", Level::Fault, DEVICE, fact, "farmctl firewall open"));
    }
    for ((vip, _, ports), _) in
        services.iter().zip(rulings).filter(|(_, rules)| rules.refused == Refused::All)
    {
        let fact = fact!(
            "doctor_hop_service_closed",
            "the firewall drops {service} on {device}; rules that name the service interface do not match forwarded packets",
            service = vip.at(*ports),
            device = DEVICE
        );
        let remedy = fact!("doctor_allow_hop", "allow the service on {device} too", device = DEVICE);
        findings.push(Finding::new("hop", Level::Fault, DEVICE, fact, remedy));
    }
    if services.iter().any(|key| key.0.ip.is_ipv6()) {
        let fact = fact!(
            "doctor_hop_reverse_path",
            "a strict reverse-path check for IPv6 in the firewall drops the packets that arrive on {device}",
            device = DEVICE
        );
        let remedy = fact!(
            "doctor_loosen_reverse_path",
            "if the rules have such a check (fib, rpfilter, or IPv6_rpfilter of firewalld), exempt {device} from it",
            device = DEVICE
        );
        findings.push(Finding::new("hop", Level::Advice, DEVICE, fact, remedy));
    }
    findings
}

fn through_hop((vip, protocol, ports): &ServiceKey) -> Arrival {
    let protocol = match protocol {
        Protocol::Tcp => farm_doctor::Protocol::Tcp,
        Protocol::Udp => farm_doctor::Protocol::Udp,
    };
    Arrival { protocol, to: vip.ip, ports: (ports.first(), ports.last()), interface: Some(DEVICE.into()) }
}

async fn attraction(state: &ClusterState, me: NodeId) -> Vec<Finding> {
    let (mut findings, mut by_route) = (Vec::new(), Vec::new());
    let Some(own) = state.nodes.get(&me) else { return findings };
    for module in state.modules.values() {
        for (vip, routing) in module.routed() {
            if routing.attract == Attract::Script && module.holder() == Some(me) {
                let fact = fact!("doctor_holder", "this server is its holder, and runs bin/attract");
                findings.push(Finding::ok("attract", vip.to_string(), fact));
            }
            if state.announces(own, module, vip) && !state.is_on_link_everywhere(vip) {
                by_route.push(vip.to_string());
            }
        }
    }
    if !by_route.is_empty() && has_routing_daemon().await == Some(false) {
        let fact = fact!("doctor_no_routing_daemon", "no routing daemon listens on TCP port 179");
        let remedy = "farmctl help no_routing_daemon";
        findings.push(Finding::new("attract", Level::Warning, by_route.join(", "), fact, remedy));
    }
    findings
}
