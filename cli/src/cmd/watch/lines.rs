//! `farmctl watch` without a terminal: one line per change, or one JSON object per state.

use std::convert::Infallible;

use farm_proto::v1;

use super::connection::{Opened, connection_lost, open, reconnect};
use crate::client::follow;
use crate::error::{Error, Problem, told};
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::render;

pub(super) async fn run(global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let mut last = None;
    let mut opened = open(global).await?;
    loop {
        let Err(error) = show_all(opened, &mut last, out).await;
        let problem = connection_lost(error)?;
        say(&problem, out)?;
        opened = reconnect(global).await?;
        if !out.json {
            out.line("connected again")?;
        }
    }
}

/// Reports that the connection was lost: as a line, or on the standard error if the output is JSON.
fn say(problem: &Problem, out: &mut Output<'_>) -> Result<(), Error> {
    if out.json {
        // Without a standard error, it cannot be reported.
        let _ = std::io::Write::write_all(&mut std::io::stderr(), told(problem, true).as_bytes());
        return Ok(());
    }
    out.line(&format!("{}; reconnecting", problem.fact))
}

/// Shows all states until the stream ends.
async fn show_all(
    (mut stream, mut next): Opened,
    last: &mut Option<v1::StatusResponse>,
    out: &mut Output<'_>,
) -> Result<Infallible, Error> {
    loop {
        show(last.as_ref(), &next, out)?;
        *last = Some(next);
        next = follow(&mut stream).await?;
    }
}

fn show(
    last: Option<&v1::StatusResponse>,
    next: &v1::StatusResponse,
    out: &mut Output<'_>,
) -> Result<(), Error> {
    if out.json {
        return out.json(next);
    }
    render::changes(last, next).iter().try_for_each(|line| out.line(line))
}
