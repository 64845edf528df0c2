//! Settings that the nodes of an earlier version cannot read.

use farm_core::id::FeatureLevel;
use farm_core::{Problem, fact};

use crate::definition::Definition;
use crate::draft::SettingsText;
use crate::finding::SETTINGS;
use crate::macros;

/// The feature level from which every node knows them.
const LEVEL: FeatureLevel = FeatureLevel(5);
const KEYS: [(&str, &[&str]); 2] = [
    ("process", &["command_regex", "arguments_regex", "start_within", "grace", "on"]),
    ("check", &["monitor", "arguments", "anywhere", "on"]),
];

impl Definition {
    pub(crate) fn ensure_keys_supported(&self, level: FeatureLevel) -> Result<(), Problem> {
        let Some(what) = (level < LEVEL).then(|| self.new_key()).flatten() else { return Ok(()) };
        let fact = fact!(
            "standby_needs_level",
            "{what} needs feature level {needed}, but the cluster uses {level}: finish the upgrade",
            what,
            needed = LEVEL,
            level
        );
        Err(Problem::new("level_not_final", fact, "farmctl cluster finalize"))
    }

    /// Reads the text, because an earlier version also refuses a key that has its default value.
    fn new_key(&self) -> Option<String> {
        let in_lists = || {
            let text = SettingsText::parse(&crate::text(&self.files.0.get(SETTINGS)?.bytes))?;
            KEYS.into_iter().find_map(|(list, new)| {
                let mut keys = text.list(list).into_iter().flat_map(|table| text.keys(table));
                keys.find(|key| new.contains(&key.name.as_str()))
                    .map(|key| format!("[[{list}]] {}", key.name))
            })
        };
        let variable = self.env.keys().find(|name| !macros::is_name(name));
        (self.wrapper.as_ref().map(|_| "[scripts] wrapper".to_owned()))
            .or_else(|| self.other_weight.map(|_| "[weights] \"*\"".into()))
            .or_else(|| variable.map(|name| format!("[env] {name}")))
            .or_else(in_lists)
    }
}
