//! Measures scheduling stalls and durable writes, and reads the clock source. `cluster init` proposes a timing profile
//! from the results, with its reasons.

use std::path::Path;
use std::time::Duration;

use farm_core::lease::Timing;
use farm_core::model::Profile;
use farm_doctor::measure::{durable_writes, longest_stall};
use farm_host::file;

/// How long stalls are measured.
const STALL_WATCH: Duration = Duration::from_secs(2);
/// The number of durable writes that are measured.
const WRITES: usize = 50;
/// A stall or write beyond this share of a profile's lease would cost renewals: three may be lost, so a quarter.
const SHARE_OF_LEASE: u32 = 4;
/// The profile `instant` needs a wider margin, because a short measurement misses the rare stalls that it does not tolerate.
const SHARE_OF_INSTANT_LEASE: u32 = 9;
/// The other profiles that have requirements for the machine, the strictest first.
const DEMANDING: [Profile; 2] = [Profile::Fast, Profile::Standard];

/// What was measured.
#[derive(Clone, Debug)]
pub struct Measured {
    /// Longest time by which a sleeping thread woke late.
    pub stall: Duration,
    /// Slowest of some durable writes.
    pub sync: Duration,
    /// The kernel's clock source.
    pub clock: String,
    /// Whether the processor reports no hypervisor.
    pub is_physical: bool,
}

/// Measures for a few seconds; `dir` is where the log will live. Blocks.
///
/// # Errors
/// When `dir` cannot be written.
pub fn measure(dir: &Path) -> std::io::Result<Measured> {
    let stall = std::thread::spawn(|| longest_stall(STALL_WATCH));
    file::create_directories(dir, file::TRAVERSABLE_DIRECTORY)?;
    let sync = durable_writes(dir, WRITES)?.slowest;
    let clock = std::fs::read_to_string("/sys/devices/system/clocksource/clocksource0/current_clocksource");
    Ok(Measured {
        // If the thread panicked, assume the worst.
        stall: stall.join().unwrap_or(Duration::MAX),
        sync,
        clock: clock.map_or_else(|_| "unknown".into(), |c| c.trim().into()),
        is_physical: std::fs::read_to_string("/proc/cpuinfo").is_ok_and(|info| !info.contains(" hypervisor")),
    })
}

impl Measured {
    /// The fastest profile that this machine can keep, and why.
    #[must_use]
    pub fn propose(&self) -> (Profile, Vec<String>) {
        let mut reasons = vec![
            format!("longest scheduling stall {:.1} ms", ms(self.stall)),
            format!("slowest durable write {:.1} ms", ms(self.sync)),
            format!("clock source {}", self.clock),
        ];
        // A paused guest whose clock hides the pause would resume with a lease that looks valid; short leases bound that.
        if self.clock.contains("kvm-clock") || self.clock.contains("hyperv") {
            reasons
                .push("this clock may hide a pause of the virtual machine, so leases should be short".into());
        }
        let worst = self.stall.max(self.sync);
        let lease = |profile: Profile| Duration::from_nanos(Timing::of(profile).lease.0);
        if self.is_physical && worst <= lease(Profile::Instant) / SHARE_OF_INSTANT_LEASE {
            reasons.push(
                "a physical server; unless all servers are dedicated and on one switch, use the profile fast"
                    .into(),
            );
            return (Profile::Instant, reasons);
        }
        let fits = DEMANDING.into_iter().find(|profile| worst * SHARE_OF_LEASE <= lease(*profile));
        (fits.unwrap_or(Profile::Virtual), reasons)
    }
}

fn ms(d: Duration) -> f64 {
    d.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proposed(stall_ms: u64, sync_ms: u64) -> Profile {
        proposed_on(true, stall_ms, sync_ms)
    }

    fn proposed_on(is_physical: bool, stall_ms: u64, sync_ms: u64) -> Profile {
        let measured = Measured {
            stall: Duration::from_millis(stall_ms),
            sync: Duration::from_millis(sync_ms),
            clock: "tsc".into(),
            is_physical,
        };
        measured.propose().0
    }

    #[test]
    fn only_a_quick_physical_server_gets_instant() {
        assert_eq!(proposed_on(true, 1, 2), Profile::Instant);
        assert_eq!(proposed_on(true, 3, 1), Profile::Fast);
        assert_eq!(proposed_on(false, 1, 1), Profile::Fast);
    }

    #[test]
    fn the_slower_of_stall_and_disk_decides() {
        assert_eq!(proposed(2, 3), Profile::Fast);
        assert_eq!(proposed(2, 60), Profile::Standard);
        assert_eq!(proposed(60, 2), Profile::Standard);
        assert_eq!(proposed(400, 2), Profile::Virtual);
    }
}
