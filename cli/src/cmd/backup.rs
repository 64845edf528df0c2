//! `farmctl backup` and `farmctl restore`: save the settings of the cluster, and create a cluster from them.

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::time::SystemTime;

use clap::Args;
use farm_proto::v1;
use serde::Serialize;

use super::recover::FARMD;
use super::status;
use crate::client::{Daemon, ORDINARY};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::fresh::Fresh;
use crate::global::Global;
use crate::output::Output;

/// Arguments of `farmctl backup`.
#[derive(Debug, Args)]
pub struct Backup {
    /// The file to write [default: farm-backup-CLUSTER-TIME.farm in this directory]
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
}

/// Arguments of `farmctl restore`.
#[derive(Debug, Args)]
pub struct Restore {
    /// A file of farmctl backup, or a daily backup
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Configuration of the daemon
    #[arg(long, default_value = "/etc/farm/farmd.toml", value_name = "FILE")]
    config: PathBuf,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// The file that was written.
#[derive(Serialize)]
struct Written {
    file: String,
    cluster: String,
    bytes: usize,
}

pub(crate) async fn run(backup: Backup, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let cluster = status(&daemon).await?.name;
    let made = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    let default = || format!("farm-backup-{cluster}-{}.farm", made.replace(':', "")).into();
    let path = backup.file.unwrap_or_else(default);
    let mut file = Fresh::create(&path, "farmctl backup")?;
    let mut parts = daemon.call(ORDINARY, async |mut c| c.backup(v1::BackupRequest {}).await).await?;
    let unwritable = |error| Problem::unwritable(&path, &error);
    let mut bytes = 0;
    while let Some(part) = daemon.next(&mut parts).await? {
        file.write_all(&part.content).map_err(unwritable)?;
        bytes += part.content.len();
    }
    file.finish().map_err(unwritable)?;
    let written = Written { file: path.display().to_string(), cluster, bytes };
    out.show(&written, || {
        format!("{} has the settings of cluster {}.\n", written.file, written.cluster)
            + "Copy it to another machine, with farmd.toml. Protect it: it has the passwords in your modules.\n"
    })?;
    Ok(Exit::Done)
}

/// Runs farmd in place of this process; returns only if that fails.
pub(crate) fn restore(restore: &Restore, global: &Global) -> Result<Exit, Error> {
    if global.json {
        let fact = "farmctl restore does not support --json: it asks for confirmation";
        return Err(Problem::new(Exit::Usage, "usage", fact, "farmctl restore FILE --yes").into());
    }
    let Restore { file, config, yes } = restore;
    let words = ["restore".into(), "--config".into(), config.into(), file.into()];
    Ok(FARMD.become_with(words.into_iter().chain(yes.then(|| OsString::from("--yes"))))?)
}
