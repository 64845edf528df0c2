//! The result of an apply, on the page of the module.

use farm_proto::{Rpc, v1};
use farm_view::mirror::runs_application;
use maud::{Markup, html};

use super::texts::Texts;
use crate::console::{Visit, url};
use crate::pages::module::{Instance, control_url};
use crate::ui::{self, Tone};

/// Follows the epoch in `?applied=` to each server.
pub(crate) fn applied(visit: &Visit, module: &v1::Module, status: &v1::ModuleStatus) -> Markup {
    let (t, name) = (Texts(visit.language), &module.name);
    let is_unstarted =
        Instance::all(visit, module, status).iter().any(|one| one.life.is_none_or(|life| life.never_started));
    html! {
        @if let Ok(epoch) = visit.query.value("applied").parse() { (progress(visit, epoch, module, status)) }
        @if visit.query.has("unstarted") && is_unstarted { (ui::notice(Tone::Wait, t.unstarted())) }
        @if visit.query.has("firewall") && visit.may(Rpc::firewall_open) {
            (ui::notice(Tone::Wait, html! {
                (t.firewall_active(name)) " "
                a href=(url(&["firewall"], &[("module", name)])) { (t.open_firewall()) }
            }))
        }
    }
}

fn progress(visit: &Visit, epoch: u64, module: &v1::Module, status: &v1::ModuleStatus) -> Markup {
    let t = Texts(visit.language);
    let servers = |done: bool| {
        t.0.list(
            visit.servers().filter(|(_, node)| (node.applied >= epoch) == done).map(|(node, _)| &node.name),
        )
    };
    let (done, pending) = (servers(true), servers(false));
    let latest = module
        .definition
        .iter()
        .flat_map(|definition| &definition.revisions)
        .next_back()
        .map_or(0, |latest| latest.number);
    let outdated = status.lives.iter().filter(|life| runs_application(life) && life.revision < latest);
    let outdated: Vec<_> =
        outdated.filter(|_| visit.query.has("restart")).map(|life| visit.node_name(life.node)).collect();
    let content = html! {
        p {
            @if !done.is_empty() { (t.in_place(&done)) " " }
            @if !pending.is_empty() { (t.pending(&pending)) }
        }
        @if let Some(first) = outdated.first() {
            p {
                (t.needs_restart(t.0.list(&outdated))) " "
                a href=(control_url(&module.name, Some(first))) { (t.prepare_restart(first)) }
            }
        }
    };
    ui::notice(if pending.is_empty() { Tone::Up } else { Tone::Wait }, content)
}
