//! Settings that the nodes of an earlier version cannot read.

use farm_core::id::FeatureLevel;
use farm_core::{Problem, fact};

use crate::definition::Definition;
use crate::draft::{SettingsText, TablePath};
use crate::finding::SETTINGS;
use crate::macros;

/// The feature level from which every node knows them.
pub(crate) const LEVEL: FeatureLevel = FeatureLevel(5);
const KEYS: [(&str, &[&str]); 2] = [
    ("process", &["command_regex", "arguments_regex", "start_within", "grace", "on"]),
    ("check", &["monitor", "arguments", "anywhere", "on"]),
];

impl Definition {
    pub(crate) fn ensure_keys_supported(&self, level: FeatureLevel) -> Result<(), Problem> {
        if level >= LEVEL {
            return Ok(());
        }
        let fact = match self.new_key() {
            Some(what) => fact!(
                "standby_needs_level",
                "{what} needs feature level {needed}, but the cluster uses {level}: finish the upgrade",
                what,
                needed = LEVEL,
                level
            ),
            None if self.traffic.has_port_sets => fact!(
                "ports_need_level",
                "lists of ports, ranges and whole addresses need feature level {needed}, but the cluster uses {level}: finish the upgrade, or write one [[service]] for each port",
                needed = LEVEL,
                level
            ),
            None => return Ok(()),
        };
        Err(Problem::new("level_not_final", fact, "farmctl cluster finalize"))
    }

    /// Reads the text, because an earlier version also refuses a key that has its default value.
    fn new_key(&self) -> Option<String> {
        let in_lists = || {
            let text = SettingsText::parse(&crate::text(&self.files.0.get(SETTINGS)?.bytes))?;
            if text.keys(TablePath::Root).iter().any(|key| key.name == "requires") {
                return Some("requires".into());
            }
            KEYS.into_iter().find_map(|(list, new)| {
                let mut keys = text.list(list).into_iter().flat_map(|table| text.keys(table));
                keys.find(|key| new.contains(&key.name.as_str()))
                    .map(|key| format!("[[{list}]] {}", key.name))
            })
        };
        let variable = self.env.keys().find(|name| !macros::is_name(name));
        (self.standby().map(|_| "kind = \"standby\"".to_owned()))
            .or_else(|| self.has_priorities.then(|| "[priorities]".into()))
            .or_else(|| self.wrapper.as_ref().map(|_| "[scripts] wrapper".into()))
            .or_else(|| self.other_weight.map(|_| "[weights] \"*\"".into()))
            .or_else(|| self.hold.map(|_| "hold".into()))
            .or_else(|| variable.map(|name| format!("[env] {name}")))
            .or_else(in_lists)
    }
}
