//! The machine itself: kernel, clock, scheduling, disk.

use std::time::Duration;

use farm_core::{Fact, fact};

use crate::{Facts, Finding, Level, Looked};

type Check = fn(&Facts) -> Vec<Finding>;

/// What a filter needs; a witness has none.
pub(super) const OF_THE_FILTER: [Check; 4] = [
    |facts| vec![kernel(facts)],
    |facts| vec![filter(facts)],
    |facts| vec![capabilities(facts)],
    |facts| vec![clock(facts)],
];

/// All other checks of the machine.
pub(super) const CHECKS: [Check; 7] = [
    |facts| vec![clock_source(facts)],
    |facts| vec![slew(facts)],
    |facts| vec![realtime_share(facts)],
    |facts| vec![stall(facts)],
    |facts| vec![memory(facts)],
    |facts| vec![disk(facts)],
    |facts| vec![sync(facts)],
];

/// A clock that is off by more than this many millionths is half way to what leases allow (10 %).
const PPM: f64 = 50_000.0;
/// Less of a core than this is not enough for leases and a failover on a busy machine.
const SHARE: u64 = 50;
/// What log, journal and modules need to go on.
const FREE: u64 = 1 << 30;
/// The lease of the fastest profile: what is not asked for yet is measured against it.
const FASTEST: Duration = Duration::from_millis(100);
/// Three renewals of a lease may be lost: what takes longer than a quarter of it costs some.
const SHARE_OF_LEASE: u32 = 4;

fn looked<T>(
    check: &'static str,
    resource: &str,
    found: &Looked<T>,
    remedy: impl Into<Fact>,
    judge: impl FnOnce(&T) -> Finding,
) -> Finding {
    match found {
        Ok(found) => judge(found),
        Err(why) => Finding::unknown(check, resource, why, remedy),
    }
}

/// Its number says nothing about what it can do: distributions add features of newer kernels to old ones. [`filter`] tells.
fn kernel(facts: &Facts) -> Finding {
    looked("kernel", "kernel", &facts.kernel, "uname -r", |release| {
        Finding::ok("kernel", "kernel", fact!("doctor_kernel", "Linux {release}", release))
    })
}

fn filter(facts: &Facts) -> Finding {
    looked("filter", "kernel", &facts.filter, "uptime", |found| match found {
        Ok(true) => Finding::ok(
            "filter",
            "kernel",
            fact!("doctor_filter_compiled", "the kernel accepts the filter, and compiles it"),
        ),
        Ok(false) => Finding::new(
            "filter",
            Level::Warning,
            "kernel",
            fact!(
                "doctor_filter_interpreted",
                "the kernel accepts the filter, but interprets it: every packet takes several times as long"
            ),
            "sysctl -w net.core.bpf_jit_enable=1",
        ),
        Err(why) => {
            let remedy = fact!(
                "doctor_newer_kernel",
                "run farmd doctor as root; if you did, boot a newer kernel (see Supported systems in docs/operate/install.md)"
            );
            Finding::new("filter", Level::Fault, "kernel", why.clone(), remedy)
        }
    })
}

fn capabilities(facts: &Facts) -> Finding {
    let unit = fact!(
        "doctor_restore_unit",
        "systemctl cat farmd: remove the lines CapabilityBoundingSet, User and NoNewPrivileges that were added"
    );
    looked("capabilities", "process", &facts.missing, unit.clone(), |missing| {
        if missing.is_empty() {
            return Finding::ok(
                "capabilities",
                "process",
                fact!("doctor_has_capabilities", "it has all capabilities that it needs"),
            );
        }
        let fact = fact!("doctor_lacks_capabilities", "it lacks {missing}", missing = missing.join(", "));
        Finding::new("capabilities", Level::Fault, "process", fact, unit)
    })
}

fn clock(facts: &Facts) -> Finding {
    looked("time_namespace", "clock", &facts.clock, "uptime", |found| match found {
        Ok(()) => Finding::ok(
            "time_namespace",
            "clock",
            fact!("doctor_same_clock", "the filter and the daemon read the same clock"),
        ),
        Err(why) => {
            let remedy = fact!(
                "doctor_leave_time_namespace",
                "start farmd outside of any container with a time namespace: systemctl start farmd"
            );
            Finding::new("time_namespace", Level::Fault, "clock", why.clone(), remedy)
        }
    })
}

fn clock_source(facts: &Facts) -> Finding {
    let show = "cat /sys/devices/system/clocksource/clocksource0/available_clocksource";
    looked("clock_source", "clock", &facts.clock_source, show, |source| match source.as_str() {
        "tsc" | "arch_sys_counter" => Finding::ok(
            "clock_source",
            "clock",
            fact!("doctor_clock_source", "clock source {source}", source),
        ),
        "kvm-clock" | "hyperv" | "xen" => {
            let fact = fact!(
                "doctor_clock_hides_pause",
                "clock source {source} may hide a pause of the virtual machine: after it, the node may use a lease that has expired",
                source
            );
            let remedy = fact!(
                "doctor_use_short_leases",
                "use short leases (farmctl cluster profile fast or standard), or give the guest a stable TSC and boot it with clocksource=tsc"
            );
            Finding::new("clock_source", Level::Warning, "clock", fact, remedy)
        }
        _ => {
            let fact = fact!(
                "doctor_clock_slow",
                "clock source {source} is slow to read, or the kernel uses it because a better one is unstable",
                source
            );
            let remedy = fact!(
                "doctor_see_dmesg",
                "dmesg shows why (\"clocksource: Marking ... unstable\"); the cause may be the firmware or the hypervisor"
            );
            Finding::new("clock_source", Level::Warning, "clock", fact, remedy)
        }
    })
}

fn slew(facts: &Facts) -> Finding {
    looked("clock_slew", "clock", &facts.slew, "adjtimex --print", |slew| {
        let faster = fact!(
            "doctor_slew",
            "the clock is being corrected by {ppm} ppm",
            ppm = format!("{:.0}", slew.ppm)
        );
        if slew.ppm.abs() > PPM {
            let remedy = fact!(
                "doctor_limit_slew",
                "chronyc tracking: set maxslewrate 1000 in chrony.conf, and let the clock step only at boot"
            );
            let fact = fact!(
                "doctor_slew_high",
                "{faster}: leases tolerate a difference of 100,000 ppm between two nodes",
                faster
            );
            return Finding::new("clock_slew", Level::Warning, "clock", fact, remedy);
        }
        if !slew.synchronised {
            let fact = fact!(
                "doctor_not_synchronized",
                "{faster}, and is not synchronized: events of different nodes may be shown in the wrong order",
                faster
            );
            let remedy =
                fact!("doctor_enable_time_sync", "systemctl enable --now chrony (or systemd-timesyncd)");
            return Finding::new("clock_slew", Level::Advice, "clock", fact, remedy);
        }
        Finding::ok("clock_slew", "clock", faster)
    })
}

fn realtime_share(facts: &Facts) -> Finding {
    let set = "sysctl -w kernel.sched_rt_runtime_us=950000";
    looked("realtime_share", "scheduler", &facts.realtime_share, set, |share| {
        let fact = fact!("doctor_realtime_share", "real-time threads may use {share} % of a core", share);
        if *share >= SHARE {
            return Finding::ok("realtime_share", "scheduler", fact);
        }
        let fact = fact!(
            "doctor_realtime_share_low",
            "{fact}: the kernel may suspend the lease thread on a busy machine",
            fact
        );
        Finding::new("realtime_share", Level::Warning, "scheduler", fact, set)
    })
}

fn ms(time: Duration) -> Fact {
    fact!("milliseconds", "{ms} ms", ms = format!("{:.1}", time.as_secs_f64() * 1e3))
}

/// A time that must be short for the leases there are, or for the fastest ones.
fn bounded(
    check: &'static str,
    resource: &str,
    took: Duration,
    fact: Fact,
    facts: &Facts,
    remedy: impl Into<Fact>,
) -> Finding {
    let lease = facts.lease.unwrap_or(FASTEST);
    if took * SHARE_OF_LEASE <= lease {
        return Finding::ok(check, resource, fact);
    }
    let (level, of) = match facts.lease {
        Some(_) => (Level::Warning, fact!("doctor_cluster_profile", "the cluster's profile")),
        None => (
            Level::Advice,
            fact!("doctor_fast_profile", "the profile fast (cluster init proposes a slower one)"),
        ),
    };
    let fact = fact!(
        "doctor_too_slow",
        "{fact}; {of} has leases of {lease}, and this must take less than a quarter of that",
        fact,
        of,
        lease = ms(lease)
    );
    Finding::new(check, level, resource, fact, remedy)
}

fn stall(facts: &Facts) -> Finding {
    let may = fact!("doctor_allow_realtime", "farmd needs CAP_SYS_NICE, or LimitRTPRIO=99 in its unit");
    looked("stalls", "scheduler", &facts.stall, may, |stall| {
        let fact = fact!("doctor_stall", "a real-time thread woke up to {late} late", late = ms(*stall));
        let remedy = fact!(
            "doctor_use_slower_profile",
            "farmctl cluster profile standard (or virtual); the usual cause is a hypervisor that overcommits its cores"
        );
        bounded("stalls", "scheduler", *stall, fact, facts, remedy)
    })
}

fn memory(facts: &Facts) -> Finding {
    let set =
        fact!("doctor_allow_memory_lock", "LimitMEMLOCK=infinity in the unit of farmd, or CAP_IPC_LOCK");
    looked("memory_lock", "memory", &facts.lockable, set.clone(), |limit| match limit {
        None => Finding::ok(
            "memory_lock",
            "memory",
            fact!("doctor_memory_locked", "the daemon can lock its memory"),
        ),
        Some(bytes) => {
            let fact = fact!(
                "doctor_memory_limited",
                "only {bytes} bytes of memory can be locked, so the lease thread may have to wait for the disk",
                bytes
            );
            Finding::new("memory_lock", Level::Warning, "memory", fact, set)
        }
    })
}

fn disk(facts: &Facts) -> Finding {
    let directory = facts.data_dir.display().to_string();
    let free = format!("df {directory}");
    looked("disk", &directory, &facts.disk, &free, |disk| {
        if let Some(kind) = disk.fleeting {
            let fact = fact!(
                "doctor_disk_volatile",
                "it is on {kind}, which loses data when the server restarts",
                kind
            );
            let remedy = fact!(
                "doctor_use_local_disk",
                "data_dir in farmd.toml must be on a local disk (ext4 or xfs)"
            );
            return Finding::new("disk", Level::Fault, &directory, fact, remedy);
        }
        let fact = fact!("doctor_disk_free", "{mib} MiB are free", mib = disk.free >> 20);
        if disk.free < FREE {
            let fact = fact!(
                "doctor_disk_low",
                "only {fact}: when the disk is full, the node stops voting and serving",
                fact
            );
            return Finding::new("disk", Level::Warning, &directory, fact, free.clone());
        }
        Finding::ok("disk", &directory, fact)
    })
}

fn sync(facts: &Facts) -> Finding {
    let directory = facts.data_dir.display().to_string();
    let remedy = fact!(
        "doctor_use_faster_disk",
        "move data_dir to a faster disk, or to one that no other program uses; iostat -x shows the load"
    );
    looked("durable_writes", &directory, &facts.sync, remedy.clone(), |sync| {
        let fact = fact!(
            "doctor_durable_write",
            "a durable write takes {median} (median), and up to {slowest}",
            median = ms(sync.median),
            slowest = ms(sync.slowest)
        );
        bounded("durable_writes", &directory, sync.slowest, fact, facts, remedy)
    })
}
