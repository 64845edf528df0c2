//! The command line of `farm-lab`.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use farm_lab::process::Process;
use farm_lab::{LabName, Mode, Place, Profile, Routing, demo};

/// Name of the lab that needs no name.
pub const DEFAULT_LAB: &str = "default";

const DIRECTORY: &str = "The nodes keep their data in /var/lib/farm-lab. If that is not on ext4 or xfs, set FARM_LAB_DIR to a \
                         directory that is.";

/// Farms in network namespaces.
#[derive(Parser)]
#[command(version, after_help = DIRECTORY)]
pub struct Args {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand)]
pub enum Command {
    /// Make a lab: nodes with daemons and web servers, a client, a router, a client behind it.
    Up(Up),
    /// Run a command on a machine: node1, node2, ..., client, router, remote, switch.
    Exec {
        #[command(flatten)]
        lab: Which,
        /// The machine.
        place: Place,
        /// The command and its arguments.
        #[arg(last = true, required = true)]
        command: Vec<String>,
    },
    /// Pull the network cables of a machine.
    Cut {
        #[command(flatten)]
        lab: Which,
        /// The machine.
        place: Place,
    },
    /// Plug the network cables of a machine in again.
    Heal {
        #[command(flatten)]
        lab: Which,
        /// The machine.
        place: Place,
    },
    /// Take a lab down, or what is left of it.
    Down {
        #[command(flatten)]
        lab: Which,
    },
    /// Show the labs that are up.
    Status {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Show a farm under load while its servers die and return.
    Demo(Demo),
    /// Measure every figure, with its budget.
    Bench(Bench),
    /// Write the generated tables and the plot of the documents.
    Pages {
        /// The root of the source tree.
        #[arg(long, value_name = "DIRECTORY", default_value = ".")]
        root: PathBuf,
    },
    /// Send back what comes, for ever (started on nodes of a lab).
    #[command(hide = true)]
    Echo {
        /// Number of the node, which is said first.
        #[arg(long)]
        node: u8,
        /// TCP port.
        #[arg(long)]
        port: u16,
    },
    /// Forward a port of this machine to the console, and keep some clients busy (started by up --console).
    #[command(hide = true)]
    Visit {
        #[command(flatten)]
        lab: Which,
        /// TCP port on 127.0.0.1.
        #[arg(long)]
        port: u16,
    },
    /// Take a lab down when standard input ends (started by every lab for itself).
    #[command(hide = true)]
    Guard {
        #[command(flatten)]
        lab: Which,
        /// Who owns the lab, as PID:START.
        #[arg(long)]
        owner: Process,
    },
}

#[derive(clap::Args)]
pub struct Which {
    /// Name of the lab; labs of different names share nothing.
    #[arg(long, env = "FARM_LAB", default_value = DEFAULT_LAB)]
    pub name: LabName,
}

#[derive(clap::Args)]
pub struct Up {
    #[command(flatten)]
    pub lab: Which,
    /// Number of nodes.
    #[arg(long, default_value_t = 3)]
    pub nodes: u8,
    /// How clients' frames reach the nodes.
    #[arg(long, value_enum, default_value_t = Mode::Directed)]
    pub mode: Mode,
    /// Timing of the cluster.
    #[arg(long, value_enum, default_value_t = Profile::Fast)]
    pub profile: Profile,
    /// Give the nodes a second cluster network.
    #[arg(long)]
    pub second_network: bool,
    /// Attach the filter in native mode.
    #[arg(long)]
    pub native: bool,
    /// The last node votes and serves nothing.
    #[arg(long)]
    pub witness: bool,
    /// Put each node into a subnet of its own, behind a router with ECMP, in routed mode; the nodes run this routing daemon.
    #[arg(long, value_enum, value_name = "DAEMON", conflicts_with = "mode")]
    pub subnets: Option<Routing>,
    /// Machines and cables only: no daemons.
    #[arg(long)]
    pub bare: bool,
    /// Offer the console on 127.0.0.1 of this machine, and keep some clients busy.
    #[arg(long, conflicts_with = "bare")]
    pub console: bool,
    /// Stay in the foreground: the lab goes down with this process, for example on Ctrl-C.
    #[arg(long)]
    pub foreground: bool,
    /// Leave the lab as it is when the farm does not come up, to look at its logs.
    #[arg(long)]
    pub keep_broken: bool,
}

#[derive(clap::Args)]
pub struct Demo {
    /// Name of the lab that the demo makes for itself.
    #[arg(long, default_value = "demo")]
    pub name: LabName,
    /// Number of nodes.
    #[arg(long, default_value_t = 3)]
    pub nodes: u8,
    /// How clients' frames reach the nodes.
    #[arg(long, value_enum, default_value_t = Mode::Directed)]
    pub mode: Mode,
    /// Most requests per second; never more than half of what this machine can serve.
    #[arg(long, default_value_t = demo::RATE, value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: u32,
    /// Print the result as JSON.
    #[arg(long)]
    pub json: bool,
    /// Write the result to a file, too, as JSON.
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

#[derive(clap::Args)]
pub struct Bench {
    /// Where the figures go, as JSON; with --only the others that are there stay.
    #[arg(long, value_name = "FILE", default_value = "bench.json")]
    pub out: PathBuf,
    /// Runs of everything that is repeated: of each fault in each mode.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    pub runs: u16,
    /// Only figures of this name, or whose group contains it.
    #[arg(long, value_name = "NAME")]
    pub only: Option<String>,
    /// Labs at a time, for the failovers. Use at most one for each core. Everything else is measured alone.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..))]
    pub labs: u8,
    /// How long false failovers are counted on an idle machine, and as long while every core is busy.
    #[arg(long, default_value_t = 600, value_name = "SECONDS")]
    pub seconds_busy: u64,
    /// Name of the labs that the bench makes for itself.
    #[arg(long, default_value = "bench")]
    pub name: LabName,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definition_is_sound() {
        use clap::CommandFactory;
        Args::command().debug_assert();
    }

    #[test]
    fn the_help_names_the_directory_of_labs() {
        use farm_lab::record::{DEFAULT_DIR, LAB_DIR};
        assert!(DIRECTORY.contains(DEFAULT_DIR) && DIRECTORY.contains(LAB_DIR));
    }

    #[test]
    fn every_measuring_command_that_a_figure_names_is_understood() {
        let commands = farm_lab::bench::commands();
        assert!(!commands.is_empty());
        for command in commands {
            let parsed = Args::try_parse_from(command.split_whitespace()).map(|args| args.command);
            let Ok(Command::Bench(bench)) = parsed else { panic!("{command:?} does not measure") };
            assert_eq!(bench.only.as_deref(), command.split_whitespace().last());
        }
    }
}
