//! The mistakes of a first installation.

use anyhow::Result;
use farm_lab::machine::Machine;

use super::expect_error;
use crate::mirror::application::DATA;
use crate::mirror::{Application, Engine, Guest, Module, Servers};

pub(super) fn run(servers: &Servers, engine: Engine) -> Result<()> {
    let [one, two] = &servers.guests;
    let module = Module::define(servers, Application::Ledger, engine)?;
    let refused = |parts: &[&str]| expect_error(module.command(one, "apply"), parts);
    let mistake = |guest: &Guest, make: &str, undo: &str, parts: &[&str]| {
        guest.run(make)?;
        refused(&[parts, &[&format!(" {}", guest.place)]].concat())?;
        guest.run(undo)
    };

    module.set("private_network", "false")?;
    let file = two.run("modprobe --remove wireguard; modinfo --filename wireguard")?;
    let (hide, restore) = (format!("mv {} /hidden", file.trim()), format!("mv /hidden {file}"));
    mistake(two, &hide, &restore, &["mirror_no_encryption", "private_network"])?;
    module.set("private_network", "true")?;

    let (driver, fix) = if engine == Engine::Drbd { ("drbd", "linux-image") } else { ("nbd", "nbd") };
    let file = two.run(&format!("modprobe --remove {driver}; modinfo --filename {driver}"))?;
    let (hide, restore) = (format!("mv {} /hidden", file.trim()), format!("mv /hidden {file}"));
    mistake(two, &hide, &restore, &["mirror_no_engine", fix])?;

    let fill = "fallocate -l $(($(stat -f -c '%a * %S' /) - 50000000)) /filler";
    mistake(two, fill, "rm /filler; sync", &["mirror_no_space", "MiB"])?;

    let (enable, disable) = ("systemctl enable application", "systemctl disable application");
    mistake(two, enable, disable, &["mirror_unit_enabled", "systemctl disable"])?;

    let occupy = format!("systemd-run --unit=user --service-type=exec --working-directory={DATA} sleep 600");
    mistake(one, &occupy, "systemctl stop user", &[DATA, "sleep"])?;

    one.run(&format!(
        "useradd --uid 2001 --no-user-group clerk; install --owner clerk /dev/null {DATA}/owned"
    ))?;
    mistake(
        two,
        "useradd --uid 2002 --no-user-group clerk",
        "userdel clerk",
        &["mirror_owners_differ", "clerk", "2001"],
    )?;
    one.run(&format!("rm {DATA}/owned; userdel clerk"))?;

    module.command(one, "apply")?;
    module.edit(|text| format!("{text}[[process]]\nname = 'agent'\nunit = 'agent.service'\n"))?;
    refused(&["mirror_unit_enabled", "agent.service"])?;
    module.remove()
}
