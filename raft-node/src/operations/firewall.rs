//! Opens ports in the firewall of this node, with the same commands as `farmctl setup`.

use std::process::Stdio;
use std::time::Duration;

use farm_auth::Vault;
use farm_core::event::protocol_name;
use farm_core::id::NodeId;
use farm_core::model::{Module, ModuleName, Node, VirtualIp};
use farm_core::state::ClusterState;
use farm_core::{Fact, Problem, fact};
use farm_dataplane::hop;
use farm_doctor::{Arrival, Protocol};
use farm_host::Netlink;
use farm_host::links::{self, LinkInfo};
use farm_proto::v1;
use farm_view::firewall::{Manager, Ports, Rule, Side};
use tokio::process::Command;

use super::mirrors::{self, ReplicationRules};
use crate::config::Config;

/// Both managers are Python programs, which take about a second on a busy machine.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(8);
/// The input chain in the `nftables.conf` of Debian and Ubuntu.
const USUAL_CHAIN: &str = "inet filter input";

/// Rules, by the interface on which their packets arrive.
type Rules = Vec<(String, Vec<Rule>)>;

/// The firewall of this node, and the commands that open some ports in it.
pub struct Firewall {
    node: String,
    manager: Option<Manager>,
    commands: Vec<Vec<String>>,
}

impl Firewall {
    /// Prepares the commands for the services of `module` or, if that is empty, for the ports of Farm. It changes nothing.
    ///
    /// # Errors
    /// `firewall_failed` if the interfaces cannot be listed.
    pub async fn find(
        config: &Config,
        state: &ClusterState,
        vault: &Vault,
        me: NodeId,
        module: &str,
    ) -> Result<Self, Problem> {
        let wanted = if module.is_empty() {
            cluster_rules(config, state).await
        } else {
            module_rules(config, state, vault, me, &ModuleName(module.into())).await
        };
        let wanted =
            wanted.map_err(|error| Problem::new("firewall_failed", error.to_fact(), "ip address"))?;
        let (manager, mut commands) = (active_manager().await, Vec::new());
        for (interface, rules) in wanted.iter().filter(|(_, rules)| !rules.is_empty()) {
            match manager {
                Some(manager) => {
                    commands.extend(manager.commands(rules, zone(manager, interface).await.as_deref()))
                }
                None => commands.extend(nft_commands(interface, rules).await),
            }
        }
        Ok(Self { node: state.name_of(me), manager, commands })
    }

    /// Runs the commands. Rules that exist already do no harm.
    ///
    /// # Errors
    /// `no_firewall_manager`, because Farm does not edit rules that were written by hand; `firewall_failed`.
    pub async fn open(self) -> Result<v1::NodeFirewall, Problem> {
        let (node, cure) = (&self.node, "farmctl firewall check");
        if self.manager.is_none() {
            let fact = fact!(
                "no_firewall_manager",
                "neither firewalld nor ufw is active on {node}: add the rules by hand",
                node
            );
            return Err(Problem::new("no_firewall_manager", fact, cure));
        }
        for command in &self.commands {
            run(command).await.map_err(|error| {
                let fact = fact!(
                    "firewall_failed",
                    "{command} failed on {node}: {error}",
                    command = for_shell(command),
                    node,
                    error
                );
                Problem::new("firewall_failed", fact, cure)
            })?;
        }
        Ok(self.to_wire())
    }

    /// The manager and the commands, as an administrator types them.
    #[must_use]
    pub fn to_wire(&self) -> v1::NodeFirewall {
        v1::NodeFirewall {
            node: self.node.clone(),
            manager: self.manager.map_or("", Manager::name).into(),
            commands: self.commands.iter().map(|command| for_shell(command)).collect(),
            ..Default::default()
        }
    }
}

/// Inserts each rule into the chains that refuse its packets, or else into the chain that distributions set up.
async fn nft_commands(interface: &str, rules: &[Rule]) -> Vec<Vec<String>> {
    let arrival = |rule: &Rule| {
        // A rule for a source has no destination, so only its family counts.
        let to = rule.address.split('/').next()?.parse().ok()?;
        let protocol = if rule.protocol == "udp" { Protocol::Udp } else { Protocol::Tcp };
        let ports = rule.ports.first().map(|ports| (*ports.start(), *ports.end()))?;
        Some(Arrival { protocol, to, ports, interface: Some(interface.into()) })
    };
    let packets = rules.iter().map(arrival).collect::<Option<_>>().unwrap_or_default();
    let mut refusing = farm_doctor::chains_to_open(packets).await.into_iter();
    let commands = |rule: &Rule| {
        let chains = refusing.next().filter(|chains| !chains.is_empty());
        let command = |chain| vec!["nft".into(), format!("insert rule {chain} {}", rule.nft())];
        chains.unwrap_or_else(|| vec![USUAL_CHAIN.into()]).into_iter().map(command).collect::<Vec<_>>()
    };
    rules.iter().flat_map(commands).collect()
}

/// Opens the ports of Farm to the subnet of each cluster network, and to the members outside of it.
async fn cluster_rules(config: &Config, state: &ClusterState) -> Result<Rules, farm_host::Error> {
    let ports =
        Ports { tcp: [config.ports.api, config.ports.peer, config.ports.http], udp: config.ports.lease };
    let links = links::list(&Netlink::open()?).await?;
    let rules = config.addresses.iter().filter_map(|(network, own)| {
        let (link, subnet) = links
            .iter()
            .find_map(|link| Some((link, link.addresses.iter().find(|net| net.addr() == *own)?)))?;
        let members = state.nodes.values().filter_map(|node| node.addresses.get(network));
        let routed = members.filter(|ip| !subnet.contains(*ip)).map(ToString::to_string);
        let sources = [subnet.trunc().to_string()].into_iter().chain(routed);
        Some((link.name.clone(), sources.flat_map(|source| ports.rules(&source)).collect()))
    });
    Ok(rules.chain(hop_rules(config, state, &links)).collect())
}

/// Opens the port of the hop to the other servers, if a routed address needs it.
fn hop_rules(config: &Config, state: &ClusterState, links: &[LinkInfo]) -> Option<(String, Vec<Rule>)> {
    let members = state.hop_addresses(config.hop.network.as_deref());
    let own = *members.get(&state.node_named(&config.name)?)?;
    let link = links.iter().find(|link| link.addresses.iter().any(|net| net.addr() == own))?;
    let rules = members.values().filter(|ip| **ip != own).map(|ip| Rule {
        side: Side::Source,
        address: ip.to_string(),
        protocol: "udp",
        ports: vec![config.hop.port..=config.hop.port],
    });
    Some((link.name.clone(), rules.collect()))
}

/// Opens the services of a module, the hop if it has a routed address, and the replication of a mirror.
async fn module_rules(
    config: &Config,
    state: &ClusterState,
    vault: &Vault,
    me: NodeId,
    name: &ModuleName,
) -> Result<Rules, farm_host::Error> {
    let Some((node, module)) = state.nodes.get(&me).zip(state.modules.get(name)) else {
        return Ok(Vec::new());
    };
    let mut rules = service_rules(node, module);
    if module.vips.keys().any(|vip| module.needs_hop(*vip)) {
        rules.extend(hop_rules(config, state, &links::list(&Netlink::open()?).await?));
    }
    if let Some(ReplicationRules { address, outer, inner }) =
        mirrors::firewall_rules(vault, state, name, &node.name)
    {
        let mut links = links::list(&Netlink::open()?).await?.into_iter();
        let link = links.find(|link| link.addresses.iter().any(|net| net.addr() == address));
        rules.extend(link.map(|link| (link.name, vec![outer])));
        rules.extend(inner.map(|(tunnel, rule)| (tunnel, vec![rule])));
    }
    Ok(rules)
}

/// Opens the services to all clients, but only on their virtual IPs.
fn service_rules(node: &Node, module: &Module) -> Rules {
    let on = |interface: &str, arrives: &dyn Fn(VirtualIp) -> bool| -> (String, Vec<Rule>) {
        let services = module.services.keys().filter(|(vip, ..)| arrives(*vip));
        let rules = services.map(|(vip, protocol, port)| Rule {
            side: Side::Destination,
            address: vip.ip.to_string(),
            protocol: protocol_name(*protocol),
            ports: vec![port.first()..=port.last()],
        });
        (interface.to_owned(), rules.collect())
    };
    let mut rules: Rules =
        node.links.iter().map(|link| on(&link.name, &|vip| module.is_on(vip, link))).collect();
    rules.extend(Some(on(hop::DEVICE, &|vip| module.needs_hop(vip))).filter(|(_, rules)| !rules.is_empty()));
    rules
}

async fn active_manager() -> Option<Manager> {
    for manager in Manager::ALL {
        if run(manager.question()).await.is_ok_and(|answer| manager.is_active(&answer)) {
            return Some(manager);
        }
    }
    None
}

/// The firewalld zone of `interface`, if one is assigned.
async fn zone(manager: Manager, interface: &str) -> Option<String> {
    match manager {
        Manager::Firewalld => {
            run(&["firewall-cmd", &format!("--get-zone-of-interface={interface}")]).await.ok()
        }
        Manager::Ufw => None,
    }
}

/// Returns the output of a command, or its complaint.
async fn run(words: &[impl AsRef<std::ffi::OsStr>]) -> Result<String, Fact> {
    let mut command = Command::new(&words[0]);
    // ufw translates its output.
    command
        .args(&words[1..])
        .env("LC_ALL", "C")
        .env_remove("LANGUAGE")
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let ended = tokio::time::timeout(COMMAND_TIMEOUT, command.output())
        .await
        .map_err(|_| fact!("timed_out", "it timed out"))?;
    let ended = ended.map_err(|error| error.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if ended.status.success() {
        return Ok(text(&ended.stdout));
    }
    Err([text(&ended.stderr), text(&ended.stdout)]
        .into_iter()
        .find(|text| !text.is_empty())
        .unwrap_or_else(|| ended.status.to_string())
        .into())
}

fn for_shell(words: &[String]) -> String {
    let quoted = |word: &String| if word.contains(' ') { format!("'{word}'") } else { word.clone() };
    words.iter().map(quoted).collect::<Vec<_>>().join(" ")
}
