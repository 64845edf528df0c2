//! Short tests of what an engine needs from disks, from stored volumes and from the kernel.

use anyhow::{Context, Result, ensure};
use farm_module::EngineKind::{self, Drbd, Md};

use crate::guest::{DATA, IMAGE};
use crate::lab::Disk::{Ext4, Xfs};
use crate::lab::{self, FAIL_DISK, Machine, eventually};
use crate::{Mirror, in_lab};

/// The smallest volume.
pub const SIZE: u64 = 64 << 20;
const ARRAY: &str = "/sys/block/md_farm0/md";
const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released/aa51cc2/mirror");

#[test]
#[ignore = "slow"]
fn drbd_loses_no_commit_in_a_blackout() -> Result<()> {
    in_lab(Drbd, SIZE, [Xfs(512), Ext4(512)], |mirror| {
        start(mirror)?;
        blackout(mirror).context("a secondary with ext4")?;
        blackout(mirror).context("a former primary with XFS")?;
        // As after an upgrade: the kernel has a link that the last daemon has made without the attribute.
        mirror.secondary.ask(&format!("sh chattr -S {IMAGE}"))?;
        mirror.secondary.crash_daemon()?;
        mirror.primary.shows("InSync")?;
        blackout(mirror).context("a link of an earlier release")?;
        mirror.secondary.cut_power()?;
        mirror.primary.power_cycle()?;
        mirror.secondary.boot()?;
        mirror.primary.run("attach")?;
        mirror.serve()?;
        mirror.rejoin()?;
        mirror.check().context("the primary starts first")
    })
}

#[test]
#[ignore = "slow"]
fn drbd_continues_after_a_freeze_during_a_flush() -> Result<()> {
    in_lab(Drbd, SIZE, [Ext4(512); 2], |mirror| {
        start(mirror)?;
        mirror.primary.delay_flushes(700)?;
        mirror.writer().wait_for_records(2)?;
        mirror.secondary.run("detach")?;
        mirror.expect_freeze()?;
        mirror.primary.delay_flushes(0)?;
        mirror.continue_alone()?;
        mirror.rejoin()?;
        mirror.check()
    })
}

#[test]
#[ignore = "slow"]
fn drbd_works_on_large_sectors() -> Result<()> {
    in_lab(Drbd, SIZE, [Ext4(4096), Xfs(4096)], large_sectors)
}

#[test]
#[ignore = "slow"]
fn md_works_on_large_sectors() -> Result<()> {
    in_lab(Md, SIZE, [Xfs(4096), Ext4(512)], large_sectors)
}

#[test]
#[ignore = "slow"]
fn a_drbd_volume_of_aa51cc2_opens() -> Result<()> {
    released_volume(Drbd, "drbd")
}

#[test]
#[ignore = "slow"]
fn an_md_volume_of_aa51cc2_opens() -> Result<()> {
    released_volume(Md, "md")
}

#[test]
#[ignore = "slow"]
fn drbd_verifies_the_whole_volume() -> Result<()> {
    in_lab(Drbd, SIZE, [Ext4(512); 2], |mirror| {
        let speed = |rate| format!("sh drbdsetup disk-options 7700 --c-plan-ahead=0 --resync-rate={rate}");
        interrupted_verification(mirror, [speed("2M"), speed("100M")], |mirror| {
            // DRBD connects again by itself.
            lab::cut(true)?;
            mirror.expect_freeze()?;
            lab::cut(false)
        })
    })
}

#[test]
#[ignore = "slow"]
fn md_verifies_the_whole_volume() -> Result<()> {
    in_lab(Md, SIZE, [Ext4(512); 2], |mirror| {
        let speed = |rate| format!("sh echo {rate} | tee {ARRAY}/sync_speed_min {ARRAY}/sync_speed_max");
        interrupted_verification(mirror, [speed(2048), speed(102_400)], |mirror| {
            mirror.primary.ask(&format!("sh echo idle >{ARRAY}/sync_action")).map(drop)
        })
    })
}

/// A pipe in place of an attribute of the array holds the observation until the disk has failed.
#[test]
#[ignore = "slow"]
fn md_does_not_blame_the_peer_for_a_disk_that_fails_during_an_observation() -> Result<()> {
    in_lab(Md, SIZE, [Ext4(512); 2], |mirror| {
        start(mirror)?;
        mirror.primary.ask(&format!(
            "sh mkfifo /run/pause; mount --bind /run/pause {ARRAY}/mismatch_cnt; \
             (exec 3>/run/pause; {FAIL_DISK}; until grep -qx 1 {ARRAY}/degraded; do sleep 0.1; done) >/dev/null 2>&1 &"
        ))?;
        mirror.primary.shows("data: Failed")
    })
}

/// A pipe in place of `/proc/drbd` shows the moment after a read error: the block is marked, and the disk has yet to fail.
#[test]
#[ignore = "slow"]
fn drbd_does_not_blame_the_peer_for_a_disk_that_fails_during_an_observation() -> Result<()> {
    in_lab(Drbd, SIZE, [Ext4(512); 2], |mirror| {
        start(mirror)?;
        mirror.primary.ask(&format!(
            "sh sed s/oos:0/oos:4/ /proc/drbd >/run/marked; mkfifo /run/pause; mount --bind /run/pause /proc/drbd; \
             (exec 3>/run/pause; umount --lazy /proc/drbd; {FAIL_DISK}; \
             until grep -q Diskless /proc/drbd; do sleep 0.1; done; cat /run/marked >&3) >/dev/null 2>&1 &"
        ))?;
        mirror.primary.shows("data: Failed")
    })
}

#[test]
#[ignore = "slow"]
fn the_threads_of_md_do_not_wait_for_memory() -> Result<()> {
    in_lab(Md, SIZE, [Ext4(512); 2], |mirror| {
        start(mirror)?;
        ensure!(io_flushers(&mirror.primary, "farm-md")? >= 1, "the primary has no client");
        // The listener, two connections and four workers.
        ensure!(io_flushers(&mirror.secondary, "farm-nbd")? == 7, "the secondary has other threads");
        Ok(())
    })
}

/// No DRBD 9 module exists for this kernel. Its version and its `drbdsetup` are imitated, but `drbdmeta` is real.
#[test]
#[ignore = "slow"]
fn drbd_converts_its_metadata_for_another_module() -> Result<()> {
    const IMITATE: &str = "sh modprobe drbd; echo 'version: 9.2.14 (api:2/proto:86-123)' >/run/version; \
        echo '#!/bin/sh' >/run/drbdsetup; echo 'case $* in *dstate*) exit 10; esac' >>/run/drbdsetup; chmod +x /run/drbdsetup; \
        mount --bind /run/version /proc/drbd; mount --bind /run/drbdsetup /usr/sbin/drbdsetup";
    in_lab(Drbd, SIZE, [Ext4(512); 2], |mirror| {
        start(mirror)?;
        mirror.secondary.run("detach")?;
        mirror.expect_freeze()?;
        mirror.continue_alone()?;
        mirror.primary.power_cycle()?;
        mirror.primary.ask(IMITATE)?;
        mirror.primary.run("attach")?;
        // As the module would read it.
        let state = mirror
            .primary
            .ask(&format!("sh drbdmeta 7700 v09 $(losetup -nO NAME -j {IMAGE}) internal dstate"))?;
        ensure!(state.starts_with("Consistent") || state.starts_with("UpToDate"), "the volume is {state}");
        // Back with DRBD 8.4, the volume still knows what its peer lacks.
        mirror.primary.power_cycle()?;
        mirror.primary.run("attach")?;
        mirror.serve()?;
        mirror.rejoin()?;
        mirror.check()
    })
}

pub fn start(mirror: &mut Mirror) -> Result<()> {
    mirror.primary.run("attach force")?;
    mirror.serve()?;
    mirror.rejoin()
}

/// Both lose power just after a commit, while the secondary's disk needs a second for a flush. The secondary starts first.
fn blackout(mirror: &mut Mirror) -> Result<()> {
    mirror.secondary.delay_flushes(1000)?;
    mirror.writer().wait_for_records(3)?;
    mirror.secondary.cut_power()?;
    mirror.primary.power_cycle()?;
    mirror.secondary.boot()?;
    mirror.secondary.run("attach")?;
    mirror.take_over()?;
    mirror.rejoin()?;
    mirror.check()
}

/// Each server is once the primary, and writes a single sector.
fn large_sectors(mirror: &mut Mirror) -> Result<()> {
    start(mirror)?;
    (0..2).try_for_each(|_| {
        mirror.primary.ask(&format!("sh dd if=/dev/urandom of={DATA}/sector bs=4096 count=1 conv=fsync"))?;
        mirror.primary.ask(&format!(
            "sh dd if=/dev/urandom of={DATA}/sector seek=1 count=1 conv=notrunc oflag=direct"
        ))?;
        mirror.check()?;
        blackout(mirror)
    })
}

/// The volume is from a primary that has lost power. It is restored on large sectors, with the loop device of that release.
fn released_volume(engine: EngineKind, name: &str) -> Result<()> {
    let attach = format!("losetup --find --show --sector-size=512 --direct-io=on {IMAGE}");
    in_lab(engine, SIZE, [Ext4(4096), Ext4(512)], |mirror| {
        mirror.primary.ask(&format!("sh tar -C /srv -xf {RELEASED}/{name}.tar.xz; sync"))?;
        let device = mirror.primary.ask(&format!("sh {attach}"))?;
        if engine == Drbd {
            // That release has left it running as a secondary.
            let device = device.trim();
            mirror.primary.ask(&format!(
                "sh modprobe drbd; drbdmeta 7700 v08 {device} internal apply-al; drbdsetup new-resource farm-shop; \
                 drbdsetup new-minor farm-shop 7700 0; drbdsetup attach 7700 {device} {device} internal --size=64M"
            ))?;
        }
        mirror.primary.run("attach")?;
        mirror.serve()?;
        mirror.rejoin()?;
        crate::the_servers_swap(mirror)?;
        let found = mirror
            .primary
            .ask(&format!("sh cd {DATA}; cat moved-in written/later; seq 10000 | cmp - numbers"))?;
        ensure!(found == "before the mirror\non the mirror\n", "the files contain {found:?}");
        mirror.check()
    })
}

/// A block near the start is damaged after an interrupted verification has passed it.
fn interrupted_verification(
    mirror: &mut Mirror,
    [slow, fast]: [String; 2],
    interrupt: impl FnOnce(&Mirror) -> Result<()>,
) -> Result<()> {
    start(mirror)?;
    mirror.primary.ask(&slow)?;
    mirror.primary.run("verify")?;
    eventually(|| {
        let state = mirror.primary.ask("state")?;
        let left =
            state.split_once("left: ").and_then(|(_, rest)| rest.split(',').next()?.parse::<u64>().ok());
        ensure!(left.is_some_and(|left| (1..SIZE * 7 / 8).contains(&left)), "{state}");
        Ok(())
    })?;
    interrupt(mirror)?;
    mirror.primary.wait_for("InSync")?;
    ensure!(
        !verification_result(&mirror.primary)?.contains("verified_equal: true"),
        "a part counts as the whole"
    );

    // An unused part of the inode table.
    mirror
        .secondary
        .ask(&format!("sh dd if=/dev/urandom of={IMAGE} bs=4096 seek=500 count=1 conv=notrunc,fsync"))?;
    mirror.primary.ask(&fast)?;
    mirror.primary.run("verify")?;
    let state = verification_result(&mirror.primary)?;
    ensure!(!state.contains("out_of_sync: 0"), "the damage was not found");
    ensure!(state.contains("verified_equal: false"), "{state}");
    mirror.primary.run("disconnect")?;
    mirror.continue_alone()?;
    mirror.rejoin()?;

    mirror.primary.run("verify")?;
    ensure!(
        verification_result(&mirror.primary)?.contains("verified_equal: true"),
        "the repair has no proof"
    );
    mirror.check()
}

/// The first state in which no verification runs.
fn verification_result(primary: &Machine) -> Result<String> {
    eventually(|| {
        let state = primary.ask("state")?;
        ensure!(state.contains("verification: None"), "{state}");
        Ok(state)
    })
}

/// Counts the threads with this name. It fails if one of them lacks the flags of `PR_SET_IO_FLUSHER`, or another one has them.
fn io_flushers(machine: &Machine, name: &str) -> Result<usize> {
    /// `PF_MEMALLOC_NOIO` and `PF_LOCAL_THROTTLE`.
    const FLAGS: u32 = 0x18_0000;
    let threads = machine.ask("sh cat /proc/$PPID/task/*/stat")?;
    threads.lines().try_fold(0, |count, thread| {
        let flags: u32 =
            thread.rsplit(')').next().and_then(|rest| rest.split(' ').nth(7)).context("no flags")?.parse()?;
        let is_named = thread.contains(&format!("({name})"));
        ensure!((flags & FLAGS == FLAGS) == is_named, "a thread has the wrong flags: {thread}");
        Ok(count + usize::from(is_named))
    })
}
