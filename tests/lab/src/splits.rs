//! The recorded outcomes of the tests of partitions and server failures.

use std::fmt::Write;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

/// What became of the service in one case. Times are of one run on one machine: an indication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// Which cluster: cases of one stand together.
    pub cluster: String,
    /// What happened to it.
    pub case: String,
    /// The servers that served during the fault.
    pub outcome: String,
    /// From the fault until another server first accepts an affected client.
    pub taken_over_ms: Option<u64>,
    /// From its end until every server has its share again.
    pub whole_ms: u64,
}

/// Reads rows as JSON.
///
/// # Errors
/// They cannot be read, or have another shape.
pub fn read(path: &Path) -> Result<Vec<Row>> {
    let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
    serde_json::from_str(&text).with_context(|| path.display().to_string())
}

/// Puts `row` into the file at `path`, in place of an older one of the same case. Rows are in order of cluster and case.
///
/// # Errors
/// The file cannot be read or written.
pub fn note(path: &Path, row: Row) -> Result<()> {
    static ONE_BY_ONE: Mutex<()> = Mutex::new(());
    let _one = ONE_BY_ONE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut rows = if path.exists() { read(path)? } else { Vec::new() };
    rows.retain(|other| (&other.cluster, &other.case) != (&row.cluster, &row.case));
    rows.push(row);
    rows.sort_by(|a, b| (&a.cluster, &a.case).cmp(&(&b.cluster, &b.case)));
    let text = serde_json::to_string_pretty(&rows)? + "\n";
    std::fs::write(path, text).with_context(|| path.display().to_string())
}

/// The rows as a table in Markdown.
#[must_use]
pub fn table(rows: &[Row]) -> String {
    let head = "| cluster | fault | served during the fault by | failover time | recovery time |\n|---|---|---|---|---|\n";
    rows.iter().fold(head.to_owned(), |mut text, row| {
        let Row { cluster, case, outcome, taken_over_ms, whole_ms } = row;
        let taken = taken_over_ms.map_or("-".to_owned(), |ms| format!("{ms} ms"));
        let whole = format!("{}.{} s", whole_ms / 1000, whole_ms % 1000 / 100);
        let _ = writeln!(text, "| {cluster} | {case} | {outcome} | {taken} | {whole} |");
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(cluster: &str, case: &str, taken_over_ms: Option<u64>) -> Row {
        let outcome = "one server".to_owned();
        Row { cluster: cluster.into(), case: case.into(), outcome, taken_over_ms, whole_ms: 1_960 }
    }

    #[test]
    fn a_case_that_is_run_again_takes_its_own_place() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("splits.json");
        let rows = [row("b", "y", None), row("a", "x", Some(3)), row("b", "x", None), row("b", "y", Some(4))];
        rows.iter().try_for_each(|row| note(&path, row.clone()))?;
        assert_eq!(read(&path)?, [rows[1].clone(), rows[2].clone(), rows[3].clone()]);
        Ok(())
    }

    #[test]
    fn the_table_has_a_line_per_row() {
        let text = table(&[row("a", "x", Some(120)), row("a", "y", None)]);
        assert_eq!(text.lines().count(), 4);
        assert!(text.contains("| a | x | one server | 120 ms | 1.9 s |\n"), "{text}");
        assert!(text.ends_with("| a | y | one server | - | 1.9 s |\n"), "{text}");
    }
}
