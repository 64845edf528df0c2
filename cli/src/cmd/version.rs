//! `farmctl version`

use serde::Serialize;

use crate::error::Error;
use crate::exit::Exit;
use crate::output::Output;

/// The output of `version --json`.
#[derive(Serialize)]
struct Version {
    version: &'static str,
    protocol: &'static str,
}

pub(crate) fn run(out: &mut Output<'_>) -> Result<Exit, Error> {
    let version = Version { version: env!("CARGO_PKG_VERSION"), protocol: "farm.v1" };
    out.show(&version, || format!("farmctl {} (protocol {})\n", version.version, version.protocol))?;
    Ok(Exit::Done)
}
