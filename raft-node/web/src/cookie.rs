//! The login cookie. The daemon signs and verifies its value.

use axum::http::HeaderMap;
use axum::http::header::{COOKIE, SET_COOKIE};
use farm_proto::v1;

use crate::client::{Client, rpc};

pub(crate) const NAME: &str = "farm_login";

/// The value that the browser sent.
pub(crate) fn read(headers: &HeaderMap) -> Option<String> {
    named(headers, NAME)
}

/// The value of any cookie.
pub(crate) fn named(headers: &HeaderMap, name: &str) -> Option<String> {
    // Applications on other ports of the host add their cookies, which need not be ASCII.
    let mut pairs =
        headers.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let value = pairs.find_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
    Some(String::from_utf8_lossy(value).into_owned())
}

/// The header that stores a login. `SameSite=Lax` lets links in mails work, and is safe because GET changes nothing.
pub(crate) fn set(login: &v1::LoginResponse) -> HeaderMap {
    let (value, seconds) = (&login.cookie, login.valid_ms / 1000);
    let line = format!("{NAME}={value}; Max-Age={seconds}; Path=/; HttpOnly; Secure; SameSite=Lax");
    line.parse().into_iter().map(|line| (SET_COOKIE, line)).collect()
}

/// The header that deletes the cookie.
pub(crate) fn clear() -> HeaderMap {
    set(&v1::LoginResponse::default())
}

/// The header that extends the login after an action, if there is a valid login.
pub(crate) async fn renew(client: &Client) -> HeaderMap {
    if !client.has_cookie() {
        return HeaderMap::new();
    }
    rpc!(client, login_renew, v1::LoginRenewRequest {}).map(|login| set(&login)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn the_cookie_is_found_among_those_of_other_applications() {
        let found =
            |line: &[u8]| read(&HeaderMap::from_iter([(COOKIE, HeaderValue::from_bytes(line).unwrap())]));
        assert_eq!(found(b"city=Orl\xe9ans; farm_login2=no;farm_login=a.b=; x").as_deref(), Some("a.b="));
        assert_eq!(found(b"my_farm_login=no; a=farm_login=no"), None);
    }
}
