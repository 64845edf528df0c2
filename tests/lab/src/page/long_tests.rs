//! The latest result of each long test, from `docs/long-tests.toml`.

use std::fmt::Write;

use anyhow::Result;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    test: Vec<Test>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Test {
    command: String,
    /// The verdict, the commit and a note.
    latest: Option<(Verdict, String, String)>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Verdict {
    Passed,
    /// Nothing failed, but the test did not run as a whole.
    Partial,
    Failed,
}

/// Renders the file as a Markdown table.
pub(super) fn table(file: &str) -> Result<String> {
    let mut table = "| test | verdict | commit | note |\n|---|---|---|---|\n".to_owned();
    for Test { command, latest } in toml::from_str::<File>(file)?.test {
        let cells = latest.map_or("no result | |".to_owned(), |(verdict, commit, note)| {
            let verdict = match verdict {
                Verdict::Passed => "passed",
                Verdict::Partial => "partial",
                Verdict::Failed => "**failed**",
            };
            format!("{verdict} | {commit} | {note}")
        });
        let _ = writeln!(table, "| {command} | {cells} |");
    }
    Ok(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_without_a_result_keeps_its_row_and_a_result_needs_its_commit() -> Result<()> {
        let rows = table("test = [{ command = 'a', latest = ['failed', 'c', 'n'] }, { command = 'b' }]")?;
        assert!(rows.ends_with("| a | **failed** | c | n |\n| b | no result | | |\n"), "{rows}");
        assert!(table("test = [{ command = 'a', latest = ['failed', 'n'] }]").is_err());
        Ok(())
    }
}
