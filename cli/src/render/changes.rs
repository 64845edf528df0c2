//! `watch --plain`: one line per change.

use std::collections::BTreeMap;

use farm_proto::v1;

use super::words::Names;
use super::{module::place, status::shares};
use crate::view::State;
use crate::view::mirror::MirrorView;
use crate::view::traffic::Measure;

/// The differences between `last` and `next`, one line each; without `last`, everything.
#[must_use]
pub fn changes(last: Option<&v1::StatusResponse>, next: &v1::StatusResponse) -> Vec<String> {
    let before = last.map(facts).unwrap_or_default();
    let after = facts(next);
    let prefix = format!("epoch {}", next.epoch);
    let changed = after.iter().filter(|(key, value)| before.get(*key) != Some(*value));
    let came = changed.map(|(key, value)| match before.get(key) {
        Some(old) => format!("{prefix}  {key}: {value} (was {old})"),
        None => format!("{prefix}  {key}: {value}"),
    });
    let gone = before.keys().filter(|key| !after.contains_key(*key));
    came.chain(gone.map(|key| format!("{prefix}  {key}: gone"))).collect()
}

/// One line for each module on each server that reports its traffic.
#[must_use]
pub fn rates(status: &v1::StatusResponse) -> Vec<String> {
    let names = Names::of(status);
    let line = |recent: &v1::RecentTraffic| {
        let traffic = recent.traffic.as_ref()?;
        let values: Vec<_> = Measure::ALL
            .into_iter()
            .zip(["new", "open", "received", "written", "free"])
            .filter_map(|(measure, label)| Some(format!("{label} {}", measure.text(measure.of(traffic)?))))
            .collect();
        let place = format!("{} on {}", recent.module, names.name(recent.node));
        (!values.is_empty())
            .then(|| format!("epoch {}  traffic {place}: {}", status.epoch, values.join(", ")))
    };
    status.modules.iter().flat_map(|module| &module.traffic).filter_map(line).collect()
}

/// The facts that are reported when they change. Times and indexes are not among them.
fn facts(status: &v1::StatusResponse) -> BTreeMap<String, String> {
    let names = Names::of(status);
    let leader = if status.leader == 0 { "none".into() } else { names.name(status.leader) };
    let mut facts = BTreeMap::from([
        ("leader".to_owned(), leader),
        ("profile".to_owned(), crate::view::profile(status.profile)),
    ]);
    for (entry, node) in status.nodes.iter().filter_map(|n| Some((n, n.node.as_ref()?))) {
        facts.insert(format!("node {}", node.name), State::of(entry, status.epoch).label().into());
    }
    for (entry, module) in status.modules.iter().filter_map(|m| Some((m, m.module.as_ref()?))) {
        facts.insert(format!("module {}", module.name), shares(entry, &names));
    }
    for mirror in MirrorView::all(status) {
        let states =
            mirror.servers.map(|server| format!("{} {}", server.name, server.life.map_or("?", place)));
        facts.insert(format!("mirror {}", mirror.name), states.join(", "));
    }
    for c in &status.conditions {
        facts
            .insert(format!("condition {} {}", c.resource, c.code), format!("{}; next: {}", c.cause, c.next));
    }
    facts
}
