//! The saved state of a module on this node, such as whether it should run and how often it was restarted. It is a local
//! file and not part of the Raft log, because it is needed at boot, even without a quorum.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use farm_core::Fact;
use farm_core::life::{Duty, Loops};
use farm_core::time::UnixTime;
use farm_host::file;
use serde::{Deserialize, Serialize};

/// The kernel's ID of the current boot (Documentation/admin-guide/sysctl/kernel.rst, random/boot_id).
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The contents of `memory.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// An operator wants it to run here.
    pub wanted: bool,
    /// An operator has started or stopped it here. Older daemons did not record this, so their files say nothing about it.
    #[serde(default = "noted")]
    pub asked: bool,
    /// It had come up, and was not being stopped.
    pub up: bool,
    /// Processes may be running, because the module was not completely stopped.
    pub busy: bool,
    /// It was up, and its control group had a process.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub populated: bool,
    /// The module was in WAIT, with no process running.
    pub waits: bool,
    /// The volume of a mirror is mounted without its application.
    pub mounted_only: bool,
    /// The application of a mirror has failed here, and has not worked on either server since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub marked_failed: bool,
    /// The place of a mirror or standby module whose scripts may have started processes: PRIM, ALONE or SECOND.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duty: Option<String>,
    /// The token of the lock under which a standby module has run `start_prim`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<u64>,
    /// The revision that the application was started from.
    pub revision: u64,
    /// A later revision has changed what takes effect at the next start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub outdated: bool,
    /// Index of the log entry that created the module. It distinguishes modules that reuse a name.
    pub born: u64,
    /// The cause, if the module was stopped because of a failure.
    pub failed: Option<String>,
    /// The code and the values of `failed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub coded_failed: Option<farm_proto::v1::Fact>,
    /// The disabled checks, each with its expiry as Unix time in ms.
    pub off: BTreeMap<String, Option<u64>>,
    /// The boot ID when the state was saved.
    pub boot: String,
    /// Time of the first automatic action that counts towards the restart limit, as Unix time in ms.
    pub loops_since: Option<u64>,
    /// The number of automatic actions since then.
    pub loops: u32,
}

impl Memory {
    /// Reads the file. Returns the default if it is missing or unreadable, so that a module in an unknown state is not
    /// resumed.
    fn load(path: &Path) -> Self {
        let read = std::fs::read(path)
            .map_err(|error| (error.kind() != std::io::ErrorKind::NotFound).then_some(error));
        match read {
            Ok(bytes) => serde_json::from_slice(&bytes).unwrap_or_else(|error| {
                tracing::error!(%error, path = %path.display(), "the saved state of a module is damaged");
                Self::default()
            }),
            Err(None) => Self::default(),
            Err(Some(error)) => {
                tracing::error!(%error, path = %path.display(), "the saved state of a module cannot be read");
                Self::default()
            }
        }
    }

    /// Replaces the file atomically, so that a power failure leaves either the old or the new state.
    fn save(&self, path: &Path) -> std::io::Result<()> {
        file::replace(path, &serde_json::to_vec(self)?)
    }

    /// The cause, if the module was stopped because of a failure.
    pub fn failure(&self) -> Option<Fact> {
        self.failed.as_ref().map(|text| farm_wire::fact_from_wire(text, self.coded_failed.as_ref()))
    }

    /// The duty of a mirror, or the role in a standby module.
    pub fn duty(&self) -> Option<Duty> {
        [Duty::Prim, Duty::Alone, Duty::Second]
            .into_iter()
            .find(|duty| self.duty.as_deref() == Some(duty.place().name()))
    }

    /// Whether the machine has been rebooted since.
    pub fn rebooted(&self) -> bool {
        self.boot != this_boot()
    }

    /// The counter of automatic actions.
    pub fn loops(&self) -> Loops {
        Loops::resumed(self.loops_since.map(UnixTime), self.loops)
    }

    /// Returns this state with the current boot ID and the given counter.
    pub fn now(self, loops: &Loops) -> Self {
        let (since, count) = loops.noted();
        Self { boot: this_boot(), loops_since: since.map(|t| t.0), loops: count, ..self }
    }
}

/// Where the state of one module is saved. The next daemon learns from it which processes run, so a full disk must not make it stale.
pub struct MemoryFiles {
    /// `memory.json`.
    pub durable: PathBuf,
    /// Exists while `durable` is behind. It is beside the socket, so it needs no disk and lasts as long as processes do.
    pub spare: PathBuf,
}

impl MemoryFiles {
    /// Whether the latest state has not reached the disk.
    pub fn is_behind(&self) -> bool {
        self.spare.exists()
    }

    /// The latest state.
    pub fn load(&self) -> Memory {
        Memory::load(if self.is_behind() { &self.spare } else { &self.durable })
    }

    /// After an error, the caller has to try again, because a reboot would lose the state.
    pub fn save(&self, memory: &Memory) -> std::io::Result<()> {
        match memory.save(&self.durable) {
            Ok(()) if self.is_behind() => std::fs::remove_file(&self.spare),
            Ok(()) => Ok(()),
            Err(error) => memory.save(&self.spare).and(Err(error)),
        }
    }

    /// Removes both files. One that stays is ignored by a later module of the same name.
    pub fn forget(&self) {
        let _ = std::fs::remove_file(&self.durable);
        let _ = std::fs::remove_file(&self.spare);
    }
}

const fn noted() -> bool {
    true
}

fn this_boot() -> String {
    // Without a boot ID every daemon restart counts as a reboot, so no application is wrongly assumed to be running.
    std::fs::read_to_string(BOOT_ID)
        .map_or_else(|_| format!("pid {}", std::process::id()), |id| id.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_state_is_loaded_and_a_damaged_file_gives_the_default() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("memory.json");
        assert_eq!(Memory::load(&path), Memory::default());
        let mut loops = Loops::default();
        loops.count(farm_core::life::Limit::default(), UnixTime(7));
        let off = [("tcp.web".to_owned(), Some(9))].into();
        let memory = Memory { wanted: true, up: true, off, ..Memory::default() }.now(&loops);
        memory.save(&path).unwrap();
        assert_eq!(Memory::load(&path), memory);
        assert_eq!((Memory::load(&path).loops(), memory.rebooted()), (loops, false));
        std::fs::write(&path, b"{\"wanted\": false, \"boot\": \"x\"}").unwrap();
        assert!(Memory::load(&path).asked, "an earlier daemon did not note whether somebody had asked");
        std::fs::write(&path, b"{\"wanted\": tru").unwrap();
        assert_eq!(Memory::load(&path), Memory::default());
    }
}
