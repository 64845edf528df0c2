//! "What will change", with the button that applies it, and the changes of another user.

use std::collections::BTreeSet;

use farm_module::draft::{hunks, merge};
use farm_module::{File, Files};
use farm_proto::v1::{self, ChangeEffect};
use maud::{Markup, html};

use super::fields::Setting;
use super::review::Conflict;
use super::texts::Texts;
use super::{Action, View};
use crate::facts;
use crate::ui::{self, Tone};

/// Whether the change has this code, and concerns a service.
pub(super) fn is_about_service(change: &v1::ModuleChange, code: &str) -> bool {
    change
        .coded_text
        .as_ref()
        .is_some_and(|fact| fact.code == code && fact.values.iter().any(|value| value.code == "diff_service"))
}

impl View<'_> {
    pub(super) fn changes(&self) -> Markup {
        let (t, review) = (self.t, self.review);
        // A problem says by itself whether the change may have taken effect.
        let is_refused = matches!(self.action, Action::Apply { .. })
            && (review.problem.is_none() || self.refused_vip().is_some());
        html! {
            aside #changes .card data-checked data-valid[review.is_clean()] aria-labelledby="changes-title" {
                h2 #changes-title { (t.what_changes()) }
                div.stack.small {
                    @if is_refused { (ui::error(t.not_applied())) }
                    div.stack role="status" { (self.obstacles()) (self.installations()) }
                    div #taken-ports data-probed data-kept { (self.probed_ports(|state| state == v1::PortUse::Taken)) }
                    @if review.is_clean() || !review.changes.is_empty() { (self.effects()) }
                }
                div.foot.buttons { (self.buttons()) }
            }
        }
    }

    fn obstacles(&self) -> Markup {
        let (t, review) = (self.t, self.review);
        let to_field = |field: &Setting| (format!("#field-{}", field.name()), field.label.clone());
        let (mut empty, mut wrong) = (Vec::new(), Vec::new());
        wrong.extend(review.name_error.as_ref().map(|_| ("#field-name".into(), t.name())));
        wrong.extend(self.refused_vip().map(to_field));
        for finding in review.findings.iter().filter(|finding| self.draft.files.0.contains_key(&finding.file))
        {
            match (self.field_of(finding), finding.line) {
                (Some(field), _) if field.is_unanswered() => empty.push(to_field(field)),
                (Some(field), _) => wrong.push(to_field(field)),
                (None, Some(line)) => wrong.push((self.link(finding), t.file_line(&finding.file, line))),
                (None, None) => wrong.push((self.link(finding), finding.file.clone())),
            }
        }
        wrong.dedup();
        let list = |tone, heading: String, links: &[(String, String)]| {
            html! {
                @if !links.is_empty() {
                    div.marked { (ui::icon(tone)) div { b { (heading) } ul { @for (to, name) in links { li { a href=(to) { (name) } } } } } }
                }
            }
        };
        html! {
            (list(Tone::Wait, t.fill_in(), &empty))
            (list(Tone::Failed, t.errors_left(wrong.len()), &wrong))
            @if self.draft.is_locked { p.soft { (t.locked()) } }
            @for finding in review.findings.iter().filter(|finding| !self.draft.files.0.contains_key(&finding.file)) {
                (ui::error(html! { @if finding.file != "." { b { (finding.file) } } (ui::fact(t.0, &facts::finding(t.0, finding))) }))
            }
            @if review.conflict.is_some() { p.marked { (ui::icon(Tone::Wait)) a href="#conflict" { (t.resolve_conflict()) } } }
            (ui::problem(t.0, review.problem.as_ref().filter(|_| self.refused_vip().is_none())))
        }
    }

    fn effects(&self) -> Markup {
        let (t, review) = (self.t, self.review);
        let times = [
            (ChangeEffect::AtOnce, t.at_once()),
            (ChangeEffect::NextRun, t.next_start()),
            (ChangeEffect::Stopped, t.while_stopped()),
        ];
        html! {
            @if review.changes.is_empty() { p.soft { (t.no_changes()) } }
            @if let Some(first) = &review.interruption {
                (ui::notice(Tone::Wait, t.interruption(t.0.list(&first.services))))
            } @else if review.changes.iter().any(|change| is_about_service(change, "diff_removed")) {
                (ui::notice(Tone::Wait, t.service_removed()))
            }
            @for (effect, time) in times {
                @let changes: Vec<_> = review.changes.iter().filter(|change| change.effect() == effect).collect();
                @if !changes.is_empty() {
                    div {
                        h3 { (time) }
                        ul.bullets { @for change in changes { li { (facts::say(t.0, &change.text, change.coded_text.as_ref())) } } }
                    }
                }
            }
            @if let Some(current) = review.current.as_ref().filter(|_| !review.changes.is_empty()) {
                details #lines { summary { (t.changed_lines()) } (comparison(t, current, &self.draft.files)) }
            }
        }
    }

    fn buttons(&self) -> Markup {
        let t = self.t;
        let starts = self.draft.revision == 0 && self.draft.has_application();
        html! {
            @if self.review.interruption.is_some() {
                button.button.risky name="do" value="interrupt" { (t.interrupt()) }
            } @else if starts {
                button.button.first name="do" value="start" { (t.apply_and_start()) }
                button.button name="do" value="apply" { (t.apply_only()) }
            } @else {
                button.button.first name="do" value="apply" { (t.apply(self.visit.servers().count())) }
            }
            button.button.without-script name="do" value="check" formaction=(self.at("changes")) { (t.check()) }
        }
    }

    pub(super) fn conflict(&self) -> Markup {
        let t = self.t;
        let content = match (&self.review.conflict, &self.review.current) {
            (None, _) => return Markup::default(),
            (Some(Conflict::Changed { revision, base }), Some(theirs)) => html! {
                h2 { @if revision.author.is_empty() { (t.changed_by_other()) } @else { (t.changed_by(&revision.author)) } }
                p.soft { (t.version(revision.number)) @if revision.applied_ms > 0 { ", " (ui::time(revision.applied_ms)) } }
                @if let Some(base) = base {
                    div { (comparison(t, base, theirs)) }
                    @let collisions = merge(base, &self.draft.files, theirs).collisions;
                    @if !collisions.is_empty() { (ui::notice(Tone::Wait, t.collisions(t.0.list(collisions)))) }
                } @else {
                    p { (t.base_gone()) }
                    div { (comparison(t, theirs, &self.draft.files)) }
                }
                div.buttons {
                    @if base.is_some() { button.button.first name="do" value={ "merge " (revision.number) } { (t.merge()) } }
                    button.button name="do" value={ "overwrite " (revision.number) } { (t.overwrite()) }
                }
            },
            (Some(_), _) => html! {
                h2 { (t.removed_by_other()) }
                div.buttons { button.button name="do" value="overwrite 0" { (t.keep_as_new()) } }
            },
        };
        html! { section #conflict .card.pad.stack.summary.waits.problem tabindex="-1" { (content) } }
    }
}

/// The lines that differ, by file.
pub(super) fn comparison(t: Texts, old: &Files, new: &Files) -> Markup {
    let paths: BTreeSet<_> = old.0.keys().chain(new.0.keys()).collect();
    html! {
        @for path in paths.into_iter().filter(|path| old.0.get(*path) != new.0.get(*path)) {
            @let [before, after] = [old, new].map(|files| files.0.get(path).map_or(Some(""), File::as_text));
            @let hunks = before.zip(after).map(|(before, after)| hunks(before, after)).unwrap_or_default();
            @if hunks.is_empty() { p.hunk.small { (t.file_differs(path)) } }
            @for hunk in hunks {
                div.hunk {
                    p.small.soft { (t.file_line(path, hunk.start + 1)) }
                    pre {
                        @for line in hunk.removed { del { "− " (line) } }
                        @for line in hunk.added { ins { "+ " (line) } }
                    }
                }
            }
        }
    }
}
