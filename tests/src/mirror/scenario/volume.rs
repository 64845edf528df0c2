//! A volume fills up, and grows.

use std::collections::HashSet;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use farm_lab::machine::{Machine, eventually};

use super::expect_error;
use crate::mirror::application::DATA;
use crate::mirror::{Application, Engine, Fault, Guest, Mirror, Module, Roles, Servers};

const ADDED: &str = "/srv/added";

/// Stands in for a tool, and stops before or after it if a file in `/run` says so. A power cut removes that file.
const HOLD: &str = r#"#!/bin/sh
name=${0##*/}
hold() { [ ! -e "/run/hold-$name-$1" ] || { touch /run/held; sleep 600; }; }
hold before; PATH=/usr/sbin:/usr/bin "$name" "$@" || exit; hold after
"#;

pub(super) fn full(servers: &Servers, engine: Engine) -> Result<()> {
    let module = Module::define(servers, Application::Ledger, engine)?;
    // Like a database, it needs space to start.
    let scratch = format!("{DATA}/scratch");
    module.begin_script("start_prim", &format!("head -c 1M /dev/zero >{scratch}; rm {scratch}"))?;
    module.edit(|text| text.replacen("loop_interval = '0s'", "", 1))?;
    let mirror = Mirror::start(module)?;
    let (module, Roles { primary, secondary }) = (&mirror.module, mirror.await_recovery()?);
    expect_error(module.command(primary, "mount"), &["module_runs"])?;
    let fill = |name: &str| {
        primary.run(&format!("cat /dev/zero >{DATA}/{name} || sync -f {DATA}"))?;
        module.command(primary, "restart")?;
        eventually("the restart limit is reached", || {
            let life = module.life(primary)?;
            ensure!(life["failed"] == true && life["coded_cause"]["code"] == "volume_is_full", "{life}");
            Ok(())
        })
    };

    let began = Instant::now();
    fill("filler")?;
    mirror.expect_no_service(secondary)?;
    ensure!(servers.farmctl(primary.place, "status")?.contains("mirror_full"));
    module.command(primary, "mount")?;
    primary.run(&format!("rm {DATA}/filler; echo repaired >{DATA}/note"))?;
    mirror.expect_no_service(primary)?;
    module.command(primary, "unmount")?;
    primary.refusal(&format!("mountpoint {DATA}"))?;
    module.command(primary, "start --wait")?;
    mirror.await_recovery()?;

    fill("second-filler")?;
    apply_size(module, 96)?;
    mirror.await_recovery()?;
    let receipts = mirror.judge.receipts_since(began);
    ensure!(receipts.iter().all(|receipt| receipt.server == primary.place), "the secondary took over");
    Fault::Swap.inject(&mirror)?;
    secondary.run(&format!("grep -x repaired {DATA}/note; rm {DATA}/second-filler"))?;
    mirror.module.remove()?;
    servers.on_both(|guest| guest.run(&format!("rm -f {DATA}/second-filler")))
}

pub(super) fn grow(servers: &Servers, engine: Engine) -> Result<()> {
    let mirror = Mirror::start(Module::define(servers, Application::Ledger, engine)?)?;
    let (module, Roles { primary, secondary }) = (&mirror.module, mirror.await_recovery()?);
    let length = format!("stat -c %s {}", module.volume());
    let before = primary.run(&length)?;
    expect_error(apply_size(module, 100_000), &["mirror_no_space"])?;
    ensure!(
        [primary.run(&length)?, secondary.run(&length)?] == [before.as_str(); 2],
        "a refusal changed an image"
    );

    let began = Instant::now();
    mirror.await_service(&[primary])?;
    apply_size(module, 160)?;
    await_size(&mirror, 160)?;
    let receipts = mirror.judge.receipts_since(began);
    let runs: HashSet<_> =
        receipts.iter().map(|receipt| (receipt.server == primary.place, &receipt.instance)).collect();
    let expected = if engine == Engine::Drbd { 1 } else { 2 };
    ensure!(
        runs.len() == expected && runs.iter().all(|(stayed, _)| *stayed),
        "the application ran as {runs:?}"
    );
    primary.run(&format!("yes | head -c 70M >{DATA}/large; sync {DATA}/large"))?;
    expect_error(apply_size(module, 128), &["mirror_fixed", "shrink"])?;

    module.set("directories", &format!("['{DATA}', '{ADDED}']"))?;
    secondary.run(&format!("mkdir {ADDED}; echo old >{ADDED}/file"))?;
    expect_error(apply_size(module, 160), &["mirror_directory_unsuitable", "secondary"])?;
    primary.run(&format!("mkdir {ADDED}; echo new >{ADDED}/file; touch -d 2020-02-02 {ADDED}/file"))?;
    expect_error(apply_size(module, 160), &["mirror_directory_unsuitable", "may be newer", "2020-02-02"])?;
    primary.run(&format!("touch {ADDED}/file"))?;
    apply_size(module, 160)?;
    eventually("the directory is mounted", || primary.run(&format!("mountpoint {ADDED}")))?;
    mirror.await_recovery()?;
    module.command(primary, "verify --wait")?;
    Fault::KillPrimary.inject(&mirror)?;
    secondary
        .run(&format!("grep -x new {ADDED}/file; yes | head -c 70M | cmp {DATA}/large; rm {DATA}/large"))?;
    mirror.module.remove()?;
    servers.on_both(|guest| guest.run(&format!("rm -rf {ADDED} {ADDED}.* {DATA}/large")))
}

pub(super) fn interrupt_growth(servers: &Servers, engine: Engine) -> Result<()> {
    const TOOLS: &str = "/usr/local/sbin/losetup /usr/local/sbin/resize2fs";
    servers.on_both(|guest| guest.feed(&format!("tee {TOOLS}; chmod +x {TOOLS}; sync"), HOLD.as_bytes()))?;
    let mirror = Mirror::start(Module::define(servers, Application::Ledger, engine)?)?;
    // `losetup` runs when the image is extended, and `resize2fs` when the metadata has moved.
    let cuts = [
        ("losetup-before", true),
        ("losetup-before", false),
        ("losetup-after", true),
        ("losetup-after", false),
        ("resize2fs-before", true),
        ("resize2fs-after", true),
    ];
    for ((step, on_primary), mib) in cuts.into_iter().zip((88..).step_by(24)) {
        let Roles { primary, secondary } = mirror.await_recovery()?;
        let victim = if on_primary { primary } else { secondary };
        victim.run(&format!("touch /run/hold-{step}"))?;
        // The last growth may still be reported.
        eventually("the size is applied", || apply_size(&mirror.module, mib))?;
        eventually("the step is reached", || victim.run("test -e /run/held"))?;
        victim.power_off()?;
        victim.power_on()?;
        await_size(&mirror, mib)
            .with_context(|| format!("after a power cut of {} at {step}", victim.place))?;
    }
    let primary = mirror.await_recovery()?.primary;
    for words in ["verify --wait", "stop --wait"] {
        mirror.module.command(primary, words)?;
    }
    primary.run(&format!("e2fsck -fn {}", mirror.module.volume()))?;
    servers.on_both(|guest| guest.run(&format!("rm {TOOLS}")))?;
    mirror.module.remove()
}

fn apply_size(module: &Module, mib: u64) -> Result<()> {
    module.set("size", &format!("'{mib}MiB'"))?;
    module.command(&module.servers.guests[0], "apply").map(drop)
}

/// Waits until the file system has the size, except for an end that ext4 cannot use, and looks up all writes.
fn await_size(mirror: &Mirror, mib: u64) -> Result<()> {
    let has_size = |guest: &Guest| -> Result<()> {
        let blocks = guest.run(&format!(
            "dumpe2fs -h $(findmnt -nvo SOURCE --mountpoint {DATA}) | sed -n 's/^Block count: *//p'"
        ))?;
        ensure!(blocks.trim().parse::<u64>()? / 256 + 12 > mib, "it has {blocks} blocks");
        Ok(())
    };
    let [one, two] = &mirror.module.servers.guests;
    eventually("the file system has grown", || has_size(one).or_else(|_| has_size(two)))?;
    mirror.await_recovery().map(drop)
}
