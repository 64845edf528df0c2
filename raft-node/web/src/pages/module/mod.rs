//! Operating a module: its state on all servers in this file, `control` for starting and stopping, and `weights`.

mod checks;
mod control;
mod instance;
#[cfg(test)]
mod module_test;
mod rolling;
mod standby;
mod texts;
mod weights;

use std::collections::BTreeSet;

use axum::Router;
use farm_proto::{Rpc, v1};
pub(super) use instance::Instance;
use instance::has_application;
use maud::{Markup, html};
use texts::Texts;

use super::logs::timeline;
use super::traffic::{self, Subject};
use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Section, Visit, live, live_per_address, submit, url};
use crate::problem::Result;
use crate::ui::{self, Tone};

/// Lines of output that are shown beside a state.
const OUTPUT_LINES: usize = 8;
/// Lines of output in which the reason of a failure is looked for.
const FAILURE_LINES: usize = 60;
/// The box that confirms an action after which clients may not be served.
const CONFIRMED: &str = "confirmed";

pub(super) fn routes() -> Router {
    let control = live(control::show).merge(submit(control::act));
    Router::new()
        .route("/modules/{module}", live_per_address(show).merge(submit(weights::change)))
        .route("/modules/{module}/active", submit(standby::activate))
        .route("/modules/{module}/rolling", submit(rolling::act))
        .route("/modules/{module}/everywhere", control.clone())
        .route("/modules/{module}/on/{node}", control)
}

/// The page that starts and stops a module on one server, or on all.
pub(super) fn control_url(module: &str, node: Option<&str>) -> String {
    match node {
        Some(node) => url(&["modules", module, "on", node], &[]),
        None => url(&["modules", module, "everywhere"], &[]),
    }
}

/// The addresses and ports of a module's services.
pub(super) fn addresses(module: &v1::Module) -> String {
    module.services.iter().map(address).collect::<Vec<_>>().join(", ")
}

fn address(service: &v1::Service) -> String {
    let (vip, port) = (&service.vip, farm_view::ports(service));
    let protocol = if service.protocol() == v1::Protocol::Udp { "/udp" } else { "" };
    if vip.contains(':') { format!("[{vip}]:{port}{protocol}") } else { format!("{vip}:{port}{protocol}") }
}

/// What the page shows besides the status.
#[derive(Default)]
struct Background {
    /// The first server on which the application has failed, with its last output.
    failure: Option<(String, Vec<String>)>,
    /// The server that serves the viewer's address.
    owner: Option<u64>,
    traffic: Markup,
}

impl Background {
    async fn read(client: &Client, visit: &Visit) -> Self {
        let Ok((module, status)) = visit.module(&visit.path.value("module")) else { return Self::default() };
        let (owner, traffic) = tokio::join!(
            owner(client, visit, module),
            traffic::card(client, visit, Subject::Module(&module.name))
        );
        let mut background = Self { owner, failure: None, traffic };
        if let Some(life) = status.lives.iter().find(|life| life.failed) {
            let node = visit.node_name(life.node);
            let lines = timeline::output(client, &module.name, &node, FAILURE_LINES).await;
            background.failure = lines.ok().map(|lines| (node, telling(lines)));
        }
        background
    }
}

/// The last lines of the application, each once. Retries would bury them under repetitions and Farm's own lines.
fn telling(lines: Vec<String>) -> Vec<String> {
    let text = |line: &str| timeline::split_time(line).map_or(line, |(_, text)| text).to_owned();
    // What Farm has found before a script, such as a taken port, is often the reason.
    let is_own =
        |line: &str| text(line).strip_prefix("farm: ").is_some_and(|own| !own.starts_with("before "));
    let (is_silent, mut seen) = (lines.iter().all(|line| is_own(line)), BTreeSet::new());
    let newest =
        lines.into_iter().rev().filter(|line| (is_silent || !is_own(line)) && seen.insert(text(line)));
    let mut kept: Vec<String> = newest.take(OUTPUT_LINES).collect();
    kept.reverse();
    kept
}

async fn owner(client: &Client, visit: &Visit, module: &v1::Module) -> Option<u64> {
    let address = visit.address.filter(|address| !address.is_loopback())?;
    let is_by_address = |service: &&v1::Service| {
        service.criterion() != v1::Criterion::SourcePort && service.vip.contains(':') == address.is_ipv6()
    };
    let service = module.services.iter().find(is_by_address)?;
    let (port, v1::Service { vip, protocol, vlan, .. }) =
        (*farm_view::port_range(service).end(), service.clone());
    let request =
        v1::ExplainRequest { client: address.to_string(), client_port: 0, vip, protocol, port, vlan };
    // The owner is known without the slow query of the filter.
    let client = Client { dry_run: true, ..client.clone() };
    Some(rpc!(client, explain, request).ok()?.owner).filter(|owner| *owner != 0)
}

async fn show(client: Client, visit: Visit) -> Answer {
    let background = visit.recent.get(Background::read(&client, &visit)).await;
    Ok(page(&visit, &background, &weights::Outcome::default())?.into())
}

fn page(visit: &Visit, background: &Background, outcome: &weights::Outcome) -> Result<Page> {
    let t = Texts(visit.language);
    let (module, status) = visit.module(&visit.path.value("module"))?;
    let instances = Instance::all(visit, module, status);
    let content = html! {
        div #module .sections data-live {
            div {
                (ui::title(t.0, &module.name, buttons(visit, module, &instances)))
                p.soft role="status" {
                    @if has_application(module) && status.mirror.is_none() && status.standby.is_none() { (t.runs_on(instances.iter().filter(|one| one.is_up()).count(), instances.len())) " " }
                    @if !module.services.is_empty() { (t.address()) " " (links(module)) ". " }
                    @if let Some(owner) = background.owner { (t.your_server(visit.node_name(owner))) " " }
                    @if visit.may(Rpc::firewall_check) && !module.services.is_empty() {
                        a.small href=(url(&["firewall"], &[("module", &module.name)])) { (t.firewalls()) }
                    }
                }
            }
            (super::editor::applied(visit, module, status))
            (rolling::section(visit, &module.name, status))
            (super::mirror::section(visit, status))
            (standby::section(visit, module, status))
            section.card {
                h2 { (t.servers()) }
                (servers(t, &instances))
                (standby::priorities(visit, module))
            }
            (draining(t, status))
            @if let Some((node, lines)) = &background.failure { (output(t, &t.failed_on(node), &module.name, node, lines)) }
            (background.traffic)
        }
        @if visit.may(Rpc::module_weight) && module.kind() != v1::ModuleKind::Light && status.mirror.is_none() && status.standby.is_none() { (weights::form(visit, module, outcome)) }
    };
    Ok(Page::new(Section::Overview, &module.name, content).with_asset("weights.js"))
}

/// The addresses, with links for the ports of web servers.
fn links(module: &v1::Module) -> Markup {
    html! {
        @for (index, service) in module.services.iter().enumerate() {
            @if index > 0 { ", " }
            @let address = address(service);
            @match (service.protocol(), service.port) {
                (v1::Protocol::Tcp, 80 | 8080) => a href={ "http://" (address) "/" } { (address) }
                (v1::Protocol::Tcp, 443 | 8443) => a href={ "https://" (address) "/" } { (address) }
                _ => b { (address) }
            }
        }
    }
}

fn buttons(visit: &Visit, module: &v1::Module, instances: &[Instance]) -> Markup {
    let (t, name) = (Texts(visit.language), &module.name);
    let offers = |can: fn(&Instance) -> bool| visit.may(Rpc::module_control) && instances.iter().any(can);
    html! {
        @if offers(|one| one.can_start()) {
            form.buttons method="post" action=(control_url(name, None)) {
                button.button.first name="do" value="start" { (t.start(t.all_servers())) }
            }
        }
        a.button href=(url(&["logs"], &[("module", name)])) { (t.log()) }
        @if visit.may(Rpc::module_apply) && module.definition.is_some() { a.button href=(url(&["modules", name, "edit"], &[])) { (t.edit()) } }
        @if offers(|one| one.can_stop() || one.is_draining()) { a.button href=(control_url(name, None)) { (t.stop_or_restart()) } }
    }
}

fn servers(t: Texts, instances: &[Instance]) -> Markup {
    html! {
        table.list.grid {
            thead { tr { @for name in [t.server(), t.state(), t.share_and_traffic(), t.open_connections()] { th scope="col" { (name) } } } }
            tbody {
                @for one in instances {
                    tr data-key=(one.node.name) {
                        th scope="row" { (one.node.name) }
                        td { (one.link()) (one.reason()) }
                        td { (one.share()) }
                        @match one.open_connections() {
                            Some(count) => td.num data-label=(t.open_connections()) { (count) }
                            None => td {}
                        }
                    }
                }
            }
        }
    }
}

fn draining(t: Texts, status: &v1::ModuleStatus) -> Markup {
    html! { @if let Some(count @ 1..) = status.sockets_draining { p.marked { (ui::icon(Tone::Wait)) (t.draining(count)) } } }
}

fn output(t: Texts, heading: &str, module: &str, node: &str, lines: &[String]) -> Markup {
    html! {
        section #output .card {
            h2 { (heading) }
            ol.rows.journal {
                @for line in lines {
                    @match timeline::split_time(line) {
                        Some((time, text)) => li data-key=(time) { (ui::time(time)) span.mono { (text) } }
                        None => li { span.mono { (line) } }
                    }
                }
            }
            p.foot { a href=(url(&["logs"], &[("module", module), ("node", node)])) { (t.log()) } }
        }
    }
}

/// A failed preview does not forbid the action, because an operator must be able to stop an application in a broken farm.
fn needs_confirmation(preview: &Result<v1::Consequences>) -> bool {
    preview.as_ref().map_or(true, ui::ends_service)
}

/// The consequences of an action, with the box that confirms them if that is needed.
fn consequences(visit: &Visit, preview: &Result<v1::Consequences>) -> Markup {
    let t = Texts(visit.language);
    let (text, confirmation) = match preview {
        Ok(consequences) => (ui::consequences(visit, consequences), t.accept_outage()),
        Err(problem) => (ui::problem(t.0, Some(problem)), t.accept_unknown()),
    };
    html! { (text) @if needs_confirmation(preview) { (ui::checkbox(CONFIRMED, confirmation, false)) } }
}
