//! A change that is not finished: the restart that is pending, the progress of a rolling restart, and the rollback after its failure.

use axum::http::StatusCode;
use farm_core::code::ConditionCode;
use farm_proto::Rpc;
use farm_proto::v1::{self, RollingTurn};
use maud::{Markup, html};

use super::control_url;
use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Visit, redirect, url};
use crate::facts;
use crate::language::texts;
use crate::ui::{self, Tone};

texts! {
    pending = "Restart pending", "Redémarrage en attente";
    outdated(nodes) = "The application still runs with the previous files on {nodes}.",
        "L’application utilise encore les anciens fichiers sur {nodes}.";
    prepare(node) = "Restart on {node}…", "Redémarrer sur {node}…";
    title = "Rolling restart", "Redémarrage progressif";
    about = "Each server hands its clients to the others, restarts the application, and takes clients again when its checks pass. Farm stops at the first server that does not come up.",
        "Chaque serveur cède ses clients aux autres, redémarre l’application, puis reprend des clients dès que ses contrôles réussissent. Farm s’arrête au premier serveur qui ne redémarre pas.";
    begin = "Restart one server after the other", "Redémarrer un serveur après l’autre";
    cancel = "Restart no further server", "Ne plus redémarrer d’autre serveur";
    failed = "The rolling restart has failed", "Le redémarrage progressif a échoué";
    roll_back(revision) = "Roll back to version {revision} and restart", "Revenir à la version {revision} et redémarrer";
    retry = "Try again", "Réessayer";
    dismiss = "Dismiss", "Ignorer";
    waiting = "Not restarted", "Pas redémarré";
    restarting = "Restarting", "Redémarrage";
    done = "Up again", "De nouveau en service";
    skipped = "Skipped", "Ignoré";
    not_up = "Did not come up", "N’a pas redémarré";
}

/// Where the buttons are sent.
fn target(module: &str) -> String {
    url(&["modules", module, "rolling"], &[])
}

pub(super) async fn act(client: Client, visit: Visit) -> Answer {
    let (module, wanted) = (visit.path.value("module"), visit.form.value("do"));
    if let Some(revision) = wanted.strip_prefix("rollback ").and_then(|number| number.parse().ok()) {
        let request = v1::ModuleRollbackRequest {
            module: module.clone(),
            revision,
            dry_run: false,
            if_rolling_possible: true,
        };
        if let Some(finding) = rpc!(client, module_rollback, request)?.findings.first() {
            let error = ui::error(ui::fact(visit.language, &facts::finding(visit.language, finding)));
            return Ok(Page::failure(&visit, &error).with_status(StatusCode::CONFLICT).into());
        }
    }
    let next = url(&["modules", &module], &[]);
    rpc!(
        client,
        module_rolling_restart,
        v1::ModuleRollingRestartRequest { module, cancel: wanted == "cancel" }
    )?;
    Ok(redirect(&next))
}

/// Offers a rolling restart, on the page that restarts all servers.
pub(super) fn offer(visit: &Visit, module: &str) -> Markup {
    let t = Texts(visit.language);
    html! {
        form #rolling .card.pad.stack method="post" action=(target(module)) {
            h2 { (t.title()) }
            p { (t.about()) }
            div.buttons { button.button.first name="do" value="begin" { (t.begin()) } }
        }
    }
}

/// Empty unless the module has one of the three conditions.
pub(super) fn section(visit: &Visit, module: &str, status: &v1::ModuleStatus) -> Markup {
    let find =
        |code: ConditionCode| visit.status.conditions.iter().find(|c| c.resource == module && c.code == code);
    let content = match (find(ConditionCode::RestartPending), &status.rolling_restart) {
        (Some(condition), _) => pending(visit, condition, status),
        (None, Some(rolling)) if find(ConditionCode::RollingRestart).is_some() => progress(visit, rolling),
        (None, Some(rolling)) if find(ConditionCode::RollingRestartFailed).is_some() => {
            failure(visit, rolling, status)
        }
        (None, _) => return Markup::default(),
    };
    html! { form #rolling .card.pad.stack method="post" action=(target(module)) { (content) } }
}

fn pending(visit: &Visit, condition: &v1::Condition, status: &v1::ModuleStatus) -> Markup {
    let t = Texts(visit.language);
    let nodes: Vec<String> = status
        .lives
        .iter()
        .filter(|life| life.restart_pending)
        .map(|life| visit.node_name(life.node))
        .collect();
    html! {
        h2.marked { (ui::icon(Tone::Wait)) (t.pending()) }
        p { (t.outdated(t.0.list(&nodes))) }
        @if visit.may(Rpc::module_control) {
            // The daemon knows whether the clients can be spared.
            @if condition.next.ends_with("--rolling") {
                p.small.soft { (t.about()) }
                div.buttons { button.button.first name="do" value="begin" { (t.begin()) } }
            } @else {
                div.buttons { @for node in &nodes { a.button href=(control_url(&condition.resource, Some(node.as_str()))) { (t.prepare(node)) } } }
            }
        }
    }
}

fn progress(visit: &Visit, rolling: &v1::RollingRestart) -> Markup {
    let t = Texts(visit.language);
    html! {
        h2.marked { (ui::icon(Tone::Wait)) (t.title()) }
        (servers(t, rolling))
        @if visit.may(Rpc::module_control) {
            div.buttons { button.button name="do" value="cancel" { (t.cancel()) } }
        }
    }
}

fn failure(visit: &Visit, rolling: &v1::RollingRestart, status: &v1::ModuleStatus) -> Markup {
    let (t, previous) = (Texts(visit.language), rolling.previous_revision);
    let mut stored = status
        .module
        .iter()
        .flat_map(|module| &module.definition)
        .flat_map(|definition| &definition.revisions);
    let can_roll_back = visit.may(Rpc::module_apply) && stored.any(|revision| revision.number == previous);
    html! {
        h2.marked { (ui::icon(Tone::Failed)) (t.failed()) }
        p.lines { (facts::say(t.0, &rolling.cause, rolling.coded_cause.as_ref())) }
        (servers(t, rolling))
        @if visit.may(Rpc::module_control) {
            div.buttons {
                @if can_roll_back { button.button.first name="do" value={ "rollback " (previous) } { (t.roll_back(previous)) } }
                button.button name="do" value="begin" { (t.retry()) }
                button.button name="do" value="cancel" { (t.dismiss()) }
            }
        }
    }
}

fn servers(t: Texts, rolling: &v1::RollingRestart) -> Markup {
    let badge = |turn: RollingTurn| match turn {
        RollingTurn::Waiting | RollingTurn::Unspecified => ui::badge(Tone::Stop, t.waiting()),
        RollingTurn::Restarting => ui::badge(Tone::Wait, t.restarting()),
        RollingTurn::Done => ui::badge(Tone::Up, t.done()),
        RollingTurn::Skipped => ui::badge(Tone::Stop, t.skipped()),
        RollingTurn::Failed => ui::badge(Tone::Failed, t.not_up()),
    };
    html! {
        div.stack role="status" {
            @for server in &rolling.servers { p.buttons data-key=(server.name) { b { (server.name) } (badge(server.state())) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::fake;
    use crate::language::Language;

    fn shown(role: v1::UserRole, code: ConditionCode, next: &str) -> String {
        let mut visit = fake::visit(Language::English, role);
        let status = fake::status(&mut visit);
        status.conditions = vec![farm_wire::condition(code, "booking", "".into(), next)];
        let module = &mut status.modules[0];
        module.lives[1].restart_pending = true;
        module
            .module
            .as_mut()
            .unwrap()
            .definition
            .as_mut()
            .unwrap()
            .revisions
            .push(v1::Revision { number: 7, ..Default::default() });
        module.rolling_restart = Some(v1::RollingRestart {
            previous_revision: 7,
            cause: fake::HOSTILE.into(),
            ..Default::default()
        });
        section(&visit, "booking", &visit.status.modules[0]).into_string()
    }

    #[test]
    fn each_role_gets_the_buttons_that_it_may_press() {
        use ConditionCode::{RestartPending, RollingRestartFailed};
        use v1::UserRole::{Admin, Control, Monitor};
        assert!(shown(Control, RestartPending, "--rolling").contains("value=\"begin\""));
        assert!(shown(Control, RestartPending, "--node node2").contains("/modules/booking/on/node2"));
        assert!(!shown(Monitor, RestartPending, "--rolling").contains("<button"));
        assert!(!shown(Control, RollingRestartFailed, "").contains("rollback 7"));
        let failed = shown(Admin, RollingRestartFailed, "");
        assert!(failed.contains("rollback 7") && !failed.contains("<hostile"), "{failed}");
    }
}
