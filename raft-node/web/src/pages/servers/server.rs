//! One server or witness.

use farm_core::code::ConditionCode;
use farm_proto::{Rpc, v1};
use farm_view::Open;
use maud::{Markup, html};

use super::{addresses, heading, maintenance, no_action, refusal};
use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Section, Visit, redirect, url};
use crate::facts;
use crate::language::texts;
use crate::pages::logs::timeline;
use crate::pages::module::Instance;
use crate::pages::traffic::{self, Subject};
use crate::problem::{Problem, Result};
use crate::ui::{self, Field, Tone};

texts! {
    witness = "A witness votes, but serves no clients.", "Un témoin vote, mais ne sert aucun client.";
    events = "Latest events", "Derniers événements";
    no_events = "None of the farm’s recent events concerns this node.", "Aucun événement récent de la ferme ne concerne ce nœud.";
    log = "Logs of this node", "Journaux de ce nœud";
    daemon = "Daemon", "Démon";
    restart_about = "A restart loads the installed version of farmd and its farmd.toml. Applications keep running, and clients notice nothing.",
        "Un redémarrage charge la version installée de farmd et son farmd.toml. Les applications restent en marche et les clients ne remarquent rien.";
    restart = "Restart the daemon", "Redémarrer le démon";
    restart_requested = "The restart was requested. The latest events show its result.",
        "Le redémarrage a été demandé. Son résultat figure dans les derniers événements.";
    location = "Location", "Emplacement";
    room_hint = "Servers in one room can fail together. Use lower-case letters, digits and hyphens, or leave it empty.",
        "Les serveurs d’une même salle peuvent tomber en panne ensemble. Utilisez des minuscules, des chiffres et des tirets, ou laissez vide.";
    save_room = "Save the room", "Enregistrer la salle";
    in_room(room) = "room {room}", "salle {room}";
    remove(node) = "Remove {node} from the farm…", "Retirer {node} de la ferme…";
}

/// Events on the page.
const EVENTS_SHOWN: usize = 6;
/// Events of the farm from which they are chosen.
const EVENTS_READ: usize = 200;

/// What the page shows besides the status.
pub(super) struct Background {
    pub(super) maintenance: Result<v1::Consequences>,
    pub(super) events: Vec<v1::Event>,
    pub(super) traffic: Markup,
}

impl Background {
    async fn read(client: &Client, visit: &Visit) -> Self {
        let node = visit.path.value("node");
        let (maintenance, events, traffic) = tokio::join!(
            maintenance::preview(client, visit),
            timeline::events(client, "", "", EVENTS_READ),
            traffic::card(client, visit, Subject::Server(&node))
        );
        Self { maintenance, events: events.unwrap_or_default(), traffic }
    }
}

pub(super) async fn show(client: Client, visit: Visit) -> Answer {
    Ok(page(&visit, &*visit.recent.get(Background::read(&client, &visit)).await, None)?.into())
}

pub(super) async fn act(client: Client, visit: Visit) -> Answer {
    let node = visit.path.value("node");
    let done = match visit.form.value("do").as_str() {
        "restart" => return restart(&client, &visit).await,
        "begin" | "cut" => rpc!(client, maintenance_on, maintenance::request(&visit)?),
        "end" => rpc!(client, maintenance_off, v1::MaintenanceOffRequest { node }),
        "room" => {
            let room =
                visit.form.value("room").to_lowercase().split_whitespace().collect::<Vec<_>>().join("-");
            rpc!(client, node_set, v1::NodeSetRequest { node, room: Some(room), ..Default::default() })
        }
        _ => return Err(no_action()),
    };
    Ok(match done {
        Ok(_) => redirect(visit.here()),
        Err(problem) => page(&visit, &Background::read(&client, &visit).await, Some(&problem))?.into(),
    })
}

/// Answers with the page itself, because the daemon that restarts may be the one to which a redirection would lead.
async fn restart(client: &Client, visit: &Visit) -> Answer {
    let background = Background::read(client, visit).await;
    let problem = rpc!(client, node_restart, v1::NodeRestartRequest { node: visit.path.value("node") }).err();
    Ok(page(visit, &background, problem.as_ref())?.into())
}

pub(super) fn page(visit: &Visit, background: &Background, problem: Option<&Problem>) -> Result<Page> {
    let t = Texts(visit.language);
    let (node, status) = visit.node(&visit.path.value("node"))?;
    let content = html! {
        (heading(visit, &node.name))
        div.two {
            div.sections {
                (state(visit, node, status))
                (background.traffic)
                (events(visit, node, &background.events))
            }
            div.sections {
                @if visit.may(Rpc::maintenance_on) && node.role() != v1::NodeRole::Witness {
                    (maintenance::form(visit, &node.name, status, &background.maintenance, problem))
                }
                @if visit.may(Rpc::node_restart) { (daemon(visit, problem)) }
                @if visit.may(Rpc::node_set) { (room(visit, node, problem)) }
                @if visit.may(Rpc::leave) {
                    div.buttons { a.button href=(url(&["servers", &node.name, "remove"], &[])) { (t.remove(&node.name)) } }
                }
            }
        }
    };
    Ok(Page::new(Section::Servers, &node.name, content).with_problem(problem))
}

fn state(visit: &Visit, node: &v1::Node, status: &v1::NodeStatus) -> Markup {
    let t = Texts(visit.language);
    let has_card =
        |open: &Open| open.word == ConditionCode::NodeMaintenance && visit.may(Rpc::maintenance_on);
    let instances = visit.modules().flat_map(|(module, status)| Instance::all(visit, module, status));
    html! {
        section #server .card data-live {
            div.pad.stack {
                p.buttons {
                    span #state role="status" { (ui::node_badge(visit, status)) }
                    span.soft.num {
                        (addresses(node))
                        @if !status.version.is_empty() { " · farmd " (status.version) }
                        @if !node.room.is_empty() { " · " (t.in_room(&node.room)) }
                    }
                }
                @if node.role() == v1::NodeRole::Witness { p { (t.witness()) } }
                @for open in Open::all(&visit.status).iter().filter(|open| open.resource == node.name && !has_card(open)) {
                    div { (ui::advice(visit, &facts::condition(t.0, &visit.status, open))) }
                }
            }
            table.list.grid { tbody {
                @for one in instances.filter(|one| one.node.id == node.id) {
                    tr data-key=(one.module.name) {
                        th scope="row" { a href=(url(&["modules", &one.module.name], &[])) { (one.module.name) } }
                        td { (one.link()) (one.reason()) }
                        td { (one.share()) }
                    }
                }
            } }
        }
    }
}

fn events(visit: &Visit, node: &v1::Node, all: &[v1::Event]) -> Markup {
    let t = Texts(visit.language);
    let is_own = |event: &v1::Event| {
        let is_local = event.index == 0 && event.node == node.id && visit.module(&event.resource).is_ok();
        event.resource == node.name || event.also.contains(&node.name) || is_local
    };
    let notable = all.iter().rev().filter(|event| is_own(event) && timeline::is_notable(event));
    let shown: Vec<&v1::Event> = notable.take(EVENTS_SHOWN).collect();
    html! {
        section #events .card data-live {
            h2 { (t.events()) }
            @if shown.is_empty() { p.pad.soft { (t.no_events()) } }
            ol.rows.journal {
                @for event in shown {
                    li data-key=(event.id) { (ui::time(farm_view::median_time_ms(event))) span.lines { (timeline::describe(visit, event)) } }
                }
            }
            p.foot { a href=(url(&["logs"], &[("node", &node.name)])) { (t.log()) } }
        }
    }
}

fn daemon(visit: &Visit, problem: Option<&Problem>) -> Markup {
    let t = Texts(visit.language);
    html! {
        form #daemon .card.pad.stack method="post" {
            h2 { (t.daemon()) }
            p { (t.restart_about()) }
            (refusal(visit, "restart", problem))
            @if problem.is_none() && visit.form.get("do") == Some("restart") { (ui::notice(Tone::Up, t.restart_requested())) }
            div.buttons { button.button name="do" value="restart" { (t.restart()) } }
        }
    }
}

fn room(visit: &Visit, node: &v1::Node, problem: Option<&Problem>) -> Markup {
    let t = Texts(visit.language);
    html! {
        form #location .card.pad.stack method="post" data-draft={ "room " (node.name) } {
            h2 { (t.location()) }
            (Field::new(&visit.form, "room", super::Texts(t.0).room()).or(&node.room).hint(t.room_hint()).text())
            (refusal(visit, "room", problem))
            div.buttons { button.button name="do" value="room" { (t.save_room()) } }
        }
    }
}
