//! Finds the credential of a request, and keeps other web sites from using a browser's login or its place in the network.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::header::{self, AsHeaderName};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::routing::MethodRouter;
use farm_auth::access::{Channel, Credential, Origin};
use farm_core::fact;
use farm_proto::v1;

use crate::client::Client;
use crate::problem::{Problem, Result};
use crate::{Connection, Site, cookie};

/// Only this server's own files: no inline script or style, and no frames.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

pub(crate) async fn security_headers(request: Request, next: Next) -> Response {
    let mut response = next.run(request).await;
    response.headers_mut().entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // With `no-referrer`, browsers would send our own forms with `Origin: null`.
        (header::REFERRER_POLICY, "same-origin"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Adds the [`Client`] to the request. A token takes precedence over the cookie.
pub(crate) async fn identify(
    State(site): State<Arc<Site>>,
    Extension(connection): Extension<Connection>,
    mut request: Request,
    next: Next,
) -> Response {
    let headers = request.headers();
    let token = header_text(headers, header::AUTHORIZATION).and_then(Credential::bearer);
    let login = cookie::read(headers).filter(|_| is_own_host(host(headers), &(site.settings.names)()));
    let origin = Origin::Network {
        address: connection.peer.ip(),
        channel: Channel::Http,
        encrypted: connection.encrypted,
        credential: token.or(login.map(Credential::Cookie)),
    };
    request.extensions_mut().insert(Client { site, origin, dry_run: false });
    next.run(request).await
}

/// Restricts a route to the callers who may read the status of the farm.
pub fn readers_only<S: Clone + Send + Sync + 'static>(route: MethodRouter<S>) -> MethodRouter<S> {
    async fn check(Extension(client): Extension<Client>, request: Request, next: Next) -> Result<Response> {
        client.ensure_reader().await?;
        Ok(next.run(request).await)
    }
    route.route_layer(from_fn(check))
}

/// Refuses unknown host names (DNS rebinding) and changes from other sites (CSRF).
pub(crate) async fn ensure_own_site(client: &Client, request: &axum::http::request::Parts) -> Result<()> {
    let host = host(&request.headers);
    // Another site cannot know a valid token, so scripts may use any name.
    if !is_own_host(host, &(client.site.settings.names)())
        && client.identity().await?.kind() != v1::CallerKind::Token
    {
        let fact = fact!(
            "wrong_host",
            "{host} is not a known name of this server, and the request has no valid API token",
            host = format!("{host:?}")
        );
        let remedy = fact!(
            "use_known_host",
            "use the IP address of the server, or add the name to [http] names in farmd.toml"
        );
        return Err(Problem::new("wrong_host", fact, remedy).with_status(StatusCode::MISDIRECTED_REQUEST));
    }
    let encrypted = matches!(client.origin, Origin::Network { encrypted: true, .. });
    if request.method.is_safe() || is_same_origin(&request.headers, encrypted).unwrap_or(!client.has_cookie())
    {
        return Ok(());
    }
    let fact = fact!(
        "wrong_origin",
        "the request does not come from a page of this server: its Origin header is missing or different"
    );
    let remedy =
        fact!("reload_or_use_token", "reload the page; in a script, use an API token instead of the cookie");
    Err(Problem::new("wrong_origin", fact, remedy).with_status(StatusCode::FORBIDDEN))
}

/// The value of a header. It is empty if it is not ASCII.
pub(crate) fn header_text(headers: &HeaderMap, name: impl AsHeaderName) -> Option<&str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

pub(crate) fn host(headers: &HeaderMap) -> &str {
    header_text(headers, header::HOST).unwrap_or_default()
}

/// Every IP address passes, because rebinding needs a name, and NAT may hide the server's own address.
fn is_own_host(host: &str, names: &[String]) -> bool {
    let Some(authority) = host.parse::<Authority>().ok().filter(|_| !host.contains('@')) else {
        return false;
    };
    let name = authority.host().trim_end_matches('.');
    let mut known = names.iter().map(String::as_str).chain(["localhost"]);
    name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || known.any(|known| known.eq_ignore_ascii_case(name))
}

/// `None` if the request does not say where it comes from; browsers always do. The port counts, because applications on the
/// same host get the same cookies.
fn is_same_origin(headers: &HeaderMap, encrypted: bool) -> Option<bool> {
    let by_origin = header_text(headers, header::ORIGIN).map(|origin| {
        // A reverse proxy may forward HTTPS as HTTP.
        let authority =
            origin.strip_prefix("https://").or(origin.strip_prefix("http://").filter(|_| !encrypted));
        authority.is_some_and(|authority| authority.eq_ignore_ascii_case(host(headers)))
    });
    let by_site = header_text(headers, "sec-fetch-site").map(|site| site == "same-origin");
    by_origin.into_iter().chain(by_site).reduce(|a, b| a && b)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_known_names_are_own_hosts() {
        let names = ["node1.example".to_owned()];
        for own in ["192.0.2.1:9010", "[2001:db8::1]:9010", "localhost", "Node1.Example.:443"] {
            assert!(is_own_host(own, &names), "{own}");
        }
        for other in
            ["", "node1.example.test", "192.0.2.1.test", "other.test@localhost", "localhost/x", "a b"]
        {
            assert!(!is_own_host(other, &names), "{other}");
        }
    }
}
