//! Reads and changes the configuration of this machine.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};

use farm_view::firewall::Manager;
use serde::Deserialize;

use super::config::{self, Settings};
use super::layout::Layout;
use super::machine::{self, Place};
use crate::cmd::recover::FARMD;
use crate::error::Problem;
use crate::exit::Exit;

/// # Errors
/// `not_root`.
pub(super) fn needs_root() -> Result<(), Problem> {
    // The owner of /proc/self is the effective user.
    match fs::metadata("/proc/self") {
        Ok(process) if process.uid() != 0 => {
            let fact = "only root can set up a server";
            Err(Problem::new(Exit::Local, "not_root", fact, "sudo farmctl setup"))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The host name.
pub(super) fn host_name() -> Option<String> {
    fs::read_to_string("/proc/sys/kernel/hostname").ok()
}

/// The configuration, if it was edited.
pub(super) fn configuration(layout: &Layout) -> Result<Option<String>, Problem> {
    match fs::read_to_string(layout.config) {
        Ok(text) => Ok(Some(text).filter(|text| config::is_configured(text))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => {
            let fact = format!("cannot read {}: {error}", layout.config);
            Err(Problem::new(Exit::Local, "unreadable", fact, "farmd --check"))
        }
    }
}

/// Runs a command to its end and returns what it printed.
pub(super) fn run(command: &[String], cure: &str) -> Result<String, Problem> {
    let failed = |why: String| {
        let fact = format!("{} failed: {}", command.join(" "), why.trim());
        Problem::new(Exit::Local, "command_failed", fact, cure)
    };
    let (program, arguments) = command.split_first().ok_or_else(|| failed("it is empty".into()))?;
    // ufw translates its output.
    let ended = Command::new(program)
        .args(arguments)
        .env("LC_ALL", "C")
        .env_remove("LANGUAGE")
        .stdin(Stdio::null())
        .output();
    let ended = ended.map_err(|error| failed(error.to_string()))?;
    if ended.status.success() {
        return Ok(String::from_utf8_lossy(&ended.stdout).into_owned());
    }
    let told = if ended.stderr.is_empty() { &ended.stdout } else { &ended.stderr };
    Err(failed(String::from_utf8_lossy(told).into_owned()))
}

fn words(text: &str) -> Vec<String> {
    text.split(' ').map(str::to_owned).collect()
}

fn unknown(error: &serde_json::Error) -> Problem {
    let fact = format!("cannot parse the output of ip: {error}");
    Problem::new(Exit::Local, "command_failed", fact, "ip -json address")
}

/// The addresses of this machine.
pub(super) fn places() -> Result<Vec<Place>, Problem> {
    let printed = run(&words("ip -json address show"), "ip -json address show")?;
    machine::places(&printed).map_err(|error| unknown(&error))
}

/// The interface of its default route.
pub(super) fn outward() -> Result<Option<String>, Problem> {
    let printed = run(&words("ip -json -4 route show default"), "ip route")?;
    machine::outward(&printed).map_err(|error| unknown(&error))
}

/// The active firewall manager.
pub(super) fn manager() -> Option<Manager> {
    Manager::ALL.into_iter().find(|manager| {
        let question: Vec<String> = manager.question().iter().map(|&word| word.into()).collect();
        run(&question, "").is_ok_and(|answer| manager.is_active(&answer))
    })
}

/// The firewalld zone of `interface`, if one is assigned.
pub(super) fn zone(interface: &str) -> Option<String> {
    let printed = run(&words(&format!("firewall-cmd --get-zone-of-interface={interface}")), "").ok()?;
    Some(printed.trim().to_owned())
}

/// Whether there are firewall rules for incoming packets that are not Farm's.
pub(super) fn has_rules() -> bool {
    let chains = run(&words("nft list chains"), "").unwrap_or_default();
    let mut table = "";
    chains.lines().any(|line| {
        table = line.strip_prefix("table ").unwrap_or(table);
        line.contains("hook input") && !table.starts_with("inet farm ")
    })
}

/// Writes the configuration if it is new or changed, and returns whether it was. farmd must accept it first.
pub(super) fn configure(
    layout: &Layout,
    before: Option<&str>,
    settings: &Settings,
    manual_rules: Option<&str>,
) -> Result<bool, Problem> {
    let text = config::configured(before.unwrap_or(layout.example), settings).map_err(|error| {
        let fact = format!("{} is not valid TOML: {}", layout.config, error.message());
        Problem::new(Exit::Local, "unreadable", fact, "farmd --check")
    })?;
    let target = Path::new(layout.config);
    let unwritable = |error: io::Error| Problem::unwritable(target, &error);
    // A witness does not run as root, and must read the file.
    farm_files::create_directories(target.parent().unwrap_or(target), farm_files::PUBLIC_DIRECTORY)
        .map_err(unwritable)?;
    let mode = target.metadata().map_or(farm_files::PUBLIC, |old| old.mode() & 0o777);
    let candidate = target.with_extension("toml.new");
    farm_files::recreate(&candidate, mode)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(unwritable)?;
    let accepted = check(&candidate, manual_rules);
    if accepted.is_ok() && before != Some(text.as_str()) {
        fs::rename(&candidate, target).map_err(unwritable)?;
        return Ok(true);
    }
    // The rejected file is of no use.
    let _ = fs::remove_file(&candidate);
    accepted.map(|()| false)
}

#[derive(Deserialize)]
struct Examined {
    findings: Vec<Finding>,
}

#[derive(Deserialize)]
struct Finding {
    check: String,
    level: String,
    fact: String,
    remedy: String,
}

/// Checks that farmd works on this machine with `config`. `manual_rules` are the fix for a closed firewall; without them,
/// the firewall is ignored, because setup opens it.
fn check(config: &Path, manual_rules: Option<&str>) -> Result<(), Problem> {
    let of = |words: &[&str]| words.iter().map(Into::into).chain([config.into()]).collect::<Vec<_>>();
    let checked = FARMD.output::<std::ffi::OsString>(of(&["--check", "--json", "--config"]))?;
    if !checked.status.success() {
        return Err(refused(&checked.stdout, &checked.stderr));
    }
    let examined = FARMD.output::<std::ffi::OsString>(of(&["doctor", "--json", "--config"]))?;
    let Examined { findings } =
        serde_json::from_slice(&examined.stdout).map_err(|_| refused(&examined.stdout, &examined.stderr))?;
    let fault = findings
        .into_iter()
        .find(|f| f.level == "fault" && (manual_rules.is_some() || f.check != "firewall"));
    fault.map_or(Ok(()), |Finding { check, fact, remedy, .. }| {
        let remedy = match manual_rules {
            Some(rules) if check == "firewall" => {
                format!("add these rules, then run this command again: {rules}")
            }
            _ if remedy.is_empty() => "farmd doctor".into(),
            _ => remedy,
        };
        Err(Problem::new(Exit::Failed, "cannot_work", fact, remedy))
    })
}

/// The error that farmd has printed as JSON; after a crash, its other output.
fn refused(stdout: &[u8], stderr: &[u8]) -> Problem {
    let json: serde_json::Value = serde_json::from_slice(stdout).unwrap_or_default();
    // The file that was checked is a draft of the configuration.
    let field = |name: &str| json["error"][name].as_str().map(|text| text.replace(".toml.new", ".toml"));
    let fact = field("fact").unwrap_or_else(|| String::from_utf8_lossy(stderr).trim().into());
    Problem::new(Exit::Local, "cannot_work", fact, field("cure").unwrap_or_else(|| "farmd --check".into()))
}

/// Starts farmd now and at boot. A running one is restarted if its configuration has `changed`.
pub(super) fn start(layout: &Layout, changed: bool) -> Result<(), Problem> {
    let (Layout { unit, units, .. }, cure) = (layout, layout.journal());
    run(&words(&format!("systemctl enable --quiet {units}")), &format!("systemctl status {unit}"))?;
    if changed {
        run(&words(&format!("systemctl restart {unit}")), &cure)?;
    }
    run(&words(&format!("systemctl start {units}")), &cure).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_farmd_refuses_is_told_in_its_words() {
        let json =
            br#"{"error": {"code": "no_device", "fact": "there is no interface eth9", "cure": "ip link"}}"#;
        let problem = refused(json, b"for people");
        assert_eq!((problem.fact.as_str(), problem.cure.as_str()), ("there is no interface eth9", "ip link"));
        assert_eq!(refused(b"", b"killed\n").fact, "killed");
    }
}
