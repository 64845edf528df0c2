//! `farmctl explain`

use clap::Args;
use farm_proto::v1;

use super::names;
use crate::client::{Daemon, LONG};
use crate::error::Error;
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::render;
use crate::values::{ClientAddress, ServiceAddress, vlan};

/// Arguments of `farmctl explain`.
#[derive(Debug, Args)]
pub struct Explain {
    /// The client; the port matters if the criterion is source-port
    #[arg(value_name = "CLIENT[:PORT]")]
    client: ClientAddress,
    /// The service; the default protocol is tcp
    #[arg(value_name = "VIP:PORT[/tcp|/udp]")]
    service: ServiceAddress,
    /// VLAN of the virtual IP
    #[arg(long, value_parser = vlan, value_name = "ID")]
    vlan: Option<String>,
}

impl Explain {
    fn named(&self) -> String {
        format!("{}{}", self.service, render::in_vlan(self.vlan.as_deref().unwrap_or_default()))
    }

    fn request(&self) -> v1::ExplainRequest {
        v1::ExplainRequest {
            client: self.client.ip.to_string(),
            client_port: self.client.port.into(),
            vip: self.service.at.ip().to_string(),
            protocol: v1::Protocol::from(self.service.protocol).into(),
            port: self.service.at.port().into(),
            vlan: self.vlan.clone().unwrap_or_default(),
        }
    }
}

pub(crate) async fn run(command: Explain, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    // The first call makes the daemon load a program into the kernel.
    let answer = daemon.call(LONG, async |mut c| c.explain(command.request()).await).await?;
    if out.json {
        out.json(&answer)?;
    } else {
        let names = names(&daemon).await;
        out.text(&render::explain(&command.client, &command.named(), &answer, &names))?;
    }
    Ok(if answer.agree == Some(false) { Exit::Disagree } else { Exit::Done })
}
