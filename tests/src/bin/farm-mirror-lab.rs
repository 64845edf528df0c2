//! Runs steps in the mirror lab. Inside its guests, the same program is the agent and the ledger.
#![forbid(unsafe_code)]

use std::fmt::Write;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use clap::{Args, Parser, ValueEnum};
use farm_lab::machine::{agent, run_in_guest};
use farm_lab::{Lab, LabName, Place};
use farm_tests::mirror::{
    Application, Campaign, Engine, Fault, Mirror, Module, Scenario, Servers, ledger, storage_state,
};

#[derive(Parser)]
enum Command {
    /// Boot two servers and a witness, run the steps, and take the lab down
    #[command(after_help = steps_help())]
    Run(Run),
    /// Run a script as root on a server of a lab that is up
    Sh { lab: LabName, server: Place, script: String },
    #[command(hide = true)]
    Agent,
    #[command(hide = true)]
    Ledger { directory: PathBuf },
}

#[derive(Args)]
struct Run {
    /// The directory that scripts/guest-disk.sh prints
    #[arg(long)]
    image: PathBuf,
    /// Begin with the latest release, from the directory that scripts/released.sh prints
    #[arg(long)]
    released: Option<PathBuf>,
    /// The name of the lab
    #[arg(long, default_value = "mirror")]
    name: LabName,
    /// Where the logs go after a failure
    #[arg(long)]
    logs: PathBuf,
    /// The timing profile of the cluster
    #[arg(long, default_value = "virtual")]
    profile: String,
    #[command(flatten)]
    campaign: Campaign,
    /// Keep the lab up, also after a failure, and read more steps from the standard input
    #[arg(long)]
    keep: bool,
    steps: Vec<String>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Operation {
    /// Inject --faults faults into the ledger
    Campaign,
    /// Compare both copies of the running module
    Verify,
    /// Remove the running module
    Remove,
    /// Replace the witness by the router as a tie-break
    Router,
    /// Install the current farmd and farmctl on both servers
    Install,
    /// Power both servers on, and repair their network and disks
    Repair,
}

fn steps_help() -> String {
    fn section<T: ValueEnum>(heading: &str) -> String {
        let mut text = format!("{heading}:\n");
        for value in T::value_variants().iter().filter_map(T::to_possible_value) {
            let _ =
                writeln!(text, "  {:26}{}", value.get_name(), value.get_help().cloned().unwrap_or_default());
        }
        text
    }
    let sections = [
        section::<Engine>("Steps that choose the engine of the next modules"),
        section::<Application>("Steps that start a module under load"),
        section::<Fault>("Faults of that module"),
        section::<Scenario>("Scenarios, while no module runs"),
        section::<Operation>("Other steps"),
    ];
    sections.join("\n")
}

struct Runner<'a> {
    options: &'a Run,
    servers: &'a Servers,
    engine: Engine,
    mirror: Option<Mirror<'a>>,
}

impl<'a> Runner<'a> {
    fn run(&mut self, steps: &str) -> Result<()> {
        steps.split_whitespace().try_for_each(|step| self.report(step, |runner| runner.step(step)))
    }

    fn report(&mut self, step: &str, work: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let (began, logs) = (Instant::now(), &self.options.logs);
        if let Err(error) = work(self) {
            let saved = self
                .servers
                .save_logs(logs)
                .map_or_else(|error| error.to_string(), |()| logs.display().to_string());
            return Err(error.context(format!("{step} failed (logs: {saved})")));
        }
        println!("{step}: ok ({} s)", began.elapsed().as_secs());
        Ok(())
    }

    fn step(&mut self, step: &str) -> Result<()> {
        if let Ok(engine) = Engine::from_str(step, false) {
            self.engine = engine;
        } else if let Ok(application) = Application::from_str(step, false) {
            self.mirror = Some(Mirror::start(Module::define(self.servers, application, self.engine)?)?);
        } else if let Ok(fault) = Fault::from_str(step, false) {
            fault.inject(self.mirror()?)?;
        } else if let Ok(scenario) = Scenario::from_str(step, false) {
            scenario.run(self.servers, self.engine)?;
        } else if let Ok(operation) = Operation::from_str(step, false) {
            self.operate(operation)?;
        } else {
            bail!("unknown step: --help lists them");
        }
        Ok(())
    }

    fn operate(&mut self, operation: Operation) -> Result<()> {
        let servers = self.servers;
        match operation {
            Operation::Campaign => self.options.campaign.run(self.mirror()?),
            Operation::Verify => self.mirror()?.module.command(&servers.guests[0], "verify --wait").map(drop),
            Operation::Remove => {
                println!("    all {} acknowledged writes were found", self.mirror()?.judge.check()?);
                self.mirror.take().map_or(Ok(()), |mirror| mirror.module.remove())
            }
            Operation::Router => servers.replace_witness_by_router(),
            Operation::Install => servers.install().and_then(|()| servers.await_tolerance()),
            Operation::Repair => servers.guests.iter().try_for_each(|guest| {
                guest.disk.fail(Vec::new());
                servers.lab.heal(guest.place)?;
                guest.power_on()?;
                guest.thaw()
            }),
        }
    }

    fn mirror(&self) -> Result<&Mirror<'a>> {
        self.mirror.as_ref().context("no module runs: start one with the step ledger, postgresql or mariadb")
    }
}

fn run(options: &Run) -> Result<()> {
    options.campaign.validate()?;
    let servers = Servers::build(options.name.clone(), &options.image, options.released.as_deref())?;
    let mut runner = Runner { options, servers: &servers, engine: Engine::Drbd, mirror: None };
    let mut result = runner
        .report("boot", |_| servers.start(&options.profile))
        .and_then(|()| runner.run(&options.steps.join(" ")));
    if !options.keep {
        return result;
    }
    loop {
        if let Err(error) = &result {
            println!("{error:#}");
        }
        println!("lab {} is up: enter steps, or end the input", options.name);
        let Some(line) = std::io::stdin().lines().next() else { return result };
        result = runner.run(&line?);
    }
}

fn main() -> Result<()> {
    match Command::parse() {
        Command::Run(options) => run(&options),
        Command::Sh { lab, server, script } => {
            run_in_guest(&Lab::attach(&lab)?, server, &script).map(|output| print!("{output}"))
        }
        Command::Agent => agent::serve(storage_state),
        Command::Ledger { directory } => ledger::serve(&directory),
    }
}
