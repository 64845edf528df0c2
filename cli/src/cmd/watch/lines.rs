//! `farmctl watch` without a terminal: one line per change, or one JSON object per state.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use farm_proto::v1;

use super::connection::{Opened, connection_lost, open, reconnect};
use crate::client::follow;
use crate::error::{Error, Problem, told};
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::render;

/// The time that a rate covers.
const RATES_INTERVAL: Duration = Duration::from_secs(6);

pub(super) async fn run(with_rates: bool, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let mut last = None;
    let mut opened = open(global).await?;
    loop {
        let Err(error) = show_all(opened, &mut last, with_rates && !out.json, out).await;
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
    with_rates: bool,
    out: &mut Output<'_>,
) -> Result<Infallible, Error> {
    let mut rates_due = Instant::now();
    loop {
        show(last.as_ref(), &next, out)?;
        if with_rates && Instant::now() >= rates_due {
            rates_due = Instant::now() + RATES_INTERVAL;
            render::rates(&next).iter().try_for_each(|line| out.line(line))?;
        }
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
