//! Takes the filter or the guard away from a node.
//!
//! Either one keeps a node closed, but nothing does if both are gone. Each of these faults therefore begins only when both
//! are in place, and lasts until the daemon has repaired it.

use std::fs;

use anyhow::{Context, Result};
use farm_lab::{Lab, Place, shell};

use super::Broken;
use crate::real::history::Impact;
use crate::real::recovery::await_protected;

pub fn detach(lab: &Lab, node: Place) -> Result<Impact> {
    detach_now(lab, node)?;
    await_repair(lab, node).map(|()| Impact::without_filter(node))
}

/// Detaches the filter, and does not wait for the repair.
pub fn detach_now(lab: &Lab, node: Place) -> Result<()> {
    let link = await_protected(lab, node)?;
    shell::run(lab.command(node, "bpftool")?.args(["link", "detach", "pinned"]).arg(link)).map(drop)
}

pub fn unpin(lab: &Lab, node: Place) -> Result<Impact> {
    await_protected(lab, node)?;
    fs::read_dir(lab.spec().pin_dir(node))?.try_for_each(|pin| fs::remove_file(pin?.path()))?;
    await_repair(lab, node).map(|()| Impact::without_filter(node))
}

pub fn flush(lab: &Lab, node: Place) -> Result<Impact> {
    await_protected(lab, node)?;
    shell::run(lab.command(node, "nft")?.args(["flush", "ruleset"]))?;
    await_repair(lab, node).map(|()| Impact::on(node))
}

fn await_repair(lab: &Lab, node: Place) -> Result<()> {
    await_protected(lab, node).map(drop).context(Broken)
}
