//! The result of the demo: a row per step, as a table or as JSON.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Serialize;

use super::measure::{Measured, RECOVERY};
use crate::names::Place;

/// What a step did to the clients.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(default)]
pub struct Row {
    /// What happened.
    pub fault: String,
    /// The longest time during which some clients got no answer.
    pub longest_gap_ms: u64,
    /// Requests without answer in time.
    pub failed: usize,
    /// Requests that are judged.
    pub requests: usize,
    /// Requests that the demo's own client was too slow to send.
    pub client_unsent: usize,
    /// Requests that are not judged, because the client was too slow to read the answer.
    pub client_unread: usize,
    /// Answers per node in percent, after the recovery.
    pub shares: BTreeMap<String, f64>,
    /// Who should share the load evenly.
    pub live: Vec<String>,
    /// How far a share may be off, in points of a hundred.
    pub tolerance: f64,
    /// From the fault to the first of `row` answers in a row by live nodes; absent if there were none in time.
    pub recovered_ms: Option<u64>,
    /// Answers in a row that make a recovery.
    pub row: usize,
    /// Did the farm recover, shares included?
    pub recovered: bool,
    /// Did the client send too few requests to tell? Then `recovered` is false, too.
    pub too_few: bool,
    /// Did the client miss a part of the failover? Then `longest_gap_ms` and `failed` are too low.
    pub not_measured: bool,
}

impl Row {
    pub(super) fn new(fault: String, live: &[Place], measured: Measured) -> Self {
        let percent = |share: f64| (share * 10.0).round() / 10.0;
        Self {
            fault,
            longest_gap_ms: measured.longest_gap.as_millis() as u64,
            failed: measured.failed,
            requests: measured.requests,
            client_unsent: measured.unsent,
            client_unread: measured.unread,
            shares: measured.shares.iter().map(|(node, share)| (node.to_string(), percent(*share))).collect(),
            live: live.iter().map(Place::to_string).collect(),
            tolerance: percent(measured.tolerance),
            row: measured.row,
            recovered_ms: measured.recovered_after.map(|time| time.as_millis() as u64),
            recovered: measured.recovered_after.is_some() && measured.fair,
            too_few: measured.too_few,
            not_measured: false,
        }
    }

    /// The row in a sentence.
    #[must_use]
    pub fn sentence(&self) -> String {
        let Self { fault, longest_gap_ms, failed, requests, row, tolerance, .. } = self;
        let counts = match self.not_measured {
            true => "not measured, because the demo's own client was too slow during the failover".into(),
            false => format!("{failed} of {requests} requests failed, longest gap {longest_gap_ms} ms"),
        };
        let shares = self.shares_text();
        let verdict = match (self.recovered, self.recovered_ms) {
            (true, _) => format!("shares {shares}"),
            (false, None) if self.too_few => {
                format!("not judged: the client was too slow to send {} requests", self.client_unsent)
            }
            (false, Some(_)) => {
                format!("NOT RECOVERED: shares {shares}; each must be even within {tolerance:.1} points")
            }
            (false, None) => {
                let (live, limit) = (self.live.join(", "), RECOVERY.as_secs());
                format!("NOT RECOVERED: no {row} answers in a row by {live} within {limit} s")
            }
        };
        format!("{fault}: {counts}; {verdict}")
    }

    fn shares_text(&self) -> String {
        let shares = self.shares.iter().map(|(node, share)| format!("{node} {share:.1} %"));
        shares.collect::<Vec<_>>().join(", ")
    }
}

/// Writes the rows as JSON.
///
/// # Errors
/// The file cannot be written.
pub fn write(rows: &[Row], path: &Path) -> Result<()> {
    let text = serde_json::to_string_pretty(rows)? + "\n";
    std::fs::write(path, text).with_context(|| path.display().to_string())
}

/// The rows as a table in Markdown, which reads well in a terminal too.
#[must_use]
pub fn table(rows: &[Row]) -> String {
    let mut text = String::from(
        "| what happens | longest gap | failed | shares afterwards | |\n|---|---|---|---|---|\n",
    );
    for row in rows {
        let verdict = match (row.recovered, row.too_few) {
            (true, _) => "recovered",
            (false, true) => "not judged",
            (false, false) => "NOT RECOVERED",
        };
        let Row { fault, longest_gap_ms, failed, requests, .. } = row;
        let counts = match row.not_measured {
            true => "not measured | not measured".into(),
            false => format!("{longest_gap_ms} ms | {failed} of {requests}"),
        };
        let _ = writeln!(text, "| {fault} | {counts} | {} | {verdict} |", row.shares_text());
    }
    text
}

/// What the demo's own client was too slow for, if anything.
#[must_use]
pub fn client(rows: &[Row]) -> Option<String> {
    let sum = |of: fn(&Row) -> usize| rows.iter().map(of).sum::<usize>();
    let (unsent, unread) = (sum(|row| row.client_unsent), sum(|row| row.client_unread));
    (unsent + unread > 0).then(|| {
        format!(
            "Not judged: {unsent} requests that the demo's own client was too slow to send, and {unread} answers that it \
             was too slow to read."
        )
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn row(recovered_after: Option<Duration>, fair: bool) -> Row {
        let shares = BTreeMap::from([(Place::Node(1), 49.96), (Place::Node(2), 50.04)]);
        let longest_gap = Duration::from_micros(120_400);
        let counts = Measured { requests: 9_000, failed: 12, unsent: 7, unread: 1, ..Measured::default() };
        let measured = Measured { longest_gap, recovered_after, shares, fair, ..counts };
        Row::new("node3 is cut off".into(), &[Place::Node(1), Place::Node(2)], measured)
    }

    #[test]
    fn only_a_fair_recovery_is_one() {
        let soon = Some(Duration::from_millis(121));
        assert!(row(soon, true).recovered);
        assert!(!row(soon, false).recovered && row(soon, false).sentence().contains("NOT RECOVERED"));
        assert!(!row(None, true).recovered && row(None, true).sentence().contains("NOT RECOVERED"));
    }

    #[test]
    fn a_row_that_was_not_measured_shows_no_counts() {
        let row = Row { not_measured: true, ..row(Some(Duration::ZERO), true) };
        for text in [row.sentence(), table(&[row])] {
            assert!(
                text.contains("not measured") && !text.contains("120") && !text.contains("9000"),
                "{text}"
            );
        }
    }

    #[test]
    fn the_fields_have_the_documented_names() {
        let value = serde_json::to_value(row(Some(Duration::from_millis(121)), true)).expect("plain data");
        for field in ["fault", "longest_gap_ms", "failed", "requests", "shares"] {
            assert!(value.get(field).is_some(), "{field}");
        }
        assert_eq!(value["shares"]["node1"], 50.0);
        assert_eq!(value["longest_gap_ms"], 120);
    }

    #[test]
    fn the_table_has_a_line_per_row() {
        let text = table(&[row(None, true), row(Some(Duration::ZERO), true)]);
        assert_eq!(text.lines().count(), 4);
        let client = client(&[row(None, true), Row::default()]).expect("it was too slow");
        assert!(client.contains("7 requests") && client.contains("1 answers"), "{client}");
        assert!(text.contains(
            "| node3 is cut off | 120 ms | 12 of 9000 | node1 50.0 %, node2 50.0 % | NOT RECOVERED |"
        ));
    }
}
