//! `farmctl module start | stop | restart | stopstart | mount | unmount`.

use std::time::Duration;

use clap::Args;
use farm_proto::v1::{self, ModuleAction};
use tokio::time::timeout;

use crate::client::{Daemon, ORDINARY, follow};
use crate::cmd::status;
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::render;
use crate::values::{module_name, name};
use crate::view::goal::{Goal, Progress, Reason, cause};
use crate::view::mirror::MirrorView;

/// Timeout of `--wait`: twice that of a script.
pub(super) const WAIT: Duration = Duration::from_secs(10 * 60);

/// The module, and where.
#[derive(Debug, Args)]
pub struct Which {
    /// The module
    #[arg(value_parser = module_name)]
    module: String,
    /// Only on this node [default: all]
    #[arg(long, value_parser = name)]
    node: Option<String>,
    /// Wait until it is done or has failed
    #[arg(long)]
    wait: bool,
}

/// The same for commands that stop the application.
#[derive(Debug, Args)]
pub struct Stopped {
    #[command(flatten)]
    which: Which,
    /// Cut open connections instead of draining them; also ends a drain in progress
    #[arg(long)]
    no_drain: bool,
}

impl Stopped {
    pub(super) fn module(&self) -> &str {
        &self.which.module
    }
}

impl From<Which> for Stopped {
    fn from(which: Which) -> Self {
        Self { which, no_drain: false }
    }
}

/// The mirror of `mount` and `unmount`, which always wait.
#[derive(Debug, Args)]
pub struct Volume {
    /// The module
    #[arg(value_parser = module_name)]
    module: String,
    /// Accepted as for the other commands
    #[arg(long = "wait", hide = true)]
    _wait: bool,
}

impl From<Volume> for Stopped {
    fn from(Volume { module, .. }: Volume) -> Self {
        Which { module, node: None, wait: true }.into()
    }
}

pub(super) async fn run(
    stopped: Stopped,
    action: ModuleAction,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let (daemon, module) = (Daemon::connect(global).await?, stopped.which.module.clone());
    let answer = control(&daemon, stopped, action, global).await?;
    out.show(&answer, || render::controlled(&module, action, &answer))?;
    Ok(exit_of(&answer))
}

pub(super) async fn mount(volume: Volume, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let (daemon, module) = (Daemon::connect(global).await?, volume.module.clone());
    let answer = control(&daemon, volume.into(), ModuleAction::Mount, global).await?;
    let status = status(&daemon).await?;
    let mut said = render::controlled(&module, ModuleAction::Mount, &answer);
    if let Some(server) = MirrorView::named(&status, &module).and_then(|mirror| mirror.mounted_only()) {
        let node = server.name;
        said += &format!(
            "the data of {module} is in its directories on {node}\n  next: farmctl module start {module}\n"
        );
    }
    out.show(&answer, || said)?;
    Ok(exit_of(&answer))
}

fn exit_of(answer: &v1::ModuleControlResponse) -> Exit {
    if answer.nodes.iter().any(|node| !node.failed.is_empty()) { Exit::Refused } else { Exit::Done }
}

/// Sends the request, and waits for its result if it should.
async fn control(
    daemon: &Daemon,
    stopped: Stopped,
    action: ModuleAction,
    global: &Global,
) -> Result<v1::ModuleControlResponse, Error> {
    let Stopped { which: Which { module, node, wait }, no_drain } = stopped;
    let request = v1::ModuleControlRequest {
        module: module.clone(),
        node: node.unwrap_or_default(),
        action: action.into(),
        no_drain,
        ..v1::ModuleControlRequest::default()
    };
    let answer = daemon.call(ORDINARY, async |mut c| c.module_control(request).await).await?;
    if wait {
        let goal = Goal::control(action, &module, &answer.nodes);
        let mut last = None;
        let arrived = |status: &v1::StatusResponse| {
            let step = goal.check(status);
            if let Reason::Application(life) = &step.reason {
                last = Some(format!(
                    "{module} on {} is still in {step}",
                    render::Names::of(status).name(life.node)
                ));
            }
            match (step.progress, step.reason) {
                (Progress::Done, _) => Ok(Some(())),
                (Progress::Failed, Reason::Application(life)) => Err(elsewhere(&module, life, status).into()),
                (Progress::Failed | Progress::Running, _) => Ok(None),
            }
        };
        let waited = wait_for(daemon, global.timeout.or(Some(WAIT)), arrived).await;
        waited.map_err(|error| match (error, last) {
            (Error::Problem(problem), Some(last)) if problem.code == "timeout" => {
                Problem { fact: format!("{}; {last}", problem.fact), ..problem }.into()
            }
            (error, _) => error,
        })?;
    }
    Ok(answer)
}

/// Follows the status until `outcome` returns a value or an error.
pub(super) async fn wait_for<T>(
    daemon: &Daemon,
    limit: Option<Duration>,
    mut outcome: impl FnMut(&v1::StatusResponse) -> Result<Option<T>, Error>,
) -> Result<T, Error> {
    // On TCP, a stream may begin with a status from before the request. This call replaces that one.
    status(daemon).await?;
    let mut stream = daemon.call(ORDINARY, async |mut c| c.watch(v1::StatusRequest {}).await).await?;
    let waiting = async {
        loop {
            if let Some(value) = outcome(&follow(&mut stream).await?)? {
                return Ok(value);
            }
        }
    };
    match limit {
        Some(limit) => timeout(limit, waiting).await.map_err(|_| Problem::timeout(limit))?,
        None => waiting.await,
    }
}

pub(super) fn elsewhere(module: &str, life: &v1::ModuleLife, status: &v1::StatusResponse) -> Problem {
    let node = render::Names::of(status).name(life.node);
    let fact = format!("{module} on {node} is {}: {}", render::life(life), cause(life));
    Problem::new(
        Exit::Refused,
        "module_failed",
        fact,
        format!("farmctl module applog {module} --node {node}"),
    )
}
