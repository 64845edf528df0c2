//! `farm-lab`: labs from the command line (`farmctl lab` and `farmctl demo` start it).
// The print macros panic if the reader of a pipe has gone.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod args;

use std::io::{ErrorKind, IsTerminal, Write};
use std::os::unix::process::CommandExt;
use std::process::ExitCode;

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use farm_lab::{Lab, LabName, Place, Spec, bench, demo, echo, guardian, page, shell, status, visit};

use crate::args::{Args, Bench, Command, DEFAULT_LAB, Demo, Up};

fn main() -> ExitCode {
    let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "warn".into());
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .log_internal_errors(false)
        .init();
    match run(Args::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            shell::report(&format!("farm-lab: {e:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> Result<()> {
    match command {
        Command::Up(up) => bring_up(up),
        Command::Exec { lab, place, command } => exec(&lab.name, place, &command),
        Command::Cut { lab, place } => Lab::attach(&lab.name)?.cut(place),
        Command::Heal { lab, place } => Lab::attach(&lab.name)?.heal(place),
        Command::Down { lab } => farm_lab::down(&lab.name),
        Command::Status { json } => show_labs(json),
        Command::Demo(demo) => show(demo),
        Command::Bench(bench) => measure(bench),
        Command::Pages { root } => page::write(&root),
        Command::Echo { node, port } => echo::serve(node, port),
        Command::Visit { lab, port } => visit::serve(&Lab::attach(&lab.name)?, port),
        Command::Guard { lab, owner } => guardian::watch(&lab.name, owner),
    }
}

/// Writes to standard output. A reader that has gone, as `head` does, is no error.
fn print(text: &str) -> Result<()> {
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        written => written.context("cannot write the output"),
    }
}

fn bring_up(up: Up) -> Result<()> {
    let spec = Spec {
        name: up.lab.name,
        nodes: up.nodes,
        mode: up.mode,
        profile: up.profile,
        second_network: up.second_network,
        native: up.native,
        witness: up.witness,
        subnets: None,
    };
    let spec = up.subnets.into_iter().fold(spec, Spec::subnets);
    let (lab, name) = (Lab::build(spec.clone())?, spec.name);
    let running = if up.bare { Ok(()) } else { lab.run_farm() };
    let running = running.and_then(|()| up.console.then(|| lab.open_console()).transpose());
    let keep = if running.is_ok() { !up.foreground } else { up.keep_broken };
    let owned = if keep { lab.keep().map(|()| None)? } else { Some(lab) };
    let entrance = running?;
    let exec = if name.as_str() == DEFAULT_LAB { "exec".into() } else { format!("exec --name {name}") };
    print(&format!("lab {name} is up; try:\n"))?;
    print(&format!("  farmctl lab {exec} node1 -- farmctl cluster status\n"))?;
    print(&format!("  farmctl lab {exec} client -- curl -s http://{}/\n", farm_lab::FIRST_VIP))?;
    if let Some(visit::Entrance { url, password }) = entrance {
        print(&format!("\nOpen the console in your browser: {url}\n"))?;
        print(&format!("The link logs you in as {}, with the password {password}\n", visit::USER))?;
    }
    // The guardian takes an owned lab down when this process is ended.
    while owned.is_some() {
        std::thread::park();
    }
    Ok(())
}

/// The picture goes to standard error, the result to standard output.
fn show(args: Demo) -> Result<()> {
    let spec = Spec::new(args.name, args.nodes).mode(args.mode);
    let rows = demo::run(spec, demo::Show { rate: args.rate, picture: std::io::stderr().is_terminal() })?;
    if let Some(out) = &args.out {
        demo::write(&rows, out)?;
    }
    if args.json {
        print(&(serde_json::to_string_pretty(&rows)? + "\n"))?;
    } else {
        print(&format!("\n{}", demo::table(&rows)))?;
        demo::client(&rows).iter().try_for_each(|client| print(&format!("\n{client}\n")))?;
    }
    let too_few = rows.iter().filter(|row| row.too_few).count();
    let failed = rows.iter().filter(|row| !row.recovered).count() - too_few;
    ensure!(failed == 0, "the farm did not recover from {failed} of {} steps", rows.len());
    ensure!(
        too_few == 0,
        "this machine was too busy to judge {too_few} of {} steps: stop other programs and run it again",
        rows.len()
    );
    Ok(())
}

/// Progress goes to standard error, the table to standard output. A missed budget is a result, no failure.
fn measure(args: Bench) -> Result<()> {
    let plan = bench::Plan {
        runs: args.runs.into(),
        labs: args.labs.into(),
        only: args.only,
        busy: std::time::Duration::from_secs(args.seconds_busy),
        name: args.name,
    };
    // What was not measured now stays in the file.
    let before = match plan.only.is_some() && args.out.exists() {
        true => Some(bench::Report::read(&args.out)?),
        false => None,
    };
    let whole = |report: &bench::Report| before.as_ref().map_or(Ok(report.clone()), |b| report.over(b));
    let report = bench::run(&plan, |report| whole(report)?.write(&args.out))?;
    ensure!(!report.figures.is_empty(), "--only names no figure");
    print(&report.table())
}

/// Becomes the command: signals, terminal and exit code are the command's own.
fn exec(name: &LabName, place: Place, command: &[String]) -> Result<()> {
    let [program, args @ ..] = command else { bail!("no command") };
    let error = Lab::attach(name)?.command(place, program)?.args(args).exec();
    bail!("{program} on {place}: {error}")
}

fn show_labs(json: bool) -> Result<()> {
    let labs = status::Labs::read()?;
    print(&if json { serde_json::to_string(&labs)? + "\n" } else { labs.to_string() })
}
