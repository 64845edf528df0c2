//! Tries every call of the protocol with every role on every channel. The expected levels come from the manual.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use farm_lab::Place;
use farm_tests::farm::Farm;
use prost::Message;

use super::grpc::{Channel, Client};
use super::{ONE, cluster};

const MANUAL: &str = include_str!("../../../../docs/operate/users.md");
const LEVELS: [&str; 6] = ["public", "read", "monitor", "control", "admin", "local"];
const DENIALS: [&str; 6] =
    ["login_required", "read_only", "api_token_invalid", "forbidden", "tls_required", "local_only"];
/// What the first release answered on TCP, and the call that tells whether the farm is open.
const OPEN: [&str; 9] = [
    "AccessShow",
    "ClusterCheck",
    "Counters",
    "Events",
    "Explain",
    "ModuleTemplate",
    "Status",
    "Watch",
    "Why",
];
/// With an empty request these would change the lab or take seconds. Where they are allowed, they are sent as a dry run.
const DISTURBING: [&str; 8] = [
    "AccessSet",
    "Collect",
    "Doctor",
    "Drill",
    "FirewallOpen",
    "MaintenanceOn",
    "NodeRestart",
    "TieBreakSuggest",
];

/// The parts of `google.protobuf.FileDescriptorSet` that lead to the names of the calls.
#[derive(Message)]
struct Files(#[prost(message, repeated, tag = 1)] Vec<File>);
#[derive(Message)]
struct File(#[prost(message, repeated, tag = 6)] Vec<Service>);
#[derive(Message)]
struct Service(#[prost(string, tag = 1)] String, #[prost(message, repeated, tag = 2)] Vec<Method>);
#[derive(Message)]
struct Method(#[prost(string, tag = 1)] String);

fn calls() -> Result<BTreeSet<String>> {
    let services = Files::decode(farm_proto::FILE_DESCRIPTOR_SET)?.0.into_iter().flat_map(|file| file.0);
    Ok(services
        .filter(|service| service.0 == "Farm")
        .flat_map(|farm| farm.1)
        .map(|method| method.0)
        .collect())
}

/// The level of each call, from the table at the end of the manual's page.
fn documented() -> BTreeMap<&'static str, &'static str> {
    let row =
        |level| MANUAL.lines().rfind(|line| line.starts_with(&format!("| {level} |"))).unwrap_or_default();
    LEVELS
        .into_iter()
        .flat_map(|level| row(level).split('`').skip(1).step_by(2).map(move |call| (call, level)))
        .collect()
}

/// The code with which `who` is denied, if any.
fn expected(call: &str, level: &str, who: &str, channel: Channel, open: bool) -> Option<&'static str> {
    match (level, who, channel) {
        (_, _, Channel::Socket) => None,
        ("public", _, Channel::Plain) if ["Login", "FirstUser", "PasswordChoose"].contains(&call) => {
            Some("tls_required")
        }
        ("public", ..) => None,
        ("read", ..) if open => None,
        (_, "anonymous", _) => Some(if open { "read_only" } else { "login_required" }),
        (_, "revoked", _) => Some("api_token_invalid"),
        ("read" | "monitor", ..) => None,
        ("local", ..) => Some("local_only"),
        (_, "monitor", _) | ("admin", "control", _) => Some("forbidden"),
        (_, _, Channel::Plain) => Some("tls_required"),
        (_, _, Channel::Tls) => None,
    }
}

fn try_every_cell(farm: &Farm, open: bool) -> Result<()> {
    let mut callers = vec![("anonymous", None)];
    for (who, role) in
        [("monitor", "monitor"), ("control", "control"), ("admin", "admin"), ("revoked", "admin")]
    {
        callers.push((who, Some(farm.create_token(ONE, who, role)?)));
    }
    farm.farmctl(ONE, &["token", "revoke", "revoked"])?;
    let (calls, levels, mut wrong) = (calls()?, documented(), Vec::new());
    for channel in [Channel::Socket, Channel::Plain, Channel::Tls] {
        for (who, token) in &callers {
            let client = Client::connect(farm, Place::Client, ONE, channel)?;
            let client = token.as_ref().map(|token| client.showing(token)).unwrap_or(client);
            for call in calls.iter().map(String::as_str) {
                let denial = expected(call, levels[call], who, channel, open);
                let disturbs = denial.is_none() && DISTURBING.contains(&call);
                let answer =
                    if disturbs { client.dry_run().attempt(call, ())? } else { client.attempt(call, ())? };
                if DENIALS.into_iter().find(|code| *code == answer) != denial {
                    wrong.push(format!(
                        "{call} by {who} on {channel:?}: {answer}, but expected the denial {denial:?}"
                    ));
                }
            }
        }
    }
    ensure!(wrong.is_empty(), "{wrong:#?}");
    Ok(())
}

#[test]
fn the_manual_has_every_call_and_an_open_farm_shows_no_more_than_was_released() -> Result<()> {
    let (calls, levels) = (calls()?, documented());
    ensure!(calls.iter().eq(levels.keys()), "{calls:?} {levels:?}");
    ensure!(levels.iter().filter(|(_, level)| **level == "read").map(|(call, _)| *call).eq(OPEN));
    Ok(())
}

#[test]
fn every_cell_of_a_new_farm() -> Result<()> {
    try_every_cell(&cluster("closed", 1)?, false)
}

#[test]
#[ignore = "slow"]
fn every_cell_of_an_open_farm() -> Result<()> {
    let farm = cluster("open", 1)?;
    farm.open_access()?;
    try_every_cell(&farm, true)
}
