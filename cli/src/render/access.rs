//! Users, tokens, and who may read the farm.

use std::time::{Duration, UNIX_EPOCH};

use farm_proto::{json, v1};

use super::table::{Table, Text};

/// A role, as the command line accepts it.
#[must_use]
pub fn user_role(role: i32) -> String {
    json::word::<v1::UserRole>(role)
}

/// The users as a table.
#[must_use]
pub fn users(list: &v1::UserListResponse) -> String {
    if list.users.is_empty() {
        return "There are no users yet.\n  next: farmctl user add NAME --role admin\n".into();
    }
    let mut table = Table::new(&["USER", "ROLE"]);
    for user in &list.users {
        table.row([Text::plain(&user.name), Text::plain(&user_role(user.role))]);
    }
    table.draw(false)
}

/// The tokens as a table.
#[must_use]
pub fn tokens(list: &v1::TokenListResponse) -> String {
    if list.tokens.is_empty() {
        return "There are no tokens.\n  next: farmctl token create NAME --role monitor\n".into();
    }
    let mut table = Table::new(&["TOKEN", "ROLE", "CREATED", "EXPIRES"]);
    for token in &list.tokens {
        let expires = date(token.expires_ms) + if token.expired { " (expired)" } else { "" };
        table.row(
            [&token.name, &user_role(token.role), &date(token.created_ms), &expires].map(|t| Text::plain(t)),
        );
    }
    table.draw(false)
}

/// The line above a new token.
#[must_use]
pub fn token_created(token: &v1::TokenCreateResponse) -> String {
    let (role, expires) = (user_role(token.role), date(token.expires_ms));
    format!("The token {} has the role {role} until {expires}. It is shown only once:", token.name)
}

/// Whether the farm is open, and whether the answering node overrides that.
#[must_use]
pub fn access(access: &v1::AccessShowResponse) -> String {
    let farm = if access.open {
        "the farm is open: everyone who reaches its ports can read the status, events and metrics"
    } else {
        "the farm is closed: everything except health checks needs a login or a token"
    };
    let node = match access.configured {
        Some(true) => "this node is always open, because its configuration has [http] open = true\n",
        Some(false) => "this node is always closed, because its configuration has [http] open = false\n",
        None => "",
    };
    format!("{farm}\n{node}")
}

/// The link for the first user, or the way without one.
#[must_use]
pub fn setup_link(answer: &v1::SetupCodeResponse) -> String {
    if answer.link.is_empty() {
        return "There is no link, because this server does not listen for HTTP.\n  next: farmctl user add NAME --role admin\n".into();
    }
    format!("{}\n", answer.link)
}

/// The link, or its form if the answering server has no console.
#[must_use]
pub fn password_link(answer: &v1::PasswordLinkResponse) -> String {
    if answer.link.is_empty() {
        return format!("https://SERVER:9010/password#{}\n", answer.code);
    }
    format!("{}\n", answer.link)
}

/// The settings of a console, and how to keep them if they are not confirmed.
#[must_use]
pub fn console(settings: &v1::ConsoleSettings) -> String {
    let list = |items: &[String]| if items.is_empty() { "none".into() } else { items.join(", ") };
    let certificate = match (settings.certificate.as_str(), settings.certificate_expires_ms) {
        ("", _) => "issued by the farm".into(),
        (path, Some(expires)) => format!("{path}, valid until {}", date(expires)),
        (path, None) => format!("{path}, unusable"),
    };
    let next = settings.reverts_in_ms.map_or_else(String::new, |ms| {
        let (seconds, urls) = (ms.div_ceil(1000), list(&settings.urls));
        format!(
            "These settings revert in {seconds} s. Try them: {urls}\n  next: farmctl access console confirm\n"
        )
    });
    let (listen, names) = (list(&settings.listen), list(&settings.names));
    format!("listen       {listen}\nnames        {names}\ncertificate  {certificate}\n{next}")
}

fn date(unix_ms: u64) -> String {
    /// The last second of the year 9999: RFC 3339 has no later one.
    const LAST: Duration = Duration::from_secs(253_402_300_799);
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(unix_ms).min(LAST)).to_string()
}
