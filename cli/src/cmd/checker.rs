//! `farmctl checker off | on`.

use clap::{Args, Subcommand};
use farm_proto::v1::{self, ModuleAction};

use crate::client::{Daemon, ORDINARY};
use crate::error::Error;
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::render;
use crate::values::{Until, module_name, name};

/// Disable or enable a health check.
#[derive(Debug, Subcommand)]
pub enum Checker {
    /// Disable a check: it still runs and is shown, but its failures trigger no action
    Off {
        /// The check.
        #[command(flatten)]
        which: Which,
        /// Enable it again automatically: 15m, 2h, 2026-12-24T18:00:00Z [default: not before checker on]
        #[arg(long)]
        until: Option<Until>,
    },
    /// Enable a check again
    On(Which),
}

/// The check of a resource.
#[derive(Debug, Args)]
pub struct Which {
    /// The module
    #[arg(value_parser = module_name)]
    module: String,
    /// The resource, as in module show: tcp.web
    resource: String,
    /// Only on this node [default: all]
    #[arg(long, value_parser = name)]
    node: Option<String>,
}

/// Carries out `farmctl checker …`.
///
/// # Errors
/// What went wrong.
pub async fn run(checker: Checker, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let (which, action, until) = match checker {
        Checker::Off { which, until } => (which, ModuleAction::CheckOff, until),
        Checker::On(which) => (which, ModuleAction::CheckOn, None),
    };
    let daemon = Daemon::connect(global).await?;
    let Which { module, resource, node } = which;
    let request = v1::ModuleControlRequest {
        module: module.clone(),
        node: node.unwrap_or_default(),
        action: action.into(),
        resource: resource.clone(),
        until_ms: until.map(Until::unix_ms).unwrap_or_default(),
        no_drain: false,
    };
    let answer = daemon.call(ORDINARY, async |mut c| c.module_control(request).await).await?;
    let failed = answer.nodes.iter().any(|node| !node.failed.is_empty());
    // Times are in UTC. The output shows that.
    let until = until.map(|Until(at)| format!(" until {}", humantime::format_rfc3339_seconds(at)));
    let of = format!("{resource} of {module}{}", until.unwrap_or_default());
    out.show(&answer, || render::controlled(&of, action, &answer))?;
    Ok(if failed { Exit::Refused } else { Exit::Done })
}
