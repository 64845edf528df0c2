//! Writes a coded fact in French.
//!
//! A catalog has sorted lines `code<TAB>text`. Type ordinary spaces before `:` and `;`, and use the terms of `glossary.txt`.
//!
//! | in `facts.txt` | gives |
//! |---|---|
//! | `{name}` | the value: translated if it is a fact, otherwise unchanged |
//! | `{count:nœud\|nœuds}` | the singular or the plural |
//! | `{limit:duration}` | the value, converted by that function of this file |
//! | `{error:cause}` | the value, in « » if it is not a fact; the default for [`CAUSES`] |

#[cfg(test)]
mod catalogs_test;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use farm_proto::v1;

use crate::language::Language::French;

/// Limits on a fact, which may come from another node. A text can use a value twice, so each level can double the work.
const DEPTH_MAX: usize = 8;
const BYTES_MAX: usize = 16 << 10;

type Catalog = BTreeMap<&'static str, &'static str>;

/// The names of values that are sentences themselves, of Farm or of another program.
const CAUSES: [&str; 10] =
    ["cause", "detail", "down", "error", "failure", "failures", "last", "progress", "trouble", "why"];

/// The sentences of `proto/facts.txt`.
static FACTS: LazyLock<Catalog> = LazyLock::new(|| catalog(include_str!("facts.txt")));
/// The meanings of the refusals in `docs/operate/codes.md`.
pub(super) static PROBLEMS: LazyLock<Catalog> = LazyLock::new(|| catalog(include_str!("problems.txt")));
/// The subjects of the checks in `docs/operate/doctor.md`.
pub(super) static DOCTOR: LazyLock<Catalog> = LazyLock::new(|| catalog(include_str!("doctor.txt")));

fn catalog(lines: &'static str) -> Catalog {
    lines.lines().filter_map(|line| line.split_once('\t')).collect()
}

/// `None` if the code is unknown or a value is missing, because another version of Farm has written the fact.
pub(super) fn sentence(fact: &v1::Fact) -> Option<String> {
    let bytes: usize = fact.values.iter().map(|value| value.name.len() + value.text.len() + 1).sum();
    if bytes > BYTES_MAX || fact.values.iter().any(|value| value.name.matches('.').count() > DEPTH_MAX) {
        return None;
    }
    let parts = FACTS.get(&*fact.code)?.split(['{', '}']).enumerate();
    parts
        .map(|(index, part)| if index % 2 == 0 { Some(French.fill(part, &[])) } else { value(fact, part) })
        .collect()
}

fn value(fact: &v1::Fact, placeholder: &str) -> Option<String> {
    let (name, format) = placeholder.split_once(':').unwrap_or((placeholder, ""));
    let (text, nested) = fact.value(name)?;
    let converted = match (nested, format) {
        (Some(nested), _) => Some(sentence(&nested).unwrap_or_else(|| quoted(text))),
        (None, "") => CAUSES.contains(&name).then(|| quoted(text)),
        (None, "cause") => Some(quoted(text)),
        (None, "decimal") => Some(decimal(text)),
        (None, "duration") => duration(text),
        (None, "role") => role(text).map(String::from),
        (None, "term") => Some(term(text).into()),
        (None, "time") => time(text),
        (None, forms) => {
            let (one, many) = forms.split_once('|')?;
            Some(if text.parse().is_ok_and(|count| French.is_singular(count)) { one } else { many }.into())
        }
    };
    Some(converted.unwrap_or_else(|| text.into()))
}

/// Marks a text that has no translation. A single word, such as a name or a code, needs no mark.
pub(super) fn quoted(text: &str) -> String {
    if text.contains(' ') { format!("«\u{a0}{text}\u{a0}»") } else { text.into() }
}

/// A word that is also an identifier, in a command or in JSON.
pub(super) fn term(word: &str) -> &str {
    match word {
        "clock" => "horloge",
        "cluster" => "ferme",
        "kernel" => "noyau",
        "memory" => "mémoire",
        "node" => "nœud",
        "process" => "processus",
        "room" => "salle",
        "scheduler" => "ordonnanceur",
        "token" => "jeton",
        "unknown" => "inconnu",
        "user" => "utilisateur",
        _ => word,
    }
}

fn decimal(number: &str) -> String {
    number.replace('.', ",")
}

/// `1m 30s` becomes `1 min 30 s`.
fn duration(text: &str) -> Option<String> {
    let convert = |part: &str| {
        let (number, unit) = part.split_at(part.find(char::is_alphabetic)?);
        let unit = match unit {
            "ms" | "s" | "h" => unit,
            "m" => "min",
            "day" => "jour",
            "days" => "jours",
            "month" | "months" => "mois",
            _ => return None,
        };
        Some(format!("{}\u{a0}{unit}", decimal(number)))
    };
    Some(text.split(' ').map(convert).collect::<Option<Vec<_>>>()?.join(" "))
}

fn role(name: &str) -> Option<&'static str> {
    match name {
        "monitor" => Some("Supervision"),
        "control" => Some("Exploitation"),
        "admin" => Some("Administrateur"),
        _ => None,
    }
}

/// `2026-07-14T09:30:00Z` becomes `14/07/2026 à 09:30:00 UTC`.
fn time(text: &str) -> Option<String> {
    let (date, clock) = text.strip_suffix('Z')?.split_once('T')?;
    Some(format!("{} à {clock}\u{a0}UTC", date.rsplit('-').collect::<Vec<_>>().join("/")))
}
