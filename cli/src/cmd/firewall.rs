//! `farmctl firewall …`

use clap::Subcommand;
use farm_proto::v1;

use crate::client::{Daemon, LONG};
use crate::error::Error;
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::render;
use crate::values::{module_name, name};

/// Check and open the firewalls of the nodes.
#[derive(Debug, Subcommand)]
pub enum Firewall {
    /// Try the ports between all nodes, and show the commands that open them. The exit code is 8 if a port does not answer
    Check {
        /// Show the commands for the services of this module instead
        #[arg(long, value_parser = module_name)]
        module: Option<String>,
    },
    /// Open the ports of Farm to the cluster networks, in firewalld or ufw
    Open {
        /// The node [default: the one that answers]
        #[arg(value_parser = name)]
        node: Option<String>,
        /// Open the services of this module to all clients instead
        #[arg(long, value_parser = module_name)]
        module: Option<String>,
    },
}

pub(crate) async fn run(command: Firewall, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    match command {
        Firewall::Check { module } => {
            let request = v1::FirewallCheckRequest { module: module.unwrap_or_default() };
            let answer = daemon.call(LONG, async |mut c| c.firewall_check(request).await).await?;
            out.show(&answer, || render::firewalls(&answer))?;
            Ok(if answer.blocked.is_empty() { Exit::Done } else { Exit::Failed })
        }
        Firewall::Open { node, module } => {
            let request = v1::FirewallOpenRequest {
                node: node.unwrap_or_default(),
                module: module.unwrap_or_default(),
            };
            let answer = daemon.call(LONG, async |mut c| c.firewall_open(request).await).await?;
            out.show(&answer, || render::firewall_opened(&answer))?;
            Ok(Exit::Done)
        }
    }
}
