//! What operators do: commands and browsing during faults, and procedures on a healthy farm.

use std::fs;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use farm_chaos::nemesis::Procedure;
use farm_core::time::Span;
use farm_lab::witness::BootTime;
use farm_lab::{FIRST_VIP, Lab, Place, Status, WEB_MODULE, binaries};
use farm_tests::farm::{Farm, LIMIT, Service, copy};
use farm_tests::web::{self, Caller};

use super::{outlast_lease, wait};
use crate::real::history::Impact;
use crate::real::layout::Members;
use crate::real::recovery::eventually;
use crate::real::stage::{Stage, USER};

/// A command during faults may fail in any way, but must not prolong the episode.
const TIMEOUT: [&str; 2] = ["--timeout", "2s"];
/// A port that no client uses.
const SPARE_PORT: u16 = 1_000;
const PAGES: [&str; 5] = ["", "servers", "logs", "api/v1/farm", "api/v1/events"];
/// Requests per second while browsing.
const RATE: u32 = 25;
/// The console gives up on a page after 10 s. After a pause of this length, at most 2 s of them are left for the work.
const LONG_PAUSE: Duration = Duration::from_secs(8);
/// How old the copy of a data directory is when it is restored. Clients make several changes in this time.
const COPY_AGE: Span = Span::seconds(2);
/// How long a node that was shut out runs with its old keys: several leases.
const RETURN: Span = Span::seconds(3);

pub fn weigh(lab: &Lab, node: Place, weight: u16) -> Result<Impact> {
    let (name, weight) = (node.to_string(), weight.to_string());
    lab.farmctl_output(node, &[&["module", "weight", WEB_MODULE, &name, &weight], &TIMEOUT[..]].concat())?;
    Ok(Impact::default())
}

pub fn touch(farm: &Farm, node: Place) -> Impact {
    let (service, mode) = (Service::tcp(FIRST_VIP, SPARE_PORT), ["--mode", farm.spec().mode.name()]);
    let _ = farm.service_at(node, "add", service, &[mode, TIMEOUT].concat());
    let _ = farm.service_at(node, "remove", service, &TIMEOUT);
    Impact::default()
}

pub fn browse(stage: &Stage, node: Place, lasts: Span) -> Result<Impact> {
    let (lab, began) = (&stage.farm, SystemTime::now());
    let user = eventually(|| Caller::new(lab, node)?.log_in(USER.0, USER.1))?;
    let visits = lasts.as_millis() * u64::from(RATE) / 1_000 / PAGES.len() as u64;
    let glob = format!("/{{{}}}", vec![PAGES.join(","); visits as usize].join(","));
    let first_request = BootTime::now();
    let statuses = user.browse(&glob, RATE)?;
    let paused = stage.paused_since(node, first_request);
    let jumped = lab.was_clock_set_since(node, began)?;
    let is_expected = |status: &_| match status {
        // 0 and 503 are the results of other faults.
        0 | 200 | 503 => true,
        // A jump of the clock can end the login.
        303 | 401 => jumped,
        // The loser of a tie-break is no member until it has rejoined.
        409 => stage.layout.members == Members::TwoAndRouter,
        504 => paused >= LONG_PAUSE,
        _ => false,
    };
    ensure!(statuses.iter().all(is_expected), "{node} was paused for {paused:?}, and answered {statuses:?}");
    Ok(Impact::default())
}

pub fn operate(stage: &Stage, node: Place, procedure: Procedure) -> Result<Impact> {
    // A planned procedure takes the filter away only after the node's connections have ended.
    let drained = Impact { unfiltered: Some(node), ..Impact::default() };
    match procedure {
        Procedure::Stop => stop(&stage.farm, node).map(|()| drained),
        Procedure::Restart => restart(&stage.farm, node).map(|()| Impact::default()),
        Procedure::SwitchVersion => switch_version(stage, node).map(|()| Impact::default()),
        Procedure::Rejoin => rejoin(stage, node).map(|()| drained),
        Procedure::Replace => replace(stage, node),
        Procedure::Revert => revert(&stage.farm, node).map(|()| Impact::without_filter(node)),
    }
}

fn stop(lab: &Lab, node: Place) -> Result<()> {
    lab.terminate_farmd(node)?;
    lab.start_farmd(node).map(drop)
}

fn restart(lab: &Lab, node: Place) -> Result<()> {
    lab.farmctl(node, &["node", "restart"]).map(drop)
}

fn switch_version(stage: &Stage, node: Place) -> Result<()> {
    let released = stage.layout.released.clone().context("the farm has only one version")?;
    let runs_release = fs::read(stage.farm.directory(node)?.join("farmd"))? == fs::read(&released)?;
    stage.farm.install_farmd(node, &if runs_release { binaries::find("farmd")? } else { released })?;
    restart(&stage.farm, node)
}

fn rejoin(stage: &Stage, node: Place) -> Result<()> {
    for module in stage.supervised() {
        stage.farm.farmctl(node, &["module", "stop", module, "--node", &node.to_string(), "--wait"])?;
    }
    stage.farm.farmctl(node, &["node", "leave"])?;
    stage.farm.await_alone(node)?;
    invite(stage, node)
}

/// Before it is wiped, the node returns once with its old keys, and must get no lease.
fn replace(stage: &Stage, node: Place) -> Result<Impact> {
    let farm = &stage.farm;
    farm.power_off(node)?;
    eventually(|| farm.farmctl(farm.others(node)[0], &["node", "leave", &node.to_string(), "--now"]))?;
    farm.power_on(node)?;
    let shut_out = outlast_lease(stage, node, RETURN)?;
    farm.power_off(node)?;
    farm.mount_disk(node)?;
    farm.power_on(node)?;
    invite(stage, node).map(|()| Impact { unfiltered: Some(node), ..shut_out })
}

/// Lets `node` join when its previous membership has ended, and starts the application on it.
fn invite(stage: &Stage, node: Place) -> Result<()> {
    let (farm, name) = (&stage.farm, node.to_string());
    let member = farm.others(node)[0];
    let is_gone = |status: &Status| status.nodes.iter().all(|other| other.node.name != name);
    farm.await_status(member, &format!("{node} is no member"), LIMIT, is_gone)?;
    // The switch forwards up to a second after a cable is plugged in, and a join does not wait that long.
    eventually(|| web::ask(farm, node, member.address().into(), "/healthz"))?;
    farm.join(node, member)?;
    let start =
        |module| eventually(|| farm.farmctl(member, &["module", "start", module, "--node", &name])).map(drop);
    stage.supervised().try_for_each(start)
}

/// As when a virtual machine is reverted to a snapshot.
fn revert(lab: &Lab, node: Place) -> Result<()> {
    let data = lab.data(node)?;
    let snapshot = &data.with_extension("copy");
    lab.freeze(node)?;
    copy(&data, snapshot)?;
    lab.thaw(node)?;
    wait(COPY_AGE);
    lab.power_off(node)?;
    lab.mount_disk(node)?;
    copy(snapshot, &data)?;
    fs::remove_dir_all(snapshot)?;
    lab.power_on(node)
}
