//! A daemon whose `nft` is slow, or hangs.

use std::path::{Path, PathBuf};

use anyhow::Result;
use farm_lab::{Place, binaries, shell};

use crate::farm::Farm;

/// Restarts the daemon of `node` with an nft that first runs `delay` while the file exists whose name is given back.
///
/// # Errors
/// The scripts cannot be written, or the daemon does not start.
pub fn stub_nft(farm: &Farm, node: Place, delay: &str) -> Result<PathBuf> {
    let home = farm.directory(node)?;
    let (tools, hangs) = (home.join("tools"), home.join("hangs"));
    std::fs::create_dir_all(&tools)?;
    let shown = |path: &Path| path.display().to_string();
    let nft = shell::run(std::process::Command::new("sh").args(["-c", "command -v nft"]))?;
    script(
        &tools.join("nft"),
        &format!("[ ! -e {} ] || {delay}\nexec {} \"$@\"", shown(&hangs), nft.trim()),
    )?;
    let (farmd, tools) = (binaries::find("farmd")?, shown(&tools));
    script(&home.join("farmd"), &format!("PATH={tools}:$PATH exec {} \"$@\"", shown(&farmd)))?;
    farm.kill_farmd(node)?;
    farm.start_farmd(node)?;
    Ok(hangs)
}

fn script(path: &Path, text: &str) -> Result<()> {
    shell::write_program(path, &format!("#!/bin/sh\n{text}"))
}
