//! Checks the ports between a node that was invited here and the other nodes, as soon as it has joined.
//!
//! A check takes seconds if a port is blocked, so it runs beside the updates of the page. It is repeated only while a page is
//! open and a port is blocked.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use farm_proto::v1;
use maud::{Markup, html};

use super::firewall;
use crate::client::{Client, rpc};
use crate::console::Visit;
use crate::language::texts;
use crate::ui::{self, Tone};

texts! {
    checking(node) = "Checking the ports to and from {node}…", "Vérification des ports vers et depuis {node}…";
    open(node) = "No firewall blocks the ports to or from {node}.", "Aucun pare-feu ne bloque les ports vers ou depuis {node}.";
}

/// Pause between two checks, which run programs on every node.
const REPEAT_AFTER: Duration = Duration::from_secs(5);
/// How long after an invitation the checks end: twice as long as it is valid.
const GIVE_UP_AFTER: Duration = Duration::from_mins(30);

/// The check for the latest invitation.
#[derive(Default)]
pub(crate) struct JoinCheck(Mutex<Option<Expected>>);

struct Expected {
    invited: Instant,
    /// The highest id before the invitation.
    after: u64,
    /// When the next check begins; `None` while one runs.
    due: Option<Instant>,
    /// Only the blocked ports that concern the new node.
    found: Option<v1::FirewallCheckResponse>,
}

impl JoinCheck {
    pub(super) fn expect_node(&self, visit: &Visit) {
        let after = visit.nodes().map(|(node, _)| node.id).max().unwrap_or_default();
        *self.lock() =
            Some(Expected { invited: Instant::now(), after, due: Some(Instant::now()), found: None });
    }

    fn lock(&self) -> MutexGuard<'_, Option<Expected>> {
        // Every change is atomic, so a panic cannot leave it inconsistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The latest result, if `node` is the expected one. Starts a check if one is due.
pub(super) fn show(client: &Client, visit: &Visit, node: &v1::Node) -> Markup {
    let (t, mut latest) = (Texts(visit.language), client.site.join_check.lock());
    let next_id = |after| visit.nodes().map(|(node, _)| node.id).filter(|id| *id > after).min();
    latest.take_if(|expected| expected.invited.elapsed() > GIVE_UP_AFTER);
    let Some(expected) = latest.as_mut().filter(|expected| next_id(expected.after) == Some(node.id)) else {
        return Markup::default();
    };
    if expected.found.as_ref().is_some_and(|found| found.blocked.is_empty()) {
        return html! { p.marked { (ui::icon(Tone::Up)) (t.open(&node.name)) } };
    }
    if expected.due.take_if(|at| *at <= Instant::now()).is_some() {
        tokio::spawn(check(client.clone(), node.name.clone(), expected.invited));
    }
    html! {
        @if let Some(found) = &expected.found {
            @for one in found.nodes.iter().filter(|one| found.blocked.iter().any(|port| port.node == one.node)) {
                (firewall::card(visit, one, &found.blocked))
            }
        } @else {
            p.marked { (ui::icon(Tone::Wait)) (t.checking(&node.name)) }
        }
    }
}

async fn check(client: Client, node: String, invited: Instant) {
    let mut found = rpc!(client, firewall_check, v1::FirewallCheckRequest::default()).unwrap_or_default();
    // Another node that is down says nothing about the new one.
    found.blocked.retain(|port| port.node == node || (port.from == node && port.node_responds));
    // The new node tests the ports of the others, and they test its ports.
    let reports = || found.nodes.iter().filter(|one| one.failed.is_empty());
    let is_complete = reports().any(|one| one.node == node) && reports().any(|one| one.node != node);
    if let Some(expected) =
        client.site.join_check.lock().as_mut().filter(|expected| expected.invited == invited)
    {
        expected.due = Some(Instant::now() + REPEAT_AFTER);
        expected.found = (is_complete || !found.blocked.is_empty()).then_some(found);
    }
}
