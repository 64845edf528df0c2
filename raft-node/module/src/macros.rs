//! `%NAME%` in the strings of `module.toml`.

use farm_core::{Fact, fact};
use std::collections::BTreeMap;

/// Bytes of one string of `module.toml`, macros replaced: a long command line. Else a small file could become a huge
/// definition.
pub(crate) const TEXT_BYTES: usize = 4096;

/// Fact and remedy.
pub(crate) type Wrong = (Fact, Fact);

/// `text` with each `%NAME%` replaced by its macro, and each `%%` by a percent sign.
pub(crate) fn expand(text: &str, macros: &BTreeMap<String, String>) -> Result<String, Box<Wrong>> {
    let (mut done, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('%') {
        done.push_str(before);
        let name = after.split_once('%').filter(|(name, _)| name.is_empty() || is_name(name));
        let (name, after) = name.ok_or_else(|| lone(text))?;
        match macros.get(name) {
            _ if name.is_empty() => done.push('%'),
            Some(value) => done.push_str(value),
            None => return Err(unknown(name, macros).into()),
        }
        rest = after;
        if done.len() > TEXT_BYTES {
            break;
        }
    }
    done.push_str(rest);
    if done.len() > TEXT_BYTES {
        let fact = fact!("text_too_long", "the text has more than {most} bytes", most = TEXT_BYTES);
        return Err((fact, fact!("move_text_to_file", "put it into a file of the module")).into());
    }
    Ok(done)
}

fn lone(text: &str) -> Wrong {
    let start: String = text.chars().take(60).collect();
    (
        fact!("single_percent", "{text} has a single %", text = format!("{start:?}")),
        fact!("write_percent", "write %% for a percent sign, %NAME% for a macro"),
    )
}

fn unknown(name: &str, macros: &BTreeMap<String, String>) -> Wrong {
    let known: Vec<&str> = macros.keys().map(String::as_str).collect();
    let known = if known.is_empty() {
        fact!("no_names", "there are none")
    } else {
        fact!("names_known", "known: {known}", known = known.join(", "))
    };
    let remedy = fact!("add_macro", "add {name} to [macros], or write %% for a percent sign", name);
    (fact!("macro_unknown", "%{name}% is not a macro of this module ({known})", name, known), remedy)
}

/// Whether this is a valid name for a variable: that of a macro, in any case.
pub(crate) fn is_variable(name: &str) -> bool {
    is_name(&name.to_ascii_uppercase())
}

/// Whether this is a valid name for a macro: `A-Z 0-9 _`, no digit first.
pub(crate) fn is_name(name: &str) -> bool {
    let legal = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
    name.len() <= 63
        && !name.is_empty()
        && !name.starts_with(|c: char| c.is_ascii_digit())
        && name.chars().all(legal)
}
