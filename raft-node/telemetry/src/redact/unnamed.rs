//! Finds secrets by their format, or by their place in a URL or a command.

use super::line::{Secret, Word, is_word_char, starts_blank};
use super::words::{is_number, is_plain, is_random};

/// Bytes that are searched for the end of a user and password. The limit keeps the time linear in the length of a line.
const LOGIN_MAX: usize = 2048;
/// The same without a scheme, where every colon begins a search.
const BARE_LOGIN_MAX: usize = 128;
/// The tokens of Farm, JWT, GitHub, GitLab, Slack, Stripe, Vault and AWS begin like this.
const TOKEN_PREFIXES: [&str; 11] =
    ["farm_", "eyJ", "ghp_", "ghs_", "github_pat_", "glpat-", "xoxb-", "xoxp-", "sk_live_", "hvs.", "AKIA"];
/// The length of the token of `farmctl node invite`.
const INVITATION_LEN: usize = 58;
/// The path of a URL on these hosts is a credential.
const WEBHOOK_HOSTS: [&str; 4] = ["hooks.slack.com", "webhook.office.com", "discord.com", "api.telegram.org"];

/// The secret that begins at or after `word`. `options` are those of [`password_options`] for the current command.
pub(super) fn find<'l>(word: &Word<'l>, options: &[&str]) -> Option<Secret<'l>> {
    let rules = [token, url, login, pgpass, password_hash, after_keyword];
    let on_line = || option(word, options).or_else(|| rules.iter().find_map(|rule| rule(word)));
    private_key(word).or_else(|| on_line().map(Secret::from))
}

/// The options with which `program` takes a password, although their names do not say so.
pub(super) fn password_options(program: &str) -> Option<&'static [&'static str]> {
    Some(match program {
        "curl" => &["-u", "-U", "--user", "--proxy-user", "-b"],
        "redis-cli" | "valkey-cli" => &["-a"],
        "ldapsearch" | "ldapwhoami" | "ldapmodify" | "ldapadd" => &["-w"],
        "sqlcmd" | "ipmitool" | "mosquitto_pub" | "mosquitto_sub" => &["-P"],
        "smbclient" => &["-U"],
        "mysql" | "mysqladmin" | "mysqldump" | "mysqlcheck" | "mariadb" | "mariadb-admin"
        | "mariadb-dump" | "mongo" | "mongosh" | "mongodump" | "cqlsh" | "sshpass" | "login" => &["-p"],
        // The arguments of `sshpass` end here.
        "ssh" | "scp" => &[],
        _ => return None,
    })
}

/// `mysql -px`, `curl -fsu name:x`.
fn option<'l>(word: &Word<'l>, options: &[&str]) -> Option<&'l str> {
    let letters = word.text.strip_prefix('-')?;
    let is_grouped = options.contains(&"-u") && letters.ends_with('u');
    let rest = match options
        .iter()
        .find(|option| word.text == **option || (option.len() == 2 && word.text.starts_with(**option)))
    {
        Some(option) if *option != word.text => &word.onward[option.len()..],
        None if !is_grouped => return None,
        _ => word.next_arguments().unwrap_or(word.after.trim_start_matches('=')),
    };
    (!rest.starts_with('-')).then(|| word.argument(rest))
}

/// PEM (RFC 7468), also with escaped line ends in a JSON string.
fn private_key<'l>(word: &Word<'l>) -> Option<Secret<'l>> {
    word.text.strip_suffix("-----BEGIN")?;
    let (label, key) = word.after.split_once("-----")?;
    label.contains("PRIVATE KEY").then(|| Secret::until(key, "-----END"))
}

fn token<'l>(word: &Word<'l>) -> Option<&'l str> {
    let text = word.text.trim_end_matches('.');
    let is_base32 = |byte: u8| matches!(byte.to_ascii_lowercase(), b'a'..=b'z' | b'2'..=b'7');
    let is_invitation =
        text.len() == INVITATION_LEN && text.starts_with(['a', 'A']) && text.bytes().all(is_base32);
    (is_invitation || (is_random(text) && TOKEN_PREFIXES.iter().any(|prefix| text.starts_with(prefix))))
        .then_some(text)
}

/// `postgres://name:x@host`, `https://x@host`. People do not always escape `@` and `/` in the password.
fn url<'l>(word: &Word<'l>) -> Option<&'l str> {
    let rest = word.after.strip_prefix("://").or(word.after.strip_prefix(":\\/\\/"))?;
    let url = address(word, rest);
    let (user, tail) = url.split_at(url.find([':', '/', '[']).unwrap_or(url.len()));
    let is_port = |text: &str| {
        let port = text.split(['/', '?', ',', ';']).next().unwrap_or_default();
        // Only the path of a web page may contain an `@`.
        let has_login = text.split('?').next().is_some_and(|path| path.contains('@'))
            && text[port.len()..].starts_with('/');
        is_number(port) && (word.text.to_ascii_lowercase().starts_with("http") || !has_login)
    };
    // The application log marks a line that it has cut.
    let is_cut = &rest[url.len()..] == " …";
    let password = tail.strip_prefix(':').filter(|tail| !is_port(tail));
    let token = || user.split_once('@').map(|(token, _)| token).filter(|token| is_random(token));
    password.and_then(|tail| before_host(tail).or(is_cut.then_some(tail))).or_else(token)
}

/// `name:x@tcp(host)/db` of Go, `name/x@host` of Oracle.
fn login<'l>(word: &Word<'l>) -> Option<&'l str> {
    let is_oracle = || word.before.ends_with("thin:") || word.follows(&["sqlplus", "connect", "-s"]);
    if let Some(rest) = word.after.strip_prefix('/') {
        return is_oracle().then(|| before_host(address(word, rest)))?;
    }
    let rest = word.after.strip_prefix(':')?;
    let rest = &rest[..rest.floor_char_boundary(BARE_LOGIN_MAX)];
    let rest = rest.contains('@').then(|| address(word, rest))?;
    let is_other = word.text == "mailto" || rest.starts_with('<') || rest.contains("@sha256:");
    before_host(rest)
        .filter(|password| !is_other && (!password.contains(['/', ':']) || rest.contains("@tcp(")))
}

fn address<'l>(word: &Word<'l>, rest: &'l str) -> &'l str {
    word.value(&rest[..rest.floor_char_boundary(LOGIN_MAX)], starts_blank)
}

/// The text before the last `@` that is not part of the query.
fn before_host(text: &str) -> Option<&str> {
    let first = text.find('@')?;
    let query = text[first..].find('?').map(|at| first + at).filter(|at| text[*at..].contains('='));
    let end = query.unwrap_or(text.len());
    text[..end].rsplit_once('@').map(|(password, _)| password)
}

/// `host:5432:db:name:x`.
fn pgpass<'l>(word: &Word<'l>) -> Option<&'l str> {
    let fields =
        word.after.strip_prefix(':').filter(|_| word.text == "5432" && word.before.ends_with(':'))?;
    address(word, fields).splitn(3, ':').nth(2)
}

/// `$6$salt$hash`, as in crypt(5).
fn password_hash<'l>(word: &Word<'l>) -> Option<&'l str> {
    let is_method = matches!(word.text, "1" | "5" | "6" | "y" | "2a" | "2b" | "2y" | "apr1" | "argon2id");
    let hash = word.after.strip_prefix('$').filter(|_| is_method && word.before.ends_with('$'))?;
    Some(address(word, hash)).filter(|hash| is_random(hash))
}

/// `Bearer x`, `IDENTIFIED BY 'x'`, and the path of a webhook.
fn after_keyword<'l>(word: &Word<'l>) -> Option<&'l str> {
    if let Some(path) = word.after.strip_prefix('/') {
        return WEBHOOK_HOSTS.iter().any(|host| word.text.ends_with(host)).then(|| word.argument(path));
    }
    let rest = word.after.strip_prefix(' ')?;
    match word.text {
        "Bearer" | "bearer" | "Basic" | "basic" if rest.starts_with(is_word_char) => {
            Some(word.argument(rest)).filter(|value| !is_plain(value) && !value.starts_with("realm="))
        }
        "BY" | "by" if word.follows(&["identified"]) => word.quoted(rest),
        _ => None,
    }
}
