//! The pages of the console. Each folder has its routes, its texts, and functions that turn data into HTML.

mod access;
mod downloads;
mod drills;
mod editor;
mod first_visit;
mod incidents;
mod login;
mod logs;
mod mirror;
mod module;
mod notifications;
mod overview;
mod servers;
mod traffic;

use axum::Router;
use axum::routing::get;
pub(crate) use servers::JoinCheck;

use crate::console::{assets, choose_language};

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/assets/{version}/{name}", get(assets::serve))
        .route("/language", get(choose_language))
        .merge(access::routes())
        .merge(downloads::routes())
        .merge(drills::routes())
        .merge(editor::routes())
        .merge(first_visit::routes())
        .merge(incidents::routes())
        .merge(login::routes())
        .merge(logs::routes())
        .merge(mirror::routes())
        .merge(module::routes())
        .merge(notifications::routes())
        .merge(overview::routes())
        .merge(servers::routes())
}
