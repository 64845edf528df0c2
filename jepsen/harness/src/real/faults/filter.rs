//! Takes the filter or the guard away from a node.
//!
//! Either one keeps a node closed, but nothing does if both are gone. Each of these faults therefore begins only when both
//! are in place, and lasts until the daemon has repaired it.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use farm_lab::{Lab, Place, shell};

use crate::real::history::Impact;
use crate::real::recovery::eventually;

pub fn detach(lab: &Lab, node: Place) -> Result<Impact> {
    detach_now(lab, node)?;
    await_protected(lab, node).map(|_| Impact::without_filter(node))
}

/// Detaches the filter, and does not wait for the repair.
pub fn detach_now(lab: &Lab, node: Place) -> Result<()> {
    let link = await_protected(lab, node)?;
    shell::run(lab.command(node, "bpftool")?.args(["link", "detach", "pinned"]).arg(link)).map(drop)
}

pub fn unpin(lab: &Lab, node: Place) -> Result<Impact> {
    await_protected(lab, node)?;
    fs::read_dir(lab.spec().pin_dir(node))?.try_for_each(|pin| fs::remove_file(pin?.path()))?;
    await_protected(lab, node).map(|_| Impact::without_filter(node))
}

pub fn flush(lab: &Lab, node: Place) -> Result<Impact> {
    await_protected(lab, node)?;
    shell::run(lab.command(node, "nft")?.args(["flush", "ruleset"]))?;
    await_protected(lab, node).map(|_| Impact::on(node))
}

/// Waits until `node` has its guard and a pinned filter. Returns the pin of the filter's link.
fn await_protected(lab: &Lab, node: Place) -> Result<PathBuf> {
    eventually(|| {
        shell::run(lab.command(node, "nft")?.args(["list", "table", "inet", "farm"]))?;
        let interface = shell::run(lab.command(node, "ip")?.args(["link", "show", "dev", "eth0"]))?;
        ensure!(interface.contains("prog/xdp"), "{node} has no filter");
        let mut pins = fs::read_dir(lab.spec().pin_dir(node))?.flatten();
        let link = pins.find(|pin| pin.file_name().to_string_lossy().starts_with("link-"));
        link.map(|pin| pin.path()).with_context(|| format!("the filter of {node} is not pinned"))
    })
}
