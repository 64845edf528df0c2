//! Drills: the choice of a failure with its dry run in this file, then its `report`. `diagnosis` has the tests that do not
//! affect clients.

mod diagnosis;
mod report;

use axum::Router;
use farm_proto::{Rpc, v1};
use farm_telemetry::journal::now_ms;
use maud::{Markup, html};

use super::servers::other_consoles;
use crate::client::{Client, rpc};
use crate::console::{self, Answer, Form, Page, Section, Visit, live, redirect, submit, url};
use crate::facts::{self, Fact};
use crate::language::texts;
use crate::problem::Result;
use crate::ui::{self, Tone};

texts! {
    title = "Drills", "Exercices";
    about = "A drill causes a failure on purpose, to prove that failover works. It affects clients like a real failure.",
        "Un exercice provoque une panne volontaire pour prouver que le basculement fonctionne. Les clients la subissent comme une vraie panne.";
    failures = "What fails?", "Quelle panne ?";
    hangs(node) = "{node} hangs", "{node} se fige";
    crashes(module, node) = "{module} crashes on {node}", "{module} s’arrête brutalement sur {node}";
    safe = "Dry run: the farm would survive this now.", "Simulation : la ferme résisterait à cette panne.";
    refused = "This drill cannot run now.", "Cet exercice est impossible pour le moment.";
    no_clients(node) = "{node} has no clients that this failure would affect, so the drill would prove nothing.",
        "{node} n’a aucun client que cette panne toucherait : l’exercice ne prouverait rien.";
    own(node) = "This page comes from {node}, and would hang with it. Start this drill from another server.",
        "Cette page provient de {node} et se figerait avec lui. Lancez cet exercice depuis un autre serveur.";
    at_once = "At once", "Tout de suite";
    frozen(node) = "The daemon of {node} is frozen. The connections that are open on that server are cut.",
        "Le démon de {node} est figé. Les connexions ouvertes sur ce serveur sont coupées.";
    killed(module, node) = "The processes of {module} on {node} are killed. Their open connections are cut.",
        "Les processus de {module} sur {node} sont tués. Leurs connexions ouvertes sont coupées.";
    then = "Then", "Ensuite";
    failover(percent, module) = "{percent} % of the clients of {module} are not served until another server takes over.",
        "{percent} % des clients de {module} ne sont plus servis jusqu’à ce qu’un autre serveur prenne le relais.";
    all_wait = "The other clients also wait briefly, while the tie-break decides.",
        "Les autres clients attendent aussi un instant, le temps que l’arbitrage décide.";
    after(time) = "After {time}", "Après {time}";
    resumes(node) = "{node} returns automatically, even if you close this page.",
        "{node} revient automatiquement, même si vous fermez cette page.";
    finally = "Finally", "Enfin";
    restarts = "Farm restarts the application. That counts towards its restart limit.",
        "Farm redémarre l’application. Cela compte dans sa limite de redémarrages.";
    start = "Start the drill", "Lancer l’exercice";
    diagnosis = "Doctor and notifications", "Diagnostic et notifications";
    servers = "Show the servers", "Afficher les serveurs";
    not_allowed = "Your role does not allow drills and tests.", "Votre rôle ne permet ni les exercices ni les tests.";
}

/// What fails: the application of `module` on `node` or, if `module` is empty, the node.
#[derive(Default, PartialEq, Eq)]
struct Target {
    node: String,
    module: String,
}

impl Target {
    fn read(values: &Form) -> Self {
        Self { node: values.value("node"), module: values.value("module") }
    }

    /// The one in the query, or a server that this page can watch.
    fn chosen(visit: &Visit) -> Self {
        if visit.query.has("node") {
            return Self::read(&visit.query);
        }
        let server =
            visit.servers().min_by_key(|(node, _)| (node.id == visit.status.answered_by, &node.name));
        Self { node: server.map(|(node, _)| node.name.clone()).unwrap_or_default(), module: String::new() }
    }

    fn all(visit: &Visit) -> Vec<Self> {
        // The application of a mirror restarts on the same server, so there is no takeover to report.
        let applications = visit.modules().filter(|(module, status)| {
            !module.services.is_empty() && !status.lives.is_empty() && status.mirror.is_none()
        });
        let modules = [""].into_iter().chain(applications.map(|(module, _)| module.name.as_str()));
        modules
            .flat_map(|module| {
                visit.servers().map(move |(node, _)| Self { node: node.name.clone(), module: module.into() })
            })
            .collect()
    }

    fn name(&self, visit: &Visit) -> String {
        let t = Texts(visit.language);
        if self.module.is_empty() { t.hangs(&self.node) } else { t.crashes(&self.module, &self.node) }
    }

    fn request(&self, dry_run: bool) -> v1::DrillRequest {
        v1::DrillRequest {
            node: self.node.clone(),
            module: self.module.clone(),
            dry_run,
            ..Default::default()
        }
    }

    /// The modules whose clients it serves now, each with its buckets.
    fn shares<'a>(&self, visit: &'a Visit) -> Vec<(&'a str, u32)> {
        let modules =
            visit.modules().filter(|(module, _)| self.module.is_empty() || module.name == self.module);
        let is_own = |share: &&v1::Share| share.buckets > 0 && visit.node_name(share.node) == self.node;
        modules
            .filter_map(|(module, status)| {
                Some((module.name.as_str(), status.shares.iter().find(is_own)?.buckets))
            })
            .collect()
    }
}

pub(super) fn routes() -> Router {
    Router::new()
        .route("/drills", live(show).merge(submit(start)))
        .route("/drills/report", live(report::show))
        .route("/doctor", console::show(diagnosis::show).merge(submit(diagnosis::run)))
}

async fn show(client: Client, visit: Visit) -> Answer {
    if !visit.may(Rpc::drill) {
        return Ok(not_allowed(&visit).into());
    }
    let target = Target::chosen(&visit);
    let dry_run = visit.recent.get(async { rpc!(client, drill, target.request(true)) }).await;
    Ok(page(&visit, &target, &dry_run).into())
}

async fn start(client: Client, visit: Visit) -> Answer {
    let (target, requested_ms) = (Target::read(&visit.form), now_ms());
    let is_mirror = |name| visit.module(name).is_ok_and(|(_, status)| status.mirror.is_some());
    let only_mirrors = target.shares(&visit).into_iter().all(|(module, _)| is_mirror(module));
    let stays =
        |name| is_mirror(name) || visit.module(name).is_ok_and(|(_, status)| status.standby.is_some());
    let only_standby = !only_mirrors && target.shares(&visit).into_iter().all(|(module, _)| stays(module));
    let planned = rpc!(client, drill, target.request(false))?;
    let drill = report::Drill {
        target,
        began_ms: requested_ms + planned.begins_in_ms,
        for_ms: planned.for_ms,
        only_mirrors,
        only_standby,
    };
    Ok(redirect(&drill.url()))
}

fn not_allowed(visit: &Visit) -> Page {
    let t = Texts(visit.language);
    Page::new(Section::Overview, t.title(), ui::dialog(t.title(), html! { p { (t.not_allowed()) } }))
}

fn page(visit: &Visit, chosen: &Target, dry_run: &Result<v1::DrillResponse>) -> Page {
    let t = Texts(visit.language);
    let content = html! {
        (ui::title(t.0, t.title(), html! { a.button href="/doctor" { (t.diagnosis()) } }))
        p { (t.about()) }
        div #drill .two data-live {
            (ui::card(chosen.name(visit), verdict(visit, chosen, dry_run)))
            nav.card aria-label=(t.failures()) {
                h2 { (t.failures()) }
                ul.rows {
                    @for target in Target::all(visit) {
                        @let path = url(&["drills"], &[("node", &target.node), ("module", &target.module)]);
                        li data-key=(path) {
                            @if target == *chosen { b aria-current="true" { (target.name(visit)) } } @else { a href=(path) { (target.name(visit)) } }
                        }
                    }
                }
            }
        }
    };
    Page::new(Section::Overview, t.title(), content)
}

fn verdict(visit: &Visit, target: &Target, dry_run: &Result<v1::DrillResponse>) -> Markup {
    let (t, Target { node, module }) = (Texts(visit.language), target);
    match dry_run {
        Err(problem) => html! {
            (ui::notice(Tone::Wait, html! { p { b { (t.refused()) } } (ui::fact(t.0, &Fact { remedy: None, ..facts::problem(t.0, problem) })) }))
            p { a href="/servers" { (t.servers()) } }
        },
        Ok(_) if target.shares(visit).is_empty() => ui::notice(Tone::Stop, t.no_clients(node)),
        Ok(plan) => html! {
            (ui::notice(Tone::Up, t.safe()))
            (consequences(visit, target, plan))
            @if module.is_empty() && plan.node == visit.status.answered_by {
                p { (t.own(node)) }
                (other_consoles(visit))
            } @else {
                form.buttons method="post" data-key=(node) {
                    (ui::hidden("node", node))
                    (ui::hidden("module", module))
                    button.button.risky { (t.start()) }
                }
            }
        },
    }
}

fn consequences(visit: &Visit, target: &Target, plan: &v1::DrillResponse) -> Markup {
    let (t, Target { node, module }) = (Texts(visit.language), target);
    let mut clients: Vec<_> = target
        .shares(visit)
        .into_iter()
        .map(|(module, buckets)| t.failover(ui::percent(buckets), module))
        .collect();
    if module.is_empty() && visit.status.voters.len() == 2 && visit.status.voters.contains(&plan.node) {
        clients.push(t.all_wait());
    }
    let (failure, end) = if module.is_empty() {
        (t.frozen(node), (t.after(t.0.duration(plan.for_ms)), t.resumes(node)))
    } else {
        (t.killed(module, node), (t.finally(), t.restarts()))
    };
    ui::steps([(t.at_once(), failure), (t.then(), clients.join(" ")), end])
}
