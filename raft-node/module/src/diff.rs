//! What a new definition changes, in words for the operator who is about to apply it.

use std::collections::{BTreeMap, BTreeSet};

use farm_core::event::{mode_name, protocol_name};
use farm_core::model::{Mode, ModuleKind, ServiceKey, ServiceSettings, VirtualIp};
use farm_core::time::Span;
use farm_core::{Fact, fact};

use crate::check;
use crate::definition::{Boot, Definition, Scripts};
use crate::files::File;
use crate::finding::SETTINGS;
use crate::process::{APPEARS_WITHIN, Process, Scope, What};
use crate::replicate::{EngineKind, Replicate};
use crate::rule::Rule;
use crate::standby::On;
use crate::tree::{ATTRACT, BIN};
use crate::units::size_text;

/// When a change takes effect.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Effect {
    /// At once, while the application keeps running.
    AtOnce,
    /// When the application is started the next time: what runs is stopped by the scripts that started it.
    NextRun,
    /// Only while the module is stopped on all nodes.
    Stopped,
}

/// One change.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Change {
    /// What changes.
    pub text: Fact,
    /// When it takes effect.
    pub effect: Effect,
}

/// What `new` changes about `old`, which may not exist yet: first what it is, then traffic, watching, scripts, files. The
/// kind is the same: it never changes.
#[must_use]
pub fn diff(old: Option<&Definition>, new: &Definition) -> Vec<Change> {
    let mut changes = Changes(Vec::new());
    let empty = Definition::empty(&new.name.0, new.kind);
    let before = old.unwrap_or(&empty);
    if old.is_none() {
        changes.add(
            Effect::AtOnce,
            fact!(
                "diff_new_module",
                "{module} is a new {kind} module",
                module = new.name,
                kind = kind_name(new.kind)
            ),
        );
    }
    changes.scripts_go(before, new);
    changes.plain(before, new);
    changes.choice(before, new);
    changes.replicate(before.replicate.as_ref(), new.replicate.as_ref());
    changes.traffic(before, new);
    let processes = |d: &Definition| {
        d.processes.iter().map(|p| (p.name.clone(), placed(process_text(p), p.on))).collect()
    };
    changes.watched(
        |name| fact!("diff_process", "process {name}", name),
        &processes(before),
        &processes(new),
    );
    let checks =
        |d: &Definition| d.checks.iter().map(|c| (c.resource(), placed(check::text(c), c.on))).collect();
    changes.watched(|name| fact!("diff_check", "check {name}", name), &checks(before), &checks(new));
    let rules = |d: &Definition| d.rules.iter().map(|r| (r.name.clone(), rule_text(r))).collect();
    changes.watched(|name| fact!("diff_rule", "rule {name}", name), &rules(before), &rules(new));
    changes.scripts(&before.scripts, &new.scripts);
    changes
        .value(Effect::NextRun, "wrapper", (&before.wrapper, &new.wrapper), |name| or_nothing(name.as_ref()));
    changes.env(&before.env, &new.env);
    if let Some(old) = old {
        let [from, to] = [old, new].map(|definition| definition.visibility.unwrap_or_default());
        changes.value(Effect::NextRun, "files", (&from, &to), |visibility| visibility.name().into());
        let show = |all: &Vec<String>| or_nothing((!all.is_empty()).then(|| all.join(", ")).as_ref());
        changes.value(Effect::AtOnce, "requires", (&old.requires, &new.requires), show);
    }
    changes.files(&before.files.0, &new.files.0, before.attracts_by_script() || new.attracts_by_script());
    let rewritten = before.files.0.get(SETTINGS) != new.files.0.get(SETTINGS);
    if changes.0.is_empty() && rewritten {
        changes.add(
            Effect::AtOnce,
            fact!("diff_same_settings", "{file} was edited, but its settings are the same", file = SETTINGS),
        );
    }
    changes.0
}

/// Whether an application that `running` has started must be restarted to follow `newest`.
#[must_use]
pub fn needs_restart(running: &Definition, newest: &Definition) -> bool {
    let has_scripts = !running.only_watches() || !newest.only_watches();
    has_scripts && diff(Some(running), newest).iter().any(|change| change.effect == Effect::NextRun)
}

struct Changes(Vec<Change>);

impl Changes {
    fn add(&mut self, effect: Effect, text: Fact) {
        self.0.push(Change { text, effect });
    }

    /// `what: before → after`, if they differ.
    fn value<T: PartialEq>(
        &mut self,
        effect: Effect,
        what: impl Into<Fact>,
        (before, after): (&T, &T),
        show: impl Fn(&T) -> Fact,
    ) {
        if before != after {
            let what: Fact = what.into();
            self.add(
                effect,
                fact!(
                    "diff_value",
                    "{what}: {before} → {after}",
                    what,
                    before = show(before),
                    after = show(after)
                ),
            );
        }
    }

    fn scripts_go(&mut self, old: &Definition, new: &Definition) {
        if old.has_scripts() && !new.has_scripts() {
            self.add(
                Effect::Stopped,
                fact!("diff_scripts_removed", "bin/ is removed: nothing would stop the application any more"),
            );
        }
    }

    fn plain(&mut self, old: &Definition, new: &Definition) {
        let now = Effect::AtOnce;
        self.value(now, "boot", (&old.boot, &new.boot), |boot| boot_name(*boot).into());
        self.value(now, "maxloop", (&old.maxloop, &new.maxloop), verbatim);
        let interval = (&old.loop_interval, &new.loop_interval);
        self.value(now, "loop_interval", interval, |span| {
            if *span == Span::ZERO { fact!("diff_no_limit", "no limit") } else { verbatim(span) }
        });
        self.value(now, "drain", (&old.drain, &new.drain), |drain| or_nothing(drain.as_ref()));
        self.value(now, "hold", (&old.hold, &new.hold), |hold| or_nothing(hold.as_ref()));
    }

    fn choice(&mut self, old: &Definition, new: &Definition) {
        self.value(Effect::AtOnce, "failback", (&old.failback, &new.failback), verbatim);
        let is_new_kind = old.stop_after.is_some() != new.stop_after.is_some() && old.has_scripts();
        let effect = if is_new_kind { Effect::Stopped } else { Effect::AtOnce };
        self.value(effect, "stop_after", (&old.stop_after, &new.stop_after), |span| {
            or_nothing(span.as_ref())
        });
        for node in union(&old.priorities, &new.priorities) {
            let of = |definition: &Definition| definition.priorities.get(node).map(|priority| priority.0);
            let what = fact!("diff_priority", "priority of {node}", node);
            self.value(Effect::AtOnce, what, (&of(old), &of(new)), |p| or_nothing(p.as_ref()));
        }
    }

    fn replicate(&mut self, old: Option<&Replicate>, new: Option<&Replicate>) {
        let both = old.zip(new);
        let mut old = old.into_iter().flat_map(Replicate::shown);
        for (key, after) in new.into_iter().flat_map(Replicate::shown) {
            let before = old.next().and_then(|(_, before)| before);
            self.value(Effect::AtOnce, format!("[replicate] {key}"), (&before, &after), |value| {
                or_nothing(value.as_ref())
            });
        }
        let Some((old, new)) = both else { return };
        if new.size > old.size && new.engine == EngineKind::Md {
            let text = fact!(
                "diff_growth_restarts",
                "the application is restarted, because md grows only while it is stopped"
            );
            self.add(Effect::AtOnce, text);
        }
        if new.directories.len() > old.directories.len() {
            let text = fact!(
                "diff_directory_moves_in",
                "if the primary has files in an added directory, the application stops while they are copied into the volume"
            );
            self.add(Effect::AtOnce, text);
        }
    }

    fn traffic(&mut self, old: &Definition, new: &Definition) {
        self.modes(&modes(old), &modes(new));
        let (before, after) = (services(old), services(new));
        for key in union(&before, &after) {
            let (vip, protocol, port) = key;
            let what = fact!(
                "diff_service",
                "service {vip} {protocol} port {port}",
                vip,
                protocol = protocol_name(*protocol),
                port
            );
            match (before.get(key), after.get(key)) {
                (None, Some((settings, mode))) => {
                    let how = format!("{settings}, {}", mode_name(*mode));
                    self.add(Effect::AtOnce, fact!("diff_added_with", "{what} is added ({how})", what, how));
                }
                (Some(_), None) => self.add(Effect::AtOnce, removed(what)),
                (Some((before, _)), Some((after, _))) => {
                    self.value(Effect::AtOnce, what, (before, after), verbatim);
                }
                (None, None) => {}
            }
        }
        let what = fact!("diff_other_weight", "weight of the other servers");
        self.value(Effect::AtOnce, what, (&old.other_weight, &new.other_weight), |weight| {
            or_nothing(weight.map(|weight| weight.0).as_ref())
        });
        for node in union(&old.weights, &new.weights) {
            let of = |definition: &Definition| definition.weights.get(node).map(|weight| weight.0);
            let what = fact!("diff_weight", "weight of {node}", node);
            self.value(Effect::AtOnce, what, (&of(old), &of(new)), |w| or_nothing(w.as_ref()));
        }
    }

    fn modes(&mut self, old: &BTreeMap<VirtualIp, Mode>, new: &BTreeMap<VirtualIp, Mode>) {
        for (vip, mode) in old {
            if let Some(after) = new.get(vip) {
                let what = fact!("diff_mode", "mode of {vip}", vip);
                self.value(Effect::AtOnce, what, (mode, after), |mode| mode_name(*mode).into());
            }
        }
    }

    fn watched(
        &mut self,
        what: fn(&str) -> Fact,
        old: &BTreeMap<String, Fact>,
        new: &BTreeMap<String, Fact>,
    ) {
        for name in union(old, new) {
            let what = what(name);
            match (old.get(name), new.get(name)) {
                (None, Some(how)) => {
                    self.add(Effect::AtOnce, fact!("diff_added_with", "{what} is added ({how})", what, how))
                }
                (Some(_), None) => self.add(Effect::AtOnce, removed(what)),
                (before, after) => {
                    let show = |text: &Option<&Fact>| text.cloned().unwrap_or_default();
                    self.value(Effect::AtOnce, what, (&before, &after), show);
                }
            }
        }
    }

    fn scripts(&mut self, old: &Scripts, new: &Scripts) {
        let next = Effect::NextRun;
        let time = |time: &core::time::Duration| verbatim(&humantime::format_duration(*time));
        self.value(next, "start_timeout", (&old.start, &new.start), time);
        self.value(next, "stop_timeout", (&old.stop, &new.stop), time);
        self.value(next, "force_timeout", (&old.force, &new.force), time);
        self.value(next, "log_size", (&old.log_size, &new.log_size), |size| size_text(*size).into());
        self.value(next, "log_files", (&old.log_files, &new.log_files), verbatim);
    }

    fn env(&mut self, old: &BTreeMap<String, String>, new: &BTreeMap<String, String>) {
        for name in union(old, new) {
            match (old.get(name), new.get(name)) {
                (None, Some(value)) => self.add(Effect::NextRun, added(&format!("{name}={value:?}"))),
                (Some(_), None) => self.add(Effect::NextRun, removed(name.into())),
                (before, after) => {
                    let show =
                        |value: &Option<&String>| value.map(|v| format!("{v:?}").into()).unwrap_or_default();
                    self.value(Effect::NextRun, name, (&before, &after), show);
                }
            }
        }
    }

    /// If [`ATTRACT`] `attracts`, the holder always runs its newest revision.
    fn files(&mut self, old: &BTreeMap<String, File>, new: &BTreeMap<String, File>, attracts: bool) {
        for path in union(old, new).into_iter().filter(|path| *path != SETTINGS) {
            let text = match (old.get(path), new.get(path)) {
                (None, _) => added(path),
                (_, None) => removed(path.into()),
                (Some(before), Some(after)) if before == after => continue,
                (Some(before), Some(after)) if before.bytes != after.bytes => {
                    fact!("diff_file_changed", "{path} is changed", path)
                }
                (Some(_), Some(after)) if after.executable => {
                    fact!("diff_executable", "{path} becomes executable", path)
                }
                (Some(_), Some(_)) => fact!("diff_not_executable", "{path} is no longer executable", path),
            };
            let is_attract = attracts && path.strip_prefix(BIN) == Some(ATTRACT);
            self.add(if is_attract { Effect::AtOnce } else { Effect::NextRun }, text);
        }
    }
}

fn union<'a, K: Ord, V>(old: &'a BTreeMap<K, V>, new: &'a BTreeMap<K, V>) -> BTreeSet<&'a K> {
    old.keys().chain(new.keys()).collect()
}

fn modes(definition: &Definition) -> BTreeMap<VirtualIp, Mode> {
    definition.services.iter().map(|(service, mode)| (service.vip, *mode)).collect()
}

fn services(definition: &Definition) -> BTreeMap<ServiceKey, (ServiceSettings, Mode)> {
    definition.services.iter().map(|(service, mode)| (service.key(), (service.settings, *mode))).collect()
}

fn added(what: &str) -> Fact {
    fact!("diff_added", "{what} is added", what)
}

fn removed(what: Fact) -> Fact {
    fact!("diff_removed", "{what} is removed", what)
}

fn verbatim<T: ToString>(value: &T) -> Fact {
    value.to_string().into()
}

fn or_nothing<T: ToString>(value: Option<&T>) -> Fact {
    value.map_or_else(|| fact!("diff_not_set", "not set"), verbatim)
}

/// `command "nginx" of the module, at least 1, then restart`
fn process_text(process: &Process) -> Fact {
    let scope = |scope: &Scope| match scope {
        Scope::Module => fact!("process_of_module", "of the module"),
        Scope::Host => fact!("process_of_host", "of the host"),
    };
    let what = match &process.what {
        What::Command(command, at) => fact!(
            "process_by_command",
            "command {command} {scope}",
            command = format!("{command:?}"),
            scope = scope(at)
        ),
        What::CommandRegex(regex, at) => fact!(
            "process_by_command_regex",
            "a command like {regex} {scope}",
            regex = format!("{regex:?}"),
            scope = scope(at)
        ),
        What::Regex(regex, at) => fact!(
            "process_by_regex",
            "regex {regex} {scope}",
            regex = format!("{regex:?}"),
            scope = scope(at)
        ),
        What::Unit(unit) => fact!("process_by_unit", "unit {unit}", unit = format!("{unit:?}")),
    };
    let time = |time| humantime::format_duration(time).to_string();
    let options = [
        ("arguments_regex", process.arguments_regex.as_ref().map(|regex| format!("{regex:?}"))),
        ("start_within", (process.start_within != APPEARS_WITHIN).then(|| time(process.start_within))),
        ("grace", (!process.grace.is_zero()).then(|| time(process.grace))),
    ];
    let what = options.into_iter().fold(what, |what, (key, value)| match value {
        Some(value) => fact!("process_with_option", "{what}, {key} {value}", what, key, value),
        None => what,
    });
    let (least, action) = (process.at_least, process.action.name());
    match process.at_most {
        Some(most) => fact!(
            "process_settings_bounded",
            "{what}, at least {least}, at most {most}, otherwise {action}",
            what,
            least,
            most,
            action
        ),
        None => {
            fact!("process_settings", "{what}, at least {least}, otherwise {action}", what, least, action)
        }
    }
}

fn placed(settings: Fact, on: On) -> Fact {
    match on {
        On::Active => settings,
        On::All => fact!("diff_on_all", "{settings}, on all servers", settings),
        On::Secondary => fact!("diff_on_secondary", "{settings}, on the secondary", settings),
    }
}

fn rule_text(rule: &Rule) -> Fact {
    fact!("rule_settings", "if {condition} then {action}", condition = rule.text, action = rule.action.name())
}

const fn kind_name(kind: ModuleKind) -> &'static str {
    match kind {
        ModuleKind::Farm => "farm",
        ModuleKind::Light => "light",
        ModuleKind::Mirror => "mirror",
        ModuleKind::Standby => "standby",
    }
}

const fn boot_name(boot: Boot) -> &'static str {
    match boot {
        Boot::Auto => "auto",
        Boot::On => "on",
        Boot::Off => "off",
    }
}
