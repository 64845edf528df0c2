//! apt upgrades Debian's own packages of an application, on both servers.

use std::fs::File;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use farm_lab::machine::{Machine, eventually};
use farm_lab::shell;

use crate::mirror::{Application, Engine, Guest, Mirror, Module, Roles, Servers};

const DEBS: &str = "/var/tmp/debs";
/// The time for apt, without its waits for the guest's only processor.
const APT_LIMIT: Duration = Duration::from_mins(9);
const APT_STALL_MAX: Duration = Duration::from_mins(20);
/// Each look takes processor time from apt.
const APT_POLL: Duration = Duration::from_secs(5);

/// An application as Debian installs it.
struct Packaged {
    /// Patterns for `scripts/repack.sh`.
    packages: &'static [&'static str],
    unit: &'static str,
    /// The name of its process.
    server: &'static str,
    /// One of its replicated directories.
    directory: &'static str,
}

const POSTGRESQL: Packaged = Packaged {
    packages: &["postgresql-common", "postgresql-[0-9][0-9]"],
    unit: "postgresql",
    server: "postgres",
    directory: "/var/lib/postgresql",
};
const MARIADB: Packaged = Packaged {
    packages: &["mariadb-server", "mariadb-server-core"],
    unit: "mariadb",
    server: "mariadbd",
    directory: "/var/lib/mysql",
};
const SAMBA: Packaged =
    Packaged { packages: &["samba"], unit: "smbd", server: "smbd", directory: "/var/lib/samba" };

pub(super) fn postgresql(servers: &Servers, engine: Engine) -> Result<()> {
    let mirror = Mirror::start(Module::define(servers, Application::Postgresql, engine)?)?;
    let Roles { primary, secondary } = mirror.await_recovery()?;
    POSTGRESQL.upgrade_both(&mirror.module, [primary, secondary])?;
    mirror.await_recovery()?;
    mirror.module.remove()
}

/// Both servers are in an upgrade that does not end, and the primary loses power.
pub(super) fn interrupt(servers: &Servers, engine: Engine) -> Result<()> {
    let mirror = Mirror::start(Module::define(servers, Application::Postgresql, engine)?)?;
    let Roles { primary, secondary } = mirror.await_recovery()?;
    servers
        .on_both(|guest| guest.run("systemd-run --collect --unit=endless farmd packages sleep infinity"))?;
    eventually("the secondary is writable", || secondary.run("touch /var/lib/postgresql/stray"))?;
    eventually("the primary is in an upgrade", || {
        primary.refusal("flock -ns /var/lib/farm/packages.lock true")
    })?;
    primary.run("systemctl stop 'postgresql@*'")?;
    eventually("the primary waits", || {
        let life = mirror.module.life(primary)?;
        ensure!(life.to_string().contains("upgrade of its packages"), "{life}");
        Ok(())
    })?;
    primary.power_off()?;
    mirror.await_service(&[secondary])?;
    secondary.run("test ! -e /var/lib/postgresql/stray; systemctl stop endless")?;
    primary.power_on()?;
    mirror.await_recovery()?;
    mirror.module.remove()
}

pub(super) fn mariadb(servers: &Servers, engine: Engine) -> Result<()> {
    let mirror = Mirror::start(Module::define(servers, Application::Mariadb, engine)?)?;
    let Roles { primary, secondary } = mirror.await_recovery()?;
    MARIADB.upgrade_both(&mirror.module, [secondary, primary])?;
    mirror.await_recovery()?;
    mirror.module.remove()
}

pub(super) fn samba(servers: &Servers, engine: Engine) -> Result<()> {
    let module = Module::define(servers, Application::Samba, engine)?;
    let Roles { primary, secondary } = module.start()?;
    SAMBA.upgrade_both(&module, [primary, secondary])?;
    module.remove()
}

impl Packaged {
    /// Upgrades the `guests` in this order, and then swaps.
    fn upgrade_both(&self, module: &Module, guests: [&Guest; 2]) -> Result<()> {
        let Self { server, directory, .. } = self;
        let Roles { primary, secondary } = module.await_redundancy()?;
        self.deliver(module.servers)?;
        // Farm would kill this process if it unmounted the volume.
        primary.run(&format!(
            "systemd-run --collect --unit=visitor --working-directory={directory} sleep infinity"
        ))?;
        for (guest, differ) in guests.into_iter().zip([true, false]) {
            if guest.place == primary.place {
                apt(guest, "true")?;
                eventually("the new program runs", || {
                    guest.run(&format!("exe=$(readlink /proc/$(pgrep -xo {server})/exe); test -e \"$exe\""))
                })?;
            } else {
                self.upgrade_secondary(guest)?;
            }
            module.await_redundancy()?;
            eventually("status compares the versions", || {
                let status = format!("{:?}", module.servers.farmctl(guest.place, "status"));
                ensure!(status.contains("mirror_versions_differ") == differ, "{status}");
                Ok(())
            })?;
        }
        primary.run("systemctl is-active visitor; systemctl stop visitor")?;
        module.command(primary, "swap --wait")?;
        secondary.run(&format!("pgrep -x {server}; test ! -e {directory}/stray")).map(drop)
    }

    fn upgrade_secondary(&self, guest: &Guest) -> Result<()> {
        let Self { unit, server, directory, .. } = self;
        let starts_nothing = format!(
            "systemctl start {unit} || true; if pgrep -x {server}; then exit 1; fi; systemctl stop {unit}"
        );
        apt(guest, &format!("set -e; {starts_nothing}; touch {directory}/stray"))?;
        eventually("the directory is sealed again", || {
            guest.run(&format!("test -z \"$(ls -A {directory})\"; lsattr -d {directory} | grep -E '^[^ ]*i'"))
        })?;
        guest.run(&starts_nothing).map(drop)
    }

    /// Puts newer versions of the packages on both servers.
    fn deliver(&self, servers: &Servers) -> Result<()> {
        let out = tempfile::tempdir()?;
        let mut repack = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/repack.sh"));
        shell::run(repack.arg(servers.image.join("debian")).arg(out.path()).args(self.packages))?;
        shell::run(Command::new("sh").args(["-ec", "tar -cf debs.tar *.deb"]).current_dir(&out))?;
        let unpack = format!("rm -rf {DEBS}; mkdir {DEBS}; tar -xiC {DEBS} -b 2048");
        servers.on_both(|guest| guest.feed(&unpack, File::open(out.path().join("debs.tar"))?))
    }
}

/// Installs the delivered packages without a terminal. apt runs `last` while it still holds its lock.
fn apt(guest: &Guest, last: &str) -> Result<()> {
    let script = format!(
        "DEBIAN_FRONTEND=noninteractive apt-get install -y -o DPkg::Post-Invoke::='sh {DEBS}/last' {DEBS}/*.deb \\
            >{DEBS}/log 2>&1
        echo $? >{DEBS}/code"
    );
    guest.feed(&format!("cat >{DEBS}/last"), last.as_bytes())?;
    guest.feed(
        &format!("cat >{DEBS}/run; systemd-run --collect --unit=upgrade sh {DEBS}/run"),
        script.as_bytes(),
    )?;
    await_apt(guest)?;
    guest.run(&format!("cat {DEBS}/log >&2; test $(cat {DEBS}/code) = 0; sync")).map(drop)
}

fn await_apt(guest: &Guest) -> Result<()> {
    let look = format!("cat /sys/fs/cgroup/system.slice/upgrade.service/cpu.pressure || test -s {DEBS}/code");
    let (begun, mut stalled) = (Instant::now(), Duration::ZERO);
    // The last line counts the time in which all runnable processes of the unit waited.
    while let Some((_, micros)) =
        eventually("apt runs or has ended", || guest.run(&look))?.rsplit_once("total=")
    {
        stalled = Duration::from_micros(micros.trim().parse()?);
        ensure!(
            begun.elapsed() < APT_LIMIT + stalled.min(APT_STALL_MAX),
            "apt does not end, and waited {stalled:.0?} for the processor: {}",
            guest.run(&format!("cat {DEBS}/log"))?
        );
        thread::sleep(APT_POLL);
    }
    println!(
        "    apt took {:.0?} on {}, and waited {stalled:.0?} for the processor",
        begun.elapsed(),
        guest.place
    );
    Ok(())
}
