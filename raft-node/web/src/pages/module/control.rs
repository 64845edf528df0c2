//! Starts, stops and restarts a module on one server or on all. The page shows the consequences before the click.

use axum::http::StatusCode;
use farm_core::fact;
use farm_proto::Rpc;
use farm_proto::v1::{self, ModuleAction, PreviewAction};
use maud::{Markup, html};

use super::instance::{Instance, has_application};
use super::texts::Texts;
use super::{
    CONFIRMED, OUTPUT_LINES, checks, consequences, control_url, draining, needs_confirmation, output, servers,
};
use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Section, Visit, redirect, url};
use crate::pages::logs::timeline;
use crate::problem::{Problem, Result};
use crate::{facts, ui};

/// What the page shows besides the status.
pub(super) struct Background {
    pub(super) stop: Result<v1::Consequences>,
    pub(super) restart: Result<v1::Consequences>,
    pub(super) output: Vec<String>,
}

impl Background {
    async fn read(client: &Client, visit: &Visit) -> Self {
        let output = async {
            timeline::output(client, visit.path.get("module")?, visit.path.get("node")?, OUTPUT_LINES)
                .await
                .ok()
        };
        let (stop, restart, output) = tokio::join!(
            preview(client, visit, PreviewAction::Stop),
            preview(client, visit, PreviewAction::Restart),
            output
        );
        Self { stop, restart, output: output.unwrap_or_default() }
    }
}

async fn preview(client: &Client, visit: &Visit, action: PreviewAction) -> Result<v1::Consequences> {
    if !visit.may(Rpc::module_control) {
        return Ok(v1::Consequences::default());
    }
    let (module, node) = (visit.path.value("module"), visit.path.value("node"));
    rpc!(client, preview, v1::PreviewRequest { action: action.into(), module, node, ..Default::default() })
}

pub(super) async fn show(client: Client, visit: Visit) -> Answer {
    let background = visit.recent.get(Background::read(&client, &visit)).await;
    Ok(page(&visit, &background, None)?.into())
}

/// Other pages send their start buttons here too, so a refusal is an error that any page can show.
pub(super) async fn act(client: Client, visit: Visit) -> Answer {
    let (t, request) = (Texts(visit.language), request(&visit)?);
    let risk = match request.action() {
        ModuleAction::Stop => Some(PreviewAction::Stop),
        ModuleAction::Restart => Some(PreviewAction::Restart),
        _ => None,
    };
    // The preview is repeated, because another server may have failed since the page was rendered.
    if let Some(action) = risk
        && !visit.form.has(CONFIRMED)
        && needs_confirmation(&preview(&client, &visit, action).await)
    {
        let page = page(&visit, &Background::read(&client, &visit).await, Some(&t.unconfirmed()))?;
        return Ok(page.with_status(StatusCode::CONFLICT).into());
    }
    let next = match visit.path.get("node") {
        None => url(&["modules", &request.module], &[]),
        node => control_url(&request.module, node),
    };
    let mut refused = rpc!(client, module_control, request)?.nodes;
    refused.retain(|node| !node.failed.is_empty());
    if refused.is_empty() {
        return Ok(redirect(&next));
    }
    let causes = html! {
        @for node in refused { p { (t.refused_by(node.name, facts::clause(t.0, &node.failed, node.coded_failed.as_ref()))) } }
    };
    Ok(Page::failure(&visit, &ui::error(causes)).with_status(StatusCode::CONFLICT).into())
}

fn request(visit: &Visit) -> Result<v1::ModuleControlRequest> {
    let (module, node) = (visit.path.value("module"), visit.path.value("node"));
    let mut request = v1::ModuleControlRequest { module, node, ..Default::default() };
    let wanted = visit.form.value("do");
    let (verb, check) = wanted.split_once(' ').unwrap_or((&wanted, ""));
    let action = match verb {
        "start" => ModuleAction::Start,
        "stop" | "cut" => ModuleAction::Stop,
        "restart" => ModuleAction::Restart,
        "mount" => ModuleAction::Mount,
        "unmount" => ModuleAction::Unmount,
        "enable" => ModuleAction::CheckOn,
        "disable" => {
            request.until_ms = checks::until_ms(&visit.form);
            ModuleAction::CheckOff
        }
        _ => {
            return Err(Problem::new(
                "bad_request",
                fact!("form_without_action", "the form names no action"),
                fact!("reload_page", "reload the page"),
            ));
        }
    };
    Ok(v1::ModuleControlRequest {
        action: action.into(),
        no_drain: verb == "cut",
        resource: check.into(),
        ..request
    })
}

pub(super) fn page(visit: &Visit, background: &Background, error: Option<&str>) -> Result<Page> {
    let (t, node) = (Texts(visit.language), visit.path.get("node"));
    let (module, status) = visit.module(&visit.path.value("module"))?;
    node.map(|node| visit.node(node)).transpose()?;
    let mut instances = Instance::all(visit, module, status);
    instances.retain(|one| node.is_none_or(|node| node == one.node.name));
    let single = node.and(instances.first());
    let title = node.map_or_else(|| t.everywhere(&module.name), |node| t.on(&module.name, node));
    let content = html! {
        div.narrow.stack {
            div { p.crumb { a href=(url(&["modules", &module.name], &[])) { (module.name) } } h1 { (title) } }
            @if let Some(error) = error { (ui::error(error)) }
            div #control .stack data-live {
                section.card { @if let Some(one) = single { (state(t, one)) } @else { h2 { (t.servers()) } (servers(t, &instances)) } }
                (draining(t, status))
                @if visit.may(Rpc::module_control) { (actions(visit, &instances, background)) }
                @if let Some(one) = single {
                    @if let Some(life) = one.life { (checks::card(visit, life)) }
                    @if !background.output.is_empty() { (output(t, &t.last_lines(), &module.name, &one.node.name, &background.output)) }
                }
            }
        }
    };
    Ok(Page::new(Section::Overview, title, content))
}

fn state(t: Texts, instance: &Instance) -> Markup {
    html! {
        div.pad.stack {
            p.buttons {
                span #state role="status" { (instance.badge()) }
                @if let Some(life) = instance.life.filter(|life| life.since_ms > 0) { span.soft { (t.since()) " " (ui::time(life.since_ms)) } }
            }
            (instance.reason())
            @let share = instance.share();
            @if !share.0.is_empty() { div.shares { span.small.soft { (t.share()) } (share) } }
            @if !has_application(instance.module) { p.soft { (t.no_application()) } }
        }
    }
}

fn actions(visit: &Visit, instances: &[Instance], background: &Background) -> Markup {
    let t = Texts(visit.language);
    let place = visit.path.get("node").map_or_else(|| t.all_servers(), String::from);
    let can_roll = instances.iter().filter(|one| one.is_up()).count() > 1;
    let risky = |verb: &str, heading: String, preview, name: String| {
        html! {
            form.card.pad.stack id=(verb) method="post" {
                h2 { (heading) }
                (consequences(visit, preview))
                div.buttons { button.button.risky[verb == "stop"] name="do" value=(verb) { (name) } }
            }
        }
    };
    html! {
        @if instances.iter().any(Instance::can_start) {
            form #start .buttons method="post" {
                button.button.first name="do" value="start" { (t.start(&place)) }
                // On all servers, this would also stop those that are running.
                @if instances.iter().any(Instance::is_draining) && !instances.iter().any(Instance::can_stop) {
                    button.button.risky name="do" value="cut" { (t.no_drain()) }
                }
            }
        }
        @if instances.iter().any(Instance::can_stop) { (risky("stop", t.if_stopped(), &background.stop, t.stop(&place))) }
        @if can_roll { (super::rolling::offer(visit, &visit.path.value("module"))) }
        @if instances.iter().any(Instance::is_up) { (risky("restart", t.if_restarted(), &background.restart, t.restart(&place))) }
    }
}
