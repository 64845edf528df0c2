//! Names the programs that clients will reach through a new range of ports, although the module may not mean them.

use std::collections::{BTreeMap, BTreeSet};

use farm_core::event::protocol_name;
use farm_core::model::{Protocol, Service};
use farm_core::{Fact, fact};
use farm_module::Definition;
use farm_proto::v1;
use farm_wire::{Wire, coded};

use super::drafts::ask_servers;
use crate::handles::Handles;

/// One change for each listener that `definition` exposes, and that the applied module does not expose yet.
pub(super) async fn changes(handles: &Handles, definition: &Definition) -> Vec<v1::ModuleChange> {
    let snapshot = handles.cluster.snapshot();
    let applied = snapshot.state.modules.get(&definition.name);
    let services = || definition.services.iter().map(|(service, _)| service);
    let is_new =
        |service: &Service| applied.is_none_or(|module| !module.services.contains_key(&service.key()));
    if !services().any(|service| service.port.is_range() && is_new(service)) {
        return Vec::new();
    }
    let request = v1::ProbeDraftRequest {
        module: definition.name.0.clone(),
        files: definition.files.pack().into(),
        only_ports: true,
        ..Default::default()
    };
    let was_served = |vip: &str, protocol: Protocol, port: u16| {
        let mut vips = services().map(|service| service.vip).filter(|known| known.ip.to_string() == vip);
        applied.is_some_and(|module| vips.all(|vip| module.service_at(vip, protocol, port).is_some()))
    };
    let change = |fact: Fact| v1::ModuleChange {
        coded_text: coded(&fact),
        text: fact.text,
        effect: v1::ChangeEffect::AtOnce.into(),
    };
    describe(&ask_servers(handles, &request).await, was_served).into_iter().map(change).collect()
}

fn describe(servers: &[v1::ProbedServer], was_served: impl Fn(&str, Protocol, u16) -> bool) -> Vec<Fact> {
    let mut listeners = BTreeMap::<_, [BTreeSet<&str>; 2]>::new();
    for server in servers {
        for found in server.ports.iter().filter(|found| found.state() == v1::PortUse::Exposed) {
            let (Ok(protocol), Ok(port)) = (Protocol::from_wire(found.protocol), u16::try_from(found.port))
            else {
                continue;
            };
            if !was_served(&found.vip, protocol, port) {
                let [nodes, vips] = listeners.entry((protocol, port, &found.holder)).or_default();
                nodes.insert(&server.node);
                vips.insert(&found.vip);
            }
        }
    }
    let exposed = listeners.into_iter().map(|((protocol, port, program), [nodes, vips])| {
        let port = format!("{port}/{}", protocol_name(protocol));
        let listener = if program.is_empty() { port } else { format!("{port} ({program})") };
        fact!(
            "listener_exposed",
            "port {listener} on {nodes} becomes reachable at {vips}",
            listener,
            nodes = Fact::all_of(nodes),
            vips = Fact::all_of(vips)
        )
    });
    let is_unknown = |server: &&v1::ProbedServer| {
        !server.failed.is_empty() || server.ports.iter().any(|found| found.state() == v1::PortUse::Unknown)
    };
    let unknown = servers.iter().filter(is_unknown).map(|server| {
        fact!(
            "listeners_unknown",
            "{node} has not reported its listeners, so further programs may become reachable there",
            node = server.node
        )
    });
    exposed.chain(unknown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(node: &str, ports: &[(u32, v1::PortUse)]) -> v1::ProbedServer {
        let port = |(port, state): &(u32, v1::PortUse)| v1::ProbedPort {
            vip: "192.0.2.10".into(),
            protocol: v1::Protocol::Tcp.into(),
            port: *port,
            state: (*state).into(),
            holder: "sshd".into(),
        };
        v1::ProbedServer { node: node.into(), ports: ports.iter().map(port).collect(), ..Default::default() }
    }

    #[test]
    fn a_listener_is_named_once_and_only_if_it_is_new_and_foreign() {
        let (ssh, served, own) =
            ((22, v1::PortUse::Exposed), (80, v1::PortUse::Exposed), (21, v1::PortUse::Own));
        let silent = v1::ProbedServer { failed: "timeout".into(), ..server("c", &[]) };
        let facts =
            describe(&[server("a", &[ssh, served, own]), server("b", &[ssh]), silent], |_, _, port| {
                port == 80
            });
        assert_eq!(
            facts.iter().map(|fact| &fact.code).collect::<Vec<_>>(),
            ["listener_exposed", "listeners_unknown"]
        );
        assert_eq!(facts[0], "port 22/tcp (sshd) on a and b becomes reachable at 192.0.2.10");
    }
}
