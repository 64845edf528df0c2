//! Tells the names of secrets, and their values, from ordinary words.

/// How sure it is that a secret follows a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Naming {
    /// `password`, `API_TOKEN`.
    Certain,
    /// `token`, `secret`: these are also common in sentences, and as names of modules and checks.
    Possible,
}

/// Endings of the names of secrets, without separators. Names of files, such as `password_file`, have none of them.
const CERTAIN: &[&str] = &[
    "password",
    "passwords",
    "passwd",
    "passphrase",
    "passwort",
    "kennwort",
    "motdepasse",
    "pwd",
    "passwordhash",
    "apikey",
    "accesskey",
    "accountkey",
    "privatekey",
    "secretkey",
    "sharedkey",
    "keybase",
    "keydata",
    "requirepass",
    "masterauth",
    "rootpw",
    "bindpw",
];
const POSSIBLE: &[&str] = &[
    "secret",
    "secrets",
    "token",
    "tokens",
    "credential",
    "credentials",
    "pass",
    "authorization",
    "cookie",
    "signature",
    "sessionid",
];
/// These count only as the whole last part of a name.
const LAST_PARTS: &[&str] = &["pw", "psk", "auth", "salt"];
/// Endings of names that only resemble those of secrets.
const HARMLESS: &[&str] = &[
    "bypass",
    "compass",
    "proxypass",
    "cgipass",
    "wsgipass",
    "grpcpass",
    "askpass",
    "nopassword",
    "nopasswd",
    "servertokens",
    "publickey",
    "oldpwd",
];

/// Words that follow the name of a secret in sentences.
const PROSE: &str = "a access after again against all already an and any are as at auth authentication bad be because before \
    but by can cannot change changed check command connection contains correct could denied did do does down empty entry error exists \
    expired expires expiry fail failed failing fails failure field file files for found from given has hash have header if in \
    incorrect instead invalid is it its length link links login logins may method mismatch missing must name needed needs new no not now of ok on once \
    only or permission policy prompt provided refused rejected required reset revoked sent server service set should still supplied that the \
    this timeout to too unable unavailable unknown unreachable until up used valid was were when will with without works wrong";

/// Whether `word` is the name of a secret.
pub(super) fn secret_name(word: &str) -> Option<Naming> {
    let name = word.trim_end_matches(|c: char| c.is_ascii_digit() || c == '_');
    if name.len() < 2 || name.ends_with('.') || name == "sshpass" {
        return None;
    }
    let letters = name.to_ascii_lowercase().replace(['_', '-', '.'], "");
    let ends_with = |endings: &[&str]| endings.iter().any(|ending| letters.ends_with(ending));
    let last = name.rsplit(['_', '-', '.']).next().unwrap_or(name);
    let is_key = last != name && last.eq_ignore_ascii_case("key");
    if ends_with(HARMLESS) && name != "PROXY_PASS" {
        None
    } else if ends_with(CERTAIN) || is_qualified(name) {
        Some(Naming::Certain)
    } else if is_key || ends_with(POSSIBLE) || LAST_PARTS.iter().any(|part| part.eq_ignore_ascii_case(last)) {
        Some(if name.contains('_') { Naming::Certain } else { Naming::Possible })
    } else {
        None
    }
}

/// `DB_PASSWORD_PROD`, but not `DB_PASSWORD_FILE`.
fn is_qualified(name: &str) -> bool {
    let Some((head, last)) = name.rsplit_once('_') else { return false };
    let is_variable = ["PASSWORD", "SECRET", "TOKEN"].iter().any(|word| head.ends_with(word));
    (is_variable || head.ends_with("password"))
        && !["file", "path", "dir", "url", "name", "ttl"].iter().any(|word| word.eq_ignore_ascii_case(last))
}

/// A value that says only whether there is a secret.
pub(super) fn is_literal(value: &str) -> bool {
    ["yes", "no", "true", "false", "null", "none", "off"].iter().any(|word| word.eq_ignore_ascii_case(value))
}

/// Whether `word`, which is followed by `rest`, continues a sentence.
pub(super) fn is_prose(word: &str, rest: &str) -> bool {
    let word = word.trim_end_matches(['.', ':', ';', '!', '?']);
    let is_inflected = is_plain(word) && ["ed", "ing", "tion"].iter().any(|ending| word.ends_with(ending));
    let is_count = is_number(word) && word.len() <= 3;
    ((is_inflected || is_count) && !rest.is_empty())
        || PROSE.split(' ').any(|known| known.eq_ignore_ascii_case(word))
}

/// Whether it could be a word of a language.
pub(super) fn is_plain(word: &str) -> bool {
    let word = word.trim_end_matches('.');
    word.len() < 16 && word.starts_with(char::is_alphabetic) && word.chars().skip(1).all(char::is_lowercase)
}

/// Whether it has a run of letters and digits that is too long for a name.
pub(super) fn is_random(word: &str) -> bool {
    let is_long =
        |run: &str| run.len() >= if run.bytes().all(|byte| byte.is_ascii_lowercase()) { 20 } else { 12 };
    word.len() >= 12 && word.split(|c: char| !c.is_ascii_alphanumeric()).any(is_long)
}

pub(super) fn is_number(word: &str) -> bool {
    !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit())
}
