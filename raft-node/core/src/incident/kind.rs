//! The role of each kind of event in an incident.

/// How a thing that happened stands to an incident.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) enum Part {
    /// Something broke: it begins one. Of two that come together the one with the smaller number is the cause.
    Fault(u8),
    /// An operator's request. It starts an incident if nothing has failed.
    Asked,
    /// A change of settings. It is shown if a failure follows soon.
    Changed,
    /// It follows.
    Follows,
    /// It is the end of something.
    Ends,
    /// It says nothing about incidents.
    Nothing,
}

pub(super) fn part(kind: &str) -> Part {
    match kind {
        "drill_began" => Part::Fault(0),
        "process_down" | "check_down" | "script_failed" | "script_error" | "keeper_failed"
        | "module_unusable" | "filter_lost" | "no_filter" | "vip_duplicate" | "link_changed"
        | "quorum_lost" | "restart_failed" | "peers_at_odds" | "rejoining" => Part::Fault(1),
        "lease_lost" | "contest_lost" => Part::Fault(2),
        "node_silent" => Part::Fault(3),
        "node_idle" | "node_unreached" => Part::Fault(4),
        "service_stopped" => Part::Fault(5),
        "node_away" | "node_leaving" | "maintenance_on" | "restart_begun" | "module_closing"
        | "weight_set" | "service_removed" | "module_removed" => Part::Asked,
        "module_applied" | "profile_set" | "tie_break_set" => Part::Changed,
        "module_closed"
        | "module_state"
        | "buckets_moved"
        | "buckets_activated"
        | "electors_changed"
        | "contest_won"
        | "served_alone"
        | "taken_over"
        | "filter_not_restored"
        | "mirror_handover"
        | "mirror_handover_cancelled"
        | "mirror_primary"
        | "mirror_failover"
        | "mirror_forced"
        | "mirror_alone"
        | "mirror_doubt" => Part::Follows,
        "module_opened" | "node_heard" | "node_leased" | "node_back" | "maintenance_off"
        | "restart_ended" | "drill_over" | "check_up" | "filter_restored" | "filter_attached"
        | "address_restored" | "node_reached" | "lease_regained" | "service_resumed" | "mirror_fresh" => {
            Part::Ends
        }
        _ => Part::Nothing,
    }
}

/// How much a kind of event matters, as syslog counts: 4 is a warning, 5 worth a note, 6 information.
#[must_use]
pub fn priority(kind: &str) -> u8 {
    match part(kind) {
        Part::Fault(_) => 4,
        Part::Asked | Part::Ends => 5,
        Part::Changed | Part::Follows | Part::Nothing => 6,
    }
}

/// The kinds of events that end this one. None: it is over when nothing more is said of it.
pub(super) fn ends(kind: &str) -> &'static [&'static str] {
    match kind {
        "process_down" | "script_failed" | "script_error" | "keeper_failed" | "module_unusable"
        | "module_closing" => &["module_opened"],
        "check_down" => &["check_up", "module_opened"],
        "drill_began" => &["drill_over", "module_opened"],
        "filter_lost" => &["filter_restored"],
        "no_filter" => &["filter_attached"],
        "quorum_lost" | "lease_lost" | "contest_lost" => &["lease_regained"],
        "node_silent" => &["node_heard", "node_back"],
        "node_idle" => &["node_leased"],
        "node_unreached" => &["node_reached", "node_back"],
        "service_stopped" => &["service_resumed"],
        "node_away" => &["node_back"],
        "maintenance_on" => &["maintenance_off"],
        "restart_begun" => &["restart_ended"],
        _ => &[],
    }
}

/// Whether the start of an application failed: that is why it does not run, whatever stopped it before.
pub(super) fn is_start(kind: &str) -> bool {
    matches!(kind, "script_failed" | "keeper_failed" | "module_unusable")
}

/// Whether connections that were open there are lost.
pub(super) fn cuts(kind: &str) -> bool {
    matches!(
        kind,
        "drill_began"
            | "node_silent"
            | "node_unreached"
            | "process_down"
            | "check_down"
            | "script_failed"
            | "filter_lost"
    )
}
