//! Turns the elements of `userconfig.xml` into `module.toml`. An attribute that no conversion takes is reported.

use core::net::IpAddr;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use farm_core::model::ModuleKind;
use farm_core::{Fact, fact};

use super::calls::Scanner;
use super::checks::Watched;
use super::failover::Machine;
use super::macros::{AT_RUN_TIME, Macro};
use super::traffic::Traffic;
use super::xml::{Element, Value};
use super::{Note, Origin, Outcome, USERCONFIG, advice};
use crate::draft::{SettingsText, TablePath};
use crate::files::{FILE_BYTES, Files};
use crate::tree::BIN;

/// The name in `bin/` of the program that behaves like SafeKit.
pub(super) const PROGRAM: &str = "safekit";
const ENV: TablePath = TablePath::Named("env");
const SCRIPTS: TablePath = TablePath::Named("scripts");
/// Limit on the host names that are looked up, because each lookup can take seconds.
const LOOKUPS: usize = 16;
/// Limit on the notes about entities, or about the attributes of one element. No element of SafeKit has more attributes.
const LISTED: usize = 32;

pub(super) struct Converter<'a> {
    /// The name in Farm.
    module: &'a str,
    pub(super) source: &'a Files,
    pub(super) kind: ModuleKind,
    pub(super) settings: SettingsText,
    pub(super) notes: Vec<Note>,
    pub(super) traffic: Traffic,
    pub(super) machine: Machine,
    pub(super) scanner: Scanner<'a>,
    pub(super) watched: Vec<Watched>,
    /// The `polltimer` of `<errd>`.
    pub(super) poll: Duration,
    /// Whether there is a `<user>`.
    pub(super) runs_scripts: bool,
    /// Files that SafeKit generates in `bin/`, and that scripts read.
    pub(super) generated: Vec<String>,
    origin: &'a Origin<'a>,
    /// Those that have not been converted yet.
    macros: VecDeque<Macro>,
    addresses: BTreeMap<String, Option<IpAddr>>,
    /// The variables whose values depend on the server.
    expanded: Vec<String>,
}

impl<'a> Converter<'a> {
    pub(super) fn new(
        module: &'a str,
        source: &'a Files,
        origin: &'a Origin<'a>,
        macros: Vec<Macro>,
    ) -> Self {
        Self {
            module,
            source,
            kind: ModuleKind::Farm,
            settings: SettingsText::default(),
            notes: Vec::new(),
            traffic: Traffic::default(),
            machine: Machine::default(),
            scanner: Scanner::new(module, origin.name),
            watched: Vec::new(),
            poll: Duration::from_secs(30),
            runs_scripts: false,
            generated: Vec::new(),
            origin,
            macros: macros.into(),
            addresses: BTreeMap::new(),
            expanded: Vec::new(),
        }
    }

    pub(super) fn convert(&mut self, elements: Vec<Element>) {
        let mut elements = join_targets(elements);
        let has = |place| elements.iter().any(|element| element.place() == place);
        let replicates = has(("rfs", "replicated"));
        self.runs_scripts = has(("service", "user"));
        self.machine = Machine::of(&elements);
        // Checks need the virtual IPs, and rules need the checks.
        elements.sort_by_key(|element| match element.place() {
            (_, "macro") => 0,
            ("check", _) => 2,
            (_, "failover") => 3,
            _ => 1,
        });
        for element in &mut elements {
            if self.settings.as_str().len() > FILE_BYTES {
                // The validation of the result reports the size.
                break;
            }
            self.report_variables(element);
            match element.place() {
                ("safe", "service") => self.service(element, replicates),
                _ => self.element(element),
            }
            self.report_rest(element);
        }
        self.finish_traffic();
        self.finish_environment();
        self.notes.sort_by_key(|note| note.line);
    }

    fn element(&mut self, element: &mut Element) {
        match element.place() {
            (_, "macro") => self.define(element),
            ("service", "user") => self.user(element),
            ("user", "var") => self.variable(element),
            ("service", "errd") => self.errd(element),
            ("errd", "proc") => self.process(element),
            // An example in the guide of SafeKit has two of them.
            ("check", "check") => {}
            ("check", _) => self.check(element),
            ("service", "failover") => self.failover(element),
            ("vhost", "virtualhostname") => self.host_name(element),
            ("service", "rfs") | ("rfs" | "replicated" | "flow", _) => self.replication(element),
            ("service", "vip")
            | ("vip" | "interface_list" | "interface" | "virtual_interface" | "real_interface", _)
            | ("loadbalancing_list" | "group" | "cluster", _) => self.traffic(element),
            ("service", "farm" | "heart")
            | ("heart", "heartbeat")
            | ("heartbeat", "server")
            | ("farm", "lan")
            | ("lan", "node") => self.membership(element),
            ("", "safe") | ("service", "check" | "vhost") => {}
            _ => self.unknown(element),
        }
    }

    pub(super) fn note(&mut self, line: u32, outcome: Outcome, text: Fact) {
        self.notes.push(Note { file: USERCONFIG.into(), line: Some(line), outcome, text });
    }

    pub(super) fn taken(&mut self, element: &Element, setting: &str) {
        self.note(element.line, Outcome::Taken, becomes(element, setting));
    }

    pub(super) fn adapted(&mut self, element: &Element, text: Fact) {
        self.note(element.line, Outcome::Adapted, text);
    }

    /// Reports the whole element, with all its attributes.
    pub(super) fn leave_out(&mut self, element: &mut Element, text: Fact) {
        element.attributes.clear();
        self.note(element.line, Outcome::LeftOut, text);
    }

    pub(super) fn unknown(&mut self, element: &mut Element) {
        let text = advice::unsupported(&format!("<{}>", element.name), advice::unknown());
        self.leave_out(element, text);
    }

    pub(super) fn report_references(&mut self, references: &BTreeSet<(u32, String)>) {
        self.list_left_out(references.iter().map(|(line, reference)| (*line, advice::entity(reference))));
    }

    fn report_rest(&mut self, element: &Element) {
        self.list_left_out(element.attributes.iter().map(|(name, value)| {
            let what = format!("<{} {name}={:?}>", element.name, value.plain);
            (element.line, advice::unsupported(&what, advice::of_attribute(&element.name, name)))
        }));
    }

    /// Reports the first of `notes` with their lines, and how many follow.
    fn list_left_out(&mut self, mut notes: impl ExactSizeIterator<Item = (u32, Fact)>) {
        for (line, text) in notes.by_ref().take(LISTED) {
            self.note(line, Outcome::LeftOut, text);
        }
        let more = notes.len();
        if let Some((line, _)) = notes.next() {
            self.note(line, Outcome::LeftOut, advice::more(more));
        }
    }

    fn report_variables(&mut self, element: &mut Element) {
        let mut unknown = std::collections::BTreeSet::new();
        for (attribute, value) in &mut element.attributes {
            let reaches_program = matches!(
                (element.name.as_str(), attribute.as_str()),
                ("var", "value") | ("custom", "exec" | "arg") | ("proc", "action")
            );
            if reaches_program && let Some((outcome, text)) = self.scanner.relocate_value(value) {
                self.note(element.line, outcome, text);
            }
            let is_known = |name: &&String| reaches_program && AT_RUN_TIME.contains(&name.as_str());
            unknown.extend(
                value.variables.iter().filter(|name| !is_known(name)).map(|name| format!("%{name}%")),
            );
        }
        if !unknown.is_empty() {
            let text = fact!(
                "import_not_a_macro",
                "{names}: there is no such macro, so the text is kept; if SafeKit took it from its environment, write the value into module.toml",
                names = Vec::from_iter(unknown).join(", ")
            );
            self.note(element.line, Outcome::LeftOut, text);
        }
    }

    fn define(&mut self, element: &Element) {
        let Some(Macro { key: Some(key), value, .. }) = self.macros.pop_front() else {
            let text =
                fact!("import_macro_inlined", "the value of this macro is written wherever it is used");
            return self.note(element.line, Outcome::Taken, text);
        };
        self.settings.set(&TablePath::Named("macros").key(&key), &value);
        self.taken(element, &format!("[macros] {key}"));
    }

    /// Returns the keys that have a value.
    fn set_all(&mut self, table: TablePath, values: &[(&str, Option<String>)]) -> String {
        let values = present(values);
        for (name, value) in &values {
            self.settings.set(&table.key(name), value);
        }
        values.iter().map(|(name, value)| format!("{name} = {value:?}")).collect::<Vec<_>>().join(", ")
    }

    fn service(&mut self, element: &mut Element, replicates: bool) {
        let (kind, name) = match element.take_if("mode", &["farm", "light", "mirror"]) {
            Some("mirror") if replicates => (ModuleKind::Mirror, "mirror".into()),
            Some("mirror") => (ModuleKind::Standby, "standby".into()),
            Some("light") => (ModuleKind::Light, "light".into()),
            Some(farm) => (ModuleKind::Farm, farm.into()),
            None => (ModuleKind::Farm, element.take("mode").unwrap_or_default().written),
        };
        self.kind = kind;
        let boot = element.take_if("boot", &["on", "off", "auto", "ignore"]).filter(|boot| *boot != "ignore");
        let values = [
            ("kind", Some(name)),
            ("boot", boot.map(Into::into)),
            ("maxloop", element.take("maxloop").map(|count| count.written)),
            ("loop_interval", element.take("loop_interval").map(|time| with_unit(time, "h"))),
            ("files", Some("private".into())),
        ];
        let keys = self.set_all(TablePath::Root, &values);
        self.taken(element, &keys);
        if boot.is_none() {
            let text = fact!(
                "import_boot",
                "the result of safekit boot is not in the module; Farm starts it after a boot if it ran before, unless you set boot"
            );
            self.adapted(element, text);
        }
        // SafeKit lets a start take any time.
        self.set_all(SCRIPTS, &[("wrapper", Some(PROGRAM.into())), ("start_timeout", Some("24h".into()))]);
        self.boot_delay(element);
        self.roles(element);
        for text in advice::of_kind(kind) {
            self.adapted(element, text);
        }
    }

    fn boot_delay(&mut self, element: &mut Element) {
        let Some(delay) = take_duration(element, "boot_delay", "s").filter(|delay| !delay.is_zero()) else {
            return;
        };
        let seconds = delay.as_secs().max(1);
        self.settings.set(&ENV.key("SAFEKIT_BOOT_DELAY"), &seconds.to_string());
        let text = fact!(
            "import_boot_delay",
            "boot_delay becomes [env] SAFEKIT_BOOT_DELAY: a start waits until the server has been up for {seconds} s",
            seconds
        );
        self.adapted(element, text);
    }

    fn membership(&mut self, element: &mut Element) {
        let network = element.take_plain("name");
        if element.take_if("ident", &["flow"]).is_some() {
            self.replication_network(element, &network);
        }
        for attribute in
            ["ident", "addr", "port", "pulse", "timeout", "mlost_count", "slost_count", "permanent_arp"]
        {
            element.take(attribute);
        }
        let text = fact!(
            "import_membership",
            "<{element}> is not needed: the networks are in farmd.toml, and farmctl cluster profile sets how fast a failure is detected",
            element = element.name
        );
        self.adapted(element, text);
    }

    fn user(&mut self, element: &mut Element) {
        element.take_if("logging", &["userlog"]);
        let force = element.take("forcestoptimeout").unwrap_or_else(|| Value::literal("300"));
        let values = [
            ("stop_timeout", element.take("nicestoptimeout").map(|time| with_unit(time, "s"))),
            ("force_timeout", Some(with_unit(force, "s"))),
            ("log_size", element.take("userlogsize").map(|size| with_unit(size, "KiB"))),
        ];
        let keys = self.set_all(SCRIPTS, &values);
        self.taken(element, &format!("[scripts] {keys}"));
    }

    fn variable(&mut self, element: &mut Element) {
        let (name, value) = (element.take_plain("name"), element.take_exact("value"));
        let is_reserved = ["FARM_", "SAFEKIT_", "sk_"].iter().any(|start| name.starts_with(start))
            || name == "SAFEMODULE"
            || (name != "HOSTNAME" && AT_RUN_TIME.contains(&name.as_str()));
        if is_reserved || !crate::macros::is_variable(&name) {
            let text = fact!(
                "import_variable_name",
                "the name {name} is reserved, or not valid in a shell; add the variable to [env] under another name, and rename it in the scripts",
                name = format!("{name:?}")
            );
            return self.leave_out(element, text);
        }
        if value.variables.iter().any(|name| AT_RUN_TIME.contains(&name.as_str())) {
            self.expanded.push(name.clone());
        }
        self.scanner.learn_variable(&name, &value.plain);
        self.settings.set(&ENV.key(&name), &value.written);
        self.taken(element, &format!("[env] {name}"));
    }

    fn host_name(&mut self, element: &mut Element) {
        let (name, file) = (element.take_plain("name"), element.take_plain("envfile"));
        self.generated.push(format!("{BIN}{file}"));
        let text = fact!(
            "import_virtual_host",
            "the application sees the name of the server, not {name}; start it with: unshare --uts sh -c \"hostname {name} && exec PROGRAM\"",
            name
        );
        self.leave_out(element, text);
    }

    /// What `bin/safekit` must know about the module.
    fn finish_environment(&mut self) {
        let resources: Vec<_> = self.watched.iter().map(|w| format!("{}={}", w.old, w.new)).collect();
        let mode = match self.kind {
            ModuleKind::Farm | ModuleKind::Light => "",
            ModuleKind::Mirror => "mirror",
            ModuleKind::Standby => "standby",
        };
        let name = if self.origin.name == self.module { "" } else { self.origin.name };
        for (key, value) in [
            ("SAFEKIT_MODE", mode),
            ("SAFEKIT_MODULE", name),
            ("SAFEKIT_EXPAND", &self.expanded.join(" ")),
            ("SAFEKIT_RESOURCES", &resources.join(" ")),
        ] {
            if !value.is_empty() {
                self.settings.set(&ENV.key(key), &Value::literal(value).written);
            }
        }
    }

    /// The IP address that an attribute means. A name is looked up once, because Farm takes addresses only.
    pub(super) fn address(&mut self, line: u32, value: Value) -> Value {
        let value = without_brackets(value);
        let name = value.plain.as_str();
        if name.is_empty() || name.parse::<IpAddr>().is_ok() {
            return value;
        }
        if !self.addresses.contains_key(name) && self.addresses.len() < LOOKUPS {
            let found = (self.origin.resolve)(name).unwrap_or_default();
            self.addresses.insert(name.into(), found.into_iter().min_by_key(IpAddr::is_ipv6));
        }
        let Some(ip) = self.addresses.get(name).copied().flatten() else {
            let text = fact!(
                "import_name_unknown",
                "the name {name} cannot be resolved here; replace it in module.toml by the address that getent hosts {name} shows on a server",
                name
            );
            self.note(line, Outcome::LeftOut, text);
            return value;
        };
        let text = fact!(
            "import_name_resolved",
            "the name {name} becomes its present address {ip}; if that changes, edit module.toml",
            name,
            ip
        );
        self.note(line, Outcome::Adapted, text);
        Value::literal(&ip.to_string())
    }

    pub(super) fn has_script(&self, name: &str) -> bool {
        self.source.0.contains_key(&format!("{BIN}{name}"))
    }

    /// Whether one server is active, and another stands by.
    pub(super) fn has_roles(&self) -> bool {
        matches!(self.kind, ModuleKind::Mirror | ModuleKind::Standby)
    }
}

/// Moves the attributes of the first `<to>` of a checker into the checker.
fn join_targets(mut elements: Vec<Element>) -> Vec<Element> {
    elements.dedup_by(|next, checker| {
        let is_target = checker.parent == "check"
            && next.place() == (&checker.name, "to")
            && !next.attributes.keys().any(|name| checker.attributes.contains_key(name));
        if is_target {
            checker.attributes.append(&mut next.attributes);
        }
        is_target
    });
    elements
}

pub(super) fn present<'a>(values: &'a [(&'a str, Option<String>)]) -> Vec<(&'a str, &'a str)> {
    values.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))).collect()
}

pub(super) fn without_brackets(address: Value) -> Value {
    let bare = address.plain.trim_matches(['[', ']']);
    if bare == address.plain { address } else { Value::literal(bare) }
}

/// Adds the unit that SafeKit implies for a bare number.
pub(super) fn with_unit(amount: Value, unit: &str) -> String {
    if amount.plain.parse::<u64>().is_ok() { amount.written + unit } else { amount.written }
}

pub(super) fn duration(time: &Value, unit: &str) -> Option<Duration> {
    crate::units::duration(&with_unit(Value::literal(time.plain.trim()), unit)).ok()
}

/// Leaves a value that is not a duration to the report.
pub(super) fn take_duration(element: &mut Element, attribute: &str, unit: &str) -> Option<Duration> {
    let time = duration(element.attributes.get(attribute)?, unit)?;
    element.take(attribute);
    Some(time)
}

pub(super) fn becomes(element: &Element, setting: &str) -> Fact {
    fact!("import_taken", "<{element}> becomes {setting}", element = element.name, setting)
}
