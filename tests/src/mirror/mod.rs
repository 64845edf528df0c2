//! The mirror lab: two servers in QEMU, with Debian's kernel and the packaged systemd units, in the network of a
//! [`farm_lab::Lab`]. The witness, the router and the clients run natively.
//!
//! [`Servers`] boots the lab, a [`Mirror`] puts an [`Application`] under the load of a [`Judge`], and a [`Fault`] breaks and
//! repairs something. The program `farm-mirror-lab` runs sequences of them: see `scripts/test-mirrors.sh`.

mod application;
mod campaign;
pub mod client;
mod fault;
mod judge;
pub mod ledger;
mod module;
mod scenario;
mod servers;

use std::fs::{self, File};

pub use application::Application;
pub use campaign::Campaign;
use farm_lab::machine::{Guest, LIMIT};
pub use fault::Fault;
pub use judge::{Judge, Receipt};
pub use module::{Engine, Mirror, Module, Roles};
pub use scenario::Scenario;
pub use servers::Servers;

/// The name of a value on the command line.
fn name_of(value: &impl clap::ValueEnum) -> String {
    value.to_possible_value().expect("no value is skipped").get_name().into()
}

/// What the kernel shows of the application, the mounts and both engines, without counters.
#[must_use]
pub fn storage_state() -> String {
    // The files of an engine exist only while its module is loaded.
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let (drbd, md, devices) = (read("/proc/drbd"), read("/proc/mdstat"), read("/proc/partitions"));
    let drbd = drbd
        .split_whitespace()
        .filter(|word| ["cs:", "ro:", "ds:", "s-"].iter().any(|key| word.starts_with(key)));
    let md = md.lines().filter(|line| line.starts_with("md"));
    let devices =
        devices.split_whitespace().filter(|word| word.starts_with("loop") || word.starts_with("nbd"));
    let engines = drbd.chain(md).chain(devices).collect::<Vec<_>>().join(" ");
    let mounts = read("/proc/mounts").matches(" ext4 ").count();
    let running = File::open(ledger::LOCK).is_ok_and(|lock| lock.try_lock_shared().is_err());
    format!("application:{running} mounts:{mounts} {engines}")
}
