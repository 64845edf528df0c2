//! `farmctl script …`: commands for the scripts of modules.

use std::ffi::{OsStr, OsString};

use clap::{Args, Subcommand, ValueEnum};
use farm_proto::json::word;
use farm_proto::v1::{self, ScriptRequest, ScriptVerb};

use crate::client::{Daemon, ORDINARY};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::values::module_name;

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
    /// Report the result of a check with the key monitor
    Set {
        /// The resource, as in module show: monitor.queue
        resource: String,
        /// The result
        health: Health,
        /// The reason, unless it is up
        #[command(flatten)]
        reason: Line,
    },
    /// Print the state of the module on this node, such as "UP ready", or that of one resource
    State {
        /// The resource; its state is init, up, down, unknown, or off if its check is disabled
        resource: Option<String>,
        /// Another module on this node
        #[arg(long, value_parser = module_name)]
        module: Option<String>,
    },
}

/// The result of a check.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Health {
    /// It passes
    Up,
    /// It fails
    Down,
    /// It cannot be made
    Unknown,
}

pub(crate) async fn run(script: Script, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let mut resource = String::new();
    let (verb, text) = match script {
        Script::Log(line) => (ScriptVerb::Log, line.text()),
        Script::Error(line) => (ScriptVerb::Error, line.text()),
        Script::Stop => (ScriptVerb::Stop, String::new()),
        Script::Restart => (ScriptVerb::Restart, String::new()),
        Script::Stopstart => (ScriptVerb::Stopstart, String::new()),
        Script::Incloop => (ScriptVerb::Incloop, String::new()),
        Script::Checkloop => (ScriptVerb::Checkloop, String::new()),
        Script::Resetloop => (ScriptVerb::Resetloop, String::new()),
        Script::Set { resource: name, health, reason } => {
            resource = name;
            let verb = match health {
                Health::Up => ScriptVerb::Up,
                Health::Down => ScriptVerb::Down,
                Health::Unknown => ScriptVerb::Unknown,
            };
            (verb, reason.text())
        }
        Script::State { resource: name, module } => {
            resource = name.unwrap_or_default();
            (ScriptVerb::State, module.unwrap_or_default())
        }
    };
    let request =
        ScriptRequest { token: token()?.into(), verb: verb.into(), text, resource: resource.clone() };
    let daemon = Daemon::connect(global).await?;
    let answer = daemon.call(ORDINARY, async |mut c| c.script(request).await).await?;
    let asks = matches!(verb, ScriptVerb::Incloop | ScriptVerb::Checkloop);
    match &answer.life {
        Some(life) => out.show(&answer, || state(life, &resource) + "\n")?,
        None if out.json => out.json(&answer)?,
        None => {}
    }
    Ok(if asks && answer.limit_reached { Exit::Refused } else { Exit::Done })
}

fn state(life: &v1::ModuleLife, resource: &str) -> String {
    match life.resources.iter().find(|known| known.name == resource) {
        Some(resource) if resource.off => "off".into(),
        Some(resource) => word::<v1::ResourceState>(resource.state),
        // A module that was just applied has not reported its state yet.
        None if life.place() == v1::Place::Unspecified => "WAIT transient".into(),
        None => {
            format!(
                "{} {}",
                word::<v1::Place>(life.place).to_uppercase(),
                word::<v1::LifeStatus>(life.status)
            )
        }
    }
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
