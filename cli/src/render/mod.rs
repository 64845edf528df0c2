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
mod state;
mod status;
mod table;
mod tiebreak;

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use farm_proto::v1;

pub use access::{access, console, password_link, setup_link, token_created, tokens, user_role, users};
pub use changes::changes;
pub use counters::counters;
pub use draft::{history, imported, probed};
pub use explain::explain;
pub use firewall::{firewall_opened, firewalls};
pub use losses::losses;
pub use membership::{init, join, secured, shut_out};
pub use module::{applied, controlled, life, module, module_list};
pub use preview::consequences;
pub use reach::{reached, servers};
pub use screen::screen;
pub use status::{node_list, recommendations, status};
pub use tiebreak::{suggestion, tie_break};

use crate::view::{self, BUCKETS};

/// Clock differences below this many ms are not shown.
const CLOCK_OFF: u64 = 1_000;

/// Names of the nodes by id.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Names(BTreeMap<u64, String>);

impl Names {
    /// The names in a status.
    #[must_use]
    pub fn of(status: &v1::StatusResponse) -> Self {
        let nodes = status.nodes.iter().filter_map(|n| n.node.as_ref());
        Self(nodes.map(|n| (n.id, n.name.clone())).collect())
    }

    /// The name of a node; id 0 is no node.
    #[must_use]
    pub fn name(&self, id: u64) -> String {
        match (id, self.0.get(&id)) {
            (0, _) => "none".into(),
            (_, Some(name)) => name.clone(),
            (_, None) => format!("node {id}"),
        }
    }
}

/// A service as text: `10.0.0.100:80/tcp`, `10.0.0.100:80/tcp vlan 30`.
#[must_use]
pub fn service(service: &v1::Service) -> String {
    let v1::Service { vip, port, protocol, vlan, .. } = service;
    let protocol = view::protocol(*protocol);
    let ip = if vip.contains(':') { format!("[{vip}]") } else { vip.clone() };
    format!("{ip}:{port}/{protocol}{}", in_vlan(vlan))
}

/// ` vlan 30`; nothing without one.
#[must_use]
pub fn in_vlan(vlan: &str) -> String {
    if vlan.is_empty() { String::new() } else { format!(" vlan {vlan}") }
}

/// The services as a table.
#[must_use]
pub fn services(status: &v1::StatusResponse, list: &view::Services) -> String {
    if !status.member {
        return NO_CLUSTER.into();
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

/// The next steps of a daemon without a cluster.
const NO_CLUSTER: &str = "\
This node belongs to no cluster yet. On the first node, create one:
  next: farmctl cluster init
To join one, run this on one of its servers, and paste the result here:
  next: farmctl node invite
";

/// The text if there is no service.
const NO_SERVICE: &str = "There are no services yet.\n  next: farmctl service add --help\n";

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

/// A time, from Unix time in ms.
fn time(unix_ms: u64) -> String {
    let at = UNIX_EPOCH.checked_add(Duration::from_millis(unix_ms)).unwrap_or(UNIX_EPOCH);
    humantime::format_rfc3339_millis(at).to_string()
}

/// A duration, rounded.
fn span(ms: u64) -> String {
    let rounded = if ms < 10_000 { ms } else { ms / 1000 * 1000 };
    humantime::format_duration(Duration::from_millis(rounded)).to_string()
}

/// A share in percent.
fn percent(buckets: u32) -> String {
    format!("{:.1}%", f64::from(buckets) * 100.0 / f64::from(BUCKETS))
}
