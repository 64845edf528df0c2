//! `farmctl preview …`

use clap::{Args, Subcommand};
use farm_proto::v1::{self, PreviewAction};

use super::module::{Weight, Weights};
use crate::client::{Daemon, ORDINARY};
use crate::error::Error;
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::render;
use crate::values::{module_name, name};

/// The action to preview.
#[derive(Debug, Subcommand)]
pub enum Preview {
    /// Preview `module stop`
    Stop(Application),
    /// Preview `module restart`: the shares until the application is up again
    Restart(Application),
    /// Preview `module weight`
    Weight(Weight),
    /// Preview `module weights`
    Weights(Weights),
    /// Preview `node maintenance on` and `node drain`
    Maintenance {
        /// The node [default: the one that answers]
        #[arg(value_parser = name)]
        node: Option<String>,
        /// Do not wait for open connections
        #[arg(long)]
        no_drain: bool,
    },
    /// Preview `node leave`
    Leave {
        /// The node [default: the one that answers]
        #[arg(value_parser = name)]
        node: Option<String>,
        /// Do not wait for open connections
        #[arg(long)]
        now: bool,
    },
}

/// An application, and where.
#[derive(Debug, Args)]
pub struct Application {
    /// The module
    #[arg(value_parser = module_name)]
    module: String,
    /// Only on this node [default: all]
    #[arg(long, value_parser = name)]
    node: Option<String>,
    /// Do not wait for open connections
    #[arg(long)]
    no_drain: bool,
}

impl From<Preview> for v1::PreviewRequest {
    fn from(preview: Preview) -> Self {
        let on = |action: PreviewAction, node: Option<String>| Self {
            action: action.into(),
            node: node.unwrap_or_default(),
            ..Self::default()
        };
        let of =
            |action, Application { module, node, no_drain }| Self { module, no_drain, ..on(action, node) };
        match preview {
            Preview::Stop(application) => of(PreviewAction::Stop, application),
            Preview::Restart(application) => of(PreviewAction::Restart, application),
            Preview::Weight(Weight { module, node, weight }) => Self {
                module,
                weights: vec![v1::ServerWeight { node, weight: weight.into() }],
                ..on(PreviewAction::Weights, None)
            },
            Preview::Weights(Weights { module, weights }) => {
                Self { module, weights, ..on(PreviewAction::Weights, None) }
            }
            Preview::Maintenance { node, no_drain } => {
                Self { no_drain, ..on(PreviewAction::Maintenance, node) }
            }
            Preview::Leave { node, now } => Self { no_drain: now, ..on(PreviewAction::Leave, node) },
        }
    }
}

pub(crate) async fn run(preview: Preview, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let (daemon, request) = (Daemon::connect(global).await?, v1::PreviewRequest::from(preview));
    let answer = daemon.call(ORDINARY, async |mut c| c.preview(request).await).await?;
    out.show(&answer, || render::consequences(&answer))?;
    let ends_a_service = answer.modules.iter().any(|module| module.served_before && !module.served_after);
    Ok(if ends_a_service { Exit::Failed } else { Exit::Done })
}
