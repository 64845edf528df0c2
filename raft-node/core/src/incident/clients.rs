//! The impact on clients, derived from the times at which no node accepted them. If the events do not show it, the text
//! says so instead of claiming that there was none.

use std::collections::BTreeSet;

use super::thread::{Thread, matter, place};
use super::{Told, elapsed};
use crate::code::{EventCode, Part};
use crate::time::UnixTime;

pub(super) fn felt(thread: &Thread<'_>, silent: &[String], now: UnixTime) -> String {
    let felt =
        outage(thread, silent, now).or_else(|| closed(thread, silent, now)).or_else(|| taken_over(thread));
    felt.unwrap_or_else(|| "no interruption is recorded".into())
}

/// No node served a module.
fn outage(thread: &Thread<'_>, silent: &[String], now: UnixTime) -> Option<String> {
    let of =
        |kind: EventCode| thread.events.iter().filter(|t| t.kind == kind).copied().collect::<Vec<&Told>>();
    let (stopped, resumed) = (of(EventCode::ServiceStopped), of(EventCode::ServiceResumed));
    // One that had lost its lease cannot see that others have taken over.
    let stopped: Vec<&Told> =
        stopped.into_iter().filter(|t| t.cause.is_empty() || !is_taken(thread, &t.node)).collect();
    let first = stopped.iter().map(|t| t.at).min()?;
    let names: BTreeSet<&str> = stopped.iter().flat_map(|t| matter(t)).collect();
    let names = listed(&names.into_iter().collect::<Vec<_>>());
    let ended = |t: &&Told| resumed.iter().any(|r| r.at >= t.at && r.resource == t.resource);
    let last = resumed.iter().map(|t| t.at).max().filter(|_| stopped.iter().all(ended));
    let by = if silent.is_empty() { "" } else { ", by any node that responds" };
    Some(match last {
        Some(last) => format!("{names} not served for {}", elapsed(last.0.saturating_sub(first.0))),
        None => {
            let since = elapsed(now.0.saturating_sub(first.0));
            format!("{names} not served since {first}, for {since}{by}")
        }
    })
}

/// A node without a lease accepted no clients, and no other node took them over.
fn closed(thread: &Thread<'_>, silent: &[String], now: UnixTime) -> Option<String> {
    let lost = |t: &&&Told| t.is(&[EventCode::QuorumLost, EventCode::LeaseLost]);
    let lost = thread.events.iter().find(lost)?;
    let node = place(lost);
    if is_taken(thread, node) {
        return None;
    }
    let regained = |t: &&&Told| t.kind == EventCode::LeaseRegained && place(t) == node && t.at >= lost.at;
    Some(match thread.events.iter().find(regained) {
        Some(end) => {
            format!("{node} accepted no clients for {}", elapsed(end.at.0.saturating_sub(lost.at.0)))
        }
        None => {
            let unseen = if silent.is_empty() {
                String::new()
            } else {
                format!(
                    "; {} did not respond",
                    listed(&silent.iter().map(String::as_str).collect::<Vec<_>>())
                )
            };
            let since = elapsed(now.0.saturating_sub(lost.at.0));
            format!("{node} has accepted no clients since {}, for {since}{unseen}", lost.at)
        }
    })
}

fn is_taken(thread: &Thread<'_>, node: &str) -> bool {
    thread.events.iter().any(|t| t.kind == EventCode::BucketsMoved && matter(t).any(|loser| loser == node))
}

/// Other nodes took the clients of one.
fn taken_over(thread: &Thread<'_>) -> Option<String> {
    let find =
        |kind: EventCode, from: UnixTime| thread.events.iter().find(|t| t.kind == kind && t.at >= from);
    // The clocks of two nodes may differ a little.
    let moved = find(EventCode::BucketsMoved, UnixTime(0))?;
    let losers = listed(&matter(moved).collect::<Vec<_>>());
    if thread.root.row().part == Part::Asked {
        return Some(format!("those of {losers} moved to other nodes; no connection was cut"));
    }
    let Some(active) = find(EventCode::BucketsActivated, moved.at) else {
        return Some(format!("those of {losers} are not served yet"));
    };
    let waited = elapsed(active.at.0.saturating_sub(thread.root.at.0.min(moved.at.0)));
    let left = if thread.root.row().cuts { "; connections that were open there were cut" } else { "" };
    Some(format!("new connections to {losers} waited up to {waited}{left}"))
}

/// `a, b and c`.
pub(super) fn listed(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [only] => (*only).to_owned(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}
