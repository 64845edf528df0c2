//! The list of commands, which lies above them. It uses the same terms as the protocol and the documents.

use std::ffi::{OsStr, OsString};

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::error::Error;
use crate::exit::{Exit, HELP};
use crate::global::Global;
use crate::output::Output;
use crate::{cmd, groups, usage};

/// Show and change a farm.
#[derive(Debug, Parser)]
#[command(name = "farmctl", version, after_help = HELP, disable_help_subcommand = true)]
pub struct Cli {
    /// Global options.
    #[command(flatten)]
    pub global: Global,
    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands, one group per file under `cmd/`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show nodes, modules, what is not green and the next step, in 24 lines (all details: cluster status)
    Status,
    /// Set up this server: configure it, open its firewall, create a cluster or join one
    ///
    /// It writes farmd.toml, opens the ports of Farm, starts the daemon, and creates a cluster or joins one. In a
    /// terminal, it asks for missing options. You can run it again.
    Setup(cmd::setup::Setup),
    /// Create and show the cluster, set its timing, finish an upgrade
    #[command(subcommand)]
    Cluster(cmd::cluster::Cluster),
    /// Manage nodes: invite, join, leave, drain, maintenance, restart, list, set, counters
    #[command(subcommand)]
    Node(cmd::node::Node),
    /// Manage virtual IPs and ports: add, list, remove
    #[command(subcommand)]
    Service(cmd::service::Service),
    /// Manage applications: apply, start, stop, show, log, applog, weights of the nodes, drain timeout
    #[command(subcommand)]
    Module(cmd::module::Module),
    /// Manage the users who can log in: add, list, password, role, remove
    #[command(subcommand)]
    User(cmd::user::User),
    /// Manage the tokens of scripts and other programs: create, list, revoke
    #[command(subcommand)]
    Token(cmd::token::Token),
    /// Allow or forbid reading without a login; print the farm's certificate and the link for the first user
    #[command(subcommand)]
    Access(cmd::access::Access),
    /// Disable or enable a health check of a module
    #[command(subcommand)]
    Checker(cmd::checker::Checker),
    /// Commands for the scripts of modules: log, error, stop, restart, incloop, checkloop
    #[command(subcommand)]
    Script(cmd::script::Script),
    /// Show what an action would do to clients: stop, restart, weight, maintenance, leave
    ///
    /// Nothing is changed. The exit code is 8 if a module would no longer be served.
    #[command(subcommand)]
    Preview(cmd::preview::Preview),
    /// Find blocked ports between the nodes, and open ports in firewalld or ufw
    #[command(subcommand)]
    Firewall(cmd::firewall::Firewall),
    /// Show which node serves a client, and why
    ///
    /// The node that answers compares the decision of its loaded filter with that of farmd.
    Explain(cmd::explain::Explain),
    /// Show the state and the events of the cluster live, on the whole screen
    ///
    /// q quits; up and down scroll the events. If the daemon stops responding, watch reconnects until --timeout has
    /// passed, or without limit.
    Watch(cmd::watch::Watch),
    /// Explain the last incident: its cause, what followed, what clients noticed, what to do
    Why(cmd::why::Why),
    /// Cause a failure on purpose, for a limited time, and report what clients noticed
    ///
    /// Without --yes it is a dry run: nothing changes, and Farm only says whether the cluster would survive the failure
    /// now. Farm refuses a drill that the cluster would not survive. Open connections to the node or application are cut.
    ///
    /// To measure clients, run farmctl on a machine that is no node of the farm:
    ///
    /// ssh -N -L ./farm.sock:/run/farm/farmd.sock NODE &
    ///
    /// farmctl --socket ./farm.sock drill leader --yes
    Drill(cmd::drill::Drill),
    /// Manage the notifications of the farm: set, show, test, off
    #[command(subcommand)]
    Notify(cmd::notify::Notify),
    /// Create an archive for support, from all nodes that respond
    ///
    /// It contains the configuration, modules, logs, events, states, counters, the results of doctor, and the system
    /// information of the servers. Farm removes passwords and keys as far as it recognizes them. Read the archive before
    /// you send it.
    Snapshot(cmd::snapshot::Snapshot),
    /// Find problems of the servers and the network between them, and show how to fix them
    ///
    /// It checks kernel, clock, disk, interfaces, firewall and the network between every two nodes. That takes some
    /// seconds, and clients do not notice. On a server without a running daemon, use farmd doctor.
    Doctor(cmd::doctor::Doctor),
    /// Show the events of one node or of all nodes
    ///
    /// The oldest event comes first. With --json, each line is one object.
    Events(cmd::events::Events),
    /// After quorum loss: let this server continue alone, with the data on its disk. Stop farmd first
    ///
    /// Make sure that the lost servers are off, or that farmd is stopped there: otherwise both sides can serve the same
    /// clients (split brain). The command shows what would be lost, and asks before it changes anything.
    Recover(cmd::recover::Recover),
    /// Save the settings of the cluster to a file
    ///
    /// The file contains the timing, the modules with their files, services, weights, rooms and users. Protect it
    /// like a password. It does not contain farmd.toml, the keys of the nodes or the data of your applications. In
    /// addition, every server saves a backup in its data directory once a day.
    Backup(cmd::backup::Backup),
    /// Create a new cluster from a backup, on a server that belongs to no cluster
    ///
    /// The server needs a farmd.toml and an interface for the virtual IPs; its addresses may have changed. The other
    /// servers then join it. Those with their old names get their rooms, weights and maintenance back.
    Restore(cmd::backup::Restore),
    /// `lab` and `demo`, which [`command`] adds.
    #[command(skip)]
    Lab(cmd::lab::Passed),
    /// Explain a code, or show how a command is used
    ///
    /// Examples: farmctl help node_silent, farmctl help module apply.
    Help(cmd::help::Help),
    /// Print shell completions
    ///
    /// Example: farmctl completions bash > /etc/bash_completion.d/farmctl
    Completions(cmd::completions::Completions),
    /// Write the manual pages of farmctl
    #[command(hide = true)]
    Man(cmd::man::Man),
    /// Print the version
    Version,
}

/// Carries out a command.
///
/// # Errors
/// What went wrong.
pub async fn run(cli: Cli, out: &mut Output<'_>) -> Result<Exit, Error> {
    let global = &cli.global;
    match cli.command {
        Command::Status => cmd::cluster::screen(global, out).await,
        Command::Setup(command) => cmd::setup::run(command, global, out).await,
        Command::Cluster(command) => cmd::cluster::run(command, global, out).await,
        Command::Node(command) => cmd::node::run(command, global, out).await,
        Command::Service(command) => cmd::service::run(command, global, out).await,
        Command::Module(command) => cmd::module::run(command, global, out).await,
        Command::User(command) => cmd::user::run(command, global, out).await,
        Command::Token(command) => cmd::token::run(command, global, out).await,
        Command::Access(command) => cmd::access::run(command, global, out).await,
        Command::Checker(command) => cmd::checker::run(command, global, out).await,
        Command::Script(command) => cmd::script::run(command, global, out).await,
        Command::Preview(command) => cmd::preview::run(command, global, out).await,
        Command::Firewall(command) => cmd::firewall::run(command, global, out).await,
        Command::Explain(command) => cmd::explain::run(command, global, out).await,
        Command::Drill(command) => cmd::drill::run(command, global, out).await,
        Command::Snapshot(command) => cmd::snapshot::run(command, global, out).await,
        Command::Notify(command) => cmd::notify::run(&command, global, out).await,
        Command::Watch(command) => cmd::watch::run(&command, global, out).await,
        Command::Why(command) => cmd::why::run(command, global, out).await,
        Command::Doctor(command) => cmd::doctor::run(command, global, out).await,
        Command::Events(command) => cmd::events::run(command, global, out).await,
        Command::Recover(command) => cmd::recover::run(&command, global),
        Command::Backup(command) => cmd::backup::run(command, global, out).await,
        Command::Restore(command) => cmd::backup::restore(&command, global),
        Command::Lab(passed) => cmd::lab::run(passed, global),
        Command::Help(command) => cmd::help::run(&command, self::command(), out),
        // These two are written for packages, which lack farm-lab, on a machine that may have it.
        Command::Completions(command) => cmd::completions::run(command, Cli::command(), out),
        Command::Man(command) => cmd::man::run(&command, Cli::command()),
        Command::Version => cmd::version::run(out),
    }
}

/// The syntax of all commands.
#[must_use]
pub fn command() -> clap::Command {
    groups::with_grouped_help(Cli::command().subcommands(cmd::lab::commands()))
}

/// Parses a command line, program name first.
///
/// # Errors
/// Clap's; [`usage::problem`] puts it into one sentence.
pub fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Cli, clap::Error> {
    let mut args: Vec<OsString> = args.into_iter().collect();
    let passed = args.get(1).is_some_and(|a| a == OsStr::new("lab") || a == OsStr::new("demo"));
    if passed {
        // All that follows belongs to farm-lab, including options with the same names as ours.
        args.insert(2, "--".into());
    }
    let matches = command().try_get_matches_from(args)?;
    match cmd::lab::Passed::of(&matches) {
        Some(passed) => {
            Ok(Cli { global: Global::from_arg_matches(&matches)?, command: Command::Lab(passed) })
        }
        None => Cli::from_arg_matches(&matches),
    }
}

/// Checks a fix or next step that Farm prints: it must be one command and nothing else, and a `farmctl` command
/// must parse. Words are separated by blanks; there is no quoting. Words in capitals that the usage texts have too
/// (`NODE`, `IP`, …) are placeholders.
///
/// # Errors
/// What is wrong with it, in one sentence.
pub fn parse_cure(cure: &str) -> Result<(), String> {
    let words: Vec<&str> = cure.split_whitespace().collect();
    let farmctl = match words.as_slice() {
        [] => return Err("the command is empty".into()),
        ["farmctl", ..] => &words[..],
        ["sudo", "farmctl", ..] => &words[1..],
        [program, ..] if PROGRAMS.contains(program) => return Ok(()),
        [program, ..] => {
            return Err(format!(
                "{program:?} is not in the list of programs that a fix may use: {PROGRAMS:?}"
            ));
        }
    };
    match parse(farmctl.iter().map(|word| filled(word).into())) {
        Ok(_) => Ok(()),
        Err(error) if !error.use_stderr() => Ok(()),
        Err(error) => Err(format!("{cure:?}: {}", usage::problem(&error, command(), &[]).fact)),
    }
}

/// Placeholders in a fix, each with an example.
const PLACEHOLDERS: [(&str, &str); 11] = [
    ("CLIENT", "192.0.2.7"),
    ("DIR", "web"),
    ("IP", "192.0.2.100"),
    ("MODULE", "web"),
    ("NAME", "node1"),
    ("NETWORK", "lan"),
    ("NODE", "node1"),
    ("PEER", "192.0.2.11"),
    ("PORT", "80"),
    ("ROLE", "monitor"),
    ("VIP", "192.0.2.100"),
];

/// `word` with examples for its placeholders.
fn filled(word: &str) -> String {
    let example =
        |part: &str| PLACEHOLDERS.iter().find(|(name, _)| *name == part).map(|(_, e)| (*e).to_owned());
    let whole = word.split_inclusive(|c: char| !c.is_ascii_uppercase()).map(|part| {
        let name = part.trim_end_matches(|c: char| !c.is_ascii_uppercase());
        example(name).map_or_else(|| part.to_owned(), |e| e + &part[name.len()..])
    });
    whole.collect()
}

/// Other programs that a fix may use: every supported system has them.
const PROGRAMS: &[&str] = &[
    "bpftool",
    "cargo",
    "chmod",
    "cp",
    "df",
    "dmesg",
    "farmd",
    "getent",
    "install",
    "ip",
    "journalctl",
    "ls",
    "make",
    "mkdir",
    "mount",
    "mv",
    "nft",
    "scp",
    "ss",
    "systemctl",
];
