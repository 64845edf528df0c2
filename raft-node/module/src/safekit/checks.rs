//! Converts checkers. SafeKit's defaults are written out, because Farm's differ.

use core::time::Duration;

use farm_core::fact;

use super::Outcome;
use super::calls::module_name;
use super::config::{Converter, PROGRAM, becomes, duration, present, with_unit, without_brackets};
use super::xml::{Element, Value};
use crate::action::Action;
use crate::draft::TablePath;

/// A check or process of the draft.
pub(super) struct Watched {
    /// Its resource in SafeKit.
    pub(super) old: String,
    /// Its resource in Farm.
    pub(super) new: String,
    /// Whether it is watched before the application starts.
    pub(super) is_early: bool,
}

/// When and where something is watched.
#[derive(Clone, Copy)]
pub(super) struct Phase {
    /// Also while the application does not run.
    pub(super) is_early: bool,
    /// The value of the key `on`.
    pub(super) on: Option<&'static str>,
}

/// A `[[check]]` or `[[process]]` before it is written.
pub(super) struct Watcher {
    /// Its class and its name in SafeKit.
    pub(super) resource: (String, String),
    /// The key that says what is watched.
    pub(super) what: (&'static str, String),
    pub(super) arguments: Vec<String>,
    pub(super) phase: Phase,
    pub(super) action: &'static str,
    pub(super) options: Vec<(&'static str, Option<String>)>,
}

pub(super) const PHASES: [&str; 5] = ["pre", "prim", "both", "second", "sec"];

impl Converter<'_> {
    pub(super) fn check(&mut self, element: &mut Element) {
        let class = element.name.clone();
        let (early, default) = match class.as_str() {
            "tcp" => (false, "restart"),
            "ping" | "intf" | "module" => (true, "wait"),
            "ip" => (false, "stopstart"),
            "custom" => (false, "noaction"),
            "splitbrain" => return self.split_brain(element),
            _ => return self.unknown(element),
        };
        let when = element.take_if("when", &PHASES).unwrap_or(if early { "pre" } else { "prim" });
        let Some(mut phase) = self.phase(element, when) else { return };
        let default = if class == "tcp" && phase.is_early { "wait" } else { default };
        let (given, ident) =
            (element.take_if("action", &Action::ALL.map(|(name, _)| name)), element.take_plain("ident"));
        let action = if self.machine.disables(&class, &ident, given.is_some()) {
            "noaction"
        } else {
            given.unwrap_or(default)
        };
        if action == "wait" && !phase.is_early {
            phase = Phase { is_early: true, on: None };
            let text = fact!(
                "import_waits_early",
                "with the action wait, this is checked on every server, and also before the start; for another action, write when = \"up\""
            );
            self.adapted(element, text);
        }
        let (what, resource) = (("program", PROGRAM.into()), (class.clone(), ident));
        let mut watcher =
            Watcher { resource, what, arguments: Vec::new(), phase, action, options: Vec::new() };
        match class.as_str() {
            "custom" => self.custom(element, &mut watcher),
            "module" => self.other_module(element, &mut watcher),
            _ if !self.probe(element, &mut watcher) => return,
            _ => {}
        }
        self.watch(element, "check", watcher);
    }

    /// `None`, after a report, if the module never is in that phase.
    pub(super) fn phase(&mut self, element: &mut Element, word: &str) -> Option<Phase> {
        let runs_on_secondary =
            ["start_both", "start_second", "start_sec"].iter().any(|s| self.has_script(s));
        let on = match (word, self.has_roles()) {
            ("second", false) => {
                let text = fact!(
                    "import_no_secondary",
                    "SafeKit never watched this, because only a mirror has a secondary"
                );
                self.leave_out(element, text);
                return None;
            }
            ("both", true) if runs_on_secondary => Some("all"),
            ("both", true) => {
                let text = fact!(
                    "import_primary_only",
                    "this is watched on the primary only, because no script starts anything on the secondary; on = \"all\" watches both"
                );
                self.adapted(element, text);
                None
            }
            ("sec", true) => {
                let text = fact!(
                    "import_secondary_only",
                    "this is watched in SECOND, but not in ALONE; on = \"all\" watches both servers"
                );
                self.adapted(element, text);
                Some("secondary")
            }
            ("second", true) => Some("secondary"),
            _ => None,
        };
        Some(Phase { is_early: word == "pre", on })
    }

    /// The checkers that test an address. Returns whether a check is needed.
    fn probe(&mut self, element: &mut Element, watcher: &mut Watcher) -> bool {
        let attribute = if element.name == "intf" { "local_addr" } else { "addr" };
        let host = without_brackets(element.take(attribute).unwrap_or_default());
        match element.name.as_str() {
            "tcp" => {
                let port = element.take("port").unwrap_or_default().written;
                let host =
                    if host.plain.contains(':') { format!("[{}]", host.written) } else { host.written };
                watcher.what = ("tcp", format!("{host}:{port}"));
            }
            "ping" => watcher.what = ("ping", self.address(element.line, host).written),
            "intf" => watcher.arguments = vec!["has-link".into(), self.address(element.line, host).written],
            _ => {
                let is_vip = self.traffic.has_vip(&host.plain);
                let address = if is_vip { host } else { self.address(element.line, host) };
                if is_vip || self.traffic.has_vip(&address.plain) {
                    element.attributes.clear();
                    let text = fact!(
                        "import_own_address",
                        "no check is needed for the module's own virtual IP: Farm adds it, and reports another host that has it"
                    );
                    self.adapted(element, text);
                    return false;
                }
                watcher.arguments = vec!["has-address".into(), address.written];
            }
        }
        let interval = element.take("interval").unwrap_or_else(|| Value::literal("10"));
        let timeout = element.take("timeout").unwrap_or_else(|| Value::literal("5"));
        let fall = duration(&interval, "s").and_then(|interval| self.machine.fall(interval));
        watcher.options = vec![
            ("interval", Some(with_unit(interval, "s"))),
            ("timeout", Some(with_unit(timeout, "s"))),
            ("fall", fall.map(|fall| fall.to_string())),
        ];
        true
    }

    fn custom(&mut self, element: &mut Element, watcher: &mut Watcher) {
        let program = element.take("exec").unwrap_or_default();
        self.need_program(element, &program);
        watcher.what.0 = "monitor";
        watcher.arguments = vec!["run-checker".into(), program.written, old_resource(&watcher.resource)];
        watcher.arguments.extend(arguments(&element.take("arg").unwrap_or_default()));
        let fall = self.machine.fall(Duration::from_secs(1)).unwrap_or(1);
        watcher.options = vec![("timeout", Some("5m".into())), ("fall", Some(fall.to_string()))];
        let text = fact!(
            "import_custom",
            "Farm restarts {program} if it ends, or sets nothing for 5 min (timeout); a start waits up to 30 s for its first result (start_within)",
            program = program.plain
        );
        self.adapted(element, text);
    }

    /// Reports a checker or handler that the module should have in `bin/`.
    pub(super) fn need_program(&mut self, element: &Element, program: &Value) {
        let name = program.plain.trim_start_matches("./");
        if !name.starts_with(['/', '%']) && (!self.has_script(name) || super::scripts::is_for_windows(name)) {
            let text =
                fact!("import_program_missing", "the module has no bin/{name} for Linux; add it", name);
            self.note(element.line, Outcome::LeftOut, text);
        }
    }

    fn other_module(&mut self, element: &mut Element, watcher: &mut Watcher) {
        let (name, host) =
            (element.take_plain("name"), element.take("addr").map(|at| without_brackets(at).plain));
        for attribute in ["port", "secure", "interval", "timeout"] {
            element.take(attribute);
        }
        if watcher.resource.1.is_empty() {
            watcher.resource.1 = format!("{name}_{}", host.as_deref().unwrap_or("127.0.0.1"));
        }
        let is_remote = host.is_some_and(|host| !["", "127.0.0.1", "::1", "localhost"].contains(&&*host));
        let module = module_name(&name);
        // SafeKit notices every restart of the other module, however short.
        watcher.options = vec![
            ("anywhere", is_remote.then(|| "true".into())),
            ("interval", Some("100ms".into())),
            ("fall", Some("1".into())),
        ];
        let text = if is_remote {
            fact!(
                "import_module_anywhere",
                "this waits until {module} runs on any server of this farm; for another farm, check http://ADDRESS:9010/var/modules/{module}/ready.txt instead",
                module
            )
        } else {
            fact!(
                "import_module_here",
                "this waits until {module} runs on the same server; import it under that name",
                module
            )
        };
        self.adapted(element, text);
        watcher.what = ("module", module);
    }

    fn split_brain(&mut self, element: &mut Element) {
        let witnesses = element.take_plain("arg").replace(['[', ']'], "");
        let mut routers = Vec::new();
        for witness in witnesses.split_whitespace().take(8) {
            routers.push(self.address(element.line, Value::literal(witness)).plain);
        }
        let text = fact!(
            "import_split_brain",
            "Farm prevents split brain for the whole cluster; with two servers and no witness, run: farmctl cluster tie-break plain {routers}",
            routers = routers.join(" ")
        );
        self.leave_out(element, text);
    }

    /// The name that a resource gets if it is appended to a list now. Several `<proc>` can have the same name.
    pub(super) fn next_name(&self, list: &'static str, (class, name): &(String, String)) -> String {
        let wanted = legal(if name.is_empty() { class } else { name });
        self.settings.unused_name(list, &wanted[..wanted.len().min(60)])
    }

    /// Appends a table to the list `check` or `process`.
    pub(super) fn watch(&mut self, element: &Element, list: &'static str, watcher: Watcher) {
        let Watcher { resource, what, arguments, phase, action, options } = watcher;
        let name = self.next_name(list, &resource);
        let new = format!("{}.{name}", if list == "process" { "proc" } else { what.0 });
        let when = if phase.is_early { "always" } else { "up" };
        let mut values = vec![("name", Some(name)), (what.0, Some(what.1))];
        values.extend(options);
        values.extend([
            ("when", (list == "check").then(|| when.into())),
            ("on", phase.on.map(Into::into)),
            ("action", Some(action.into())),
        ]);
        self.settings.push(list, &present(&values));
        if !arguments.is_empty() {
            let last = self.settings.list(list).len().saturating_sub(1);
            self.settings.set_texts(&TablePath::Listed(list, last).key("arguments"), &arguments);
        }
        let setting = format!("[[{list}]] {new}, when = {when:?}, action = {action:?}");
        self.note(element.line, Outcome::Taken, becomes(element, &setting));
        if element.parent == "check" && !self.watched.iter().any(|other| !other.old.starts_with("proc.")) {
            self.report_delay(element);
        }
        self.watched.push(Watched { old: old_resource(&resource), new, is_early: phase.is_early });
    }
}

fn old_resource((class, name): &(String, String)) -> String {
    legal(&format!("{class}.{name}"))
}

/// Replaces the bytes that a resource of Farm cannot have, as `bin/safekit` does.
pub(super) fn legal(name: &str) -> String {
    name.bytes()
        .map(|b| if b.is_ascii_alphanumeric() || b".-".contains(&b) { char::from(b) } else { '_' })
        .collect()
}

/// SafeKit replaces macros before it splits the arguments.
fn arguments(text: &Value) -> Vec<String> {
    let (written, plain) = (words(&text.written), words(&text.plain));
    if written.len() >= plain.len() && text.written.matches(['"', '\'']).eq(text.plain.matches(['"', '\''])) {
        return written;
    }
    plain.iter().map(|word| Value::literal(word).written).collect()
}

/// Splits at the spaces outside quotation marks.
fn words(text: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    for c in text.chars() {
        match quote {
            Some(open) if open == c => quote = None,
            None if c == '"' || c == '\'' => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            None if c.is_whitespace() => words.extend(word.take()),
            Some(_) | None => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}
