//! The events of a farm, as `farmctl events` prints them.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use farm_lab::witness::BootTime;
use farm_lab::{Place, shell};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::farm::{Farm, LIMIT};

/// Where one of two histories begins or ends, buckets change hands without a step of a change.
const PARTINGS: [&str; 3] = ["served_alone", "taken_over", "rejoining"];
/// Events of one entry of the log are written down within that time.
const TOGETHER_MS: u64 = 500;

/// A line of `farmctl events --json`, as far as the tests look at it.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Event {
    /// Its id.
    pub id: String,
    /// Stable code.
    pub kind: String,
    /// What it is about.
    pub resource: String,
    /// The sentence.
    pub text: String,
    /// Id of the event that caused it.
    pub cause: String,
    /// Epoch after it.
    pub epoch: u64,
    /// When, by the clock of the node.
    pub time_unix_ms: u64,
}

impl Farm {
    /// What happened, as `node` tells it, oldest first.
    ///
    /// # Errors
    /// It does not answer, or a line is no event.
    pub fn events(&self, node: Place) -> Result<Vec<Event>> {
        json_lines(&self.farmctl(node, &["events", "--last", "2000", "--json"])?)
    }

    /// Waits until `node` has an event of `kind` that happened after `known` others.
    ///
    /// # Errors
    /// It never has.
    pub fn await_event(&self, node: Place, kind: &str, known: usize) -> Result<Event> {
        let found = || Ok(self.events(node)?.into_iter().skip(known).find(|e| e.kind == kind));
        shell::await_value(&format!("{node} reports {kind}"), LIMIT, found)
    }

    /// Checks the events of `node` after the first `known`.
    ///
    /// # Errors
    /// One of them is of these `kinds`, or the node does not answer.
    pub fn ensure_no_event(&self, node: Place, kinds: &[&str], known: usize) -> Result<()> {
        let events = self.events(node)?.split_off(known);
        let found = events.iter().any(|event| kinds.contains(&event.kind.as_str()));
        ensure!(!found, "{node} reports one of {kinds:?}: {events:?}");
        Ok(())
    }

    /// When each step of a change of owners was first recorded, by `node` or any other node that responds. A node
    /// outside the committing majority may record it only after the new owner has acted on it.
    ///
    /// # Errors
    /// `node` does not answer.
    pub fn epochs(&self, node: Place) -> Result<Vec<BootTime>> {
        // In this order: an epoch must not seem later than it was.
        let now = BootTime::now();
        let real = SystemTime::now().duration_since(UNIX_EPOCH)?;
        let mut events = self.events(node)?;
        // The dead do not answer.
        self.others(node)
            .into_iter()
            .filter_map(|other| self.events(other).ok())
            .for_each(|e| events.extend(e));
        let mut first: BTreeMap<(u64, &str), u64> = BTreeMap::new();
        for event in
            events.iter().filter(|e| e.kind.starts_with("buckets_") || PARTINGS.contains(&e.kind.as_str()))
        {
            let at = first.entry((event.epoch, &event.text)).or_insert(event.time_unix_ms);
            *at = event.time_unix_ms.min(*at);
        }
        // Events of one step come together. Where two histories parted, each has a step of that number.
        let mut steps: Vec<(u64, u64)> = first.into_iter().map(|((epoch, _), at)| (epoch, at)).collect();
        steps.sort_unstable();
        steps.dedup_by(|next, step| next.0 == step.0 && next.1 - step.1 < TOGETHER_MS);
        Ok(steps.iter().map(|(_, at)| now - real.saturating_sub(Duration::from_millis(*at))).collect())
    }
}

/// Lines of JSON.
///
/// # Errors
/// One of them is no `T`.
pub fn json_lines<T: DeserializeOwned>(text: &str) -> Result<Vec<T>> {
    text.lines().map(|line| serde_json::from_str(line).with_context(|| line.to_owned())).collect()
}
