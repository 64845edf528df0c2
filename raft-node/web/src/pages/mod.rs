//! The web pages. They are rendered on the server, and load only the files in `assets/`.

mod layout;
mod login;
mod overview;

use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, on, post};
use axum::{Extension, Router};
use layout::Page;

use crate::client::Client;
use crate::{CHECK, guard};

/// Path, media type and content.
const ASSETS: [(&str, &str, &str); 4] = [
    ("/assets/farm.css", "text/css; charset=utf-8", include_str!("../../assets/farm.css")),
    ("/assets/farm.svg", "image/svg+xml", include_str!("../../assets/farm.svg")),
    ("/assets/overview.js", "text/javascript; charset=utf-8", include_str!("../../assets/overview.js")),
    ("/assets/setup.js", "text/javascript; charset=utf-8", include_str!("../../assets/setup.js")),
];

pub(crate) fn routes() -> Router {
    let pages = Router::new()
        .route("/login", get(login::show).post(login::submit))
        .route("/setup", get(login::show_setup).post(login::submit_setup))
        .route("/logout", post(login::log_out))
        .route_layer(from_fn(protect_forms))
        .route("/", on(CHECK, overview::show));
    ASSETS.into_iter().fold(pages, |router, (path, media_type, content)| {
        router.route(path, get(move || async move { ([(CONTENT_TYPE, media_type)], content) }))
    })
}

/// Applies the rules for browsers, and switches to HTTPS before a password is typed.
async fn protect_forms(Extension(client): Extension<Client>, request: Request, next: Next) -> Page {
    let (head, body) = request.into_parts();
    guard::ensure_own_site(&client, &head).await?;
    if head.method.is_safe() && !client.origin.is_confidential() {
        return Ok(redirect(&format!("https://{}{}", guard::host(&head.headers), head.uri.path())));
    }
    Ok(next.run(Request::from_parts(head, body)).await)
}

fn redirect(to: &str) -> Response {
    Redirect::to(to).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_insert_text_and_never_markup() {
        for (path, _, content) in ASSETS {
            for markup in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval("] {
                assert!(!content.contains(markup), "{markup} in {path}");
            }
        }
    }
}
