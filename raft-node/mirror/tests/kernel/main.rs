//! The contract of an engine, on a real kernel. The test gives the orders that the record would permit. After each fault it
//! looks up every acknowledged write on the primary.

mod cost;
mod guest;
mod lab;
mod short;

use std::sync::{Mutex, PoisonError};
use std::time::Instant;
use std::{env, mem};

use anyhow::{Context, Result, ensure};
use farm_module::EngineKind;

use crate::guest::{DATA, IMAGE};
use crate::lab::{Disk, Machine, Writer, eventually};

const SIZE: u64 = 128 << 20;

type Scenario = fn(&mut Mirror) -> Result<()>;

/// Each one begins and ends with synchronized volumes and a running writer.
const SCENARIOS: [(&str, Scenario); 11] = [
    ("a healthy primary is replaced", a_healthy_primary_is_replaced),
    ("the daemons crash", the_daemons_crash),
    ("the cable is cut", the_cable_is_cut),
    ("the servers swap", the_servers_swap),
    ("the peer is lost during an unmount", the_peer_is_lost_during_an_unmount),
    ("the primary loses power", the_primary_loses_power),
    ("both lose power", both_lose_power),
    ("the secondary's disk fails", the_disk_of_the_secondary_fails),
    ("the primary's disk fails", the_disk_of_the_primary_fails),
    ("a resynchronization is interrupted", a_resynchronization_is_interrupted),
    ("a block is damaged", a_block_is_damaged),
];

#[test]
#[ignore = "slow"]
fn drbd_keeps_the_engine_contract() -> Result<()> {
    contract(EngineKind::Drbd)
}

#[test]
#[ignore = "slow"]
fn md_keeps_the_engine_contract() -> Result<()> {
    contract(EngineKind::Md)
}

/// `FARM_SCENARIO=TEXT` selects the scenarios whose names contain the text.
fn contract(engine: EngineKind) -> Result<()> {
    let (began, selection) = (Instant::now(), env::var("FARM_SCENARIO").unwrap_or_default());
    in_lab(engine, SIZE, [Disk::Ext4(512); 2], |mirror| {
        the_data_moves_in(mirror)?;
        for (name, scenario) in SCENARIOS.into_iter().filter(|(name, _)| name.contains(&selection)) {
            println!("{:4} s: {name}", began.elapsed().as_secs());
            scenario(mirror).and_then(|()| mirror.check()).context(name)?;
        }
        two_histories_stay_apart(mirror)
    })
}

/// Runs `test` on two machines with these disks, for a volume of `size`. Inside a machine, it stands in for the daemon.
fn in_lab(
    engine: EngineKind,
    size: u64,
    disks: [Disk; 2],
    test: impl FnOnce(&mut Mirror) -> Result<()>,
) -> Result<()> {
    // All labs use the same two processors, and the engines drop a peer that does not respond for seconds.
    static PROCESSORS: Mutex<()> = Mutex::new(());
    if let Ok(number) = env::var("FARM_GUEST") {
        return guest::run(number.parse()?, engine, size);
    }
    let _alone = PROCESSORS.lock().unwrap_or_else(PoisonError::into_inner);
    let [primary, secondary] = lab::start(disks)?;
    let mut mirror = Mirror { engine, primary, secondary, writers: Vec::new() };
    test(&mut mirror).inspect_err(|error| {
        println!(
            "{error:#}\n\nprimary:\n{}\n\nsecondary:\n{}",
            mirror.primary.console(),
            mirror.secondary.console()
        );
    })
}

struct Mirror {
    engine: EngineKind,
    primary: Machine,
    secondary: Machine,
    writers: Vec<Writer>,
}

impl Mirror {
    fn writer(&self) -> &Writer {
        self.writers.last().expect("the first primary has started one")
    }

    fn serve(&mut self) -> Result<()> {
        self.primary.run("disconnect promote")?;
        self.primary
            .ask("sh ! grep auto-read-only /proc/mdstat")
            .context("such an array can be stopped in use")?;
        self.primary.run("mount connect")?;
        self.writers.push(Writer::start(&self.primary, format!("records-{}", self.writers.len()))?);
        self.writer().wait_for_progress()
    }

    fn take_over(&mut self) -> Result<()> {
        mem::swap(&mut self.primary, &mut self.secondary);
        self.serve()
    }

    fn expect_freeze(&self) -> Result<()> {
        self.primary.wait_for("frozen: true")?;
        self.writer().ensure_stuck()
    }

    /// Here the engines differ: DRBD cannot freeze, and continues with the other disk.
    fn expect_disk_failure(&self) -> Result<()> {
        match self.engine {
            EngineKind::Drbd => self.primary.wait_for("Syncing"),
            EngineKind::Md => self.expect_freeze(),
        }
    }

    fn continue_alone(&self) -> Result<()> {
        self.primary.run("resume connect")?;
        self.writer().wait_for_progress()
    }

    /// A primary may or may not freeze when it loses a peer that is not in sync.
    fn notice_loss(&self) -> Result<()> {
        eventually(|| self.primary.shows("Off").or_else(|_| self.primary.shows("Waiting")))?;
        self.continue_alone()
    }

    fn rejoin(&self) -> Result<()> {
        self.secondary.run("attach connect")?;
        self.primary.wait_for("InSync")?;
        self.secondary.wait_for("data: Complete")
    }

    /// Nothing is lost, and the volumes are equal in every byte.
    fn check(&self) -> Result<()> {
        self.writer().wait_for_progress()?;
        self.writers.iter().try_for_each(|writer| writer.look_up(&self.primary))?;
        self.primary.ask(&format!("sh fsfreeze --freeze {DATA}"))?;
        ensure!(self.primary.ask("checksum")? == self.secondary.ask("checksum")?, "the volumes differ");
        self.primary.ask(&format!("sh fsfreeze --unfreeze {DATA}")).map(drop)
    }

    /// md clears its marks only after 10 to 15 s in sync, so those of the first copy may still be there.
    fn await_clean_bitmaps(&self) -> Result<()> {
        if self.engine != EngineKind::Md {
            return Ok(());
        }
        // One bit for each of 32 chunks, after the ledger's block and the bitmap's header.
        let read = format!(
            "sh dd if={IMAGE} iflag=direct bs=4096 skip={} count=1 status=none | od -An -tu4 -j256 -N4",
            SIZE / 4096 + 1
        );
        [&self.primary, &self.secondary].into_iter().try_for_each(|machine| {
            eventually(|| {
                let marked = machine.ask(&read)?.trim().parse::<u32>()?.count_ones();
                ensure!(marked <= 4, "{marked} chunks are marked");
                Ok(())
            })
        })
    }

    fn received_by_secondary(&self) -> Result<u64> {
        Ok(self.secondary.ask("sh cat /sys/class/net/vec0/statistics/rx_bytes")?.trim().parse()?)
    }
}

fn the_data_moves_in(mirror: &mut Mirror) -> Result<()> {
    mirror.primary.ask(&format!("sh mkdir {DATA}; dd if=/dev/urandom of={DATA}/ballast bs=1M count=64"))?;
    mirror.primary.run("attach force")?;
    mirror.serve()?;
    mirror.secondary.run("attach")?;
    ensure!(mirror.secondary.run("promote").is_err(), "an empty volume was promoted");
    mirror.rejoin()?;
    mirror.check()
}

fn a_healthy_primary_is_replaced(mirror: &mut Mirror) -> Result<()> {
    mirror.writer().wait_for_progress()?;
    mirror.take_over()?;
    mirror.secondary.wait_for("frozen: true")?;
    let old = &mirror.writers[mirror.writers.len() - 2];
    let before = old.acknowledged();
    mirror.secondary.run("abort")?;
    old.stop(&mirror.secondary)?;
    ensure!(old.acknowledged() == before, "the abort has acknowledged a write");
    mirror.rejoin()
}

fn the_daemons_crash(mirror: &mut Mirror) -> Result<()> {
    mirror.primary.crash_daemon()?;
    mirror.primary.shows("InSync")?;
    mirror.writer().wait_for_progress()?;
    // With md this ends the link, and with DRBD only the next step does.
    mirror.secondary.crash_daemon()?;
    mirror.secondary.run("detach")?;
    mirror.expect_freeze()?;
    mirror.primary.crash_daemon()?;
    mirror.expect_freeze()?;
    mirror.continue_alone()?;
    mirror.rejoin()
}

/// While a large write fills the buffers of the link, which a former daemon has made.
fn the_cable_is_cut(mirror: &mut Mirror) -> Result<()> {
    mirror.primary.crash_daemon()?;
    let bulk = format!("sh dd if=/dev/zero of={DATA}/ballast bs=8M count=1 conv=notrunc oflag=direct");
    mirror.primary.ask(&bulk)?;
    lab::cut(true)?;
    mirror.primary.ask(&format!("{bulk} >/dev/null 2>&1 &"))?;
    mirror.expect_freeze()?;
    mirror.continue_alone()?;
    lab::cut(false)?;
    mirror.rejoin()
}

fn the_servers_swap(mirror: &mut Mirror) -> Result<()> {
    mirror.writer().stop(&mirror.primary)?;
    mirror.primary.run("demote")?;
    mirror.take_over()?;
    mirror.rejoin()
}

fn the_peer_is_lost_during_an_unmount(mirror: &mut Mirror) -> Result<()> {
    mirror.writer().stop(&mirror.primary)?;
    lab::cut(true)?;
    mirror.primary.run("demote")?;
    mirror.primary.shows("frozen: true")?;
    mirror.primary.run("abort")?;
    mirror.take_over()?;
    lab::cut(false)?;
    mirror.rejoin()
}

fn the_primary_loses_power(mirror: &mut Mirror) -> Result<()> {
    mirror.writer().wait_for_progress()?;
    mirror.primary.power_cycle()?;
    mirror.take_over()?;
    mirror.rejoin()
}

/// The former secondary starts first. The former primary has a write that was never acknowledged.
fn both_lose_power(mirror: &mut Mirror) -> Result<()> {
    mirror.writer().wait_for_progress()?;
    mirror.secondary.power_cycle()?;
    mirror.expect_freeze()?;
    mirror.primary.power_cycle()?;
    mirror.secondary.run("attach")?;
    mirror.take_over()?;
    mirror.rejoin()
}

fn the_disk_of_the_secondary_fails(mirror: &mut Mirror) -> Result<()> {
    mirror.secondary.fail_disk()?;
    mirror.secondary.wait_for("data: Failed")?;
    mirror.expect_disk_failure()?;
    mirror.secondary.power_cycle()?;
    mirror.notice_loss()?;
    mirror.rejoin()
}

fn the_disk_of_the_primary_fails(mirror: &mut Mirror) -> Result<()> {
    mirror.primary.fail_disk()?;
    mirror.primary.wait_for("data: Failed")?;
    mirror.expect_disk_failure()?;
    mirror.primary.run("abort")?;
    mirror.primary.power_cycle()?;
    mirror.take_over()?;
    mirror.rejoin()
}

fn a_resynchronization_is_interrupted(mirror: &mut Mirror) -> Result<()> {
    mirror.await_clean_bitmaps()?;
    mirror.secondary.run("detach")?;
    mirror.expect_freeze()?;
    mirror.continue_alone()?;
    mirror.primary.ask(&format!("sh dd if=/dev/urandom of={DATA}/changed bs=1M count=16 conv=fsync"))?;
    let before = mirror.received_by_secondary()?;
    mirror.secondary.throttle()?;
    mirror.secondary.run("attach connect")?;
    eventually(|| {
        (mirror.received_by_secondary()? > before + (2 << 20)).then_some(()).context("nothing is copied")
    })?;
    mirror.secondary.power_cycle()?;
    mirror.secondary.run("attach")?;
    mirror.secondary.shows("data: Incomplete")?;
    ensure!(mirror.secondary.run("promote").is_err(), "half a copy was promoted");
    mirror.notice_loss()?;
    mirror.rejoin()?;
    let received = mirror.received_by_secondary()?;
    ensure!(received < SIZE / 2, "{received} bytes were copied, which includes unchanged data");
    Ok(())
}

fn a_block_is_damaged(mirror: &mut Mirror) -> Result<()> {
    let last = SIZE / 4096 - 1;
    mirror
        .secondary
        .ask(&format!("sh dd if=/dev/urandom of={IMAGE} bs=4096 seek={last} count=1 conv=notrunc,fsync"))?;
    mirror.primary.run("verify")?;
    mirror.primary.wait_for("verification: None")?;
    ensure!(!mirror.primary.ask("state")?.contains("out_of_sync: 0"), "the damage was not found");
    mirror.primary.run("disconnect")?;
    mirror.continue_alone()?;
    mirror.rejoin()
}

/// Both write alone, as only a forced primary can.
fn two_histories_stay_apart(mirror: &mut Mirror) -> Result<()> {
    mirror.secondary.run("disconnect promote mount")?;
    let other = Writer::start(&mirror.secondary, "other".into())?;
    other.wait_for_progress()?;
    other.stop(&mirror.secondary)?;
    mirror.expect_freeze()?;
    mirror.continue_alone()?;
    mirror.secondary.run("demote attach connect")?;
    let have_met = || {
        [&mirror.primary, &mirror.secondary]
            .iter()
            .any(|side| side.shows("Off").or(side.shows("Diverged")).is_ok())
    };
    eventually(|| have_met().then_some(()).context("neither server refuses its peer"))?;
    mirror.secondary.run("disconnect promote mount")?;
    other.look_up(&mirror.secondary)
}
