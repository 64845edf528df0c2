//! The first visit: `setup` creates the first administrator, and this page leads from there to a running application.
//! Each step is derived from the state of the farm, so it can be left for later, or continued on another server.

mod setup;

use axum::Router;
use farm_proto::{Rpc, v1};
use maud::{Markup, html};

use super::servers::{self, invitation, tie_break};
use crate::client::Client;
use crate::console::{Answer, Page, Section, Visit, live, submit, url};
use crate::language::texts;
use crate::ui::{self, Tone};

texts! {
    title = "Set up your farm", "Configurer votre ferme";
    about(farm) = "The farm {farm} is running. You can leave each of these steps for later.",
        "La ferme {farm} fonctionne. Chacune de ces étapes peut être remise à plus tard.";
    done = "Done", "Terminé";
    servers = "1. Servers", "1. Serveurs";
    one_server = "A farm needs a second server to survive a failure. Install Farm there, then add it here.",
        "Pour résister à une panne, une ferme a besoin d’un deuxième serveur. Installez-y Farm, puis ajoutez-le ici.";
    failover = "2. Failover", "2. Basculement";
    application = "3. Application", "3. Application";
    module_about = "A module starts your application on every server, watches it, and gives it one address for all clients.",
        "Un module démarre votre application sur chaque serveur, la surveille et lui donne une adresse unique pour tous les clients.";
    add_module = "Add a module", "Ajouter un module";
    warnings = "Your browser warns about each new certificate until it trusts the farm.",
        "Votre navigateur signale chaque nouveau certificat tant qu’il ne fait pas confiance à la ferme.";
    trust = "Get the farm’s certificate", "Obtenir le certificat de la ferme";
    drill = "Run a drill", "Lancer un exercice";
}

pub(super) fn routes() -> Router {
    let show = |client, visit| async move { Ok(page(&visit, &invitation::progress(&client, &visit)).into()) };
    setup::routes().route("/welcome", live(show).merge(submit(invite)))
}

async fn invite(client: Client, visit: Visit) -> Answer {
    let invitation = invitation::create(&client, &visit, v1::NodeRole::Server).await?;
    Ok(page(&visit, &invitation).into())
}

fn page(visit: &Visit, invitation: &Markup) -> Page {
    let t = Texts(visit.language);
    let has_servers = visit.servers().count() > 1;
    let has_failover = has_servers && tie_break::is_decided(visit);
    let content = html! {
        div.narrow.sections {
            div { (ui::title(t.0, t.title(), "")) p.soft { (t.about(&visit.status.name)) } }
            section.card {
                div #servers data-live {
                    div.pad { (heading(t, &t.servers(), has_servers)) }
                    (servers::table(visit))
                }
                div.foot.stack {
                    form #add .stack method="post" data-live {
                        @if !has_servers { p { (t.one_server()) } }
                        div.buttons { (invitation::button(visit, !has_servers)) }
                    }
                    (invitation)
                }
            }
            section #failover .card.pad.stack data-live {
                (heading(t, &t.failover(), has_failover))
                (tie_break::summary(visit))
            }
            (application(visit, has_failover))
            p.small.soft { (t.warnings()) " " a href="/access" { (t.trust()) } }
        }
    };
    Page::new(Section::Overview, t.title(), content).with_asset("copy.js")
}

fn heading(t: Texts, name: &str, is_done: bool) -> Markup {
    html! { div.buttons { h2 { (name) } @if is_done { (ui::badge(Tone::Up, t.done())) } } }
}

fn application(visit: &Visit, is_next: bool) -> Markup {
    let (t, is_done) = (Texts(visit.language), !visit.status.modules.is_empty());
    html! {
        section #application .card.pad.stack data-live {
            (heading(t, &t.application(), is_done))
            p { (t.module_about()) }
            div.buttons {
                @if visit.may(Rpc::module_apply) { a.button.first[is_next && !is_done] href="/new-module" { (t.add_module()) } }
                @if is_done && visit.may(Rpc::drill) { a.button.first[is_next] href="/drills" { (t.drill()) } }
                @for (module, _) in visit.modules() { a href=(url(&["modules", &module.name], &[])) { (module.name) } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::fake;
    use crate::language::Language;

    #[test]
    fn only_the_next_step_is_emphasized() {
        for (servers, next) in [(1, "Add a server"), (2, "Choose what decides"), (3, "Add a module")] {
            let mut visit = fake::visit(Language::English, v1::UserRole::Admin);
            fake::status(&mut visit).nodes = (1..=servers).map(fake::node).collect();
            fake::status(&mut visit).modules.clear();
            let html = fake::render(&visit, &page(&visit, &Markup::default()));
            let buttons = html.split_once("<main").unwrap().1.split("\"button first\"").skip(1);
            assert_eq!(buttons.filter_map(|rest| rest.split(['>', '<']).nth(1)).collect::<Vec<_>>(), [next]);
        }
    }
}
