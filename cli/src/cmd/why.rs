//! `farmctl why`

use std::time::SystemTime;

use clap::Args;
use farm_proto::v1;

use crate::client::{Daemon, ORDINARY};
use crate::error::Error;
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::{render, values};

/// Arguments of `farmctl why`.
#[derive(Debug, Args)]
pub struct Why {
    /// A module, a node, one of their addresses, or a time (2026-01-31T06:00:00Z, or 20m for 20 minutes ago)
    /// [default: the current incident, or the last one]
    #[arg(value_name = "MODULE|NODE|TIME", default_value = "", hide_default_value = true)]
    about: String,
}

pub(crate) async fn run(why: Why, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let request = match instant(&why.about) {
        Some(at_ms) => v1::WhyRequest { about: String::new(), at_ms },
        None => v1::WhyRequest { about: why.about, at_ms: 0 },
    };
    let answer = daemon.call(ORDINARY, async |mut c| c.why(request.clone()).await).await?;
    out.show(&answer, || render::why(&request, &answer))?;
    Ok(Exit::Done)
}

/// Unix time in ms, if the word is a time.
fn instant(word: &str) -> Option<u64> {
    let ago = values::length(word).ok().and_then(|ago| SystemTime::now().checked_sub(ago));
    let at = ago.or_else(|| values::instant(word))?;
    let since = at.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    u64::try_from(since.as_millis()).ok()
}
