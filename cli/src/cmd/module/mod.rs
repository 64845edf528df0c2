//! `farmctl module …`

mod apply;
mod control;
mod directory;
mod draft;
mod import;
mod log;
mod mirror;
mod rolling;
mod show;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use farm_proto::v1;

use super::done;
use crate::client::{Daemon, ORDINARY};
use crate::error::Error;
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::values::{drain, module_name, name};

/// Manage applications.
#[derive(Debug, Subcommand)]
pub enum Module {
    /// Create or change a module from a directory with module.toml and bin/, and show the changes
    Apply {
        /// The directory
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// Name of the module [default: name of the directory]
        #[arg(long, value_parser = module_name)]
        name: Option<String>,
        /// Dry run: show the changes, but make none
        #[arg(long)]
        dry_run: bool,
    },
    /// Run the health checks of a directory once on every server, and look whether its ports are free and its application is installed
    ///
    /// Nothing is applied, and no program of the module is run. The exit code is 8 if another program has a port.
    Probe {
        /// The directory
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// Name of the module [default: name of the directory]
        #[arg(long, value_parser = module_name)]
        name: Option<String>,
        /// Disable this systemd unit where the probe reports it, and stop it where it must stop
        #[arg(long, value_name = "UNIT")]
        disable_unit: Option<String>,
    },
    /// Create the directory of a new module from a SafeKit module, and report what was taken, adapted and left out
    ///
    /// No daemon is needed.
    Import {
        /// A .safe file, the directory of an installed module, or only its userconfig.xml
        file: PathBuf,
        /// Name of the module, and of the directory [default: from the name of the file]
        #[arg(long, value_parser = module_name)]
        name: Option<String>,
    },
    /// List the stored revisions of a module, with their authors
    History {
        /// The module
        #[arg(value_parser = module_name)]
        module: String,
    },
    /// Return to an earlier revision of a module
    Rollback {
        /// The module
        #[arg(value_parser = module_name)]
        module: String,
        /// The revision, as in module show [default: the one before the current one]
        #[arg(long, default_value_t = 0, value_name = "N", hide_default_value = true)]
        revision: u64,
        /// Dry run: show the changes, but make none
        #[arg(long)]
        dry_run: bool,
        /// Then restart the application on one server after the other
        #[arg(long, conflicts_with = "dry_run")]
        rolling: bool,
    },
    /// Create the directory of a new module from a template: nginx, apache, tomcat, haproxy,
    /// service, container; for one active server: address; for a mirror: postgresql, mariadb, samba, kvm, mirror
    New {
        /// Name of the module, and of the directory
        #[arg(value_parser = module_name)]
        name: String,
        /// The template
        #[arg(long, default_value = "service")]
        template: String,
    },
    /// Write the files of a module to a directory
    Export {
        /// The module
        #[arg(value_parser = module_name)]
        module: String,
        /// The directory; it must not exist
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// The revision, as in module show [default: the current one]
        #[arg(long, default_value_t = 0, value_name = "N", hide_default_value = true)]
        revision: u64,
    },
    /// List the modules and their state on each node
    List,
    /// Show one module: services, state on each node, checks, stored revisions
    Show {
        /// The module
        #[arg(value_parser = module_name)]
        module: String,
    },
    /// Remove a module that is stopped on all nodes
    Remove {
        /// The module
        #[arg(value_parser = module_name)]
        module: String,
    },
    /// Start the application of a module
    Start(control::Which),
    /// Stop the application of a module; its clients are moved to other nodes first
    Stop(control::Stopped),
    /// Restart the application of a module; with --rolling, on one server after the other
    Restart(rolling::Restart),
    /// Stop the whole module and start it again
    Stopstart(control::Stopped),
    /// Move a mirror to its secondary, or a standby module to the best other server
    ///
    /// Open connections are cut, except those of a standby module without start_prim.
    Swap(mirror::MirrorArgs),
    /// Make a server the primary of a mirror, or the active server of a standby module
    ///
    /// A new mirror starts there, with the files of that server. Later, the module must be started there.
    /// Without --force, no acknowledged write is lost.
    Prim(mirror::Prim),
    /// Compare both copies of a mirror, block by block, while the application runs
    ///
    /// With --wait, the exit code is 8 if they differ.
    Verify(mirror::MirrorArgs),
    /// Mount the data of a mirror on its primary, without starting the application
    ///
    /// Changes are replicated as usual. `module start` starts the application, and `module unmount` stops the module.
    Mount(control::Volume),
    /// Unmount the data of a mirror after `module mount`; processes that still use it are killed
    Unmount(control::Volume),
    /// Show the events of a module: states, checks, shares, messages of its scripts
    ///
    /// The oldest event comes first. With --json, each line is one object.
    Log(log::Log),
    /// Show the output of a module's scripts and application
    Applog(log::Applog),
    /// Set the weight of a node, which decides its share of the clients [default: 100; 0 drains the node]
    Weight(Weight),
    /// Set the weights of several nodes in one change
    Weights(Weights),
    /// Set options of a module
    #[command(group = clap::ArgGroup::new("times").args(["drain", "hold"]).multiple(true).required(true))]
    Set {
        /// The module
        #[arg(value_parser = module_name)]
        module: String,
        /// Drain timeout: open connections that last longer are cut. 30s, 10m, up to 24h
        #[arg(long, value_parser = drain, value_name = "TIME")]
        drain: Option<Duration>,
        /// Hold time: the connections of a failed server are reset unless it returns within this time. 0s, 3s, up to 24h
        #[arg(long, value_parser = drain, value_name = "TIME")]
        hold: Option<Duration>,
    },
}

/// The weight of one node.
#[derive(Debug, Args)]
pub struct Weight {
    /// The module
    #[arg(value_parser = module_name)]
    pub(super) module: String,
    /// The node
    #[arg(value_parser = name)]
    pub(super) node: String,
    /// 0 to 65535
    pub(super) weight: u16,
}

/// The weights of several nodes.
#[derive(Debug, Args)]
pub struct Weights {
    /// The module
    #[arg(value_parser = module_name)]
    pub(super) module: String,
    /// For example node1=100 node2=50
    #[arg(required = true, value_parser = server_weight, value_name = "NODE=WEIGHT")]
    pub(super) weights: Vec<v1::ServerWeight>,
}

pub(crate) async fn run(command: Module, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    use v1::ModuleAction;
    match command {
        Module::Apply { directory, name, dry_run } => {
            apply::apply(&directory, name, dry_run, global, out).await
        }
        Module::Rollback { module, revision, dry_run, rolling } => {
            let request =
                v1::ModuleRollbackRequest { module, revision, dry_run, if_rolling_possible: rolling };
            apply::rollback(request, global, out).await
        }
        Module::New { name, template } => apply::new(name, template, global, out).await,
        Module::Export { module, directory, revision } => {
            apply::export(module, &directory, revision, global, out).await
        }
        Module::Probe { directory, name, disable_unit } => {
            draft::probe(&directory, name, disable_unit, global, out).await
        }
        Module::Import { file, name } => import::import(&file, name, out),
        Module::History { module } => apply::history(module, global, out).await,
        Module::List => show::list(global, out).await,
        Module::Show { module } => show::show(&module, global, out).await,
        Module::Remove { module } => remove(module, global, out).await,
        Module::Start(which) => control::run(which.into(), ModuleAction::Start, global, out).await,
        Module::Stop(which) => control::run(which, ModuleAction::Stop, global, out).await,
        Module::Restart(args) => rolling::restart(args, global, out).await,
        Module::Stopstart(which) => control::run(which, ModuleAction::Stopstart, global, out).await,
        Module::Swap(args) => mirror::swap(args, global, out).await,
        Module::Prim(args) => mirror::prim(args, global, out).await,
        Module::Verify(args) => mirror::verify(args, global, out).await,
        Module::Mount(which) => control::mount(which, global, out).await,
        Module::Unmount(which) => control::run(which.into(), ModuleAction::Unmount, global, out).await,
        Module::Log(which) => log::happened(which, global, out).await,
        Module::Applog(which) => log::written(which, global, out).await,
        Module::Weights(args) => set_weights(args, global, out).await,
        Module::Set { module, drain, hold } => set_times(&module, drain, hold, global, out).await,
        Module::Weight(args) => set_weight(args, global, out).await,
    }
}

async fn remove(module: String, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let said = format!("{module} removed");
    let daemon = Daemon::connect(global).await?;
    let request = v1::ModuleRemoveRequest { module };
    let answer = daemon.call(ORDINARY, async |mut c| c.module_remove(request).await).await?;
    done(out, &answer, &said)
}

async fn set_weight(args: Weight, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let Weight { module, node, weight } = args;
    let said = format!("{node} now has weight {weight} for {module}");
    let daemon = Daemon::connect(global).await?;
    let request = v1::ModuleWeightRequest { module, node, weight: weight.into() };
    let answer = daemon.call(ORDINARY, async |mut c| c.module_weight(request).await).await?;
    done(out, &answer, &said)
}

fn server_weight(text: &str) -> Result<v1::ServerWeight, String> {
    let (node, weight) = text.split_once('=').ok_or("write it as NODE=WEIGHT, without spaces")?;
    let weight: u16 = weight.parse().map_err(|_| "a weight is a whole number from 0 to 65535")?;
    Ok(v1::ServerWeight { node: name(node)?, weight: weight.into() })
}

async fn set_weights(
    Weights { module, weights }: Weights,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let said = format!("the weights of {module} are set");
    let (daemon, request) = (Daemon::connect(global).await?, v1::ModuleWeightsRequest { module, weights });
    let answer = daemon.call(ORDINARY, async |mut c| c.module_weights(request).await).await?;
    done(out, &answer, &said)
}

async fn set_times(
    module: &str,
    drain: Option<Duration>,
    hold: Option<Duration>,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let (mut answer, mut said) = (v1::Done::default(), Vec::new());
    // The hold time is first, because some modules and older farms refuse it.
    if let Some(hold) = hold {
        let request = v1::ModuleHoldRequest { module: module.to_owned(), hold_ms: millis(hold) };
        answer = daemon.call(ORDINARY, async |mut c| c.module_hold(request).await).await?;
        said.push(format!("the hold time of {module} is now {}", humantime::format_duration(hold)));
    }
    if let Some(drain) = drain {
        let request = v1::ModuleSetRequest { module: module.to_owned(), drain_ms: millis(drain) };
        answer = daemon.call(ORDINARY, async |mut c| c.module_set(request).await).await?;
        said.push(format!("the drain timeout of {module} is now {}", humantime::format_duration(drain)));
    }
    done(out, &answer, &said.join(", and "))
}
