//! Removes secrets from a text that other people will read. Everything that looks like a secret is removed.

use std::sync::LazyLock;

use regex::Regex;

/// The replacement for a secret.
pub const REMOVED: &str = "[removed]";

/// The value of a key such as `password`. Keys that name a file, such as `password_file`, do not match.
static NAMED: LazyLock<Regex> = LazyLock::new(|| {
    let word =
        r"pass(?:wo?r?d|phrase)?|pwd|secret|token|credentials?|api[_-]?key|private[_-]?key|access[_-]?key";
    pattern(&format!(r#"(?im)^(.*?\b[\w.-]*(?:{word})(?:[_-]?\d+)?["']?[ \t]*[=:][ \t]*)(\S.*)$"#))
});
/// An option of a command with a secret: `--password hunter2`.
static OPTION: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"(?i)((?:^|[\s'\x22])--?[\w-]*(?:password|passwd|secret|token|key)[ =])(\S+)"));
/// `https://user:word@host`.
static ADDRESS: LazyLock<Regex> = LazyLock::new(|| pattern(r"(://[^/\s:@]*:)([^/\s@]+)(@)"));
/// `Authorization: Bearer …`.
static HEADER: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?i)(\b(?:bearer|basic)\s+)([\w.~+/=-]{8,})"));
/// Private keys in PEM format (RFC 7468).
static KEY: LazyLock<Regex> = LazyLock::new(|| {
    pattern(r"(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\z)")
});
/// The rest of a private key at the start of a log whose earlier lines are missing.
static KEY_END: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?s)\A.*?-----END [A-Z ]*PRIVATE KEY-----"));

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("a pattern that is tested")
}

/// Replaces the secrets in `text` with [`REMOVED`].
#[must_use]
pub fn redact(text: &str) -> String {
    let text = KEY.replace_all(text, REMOVED);
    let text = KEY_END.replace(&text, REMOVED);
    let text = ADDRESS.replace_all(&text, format!("${{1}}{REMOVED}${{3}}"));
    let text = HEADER.replace_all(&text, format!("${{1}}{REMOVED}"));
    let text = OPTION.replace_all(&text, format!("${{1}}{REMOVED}"));
    NAMED.replace_all(&text, format!("${{1}}{REMOVED}")).into_owned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn secrets_are_removed() {
        for (text, left) in [
            ("password = \"hunter2\"", "password = [removed]"),
            ("  DB_PASSWORD: hunter2 # mine", "  DB_PASSWORD: [removed]"),
            ("export API_KEY=abc", "export API_KEY=[removed]"),
            ("\"token\": \"abc\",", "\"token\": [removed]"),
            ("smtp_pass='a b'", "smtp_pass=[removed]"),
            ("mysql --password hunter2 -h db", "mysql --password [removed] -h db"),
            ("mysql --password=hunter2 -h db", "mysql --password=[removed]"),
            ("url = \"postgres://shop:hunter2@db/x\"", "url = \"postgres://shop:[removed]@db/x\""),
            ("curl -H 'Authorization: Bearer abcdefgh.ijk'", "curl -H 'Authorization: Bearer [removed]'"),
            ("a\n-----BEGIN RSA PRIVATE KEY-----\nMIIE\n-----END RSA PRIVATE KEY-----\nb", "a\n[removed]\nb"),
            ("-----BEGIN PRIVATE KEY-----\nMIIE, cut", "[removed]"),
            ("MIIE\n-----END PRIVATE KEY-----\nb", "[removed]\nb"),
        ] {
            assert_eq!(redact(text), left, "{text}");
        }
    }

    #[test]
    fn other_text_is_kept() {
        for text in [
            "secret_file = \"/etc/farm/secret\"",
            "password_file = \"/etc/farm/mail\"",
            "name = \"node1\"\nip = \"192.0.2.11\"",
            "node2 does not respond",
            "http://192.0.2.11:9010/metrics",
            "passed = 3",
        ] {
            assert_eq!(redact(text), text);
        }
    }

    proptest! {
        #[test]
        fn the_value_of_a_secret_key_is_always_removed(
            before in "[a-z_]{0,8}", value in "[A-Z0-9]{12,20}", blank in "[ \t]{0,3}", sign in "[=:]",
        ) {
            for word in ["password", "PASSWD", "secret", "Token", "api_key", "private-key", "credentials"] {
                let redacted = redact(&format!("one\n{before}{word}{blank}{sign}{blank}\"{value}\"\ntwo"));
                prop_assert!(!redacted.contains(&value), "{redacted}");
                prop_assert!(redacted.starts_with("one\n") && redacted.ends_with("\ntwo"), "{redacted}");
            }
        }
    }
}
