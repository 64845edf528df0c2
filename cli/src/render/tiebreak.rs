//! The tie-break, which decides which of two voters continues when they lose contact.

use std::time::Duration;

use farm_proto::v1;

use crate::view;

/// The settings and the result of the last self-test. `contest`: the state of the answering node; may be empty.
#[must_use]
pub fn tie_break(set: Option<&v1::TieBreak>, contest: &str) -> String {
    let Some(set) = set else {
        return "No tie-break is set. If two voters lose contact, neither has a quorum, and both stop serving.\n  next: farmctl cluster tie-break --help\n".into();
    };
    let routers: Vec<String> =
        set.routers.iter().map(|r| format!("{} ({})", r.ip, view::mac(&r.mac))).collect();
    let mut text =
        format!("tie-break {}\n  routers   {}\n", view::tie_break_kind(set.kind), routers.join(", "));
    if !set.address.is_empty() {
        let last = rehearsed(set.rehearsed.as_ref());
        text += &format!("  address   {}\n  self-test {last}\n", set.address);
    }
    if set.start_alone_ms > 0 {
        let hold = humantime::format_duration(Duration::from_millis(set.start_alone_ms));
        text += &format!(
            "  alone     a server that starts alone serves after a router has answered only this server for {hold}\n"
        );
    }
    if !contest.is_empty() {
        text += &format!("  this node {contest}\n");
    }
    text
}

fn rehearsed(last: Option<&v1::Rehearsal>) -> String {
    match last {
        None => "not run yet: it needs all voting servers. Until then the tie-break is disabled".into(),
        Some(r) if r.again => {
            let last = rehearsed(Some(&v1::Rehearsal { again: false, ..r.clone() }));
            format!("{last}; it runs again as soon as all voting servers respond")
        }
        Some(r) if r.failure.is_empty() => {
            let without: String = r.unfit.iter().map(|u| format!("; not used: {}", u.why)).collect();
            format!("{}: passed{without}", super::words::time(r.at_ms))
        }
        Some(r) => {
            format!("{}: failed, the tie-break is disabled: {}", super::words::time(r.at_ms), r.failure)
        }
    }
}

/// `farmctl cluster tie-break suggest`.
#[must_use]
pub fn suggestion(suggestion: &v1::TieBreakSuggestion) -> String {
    let set = "farmctl cluster tie-break exclusive --address";
    match (&*suggestion.router, &*suggestion.address) {
        ("", _) => format!(
            "this node has no gateway in a subnet of all servers; choose a router:\n  {set} IP ROUTER\n"
        ),
        (router, "") => format!("no unused address was found; choose one:\n  {set} IP {router}\n"),
        (router, address) => format!(
            "no host answers for {address}; keep it out of DHCP, then run:\n  {set} {address} {router}\n"
        ),
    }
}
