//! What surrounds the content of every page. Scripts have no texts: they only reveal what is hidden here.

use farm_proto::{Rpc, json, v1};
use maud::{DOCTYPE, Markup, html};

use super::texts::Texts;
use super::{Page, Section, Visit, assets, url};
use crate::language::Language;
use crate::problem::Problem;
use crate::ui::{self, Tone};

/// Distinguishes the fields of a login from those of the form to which it is added.
pub(super) const LOGIN_PREFIX: &str = "login-";

pub(super) fn document(visit: &Visit, page: &Page) -> Markup {
    let t = Texts(visit.language);
    let inside = page.section != Section::Entrance;
    let farm = if visit.status.name.is_empty() { "Farm" } else { &visit.status.name };
    html! {
        (DOCTYPE)
        html lang=(visit.language.tag()) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (page.title) " · " (farm) }
                link rel="icon" href=(assets::url("farm.svg"));
                @for name in ["farm.css"].iter().chain(inside.then_some(&"console.js")).chain(&page.assets) {
                    @if name.ends_with(".css") { link rel="stylesheet" href=(assets::url(name)); }
                    @else { script type="module" src=(assets::url(name)) {} }
                }
            }
            body data-user=(visit.identity.name) {
                a.skip href="#content" { (t.skip()) }
                header.head { div {
                    a.farm href="/" { img src=(assets::url("farm.svg")) alt="" width="24" height="24"; (farm) }
                    @if inside { (colour(visit)) (navigation(visit, page.section)) }
                    div.end {
                        @if inside { span #live .live hidden { (t.live(visit.node_name(visit.status.answered_by))) } }
                        (languages(visit))
                        @if inside { (account(visit)) }
                    }
                } }
                @if inside { (banners(visit)) }
                main #content tabindex="-1" { (page.content) }
            }
        }
    }
}

/// The health of the whole farm. The style sheet also gives the header this colour.
pub(super) fn colour(visit: &Visit) -> Markup {
    let t = Texts(visit.language);
    let (tone, word) = match visit.status.colour() {
        v1::Colour::Green => (Tone::Up, t.green()),
        v1::Colour::Yellow => (Tone::Wait, t.yellow()),
        v1::Colour::Red => (Tone::Failed, t.red()),
        v1::Colour::Unspecified => (Tone::Stop, t.no_colour()),
    };
    let word = html! { span.unseen[tone == Tone::Up] { (word) } };
    html! { a #colour href="/" title=(t.colour()) data-live { span.unseen { (t.colour()) " " } (ui::badge(tone, word)) } }
}

fn navigation(visit: &Visit, current: Section) -> Markup {
    let t = Texts(visit.language);
    let entry = |section, path, name| html! { a href=(path) aria-current=[(section == current).then_some("page")] { (name) } };
    html! {
        nav aria-label=(t.navigation()) {
            (entry(Section::Overview, "/", t.overview()))
            (entry(Section::Servers, "/servers", t.servers()))
            @if visit.may(Rpc::incidents) { (entry(Section::Incidents, "/incidents", t.incidents())) }
            (entry(Section::Logs, "/logs", t.logs()))
            @if visit.is_logged_in() { (entry(Section::Access, "/access", t.access())) }
        }
    }
}

fn languages(visit: &Visit) -> Markup {
    html! {
        @for other in Language::ALL.into_iter().filter(|other| *other != visit.language) {
            a lang=(other.tag()) href=(url(&["language"], &[("to", other.tag()), ("next", visit.here())])) {
                (Texts(other).own_name())
            }
        }
    }
}

fn account(visit: &Visit) -> Markup {
    let t = Texts(visit.language);
    html! {
        @if visit.is_logged_in() {
            span.user { (visit.identity.name) " (" (json::word::<v1::UserRole>(visit.identity.role)) ")" }
            form #logout method="post" action="/logout" { button.plain { (t.log_out()) } }
        } @else {
            a href=(url(&["login"], &[("next", visit.here())])) { (t.log_in()) }
        }
    }
}

fn banners(visit: &Visit) -> Markup {
    let (t, node) = (Texts(visit.language), visit.node_name(visit.status.answered_by));
    html! {
        div.banners {
            div #lost .notice.failed role="alert" hidden {
                p { b { (t.lost(&node)) } " " (t.last_update()) " " time {} br; span.small { (t.new_certificate()) } }
            }
            p #busy .notice.waits role="alert" hidden { (t.busy(&node)) }
            (notices(visit, None))
            p #unanswered .notice.waits role="alert" tabindex="-1" hidden { (t.unanswered()) }
            p #restored .notice.stop role="status" hidden {
                (t.draft_restored()) " " button.plain type="button" { (t.discard()) }
            }
            noscript { p.small.soft { (t.no_script()) " " a href=(visit.here()) { (t.refresh()) } } }
        }
        // A template, so that password managers do not find a login form on every page.
        template #login-template {
            dialog #login .card.pad aria-labelledby="login-title" {
                form.stack method="post" action="/login" {
                    h2 #login-title { (t.login_ended()) }
                    p { (t.input_kept()) }
                    div #login-problem {}
                    (login_fields(visit.language, "", &visit.identity.name))
                    button.button.first { (t.log_in()) }
                }
            }
        }
    }
}

/// The banners that depend on the state of the farm. `problem` is why the page cannot be updated.
pub(super) fn notices(visit: &Visit, problem: Option<&Problem>) -> Markup {
    let (t, me) = (Texts(visit.language), visit.status.answered_by);
    let voters = visit.nodes().filter(|(_, status)| status.voter).count();
    let answering =
        visit.nodes().filter(|(node, status)| status.voter && (status.heard || node.id == me)).count();
    html! {
        div #notices data-live {
            div #elsewhere .buttons {
                @for (node, status) in visit.servers().filter(|(node, _)| node.id != me) {
                    @let addresses: Vec<&str> = node.addresses.iter().map(|address| address.ip.as_str()).collect();
                    a.button data-console=(status.console) data-addresses=(addresses.join(" ")) hidden[!may_have_console(status)] {
                        (t.continue_on(&node.name))
                    }
                }
            }
            @if voters > 0 && 2 * answering <= voters { (ui::notice(Tone::Failed, t.no_quorum(answering, voters))) }
            (ui::problem(visit.language, problem))
        }
    }
}

/// A busy server may have missed the last status before this one was lost. The link then uses one of its addresses.
fn may_have_console(server: &v1::NodeStatus) -> bool {
    !server.console.is_empty() || (server.heard && !server.lease_known)
}

/// The fields `name` and `password`, each with `prefix`.
pub(crate) fn login_fields(language: Language, prefix: &str, name: &str) -> Markup {
    let t = Texts(language);
    html! {
        label {
            (t.user_name())
            input type="text" name={ (prefix) "name" } value=(name) autocomplete="username" autocapitalize="none"
                spellcheck="false" required autofocus[name.is_empty()];
        }
        label {
            (t.password())
            input type="password" name={ (prefix) "password" } autocomplete="current-password" required
                autofocus[!name.is_empty()];
        }
    }
}

/// Without JavaScript: the form that was sent after the login had ended, to be sent again with a new login.
pub(super) fn login_again(visit: &Visit, problem: &Problem) -> Page {
    let t = Texts(visit.language);
    let user = visit.form.value(&format!("{LOGIN_PREFIX}name"));
    // Names with a colon come from the editor, and contain names that users have chosen, such as `passwords.txt`.
    let is_password = |name: &str| name.contains("password") && !name.contains(':');
    let kept = visit.form.pairs().filter(|(name, _)| !name.starts_with(LOGIN_PREFIX) && !is_password(name));
    let form = html! {
        p { (t.input_kept()) }
        (ui::problem(visit.language, (!user.is_empty()).then_some(problem)))
        form.stack method="post" action=(visit.here()) {
            @for (name, value) in kept { (ui::hidden(name, value)) }
            (login_fields(visit.language, LOGIN_PREFIX, &user))
            button.button.first { (t.log_in_and_send()) }
        }
    };
    Page::new(Section::Entrance, t.login_ended(), ui::dialog(t.login_ended(), form))
        .with_problem(Some(problem))
}
