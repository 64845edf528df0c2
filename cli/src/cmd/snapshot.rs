//! `farmctl snapshot`: one archive for support.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;
use farm_proto::v1;
use serde::Serialize;

use super::status;
use crate::client::{Daemon, ORDINARY};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::fresh::Fresh;
use crate::global::Global;
use crate::output::Output;
use crate::values::name;
use crate::view::{Archive, Manifest};

/// Arguments of `farmctl snapshot`.
#[derive(Debug, Args)]
pub struct Snapshot {
    /// The file to write [default: farm-snapshot-CLUSTER-TIME.tar.gz in this directory]
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Only this node [default: all]
    #[arg(long, value_parser = name)]
    node: Option<String>,
}

/// The archive that was written.
#[derive(Serialize)]
struct Written<'a> {
    file: String,
    #[serde(flatten)]
    manifest: &'a Manifest,
}

pub(crate) async fn run(snapshot: Snapshot, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let cluster = status(&daemon).await?.name;
    let made = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    let default = || format!("farm-snapshot-{cluster}-{}.tar.gz", made.replace(':', "")).into();
    let path = snapshot.file.unwrap_or_else(default);
    let mut archive = Archive::new(Fresh::create(&path, "farmctl snapshot")?, cluster, made);
    let unwritable = |error| Problem::unwritable(&path, &error);
    let request = v1::CollectRequest { node: snapshot.node.unwrap_or_default() };
    let mut parts = daemon.call(ORDINARY, async |mut c| c.collect(request).await).await?;
    while let Some(part) = daemon.next(&mut parts).await? {
        archive.add(&part).map_err(unwritable)?;
    }
    let (file, manifest) = archive.finish().map_err(unwritable)?;
    file.finish().map_err(unwritable)?;
    let written = Written { file: path.display().to_string(), manifest: &manifest };
    out.show(&written, || told(&path, &manifest))?;
    Ok(Exit::Done)
}

fn told(path: &Path, manifest: &Manifest) -> String {
    let mut text = format!("{} has {} files.\n", path.display(), manifest.files.len());
    if !manifest.missing.is_empty() {
        text.push_str("Missing:\n");
    }
    for (what, why) in &manifest.missing {
        text.push_str(&format!("  {what}: {why}\n"));
    }
    text + "Read it before you send it: it contains the logs of your applications.\n"
}
