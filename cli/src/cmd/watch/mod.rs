//! `farmctl watch`

mod connection;
mod lines;
mod live;

use std::io::{IsTerminal, stdin};

use clap::Args;

use crate::error::Error;
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;

/// Arguments of `farmctl watch`.
#[derive(Debug, Args)]
pub struct Watch {
    /// Print one line per change; the default if the output is not a terminal
    #[arg(long)]
    plain: bool,
    /// As --plain, and also print the traffic of each module on each server, at most every 6 seconds
    #[arg(long)]
    rates: bool,
}

pub(crate) async fn run(watch: &Watch, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    if out.terminal && stdin().is_terminal() && !out.json && !watch.plain && !watch.rates {
        return live::run(global, out.colour).await;
    }
    lines::run(watch.rates, global, out).await
}
