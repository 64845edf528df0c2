//! The data of a mirror on the page of its module, and `primary` for choosing the server that runs it.

#[cfg(test)]
mod mirror_test;
mod primary;
mod texts;

use axum::Router;
use farm_proto::{Rpc, v1};
use farm_view::mirror::{DataState, MirrorServer, MirrorView, is_mounted_only, percent_done};
use farm_view::traffic::{Measure, total};
use maud::{Markup, html};
use texts::Texts;

use super::module::control_url;
use crate::client::{Client, rpc};
use crate::console::{Answer, Visit, redirect, show, submit, url};
use crate::ui::{self, Tone};

pub(super) fn routes() -> Router {
    Router::new()
        .route("/modules/{module}/primary/{node}", show(primary::show).merge(submit(primary::change)))
        .route("/modules/{module}/verify", submit(verify))
}

async fn verify(client: Client, visit: Visit) -> Answer {
    let module = visit.path.value("module");
    let next = url(&["modules", &module], &[]);
    rpc!(client, module_verify, v1::ModuleVerifyRequest { module, dry_run: false })?;
    Ok(redirect(&next))
}

/// Empty for other kinds of modules.
pub(super) fn section(visit: &Visit, status: &v1::ModuleStatus) -> Markup {
    let Some(mirror) = MirrorView::of(&visit.status, status) else { return Markup::default() };
    let t = Texts(visit.language);
    html! {
        section #mirror .card {
            h2 { (t.heading()) }
            table.list.grid {
                tbody {
                    @for server in mirror.servers {
                        tr data-key=(server.name) {
                            th scope="row" { (server.name) }
                            td { (data(t, mirror.data(server))) }
                        }
                    }
                }
            }
            div.pad.stack {
                @if let Some((free, total)) = mirror.space() { p { (t.space(size(t, free), size(t, total))) } }
                @if let Some(rate) = total(status, Measure::Written) { p { (t.write_rate(t.0.quantity(&Measure::Written.text(rate)))) } }
                @if let Some(server) = mirror.mounted_only() { p { (t.mounted(server.name)) } }
                (verification(t, &mirror))
                @for (node, file) in mirror.kept() { p { (t.kept(node)) " " code { (file) } } }
                (buttons(visit, &mirror))
                @if visit.may(Rpc::module_control) { (mount(t, &mirror)) }
            }
        }
    }
}

fn data(t: Texts, state: DataState) -> Markup {
    match state {
        DataState::DiskFailed => ui::badge(Tone::Failed, t.disk_failed()),
        DataState::New => ui::badge(Tone::Stop, t.not_mirrored()),
        DataState::InDoubt => ui::badge(Tone::Failed, t.in_doubt()),
        DataState::UpToDate => ui::badge(Tone::Up, t.up_to_date()),
        DataState::Resynchronizing(done) => {
            html! { (ui::badge(Tone::Wait, t.resynchronizing())) (progress(t, done)) }
        }
        DataState::Incomplete => ui::badge(Tone::Failed, t.incomplete()),
        DataState::Outdated => ui::badge(Tone::Wait, t.outdated()),
    }
}

fn progress(t: Texts, done: v1::ReplicaProgress) -> Markup {
    let percent = percent_done(done);
    html! {
        div.share { svg.bar aria-hidden="true" { rect width={ (percent) "%" } height="100%" rx="4" {} } }
        p.small.soft {
            (t.progress(percent, size(t, done.total_bytes)))
            @if let Some(ms) = done.remaining_ms {
                ", " (t.remaining(size(t, done.bytes_per_second), t.0.duration(ms.max(1000))))
            }
        }
    }
}

fn verification(t: Texts, mirror: &MirrorView) -> Markup {
    html! {
        @if let Some(done) = mirror.verifying() {
            div { p { (t.verifying()) } (progress(t, done)) }
        } @else if let Some(v1::Verification { at_ms, different_bytes }) = mirror.verified() {
            @if different_bytes == 0 {
                p { (t.equal()) " " (ui::time(at_ms)) }
            } @else {
                (ui::notice(Tone::Failed, html! { (t.different(size(t, different_bytes))) " " (ui::time(at_ms)) }))
            }
        }
    }
}

fn buttons(visit: &Visit, mirror: &MirrorView) -> Markup {
    let t = Texts(visit.language);
    let link = |server: MirrorServer, name: String| {
        html! {
            @if visit.may(Rpc::module_prim) {
                a.button href=(url(&["modules", mirror.name, "primary", server.name], &[])) { (name) "…" }
            }
        }
    };
    html! {
        form.buttons method="post" action=(url(&["modules", mirror.name, "verify"], &[])) {
            @if let Some(standby) = mirror.standby() {
                (link(standby, t.swap(standby.name)))
                @if visit.may(Rpc::module_verify) && mirror.verifying().is_none() { button.button { (t.verify()) } }
            } @else if mirror.active().is_none() || mirror.agreed.in_doubt {
                @for server in mirror.servers {
                    @if server.is_started() || mirror.data(server) == DataState::New { (link(server, t.make_primary(server.name))) }
                }
            }
        }
    }
}

/// A mount is not offered during a start or a failover, because it would keep the application from starting.
fn mount(t: Texts, mirror: &MirrorView) -> Markup {
    let any = |is: fn(MirrorServer) -> bool| mirror.servers.into_iter().any(is);
    let is_stuck =
        mirror.is_full() || any(|server| server.replica().is_some_and(|replica| replica.fails_on_both));
    let stays_down = (is_stuck || !any(|server| server.is_started()))
        && !mirror.active().is_some_and(MirrorServer::is_ready);
    let (action, label, about) = if any(|server| server.life.is_some_and(is_mounted_only)) {
        ("unmount", t.unmount(), t.unmount_about())
    } else if stays_down && !mirror.agreed.primary.is_empty() {
        ("mount", t.mount(), t.mount_about())
    } else {
        return Markup::default();
    };
    html! {
        form.buttons method="post" action=(control_url(mirror.name, None)) {
            @if action == "unmount" { button.button.first name="do" value="start" { (t.start()) } }
            button.button name="do" value=(action) { (label) }
            span.small.soft { (about) }
        }
    }
}

/// `1.5 GiB`, or `1,5 Gio`.
fn size(t: Texts, bytes: u64) -> String {
    t.0.quantity(&farm_view::mirror::size(bytes))
}
