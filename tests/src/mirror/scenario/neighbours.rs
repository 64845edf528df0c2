//! A mirror beside other modules, and with another server.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, ensure};
use farm_lab::Network;
use farm_lab::machine::{Machine, eventually};

use crate::mirror::application::DATA;
use crate::mirror::{Application, Engine, Fault, Mirror, Module, Servers, ledger};

/// The rows that the database has acknowledged to the farm module on this server.
const ACKNOWLEDGED: &str = "/run/web.acknowledged";

pub(super) fn two_mirrors(servers: &Servers, engine: Engine) -> Result<()> {
    let start = |application| Mirror::start(Module::define(servers, application, engine)?);
    let (first, second) = (start(Application::Ledger)?, start(Application::Postgresql)?);
    for fault in [Fault::KillPrimary, Fault::CutFromPeer, Fault::BlackoutSecondaryFirst, Fault::Swap] {
        if first.await_recovery()?.primary.place == second.await_recovery()?.primary.place {
            Fault::Swap.inject(&second)?;
        }
        let before = second.await_recovery()?.primary.place;
        fault.inject(&first)?;
        let after = second.await_recovery()?.primary.place;
        // The server that is lost is only the secondary of the other mirror.
        let must_stay = matches!(fault, Fault::KillPrimary | Fault::Swap);
        ensure!(after == before || !must_stay, "{fault:?} of one mirror has moved the other");
    }
    for words in ["stop --wait", "remove"] {
        second.module.command(&servers.guests[0], words)?;
    }
    first.module.remove()
}

pub(super) fn farm_client(servers: &Servers, engine: Engine) -> Result<()> {
    let mirror = Mirror::start(Module::define(servers, Application::Postgresql, engine)?)?;
    let web = |words: &str| servers.farmctl(servers.guests[0].place, &format!("module {words}"));
    define_web(servers)?;
    web("apply web")?;
    web("start web --wait")?;
    let both_write = || {
        servers.on_both(|guest| {
            let count = || anyhow::Ok(guest.run(&format!("cat {ACKNOWLEDGED} || true"))?.lines().count());
            let before = count()?;
            eventually("the farm module writes to the database", || {
                ensure!(count()? > before + 1, "no new rows from {}", guest.place);
                Ok(())
            })?;
            let (acknowledged, stored) = (guest.run(&format!("cat {ACKNOWLEDGED}"))?, mirror.judge.stored()?);
            ensure!(acknowledged.lines().all(|row| stored.contains(row)), "a row of {} is lost", guest.place);
            Ok(())
        })
    };
    both_write()?;
    for fault in [Fault::Swap, Fault::KillPrimary] {
        fault.inject(&mirror)?;
        both_write()?;
    }
    web("stop web --wait")?;
    web("remove web")?;
    mirror.module.remove()
}

/// A module whose application writes to the virtual IP of the database. The ledger only answers on its own port.
fn define_web(servers: &Servers) -> Result<()> {
    let (database, own, port) =
        (Application::Postgresql.virtual_ip(), Network::Lan.address(110), ledger::PORT);
    let settings = format!(
        "kind = 'farm'\n[[vip]]\naddress = '{own}'\nmode = 'directed'\n[[service]]\nprotocol = 'tcp'\nport = {port}\n"
    );
    let start = format!(
        r#"#!/bin/sh
/usr/local/bin/farm-mirror-lab ledger /var/tmp &
while sleep 2; do
    timeout 20 /usr/lib/postgresql/*/bin/psql 'host={database} user=postgres sslmode=disable' -qAt \
        -c 'INSERT INTO ledger VALUES (gen_random_uuid()) RETURNING entry' >>{ACKNOWLEDGED}
done &
"#
    );
    let directory = servers.definitions()?.join("web");
    fs::create_dir_all(directory.join("bin"))?;
    fs::write(directory.join("module.toml"), settings)?;
    for (name, text) in [("bin/start_both", start.as_str()), ("bin/stop_both", "#!/bin/sh\n")] {
        fs::write(directory.join(name), text)?;
        fs::set_permissions(directory.join(name), Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// The second machine is installed again under another name, and then under its own, which the later steps need.
pub(super) fn replace_secondary(servers: &Servers, engine: Engine) -> Result<()> {
    let [one, two] = &servers.guests;
    let module = Module::define(servers, Application::Ledger, engine)?;
    module.edit(|text| text.replacen("\n[replicate]\n", "\n[replicate]\nnodes = ['node1', 'node2']\n", 1))?;
    let mirror = Mirror::start(module)?;
    for (old, new) in [("node2", "node4"), ("node4", "node2")] {
        servers.remove(old)?;
        mirror.await_service(&[one])?;
        two.run(&format!(
            "systemctl stop farmd; chattr -i {DATA} || true; rm -rf /etc/farm /var/lib/farm/* {DATA} {DATA}.*"
        ))?;
        two.configure()?;
        two.run(&format!("sed -i s/node2/{new}/ /etc/farm/farmd.toml; sync"))?;
        two.power_off()?;
        two.power_on()?;
        eventually("the daemon runs", || two.run("test -S /run/farm/farmd.sock"))?;
        servers.join(two.place, "server")?;
        mirror.module.set("nodes", &format!("['node1', '{new}']"))?;
        mirror.module.command(one, "apply")?;
        mirror.module.command(one, "start")?;
        ensure!(mirror.await_recovery()?.primary.place == one.place, "the empty server became the primary");
        // The judge looks up every write on the new server, and then again on the first one.
        Fault::Swap.inject(&mirror)?;
        Fault::Swap.inject(&mirror)?;
    }
    mirror.module.remove()
}
