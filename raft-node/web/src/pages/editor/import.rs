//! Turns a module of SafeKit into a draft, and shows the report above it.

use axum::http::StatusCode;
use farm_proto::v1::{self, ImportOutcome};
use maud::{Markup, html};
use serde::{Deserialize, Serialize};

use super::draft::{Draft, from_wire};
use super::review::Review;
use super::texts::Texts;
use super::upload::{self, Upload};
use super::{Action, frame};
use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Visit};
use crate::facts;
use crate::ui::{self, Tone};

/// Limit on the archive. The files of a module are smaller even without compression.
const ARCHIVE_BYTES: usize = 1 << 20;

/// A line of the report. It travels with the draft.
#[derive(Serialize, Deserialize)]
pub(super) struct Note {
    pub(super) outcome: i32,
    pub(super) place: String,
    pub(super) text: String,
}

pub(super) async fn convert(client: &Client, visit: &Visit) -> Answer {
    if Action::of(visit) != Action::Import {
        return Ok(page(visit, None).into());
    }
    Ok(match import(client, visit).await {
        Ok(mut draft) => {
            let review = Review::of(client, visit, &mut draft).await;
            super::page(visit, &draft, &review).into()
        }
        Err(error) => page(visit, Some(error)).with_status(StatusCode::UNPROCESSABLE_ENTITY).into(),
    })
}

async fn import(client: &Client, visit: &Visit) -> Result<Draft, Markup> {
    let t = Texts(visit.language);
    let upload = Upload::of(&visit.form).ok_or_else(|| ui::error(t.choose_archive()))?;
    let mut draft = Draft { name: module_name(&upload.name), ..Draft::default() };
    draft.choose_unused_name(visit);
    let request = v1::ModuleImportRequest { module: draft.name.clone(), archive: upload.bytes.into() };
    let imported =
        rpc!(client, module_import, request).map_err(|problem| ui::problem(t.0, Some(&problem)))?;
    let place =
        |file: &str, line: Option<u32>| line.map_or_else(|| file.into(), |line| t.file_line(file, line));
    if let Some(finding) = imported.findings.first() {
        return Err(ui::error(
            html! { b { (place(&finding.file, finding.line)) } (ui::fact(t.0, &facts::finding(t.0, finding))) },
        ));
    }
    draft.set_files(from_wire(imported.files));
    draft.ask_for_servers(visit);
    draft.report.extend(imported.notes.iter().map(|note| Note {
        outcome: note.outcome,
        place: place(&note.file, note.line),
        text: facts::say(t.0, &note.text, note.coded_text.as_ref()),
    }));
    Ok(draft)
}

/// `Apache_farm (1).safe` becomes `apache-farm-1`.
fn module_name(file: &str) -> String {
    let stem = file.split('.').next().unwrap_or_default().to_lowercase();
    stem.split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()
        .join("-")
}

pub(super) fn page(visit: &Visit, error: Option<Markup>) -> Page {
    let t = Texts(visit.language);
    let content = html! {
        p { (t.import_about()) }
        (error.unwrap_or_default())
        (upload::field(&t.archive(), ARCHIVE_BYTES, &t.archive_too_large(ARCHIVE_BYTES >> 20)))
        div.buttons { button.button.first name="do" value="import" formenctype=(upload::MULTIPART) { (t.import()) } }
    };
    frame(visit, &ui::card(t.import_title(), content))
}

pub(super) fn report(t: Texts, notes: &[Note]) -> Markup {
    let list = |outcome: ImportOutcome, tone, name: String| {
        let notes: Vec<_> = notes.iter().filter(|note| note.outcome == i32::from(outcome)).collect();
        html! {
            @if !notes.is_empty() {
                details.file open[outcome == ImportOutcome::LeftOut] {
                    summary { (ui::badge(tone, format!("{name} ({})", notes.len()))) }
                    ul.rows.small { @for note in notes { li { p.soft { (note.place) } p { (note.text) } } } }
                }
            }
        }
    };
    html! {
        @if !notes.is_empty() {
            section #report .card {
                h2 { (t.report()) }
                (list(ImportOutcome::LeftOut, Tone::Wait, t.left_out()))
                (list(ImportOutcome::Adapted, Tone::Stop, t.adapted()))
                (list(ImportOutcome::Taken, Tone::Up, t.taken()))
            }
        }
    }
}
