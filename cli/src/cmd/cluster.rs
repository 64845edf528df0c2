//! `farmctl cluster …`

use clap::Subcommand;
use farm_proto::v1;

use super::{ask_status, done, status, tiebreak};
use crate::client::{Daemon, LONG, ORDINARY};
use crate::error::Error;
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::values::{Profile, name};
use crate::{render, view};

/// Create and show the cluster, set its timing.
#[derive(Debug, Subcommand)]
pub enum Cluster {
    /// Create a cluster with this node as its first member
    Init {
        /// Name of the cluster
        #[arg(long, default_value = "farm", value_parser = name)]
        name: String,
        /// Timing profile [default: chosen by a measurement of a few seconds]
        #[arg(long, ignore_case = true)]
        profile: Option<Profile>,
    },
    /// Show everything about the cluster: nodes, leases, filters, shares, and what is not green
    Status,
    /// Show what the failure of each node or room would do now, and what would help. The exit code is 8 if the service
    /// would not survive one of them
    Check,
    /// Show or set the tie-break: it decides which of two voters continues when they lose contact
    ///
    /// Without a subcommand, the settings and the result of the last self-test are shown.
    TieBreak(tiebreak::TieBreak),
    /// After an upgrade: use the new features that all members support. Older versions can then no longer join
    Finalize,
    /// After `finalize`: replace the shared secret by a key for each node. All members must run; clients do not notice
    ///
    /// Nodes then encrypt their calls, and a new node needs an invitation. This cannot be undone. If it is interrupted,
    /// run it again.
    Secure,
    /// Rename the cluster
    Rename {
        /// The new name
        #[arg(value_parser = name)]
        name: String,
    },
    /// Set the timing profile of the cluster
    Profile {
        /// The profile
        #[arg(value_name = "NAME", ignore_case = true)]
        profile: Profile,
    },
}

pub(crate) async fn run(command: Cluster, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    match command {
        Cluster::Init { name, profile } => init(name, profile, global, out).await,
        Cluster::Status => show(global, out).await,
        Cluster::Check => check(global, out).await,
        Cluster::TieBreak(command) => tiebreak::run(command, global, out).await,
        Cluster::Finalize => finalize(global, out).await,
        Cluster::Secure => secure(global, out).await,
        Cluster::Rename { name } => rename(name, global, out).await,
        Cluster::Profile { profile } => set_profile(profile, global, out).await,
    }
}

async fn init(
    name: String,
    profile: Option<Profile>,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let profile = profile.map_or(v1::Profile::Unspecified, Into::into).into();
    let request = v1::InitRequest { name: name.clone(), profile, stay_closed: false };
    let daemon = Daemon::connect(global).await?;
    let answer = daemon.call(LONG, async |mut c| c.init(request).await).await?;
    out.show(&answer, || render::init(&name, &answer))?;
    Ok(Exit::Done)
}

async fn show(global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let status = ask_status(global).await?;
    let colour = out.colour;
    out.show(&status, || render::status(&status, colour))?;
    Ok(if status.member { Exit::Done } else { Exit::NotMember })
}

async fn check(global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let request = v1::ClusterCheckRequest {};
    let answer = daemon.call(ORDINARY, async |mut c| c.cluster_check(request).await).await?;
    let colour = out.colour;
    out.show(&answer, || render::losses(&answer, colour))?;
    let survives = answer.losses.iter().all(|loss| loss.reasons.is_empty());
    Ok(if survives { Exit::Done } else { Exit::Failed })
}

/// `farmctl status`.
pub(crate) async fn screen(global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let status = ask_status(global).await?;
    let colour = out.colour;
    out.show(&status, || render::screen(&status, colour))?;
    Ok(if status.member { Exit::Done } else { Exit::NotMember })
}

async fn finalize(global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let request = v1::ClusterFinalizeRequest {};
    let answer = daemon.call(ORDINARY, async |mut c| c.cluster_finalize(request).await).await?;
    done(out, &answer, "upgrade finished: all members use the new features")?;
    recommend(&daemon, out).await
}

async fn secure(global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let answer = daemon.call(LONG, async |mut c| c.cluster_secure(v1::ClusterSecureRequest {}).await).await?;
    out.show(&answer, || render::secured(&answer))?;
    recommend(&daemon, out).await
}

/// Names the remaining steps of an upgrade. The change has been made, so a status that cannot be read is no error.
async fn recommend(daemon: &Daemon, out: &mut Output<'_>) -> Result<Exit, Error> {
    if !out.json
        && let Ok(status) = status(daemon).await
    {
        out.text(&render::recommendations(&status))?;
    }
    Ok(Exit::Done)
}

async fn rename(name: String, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let said = format!("the cluster is now called {name}");
    let daemon = Daemon::connect(global).await?;
    let request = v1::ClusterRenameRequest { name };
    let answer = daemon.call(ORDINARY, async |mut c| c.cluster_rename(request).await).await?;
    done(out, &answer, &said)
}

async fn set_profile(profile: Profile, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let profile = v1::Profile::from(profile).into();
    let daemon = Daemon::connect(global).await?;
    let request = v1::ProfileSetRequest { profile };
    let answer = daemon.call(ORDINARY, async |mut c| c.profile_set(request).await).await?;
    done(out, &answer, &format!("the timing profile is now {}", view::profile(profile)))
}
