//! The result of an apply, on the page of the module.

use farm_proto::{Rpc, v1};

use maud::{Markup, html};

use super::texts::Texts;
use crate::console::{Visit, url};
use crate::pages::module::Instance;
use crate::ui::{self, Tone};

/// Follows the epoch in `?applied=` to each server.
pub(crate) fn applied(visit: &Visit, module: &v1::Module, status: &v1::ModuleStatus) -> Markup {
    let (t, name) = (Texts(visit.language), &module.name);
    let is_unstarted =
        Instance::all(visit, module, status).iter().any(|one| one.life.is_none_or(|life| life.never_started));
    html! {
        @if let Ok(epoch) = visit.query.value("applied").parse() { (progress(visit, epoch, status)) }
        @if visit.query.has("unstarted") && is_unstarted { (ui::notice(Tone::Wait, t.unstarted())) }
        @if visit.query.has("firewall") && visit.may(Rpc::firewall_open) {
            (ui::notice(Tone::Wait, html! {
                (t.firewall_active(name)) " "
                a href=(url(&["firewall"], &[("module", name)])) { (t.open_firewall()) }
            }))
        }
    }
}

fn progress(visit: &Visit, epoch: u64, status: &v1::ModuleStatus) -> Markup {
    let t = Texts(visit.language);
    let servers = |done: bool| {
        t.0.list(
            visit.servers().filter(|(_, node)| (node.applied >= epoch) == done).map(|(node, _)| &node.name),
        )
    };
    let (done, pending) = (servers(true), servers(false));
    let failed =
        t.0.list(status.lives.iter().filter(|life| life.failed).map(|life| visit.node_name(life.node)));
    let is_unfinished = status
        .lives
        .iter()
        .any(|life| life.restart_pending || (life.wanted && life.status() != v1::LifeStatus::Ready));
    let tone = match (failed.is_empty(), pending.is_empty() && !is_unfinished) {
        (false, _) => Tone::Failed,
        (true, false) => Tone::Wait,
        (true, true) => Tone::Up,
    };
    let content = html! {
        p { @if !done.is_empty() { (t.in_place(&done)) " " } @if !pending.is_empty() { (t.pending(&pending)) } }
        @if !failed.is_empty() { p { (t.has_failed(&failed)) } }
    };
    ui::notice(tone, content)
}
