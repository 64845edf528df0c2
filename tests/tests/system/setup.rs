//! From an installation to a page behind a virtual IP: three servers and a witness are set up as the manual says.

use std::fs;

use anyhow::{Result, ensure};
use farm_lab::machine::{Container, Machine};
use farm_lab::{FIRST_VIP, Lab, LabName, Place, Spec, shell};
use farm_tests::builds::install;

use crate::clients::{curl, each_serves_its_share};

const CONSOLE: &str = "https://10.77.0.11:9010";

#[test]
#[ignore = "slow"]
fn fresh_servers_with_firewalls_come_to_serve_one_address() -> Result<()> {
    let _turn = crate::take_turn();
    let lab = Lab::build(Spec::new(LabName::unique("setup")?, 4))?;
    let [ufw, firewalld, plain, witness] =
        [1, 2, 3, 4].map(|number| crate::fresh_server(&lab, number, install));
    let (ufw, firewalld, plain, witness) = (ufw?, firewalld?, plain?, witness?);
    let key = plain.run(
        "ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519
        echo 'StrictHostKeyChecking accept-new' >~/.ssh/config; cat ~/.ssh/id_ed25519.pub",
    )?;
    ufw.run(&format!("mkdir -p -m 700 ~/.ssh; echo '{key}' >~/.ssh/authorized_keys"))?;
    ufw.run("ufw allow ssh; ufw --force enable; systemctl enable --now nginx")?;
    // Rules in the default zone would have no effect.
    firewalld.run("systemctl start firewalld; firewall-cmd --zone=internal --change-interface=eth0")?;
    firewalld.run("systemctl enable --now nginx")?;

    mistakes_are_refused(&plain)?;
    says(&ufw.run("farmctl setup --found web")?, &format!("{CONSOLE}/setup#"))?;
    fs::write(lab.directory(Place::Client)?.join("farm.crt"), ufw.run("farmctl access certificate")?)?;
    let code = format!("code={}", ufw.run("farmctl access setup-link")?.trim());
    submit(&lab, "/setup", &[&code, "name=admin", "password=a long password", "repeated=a long password"])?;
    says(&ufw.refusal("farmctl setup --join 10.77.0.12")?, "already_member")?;
    joins(&firewalld, &ufw.run("farmctl node invite")?)?;
    // It gets its invitation with ssh.
    joins(&plain, "farmctl setup --join 10.77.0.11")?;
    start_pages(&lab, &ufw, &firewalld)?;

    let servers = [&ufw, &firewalld, &plain];
    for server in servers {
        says(&server.run("farmctl setup --found web")?, "already")?;
    }
    each_serves_its_share(&lab, &servers)?;
    // A witness does not run as root, so it must be able to read its configuration whatever root's umask is.
    joins(&witness, &format!("umask 077; {}", ufw.run("farmctl node invite --role witness")?))?;
    // A cluster that still uses its secret needs the file, not the default of the unit.
    witness.run(
        "systemctl is-active farm-witness
        umask 077; echo 'the secret of an upgraded cluster' >/etc/farm/secret; systemctl restart farm-witness
        nsenter --mount --target $(systemctl show --property=MainPID --value farm-witness) \\
            cmp /etc/farm/secret /run/credentials/farm-witness.service/secret",
    )?;
    plain.run("systemctl stop farmd; farmctl setup --join 10.77.0.11; systemctl is-active farmd").map(drop)
}

fn mistakes_are_refused(server: &Container) -> Result<()> {
    says(&server.refusal("farmctl setup --found web --interface eth9")?, "eth9")?;
    server.run("nft 'add table inet own; add chain inet own input { type filter hook input priority 0; policy drop; }'")?;
    says(&server.refusal("farmctl setup --found web")?, "tcp dport { 7600, 7601, 9010 } accept")?;
    server.run("nft delete table inet own; test ! -e /etc/farm/farmd.toml").map(drop)
}

fn joins(server: &Container, command: &str) -> Result<()> {
    says(&server.run(command)?, &format!("{} is a member of the cluster web\n", server.place()))?;
    server.run("test ! -e /etc/farm/secret").map(drop)
}

/// The port is in use by the distribution's nginx, and closed by the firewalls.
fn start_pages(lab: &Lab, ufw: &Container, firewalld: &Container) -> Result<()> {
    let state = |server: &Container, unit| {
        server.run(&format!("systemctl show --value --property=ActiveState,UnitFileState {unit}"))
    };
    ufw.run("farmctl module new pages --template nginx")?;
    ufw.run(&format!("sed -i 's/^address = .*/address = \"{FIRST_VIP}\"/' pages/module.toml"))?;
    // A unit that does not compete with the module is left alone.
    ufw.run("farmctl module probe pages --disable-unit ufw | grep 'nginx.service  *must stop'")?;
    assert_eq!(state(ufw, "ufw")?, "active\nenabled\n");
    let definition = format!("lf:module.toml={}", ufw.run("cat pages/module.toml")?);
    let scripts = ["lf:bin/start_both", "lf:bin/stop_both", "run:bin/start_both", "run:bin/stop_both"]
        .map(|field| format!("{field}=#!/bin/sh\n"));
    let mut fields = vec!["do=disable nginx.service", "name=pages", "revision=0", &definition];
    fields.extend(scripts.iter().map(String::as_str));
    submit(lab, "/new-module", &fields)?;
    ufw.run("farmctl module apply pages")?;
    for server in [ufw, firewalld] {
        assert_eq!(state(server, "nginx")?, "inactive\ndisabled\n");
        // The button "Open the ports": those of the module, and those of Farm, which are open already.
        for page in ["/firewall?module=pages", "/firewall"] {
            submit(lab, page, &[&format!("node={}", server.place())])?;
        }
    }
    ufw.run("farmctl module start pages --wait; farmctl status").map(drop)
}

/// Sends a form to the console, as a browser without JavaScript does.
fn submit(lab: &Lab, page: &str, fields: &[&str]) -> Result<()> {
    let mut browser = curl(lab)?;
    browser.args("--max-time 60 --cacert farm.crt --cookie cookies --cookie-jar cookies".split(' '));
    browser.args(["--header", "Sec-Fetch-Site: same-origin", &format!("{CONSOLE}{page}")]);
    shell::run(browser.args(fields.iter().flat_map(|field| ["--data-urlencode", field]))).map(drop)
}

fn says(output: &str, expected: &str) -> Result<()> {
    ensure!(output.contains(expected), "{expected:?} is missing in: {output}");
    Ok(())
}
