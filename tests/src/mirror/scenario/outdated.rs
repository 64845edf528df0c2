//! A server whose copy lacks acknowledged writes.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use farm_lab::Place;
use farm_lab::machine::{Machine, eventually};

use super::expect_error;
use crate::mirror::{Application, Engine, Fault, Mirror, Module, Roles, Servers};

pub(super) fn force(servers: &Servers, engine: Engine) -> Result<()> {
    let mirror = Mirror::start(Module::define(servers, Application::Ledger, engine)?)?;
    let (module, Roles { primary, secondary }) = (&mirror.module, mirror.await_recovery()?);
    let shared = mirror.await_service(&[primary])?.entry;
    servers.lab.silence(secondary.place)?;
    let lost = mirror.await_service(&[primary])?.entry;
    primary.power_off()?;
    servers.lab.heal(secondary.place)?;
    module.await_place(secondary, "wait")?;

    let prim = |flags: &str| module.command(secondary, &format!("prim {} {flags}", secondary.place));
    mirror.expect_no_service(secondary)?;
    expect_error(prim(""), &["--force"])?;
    expect_error(prim("--force"), &["DATA LOSS", &primary.place.to_string(), "not_confirmed"])?;
    prim("--force --yes --wait")?;
    let forced = mirror.judge.await_write(&[secondary.place], Instant::now())?.entry;
    expect_error(mirror.judge.check(), &["acknowledged writes are lost"])?;

    primary.power_on()?;
    module.await_redundancy()?;
    let life = module.life(primary)?;
    let kept = life["replica"]["kept"].as_array().context("no copy was kept")?;
    let kept = kept.iter().filter_map(|path| path.as_str()).collect::<Vec<_>>().join(" ");
    let rescue = format!(
        "for copy in {kept}; do mount -t ext4 -o loop $copy /mnt; grep -rh {lost} /mnt || true; umount /mnt; done"
    );
    ensure!(primary.run(&rescue)?.contains(&lost), "no kept copy has the lost write: {life}");

    module.command(secondary, "swap --wait")?;
    let stored = mirror.judge.stored()?;
    ensure!(
        [shared, forced, lost].map(|entry| stored.contains(&entry)) == [true, true, false],
        "the histories are mixed"
    );
    mirror.module.remove()
}

/// Each server is the outdated one once, so neither its name nor the Raft leadership can decide.
pub(super) fn tie_break(servers: &Servers, engine: Engine) -> Result<()> {
    ensure!(!servers.has_witness()?, "run the step router first");
    let mirror = Mirror::start(Module::define(servers, Application::Ledger, engine)?)?;
    let plain = format!("cluster tie-break plain {}", Place::Router.address());
    expect_error(servers.farmctl(Place::Node(1), &plain), &["mirror", "ledger"])?;
    split_while_outdated(&mirror)?;
    Fault::Swap.inject(&mirror)?;
    split_while_outdated(&mirror)?;
    mirror.module.remove()
}

fn split_while_outdated(mirror: &Mirror) -> Result<()> {
    let (lab, Roles { primary, secondary }) = (&mirror.module.servers.lab, mirror.await_recovery()?);
    mirror.module.command(secondary, &format!("stop --node {} --wait", secondary.place))?;
    mirror.await_service(&[primary])?;
    lab.block(&[(primary.place, secondary.place), (secondary.place, primary.place)])?;
    // This also outlasts the lease that the primary had before the split.
    mirror.expect_no_service(secondary)?;
    mirror.await_service(&[primary])?;
    lab.heal(primary.place)?;
    eventually("the secondary has rejoined", || mirror.module.command(secondary, "start --wait"))?;
    mirror.await_recovery().map(drop)
}
