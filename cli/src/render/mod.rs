//! Output for people: plain aligned text. Colours only repeat what the text says. Everything that is not green
//! comes with a next step.

mod access;
mod changes;
mod counters;
mod draft;
mod explain;
mod firewall;
pub mod live;
mod losses;
mod membership;
pub mod mirror;
mod module;
mod preview;
mod reach;
mod screen;
mod standby;
mod state;
mod status;
mod table;
mod tiebreak;
mod words;

use farm_proto::v1;

pub use access::{access, console, password_link, setup_link, token_created, tokens, user_role, users};
pub use changes::{changes, rates};
pub use counters::counters;
pub use draft::{history, imported, probed};
pub use explain::explain;
pub use firewall::{firewall_opened, firewalls};
pub use losses::losses;
pub use membership::{init, join, secured, shut_out};
pub use module::{applied, controlled, life, module, module_list, turn};
pub use preview::consequences;
pub use reach::{reached, servers};
pub use screen::screen;
pub use status::{node_list, recommendations, status};
pub use tiebreak::{suggestion, tie_break};
use words::{NO_SERVICE, time};
pub use words::{Names, in_vlan, service};

use crate::view;

/// Clock differences below this many ms are not shown.
const CLOCK_OFF: u64 = 1_000;

/// The services as a table.
#[must_use]
pub fn services(status: &v1::StatusResponse, list: &view::Services) -> String {
    if !status.member {
        return status::alone(status, false);
    }
    if list.services.is_empty() {
        return NO_SERVICE.into();
    }
    let mut table = table::Table::new(&["MODULE", "SERVICE", "CRITERION", "MODE"]);
    for row in &list.services {
        let (at, criterion) = (service(&row.service), view::criterion(row.service.criterion));
        table.row([&row.module, &at, &criterion, &row.mode].map(|t| table::Text::plain(t)));
    }
    table.draw(false)
}

/// One event on one line.
#[must_use]
pub fn event(event: &v1::Event, names: &Names) -> String {
    let time = time(event.time_unix_ms);
    let cause = if event.cause.is_empty() { String::new() } else { format!(" <- {}", event.cause) };
    let (who, v1::Event { id, kind, text, .. }) = (who(event, names), event);
    format!("{time} {who} {kind}: {text} [{id}{cause}]")
}

/// One event in the log of a module.
#[must_use]
pub fn happened(event: &v1::Event, names: &Names) -> String {
    format!("{} {} {}", time(event.time_unix_ms), who(event, names), event.text)
}

/// The name of the node, and the error of its clock if it is large.
fn who(event: &v1::Event, names: &Names) -> String {
    let (name, ahead) = (names.name(event.node), event.clock_ahead_ms);
    if ahead.unsigned_abs() <= CLOCK_OFF {
        return name;
    }
    let (sign, ms) = (if ahead < 0 { '-' } else { '+' }, ahead.unsigned_abs());
    format!("{name} (clock {sign}{}.{} s)", ms / 1000, ms % 1000 / 100)
}

/// An incident.
#[must_use]
pub fn why(request: &v1::WhyRequest, answer: &v1::WhyResponse) -> String {
    let silent = match answer.silent.as_slice() {
        [] => String::new(),
        nodes => format!("(incomplete: no answer from {})\n", nodes.join(", ")),
    };
    let about = &request.about;
    if answer.unknown {
        return format!(
            "no node, module or address is called {about:?}, no event mentions it, and it is not a time (20m, 2026-01-31T06:00:00Z)\n\
             {silent}  next: farmctl status\n"
        );
    }
    if answer.lines.is_empty() {
        let of = match (about.as_str(), request.at_ms) {
            ("", 0) => String::new(),
            ("", at) => format!(" before {}", time(at)),
            (about, _) => format!(" for {about}"),
        };
        return format!("no incident is recorded{of}\n{silent}");
    }
    format!("{}\n{silent}", answer.lines.join("\n"))
}

/// The problems that `doctor` found, each with its fix below it, and the totals.
#[must_use]
pub fn doctor(answer: &v1::DoctorResponse) -> String {
    let level = |finding: &v1::DoctorFinding| view::doctor_level(finding.level);
    let of = |wanted: &str| answer.findings.iter().filter(|finding| level(finding) == wanted).count();
    let many = |count: usize, what: &str| format!("{count} {what}{}", if count == 1 { "" } else { "s" });
    let mut text = String::new();
    for finding in answer.findings.iter().filter(|finding| level(finding) != "ok") {
        let v1::DoctorFinding { check, node, resource, fact, remedy, .. } = finding;
        let node = if node.is_empty() { String::new() } else { format!("{node} ") };
        text += &format!("{:<7} {node}{check} {resource}: {fact}\n        {remedy}\n", level(finding));
    }
    let (faults, warnings) = (many(of("fault"), "fault"), many(of("warning"), "warning"));
    let ok = if of("ok") == 1 { "is ok" } else { "are ok" };
    text + &format!("{faults}, {warnings}; {} {ok}\n", many(of("ok"), "check"))
}
