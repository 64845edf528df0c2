//! Debian systems with systemd that take the place of nodes in a lab. A [`Guest`] has its own kernel and disk. A [`Container`]
//! shares them with the host and is not emulated, so it is fast enough for `farmctl setup`, which measures the machine.

pub mod agent;
mod container;
mod disk;
mod guest;

use std::time::Duration;

use anyhow::{Context, Result};
pub use container::Container;
pub use disk::Disk;
pub use guest::{Guest, PendingKill, run_in_guest};

use crate::Place;
use crate::shell::await_value;

/// The timeout of every wait. It only ends a test that hangs: emulation on a busy machine is fifty times slower than a server.
pub const LIMIT: Duration = Duration::from_secs(180);
/// Every look at a guest takes time from its daemon.
const POLL: Duration = Duration::from_secs(1);

/// A system on which a test runs commands.
pub trait Machine {
    /// Its name, and its place in the network.
    fn place(&self) -> Place;

    /// Runs a script with `sh -e` as root, and returns its output.
    ///
    /// # Errors
    /// The script failed, or the machine does not respond.
    fn run(&self, script: &str) -> Result<String>;

    /// Runs a command that must fail, and returns its output and its errors.
    ///
    /// # Errors
    /// The command succeeded, or the machine does not respond.
    fn refusal(&self, command: &str) -> Result<String> {
        self.run(&format!("if {command} 2>&1; then exit 1; fi"))
    }

    /// Writes `farmd.toml`.
    ///
    /// # Errors
    /// As [`Machine::run`].
    fn configure(&self) -> Result<()> {
        let (name, ip) = (self.place(), self.place().address());
        let config = format!(
            "name = '{name}'\n[[address]]\nnetwork = 'lan'\nip = '{ip}'\n[interfaces]\nservice = ['eth0']"
        );
        self.run(&format!("mkdir -p /etc/farm; echo \"{config}\" >/etc/farm/farmd.toml")).map(drop)
    }
}

/// Waits until `look` succeeds.
///
/// # Errors
/// It still fails after [`LIMIT`]. The error includes its last failure.
pub fn eventually<T>(what: &str, mut look: impl FnMut() -> Result<T>) -> Result<T> {
    let mut last = String::new();
    let found = await_value(what, LIMIT, || {
        if !last.is_empty() {
            std::thread::sleep(POLL);
        }
        Ok(look().inspect_err(|error| last = format!("{error:#}")).ok())
    });
    found.context(last)
}
