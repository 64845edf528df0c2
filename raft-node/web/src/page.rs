//! The web page: one file that loads nothing from elsewhere and shows the data of [`super::live`].

use axum::http::StatusCode;
use axum::http::header::{CONTENT_SECURITY_POLICY, REFERRER_POLICY};
use axum::response::{Html, IntoResponse, Response};

const PAGE: &str = include_str!("page.html");
/// Placeholder in the page for the nonce of its script and style.
const PLACEHOLDER: &str = "NONCE";

/// The page, with a policy that allows only its own script and style.
pub(crate) fn page() -> Response {
    let Ok(random) = farm_host::random::<16>() else {
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    };
    let nonce = farm_view::hex(&random);
    let headers = [(CONTENT_SECURITY_POLICY, policy(&nonce)), (REFERRER_POLICY, "no-referrer".to_owned())];
    (headers, Html(PAGE.replace(PLACEHOLDER, &nonce))).into_response()
}

/// Content Security Policy Level 3: allows only this script, this style, and requests to this node.
fn policy(nonce: &str) -> String {
    format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_is_self_contained_and_writes_no_markup() {
        for external in ["http://", "https://", "src=", "href=", "@import", "url("] {
            assert!(!PAGE.contains(external), "{external}");
        }
        for markup in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", " style=\""]
        {
            assert!(!PAGE.contains(markup), "{markup}: names and sentences are text");
        }
        assert_eq!(PAGE.matches("nonce=\"NONCE\"").count(), PAGE.matches(PLACEHOLDER).count());
        assert_eq!(
            PAGE.matches("<script").count() + PAGE.matches("<style").count(),
            PAGE.matches(PLACEHOLDER).count()
        );
    }

    #[test]
    fn each_response_has_a_new_nonce() {
        let policy =
            |answer: Response| answer.headers()[CONTENT_SECURITY_POLICY].to_str().unwrap().to_owned();
        let (one, two) = (policy(page()), policy(page()));
        assert!(one.starts_with("default-src 'none'; script-src 'nonce-") && one != two, "{one}");
    }
}
