//! `farmctl script …`: commands for the scripts of modules.

use std::ffi::{OsStr, OsString};

use clap::{Args, Subcommand};
use farm_proto::v1::{ScriptRequest, ScriptVerb};

use crate::client::{Daemon, ORDINARY};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;

/// The variable with the token that the daemon gives its scripts.
const TOKEN: &str = "FARM_TOKEN";

/// A message, in any encoding: an error here would end a script that uses `set -e`.
#[derive(Debug, Args)]
pub struct Line {
    /// The message
    #[arg(allow_hyphen_values = true)]
    text: Vec<OsString>,
}

impl Line {
    fn text(&self) -> String {
        self.text.join(OsStr::new(" ")).to_string_lossy().into_owned()
    }
}

/// Commands for the scripts of modules.
#[derive(Debug, Subcommand)]
pub enum Script {
    /// Write a message to the application log of the module, and create an event
    Log(Line),
    /// The same, for an error
    Error(Line),
    /// Stop the module on this node after this script has ended
    Stop,
    /// Restart the application after this script has ended; counts as an automatic restart
    Restart,
    /// Stop and start the module after this script has ended; counts as an automatic restart
    Stopstart,
    /// Count an automatic restart; the exit code is 1 if none are left
    Incloop,
    /// Exit with 1 if one more automatic restart would stop the module
    Checkloop,
    /// Reset the count of automatic restarts
    Resetloop,
}

pub(crate) async fn run(script: Script, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let (verb, text) = match script {
        Script::Log(line) => (ScriptVerb::Log, line.text()),
        Script::Error(line) => (ScriptVerb::Error, line.text()),
        Script::Stop => (ScriptVerb::Stop, String::new()),
        Script::Restart => (ScriptVerb::Restart, String::new()),
        Script::Stopstart => (ScriptVerb::Stopstart, String::new()),
        Script::Incloop => (ScriptVerb::Incloop, String::new()),
        Script::Checkloop => (ScriptVerb::Checkloop, String::new()),
        Script::Resetloop => (ScriptVerb::Resetloop, String::new()),
    };
    let request = ScriptRequest { token: token()?.into(), verb: verb.into(), text };
    let daemon = Daemon::connect(global).await?;
    let answer = daemon.call(ORDINARY, async |mut c| c.script(request).await).await?;
    let asks = matches!(verb, ScriptVerb::Incloop | ScriptVerb::Checkloop);
    if out.json {
        out.json(&answer)?;
    }
    Ok(if asks && answer.limit_reached { Exit::Refused } else { Exit::Done })
}

fn token() -> Result<Vec<u8>, Problem> {
    let refused = |fact: &str| Problem::new(Exit::Usage, "bad_token", fact, "farmctl script --help");
    let text = std::env::var(TOKEN)
        .map_err(|_| refused("FARM_TOKEN is not set: only scripts that Farm runs can use this command"))?;
    let pairs: Vec<&str> =
        text.as_bytes().chunks(2).filter_map(|pair| std::str::from_utf8(pair).ok()).collect();
    let bytes: Option<Vec<u8>> = pairs.iter().map(|pair| u8::from_str_radix(pair, 16).ok()).collect();
    bytes.ok_or_else(|| refused("FARM_TOKEN is not a valid token"))
}
