//! The editor of a module.

use axum::Router;

pub(super) fn routes() -> Router {
    Router::new()
}
