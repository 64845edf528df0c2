//! Web clients of a farm of containers.

use std::process::Command;

use anyhow::Result;
use farm_lab::machine::{Container, Machine};
use farm_lab::{FIRST_VIP, Family, Lab, Place, shell};

/// No request may fail while the servers take their shares.
pub fn each_serves_its_share(lab: &Lab, servers: &[&Container]) -> Result<()> {
    shell::await_value("every server has accepted a client", shell::LIMIT, || {
        all_get_the_page(lab)?;
        let has_accepted = "farmctl node counters | grep -E 'accept_owner +[1-9]'";
        Ok(servers.iter().all(|server| server.run(has_accepted).is_ok()).then_some(()))
    })
}

pub fn all_get_the_page(lab: &Lab) -> Result<()> {
    for client in Place::Client.crowd(Family::V4).take(30) {
        shell::run(curl(lab)?.args(["--interface", &client.to_string(), &format!("http://{FIRST_VIP}/")]))?;
    }
    Ok(())
}

pub fn curl(lab: &Lab) -> Result<Command> {
    let mut curl = lab.command(Place::Client, "curl")?;
    curl.args(["--silent", "--show-error", "--fail", "--max-time", "5"])
        .current_dir(lab.directory(Place::Client)?);
    Ok(curl)
}
