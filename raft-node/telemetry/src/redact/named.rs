//! Finds the value after a name such as `password`: in assignments, options, headers, XML and sentences.

use super::REMOVED;
use super::line::{Continuation, Secret, Word, is_word_char, starts_blank};
use super::words::{Naming, is_literal, is_plain, is_prose, is_random, secret_name};

/// The secret that `word` names.
pub(super) fn find<'l>(word: &Word<'l>) -> Option<Secret<'l>> {
    let naming = naming(word)?;
    element(word).or_else(|| assigned(word, naming)).or_else(|| adjacent(word, naming).map(Secret::from))
}

fn naming(word: &Word<'_>) -> Option<Naming> {
    if in_query(word) && matches!(word.text, "key" | "sig" | "code") {
        return Some(Naming::Certain);
    }
    if word.text.eq_ignore_ascii_case("key") {
        let is_secret = word.follows(&["api", "access", "secret"]) || word.next().is_some_and(is_random);
        return is_secret.then_some(Naming::Possible);
    }
    // `/etc/farm/secret: permission denied` is about a file, `://secret:8200` about a host, and `</secret>` is an end tag.
    let is_path = word
        .before
        .strip_suffix('/')
        .is_some_and(|head| head.trim_end_matches(is_word_char).ends_with(['/', '<']));
    let is_other = || (is_path && !word.after.starts_with('=')) || word.follows(&["unexpected"]);
    secret_name(word.text).filter(|_| !is_other())
}

/// The value of the field `word`, which an earlier field has named as a secret.
pub(super) fn announced<'l>(word: &Word<'l>) -> Option<Secret<'l>> {
    element(word).or_else(|| assigned(word, Naming::Certain))
}

/// `<password>x</password>`, `<entry key="password">x</entry>`.
fn element<'l>(word: &Word<'l>) -> Option<Secret<'l>> {
    let unqualified =
        word.before.strip_suffix(':').map_or(word.before, |tag| tag.trim_end_matches(is_word_char));
    if !unqualified.ends_with('<') && !word.after.starts_with("\">") {
        return None;
    }
    let (attributes, rest) = word.after.split_at(word.after.find(['<', '>'])?);
    if attributes.ends_with('/') {
        return word.quoted(attributes.split_once("value=")?.1).map(Secret::from);
    }
    let content = rest.strip_prefix('>')?;
    // In a usage message, `<password>` is a placeholder that no tag closes.
    let is_markup = word.before.trim_start().starts_with('<');
    let secret = Secret::until(content, "</");
    Some(Secret { continuation: secret.continuation.filter(|_| is_markup), ..secret })
}

/// `password=x`, `"password": "x"`, `['password'] => 'x'`.
fn assigned<'l>(word: &Word<'l>, naming: Naming) -> Option<Secret<'l>> {
    let rest = without_colours(word.after).trim_start_matches(['\\', '"', '\'', ']']).trim_start();
    let sign =
        ["=> ", "-> ", "%3D", ":=", "?=", "== ", "=", ":"].into_iter().find(|sign| rest.starts_with(sign))?;
    let spaced = without_colours(&rest[sign.len()..]);
    let value = spaced.trim_start();
    // The quotation marks of the name do not enclose the value.
    let word = &Word { quote: word.quote.filter(|quote| !word.after.starts_with(*quote)), ..*word };
    if let Some(block) = block(word, sign, value) {
        return Some(block);
    }
    if let Some(text) = word.quoted(value.strip_prefix('>').unwrap_or(value)) {
        // Without its closing mark, a string in a file continues on the next line.
        let mark = ["\"", "'"].into_iter().find(|mark| value.strip_prefix(mark) == Some(text));
        return Some(Secret {
            text,
            continuation: mark.filter(|_| starts_line(word)).map(Continuation::Until),
        });
    }
    // Only short words matter here, and scanning the whole rest for each name would take quadratic time.
    let start = &value[..value.floor_char_boundary(64)];
    let first = word.value(start, |tail| starts_blank(tail) || tail.starts_with([',', ')', '}']));
    let is_setting = naming == Naming::Certain && starts_line(word);
    let is_sentence =
        sign == ":" && !is_setting && starts_blank(spaced) && is_prose(first, &value[first.len()..]);
    if is_literal(first) || is_sentence || (sign == ":" && spaced.starts_with(':')) {
        return None;
    }
    Some(unquoted(word, value, starts_blank(spaced)).into())
}

/// A value that may have several lines: a YAML block, a TOML string, a list.
fn block<'l>(word: &Word<'l>, sign: &str, value: &'l str) -> Option<Secret<'l>> {
    for (begin, end) in [("\"\"\"", "\"\"\""), ("'''", "'''")] {
        if let Some(content) = value.strip_prefix(begin) {
            return Some(Secret::until(content, end));
        }
    }
    for (begin, end) in [('[', "]"), ('{', "}")] {
        let is_structure = |content: &&str| {
            content.is_empty() || content.starts_with([' ', '"', '\'']) || content.starts_with(REMOVED)
        };
        if let Some(content) = value.strip_prefix(begin).filter(is_structure) {
            return Some(Secret::until(content, end));
        }
    }
    let rest = value
        .strip_prefix(['|', '>', '\\'])
        .map_or(value, |style| style.trim_start_matches(['+', '-', '1', '2', '4', ' ']));
    let is_header = (rest.is_empty() || rest.starts_with("# ")) && (sign == ":" || value == "\\");
    is_header.then(|| {
        let column = word.before.trim_end_matches('"').len();
        Secret { text: &value[..0], continuation: Some(Continuation::Indented(column)) }
    })
}

/// Where a value without quotation marks ends depends on the surrounding syntax.
fn unquoted<'l>(word: &Word<'l>, value: &'l str, spaced: bool) -> &'l str {
    let value = ["Bearer ", "Basic "].iter().find_map(|scheme| value.strip_prefix(scheme)).unwrap_or(value);
    let is_next_field = |tail: &str| {
        let field = tail.strip_prefix([' ', ';']).filter(|field| field.starts_with(char::is_alphabetic));
        let value = field.and_then(|field| field.trim_start_matches(is_word_char).strip_prefix('='));
        // Base64 ends with `=`, too.
        value.is_some_and(|value| value.starts_with(|c| c == '/' || is_word_char(c)))
    };
    let is_header =
        ["cookie", "authorization"].iter().any(|name| word.text.to_ascii_lowercase().ends_with(name));
    if value.starts_with(REMOVED) {
        value
    } else if in_query(word) {
        word.value(value, |tail| starts_blank(tail) || tail.starts_with('&') || tail.starts_with(": "))
    } else if (spaced && starts_line(word)) || is_header {
        word.value(value, |_| false)
    } else if spaced || starts_line(word) || word.before.trim_end().ends_with(';') {
        word.value(value, |tail| is_next_field(tail) || tail.starts_with(", ") || tail.starts_with("; "))
    } else {
        word.argument(value)
    }
}

/// `--password x`, `requirepass x`, `define('DB_PASSWORD', 'x')`, `the password is x`, `password for bob: x`.
fn adjacent<'l>(word: &Word<'l>, naming: Naming) -> Option<&'l str> {
    let is_option = word.text.starts_with('-');
    let is_call = word.before.trim_end_matches(['"', '\'', ' ']).ends_with('(');
    if word.before.ends_with('$') || !(is_option || is_call || starts_blank(word.after)) {
        return None;
    }
    let next = word.next_arguments()?;
    let prompt = || {
        let user = next.strip_prefix("for ")?.trim_start_matches("user ");
        user.trim_start_matches(is_word_char).strip_prefix(": ")
    };
    let predicate = ["is ", "was ", "is: "].iter().find_map(|verb| next.strip_prefix(verb)).or_else(prompt);
    let rest = predicate.or(next.strip_prefix("Bearer ")).or(next.strip_prefix("Basic ")).unwrap_or(next);
    let value = word.argument(rest);
    let is_other = value.starts_with("--") || (value.starts_with('-') && value.len() == 2);
    if is_other || !value.contains(char::is_alphanumeric) || rest.starts_with(['=', ':', '(']) {
        return None;
    }
    let is_secret = match naming {
        _ if is_option => true,
        // Tokens have names: "created the token deploy-2".
        Naming::Possible if word.text == "token" && word.follows(&["the"]) && predicate.is_none() => {
            is_random(value)
        }
        _ if word.quoted(rest).is_some() => true,
        _ if is_literal(value) || (value.starts_with('/') && !is_random(value)) => false,
        _ if is_prose(value, &rest[value.len()..]) => false,
        Naming::Certain => true,
        Naming::Possible => !is_plain(value) || (starts_line(word) && next == value),
    };
    is_secret.then_some(value)
}

fn in_query(word: &Word<'_>) -> bool {
    word.before.ends_with(['?', '&']) && word.after.starts_with('=')
}

/// Whether the word is the name of a setting in a file, possibly in a list or a comment.
fn starts_line(word: &Word<'_>) -> bool {
    !word.text.starts_with('-')
        && matches!(word.before.trim_end_matches([' ', '\t', '-', '#']), "" | "export")
}

/// Skips the colour codes of a terminal. In an application log, U+FFFD stands for their escape character.
fn without_colours(mut text: &str) -> &str {
    while let Some(code) = text.strip_prefix(['\x1b', '\u{fffd}'])
        && let Some(rest) = code.trim_start_matches(|c| matches!(c, '[' | ';' | '0'..='9')).strip_prefix('m')
    {
        text = rest;
    }
    text
}
