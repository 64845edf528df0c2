//! Replaces `%NAME%` in `userconfig.xml`: by a macro, or else by a variable of SafeKit's environment.

use std::collections::BTreeMap;

use super::xml::{Element, Value};

/// Limit on macros within macros.
const DEPTH: usize = 32;
/// Limit on the bytes of all replacements, because macros that use each other can grow exponentially.
const BYTES: usize = 4 << 20;
/// The variables that are the same for root on every server.
const CONSTANTS: [(&str, &str); 4] = [
    ("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"),
    ("HOME", "/root"),
    ("USER", "root"),
    ("LOGNAME", "root"),
];
/// The variables that `bin/safekit` replaces on each server.
pub(super) const AT_RUN_TIME: [&str; 7] =
    ["SAFE", "SAFEBIN", "SAFEUSERBIN", "SAFEUSERCONF", "SAFEVAR", "SAFEUSERVAR", "HOSTNAME"];

/// One `<macro>`.
pub(super) struct Macro {
    /// Its index among the elements.
    at: usize,
    pub(super) value: String,
    /// Its name in `[macros]`. `None` if it uses another macro, which a macro of Farm cannot.
    pub(super) key: Option<String>,
}

struct Expander<'a> {
    macros: &'a [Macro],
    /// Indexes into `macros`.
    by_name: BTreeMap<String, Vec<usize>>,
    module: &'a str,
    bytes_left: usize,
}

/// Replaces the macros in all elements, and returns them in their order. The error is the line at which a limit was reached.
pub(super) fn expand(elements: &mut [Element], module: &str) -> Result<Vec<Macro>, u32> {
    let (mut macros, mut by_name) = (Vec::<Macro>::new(), BTreeMap::<String, Vec<usize>>::new());
    for (at, element) in elements.iter_mut().enumerate().filter(|(_, element)| element.name == "macro") {
        let (name, value) = (element.take_plain("name"), element.take_exact("value").plain);
        let key = (value.matches('%').count() < 2).then(|| unused_key(&name, &macros));
        by_name.entry(name).or_default().push(macros.len());
        macros.push(Macro { at, value, key });
    }
    let mut expander = Expander { macros: &macros, by_name, module, bytes_left: BYTES };
    for (at, Element { attributes, sections, line, .. }) in elements.iter_mut().enumerate() {
        for value in attributes.values_mut() {
            *value = expander.value(&value.plain, at).ok_or(*line)?;
        }
        for section in sections {
            section.text = expander.value(&section.text, at).ok_or(*line)?.plain;
        }
    }
    Ok(macros)
}

/// Farm allows fewer characters, so two names can become the same.
fn unused_key(name: &str, others: &[Macro]) -> String {
    let legal = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' };
    let mut wanted: String = name.chars().take(56).map(legal).collect();
    if !crate::macros::is_name(&wanted) {
        wanted.insert(0, '_');
    }
    let taken: std::collections::BTreeSet<_> = others.iter().filter_map(|other| other.key.as_ref()).collect();
    let numbered = (2..).map(|number| format!("{wanted}_{number}"));
    [wanted.clone()].into_iter().chain(numbered).find(|key| !taken.contains(key)).unwrap_or_default()
}

impl<'a> Expander<'a> {
    fn value(&mut self, text: &str, at: usize) -> Option<Value> {
        let mut value = Value::default();
        self.append(&mut value, text, at, DEPTH)?;
        Some(value)
    }

    /// The last definition above element `at`, or else the first one below it.
    fn find(&self, name: &str, at: usize) -> Option<&'a Macro> {
        let (macros, indexes) = (self.macros, self.by_name.get(name)?);
        let above = indexes.partition_point(|index| macros[*index].at < at);
        let below = || indexes.iter().find(|index| macros[**index].at > at);
        indexes[..above].last().or_else(below).map(|index| &macros[*index])
    }

    fn append(&mut self, value: &mut Value, mut text: &str, at: usize, depth: usize) -> Option<()> {
        self.bytes_left = self.bytes_left.checked_sub(text.len() + 1)?;
        while let Some((before, after)) = text.split_once('%') {
            push(value, before);
            let (name, rest) = after.split_once('%').unwrap_or_default();
            let constant = [("SAFEMODULE", self.module)].into_iter().chain(CONSTANTS).find(|c| c.0 == name);
            text = rest;
            match (self.find(name, at).filter(|_| !name.is_empty()), constant) {
                (Some(Macro { key: Some(key), value: replacement, .. }), _) => {
                    self.bytes_left = self.bytes_left.checked_sub(replacement.len() + key.len())?;
                    value.plain.push_str(replacement);
                    value.written.extend(["%", key, "%"]);
                }
                (Some(nested), _) => self.append(value, &nested.value, nested.at, depth.checked_sub(1)?)?,
                (None, Some((_, constant))) => push(value, constant),
                (None, None) if AT_RUN_TIME.contains(&name) => {
                    value.variables.push(name.into());
                    push(value, &format!("%{name}%"));
                }
                (None, None) => {
                    // A single letter is a format, as in `date +%Y%m%d`.
                    let is_variable = name.len() > 1 && crate::macros::is_variable(name);
                    value.variables.extend(is_variable.then(|| name.to_owned()));
                    push(value, "%");
                    text = after;
                }
            }
        }
        push(value, text);
        Some(())
    }
}

fn push(value: &mut Value, text: &str) {
    value.plain.push_str(text);
    value.written.push_str(&text.replace('%', "%%"));
}
