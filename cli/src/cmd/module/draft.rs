//! `farmctl module probe`.

use std::path::Path;

use farm_proto::v1;

use super::apply::read_named;
use crate::client::{Daemon, LONG, ORDINARY};
use crate::error::Error;
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::render;

pub(super) async fn probe(
    at: &Path,
    name: Option<String>,
    disable_unit: Option<String>,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let (module, content) = read_named(at, name)?;
    let (daemon, files) = (Daemon::connect(global).await?, content.files);
    let answer = if let Some(unit) = disable_unit {
        let request = v1::UnitDisableRequest { module, files, unit };
        daemon.call(LONG, async |mut c| c.unit_disable(request).await).await?
    } else {
        let request = v1::ModuleProbeRequest { module, files };
        daemon.call(ORDINARY, async |mut c| c.module_probe(request).await).await?
    };
    out.show(&answer, || render::probed(&answer))?;
    if !answer.findings.is_empty() {
        return Ok(Exit::Refused);
    }
    // A failing check is no error, because the application may not run yet.
    let mut ports = answer.servers.iter().flat_map(|server| &server.ports);
    Ok(if ports.any(|port| port.state() == v1::PortUse::Taken) { Exit::Failed } else { Exit::Done })
}
