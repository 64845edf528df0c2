//! Turns the elements of `userconfig.xml` into `module.toml`.

use std::collections::BTreeMap;

use farm_core::model::Weight;
use farm_core::{Fact, fact};

use super::xml::Element;
use super::{Note, Outcome, USERCONFIG};
use crate::draft::{SettingsText, TablePath};
use crate::macros::TEXT_BYTES;

/// What became of an element.
pub(super) type Converted = (Outcome, Fact);

#[derive(Default)]
pub(super) struct Converter {
    pub(super) settings: SettingsText,
    /// By their names in SafeKit.
    macros: BTreeMap<String, String>,
    /// Whether the current `<virtual_interface>` sends frames to all servers.
    floods: bool,
}

pub(super) fn convert(elements: Vec<Element>) -> (SettingsText, Vec<Note>) {
    let (mut converter, mut notes) = (Converter::default(), Vec::new());
    let mut elements = join_targets(elements);
    // Macros and addresses may be used above their definitions.
    elements.sort_by_key(|element| (element.name != "macro", element.place() == ("group", "rule")));
    for mut element in elements {
        if element.name != "macro" {
            element.attributes.values_mut().for_each(|value| *value = converter.with_macros(value));
        }
        if converter.settings.as_str().len() > crate::files::FILE_BYTES {
            // The validation of the result reports the size.
            break;
        }
        let converted = converter.element(&mut element);
        let rest: Vec<_> =
            element.attributes.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
        let has_rest = !rest.is_empty() && !matches!(converted, Some((Outcome::LeftOut, _)));
        let rest = has_rest.then(|| unsupported(&format!("<{} {}>", element.name, rest.join(" "))));
        let note =
            |(outcome, text)| Note { file: USERCONFIG.into(), line: Some(element.line), outcome, text };
        notes.extend(converted.into_iter().chain(rest).map(note));
    }
    notes.sort_by_key(|note| note.line);
    (converter.settings, notes)
}

/// Moves the attributes of each `<to>` into its checker.
fn join_targets(mut elements: Vec<Element>) -> Vec<Element> {
    elements.dedup_by(|next, checker| {
        let is_target = next.place() == (&checker.name, "to") && !checker.attributes.contains_key("addr");
        if is_target {
            checker.attributes.append(&mut next.attributes);
        }
        is_target
    });
    elements
}

impl Converter {
    /// `None` for an element that only contains others.
    fn element(&mut self, element: &mut Element) -> Option<Converted> {
        Some(match element.place() {
            (_, "macro") => self.define(element),
            ("safe", "service") => self.service(element),
            (_, "virtual_interface") => {
                self.floods = element
                    .take_if("type", &["vmac_directed", "vmac_invisible"])
                    .is_some_and(|kind| kind == "vmac_invisible");
                taken(element, &format!("mode = {:?}", self.mode()))
            }
            ("virtual_interface" | "real_interface", "virtual_addr") => self.address(element),
            ("service", "rfs") => self.replication(element),
            ("rfs", "replicated") => self.directory(element),
            ("group", "rule") => self.rule(element),
            ("cluster", "host") => self.weight(element),
            ("service", "user") => self.user(element),
            ("user", "var") => self.variable(element),
            ("errd", "proc") => self.process(element),
            ("check", _) => self.check(element),
            ("service", "farm" | "heart")
            | ("heart", "heartbeat")
            | ("farm", "lan")
            | ("lan", "node")
            | (_, "interface") => built_in(element),
            (_, "failover") => (
                Outcome::LeftOut,
                fact!("import_failover", "the rules of <failover> are not converted; write them as [[rule]]"),
            ),
            (_, "group") => {
                element.take("name");
                return None;
            }
            (
                _,
                "safe" | "vip" | "interface_list" | "real_interface" | "loadbalancing_list" | "cluster"
                | "errd" | "check",
            ) => {
                return None;
            }
            (_, name) => unsupported(&format!("<{name}>")),
        })
    }

    fn define(&mut self, element: &mut Element) -> Converted {
        let [name, value] = ["name", "value"].map(|attribute| element.take(attribute).unwrap_or_default());
        // In Farm, a macro cannot use another one.
        let value = self.replace_macros(&value, "%", |_, value| value.into());
        self.settings.set(&TablePath::Named("macros").key(&variable_name(&name)), &value);
        let converted = taken(element, &format!("[macros] {}", variable_name(&name)));
        self.macros.insert(name, value);
        converted
    }

    /// The text in Farm's notation for macros and percent signs.
    fn with_macros(&self, text: &str) -> String {
        self.replace_macros(text, "%%", |name, _| format!("%{}%", variable_name(name)))
    }

    fn replace_macros(&self, mut text: &str, percent: &str, by: fn(&str, &str) -> String) -> String {
        let mut done = String::new();
        // Macros that use each other could grow without bounds. The check of the draft reports a text of this length.
        while let Some((before, after)) = text.split_once('%').filter(|_| done.len() <= TEXT_BYTES) {
            let known = after.split_once('%').and_then(|(name, rest)| {
                Some((by(name, self.macros.get(name).filter(|value| value.len() <= TEXT_BYTES)?), rest))
            });
            let (replacement, rest) = known.unwrap_or((percent.into(), after));
            done.extend([before, &replacement]);
            text = rest;
        }
        done + text
    }

    /// The value of a macro in Farm's notation, or else the text itself.
    pub(super) fn resolved<'a>(&'a self, text: &'a str) -> &'a str {
        let name = text.strip_prefix('%').and_then(|text| text.strip_suffix('%'));
        name.and_then(|name| self.settings.get(&TablePath::Named("macros").key(name))).unwrap_or(text)
    }

    /// Adds the unit that SafeKit implies for a bare number.
    pub(super) fn amount(&self, text: Option<String>, unit: &str) -> Option<String> {
        text.map(|text| if self.resolved(&text).parse::<u64>().is_ok() { text + unit } else { text })
    }

    /// Returns the names of the keys that have a value.
    fn set_all(&mut self, table: TablePath, values: &[(&str, Option<String>)]) -> String {
        let values = present(values);
        for (name, value) in &values {
            self.settings.set(&table.key(name), value);
        }
        values.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
    }

    fn service(&mut self, element: &mut Element) -> Converted {
        if element.attributes.get("mode").is_some_and(|mode| mode == "mirror") {
            self.preferred_primary(element);
        }
        let values = [
            ("kind", element.take("mode")),
            ("boot", element.take_if("boot", &["on", "off", "auto"])),
            ("maxloop", element.take("maxloop")),
            ("loop_interval", self.amount(element.take("loop_interval"), "h")),
        ];
        taken(element, &self.set_all(TablePath::Root, &values))
    }

    fn user(&mut self, element: &mut Element) -> Converted {
        element.take_if("logging", &["userlog"]);
        let values = [
            ("stop_timeout", self.amount(element.take("nicestoptimeout"), "s")),
            ("force_timeout", self.amount(element.take("forcestoptimeout").or(Some("300".into())), "s")),
            ("log_size", self.amount(element.take("userlogsize"), "KiB")),
        ];
        taken(element, &format!("[scripts] {}", self.set_all(TablePath::Named("scripts"), &values)))
    }

    fn variable(&mut self, element: &mut Element) -> Converted {
        let [old, value] = ["name", "value"].map(|attribute| element.take(attribute).unwrap_or_default());
        let new = variable_name(&old);
        self.settings.set(&TablePath::Named("env").key(&new), &value);
        if new == old {
            return taken(element, &format!("[env] {new}"));
        }
        (
            Outcome::Adapted,
            fact!("import_renamed", "the variable {old} is now {new}; rename it in the scripts", old, new),
        )
    }

    fn mode(&self) -> &'static str {
        if self.floods { "flood" } else { "directed" }
    }

    fn address(&mut self, element: &mut Element) -> Converted {
        element.take_if("where", &["alias"]);
        let follows_primary = element.take_if("where", &["one_side_alias"]).is_some();
        element.take_if("check", &["on"]);
        let address = element.take("addr").unwrap_or_default();
        self.settings.push("vip", &[("address", without_brackets(&address)), ("mode", self.mode())]);
        if follows_primary {
            return self.primary_address(without_brackets(&address));
        }
        taken(element, &format!("[[vip]] {address}"))
    }

    fn rule(&mut self, element: &mut Element) -> Converted {
        if element.take_if("proto", &["arp"]).is_some() {
            return built_in(element);
        }
        let protocol = element.take("proto").unwrap_or_default();
        let port = element.take("port").filter(|port| port != "*");
        let by_port =
            element.take_if("filter", &["on_addr", "on_port"]).is_some_and(|filter| filter == "on_port");
        let criterion = if by_port { "source-port" } else { "source-address" };
        let declared = self.settings.list("vip");
        let vips: Vec<String> = match element.take("virtual_addr").filter(|vip| vip != "*") {
            Some(vip) => vec![without_brackets(&vip).into()],
            None => declared
                .iter()
                .filter_map(|vip| Some(self.settings.get(&vip.key("address"))?.into()))
                .collect(),
        };
        if vips.is_empty() || self.settings.list("service").len() + vips.len() > farm_core::limits::SERVICES {
            return unsupported("<rule>");
        }
        for vip in &vips {
            let values = [
                ("vip", vip.as_str()),
                ("protocol", &protocol),
                ("port", port.as_deref().unwrap_or_default()),
                ("criterion", criterion),
            ];
            self.settings.push("service", &values[usize::from(declared.len() == 1)..]);
        }
        match port {
            Some(port) => taken(element, &format!("[[service]] {protocol} {port}, {criterion}")),
            None => (
                Outcome::Adapted,
                fact!(
                    "import_all_ports",
                    "Farm has no rule for all ports; enter each port of the application"
                ),
            ),
        }
    }

    fn weight(&mut self, element: &mut Element) -> Converted {
        let node = self.resolved(&element.take("name").unwrap_or_default()).to_lowercase();
        let power = element.take("power").map_or(Ok(1), |power| self.resolved(&power).parse::<u16>());
        let Ok(power) = power else { return unsupported("<host>") };
        let (key, weight) = (
            TablePath::Named("weights").key(&node),
            (u32::from(power) * u32::from(Weight::DEFAULT.0)).to_string(),
        );
        if self.settings.get(&key).is_some_and(|first| first != weight) {
            return (
                Outcome::LeftOut,
                fact!(
                    "import_second_weight",
                    "{node} already has a weight, which applies to all services of the module",
                    node
                ),
            );
        }
        self.settings.set(&key, &weight);
        let default = Weight::DEFAULT.0;
        (
            Outcome::Adapted,
            fact!(
                "import_weight",
                "{node} gets the weight {weight}; servers that are not listed get {default}",
                node,
                weight,
                default
            ),
        )
    }
}

pub(super) fn present<'a>(values: &'a [(&'a str, Option<String>)]) -> Vec<(&'a str, &'a str)> {
    values.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))).collect()
}

pub(super) fn without_brackets(address: &str) -> &str {
    address.trim_matches(['[', ']'])
}

fn variable_name(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric(), "_").to_uppercase()
}

pub(super) fn taken(element: &Element, setting: &str) -> Converted {
    (Outcome::Taken, fact!("import_taken", "<{element}> becomes {setting}", element = element.name, setting))
}

fn built_in(element: &mut Element) -> Converted {
    element.attributes.clear();
    (
        Outcome::Adapted,
        fact!(
            "import_built_in",
            "<{element}> is not needed, because Farm uses the network settings of the cluster",
            element = element.name
        ),
    )
}

pub(super) fn unsupported(what: &str) -> Converted {
    (Outcome::LeftOut, fact!("import_unsupported", "{what} has no equivalent in Farm", what))
}
