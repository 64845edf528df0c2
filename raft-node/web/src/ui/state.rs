//! States. Each has a colour, a shape and a word, so that it can be read without seeing colours.

use farm_proto::v1;
use farm_view::{BUCKETS, Level, State};
use maud::{Markup, Render, html};

use crate::console::Visit;
use crate::facts;
use crate::language::{Language, texts};

texts! {
    failed = "STOP, failed", "STOP, en panne";
    unknown = "Unknown", "Inconnu";
    traffic = "Real traffic:", "Trafic réel :";
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Tone {
    /// A green circle.
    Up,
    /// An amber triangle.
    Wait,
    /// A grey square.
    Stop,
    /// A red octagon.
    Failed,
}

impl Tone {
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Wait => "waits",
            Self::Stop => "stop",
            Self::Failed => "failed",
        }
    }
}

impl From<Level> for Tone {
    fn from(level: Level) -> Self {
        match level {
            Level::Green => Self::Up,
            Level::Yellow => Self::Wait,
            Level::Red => Self::Failed,
        }
    }
}

pub(crate) fn icon(tone: Tone) -> Markup {
    let (shape, sign) = match tone {
        Tone::Up => ("M1 8a7 7 0 1 0 14 0A7 7 0 1 0 1 8", Some("M4.7 8.3l2.2 2.2 4.4-4.7")),
        Tone::Wait => ("M8 1l7.4 13.5H.6z", Some("M8 6v3.4M8 12.1v.2")),
        Tone::Stop => ("M2.5 2.5h11v11h-11z", None),
        Tone::Failed => ("M5 1h6l4 4v6l-4 4H5l-4-4V5z", Some("M8 4.2v4.4M8 11.4v.2")),
    };
    html! {
        svg class={ "icon " (tone.class()) } viewBox="0 0 16 16" aria-hidden="true" {
            path d=(shape) {}
            @if let Some(sign) = sign { path.sign d=(sign) {} }
        }
    }
}

pub(crate) fn badge(tone: Tone, word: impl Render) -> Markup {
    html! { span class={ "state " (tone.class()) } { (icon(tone)) (word) } }
}

pub(crate) fn node_badge(visit: &Visit, node: &v1::NodeStatus) -> Markup {
    let state = State::of(node, visit.status.epoch);
    badge(state.level().into(), facts::node_state(visit.language, state))
}

/// The state of an application on a server, which is `None` if the server did not report. As in the logs, its name is
/// not translated.
pub(crate) fn life_state(language: Language, life: Option<&v1::ModuleLife>) -> (Tone, String) {
    let Some(life) = life else { return (Tone::Stop, Texts(language).unknown()) };
    let (tone, word) = match life.place() {
        v1::Place::Up => (Tone::Up, "UP"),
        v1::Place::Prim => (Tone::Up, "PRIM"),
        v1::Place::Second => (Tone::Up, "SECOND"),
        v1::Place::Alone => (Tone::Wait, "ALONE"),
        v1::Place::Wait => (Tone::Wait, "WAIT"),
        v1::Place::Stop if life.failed && !life.busy => return (Tone::Failed, Texts(language).failed()),
        v1::Place::Stop | v1::Place::Unspecified => (Tone::Stop, "STOP"),
    };
    let is_started = !matches!(life.place(), v1::Place::Wait | v1::Place::Stop | v1::Place::Unspecified);
    if life.busy || (is_started && life.status() != v1::LifeStatus::Ready) {
        (Tone::Wait, format!("{word}…"))
    } else {
        (tone, word.into())
    }
}

/// The share of a module's clients that these buckets are. Only all of them are 100 %, and only none are 0 %.
pub(crate) fn percent(buckets: u32) -> u32 {
    match buckets {
        0 => 0,
        BUCKETS.. => 100,
        _ => ((100 * buckets + BUCKETS / 2) / BUCKETS).clamp(1, 99),
    }
}

/// That share as a bar and a number.
pub(crate) fn share(buckets: u32) -> Markup {
    share_and_traffic(Language::default(), buckets, None)
}

/// The same above the real traffic: its text, and its part of the module's traffic on the scale of buckets.
pub(crate) fn share_and_traffic(language: Language, buckets: u32, traffic: Option<(String, u32)>) -> Markup {
    let bar = |buckets: u32| html! { rect width={ (percent(buckets)) "%" } height="100%" rx="4" {} };
    html! {
        div.share.num {
            svg.bar aria-hidden="true" { (bar(buckets)) }
            span { (percent(buckets)) "\u{a0}%" }
            @if let Some((text, part)) = traffic {
                svg.bar.real aria-hidden="true" { (bar(part)) }
                span.soft { span.unseen { (Texts(language).traffic()) " " } (text) }
            }
        }
    }
}
