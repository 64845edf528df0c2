//! Blocked ports, and the commands that open them.

use farm_proto::v1;

use crate::view;

/// `farmctl firewall check`.
#[must_use]
pub fn firewalls(answer: &v1::FirewallCheckResponse) -> String {
    let faults = answer.faults.iter().map(|fault| format!("{}\n", fault.cause));
    let blocked: String = faults.chain(answer.blocked.iter().map(blocked)).collect();
    let nodes: String = answer.nodes.iter().map(node).collect();
    format!(
        "{}{nodes}",
        if blocked.is_empty() { "no blocked port was found between the nodes\n" } else { &blocked }
    )
}

/// `farmctl firewall open`.
#[must_use]
pub fn firewall_opened(firewall: &v1::NodeFirewall) -> String {
    if firewall.commands.is_empty() {
        return format!("there are no ports to open on {}\n", firewall.node);
    }
    format!("opened the ports in {} on {}:\n{}", firewall.manager, firewall.node, commands(firewall))
}

fn blocked(blocked: &v1::BlockedPort) -> String {
    let v1::BlockedPort { from, node, ip, protocol, port, node_responds } = blocked;
    let cause =
        if *node_responds { "a firewall blocks it" } else { "a firewall blocks it, or the node is down" };
    format!("{from} does not reach port {port}/{} of {node} ({ip}): {cause}\n", view::protocol(*protocol))
}

fn node(firewall: &v1::NodeFirewall) -> String {
    let advice = match (&*firewall.failed, &*firewall.manager) {
        ("", "") => {
            "neither firewalld nor ufw is active; if it filters with nftables, it needs these rules".into()
        }
        ("", manager) => format!("{manager} is active; farmctl firewall open runs these commands"),
        (failed, _) => format!("{failed}; run this command there"),
    };
    format!("\n{}: {advice}:\n{}", firewall.node, commands(firewall))
}

fn commands(firewall: &v1::NodeFirewall) -> String {
    firewall.commands.iter().map(|command| format!("  {command}\n")).collect()
}
