//! Standby modules and priorities.

use farm_proto::v1;

use super::words::{Names, span};

/// The state in a few words, while a server is active.
pub(super) fn summary(standby: &v1::StandbyStatus) -> String {
    match standby.ready.len() {
        0 => format!("on {}, no standby", standby.active),
        ready => format!("on {}, {ready} standby", standby.active),
    }
}

/// The line of `module list`.
pub(super) fn servers(standby: &v1::StandbyStatus) -> String {
    let or_none = |names: String| if names.is_empty() { "none".into() } else { names };
    let next = if standby.next.is_empty() { String::new() } else { format!("; moving to {}", standby.next) };
    format!(
        "  active: {}; standby: {}{next}\n",
        or_none(standby.active.clone()),
        or_none(standby.ready.join(", "))
    )
}

/// The lines of `module show`.
pub(super) fn details(status: &v1::ModuleStatus, names: &Names) -> String {
    let priorities = status.module.iter().flat_map(|module| &module.priorities);
    let priorities: Vec<String> =
        priorities.map(|p| format!("{} {}", names.name(p.node), p.priority)).collect();
    let mut lines = Vec::new();
    if !priorities.is_empty() {
        lines.push(format!("priorities: {}; any other server 100", priorities.join(", ")));
    }
    if let Some(standby) = &status.standby {
        lines.push(match (standby.failback, standby.requested.as_str()) {
            (false, _) => "failback: off".into(),
            (true, "") => "failback: on".into(),
            (true, requested) => {
                format!("failback: not while {requested} can serve, because an operator chose it")
            }
        });
        lines.extend(
            standby
                .stop_after_ms
                .map(|ms| format!("the application is stopped after {} without a lease", span(ms))),
        );
    }
    lines.iter().map(|line| format!("  {line}\n")).collect()
}
