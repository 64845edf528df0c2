//! The periodic checks of a module.

use core::ops::RangeInclusive;
use core::time::Duration;
use std::collections::BTreeSet;
use std::net::IpAddr;

use farm_core::model::{ModuleKind, ModuleName, is_name};
use farm_core::resource::Damping;
use farm_core::{Fact, fact};
use http::Uri;
use http::uri::Authority;
use regex::bytes::RegexBuilder;

use crate::action::Action;
use crate::definition::Definition;
use crate::files::Files;
use crate::finding::{given_keys, named_twice, write_as, wrong_value};
use crate::process::{check_name, last_line};
use crate::reader::{At, Reader, Table};
use crate::standby::{On, read_on};
use crate::tree::BIN;

/// Checks of a module: each is a task, and some a process, every second.
pub const CHECKS: usize = 64;
/// Shorter makes no sense beside the leases, and longer makes no sense for a check.
const INTERVAL: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(24 * 3600);
const TIMEOUT: RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_secs(3600);
pub(crate) const START: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(24 * 3600);
/// Consecutive results.
const ROW: RangeInclusive<u32> = 1..=1000;
/// Bytes of a compiled regular expression, as of processes.
const REGEX_BYTES: usize = 1 << 20;
/// Arguments of a program.
const ARGUMENTS: usize = 64;
/// The one thing that can be asked about the cluster.
const LEASE: &str = "lease";

/// How a kind of check is written.
struct Kind {
    /// Its key, also the first word of the resource's name ([`Probe::kind`]).
    key: &'static str,
    /// Parses its value; `None` if it is invalid.
    read: fn(&str) -> Option<Probe>,
    /// The message for an invalid value.
    wrong: fn() -> Fact,
    /// How to write it, with an example in quotes.
    remedy: fn() -> Fact,
}

/// The kinds.
const KINDS: [Kind; 9] = [
    Kind {
        key: "tcp",
        read: |text| target(text).map(Probe::Tcp),
        wrong: || fact!("value_not_port", "is neither PORT nor HOST:PORT"),
        remedy: || write_as("tcp", "80"),
    },
    Kind {
        key: "http",
        read: page,
        wrong: || fact!("value_not_url", "is not an HTTP URL"),
        remedy: || fact!("write_http", "write it as http = \"http://127.0.0.1:80/\"; for https use program"),
    },
    Kind {
        key: "ping",
        read: |text| text.parse().ok().map(Probe::Ping),
        wrong: || fact!("value_not_address", "is not an IP address"),
        remedy: || write_as("ping", "192.0.2.1"),
    },
    Kind {
        key: "interface",
        read: |text| is_interface(text).then(|| Probe::Interface(text.to_owned())),
        wrong: || fact!("value_not_interface", "is not the name of an interface"),
        remedy: || write_as("interface", "eth0"),
    },
    Kind {
        key: "address",
        read: |text| text.parse().ok().map(Probe::Address),
        wrong: || fact!("value_not_address", "is not an IP address"),
        remedy: || write_as("address", "192.0.2.1"),
    },
    Kind {
        key: "program",
        read: |text| is_file(text).then(|| Probe::Program(text.to_owned())),
        wrong: || fact!("value_not_program", "is not the name of a file in bin/"),
        remedy: || write_as("program", "check_database"),
    },
    Kind {
        key: "monitor",
        read: |text| is_file(text).then(|| Probe::Monitor { program: text.to_owned(), silence: None }),
        wrong: || fact!("value_not_program", "is not the name of a file in bin/"),
        remedy: || write_as("monitor", "watch_queue"),
    },
    Kind {
        key: "module",
        read: |text| is_name(text).then(|| Probe::Module(ModuleName(text.to_owned()))),
        wrong: || fact!("value_not_module", "is not the name of a module"),
        remedy: || write_as("module", "database"),
    },
    Kind {
        key: "cluster",
        read: |text| (text == LEASE).then_some(Probe::Lease),
        wrong: || fact!("value_unsupported", "is not supported"),
        remedy: || write_as("cluster", "lease"),
    },
];

/// When a check is made.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum When {
    /// From the end of `start_both` until the application is taken down.
    Up,
    /// As long as the module is not stopped.
    Always,
}

impl When {
    /// As it is written in `module.toml`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Always => "always",
        }
    }
}

/// Where something answers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Target {
    /// A name or an address; of IPv6 without brackets.
    pub host: String,
    /// Port, not 0.
    pub port: u16,
}

/// What a check tests.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Probe {
    /// A connection can be opened.
    Tcp(Target),
    /// A page is there (RFC 9110).
    Http {
        /// Where.
        at: Target,
        /// Path and query.
        path: String,
        /// The status codes that pass.
        status: RangeInclusiveStatus,
        /// The body matches this regular expression.
        body: Option<String>,
    },
    /// A host answers an echo request (RFC 792, RFC 4443).
    Ping(IpAddr),
    /// An interface is up and has a carrier.
    Interface(String),
    /// This host has an address, and no other host has it.
    Address(IpAddr),
    /// A script of the module ends with exit code 0: its name in `bin/`.
    Program(String),
    /// A script of the module that keeps running has reported a good result.
    Monitor {
        /// Its name in `bin/`.
        program: String,
        /// It is started again after this time without a result.
        silence: Option<Duration>,
    },
    /// Another module is UP on this node.
    Module(ModuleName),
    /// Another module is UP on some node.
    ModuleAnywhere(ModuleName),
    /// This node holds its lease: it is in contact with a majority, or continues without one, and may accept clients.
    Lease,
}

/// The first and last HTTP status code that pass.
pub type RangeInclusiveStatus = (u16, u16);

impl Probe {
    /// The first word of the resource's name.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Tcp(_) => "tcp",
            Self::Http { .. } => "http",
            Self::Ping(_) => "ping",
            Self::Interface(_) => "interface",
            Self::Address(_) => "address",
            Self::Program(_) => "program",
            Self::Monitor { .. } => "monitor",
            Self::Module(_) | Self::ModuleAnywhere(_) => "module",
            Self::Lease => "cluster",
        }
    }

    /// Whether it tests the application itself rather than a dependency.
    const fn is_own(&self) -> bool {
        match self {
            Self::Tcp(_) | Self::Http { .. } | Self::Program(_) | Self::Monitor { .. } => true,
            Self::Ping(_)
            | Self::Interface(_)
            | Self::Address(_)
            | Self::Module(_)
            | Self::ModuleAnywhere(_)
            | Self::Lease => false,
        }
    }
}

/// A check.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Check {
    /// Its name in the module.
    pub name: String,
    /// What it tests.
    pub probe: Probe,
    /// The arguments of its program, if it has one.
    pub arguments: Vec<String>,
    /// The time from the end of one run to the start of the next.
    pub interval: Duration,
    /// The timeout of one run.
    pub timeout: Duration,
    /// How many consecutive results change its state.
    pub damping: Damping,
    /// When it is made.
    pub when: When,
    /// What happens when it goes down.
    pub action: Action,
    /// The grace period after `start_both`: failures are ignored until the check has passed once.
    pub start_within: Duration,
    /// Where a standby module or a mirror makes it, if that is [`When::Up`].
    pub on: On,
}

impl Check {
    /// Its name among all resources: `tcp.web`.
    #[must_use]
    pub fn resource(&self) -> String {
        format!("{}.{}", self.probe.kind(), self.name)
    }
}

/// All `[[check]]`, with the lines where they begin.
pub(crate) fn read<'t>(reader: &mut Reader<'t>, root: &mut Table<'t>, kind: ModuleKind) -> Vec<(Check, u32)> {
    let tables = reader.tables(root, "check", CHECKS);
    let (mut names, mut checks) = (BTreeSet::new(), Vec::new());
    for table in tables {
        let line = table.line;
        let (check, name) = read_one(reader, table, kind);
        if let Some(name) = name.filter(|name| !names.insert(name.value.clone())) {
            let fact = named_twice("[[check]]", &name.value);
            reader.found.line(name.line, fact, fact!("rename_one", "give one of them another name"));
        }
        checks.extend(check.map(|check| (check, line)));
    }
    checks
}

/// What a probe needs of the rest of the definition.
pub(crate) fn fit(reader: &mut Reader<'_>, check: &Check, line: u32, definition: &Definition, files: &Files) {
    match &check.probe {
        // The virtual IP leads to this node only while the application runs.
        Probe::Tcp(at) | Probe::Http { at, .. } if check.when == When::Always => {
            let ip = at.host.parse::<IpAddr>().ok();
            if let Some(ip) = ip.filter(|ip| definition.services.iter().any(|(s, _)| s.vip.ip == *ip)) {
                let fact = fact!(
                    "check_uses_vip",
                    "[[check]] uses {ip}, which leads to another node when the application does not run here",
                    ip
                );
                reader.found.line(line, fact, fact!("use_loopback", "use 127.0.0.1"));
            }
        }
        Probe::Program(name) | Probe::Monitor { program: name, .. } => {
            let key = check.probe.kind();
            let path = format!("{BIN}{name}");
            match files.0.get(&path) {
                None => {
                    let fact = fact!(
                        "check_script_missing",
                        "[[check]] {key} = {name}: there is no {path}",
                        key,
                        name = format!("{name:?}"),
                        path
                    );
                    reader.found.line(
                        line,
                        fact,
                        fact!("add_program", "add {path}, or name a file that is there", path),
                    );
                }
                Some(file) if !file.executable => {
                    let fact = fact!(
                        "check_script_not_executable",
                        "[[check]] {key} = {name}: {path} is not executable",
                        key,
                        name = format!("{name:?}"),
                        path
                    );
                    reader.found.line(line, fact, format!("chmod +x {path}").into());
                }
                Some(_) => {}
            }
        }
        Probe::Module(name) | Probe::ModuleAnywhere(name) if *name == definition.name => {
            let fact = fact!(
                "check_of_itself",
                "[[check]] module = {name} is the module itself",
                name = format!("{:?}", name.0)
            );
            reader.found.line(line, fact, fact!("name_other_module", "name another module"));
        }
        Probe::Tcp(_)
        | Probe::Http { .. }
        | Probe::Module(_)
        | Probe::ModuleAnywhere(_)
        | Probe::Lease
        | Probe::Ping(_)
        | Probe::Interface(_)
        | Probe::Address(_) => {}
    }
}

/// `http://127.0.0.1:80/ every 1s, at most 1s, rise 1, fall 2, when up, otherwise stopstart`
pub(crate) fn text(check: &Check) -> Fact {
    let what: Fact = match &check.probe {
        Probe::Tcp(at) => format!("{}:{}", at.host, at.port).into(),
        Probe::Http { at, path, status: (first, last), body } => {
            let page = format!("http://{}:{}{path} {first}-{last}", at.host, at.port);
            match body {
                Some(body) => {
                    fact!("check_with_body", "{page} with {body}", page, body = format!("{body:?}"))
                }
                None => page.into(),
            }
        }
        Probe::Ping(ip) | Probe::Address(ip) => ip.to_string().into(),
        Probe::Interface(name) => name.into(),
        Probe::Program(name) | Probe::Monitor { program: name, .. } => {
            check.arguments.iter().fold(name.clone(), |line, argument| format!("{line} {argument:?}")).into()
        }
        Probe::Module(name) => name.to_string().into(),
        Probe::ModuleAnywhere(name) => fact!("check_module_anywhere", "{name} on any node", name),
        Probe::Lease => "lease".into(),
    };
    let time = |time| humantime::format_duration(time);
    let when = match check.when {
        When::Up => {
            fact!("check_when_up", "when up, must pass first within {time}", time = time(check.start_within))
        }
        When::Always => fact!("check_when_always", "when always"),
    };
    fact!(
        "check_settings",
        "{what} every {interval}, at most {timeout}, rise {rise}, fall {fall}, {when}, otherwise {action}",
        what,
        interval = time(check.interval),
        timeout = match check.probe {
            Probe::Monitor { silence: None, .. } => "∞".into(),
            _ => time(check.timeout).to_string(),
        },
        rise = check.damping.rise,
        fall = check.damping.fall,
        when,
        action = check.action.name()
    )
}

fn read_one<'t>(
    reader: &mut Reader<'t>,
    mut table: Table<'t>,
    kind: ModuleKind,
) -> (Option<Check>, Option<At<String>>) {
    reader.need(&table, "name", "\"web\"");
    let name = reader.text(&mut table, "name").filter(|name| check_name(reader, "[[check]]", name));
    let probe = read_probe(reader, &mut table);
    let own = probe.as_ref().is_some_and(Probe::is_own);
    let (interval, timeout) = (Duration::from_secs(1), Duration::from_secs(1));
    let interval = reader.duration(&mut table, "interval", INTERVAL, "1s").unwrap_or(interval);
    let limit = reader.duration(&mut table, "timeout", TIMEOUT, "1s");
    let timeout = limit.unwrap_or(timeout);
    let rise = reader.number(&mut table, "rise", ROW).map_or(1, |n| n.value);
    let fall = reader.number(&mut table, "fall", ROW).map_or(2, |n| n.value);
    let action = reader.choice(&mut table, "action", &Action::ALL);
    // A failure of the application itself is fixed by a restart; for anything else, Farm waits.
    let action = action.unwrap_or(if own { Action::StopStart } else { Action::Wait });
    let waits = action == Action::Wait;
    let line = table.line;
    let when = reader.choice(&mut table, "when", &[("up", When::Up), ("always", When::Always)]);
    if waits && when == Some(When::Up) {
        let fact = fact!(
            "check_waits_when_up",
            "[[check]] action = \"wait\" cannot be used with when = \"up\": Farm would not know when to start again"
        );
        reader.found.line(line, fact, fact!("remove_when", "remove when"));
    }
    let when = when.unwrap_or(if waits || !own { When::Always } else { When::Up });
    let start = Duration::from_secs(30);
    let start_within = reader.duration(&mut table, "start_within", START, "30s").unwrap_or(start);
    let (probe, arguments) = read_options(reader, &mut table, probe, limit);
    let on = read_on(reader, &mut table, kind);
    reader.finish(table);
    let damping = Damping { rise, fall };
    let check = name.clone().zip(probe).map(|(name, probe)| Check {
        name: name.value,
        probe,
        arguments,
        interval,
        timeout,
        damping,
        when,
        action,
        start_within,
        on,
    });
    (check, name)
}

/// The keys `arguments` and `anywhere`. Returns the complete probe, and its arguments.
fn read_options<'t>(
    reader: &mut Reader<'t>,
    table: &mut Table<'t>,
    probe: Option<Probe>,
    timeout: Option<Duration>,
) -> (Option<Probe>, Vec<String>) {
    let kind = probe.as_ref().map(Probe::kind);
    for (key, kinds) in [("arguments", &["program", "monitor"][..]), ("anywhere", &["module"])] {
        if let Some(kind) = kind.filter(|kind| table.contains(key) && !kinds.contains(kind)) {
            let fact = fact!("check_key_misplaced", "[[check]] {key} cannot be used with {kind}", key, kind);
            reader.found.line(table.line, fact, fact!("remove_key", "remove {key}", key));
        }
    }
    let arguments = reader.list(table, "arguments", 0..=ARGUMENTS, r#"["--queue", "orders"]"#);
    let anywhere = reader.flag(table, "anywhere").is_some_and(|flag| flag.value);
    let probe = probe.map(|probe| match probe {
        Probe::Monitor { program, .. } => Probe::Monitor { program, silence: timeout },
        Probe::Module(name) if anywhere => Probe::ModuleAnywhere(name),
        probe => probe,
    });
    (probe, arguments.into_iter().map(|argument| argument.value).collect())
}

fn read_probe<'t>(reader: &mut Reader<'t>, table: &mut Table<'t>) -> Option<Probe> {
    let keys = KINDS.each_ref().map(|kind| kind.key);
    let given: Vec<&Kind> = KINDS.iter().filter(|kind| table.contains(kind.key)).collect();
    let texts = keys.map(|key| reader.text(table, key));
    let (status, body) = (reader.word(table, "status"), reader.text(table, "body"));
    let [kind] = given[..] else {
        let given: Vec<&str> = given.iter().map(|kind| kind.key).collect();
        let given = given_keys(&given);
        let fact = fact!(
            "check_kinds",
            "[[check]] needs exactly one of {keys}; it has {given}",
            keys = keys.join(", "),
            given
        );
        reader.found.line(table.line, fact, fact!("keep_one_check_kind", "keep one, as in tcp = \"80\""));
        return None;
    };
    for (key, extra) in [("status", &status), ("body", &body)] {
        if let Some(extra) = extra.as_ref().filter(|_| kind.key != "http") {
            let fact = fact!(
                "check_key_misplaced",
                "[[check]] {key} cannot be used with {kind}",
                key,
                kind = kind.key
            );
            reader.found.line(extra.line, fact, fact!("remove_key", "remove {key}", key));
        }
    }
    let text = texts.into_iter().flatten().next()?;
    let probe = (kind.read)(&text.value)
        .or_else(|| wrong(reader, kind.key, &text, (kind.wrong)(), (kind.remedy)()))?;
    match probe {
        Probe::Http { at, path, .. } => read_answer(reader, (at, path), status, body),
        probe => Some(probe),
    }
}

fn wrong<T>(reader: &mut Reader<'_>, key: &str, at: &At<String>, why: Fact, remedy: Fact) -> Option<T> {
    let start: String = at.value.chars().take(60).collect();
    reader.found.line(at.line, wrong_value(&format!("[[check]] {key}"), &format!("{start:?}"), why), remedy);
    None
}

/// The page at a URL, with any 2xx status.
fn page(url: &str) -> Option<Probe> {
    let uri: Uri = url.parse().ok().filter(|uri: &Uri| uri.scheme_str() == Some("http"))?;
    let at = authority(uri.authority()?, Some(80))?;
    let path = uri.path_and_query().map_or_else(|| "/".to_owned(), ToString::to_string);
    Some(Probe::Http { at, path, status: (200, 299), body: None })
}

/// What is expected of a page.
fn read_answer(
    reader: &mut Reader<'_>,
    (at, path): (Target, String),
    status: Option<At<String>>,
    body: Option<At<String>>,
) -> Option<Probe> {
    let good = match status {
        None => (200, 299),
        Some(text) => match status_range(&text.value) {
            Some(range) => range,
            None => {
                let remedy = write_as("status", "200-299");
                return wrong(
                    reader,
                    "status",
                    &text,
                    fact!("value_not_status", "is not a range within 100-599"),
                    remedy,
                );
            }
        },
    };
    if let Some(body) = &body
        && let Err(error) = RegexBuilder::new(&body.value).size_limit(REGEX_BYTES).build()
    {
        let what = fact!("regex_invalid", "does not compile: {error}", error = last_line(&error.to_string()));
        return wrong(
            reader,
            "body",
            body,
            what,
            fact!("see_regex", "see https://docs.rs/regex for the form"),
        );
    }
    Some(Probe::Http { at, path, status: good, body: body.map(|body| body.value) })
}

fn status_range(text: &str) -> Option<RangeInclusiveStatus> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = (first.trim().parse().ok()?, last.trim().parse().ok()?);
    (100 <= range.0 && range.0 <= range.1 && range.1 <= 599).then_some(range)
}

/// `80` is a port of this host.
fn target(text: &str) -> Option<Target> {
    match text.parse::<u16>() {
        Ok(0) => None,
        Ok(port) => Some(Target { host: "127.0.0.1".into(), port }),
        Err(_) => authority(&text.parse().ok()?, None),
    }
}

fn authority(authority: &Authority, default: Option<u16>) -> Option<Target> {
    let port = authority.port_u16().or(default).filter(|port| *port > 0)?;
    let host = authority.host();
    let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
    let good = !host.is_empty() && !authority.as_str().contains('@');
    good.then(|| Target { host: host.to_owned(), port })
}

/// As the kernel takes it (`dev_valid_name`).
fn is_interface(name: &str) -> bool {
    (1..=15).contains(&name.len())
        && ![".", ".."].contains(&name)
        && !name.contains(|c: char| c == '/' || c == ':' || c.is_whitespace())
}

fn is_file(name: &str) -> bool {
    !name.is_empty() && ![".", ".."].contains(&name) && !name.contains('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_each_kind_is_one() {
        for kind in &KINDS {
            let remedy = (kind.remedy)();
            let example = remedy.split('"').nth(1).expect("in quotes");
            let probe = (kind.read)(example).expect(example);
            assert_eq!(probe.kind(), kind.key);
        }
    }
}
