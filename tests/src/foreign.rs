//! An XDP program that is not Farm's.

use std::os::fd::OwnedFd;

use anyhow::{Context, Result};
use farm_dataplane::{bpf, kernel};
use farm_lab::{Lab, Place, shell};

/// Attaches one that passes every frame to the service interface of `node`, for as long as the descriptor lives; with its id.
///
/// # Errors
/// The kernel refuses it.
pub fn attach(lab: &Lab, node: Place) -> Result<(OwnedFd, u64)> {
    let shown = || -> Result<serde_json::Value> {
        let text = shell::run(lab.command(node, "ip")?.args(["-json", "link", "show", "dev", "eth0"]))?;
        Ok(serde_json::from_str(&text)?)
    };
    let ifindex = u32::try_from(shown()?[0]["ifindex"].as_u64().context("an index")?)?;
    let program = bpf::load_xdp(&kernel::PASS_ALL)?;
    let link = lab.namespace(node).run(|| Ok(bpf::attach_native(&program, ifindex)?))?;
    let shown = shown()?;
    let id = shown[0]["xdp"]["prog"]["id"].as_u64().with_context(|| shown.to_string())?;
    Ok((link, id))
}
