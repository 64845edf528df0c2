//! The active server of a standby module, and the buttons that change it.

use farm_proto::{Rpc, v1};
use maud::{Markup, html};

use super::texts::Texts;
use crate::client::{Client, rpc};
use crate::console::{Answer, Visit, redirect, url};
use crate::ui::{self, Tone};

pub(super) async fn activate(client: Client, visit: Visit) -> Answer {
    let (module, node) = (visit.path.value("module"), visit.form.value("node"));
    let next = url(&["modules", &module], &[]);
    rpc!(client, module_prim, v1::ModulePrimRequest { module, node, dry_run: false })?;
    Ok(redirect(&next))
}

/// Empty for other kinds of modules.
pub(super) fn section(visit: &Visit, module: &v1::Module, status: &v1::ModuleStatus) -> Markup {
    let Some(standby) = &status.standby else { return Markup::default() };
    let t = Texts(visit.language);
    html! {
        section #standby .card.pad.stack {
            h2 { (t.active_server()) }
            p {
                @if standby.active.is_empty() { (t.none_active()) } @else { (t.is_active(&standby.active)) }
                " " @if standby.failback && standby.requested.is_empty() { (t.fails_back()) } @else { (t.stays()) }
            }
            @if !standby.next.is_empty() {
                p.marked { (ui::icon(Tone::Wait)) (t.takes_over(&standby.next)) }
            } @else if standby.ready.is_empty() {
                p.marked { (ui::icon(Tone::Wait)) (t.none_ready()) }
            } @else if visit.may(Rpc::module_prim) {
                p.soft { @if standby.stop_after_ms.is_some() { (t.move_cuts()) } @else { (t.move_drains()) } }
                form.buttons method="post" action=(url(&["modules", &module.name, "active"], &[])) {
                    @for node in &standby.ready { button.button name="node" value=(node) { (t.make_active(node)) } }
                }
            }
        }
    }
}

/// The priorities of a standby or farm module, if it has any.
pub(super) fn priorities(visit: &Visit, module: &v1::Module) -> Markup {
    let named = module.priorities.iter().map(|p| format!("{} {}", visit.node_name(p.node), p.priority));
    let named = named.collect::<Vec<_>>().join(", ");
    html! { @if !named.is_empty() { p.foot.small { (Texts(visit.language).priorities(&named)) } } }
}
