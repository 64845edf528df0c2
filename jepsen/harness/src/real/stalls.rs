//! Measures when the machine keeps an ordinary thread waiting. Only such a measurement shows that a failure is due to overload.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::Result;
use farm_lab::witness::BootTime;
use farm_tests::threads::set_on_drop;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

use super::history::Period;
use super::join;

pub const TICK: Duration = Duration::from_millis(10);
/// A fifth of a lease. Shorter waits do a farm no harm.
const NOTABLE: Duration = Duration::from_millis(100);
const THIS_THREAD: Pid = Pid::from_raw(0);

/// The result of `work`, and the stalls meanwhile.
pub fn during<T>(work: impl FnOnce() -> T) -> (T, Result<Vec<Period>>) {
    let stop = AtomicBool::new(false);
    scope(|scope| {
        let stalls = scope.spawn(|| watch(&stop));
        let ending = set_on_drop(&stop);
        let result = work();
        drop(ending);
        (result, join(stalls))
    })
}

/// The stalls until `stop` is set. Each processor has a thread, because a hypervisor may stop only one.
fn watch(stop: &AtomicBool) -> Result<Vec<Period>> {
    let allowed = sched_getaffinity(THIS_THREAD)?;
    let processors = (0..CpuSet::count()).filter(|processor| allowed.is_set(*processor) == Ok(true));
    scope(|scope| {
        let threads: Vec<_> =
            processors.map(|processor| scope.spawn(move || watch_one(processor, stop))).collect();
        Ok(threads.into_iter().map(join).collect::<Result<Vec<_>>>()?.concat())
    })
}

fn watch_one(processor: usize, stop: &AtomicBool) -> Result<Vec<Period>> {
    let mut only = CpuSet::new();
    only.set(processor)?;
    sched_setaffinity(THIS_THREAD, &only)?;
    let mut stalls = Stalls::new();
    while !stop.load(Ordering::Relaxed) {
        sleep(TICK);
        stalls.tick();
    }
    Ok(stalls.found)
}

/// The stalls of a thread that wakes at least every [`TICK`].
pub struct Stalls {
    awake: BootTime,
    pub found: Vec<Period>,
}

impl Stalls {
    pub fn new() -> Self {
        Self { awake: BootTime::now(), found: Vec::new() }
    }

    /// Notes that the thread runs.
    pub fn tick(&mut self) {
        let since = Period::since(self.awake);
        self.awake = since.until;
        self.found.extend((since.length() >= TICK + NOTABLE).then_some(since));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "the work failed")]
    fn a_panic_of_the_work_ends_the_measurement() {
        let ((), _stalls) = during(|| panic!("the work failed"));
    }
}
