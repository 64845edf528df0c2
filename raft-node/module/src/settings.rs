//! `module.toml` from top to bottom.

use core::ops::RangeInclusive;
use core::time::Duration;

use farm_core::model::{ModuleKind, Weight, is_name};
use farm_core::time::Span;
use farm_core::{fact, limits};

use crate::check::{self, Check};
use crate::definition::{Boot, Definition, OTHERS, Scripts, Visibility};
use crate::files::Files;
use crate::finding::Findings;
use crate::macros;
use crate::process::{self, Process};
use crate::reader::{Reader, Table};
use crate::replicate;
use crate::requires;
use crate::rule;
use crate::standby;
use crate::traffic;

/// Macros, and variables, of a module: few enough for a person to review. More belong in a file.
const NAMES: usize = 64;
/// The longest duration: a year. A longer one is a mistake.
pub(crate) const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
/// Time limits of scripts: at least a second, and at most a day.
const SCRIPT: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(24 * 3600);
/// A log holds some lines, and fits the disk.
const LOG_SIZE: RangeInclusive<u64> = (4 << 10)..=(1 << 30);
/// Logs that are kept.
const LOG_FILES: RangeInclusive<u32> = 1..=100;
/// Restarts; more in a row never end by themselves.
const MAXLOOP: RangeInclusive<u32> = 0..=1000;

/// Fills `definition` with what the text says. Gives back what watches an application, understood or
/// not.
pub(crate) fn read(
    text: &str,
    files: &Files,
    definition: &mut Definition,
    found: &mut Findings,
) -> Option<&'static str> {
    let (mut reader, root) = Reader::open(text, found);
    let mut root = root?;
    read_macros(&mut reader, &mut root);
    let kinds = [
        ("farm", ModuleKind::Farm),
        ("light", ModuleKind::Light),
        ("mirror", ModuleKind::Mirror),
        ("standby", ModuleKind::Standby),
    ];
    reader.need(&root, "kind", "\"farm\"");
    let kind = reader.choice(&mut root, "kind", &kinds);
    definition.kind = kind.unwrap_or(ModuleKind::Farm);
    read_plain(&mut reader, &mut root, definition);
    definition.requires = requires::read(&mut reader, &mut root);
    read_env(&mut reader, &mut root, definition);
    definition.wrapper = read_scripts(&mut reader, &mut root, &mut definition.scripts);
    (definition.services, definition.traffic) = traffic::read(&mut reader, &mut root, kind);
    read_weights(&mut reader, &mut root, definition);
    standby::read(&mut reader, &mut root, definition, files);
    read_hold(&mut reader, &mut root, definition);
    let watches = ["process", "check"].into_iter().find(|key| root.contains(key));
    definition.processes = process::read(&mut reader, &mut root, definition.kind);
    read_checks(&mut reader, &mut root, definition, files);
    standby::wait_without_scripts(definition, files);
    definition.replicate = replicate::read(&mut reader, &mut root, kind);
    reader.finish(root);
    watches
}

fn read_checks<'t>(
    reader: &mut Reader<'t>,
    root: &mut Table<'t>,
    definition: &mut Definition,
    files: &Files,
) {
    let checks = check::read(reader, root, definition.kind);
    for (check, line) in &checks {
        check::fit(reader, check, *line, definition, files);
    }
    definition.checks = checks.into_iter().map(|(check, _)| check).collect();
    let processes = definition.processes.iter().map(Process::resource);
    let resources = processes.chain(definition.checks.iter().map(Check::resource)).collect();
    definition.rules = rule::read(reader, root, &resources);
}

fn read_macros<'t>(reader: &mut Reader<'t>, root: &mut Table<'t>) {
    let Some(table) = reader.table(root, "macros") else { return };
    for (name, text) in reader.literals(table, NAMES) {
        if !macros::is_name(&name) {
            let fact = fact!(
                "macro_name_invalid",
                "[macros] {name} is not a valid macro name",
                name = format!("{name:?}")
            );
            reader.found.line(
                text.line,
                fact,
                fact!("use_variable_characters", "use A-Z, 0-9 and _, no digit first, 63 at most"),
            );
        }
        reader.macros.insert(name, text.value);
    }
}

fn read_plain<'t>(reader: &mut Reader<'t>, root: &mut Table<'t>, definition: &mut Definition) {
    let boots = [("auto", Boot::Auto), ("on", Boot::On), ("off", Boot::Off)];
    definition.boot = reader.choice(root, "boot", &boots).unwrap_or_default();
    if let Some(maxloop) = reader.number(root, "maxloop", MAXLOOP) {
        definition.maxloop = maxloop.value;
    }
    if let Some(interval) = reader.duration(root, "loop_interval", Duration::ZERO..=YEAR, "24h") {
        definition.loop_interval = span(interval);
    }
    let most = Duration::from_nanos(limits::DRAIN.0);
    definition.drain = reader.duration(root, "drain", Duration::ZERO..=most, "5m").map(span);
    let visibilities = [Visibility::Private, Visibility::Public].map(|choice| (choice.name(), choice));
    definition.visibility = reader.choice(root, "files", &visibilities);
}

/// Call it after [`standby::read`], which finds `start_prim`.
fn read_hold<'t>(reader: &mut Reader<'t>, root: &mut Table<'t>, definition: &mut Definition) {
    if definition.kind != ModuleKind::Mirror && definition.stop_after.is_none() {
        let most = Duration::from_nanos(limits::DRAIN.0);
        definition.hold = reader.duration(root, "hold", Duration::ZERO..=most, "3s").map(span);
    } else if root.contains("hold")
        && let Some(given) = reader.word(root, "hold")
    {
        let fact = fact!(
            "hold_unused",
            "hold is always 0 in a mirror and in a standby module with bin/start_prim, because a failover ends the application"
        );
        reader.found.line(given.line, fact, fact!("remove_key", "remove {key}", key = "hold"));
    }
}

/// Never cut off: a year of nanoseconds fits.
pub(crate) fn span(duration: Duration) -> Span {
    Span(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX))
}

fn read_env<'t>(reader: &mut Reader<'t>, root: &mut Table<'t>, definition: &mut Definition) {
    let Some(table) = reader.table(root, "env") else { return };
    for (name, text) in reader.texts(table, NAMES) {
        if !macros::is_variable(&name) {
            let fact = fact!(
                "variable_name_invalid",
                "[env] {name} is not a valid variable name",
                name = format!("{name:?}")
            );
            reader.found.line(
                text.line,
                fact,
                fact!("use_shell_characters", "use letters, digits and _, no digit first, 63 at most"),
            );
        } else if name.starts_with("FARM_") {
            let fact = fact!(
                "variable_reserved",
                "[env] {name}: names that begin with FARM_ are reserved for Farm",
                name
            );
            reader.found.line(text.line, fact, fact!("choose_other_name", "choose another name"));
        }
        definition.env.insert(name, text.value);
    }
}

/// Returns the wrapper.
fn read_scripts<'t>(reader: &mut Reader<'t>, root: &mut Table<'t>, scripts: &mut Scripts) -> Option<String> {
    let mut table = reader.table(root, "scripts")?;
    let times = [
        ("start_timeout", "5m", &mut scripts.start),
        ("stop_timeout", "5m", &mut scripts.stop),
        ("force_timeout", "1m", &mut scripts.force),
    ];
    for (key, example, time) in times {
        *time = reader.duration(&mut table, key, SCRIPT, example).unwrap_or(*time);
    }
    if let Some(size) = reader.size(&mut table, "log_size", LOG_SIZE, "2MiB") {
        scripts.log_size = size;
    }
    if let Some(files) = reader.number(&mut table, "log_files", LOG_FILES) {
        scripts.log_files = files.value;
    }
    let wrapper = reader.text(&mut table, "wrapper").map(|name| name.value);
    reader.finish(table);
    wrapper
}

fn read_weights<'t>(reader: &mut Reader<'t>, root: &mut Table<'t>, definition: &mut Definition) {
    let Some(table) = reader.table(root, "weights") else { return };
    if definition.kind == ModuleKind::Mirror {
        let fact =
            fact!("weights_in_mirror", "a mirror has no weights, because its primary serves all clients");
        let remedy =
            fact!("use_prefer", "remove [weights]; to choose the primary, set prefer under [replicate]");
        return reader.found.line(table.line, fact, remedy);
    }
    for (node, weight) in reader.numbers(table, limits::NODES, &(0..=u32::from(u16::MAX))) {
        let value = Weight(u16::try_from(weight.value).unwrap_or(u16::MAX));
        if node == OTHERS {
            definition.other_weight = Some(value);
            continue;
        }
        if !is_name(&node) {
            let fact = fact!(
                "weight_name_invalid",
                "[weights] {node} is not a valid node name",
                node = format!("{node:?}")
            );
            reader.found.line(
                weight.line,
                fact,
                fact!("see_node_names", "see the names with: farmctl node list"),
            );
        }
        definition.weights.insert(node, value);
    }
}
