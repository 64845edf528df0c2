//! The processes that a node watches.

use core::time::Duration;
use std::collections::BTreeSet;

use farm_core::fact;
use farm_core::model::ModuleKind;
use regex::RegexBuilder;

use crate::action::Action;
use crate::check::START;
use crate::finding::{given_keys, named_twice, wrong_value};
use crate::reader::{At, Reader, Table};
use crate::standby::{On, read_on};

/// Watched processes of a module: Farm looks for each of them in the process table.
pub const PROCESSES: usize = 64;
/// Bytes of a compiled regular expression: thousands of times what matches a command line.
const REGEX_BYTES: usize = 1 << 20;
/// Instances of one process; no machine runs more processes (`PID_MAX_LIMIT`).
const INSTANCES: u32 = 1 << 22;

/// Bytes of a process's name in the kernel (`TASK_COMM_LEN`, proc_pid_comm(5)).
pub(crate) const COMMAND: usize = 15;
/// The default of `start_within`.
pub const APPEARS_WITHIN: Duration = Duration::from_secs(10);

/// Where processes are looked for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Scope {
    /// Among those that the module's scripts started.
    #[default]
    Module,
    /// Among all of the host.
    Host,
}

/// What is looked for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum What {
    /// Processes with this name of their program.
    Command(String, Scope),
    /// Processes whose program has a name that matches this regular expression.
    CommandRegex(String, Scope),
    /// Processes whose command line matches this regular expression.
    Regex(String, Scope),
    /// A unit of systemd.
    Unit(String),
}

/// A watched process.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Process {
    /// Its name in the module.
    pub name: String,
    /// What is looked for.
    pub what: What,
    /// Narrows a search by name: the command line must match this regular expression too.
    pub arguments_regex: Option<String>,
    /// How long it may take to appear after the start script has ended.
    pub start_within: Duration,
    /// The time after the start script in which it may also end and appear again.
    pub grace: Duration,
    /// The minimum number of instances.
    pub at_least: u32,
    /// The maximum number of instances.
    pub at_most: Option<u32>,
    /// What happens if the number is out of range.
    pub action: Action,
    /// Where a standby module or a mirror watches it.
    pub on: On,
}

impl Process {
    /// Its name among all resources: `proc.server`.
    #[must_use]
    pub fn resource(&self) -> String {
        format!("proc.{}", self.name)
    }
}

/// All `[[process]]`.
pub(crate) fn read<'t>(reader: &mut Reader<'t>, root: &mut Table<'t>, kind: ModuleKind) -> Vec<Process> {
    let tables = reader.tables(root, "process", PROCESSES);
    let (mut names, mut processes) = (BTreeSet::new(), Vec::new());
    for table in tables {
        let (process, name) = read_one(reader, table, kind);
        if let Some(name) = name.filter(|name| !names.insert(name.value.clone())) {
            let fact = named_twice("[[process]]", &name.value);
            reader.found.line(name.line, fact, fact!("rename_one", "give one of them another name"));
        }
        processes.extend(process);
    }
    processes
}

fn read_one<'t>(
    reader: &mut Reader<'t>,
    mut table: Table<'t>,
    kind: ModuleKind,
) -> (Option<Process>, Option<At<String>>) {
    reader.need(&table, "name", "\"server\"");
    let name = reader.text(&mut table, "name").filter(|name| check_name(reader, "[[process]]", name));
    let what = read_what(reader, &mut table);
    let at_least = reader.number(&mut table, "at_least", 0..=INSTANCES).map_or(1, |n| n.value);
    let at_most = reader.number(&mut table, "at_most", 0..=INSTANCES);
    if let Some(At { value, line }) = at_most.as_ref().filter(|most| most.value < at_least) {
        let fact = fact!(
            "process_bounds",
            "[[process]] at_most = {at_most} is less than at_least = {at_least}",
            at_most = value,
            at_least
        );
        reader.found.line(*line, fact, fact!("fix_process_bounds", "raise at_most, or lower at_least"));
    }
    let action = reader.choice(&mut table, "action", &Action::OF_APPLICATION).unwrap_or_default();
    let arguments_regex = read_arguments_regex(reader, &mut table, what.as_ref());
    let start_within = reader.duration(&mut table, "start_within", START, "10s").unwrap_or(APPEARS_WITHIN);
    let grace = reader.duration(&mut table, "grace", START, "1m").unwrap_or_default();
    let on = read_on(reader, &mut table, kind);
    reader.finish(table);
    let at_most = at_most.map(|most| most.value);
    let process = name.clone().zip(what).map(|(name, what)| Process {
        name: name.value,
        what,
        arguments_regex,
        start_within,
        grace,
        at_least,
        at_most,
        action,
        on,
    });
    (process, name)
}

/// A name stands in events and in rules: one word.
pub(crate) fn check_name(reader: &mut Reader<'_>, head: &str, name: &At<String>) -> bool {
    let legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let good = (1..=63).contains(&name.value.len()) && name.value.chars().all(legal);
    if !good {
        let start: String = name.value.chars().take(60).collect();
        let fact = fact!(
            "table_name_invalid",
            "{table} name = {name} is not a valid name",
            table = head,
            name = format!("{start:?}")
        );
        reader.found.line(name.line, fact, fact!("use_name_characters", "use 1 to 63 of A-Z a-z 0-9 . _ -"));
    }
    good
}

fn read_what<'t>(reader: &mut Reader<'t>, table: &mut Table<'t>) -> Option<What> {
    let keys = ["command", "command_regex", "regex", "unit"];
    let given: Vec<&str> = keys.into_iter().filter(|key| table.contains(key)).collect();
    let [command, command_regex, regex, unit] = keys.map(|key| reader.text(table, key));
    let scope_given = table.contains("scope");
    let scopes = [("module", Scope::Module), ("host", Scope::Host)];
    let scope = reader.choice(table, "scope", &scopes).unwrap_or_default();
    if given.len() != 1 {
        let given = given_keys(&given);
        let fact = fact!(
            "process_kinds",
            "[[process]] needs exactly one of command, command_regex, regex and unit; it has {given}",
            given
        );
        reader.found.line(
            table.line,
            fact,
            fact!("keep_one_process_kind", "keep one, as in command = \"nginx\""),
        );
        return None;
    }
    let counted = ["at_least", "at_most"].into_iter().find(|key| table.contains(key));
    if let Some(key) = counted.filter(|_| given == ["unit"]) {
        let fact =
            fact!("unit_with_count", "[[process]] {key} cannot be used with unit: a unit is up or not", key);
        reader.found.line(table.line, fact, fact!("remove_key", "remove {key}", key));
    }
    if scope_given && given == ["unit"] {
        let fact = fact!(
            "unit_with_scope",
            "[[process]] scope cannot be used with unit: systemd knows the processes of a unit"
        );
        reader.found.line(table.line, fact, fact!("remove_scope", "remove scope"));
    }
    if let Some(command) = [&command, &unit].into_iter().flatten().find(|text| text.value.is_empty()) {
        let fact = fact!("process_empty", "[[process]] {key} = \"\" is empty", key = given.join(""));
        reader.found.line(command.line, fact, fact!("write_process", "write what is to be watched"));
    }
    if let Some(command) = command.as_ref().filter(|command| command.value.len() > COMMAND) {
        let fact = fact!(
            "process_command_too_long",
            "[[process]] command = {command} is longer than the names that the kernel stores",
            command = format!("{:?}", command.value)
        );
        let remedy = fact!("shorten_command", "write its first {most} bytes, or use regex", most = COMMAND);
        reader.found.line(command.line, fact, remedy);
    }
    if let Some(regex) = regex.as_ref().or(command_regex.as_ref()) {
        check_regex(reader, given[0], regex);
    }
    let command = command.map(|text| What::Command(text.value, scope));
    let command = command.or(command_regex.map(|text| What::CommandRegex(text.value, scope)));
    let regex = regex.map(|text| What::Regex(text.value, scope));
    command.or(regex).or(unit.map(|text| What::Unit(text.value)))
}

fn read_arguments_regex<'t>(
    reader: &mut Reader<'t>,
    table: &mut Table<'t>,
    what: Option<&What>,
) -> Option<String> {
    let key = "arguments_regex";
    let regex = reader.text(table, key)?;
    check_regex(reader, key, &regex);
    if matches!(what, Some(What::Regex(..) | What::Unit(_))) {
        let fact =
            fact!("arguments_regex_misplaced", "[[process]] arguments_regex needs command or command_regex");
        reader.found.line(regex.line, fact, fact!("remove_key", "remove {key}", key));
    }
    Some(regex.value)
}

fn check_regex(reader: &mut Reader<'_>, key: &str, regex: &At<String>) {
    let fact = match RegexBuilder::new(&regex.value).size_limit(REGEX_BYTES).build() {
        Ok(_) if regex.value.is_empty() => fact!("regex_empty", "matches everything"),
        Ok(_) => return,
        Err(regex::Error::CompiledTooBig(_)) => fact!("regex_too_large", "needs too much memory"),
        // The last line says why; those before show the expression again.
        Err(error) => {
            fact!("regex_invalid", "does not compile: {error}", error = last_line(&error.to_string()))
        }
    };
    let start: String = regex.value.chars().take(60).collect();
    let fact = wrong_value(&format!("[[process]] {key}"), &format!("{start:?}"), fact);
    reader.found.line(regex.line, fact, fact!("see_regex", "see https://docs.rs/regex for the form"));
}

pub(crate) fn last_line(text: &str) -> String {
    let last = text.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
    last.trim().trim_start_matches("error: ").to_owned()
}
