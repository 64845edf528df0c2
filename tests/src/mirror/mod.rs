//! The mirror lab: two servers in QEMU, with Debian's kernel and the packaged systemd units, in the network of a
//! [`farm_lab::Lab`]. The witness, the router and the clients run natively.
//!
//! [`Servers`] boots the lab, a [`Mirror`] puts an [`Application`] under the load of a [`Judge`], and a [`Fault`] breaks and
//! repairs something. The program `farm-mirror-lab` runs sequences of them: see `scripts/test-mirrors.sh`.

pub mod agent;
mod application;
pub mod client;
mod disk;
mod fault;
mod guest;
mod judge;
pub mod ledger;
mod module;
mod scenario;
mod servers;

use std::time::Duration;

pub use application::Application;
pub use disk::Disk;
pub use fault::Fault;
pub use guest::{Guest, PendingKill, run_in_guest};
pub use judge::{Judge, Receipt};
pub use module::{Engine, Mirror, Module, Roles};
pub use scenario::Scenario;
pub use servers::Servers;

/// The timeout of every wait. It only ends a test that hangs: emulation on a busy machine is fifty times slower than a server.
const LIMIT: Duration = Duration::from_secs(180);

/// The name of a value on the command line.
fn name_of(value: &impl clap::ValueEnum) -> String {
    value.to_possible_value().expect("no value is skipped").get_name().into()
}
