//! What the synchronous writes of a DRBD mirror cost. It prints the table of ADR 33.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use farm_module::EngineKind;

use crate::guest::{DATA, IMAGE};
use crate::lab::Disk;
use crate::{Mirror, in_lab, short};

const RUNS: usize = 5;
/// The kernel's timers have steps of 10 ms.
const FLUSH_MILLISECONDS: [u32; 2] = [0, 10];
/// The name, the number of processes, and the arguments of their `dd`. All overwrite, as a database does with its log.
const LOADS: [(&str, u32, &str); 3] = [
    ("commits of 8 KiB, 1 writer", 1, "bs=8k count=48 oflag=dsync"),
    ("commits of 8 KiB, 8 writers", 8, "bs=8k count=12 oflag=dsync"),
    ("1 MiB with one flush", 1, "bs=1M count=1 conv=fdatasync"),
];

#[test]
#[ignore = "slow"]
fn the_cost_of_synchronous_writes() -> Result<()> {
    [512, 4096].into_iter().try_for_each(|sector_size| {
        in_lab(EngineKind::Drbd, short::SIZE, [Disk::Ext4(sector_size); 2], |mirror| {
            measure(mirror, sector_size)
        })
    })
}

fn measure(mirror: &mut Mirror, sector_size: u32) -> Result<()> {
    short::start(mirror)?;
    mirror.writer().stop(&mirror.primary)?;
    write(mirror, 8, "bs=1M count=1 conv=fsync")?;
    for delay in FLUSH_MILLISECONDS {
        [&mirror.primary, &mirror.secondary].iter().try_for_each(|machine| machine.delay_flushes(delay))?;
        for (name, writers, arguments) in LOADS {
            let time = |attribute, option, flushes| {
                mirror.secondary.ask(&format!("sh chattr {attribute} {IMAGE}; sync"))?;
                mirror
                    .secondary
                    .ask(&format!("sh drbdsetup disk-options /dev/drbd[0-9]* --disk-flushes={flushes}"))?;
                mirror
                    .primary
                    .ask(&format!("sh chattr {attribute} {IMAGE}; mount -o remount,{option} {DATA}; sync"))?;
                write(mirror, writers, arguments)
            };
            let ratios = (0..RUNS)
                .map(|_| Ok(time("-S", "barrier", "yes")?.div_duration_f64(time("+S", "nobarrier", "no")?)));
            let mut ratios = ratios.collect::<Result<Vec<_>>>()?;
            ratios.sort_by(f64::total_cmp);
            let [lowest, median, highest] = [0, RUNS / 2, RUNS - 1].map(|rank| ratios[rank]);
            println!("| {sector_size} | {delay} ms | {name} | {median:.2} ({lowest:.2} to {highest:.2}) |");
        }
    }
    ensure!(mirror.primary.shows("InSync").is_ok(), "the primary has written alone");
    Ok(())
}

fn write(mirror: &Mirror, writers: u32, arguments: &str) -> Result<Duration> {
    let began = Instant::now();
    mirror.primary.ask(&format!(
        "sh seq {writers} | xargs -P {writers} -I N dd if=/dev/zero of={DATA}/load-N conv=notrunc {arguments}"
    ))?;
    Ok(began.elapsed())
}
