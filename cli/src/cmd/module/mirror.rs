//! `farmctl module swap | prim | verify`.

use std::io::{IsTerminal, stdin};

use clap::Args;
use farm_proto::v1;

use super::control::{WAIT, elsewhere, wait_for};
use crate::client::{Daemon, LONG, ORDINARY};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;
use crate::input::confirm;
use crate::output::Output;
use crate::render::mirror::{progress, verified};
use crate::values::{module_name, name};
use crate::view::goal::{Goal, LongAction, Progress, Reason};
use crate::view::mirror::{MirrorView, percent_done};
use crate::view::standby;

/// The arguments of all three commands.
#[derive(Debug, Args)]
pub struct MirrorArgs {
    /// The module
    #[arg(value_parser = module_name)]
    module: String,
    /// Wait until it is done or has failed
    #[arg(long)]
    wait: bool,
    /// Dry run: only check whether it is possible now
    #[arg(long)]
    dry_run: bool,
}

/// Arguments of `farmctl module prim`.
#[derive(Debug, Args)]
pub struct Prim {
    #[command(flatten)]
    mirror: MirrorArgs,
    /// The server
    #[arg(value_parser = name)]
    node: String,
    /// Also if its data is outdated. Shows what would be lost, and asks for confirmation
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(long, requires = "force")]
    yes: bool,
}

pub(super) async fn swap(args: MirrorArgs, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let request = v1::ModuleSwapRequest { module: args.module.clone(), dry_run: args.dry_run };
    let change = daemon.call(ORDINARY, async |mut c| c.module_swap(request).await).await?;
    report(&daemon, &args, &change, global, out).await
}

pub(super) async fn prim(prim: Prim, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let (daemon, args) = (Daemon::connect(global).await?, &prim.mirror);
    let change =
        if prim.force { force(&daemon, &prim, out).await? } else { choose(&daemon, &prim, out).await? };
    report(&daemon, args, &change, global, out).await
}

async fn choose(daemon: &Daemon, prim: &Prim, out: &mut Output<'_>) -> Result<v1::PrimaryChange, Error> {
    let Prim { mirror: MirrorArgs { module, dry_run, .. }, node, .. } = prim;
    let request = |dry_run| v1::ModulePrimRequest { module: module.clone(), node: node.clone(), dry_run };
    let mut was_shown = false;
    if !*dry_run && has_person(out) {
        let asked = request(true);
        let plan = daemon.call(LONG, async |mut c| c.module_prim(asked).await).await?;
        show_copies(&plan, out)?;
        if plan.peer_may_be_newer && !confirm() {
            return Err(not_confirmed(format!("farmctl module prim {module} NODE")));
        }
        was_shown = true;
    }
    let chosen = request(*dry_run);
    let change = daemon.call(LONG, async |mut c| c.module_prim(chosen).await).await?;
    if !was_shown {
        show_copies(&change, out)?;
    }
    Ok(change)
}

/// A script is not stopped by files that were merely installed later on the peer.
fn has_person(out: &Output<'_>) -> bool {
    out.terminal && !out.json && stdin().is_terminal()
}

fn not_confirmed(cure: String) -> Error {
    Problem::new(Exit::Refused, "not_confirmed", "not confirmed: nothing was changed", cure).into()
}

fn show_copies(change: &v1::PrimaryChange, out: &mut Output<'_>) -> Result<(), Error> {
    if !change.copies.is_empty() && !out.json {
        out.line(&change.copies)?;
    }
    Ok(())
}

async fn force(daemon: &Daemon, prim: &Prim, out: &mut Output<'_>) -> Result<v1::PrimaryChange, Error> {
    let Prim { mirror: MirrorArgs { module, dry_run, .. }, node, yes, .. } = prim;
    let request = |dry_run, generation| v1::ModuleForceRequest {
        module: module.clone(),
        node: node.clone(),
        dry_run,
        generation,
    };
    let asked = request(true, String::new());
    let plan = daemon.call(LONG, async |mut c| c.module_force(asked).await).await?;
    show_copies(&plan, out)?;
    if !plan.loss.is_empty() && !out.json {
        out.line(&format!("DATA LOSS: {}", plan.loss))?;
    }
    if *dry_run {
        return Ok(plan);
    }
    // With --json the loss has not been shown, so there is nothing that an answer could refer to.
    let is_safe = plan.loss.is_empty() && !(plan.peer_may_be_newer && has_person(out));
    if !(is_safe || *yes || (!out.json && confirm())) {
        return Err(not_confirmed(format!("farmctl module prim {module} {node} --force --yes")));
    }
    let confirmed = request(false, plan.generation);
    daemon.call(LONG, async |mut c| c.module_force(confirmed).await).await
}

async fn report(
    daemon: &Daemon,
    args: &MirrorArgs,
    change: &v1::PrimaryChange,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let (module, to) = (&args.module, &change.to);
    let role = if change.standby { "the active server" } else { "the primary" };
    let said = if args.dry_run {
        format!("{to} would be {role} of {module}\ndry run: nothing was changed\n")
    } else if args.wait {
        let goal = Goal::on(LongAction::Primary, module, to);
        wait_for(daemon, global.timeout.or(Some(WAIT)), |status| Ok(takeover(&goal, status)?)).await?;
        format!("{to} is {role} of {module}\n")
    } else {
        format!("requested {to} as {role} of {module}\n")
    };
    out.show(change, || said)?;
    Ok(Exit::Done)
}

/// `None` while the takeover is in progress.
fn takeover(goal: &Goal, status: &v1::StatusResponse) -> Result<Option<()>, Problem> {
    let (step, module) = (goal.check(status), &goal.module);
    let (role, primary) = match standby::named(status, module) {
        Some((_, standby)) => ("the active server", &standby.active),
        None => ("the primary", &find(status, module)?.agreed.primary),
    };
    match (step.progress, step.reason) {
        (Progress::Running, _) => Ok(None),
        (Progress::Done, _) => Ok(Some(())),
        (Progress::Failed, Reason::Application(life)) => Err(elsewhere(module, life, status)),
        (Progress::Failed, _) => {
            let fact = format!("{} did not take over: {role} of {module} is {primary}", goal.nodes[0]);
            Err(Problem::new(Exit::Refused, "module_failed", fact, format!("farmctl module log {module}")))
        }
    }
}

pub(super) async fn verify(args: MirrorArgs, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let (daemon, MirrorArgs { module, wait, dry_run }) = (Daemon::connect(global).await?, args);
    let request = v1::ModuleVerifyRequest { module: module.clone(), dry_run };
    let begun = daemon.call(ORDINARY, async |mut c| c.module_verify(request).await).await?;
    if dry_run || !wait {
        let said = if dry_run {
            format!("{module} can be verified\ndry run: nothing was changed\n")
        } else {
            format!("{} compares both copies of {module}\n  next: farmctl module show {module}\n", begun.node)
        };
        out.show(&begun, || said)?;
        return Ok(Exit::Done);
    }
    let (goal, mut shown) = (Goal::verify(&module, &begun), 0);
    // A large volume takes hours, so only `--timeout` limits the wait.
    let result = wait_for(&daemon, global.timeout, |status| {
        let mirror = find(status, &module)?;
        if let Some(done) = mirror.verifying().filter(|done| percent_done(*done) > shown) {
            shown = percent_done(done);
            out.hint(&progress(done))?;
        }
        let step = goal.check(status);
        match (step.progress, step.reason) {
            (_, Reason::Verified(result)) => Ok(Some(result)),
            (Progress::Running, _) => Ok(None),
            (Progress::Done | Progress::Failed, _) => Err(interrupted(&module).into()),
        }
    });
    let result = result.await?;
    out.show(&result, || format!("{module}: {}\n", verified(result)))?;
    Ok(if result.different_bytes == 0 { Exit::Done } else { Exit::Failed })
}

fn interrupted(module: &str) -> Problem {
    let fact = format!("the verification of {module} ended without a result");
    Problem::new(Exit::Unknown, "verify_interrupted", fact, format!("farmctl module log {module}"))
}

fn find<'a>(status: &'a v1::StatusResponse, module: &str) -> Result<MirrorView<'a>, Problem> {
    MirrorView::named(status, module).ok_or_else(|| {
        Problem::new(
            Exit::Refused,
            "unknown_module",
            format!("there is no module {module}"),
            "farmctl module list",
        )
    })
}
