//! The servers and witnesses: their list in this file, and a file for each task.

mod firewall;
pub(super) mod invitation;
mod join_check;
mod maintenance;
mod removal;
mod server;
#[cfg(test)]
mod servers_test;
pub(super) mod tie_break;
mod upgrade;

use axum::Router;
use farm_core::code::ConditionCode;
use farm_core::fact;
use farm_proto::{Rpc, v1};
pub(crate) use join_check::JoinCheck;
use maud::{Markup, html};

use crate::client::{Client, rpc};
use crate::console::{self, Answer, Page, Section, Visit, live, submit, url};
use crate::facts::{self, Fact};
use crate::language::texts;
use crate::problem::Problem;
use crate::ui::{self, Tone};

texts! {
    title = "Servers", "Serveurs";
    name = "Name", "Nom";
    state = "State", "État";
    address = "Address", "Adresse";
    room = "Room", "Salle";
    version = "Version", "Version";
    witness = "witness", "témoin";
    add_witness = "Add a witness", "Ajouter un témoin";
    choose = "Choose a server to begin maintenance, or to restart its daemon.",
        "Choisissez un serveur pour lancer une maintenance ou redémarrer son démon.";
    firewall = "Check the firewalls", "Vérifier les pare-feu";
    failover = "Failover", "Basculement";
    survival = "If something fails now", "Si une panne survenait maintenant";
    whole_room(room) = "the room {room}", "la salle {room}";
    survives(lost) = "Without {lost}, the service continues.", "Sans {lost}, le service continue.";
    fatal(lost) = "The service depends on {lost}.", "Le service dépend de {lost}.";
    recovery = "Recovering from quorum loss", "Reprise après une perte du quorum";
    recover = "Start the missing servers again if you can. If they are lost for good, make sure that they are switched off. Then stop farmd on one remaining server, and run this there as root: `farmctl recover`",
        "Redémarrez les serveurs manquants si possible. S’ils sont définitivement perdus, assurez-vous qu’ils sont éteints. Arrêtez ensuite farmd sur l’un des serveurs restants et exécutez-y ceci en tant que root : `farmctl recover`";
    open_on(node) = "Open this page on {node}", "Ouvrir cette page sur {node}";
    unconfirmed = "Nothing was changed. Tick the box to confirm.", "Rien n’a été modifié. Cochez la case pour confirmer.";
}

/// The box that confirms an action that cannot be undone.
const CONFIRMED: &str = "confirmed";

pub(super) fn routes() -> Router {
    Router::new()
        .route("/servers", live(show).merge(submit(invite)))
        .route("/servers/{node}", live(server::show).merge(submit(server::act)))
        .route("/servers/{node}/remove", live(removal::show).merge(submit(removal::remove)))
        .route("/firewall", console::show(firewall::show).merge(submit(firewall::open)))
        .route("/tie-break", live(tie_break::show).merge(submit(tie_break::act)))
        .route("/upgrade", submit(upgrade::finalize))
}

async fn show(client: Client, visit: Visit) -> Answer {
    Ok(page(&visit, &visit.recent.get(losses(&client)).await, &invitation::progress(&client, &visit)).into())
}

async fn invite(client: Client, visit: Visit) -> Answer {
    let role = if visit.form.has("witness") { v1::NodeRole::Witness } else { v1::NodeRole::Server };
    let invitation = invitation::create(&client, &visit, role).await?;
    Ok(page(&visit, &losses(&client).await, &invitation).into())
}

async fn losses(client: &Client) -> Vec<v1::Loss> {
    rpc!(client, cluster_check, v1::ClusterCheckRequest {}).unwrap_or_default().losses
}

fn page(visit: &Visit, losses: &[v1::Loss], invitation: &Markup) -> Page {
    let t = Texts(visit.language);
    let buttons = html! {
        form.buttons method="post" {
            (invitation::button(visit, true))
            @if visit.may(Rpc::invite) { button.button name="witness" { (t.add_witness()) } }
            @if visit.may(Rpc::firewall_check) { a.button href="/firewall" { (t.firewall()) } }
        }
    };
    let content = html! {
        (ui::title(t.0, t.title(), buttons))
        (invitation)
        section #servers .card data-live {
            (table(visit))
            @if visit.may(Rpc::maintenance_on) { p.foot.small.soft { (t.choose()) } }
        }
        div #outlook .two data-live {
            div.sections {
                @if visit.status.conditions.iter().any(|condition| condition.code == ConditionCode::NoLeader) {
                    (ui::card(t.recovery(), html! { p { (ui::with_code(&t.recover())) } }))
                }
                section.card { h2 { (t.survival()) } ul.rows { @for one in losses { (loss(visit, one)) } } }
            }
            div.sections { (ui::card(t.failover(), tie_break::summary(visit))) (upgrade::card(visit)) }
        }
    };
    Page::new(Section::Servers, t.title(), content).with_asset("copy.js")
}

pub(super) fn table(visit: &Visit) -> Markup {
    let (t, has_rooms) = (Texts(visit.language), visit.nodes().any(|(node, _)| !node.room.is_empty()));
    let columns =
        [t.name(), t.state(), t.address(), t.version()].into_iter().chain(has_rooms.then(|| t.room()));
    let cell = |label: String, value: &str| html! { td.num data-label=[(!value.is_empty()).then_some(label)] { (value) } };
    html! {
        table.list {
            thead { tr { @for name in columns { th scope="col" { (name) } } } }
            tbody {
                @for (node, status) in visit.nodes() {
                    tr data-key=(node.name) {
                        th scope="row" {
                            a href=(url(&["servers", &node.name], &[])) { (node.name) }
                            @if node.role() == v1::NodeRole::Witness { " " span.small.soft { (t.witness()) } }
                        }
                        td { (ui::node_badge(visit, status)) }
                        (cell(t.address(), &addresses(node)))
                        (cell(t.version(), &status.version))
                        @if has_rooms { (cell(t.room(), &node.room)) }
                    }
                }
            }
        }
    }
}

fn addresses(node: &v1::Node) -> String {
    node.addresses.iter().map(|address| address.ip.as_str()).collect::<Vec<_>>().join(", ")
}

fn loss(visit: &Visit, loss: &v1::Loss) -> Markup {
    let t = Texts(visit.language);
    let lost = if loss.node.is_empty() { t.whole_room(&loss.room) } else { loss.node.clone() };
    let Some(reason) = loss.reasons.first() else {
        return html! { li.marked { (ui::icon(Tone::Up)) (t.survives(lost)) } };
    };
    let fact = Fact { text: facts::say(t.0, reason, loss.coded_reasons.first()), ..Fact::default() }
        .with_remedy(t.0, &loss.cure, loss.coded_cure.as_ref());
    html! {
        li.marked {
            (ui::icon(if loss.gone { Tone::Failed } else { Tone::Wait }))
            div { p { (t.fatal(lost)) } div.small.soft { (ui::advice(visit, &fact)) } }
        }
    }
}

/// The heading of a page below the list.
fn heading(visit: &Visit, name: &str) -> Markup {
    html! { div { p.crumb { a href="/servers" { (Texts(visit.language).title()) } } h1 { (name) } } }
}

/// Links to the same page on the other servers that respond.
pub(super) fn other_consoles(visit: &Visit) -> Markup {
    let others = visit.servers().filter(|(node, status)| {
        node.id != visit.status.answered_by && status.console.starts_with("https://")
    });
    html! {
        div.buttons {
            @for (node, status) in others {
                a href={ (status.console.trim_end_matches('/')) (visit.here()) } { (Texts(visit.language).open_on(&node.name)) }
            }
        }
    }
}

/// The answer to a form without the tick at [`CONFIRMED`].
fn unconfirmed(visit: &Visit) -> Answer {
    let error = ui::error(Texts(visit.language).unconfirmed());
    Ok(Page::failure(visit, &error).with_status(axum::http::StatusCode::CONFLICT).into())
}

pub(super) fn no_action() -> Problem {
    Problem::new(
        "bad_request",
        fact!("form_without_action", "the form names no action"),
        fact!("reload_page", "reload the page"),
    )
}

/// Shows `problem` in the form that has caused it: the one whose button has the value `action`.
pub(super) fn refusal(visit: &Visit, action: &str, problem: Option<&Problem>) -> Markup {
    ui::problem(visit.language, problem.filter(|_| visit.form.get("do") == Some(action)))
}
