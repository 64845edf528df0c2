//! The pages of the console. Each folder has its routes, its texts, and functions that turn data into HTML.

mod access;
mod downloads;
mod drills;
mod editor;
mod first_visit;
mod login;
mod logs;
mod module;
mod overview;
mod servers;

use axum::Router;
use axum::routing::get;

use crate::console::{assets, choose_language};

pub(crate) fn routes() -> Router {
    assets!("farm.css", "farm.svg", "console.js", "drafts.js", "forms.js", "live.js", "merge.js")
        .route("/language", get(choose_language))
        .merge(access::routes())
        .merge(downloads::routes())
        .merge(drills::routes())
        .merge(editor::routes())
        .merge(first_visit::routes())
        .merge(login::routes())
        .merge(logs::routes())
        .merge(module::routes())
        .merge(overview::routes())
        .merge(servers::routes())
}
