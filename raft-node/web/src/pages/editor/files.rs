//! The files of the draft: text areas with line numbers, and their errors.

use farm_module::{FILE_BYTES, File, SETTINGS, TOTAL_BYTES};
use farm_proto::v1;
use maud::{Markup, html};

use super::draft::Encoding;
use super::{Action, View, upload};
use crate::console::Form;
use crate::facts;
use crate::ui::{self, Field, Tone};

/// The files that are edited most. They come first, and the first one is open.
const FIRST: [&str; 3] = ["bin/start_both", "bin/stop_both", SETTINGS];

impl View<'_> {
    pub(super) fn files(&self) -> Markup {
        let (t, cleared) = (self.t, Form::default());
        let mut files: Vec<_> = self.draft.files.0.iter().collect();
        files.sort_by_key(|(path, _)| FIRST.iter().position(|first| first == path).unwrap_or(FIRST.len()));
        let sent = if self.action == Action::AddFile && self.draft.added.is_some() {
            &cleared
        } else {
            &self.visit.form
        };
        html! {
            section #files .card {
                h2 { (t.files()) }
                div #file-list data-checked { @for (path, file) in files { (self.file(path, file)) } }
                details #new-file .file {
                    summary { (t.new_file()) }
                    div.pad.stack {
                        div.fields {
                            (Field::new(sent, "path", t.path()).hint(t.path_hint()).text())
                            (upload::field(&t.upload(), FILE_BYTES, &t.file_too_large(FILE_BYTES >> 10, TOTAL_BYTES >> 10)))
                        }
                        div.buttons {
                            button.button name="do" value="add-file" formaction=(self.at("files")) formenctype=(upload::MULTIPART) {
                                (t.add_file())
                            }
                        }
                    }
                }
            }
        }
    }

    fn file(&self, path: &str, file: &File) -> Markup {
        let (t, (encoding, text)) = (self.t, Encoding::encode(file));
        let name = format!("{}{path}", encoding.prefix());
        let findings: Vec<_> = self.review.findings.iter().filter(|finding| finding.file == path).collect();
        let errors = findings.iter().filter(|finding| self.field_of(finding).is_none()).count();
        let is_new = self.draft.added.as_deref() == Some(path);
        let is_typing = self.action == Action::Show && self.visit.form.has("revision");
        html! {
            details.file id={ "file:" (path) } open[errors > 0 || is_new || (path == FIRST[0] && !is_typing)] {
                summary aria-label=(path) { span.mono { (path) } @if errors > 0 { " " (ui::badge(Tone::Failed, t.errors(errors))) } }
                @if encoding == Encoding::Base64 {
                    p.foot.soft { (t.binary(file.bytes.len())) (ui::hidden(&name, &text)) }
                } @else {
                    @let lines = text.split('\n').count();
                    div.code tabindex="-1" {
                        (line_numbers(path, lines, &findings))
                        // Browsers drop the first line break of a text area.
                        textarea name=(name) aria-label=(path) aria-describedby={ "errors:" (path) } aria-invalid=(!findings.is_empty())
                            rows=(lines + 1) wrap="off" spellcheck="false" autocapitalize="none" autocorrect="off"
                            autofocus[is_new] { "\n" (text) }
                    }
                }
                div id={ "errors:" (path) } { @for finding in findings { (self.finding(finding)) } }
                div.foot.buttons.small hidden[path == SETTINGS] {
                    (ui::checkbox(&format!("run:{path}"), t.executable(), file.executable))
                    button.plain name="do" value={ "remove-file " (path) } formaction=(self.at("files")) { (t.remove()) " " (path) }
                }
            }
        }
    }

    fn finding(&self, finding: &v1::Finding) -> Markup {
        html! {
            div.notice.failed.small {
                (ui::icon(Tone::Failed))
                div {
                    @if let Some(line) = finding.line { a href=(self.link(finding)) { (self.t.line(line)) } }
                    (ui::fact(self.t.0, &facts::finding(self.t.0, finding)))
                }
            }
        }
    }

    /// The line of a finding, or else the nearest place that the page has.
    pub(super) fn link(&self, v1::Finding { file, line, .. }: &v1::Finding) -> String {
        match (self.draft.files.0.get(file).map(Encoding::encode), line) {
            (None, _) => "#new-file".into(),
            (Some((Encoding::Lf | Encoding::CrLf, text)), Some(line)) => {
                format!("#line:{file}:{}", shown_line(*line, text.split('\n').count()))
            }
            (Some(_), _) => format!("#file:{file}"),
        }
    }
}

/// A shell may report an unexpected end on the line after the last one.
fn shown_line(line: u32, lines: usize) -> usize {
    (line as usize).clamp(1, lines)
}

fn line_numbers(path: &str, lines: usize, findings: &[&v1::Finding]) -> Markup {
    let marked: Vec<_> =
        findings.iter().filter_map(|finding| Some(shown_line(finding.line?, lines))).collect();
    html! {
        pre aria-hidden="true" {
            @for line in 1..=lines {
                @if marked.contains(&line) { mark id={ "line:" (path) ":" (line) } { (line) } } @else { (line) }
                "\n"
            }
        }
    }
}
