//! The command line of the daemon.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::LazyLock;

use clap::{Args, CommandFactory, Parser, Subcommand};
use farm_core::Problem;
use farm_core::apply::LEVEL;
use farm_core::id::FeatureLevel;
use farm_core::model::Role;
use farm_supervisor::{LOG_LIMITS, open_scratch_directories};

use crate::config::{Config, RoleName, default_pin_dir, default_socket};
use crate::operations::recover::recover;
use crate::operations::restore::restore;
use crate::run::run;

/// What `--version` prints; `-V` prints the first line. Packages read the level.
static VERSION: LazyLock<String> =
    LazyLock::new(|| format!("{}\nfeature level {LEVEL}", env!("CARGO_PKG_VERSION")));

/// The daemon of a Farm node.
#[derive(Parser)]
#[command(name = "farmd", version, long_version = VERSION.as_str())]
struct Arguments {
    /// Configuration file.
    #[arg(long, default_value = "/etc/farm/farmd.toml", global = true)]
    config: PathBuf,
    /// Role of this node; overrides the configuration.
    #[arg(long, global = true, ignore_case = true)]
    role: Option<RoleName>,
    /// Check the configuration, and that this machine has the addresses and interfaces that it names; then exit.
    #[arg(long)]
    check: bool,
    /// With --check: check that this version can replace the daemon in a cluster of that feature level. It must
    /// support the level, and the kernel must accept its filter.
    #[arg(long, requires = "check", value_name = "LEVEL")]
    needs_level: Option<u32>,
    /// With --check: also print an error as JSON, on standard output.
    #[arg(long, requires = "check")]
    json: bool,
    #[command(subcommand)]
    part: Option<Part>,
}

/// Parts of the daemon that run as processes of their own.
#[derive(Subcommand)]
enum Part {
    /// Writes what comes from standard input into the log of a module. Started by the daemon; it outlives it.
    #[command(hide = true)]
    Applog(Applog),
    /// Checks this machine for problems, and says how to fix them. The daemon does not have to run.
    /// Exits with 1 if there is a fault. In a cluster, `farmctl doctor` checks more.
    Doctor(Doctor),
    /// Recovers from quorum loss: this server continues alone with the state on its disk.
    /// Shows what would be lost, and asks. The daemon must not run.
    Recover(Recover),
    /// Creates a cluster from a backup, on a machine that belongs to none. Shows the result first, and asks.
    Restore(Restore),
    /// Removes the filter, the virtual IPs and the guard that a killed daemon has left on this machine. The daemon must
    /// not run. After `systemctl stop farmd` nothing is left.
    Cleanup,
    /// Runs a command that upgrades the application of a mirror, such as `dnf upgrade`. Meanwhile a secondary has writable,
    /// temporary directories, and a primary restarts the application instead of failing over. apt and dpkg do not need this.
    Packages {
        /// The command and its arguments. Without one, this is the hook of dpkg.
        #[arg(trailing_var_arg = true)]
        command: Vec<OsString>,
    },
    /// Writes the manual pages of farmd.
    #[command(hide = true)]
    Man {
        /// Directory to write them to.
        directory: PathBuf,
    },
}

#[derive(Args)]
struct Recover {
    /// Do not ask.
    #[arg(long)]
    yes: bool,
}

#[derive(Args)]
struct Restore {
    /// A file that farmctl backup made, or a daily copy.
    file: PathBuf,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
}

#[derive(Args)]
struct Doctor {
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
struct Applog {
    /// Directory of the log.
    directory: PathBuf,
    /// Label of the lines.
    #[arg(long)]
    label: String,
    /// Bytes of a file.
    #[arg(long)]
    size: u64,
    /// Older files that are kept.
    #[arg(long)]
    files: u32,
}

/// Reads the arguments and runs the daemon.
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // Manual pages are for every user, and a package manager would inherit the umask.
    if !matches!(arguments.part, Some(Part::Man { .. } | Part::Packages { .. })) {
        farm_host::file::set_private_umask();
    }
    let json = arguments.json;
    let done = match arguments {
        Arguments { part: Some(Part::Applog(log)), .. } => applog(&log),
        Arguments { part: Some(Part::Doctor(options)), config, role, .. } => {
            return exit_code(doctor(&options, &config, role), options.json);
        }
        Arguments { part: Some(Part::Recover(options)), config, .. } => recover(&config, options.yes),
        Arguments { part: Some(Part::Restore(options)), config, .. } => {
            restore(&config, &options.file, options.yes)
        }
        Arguments { part: Some(Part::Cleanup), config, .. } => cleanup(&config),
        Arguments { part: Some(Part::Packages { command }), config, .. } => {
            return exit_code(packages(&config, &command), json);
        }
        Arguments { part: Some(Part::Man { directory }), .. } => manual(&directory),
        Arguments { check: true, config, role, needs_level, part: None, .. } => {
            check(&config, role, needs_level.map(FeatureLevel))
        }
        Arguments { config, role, .. } => run(&config, role),
    };
    exit_code(done.map(|()| ExitCode::SUCCESS), json)
}

fn exit_code(done: Result<ExitCode, Problem>, json: bool) -> ExitCode {
    done.unwrap_or_else(|problem| {
        eprintln!("farmd: error{problem}");
        if json {
            let Problem { code, fact, cure, .. } = problem;
            println!(
                "{}",
                serde_json::json!({ "schema": 1, "error": { "code": code, "fact": fact, "cure": cure } })
            );
        }
        ExitCode::FAILURE
    })
}

fn doctor(options: &Doctor, config: &Path, role: Option<RoleName>) -> Result<ExitCode, Problem> {
    let plan = crate::operations::doctor::plan(&Config::load(config, role)?);
    let runtime = crate::run::runtime()?;
    let facts = runtime.block_on(farm_doctor::look(&plan, Vec::new()));
    // Do not wait for a probe that hangs, for example on a disk: the other results must still be printed.
    runtime.shutdown_background();
    let findings = farm_doctor::judge(&facts);
    if options.json {
        println!("{}", serde_json::json!({ "schema": 1, "findings": findings }));
    } else {
        let shown = findings.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
        println!("{shown}\n{}", farm_doctor::summary(&findings));
    }
    let faults = findings.iter().any(|finding| finding.level == farm_doctor::Level::Fault);
    Ok(if faults { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn applog(log: &Applog) -> Result<(), Problem> {
    let limits = farm_host::applog::Limits { file_bytes: log.size, files: log.files, ..LOG_LIMITS };
    farm_host::applog::pump(std::io::stdin().lock(), &log.directory, &log.label, &limits).map_err(|error| {
        let fact = format!("{} cannot be written: {error}", log.directory.display());
        Problem::new("log_failed", fact.into(), format!("df {}", log.directory.display()))
    })
}

fn cleanup(config: &Path) -> Result<(), Problem> {
    let (pin_dir, table, socket) = if config.exists() {
        Config::load(config, None).map(|config| (config.pin_dir, config.guard_table, config.socket))?
    } else {
        (default_pin_dir(), farm_dataplane::guard::TABLE.to_owned(), default_socket())
    };
    crate::run::runtime()?.block_on(farm_traffic::cleanup(&pin_dir, &table, &socket))
}

fn packages(config: &Path, command: &[OsString]) -> Result<ExitCode, Problem> {
    let data_dir = Config::load(config, None)?.data_dir;
    let Some((program, arguments)) = command.split_first() else {
        return open_scratch_directories(&data_dir).map(|()| ExitCode::SUCCESS);
    };
    let _upgrading = farm_mirror::packages::lock(&data_dir)?;
    open_scratch_directories(&data_dir)?;
    // The exit codes are those of a shell.
    let code = match Command::new(program).args(arguments).status() {
        Ok(status) => status.code().or(status.signal().map(|signal| 128 + signal)),
        Err(error) => {
            eprintln!("farmd: cannot run {}: {error}", program.display());
            Some(127)
        }
    };
    Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// One page for the daemon, and one for each of its commands.
fn manual(directory: &Path) -> Result<(), Problem> {
    let mut farmd = Arguments::command().disable_help_subcommand(true);
    farmd.build();
    let commands: Vec<_> =
        farmd.get_subcommands().filter(|command| !command.is_hide_set()).cloned().collect();
    commands.into_iter().chain([farmd]).try_for_each(|command| {
        let page = clap_mangen::Man::new(command).section("8").manual("Farm");
        page.generate_to(directory).map(drop).map_err(|error| {
            let fact = format!("{} cannot be written: {error}", directory.display());
            Problem::new("output_failed", fact.into(), format!("ls -ld {}", directory.display()))
        })
    })
}

fn check(config: &Path, role: Option<RoleName>, needs: Option<FeatureLevel>) -> Result<(), Problem> {
    let config = Config::load(config, role)?;
    let Some(needs) = needs else {
        config.check_values()?;
        return crate::run::runtime()?.block_on(crate::preflight::check_machine(&config));
    };
    if needs > LEVEL {
        let fact = format!("the cluster uses feature level {needs}, but this version supports {LEVEL}");
        return Err(Problem::new("old_version", fact.into(), "farmd --version"));
    }
    if config.role == Role::Witness {
        return Ok(());
    }
    farm_dataplane::attach::rehearse().map(drop).map_err(|error| {
        let fact = format!("the filter of this version cannot be used on this machine: {error}");
        Problem::new("filter_refused", fact.into(), "farmctl node restart")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_starts_the_daemon_with_arguments_that_it_knows() {
        let unit = include_str!("../../conf/farmd.service");
        let start =
            unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).expect("the unit starts it");
        let arguments = Arguments::try_parse_from(start.split_whitespace()).expect("known arguments");
        let example = include_str!("../../conf/farmd.toml").lines().next().expect("a first line");
        let installed = arguments.config.display().to_string();
        let stop = unit.lines().find_map(|line| line.strip_prefix("TimeoutStopSec=")?.strip_suffix('s'));
        let stop: u64 = stop.and_then(|s| s.parse().ok()).expect("seconds");
        assert!(
            crate::membership::presence::HAND_OVER_MAX.as_secs() + 5 <= stop,
            "systemd would kill a hand-over"
        );
        assert!(!arguments.check && example.ends_with(&format!("; {installed}.")), "{installed}: {example}");
    }

    #[test]
    fn the_command_of_an_upgrade_keeps_its_options() {
        let arguments =
            Arguments::try_parse_from(["farmd", "packages", "dnf", "-y", "--config", "x"]).unwrap();
        let Some(Part::Packages { command }) = arguments.part else { panic!("another command") };
        assert_eq!(command, ["dnf", "-y", "--config", "x"]);
    }

    #[test]
    fn the_unit_of_a_witness_starts_one() {
        let unit = include_str!("../../conf/farm-witness.service");
        let start =
            unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).expect("the unit starts it");
        let arguments = Arguments::try_parse_from(start.split_whitespace()).expect("known arguments");
        let example = include_str!("../../conf/witness.toml").lines().next().expect("a first line");
        let installed = arguments.config.display().to_string();
        assert!(example.ends_with(&format!("; {installed}.")), "{installed}: {example}");
        assert_eq!(arguments.role, Some(RoleName::Witness));
        // The example must read the secret from the path at which the unit provides it.
        let secret = "secret_file = \"/run/credentials/farm-witness.service/secret\"";
        assert!(
            unit.contains("LoadCredential=secret:")
                && include_str!("../../conf/witness.toml").contains(secret)
        );
        assert!(unit.contains("\nSetCredential=secret:"), "systemd needs the file unless it has a default");
    }
}
