//! A copy of the system of `scripts/debian.sh`, booted in the network namespace of a node.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use farm_host::cgroup::Cgroup;

use super::{LIMIT, Machine, eventually};
use crate::{Lab, Place, shell};

const ENTER: &str = r#"echo $$ >"$0/cgroup.procs"
    exec unshare --fork --kill-child --pid --mount --uts --ipc --cgroup sh -ec "$1""#;
/// Only the kernel's network settings are writable. systemd mounts credentials through a shared `/run`.
const BOOT: &str = r#"mount --bind . .; cd "$PWD"
    mount -t proc proc proc
    mount --bind proc/sys proc/sys; mount -o remount,bind,ro proc/sys
    mount --bind proc/sys/net proc/sys/net; mount -o remount,bind,rw proc/sys/net
    mount -t sysfs -o ro sysfs sys; mount -t cgroup2 cgroup2 sys/fs/cgroup; mount -t bpf bpf sys/fs/bpf
    mount -t tmpfs -o mode=755 run run; mount -t tmpfs -o mode=755 dev dev
    for device in null zero full random urandom tty; do touch dev/$device; mount --bind /dev/$device dev/$device; done
    mkdir dev/pts; mount -t devpts -o newinstance,ptmxmode=0666 devpts dev/pts
    ln -s /proc/self/fd pts/ptmx dev
    pivot_root . mnt; umount -l /mnt; mount --make-shared /run
    exec env -i container=farm PATH=/usr/sbin:/usr/bin /lib/systemd/systemd"#;

/// A server in namespaces. It is removed with its lab.
pub struct Container {
    /// Its root directory on the host.
    pub root: PathBuf,
    place: Place,
    group: Cgroup,
    supervisor: Child,
}

impl Container {
    /// Boots a copy of `debian`, after `prepare` has changed its files.
    ///
    /// # Errors
    /// It does not boot.
    pub fn boot(lab: &Lab, place: Place, debian: &Path, prepare: fn(&Path) -> Result<()>) -> Result<Self> {
        let (root, group) = (lab.directory(place)?.join("root"), Cgroup::open(&lab.spec().cgroup(place))?);
        shell::run(Command::new("cp").arg("-a").args([debian, &root]))?;
        std::fs::write(root.join("etc/hostname"), place.to_string())?;
        prepare(&root)?;
        let mut boot = lab.namespace(place).command("sh")?;
        boot.args(["-ec", ENTER]).arg(group.path()).arg(BOOT).current_dir(&root);
        let supervisor = boot.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let container = Self { root, place, group, supervisor };
        let has_booted = "systemctl is-system-running | grep -x -e running -e degraded";
        eventually(&format!("{place} boots"), || container.run(has_booted))?;
        Ok(container)
    }

    /// Waits until it has shut down.
    ///
    /// # Errors
    /// The shutdown hangs.
    pub fn await_end(&mut self) -> Result<()> {
        shell::await_value("the container shuts down", LIMIT, || Ok(self.supervisor.try_wait()?.map(drop)))
    }
}

impl Machine for Container {
    fn place(&self) -> Place {
        self.place
    }

    fn run(&self, script: &str) -> Result<String> {
        let processes = std::fs::read_to_string(self.group.path().join("init.scope/cgroup.procs"))?;
        let mut inside = Command::new("nsenter");
        inside.args(["--target", processes.lines().next().context("systemd does not run")?]);
        inside.args("--mount --uts --ipc --net --pid --cgroup --root --wd".split(' '));
        inside.args(["env", "-i", "HOME=/root", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "sh", "-ec", script]);
        shell::run(&mut inside).with_context(|| self.place)
    }
}
