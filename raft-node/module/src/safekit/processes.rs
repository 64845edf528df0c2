//! Converts `<errd>`. What a `[[process]]` cannot express is watched by `bin/safekit`.

use core::time::Duration;

use farm_core::fact;
use humantime::format_duration;

use super::checks::{PHASES, Phase, Watcher, legal};
use super::config::{Converter, PROGRAM, take_duration};
use super::xml::{Element, Value};
use crate::action::Action;
use crate::process::{APPEARS_WITHIN, COMMAND};

/// The attributes of `<proc>` that select and count processes.
struct Selection {
    name: Value,
    is_unit: bool,
    command_regex: Option<Value>,
    arguments_regex: Option<Value>,
    at_least: Option<String>,
    at_most: Option<String>,
    /// The time after the start in which SafeKit does not look.
    delay: Duration,
}

impl Converter<'_> {
    pub(super) fn errd(&mut self, element: &mut Element) {
        self.poll = take_duration(element, "polltimer", "s").unwrap_or(self.poll);
        let text = fact!(
            "import_errd",
            "Farm acts as soon as a process ends, not every {time}; remove the [[process]] of one that restarts by itself",
            time = format_duration(self.poll)
        );
        self.adapted(element, text);
    }

    pub(super) fn process(&mut self, element: &mut Element) {
        let selection = self.selection(element);
        let standard = element.take_if("class", &PHASES);
        let class = element.take("class").filter(|class| !class.plain.is_empty());
        let mut action = element.take_if("action", &Action::OF_APPLICATION.map(|(name, _)| name));
        let handler = element.take("action").filter(|handler| !handler.plain.is_empty());
        let Some(mut phase) = self.phase(element, standard.unwrap_or("prim")) else { return };
        if phase.is_early {
            let text = fact!(
                "import_class_pre",
                "this is watched only while the module is up; a restart kills what prestart has started, so use stopstart or start it in the start script"
            );
            self.adapted(element, text);
            action = action.filter(|action| *action != "restart");
            phase = Phase { is_early: false, on: self.has_roles().then_some("all") };
        }
        let mut watcher = Watcher {
            resource: ("proc".into(), selection.name.plain.clone()),
            what: ("monitor", PROGRAM.into()),
            arguments: Vec::new(),
            phase,
            action: action.unwrap_or("stopstart"),
            options: Vec::new(),
        };
        let patterns = [&selection.command_regex, &selection.arguments_regex];
        if class.is_none()
            && handler.is_none()
            && patterns.into_iter().flatten().all(|p| is_portable(&p.plain))
        {
            self.describe(selection, &mut watcher);
            return self.watch(element, "process", watcher);
        }
        // The scripts of any server may enable a class.
        if class.is_some() && self.has_roles() {
            watcher.phase = Phase { is_early: false, on: Some("all") };
        }
        if let Some(handler) = &handler {
            self.need_program(element, handler);
        }
        self.delegate(
            selection,
            [class.map(|class| legal(&class.plain)), handler.map(|h| h.written)],
            &mut watcher,
        );
        self.watch(element, "check", watcher);
    }

    fn selection(&self, element: &mut Element) -> Selection {
        let name = element.take("name").unwrap_or_default();
        let is_unit = element.take_if("service", &["yes", "no"]) == Some("yes");
        let cycles = element.attributes.get("start_after").and_then(|n| n.plain.trim().parse::<u32>().ok());
        if cycles.is_some() {
            element.take("start_after");
        }
        let delay = self.poll.saturating_mul(cycles.unwrap_or(0).saturating_sub(1));
        element.take_if("atleast", &["1"]);
        element.take_if("atmax", &["-1"]);
        // A unit is up or not, so its other attributes are left to the report.
        let mut take = |name| if is_unit { None } else { element.take(name).filter(|v| !v.plain.is_empty()) };
        let at_most = take("atmax");
        let forbidden = at_most.as_ref().filter(|most| most.plain == "0").map(|_| "0".to_owned());
        Selection {
            command_regex: take("nameregex"),
            arguments_regex: take("argregex"),
            at_least: take("atleast")
                .map(|least| if least.plain == "-1" { "0".into() } else { least.written })
                .or(forbidden),
            at_most: at_most.map(|most| most.written),
            name,
            is_unit,
            delay,
        }
    }

    fn describe(&self, selection: Selection, watcher: &mut Watcher) {
        let Selection { name, is_unit, command_regex, arguments_regex, at_least, at_most, delay } = selection;
        watcher.what = match command_regex {
            _ if is_unit => ("unit", name.written),
            Some(regex) => ("command_regex", regex.written),
            None => ("command", command(name)),
        };
        // SafeKit looks for the first time up to one period after the delay.
        let start_within = delay.saturating_add(self.poll).max(APPEARS_WITHIN);
        watcher.options = vec![
            ("arguments_regex", arguments_regex.map(|regex| regex.written)),
            ("scope", (!is_unit).then(|| "host".into())),
            ("at_least", at_least),
            ("at_most", at_most),
            ("start_within", Some(format_duration(start_within).to_string())),
            ("grace", (!delay.is_zero()).then(|| format_duration(delay).to_string())),
        ];
    }

    fn delegate(&self, selection: Selection, [class, handler]: [Option<String>; 2], watcher: &mut Watcher) {
        let Selection { name, is_unit, command_regex, arguments_regex, at_least, at_most, delay } = selection;
        let what = match command_regex {
            _ if is_unit => ("unit", name.written),
            Some(regex) => ("nameregex", regex.written),
            None => ("name", command(name)),
        };
        let options = [
            (what.0, Some(what.1)),
            ("argregex", arguments_regex.map(|regex| regex.written)),
            ("atleast", at_least),
            ("atmax", at_most),
            ("class", class),
            ("handler", handler),
            ("delay", Some(delay.as_secs().to_string())),
            ("polltimer", Some(self.poll.as_secs().max(1).to_string())),
        ];
        let target = format!("-target=monitor.{}", self.next_name("check", &watcher.resource));
        watcher.arguments = vec!["watch-process".into(), target];
        watcher
            .arguments
            .extend(options.into_iter().filter_map(|(name, value)| Some(format!("-{name}={}", value?))));
        watcher.options = vec![("fall", Some("1".into()))];
    }
}

/// The kernel keeps only the start of a name.
fn command(name: Value) -> String {
    if name.plain.len() <= COMMAND {
        return name.written;
    }
    let start = name.plain.char_indices().take_while(|(at, c)| at + c.len_utf8() <= COMMAND);
    Value::literal(&start.map(|(_, c)| c).collect::<String>()).written
}

/// Whether an extended regular expression of POSIX means the same to Farm. Brackets differ in what they take literally.
fn is_portable(pattern: &str) -> bool {
    let differs = |inside: &str| ["\\", "&&", "--", "~~"].iter().any(|special| inside.contains(special));
    let mut brackets = pattern.split('[').skip(1).filter_map(|rest| rest.split(']').next());
    !brackets.any(differs) && regex::RegexBuilder::new(pattern).size_limit(1 << 20).build().is_ok()
}
