//! What a person on the network sees of the replication.

use anyhow::{Result, ensure};
use farm_lab::machine::{Machine, eventually};

use crate::mirror::application::DATA;
use crate::mirror::{Application, Engine, Fault, Mirror, Module, Roles, Servers};

const PLANTED: &str = "a-secret-of-the-application";

pub(super) fn run(servers: &Servers, engine: Engine) -> Result<()> {
    let module = Module::define(servers, Application::Ledger, engine)?;
    module.set("private_network", "false")?;
    let mirror = Mirror::start(module)?;
    ensure!(!is_on_the_wire(&mirror)?, "a new mirror sends its data in clear text");
    let rules = servers.farmctl(servers.guests[0].place, "firewall check --module ledger")?;
    ensure!(rules.contains("saddr 10.77.0.12 udp dport 7700") && rules.contains("ip6 saddr fd"), "{rules}");
    for fault in [Fault::Swap, Fault::KillPrimary, Fault::KillSecondary, Fault::KillPrimaryDaemon] {
        fault.inject(&mirror)?;
    }

    let before = mirror.await_service(&servers.guests.each_ref())?.instance;
    for encrypted in [false, true] {
        mirror.module.encrypt(encrypted)?;
        ensure!(is_on_the_wire(&mirror)? != encrypted, "the switch to encrypted = {encrypted} had no effect");
    }
    let after = mirror.await_service(&servers.guests.each_ref())?.instance;
    ensure!(before == after, "the application was restarted");
    mirror.module.remove()?;
    servers.on_both(|guest| guest.refusal("{ ip link; nft list tables; } | grep farmwg"))
}

/// Writes the string on the primary, and looks for it in all that the secondary has received meanwhile.
fn is_on_the_wire(mirror: &Mirror) -> Result<bool> {
    let Roles { primary, secondary } = mirror.await_recovery()?;
    secondary.run("rm -f /run/capture; systemd-run --collect --unit=capture tcpdump -Z root -B 8192 -Ui eth0 -w /run/capture")?;
    eventually("the capture runs", || secondary.run("test -e /run/capture"))?;
    primary.run(&format!(
        "yes {PLANTED} | head -c 2M >{DATA}/planted; sync {DATA}/planted; rm {DATA}/planted"
    ))?;
    eventually("the data is captured", || secondary.run("test $(stat -c %s /run/capture) -gt 1000000"))?;
    let found = secondary.run(&format!("systemctl stop capture; grep -ac {PLANTED} /run/capture || true"))?;
    Ok(found.trim().parse::<u64>()? > 0)
}
