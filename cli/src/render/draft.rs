//! The versions of a module: drafts that were probed or imported, and stored revisions.

use farm_proto::json::word;
use farm_proto::v1;

use super::module::finding;
use super::table::{Table, Text};
use super::words::time;
use crate::view;

/// `farmctl module probe`.
#[must_use]
pub fn probed(answer: &v1::ModuleProbeResponse) -> String {
    if !answer.findings.is_empty() {
        return answer.findings.iter().map(finding).collect();
    }
    let mut table = Table::new(&["NODE", "CHECK OR PORT", "RESULT", "DETAIL"]);
    for server in &answer.servers {
        let mut row = |what: &str, result: &str, detail: &str| {
            table.row([&*server.node, what, result, detail].map(Text::plain))
        };
        if !server.failed.is_empty() {
            row("all", "unknown", &server.failed);
        }
        if let Some(v1::Installation { missing, .. }) = &server.installation {
            let result = if missing.is_empty() { "installed" } else { "missing" };
            row("application", result, &missing.join(", "));
        }
        for port in &server.ports {
            let service = format!("{} {}/{}", port.vip, port.port, view::protocol(port.protocol));
            row(&service, &word::<v1::PortUse>(port.state), &port.holder);
        }
        for unit in &server.units {
            let result = if unit.must_stop { "must stop" } else { "starts at boot" };
            row(&unit.name, result, &format!("to disable it, add --disable-unit {}", unit.name));
        }
        for check in &server.checks {
            row(&check.name, &word::<v1::ProbeResult>(check.result), &check.detail);
        }
    }
    table.draw(false)
}

/// `farmctl module import`.
#[must_use]
pub fn imported(module: &str, answer: &v1::ModuleImportResponse) -> String {
    if !answer.findings.is_empty() {
        return answer.findings.iter().map(finding).collect::<String>() + "nothing was imported\n";
    }
    let note = |note: &v1::ImportNote| {
        let line = note.line.map(|line| format!(":{line}")).unwrap_or_default();
        format!(
            "{:<8}  {}{line}: {}\n",
            word::<v1::ImportOutcome>(note.outcome),
            note.file.escape_debug(),
            note.text
        )
    };
    let notes: String = answer.notes.iter().map(note).collect();
    format!("{notes}created {module}/; review its files, then run: farmctl module apply {module}\n")
}

/// `farmctl module history`.
#[must_use]
pub fn history(answer: &v1::ModuleHistoryResponse) -> String {
    let mut table = Table::new(&["REVISION", "APPLIED", "AUTHOR"]);
    for revision in &answer.revisions {
        let applied = if revision.applied_ms == 0 { "unknown".into() } else { time(revision.applied_ms) };
        let author = if revision.author.is_empty() { "unknown" } else { &revision.author };
        table.row([&*revision.number.to_string(), &applied, author].map(Text::plain));
    }
    table.draw(false)
}
