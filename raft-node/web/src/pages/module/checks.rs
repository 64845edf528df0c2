//! The health checks of a module on one server. The console disables them only for a limited time.

use farm_proto::Rpc;
use farm_proto::v1::{self, ResourceState};
use farm_telemetry::journal::now_ms;
use maud::{Markup, html};

use super::texts::Texts;
use crate::console::{Form, Visit};
use crate::facts;
use crate::ui::{self, Field, Tone};

/// The choices for how long a check is disabled. The first is the default.
const MINUTES: [u64; 4] = [15, 2 * 60, 8 * 60, 24 * 60];

/// The Unix time at which the check is enabled again.
pub(super) fn until_ms(form: &Form) -> u64 {
    let minutes = form.value("minutes").parse().ok().filter(|minutes| MINUTES.contains(minutes));
    now_ms() + minutes.unwrap_or(MINUTES[0]) * 60_000
}

pub(super) fn card(visit: &Visit, life: &v1::ModuleLife) -> Markup {
    let (t, may) = (Texts(visit.language), visit.may(Rpc::module_control));
    let durations = MINUTES.map(|minutes| (minutes.to_string(), t.0.duration(minutes * 60_000)));
    html! {
        @if !life.resources.is_empty() {
            form #checks .card method="post" {
                h2 { (t.checks()) }
                table.list { tbody { @for check in &life.resources { (row(t, check, may)) } } }
                @if may { div.foot { (Field::new(&visit.form, "minutes", t.disable_for()).hint(t.disable_hint()).select(durations)) } }
            }
        }
    }
}

fn row(t: Texts, check: &v1::Resource, may_switch: bool) -> Markup {
    let (tone, word) = match check.state() {
        _ if check.off => (Tone::Wait, t.disabled()),
        ResourceState::Up => (Tone::Up, t.passing()),
        ResourceState::Down => (Tone::Failed, t.failing()),
        ResourceState::Unknown => (Tone::Wait, t.no_result()),
        ResourceState::Init | ResourceState::Unspecified => (Tone::Stop, t.no_result()),
    };
    let (verb, name) = if check.off { ("enable", t.enable()) } else { ("disable", t.disable()) };
    html! {
        tr data-key=(check.name) {
            th scope="row" { (check.name) }
            td {
                (ui::badge(tone, word))
                @if check.off && check.off_until_ms > 0 { p.small.soft { (t.until()) " " (ui::time(check.off_until_ms)) } }
                @if !check.detail.is_empty() { p.small.soft { (facts::say(t.0, &check.detail, check.coded_detail.as_ref())) } }
            }
            @if may_switch {
                td.end { button.button name="do" value={ (verb) " " (check.name) } aria-label={ (name) " " (check.name) } { (name) } }
            }
        }
    }
}
