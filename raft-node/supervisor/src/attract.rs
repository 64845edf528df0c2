//! Runs the script `attract` for the routed addresses of which this node is the holder.
//!
//! ```text
//!            fails              fails ─▶ red, then again after a pause
//!  check ───────────▶ take ─────┤
//!    ▲ │ passes                 │ succeeds
//!    └─┴────────────────────────┘
//! ```
//!
//! The check never ends, because a call of a former holder may take effect late. The script only decides where packets
//! arrive. The filter decides who accepts them, so two holders at once harm no promise.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use farm_core::code::ConditionCode;
use farm_core::model::{ModuleName, Revision};
use farm_core::resource::Verdict;
use farm_core::routed::Attract;
use farm_core::{Fact, fact};
use farm_host::applog;
use farm_host::cgroup::Cgroup;
use farm_host::check::{self, Program};
use farm_module::{ATTRACT, Definition};
use farm_proto::v1;
use futures::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::{Context, Home, LOG_LIMITS, verdict};

/// The longest pause between two calls.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The first pause after a move or a failure. It doubles, so that a late call is soon undone, and an API that is down is not
/// flooded.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Timeout of `check`.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a holder without a lease looks whether it has one.
const LEASE_POLL: Duration = Duration::from_millis(100);

/// The addresses that are not known to be at this node, although it is their holder.
#[derive(Default)]
pub(crate) struct Attraction(Mutex<BTreeMap<IpAddr, (Instant, v1::Condition)>>);

/// What this node holds of one module.
#[derive(Clone, PartialEq, Eq)]
struct Held {
    revision: Revision,
    vips: Vec<IpAddr>,
}

impl Attraction {
    pub(crate) fn conditions(&self) -> Vec<v1::Condition> {
        let aged = |(since, condition): &(Instant, v1::Condition)| v1::Condition {
            since_ms: u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX),
            ..condition.clone()
        };
        self.lock().values().map(aged).collect()
    }

    /// Runs the scripts below the cgroup `root`. A script is killed when this node stops being the holder, or gets a new revision.
    pub(crate) async fn run(self: Arc<Self>, context: Arc<Context>, root: String) {
        let mut states = context.cluster.states();
        let mut running: BTreeMap<ModuleName, (Held, JoinSet<()>)> = BTreeMap::new();
        loop {
            states.mark_unchanged();
            let wanted = held(&context);
            for (name, (before, mut task)) in std::mem::take(&mut running) {
                if wanted.get(&name) == Some(&before) {
                    running.insert(name, (before, task));
                    continue;
                }
                task.shutdown().await;
                self.lock().retain(|vip, _| !before.vips.contains(vip));
                Home::of(&context.settings.data_dir, &name).for_attract().prune_revisions(&[]);
            }
            for (name, held) in wanted {
                running.entry(name.clone()).or_insert_with(|| {
                    let holder = Holder {
                        attraction: self.clone(),
                        context: context.clone(),
                        name,
                        root: root.clone(),
                    };
                    let mut task = JoinSet::new();
                    task.spawn(holder.run(held.clone()));
                    (held, task)
                });
            }
            if states.changed().await.is_err() {
                return;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<IpAddr, (Instant, v1::Condition)>> {
        // Every change of the map is atomic, so a panic cannot leave it inconsistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn held(context: &Context) -> BTreeMap<ModuleName, Held> {
    let (snapshot, me) = (context.cluster.snapshot(), context.cluster.me());
    let mut found = BTreeMap::new();
    for (name, module) in snapshot.state.modules.iter().filter(|(_, module)| module.holder() == Some(me)) {
        let by_script = module.routed().filter(|(_, routing)| routing.attract == Attract::Script);
        let vips: Vec<IpAddr> = by_script.map(|(vip, _)| vip.ip).collect();
        let newest = module.definition.as_ref().and_then(|definition| definition.revisions.last());
        if let Some(revision) = newest.filter(|_| !vips.is_empty()) {
            found.insert(name.clone(), Held { revision: revision.clone(), vips });
        }
    }
    found
}

/// This node as the holder of the addresses of one module.
struct Holder {
    attraction: Arc<Attraction>,
    context: Arc<Context>,
    name: ModuleName,
    root: String,
}

/// The script on disk.
struct Script {
    definition: Definition,
    files: PathBuf,
    cgroups: PathBuf,
}

impl Holder {
    async fn run(self, held: Held) {
        // A node that replays its log may find itself as the holder of long ago.
        self.wait_for_lease().await;
        let script = loop {
            match self.write(&held.revision) {
                Ok(script) => break script,
                Err(why) => held.vips.iter().for_each(|vip| self.report_failure(*vip, why.clone())),
            }
            sleep(PAUSE_MIN).await;
        };
        join_all(held.vips.iter().map(|vip| self.hold(&script, *vip))).await;
    }

    /// The files have a directory of their own, because the module may have no keeper, or one that runs another revision.
    fn write(&self, revision: &Revision) -> Result<Script, Fact> {
        let files = self.context.cluster.vault().files(revision).map_err(Fact::foreign)?;
        let definition = Definition::parse(&self.name.0, files)
            .map_err(|found| Fact::foreign(found.first().map(ToString::to_string).unwrap_or_default()))?;
        let (home, visibility) = (self.home(), definition.visibility.unwrap_or_default());
        let own = home.make_for_attract().map_err(Fact::foreign)?;
        own.prune_revisions(&[revision.number]);
        let files = own.write(revision.number, &definition.files, visibility).map_err(Fact::foreign)?;
        let cgroups = Cgroup::open(&format!("{}/{ATTRACT}", self.root)).map_err(Fact::foreign)?;
        Ok(Script { definition, files, cgroups: cgroups.path().to_owned() })
    }

    async fn hold(&self, script: &Script, vip: IpAddr) {
        let (timeout, mut pause) = (script.definition.scripts.start, PAUSE_MIN);
        // When the first `take` succeeded that has had no effect yet.
        let mut taken_at: Option<Instant> = None;
        loop {
            if self.call(script, "check", vip, CHECK_TIMEOUT).await.is_ok() {
                if self.attraction.lock().remove(&vip).is_some() {
                    pause = PAUSE_MIN;
                }
                taken_at = None;
            } else {
                self.report_move(vip);
                let taken = self.call(script, "take", vip, timeout).await;
                self.log(&format!(
                    "take {vip}: {}",
                    taken.as_ref().err().map_or("ok", |why| why.text.as_str())
                ));
                match (taken, taken_at) {
                    (Err(why), _) => self.report_failure(vip, why),
                    (Ok(()), Some(at)) if at.elapsed() >= timeout => {
                        self.report_failure(
                            vip,
                            fact!("attract_without_effect", "take succeeds, but check keeps failing"),
                        );
                    }
                    (Ok(()), Some(_)) => {}
                    (Ok(()), None) => (taken_at, pause) = (Some(Instant::now()), PAUSE_MIN),
                }
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Runs `attract VERB ADDRESS` once this node has a lease. The error has the first line of its output.
    async fn call(&self, script: &Script, verb: &str, vip: IpAddr, timeout: Duration) -> Result<(), Fact> {
        self.wait_for_lease().await;
        let own: [(&str, OsString); 7] = [
            ("FARM_MODULE", self.name.0.clone().into()),
            ("FARM_NODE", self.context.settings.name.clone().into()),
            ("FARM_ETC", script.files.clone().into()),
            ("FARM_BIN", script.files.join("bin").into()),
            ("FARM_VAR", self.home().var().into()),
            ("FARM_VIP", vip.to_string().into()),
            ("LC_ALL", "C.UTF-8".into()),
        ];
        let given =
            script.definition.env.iter().map(|(name, value)| (OsString::from(name), OsString::from(value)));
        let program = Program {
            program: script.files.join("bin").join(ATTRACT),
            arguments: vec![verb.into(), vip.to_string().into()],
            environment: own
                .into_iter()
                .map(|(name, value)| (OsString::from(name), value))
                .chain(given)
                .collect(),
            directory: script.files.clone(),
            cgroup: script.cgroups.join(vip.to_string()),
        };
        match verdict(check::program(&program, timeout).await) {
            Verdict::Good => Ok(()),
            Verdict::Bad(why) | Verdict::Unknown(why) => Err(why),
        }
    }

    async fn wait_for_lease(&self) {
        while !self.context.network.has_lease() {
            sleep(LEASE_POLL).await;
        }
    }

    /// A failure stays until a check passes.
    fn report_move(&self, vip: IpAddr) {
        let cause =
            fact!("attracting", "{vip} is being moved to {node}", vip, node = self.context.settings.name);
        let condition = self.condition(ConditionCode::Attracting, vip, cause);
        self.attraction.lock().entry(vip).or_insert((Instant::now(), condition));
    }

    fn report_failure(&self, vip: IpAddr, why: Fact) {
        let cause = fact!(
            "attract_failed",
            "bin/attract of {module} cannot move {vip} to {node}: {why}",
            module = self.name,
            vip,
            node = self.context.settings.name,
            why
        );
        let condition = self.condition(ConditionCode::AttractFailed, vip, cause);
        let mut all = self.attraction.lock();
        let since = all.get(&vip).map_or_else(Instant::now, |(since, _)| *since);
        all.insert(vip, (since, condition));
    }

    fn condition(&self, code: ConditionCode, vip: IpAddr, cause: Fact) -> v1::Condition {
        let next = format!("farmctl module applog {} --node {}", self.name, self.context.settings.name);
        farm_wire::condition(code, &vip.to_string(), cause, &next)
    }

    fn log(&self, line: &str) {
        if let Err(error) = applog::append(&self.home().log(), ATTRACT, line, &LOG_LIMITS) {
            tracing::warn!(%error, "the application log of a module cannot be written");
        }
    }

    fn home(&self) -> Home {
        Home::of(&self.context.settings.data_dir, &self.name)
    }
}
