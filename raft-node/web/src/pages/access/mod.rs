//! Users and tokens.

use axum::Router;

pub(super) fn routes() -> Router {
    Router::new()
}
