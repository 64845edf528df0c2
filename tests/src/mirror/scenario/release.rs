//! A mirror of the latest release is upgraded under load, by the steps in the changelog.

use anyhow::{Result, ensure};
use farm_lab::machine::Machine;

use crate::builds;
use crate::mirror::servers::install_package;
use crate::mirror::{Application, Engine, Fault, Mirror, Module, Roles, Servers};

pub(super) fn upgrade(servers: &Servers, engine: Engine) -> Result<()> {
    let version = servers.guests[0].run("farmd --version")?;
    ensure!(version.contains(builds::RELEASED), "start the lab with --released; it runs {version}");
    let directory = tempfile::tempdir()?;
    let package = builds::package(&farm_lab::binaries::find("farmd")?, directory.path())?;
    let mirror = Mirror::start(Module::define(servers, Application::Ledger, engine)?)?;
    let Roles { primary, secondary } = mirror.await_recovery()?;
    let before = mirror.await_service(&[primary])?.instance;
    for guest in [secondary, primary] {
        // An emulated server needs longer to start a daemon and verify its filter than the lease of a restart lasts.
        // Maintenance keeps the secondary from taking over then, so that the new daemon must adopt the application.
        servers.farmctl(primary.place, &format!("node maintenance on {}", secondary.place))?;
        install_package(guest, &package)?;
        mirror.await_service(&[primary])?;
        servers.farmctl(primary.place, &format!("node maintenance off {}", secondary.place))?;
        mirror.await_recovery()?;
        let after = mirror.await_service(&[primary])?.instance;
        ensure!(after == before, "the upgrade of {} restarted the application", guest.place);
    }
    servers.upgrade_witness()?;
    if engine == Engine::Drbd {
        Fault::Swap.inject(&mirror)?;
    }
    mirror.module.command(primary, "verify --wait")?;
    servers.farmctl(primary.place, "cluster finalize")?;
    mirror.module.encrypt(true)?;
    Fault::BlackoutSecondaryFirst.inject(&mirror)?;
    mirror.module.remove()
}
