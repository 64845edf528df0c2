//! What a browser shows instead of text that was written for a terminal.

use farm_proto::v1;

use super::clause;
use crate::language::Language;

/// The next step after a refusal of what a user has typed, by the code of the problem.
pub(super) fn what_to_type(language: Language, code: &str) -> Option<String> {
    let (english, french) = match code {
        "bad_address" => {
            ("enter an IP address, such as 192.0.2.7", "saisissez une adresse IP, par exemple 192.0.2.7")
        }
        "bad_name" => ("enter another name", "saisissez un autre nom"),
        "bad_password" => ("enter a password of that length", "saisissez un mot de passe de cette longueur"),
        "bad_reason" => ("enter one short line", "saisissez une seule ligne courte"),
        "bad_until" => ("choose a time in the future", "choisissez une date future"),
        "bad_weight" => ("enter a whole number from 0 to 65535", "saisissez un nombre entier de 0 à 65535"),
        "notify_invalid" => ("correct that, and save again", "corrigez cela, puis enregistrez à nouveau"),
        _ => return None,
    };
    Some(language.pick(english, french).into())
}

/// A remedy that has a command among its words, reworded to end with it. There it becomes a link.
pub(super) fn remedy(language: Language, code: &str) -> Option<String> {
    let (english, french) = match code {
        "cure_add_server" => (
            "add a second server and a third voter: farmctl node invite",
            "ajoutez un deuxième serveur et un troisième nœud votant : farmctl node invite",
        ),
        "finalize_first" => (
            "first finish the upgrade: farmctl cluster finalize",
            "terminez d’abord la mise à niveau : farmctl cluster finalize",
        ),
        "see_node_list" | "see_node_names" => (
            "check the names of the servers: farmctl node list",
            "vérifiez les noms des serveurs : farmctl node list",
        ),
        _ => return None,
    };
    Some(language.fill(language.pick(english, french), &[]))
}

/// The cause of a condition that counts buckets, reworded to speak of clients.
pub(super) fn without_buckets(language: Language, cause: &v1::Fact) -> Option<String> {
    let (english, french) = match &*cause.code {
        "buckets_closed" => (
            "clients are being moved to other servers; some new connections wait until the previous server has stopped accepting them",
            "des clients sont en cours de déplacement vers d’autres serveurs ; certaines nouvelles connexions attendent que l’ancien serveur ne les accepte plus",
        ),
        "buckets_left" => {
            ("{cause}; its clients are not served yet", "{cause} ; ses clients ne sont pas encore servis")
        }
        "buckets_moving" => (
            "clients are being moved to other servers",
            "des clients sont en cours de déplacement vers d’autres serveurs",
        ),
        "partly_served" => {
            ("clients of {name} are not served: {why}", "des clients de {name} ne sont pas servis : {why}")
        }
        _ => return None,
    };
    let value = |name: &str| {
        cause.value(name).map(|(text, coded)| clause(language, text, coded.as_ref())).unwrap_or_default()
    };
    let [inner, name, why] = ["cause", "name", "why"].map(value);
    Some(language.fill(language.pick(english, french), &[("cause", &inner), ("name", &name), ("why", &why)]))
}

/// Removes the control sequences of a terminal (ECMA-48), such as colours. Application logs have U+FFFD for their escape character.
pub(crate) fn without_colours(text: &str) -> String {
    const ESCAPES: [char; 2] = ['\x1b', '\u{fffd}'];
    let (mut plain, mut rest) = (String::new(), text);
    while let Some(at) = rest.find(ESCAPES) {
        let (before, escaped) = rest.split_at(at);
        let after = escaped.strip_prefix(ESCAPES).unwrap_or_default();
        plain.push_str(before);
        rest = after_sequence(after).unwrap_or_else(|| {
            plain.push('\u{fffd}');
            after
        });
    }
    plain + rest
}

fn after_sequence(text: &str) -> Option<&str> {
    // `tput sgr0` also selects the character set.
    text.strip_prefix("(B").or_else(|| {
        let parameters = text.strip_prefix('[')?;
        parameters
            .trim_start_matches(|c: char| ('0'..='?').contains(&c))
            .strip_prefix(|c: char| c.is_ascii_alphabetic())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_sequences_are_removed_and_other_unreadable_bytes_stay_marked() {
        assert_eq!(
            without_colours("\u{fffd}[1;31merror\u{fffd}(B\u{fffd}[m: \x1b[38:5:9mfull\x1b[K"),
            "error: full"
        );
        for text in ["caf\u{fffd} [31m", "\u{fffd}[12] x", "\u{fffd}"] {
            assert_eq!(without_colours(text), text);
        }
    }
}
