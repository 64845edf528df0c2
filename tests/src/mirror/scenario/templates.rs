//! The ready-made modules without the judge: a broken configuration, and a power cut of those for which it has no client.

use anyhow::{Result, ensure};
use farm_lab::machine::{Machine, eventually};

use super::expect_error;
use crate::mirror::{Application, Engine, Guest, Module, Roles, Servers};

/// A boot sector that counts its boots in the second sector of its disk, and then prints the count on the serial port.
const BOOT_COUNTER: [&[u8]; 7] = [
    b"\x31\xc0\x8e\xd8\x8e\xc0",             // ds = es = 0
    b"\xbb\x00\x7e\xb9\x02\x00\xba\x80\x00", // buffer 0x7e00, sector 2, first disk
    b"\xb8\x01\x02\xcd\x13",                 // read
    b"\xfe\x07",                             // increment the first byte
    b"\xb8\x01\x03\xcd\x13",                 // write
    b"\x8a\x07\xba\xf8\x03\xee",             // print that byte
    b"\xfa\xf4",                             // halt
];

pub(super) fn broken_configuration(servers: &Servers, engine: Engine) -> Result<()> {
    const FILE: &str = "$(echo /etc/postgresql/*/main)/conf.d/typo.conf";
    let module = Module::define(servers, Application::Postgresql, engine)?;
    module.edit(|text| text.replacen("loop_interval = '0s'", "", 1))?;
    let Roles { primary, secondary } = module.start()?;
    primary.run(&format!("echo 'shared_bufers = 1' >{FILE}"))?;
    expect_error(module.command(primary, "restart --wait"), &["typo.conf"])?;
    let output = module.command(secondary, "applog")?;
    ensure!(output.contains("shared_bufers"), "{output}");
    module.command(secondary, "mount")?;
    secondary.run(&format!("rm {FILE}"))?;
    module.command(secondary, "start --wait")?;
    module.await_redundancy()?;
    module.remove()
}

pub(super) fn share(servers: &Servers, engine: Engine) -> Result<()> {
    let module = Module::define(servers, Application::Samba, engine)?;
    // Only the replication takes this password to node2.
    servers.guests[0].run("rm -f /srv/share/*; printf 'lab\\nlab\\n' | smbpasswd -sa root")?;
    let smbclient =
        format!("smbclient //{}/share --user root%lab --command", Application::Samba.virtual_ip());
    visit_each_primary(module, |_, visit| {
        eventually("the share is served", || servers.run_client(&format!("{smbclient} ls")))?;
        for earlier in 1..visit {
            servers.run_client(&format!(
                "{smbclient} 'get {earlier} /tmp/file'; seq {earlier} 99999 | cmp /tmp/file"
            ))?;
        }
        servers
            .run_client(&format!("seq {visit} 99999 >/tmp/file; {smbclient} 'put /tmp/file {visit}'"))
            .map(drop)
    })
}

pub(super) fn virtual_machine(servers: &Servers, engine: Engine) -> Result<()> {
    let module = Module::define(servers, Application::Kvm, engine)?;
    // This machine ignores its power button.
    module.edit(|text| format!("{text}[scripts]\nstop_timeout = '20s'\n"))?;
    let mut disk = BOOT_COUNTER.concat();
    disk.resize(1 << 20, 0);
    disk[510..513].copy_from_slice(&[0x55, 0xaa, b'0']);
    servers.guests[0].feed("cat >/var/lib/libvirt/images/guest/disk", disk.as_slice())?;
    visit_each_primary(module, |primary, visit| {
        let boots = eventually("the machine boots", || {
            primary.run("grep -a '[0-9]$' /run/guest.serial; rm /run/guest.serial")
        })?;
        ensure!(boots.trim().ends_with(&visit.to_string()), "boot {visit} counted {boots:?}");
        Ok(())
    })
}

fn visit_each_primary(module: Module, visit: impl Fn(&Guest, u8) -> Result<()>) -> Result<()> {
    let Roles { primary, secondary } = module.start()?;
    visit(primary, 1)?;
    primary.power_off()?;
    visit(secondary, 2)?;
    primary.power_on()?;
    module.await_redundancy()?;
    module.command(secondary, "swap --wait")?;
    visit(primary, 3)?;
    module.remove()
}
