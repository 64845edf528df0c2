//! The components of the pages. `assets/farm.css` has their styles.

#[cfg(test)]
mod assets_test;
pub(crate) mod chart;
mod consequences;
mod field;
mod state;
mod step;

use std::time::{Duration, UNIX_EPOCH};

pub(crate) use consequences::{consequences, ends_service};
pub(crate) use field::{Field, checkbox, hidden};
use maud::{Markup, Render, html};
pub(crate) use state::{Tone, badge, icon, life_state, node_badge, percent, share, share_and_traffic};

use crate::console::Visit;
use crate::facts::{self, Fact, Remedy};
use crate::language::{Language, texts};
use crate::problem::Problem;

texts! {
    next_step = "Next step:", "Prochaine étape :";
    overview = "Overview", "Accueil";
}

/// The last millisecond that RFC 3339 can express.
const TIME_MAX_MS: u64 = 253_402_300_799_999;

/// The heading of a page, below a link to the overview. `buttons` are beside it.
pub(crate) fn title(language: Language, heading: impl Render, buttons: impl Render) -> Markup {
    html! {
        div.title {
            div { p.crumb { a href="/" { (Texts(language).overview()) } } h1 { (heading) } }
            div.buttons { (buttons) }
        }
    }
}

/// A card with padding, whose children are stacked.
pub(crate) fn card(heading: impl Render, content: impl Render) -> Markup {
    html! { section.card.pad.stack { h2 { (heading) } (content) } }
}

/// A narrow card that is the only content of its page.
pub(crate) fn dialog(heading: impl Render, content: impl Render) -> Markup {
    html! { section.card.pad.stack.dialog { h1 { (heading) } (content) } }
}

/// A result or a warning that stays on the page.
pub(crate) fn notice(tone: Tone, content: impl Render) -> Markup {
    html! { div class={ "notice " (tone.class()) } role="status" { (icon(tone)) div { (content) } } }
}

/// An error. It gets the focus when it answers a form.
pub(crate) fn error(content: impl Render) -> Markup {
    html! { div.notice.failed.problem role="alert" tabindex="-1" { (icon(Tone::Failed)) div { (content) } } }
}

/// Why the daemon refused a request; nothing for `None`.
pub(crate) fn problem(language: Language, problem: Option<&Problem>) -> Markup {
    problem.map(|problem| error(fact(language, &facts::problem(language, problem)))).unwrap_or_default()
}

/// An error with its next step. It names no command of `farmctl`, because its reader is using a form.
pub(crate) fn fact(language: Language, fact: &Fact) -> Markup {
    with_next_step(step::Reader { language, visit: None }, fact)
}

/// A state of the farm with its next step: a link if this viewer can take it in the console, and otherwise the command.
pub(crate) fn advice(visit: &Visit, fact: &Fact) -> Markup {
    with_next_step(step::Reader { language: visit.language, visit: Some(visit) }, fact)
}

fn with_next_step(reader: step::Reader<'_>, fact: &Fact) -> Markup {
    let next = fact.remedy.as_ref().and_then(|remedy| match remedy {
        Remedy::Command(command) => reader.command(command),
        Remedy::Instruction(text) => Some(reader.sentence(text, with_code)),
    });
    html! {
        @if !fact.text.is_empty() { p.lines { (reader.sentence(&fact.text, |text| html! { (text) })) } }
        @if !fact.english.is_empty() { p.lines.small.soft lang="en" { (fact.english) } }
        @if let Some(next) = next { p { b { (Texts(reader.language).next_step()) } " " (next) } }
    }
}

/// One of the console's own texts, in which backticks enclose commands.
pub(crate) fn with_code(text: &str) -> Markup {
    html! { @for (index, part) in text.split('`').enumerate() { @if index % 2 == 1 { code { (part) } } @else { (part) } } }
}

/// What an action does to clients: when, and what.
pub(crate) fn steps(steps: impl IntoIterator<Item = (String, String)>) -> Markup {
    html! { ol.steps { @for (when, what) in steps { li { span { (when) } p { (what) } } } } }
}

/// A Unix time in RFC 3339.
pub(crate) fn timestamp(unix_ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(unix_ms.min(TIME_MAX_MS))).to_string()
}

/// A Unix time in UTC. The browser converts it to the reader's time zone.
pub(crate) fn time(unix_ms: u64) -> Markup {
    let stamp = timestamp(unix_ms);
    html! { time datetime=(stamp) { (&stamp[..10]) " " (&stamp[11..19]) " UTC" } }
}
