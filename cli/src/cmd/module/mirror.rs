//! `farmctl module swap | prim | verify`.

use clap::Args;
use farm_proto::v1;

use super::control::{WAIT, elsewhere, wait_for};
use crate::args::Global;
use crate::client::{Daemon, LONG, ORDINARY};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::input::confirm;
use crate::output::Output;
use crate::render::mirror::{progress, verified};
use crate::values::{module_name, name};
use crate::view::mirror::{MirrorView, has_all_clients, in_transition, percent_done};

/// The arguments of all three commands.
#[derive(Debug, Args)]
pub struct MirrorArgs {
    /// The mirror module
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
    let change = if prim.force {
        force(&daemon, &prim, out).await?
    } else {
        let request =
            v1::ModulePrimRequest { module: args.module.clone(), node: prim.node, dry_run: args.dry_run };
        daemon.call(LONG, async |mut c| c.module_prim(request).await).await?
    };
    report(&daemon, args, &change, global, out).await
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
    let plan = daemon.call(ORDINARY, async |mut c| c.module_force(asked).await).await?;
    if !plan.loss.is_empty() && !out.json {
        out.line(&format!("DATA LOSS: {}", plan.loss))?;
    }
    if *dry_run {
        return Ok(plan);
    }
    // With --json the loss has not been shown, so there is nothing that an answer could refer to.
    if !(plan.loss.is_empty() || *yes || (!out.json && confirm())) {
        let cure = format!("farmctl module prim {module} {node} --force --yes");
        return Err(
            Problem::new(Exit::Refused, "not_confirmed", "not confirmed: nothing was changed", cure).into()
        );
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
    let said = if args.dry_run {
        format!("{to} would be the primary of {module}\ndry run: nothing was changed\n")
    } else if args.wait {
        wait_for(daemon, global.timeout.or(Some(WAIT)), |status| {
            Ok(has_taken_over(status, module, change)?.then_some(()))
        })
        .await?;
        format!("{to} is the primary of {module}\n")
    } else {
        format!("requested {to} as the primary of {module}\n")
    };
    out.show(change, || said)?;
    Ok(Exit::Done)
}

/// Whether the application serves its clients on the new primary. It is an error if that will not happen.
fn has_taken_over(
    status: &v1::StatusResponse,
    module: &str,
    change: &v1::PrimaryChange,
) -> Result<bool, Problem> {
    let mirror = find(status, module)?;
    let life = mirror.server(&change.to).and_then(|server| server.life);
    let serving = mirror.active().filter(|server| server.is_ready());
    match (serving, life) {
        (Some(server), Some(life)) if server.name == change.to => Ok(has_all_clients(status, life)),
        (_, Some(life)) if !in_transition(life) && (life.failed || !life.wanted) => {
            Err(elsewhere(module, life, status))
        }
        _ if mirror.agreed.primary != change.to && !mirror.agreed.handover => {
            let fact = format!(
                "{} did not take over: the primary of {module} is {}",
                change.to, mirror.agreed.primary
            );
            Err(Problem::new(Exit::Refused, "module_failed", fact, format!("farmctl module log {module}")))
        }
        _ => Ok(false),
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
    let mut shown = 0;
    // A large volume takes hours, so only `--timeout` limits the wait.
    let result = wait_for(&daemon, global.timeout, |status| {
        let mirror = find(status, &module)?;
        if let Some(done) = mirror.verifying().filter(|done| percent_done(*done) > shown) {
            shown = percent_done(done);
            out.hint(&progress(done))?;
        }
        Ok(result_of(&mirror, &begun)?)
    });
    let result = result.await?;
    out.show(&result, || format!("{module}: {}\n", verified(result)))?;
    Ok(if result.different_bytes == 0 { Exit::Done } else { Exit::Failed })
}

/// `None` while the verification runs.
fn result_of(
    mirror: &MirrorView<'_>,
    begun: &v1::ModuleVerifyResponse,
) -> Result<Option<v1::Verification>, Problem> {
    match mirror.server(&begun.node).and_then(|server| server.life).map(|life| life.replica.as_ref()) {
        Some(Some(replica)) if replica.verified != begun.previous => Ok(replica.verified),
        Some(Some(replica)) if replica.verify.is_some() => Ok(None),
        // A busy server can miss one status.
        None if mirror.agreed.primary == begun.node => Ok(None),
        _ => {
            let fact = format!("the verification of {} ended without a result", mirror.name);
            Err(Problem::new(
                Exit::Unknown,
                "verify_interrupted",
                fact,
                format!("farmctl module log {}", mirror.name),
            ))
        }
    }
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
