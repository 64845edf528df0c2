//! `farmctl module probe | import`.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use farm_proto::v1;

use super::apply::read_named;
use super::directory;
use crate::client::{Daemon, LONG, ORDINARY};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::render;
use crate::values::module_name;

/// The daemon accepts requests of 4 MiB over TCP.
const ARCHIVE_BYTES_MAX: u64 = 3 << 20;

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

pub(super) async fn import(
    file: &Path,
    name: Option<String>,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let archive = read_archive(file)?.into();
    let module = name.map_or_else(|| named_like(file), Ok)?;
    let (daemon, request) =
        (Daemon::connect(global).await?, v1::ModuleImportRequest { module: module.clone(), archive });
    let answer = daemon.call(ORDINARY, async |mut c| c.module_import(request).await).await?;
    if answer.findings.is_empty() {
        directory::write(Path::new(&module), &answer.files)?;
    }
    out.show(&answer, || render::imported(&module, &answer))?;
    Ok(if answer.findings.is_empty() { Exit::Done } else { Exit::Refused })
}

fn read_archive(path: &Path) -> Result<Vec<u8>, Problem> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(ARCHIVE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| Problem::unreadable(path, &error))? as u64 > ARCHIVE_BYTES_MAX {
        let fact = format!(
            "{} is larger than {} MiB: keep only conf/ and bin/ in it",
            path.display(),
            ARCHIVE_BYTES_MAX >> 20
        );
        return Err(Problem::new(Exit::Usage, "too_large", fact, "farmctl module import --help"));
    }
    Ok(bytes)
}

/// `Apache_farm.safe` becomes `apache-farm`.
fn named_like(file: &Path) -> Result<String, Problem> {
    let stem =
        file.file_stem().unwrap_or_default().to_string_lossy().to_lowercase().replace(['_', ' ', '.'], "-");
    module_name(&stem).map_err(|why| {
        let fact = format!("the name of the file cannot be used: {why}");
        Problem::new(Exit::Usage, "usage", fact, "farmctl module import FILE --name MODULE")
    })
}
