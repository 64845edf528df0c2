//! Finds blocked ports between the nodes, and opens the ports of Farm or of a module. The page is not live, because each
//! check runs programs on every node.

use std::collections::BTreeSet;

use farm_proto::{Rpc, v1};
use maud::{Markup, html};

use super::heading;
use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Section, Visit, redirect, url};
use crate::facts;
use crate::language::texts;
use crate::ui::{self, Tone};

texts! {
    title = "Firewalls", "Pare-feu";
    title_of(module) = "Firewalls for {module}", "Pare-feu pour {module}";
    about = "The rules below open the ports of Farm to the networks of the nodes.",
        "Les règles ci-dessous ouvrent les ports de Farm aux réseaux des nœuds.";
    about_module(module) = "If a server has a firewall, clients need these rules to reach {module}. They open only its virtual IPs and ports, to all clients. Farm cannot test them from a server.",
        "Si un serveur a un pare-feu, ces règles sont nécessaires pour que les clients atteignent {module}. Elles n’ouvrent que ses adresses IP virtuelles et ses ports, à tous les clients. Farm ne peut pas les tester depuis un serveur.";
    all_open = "No port is blocked between the nodes.", "Aucun port n’est bloqué entre les nœuds.";
    blocked(port, protocol, node, ip) = "A firewall blocks port {port} ({protocol}) of {node} at {ip}.",
        "Un pare-feu bloque le port {port} ({protocol}) de {node} sur {ip}.";
    unanswered(port, protocol, node, ip) = "Port {port} ({protocol}) of {node} at {ip} does not answer: the node is down, or a firewall blocks it.",
        "Le port {port} ({protocol}) de {node} sur {ip} ne répond pas : le nœud est arrêté ou un pare-feu le bloque.";
    managed(manager) = "{manager} is active.", "{manager} est actif.";
    unmanaged = "Neither firewalld nor ufw is active. If this node filters with nftables, add the rules by hand.",
        "Ni firewalld ni ufw n’est actif. Si ce nœud filtre avec nftables, ajoutez les règles à la main.";
    commands(node) = "Commands for root on {node}", "Commandes pour root sur {node}";
    open(node) = "Open the ports on {node}", "Ouvrir les ports sur {node}";
    opened(node) = "The rules were added on {node}.", "Les règles ont été ajoutées sur {node}.";
    again = "Check again", "Vérifier de nouveau";
    ports_of(module) = "Ports of {module}", "Ports de {module}";
    back(module) = "Back to {module}", "Retour à {module}";
}

pub(super) async fn show(client: Client, visit: Visit) -> Answer {
    let found =
        rpc!(client, firewall_check, v1::FirewallCheckRequest { module: visit.query.value("module") })?;
    Ok(page(&visit, &found).into())
}

pub(super) async fn open(client: Client, visit: Visit) -> Answer {
    let (node, module) = (visit.form.value("node"), visit.query.value("module"));
    let next = url(&["firewall"], &[("module", &module), ("opened", &node)]);
    rpc!(client, firewall_open, v1::FirewallOpenRequest { node, module })?;
    Ok(redirect(&next))
}

pub(super) fn page(visit: &Visit, found: &v1::FirewallCheckResponse) -> Page {
    let (t, module) = (Texts(visit.language), visit.query.get("module"));
    let title = module.map_or_else(|| t.title(), |module| t.title_of(module));
    let is_open = found.blocked.is_empty() && found.nodes.iter().all(|node| node.failed.is_empty());
    let content = html! {
        div.narrow.stack {
            (heading(visit, &title))
            @if is_open && module.is_none() && found.nodes.len() > 1 { (ui::notice(Tone::Up, t.all_open())) }
            @for fault in &found.faults { (ui::notice(Tone::Failed, facts::say(t.0, &fault.cause, fault.coded_cause.as_ref()))) }
            p { (module.map_or_else(|| t.about(), |module| t.about_module(module))) }
            @for firewall in found.nodes.iter().filter(|firewall| !firewall.commands.is_empty()) {
                (card(visit, firewall, if module.is_none() { &found.blocked } else { &[] }))
            }
            div.buttons {
                @if let Some(module) = module {
                    a.button href=(url(&["modules", module], &[])) { (t.back(module)) }
                } @else {
                    a.button href="/firewall" { (t.again()) }
                    @for (module, _) in visit.modules().filter(|(module, _)| !module.services.is_empty()) {
                        a.button href=(url(&["firewall"], &[("module", &module.name)])) { (t.ports_of(&module.name)) }
                    }
                }
            }
        }
    };
    Page::new(Section::Servers, title, content)
}

pub(super) fn card(visit: &Visit, firewall: &v1::NodeFirewall, blocked: &[v1::BlockedPort]) -> Markup {
    let (t, node) = (Texts(visit.language), &firewall.node);
    // Several nodes may report the same port.
    let faults: BTreeSet<_> =
        blocked.iter().filter(|port| port.node == *node).map(|port| fault(t, port)).collect();
    let can_open = !firewall.manager.is_empty() && visit.may(Rpc::firewall_open);
    let content = html! {
        @if visit.query.get("opened") == Some(node) { (ui::notice(Tone::Up, t.opened(node))) }
        @for fault in &faults { (ui::notice(Tone::Failed, fault)) }
        @match (firewall.failed.as_str(), firewall.manager.as_str()) {
            ("", "") => p { (t.unmanaged()) }
            ("", manager) => p { (t.managed(manager)) }
            (failed, _) => p { (facts::say(t.0, failed, firewall.coded_failed.as_ref())) }
        }
        details open[!faults.is_empty() && !can_open] { summary { (t.commands(node)) } pre.command { (firewall.commands.join("\n")) } }
        @if can_open {
            form.buttons method="post" action=(url(&["firewall"], &[("module", &visit.query.value("module"))])) { button.button.first[!faults.is_empty()] name="node" value=(node) { (t.open(node)) } }
        }
    };
    ui::card(node, content)
}

fn fault(t: Texts, blocked: &v1::BlockedPort) -> String {
    let v1::BlockedPort { node, ip, port, .. } = blocked;
    let protocol = farm_view::protocol(blocked.protocol).to_uppercase();
    if blocked.node_responds {
        t.blocked(port, protocol, node, ip)
    } else {
        t.unanswered(port, protocol, node, ip)
    }
}
