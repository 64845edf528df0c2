//! The keeper's side of a standby module: carries out the orders of [`Tenure`].

use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, Instant};

use farm_consensus::Cluster;
use farm_core::code::EventCode;
use farm_core::command::Command;
use farm_core::life::{Duty, Input, Run, Script, State};
use farm_core::model::{ModuleKind, ModuleName};
use farm_core::standby::{KILL_AFTER, Orders, Situation, StandbyEntry, Tenure};
use farm_core::state::ClusterState;
use farm_core::time::BootTime;
use farm_core::{Fact, fact};
use farm_host::cgroup::Cgroup;
use farm_telemetry::journal::now_ms;
use tokio::sync::watch;
use tokio::time::sleep;

use super::{AbortOnDrop, ActiveKeeper};
use crate::Context;
use crate::memory::Memory;
use crate::scripts::ScriptRunner;

/// How often a server that is chosen, or runs the application, looks at its lease.
const LEASE_POLL: Duration = Duration::from_millis(100);
/// Pause before an entry is proposed again.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The cgroup of `start_prim` and `start_second`, below that of the module.
const ROLE_GROUP: &str = "role";

/// The runtime state of a standby module.
pub(super) struct Standing {
    tenure: Tenure,
    /// The zero of the times in `tenure`. The wall clock may be set back, so it must not decide when to stop.
    origin: Instant,
    orders: Orders,
    entry: watch::Sender<Option<StandbyEntry>>,
    /// `stop_after` has passed, so no step waits for the cluster any more.
    expired: watch::Sender<bool>,
    /// When to kill the processes of the role; `None` if no kill is pending.
    kill_at: Option<BootTime>,
    /// Why the role was last given up, if not by the cluster's choice.
    pub(super) why: Option<Fact>,
    _proposer: AbortOnDrop,
}

impl Standing {
    fn now(&self) -> BootTime {
        BootTime(u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }
}

/// Waits until the orders may have changed without an event.
pub(super) async fn poll(is_needed: bool) {
    if is_needed { sleep(LEASE_POLL).await } else { pending().await }
}

fn kill(group: &Cgroup, module: &ModuleName) {
    if let Err(error) = group.kill() {
        tracing::error!(%error, %module, "an application without a lease cannot be killed");
    }
}

/// Proposes `entry` until it is withdrawn.
async fn propose(context: Arc<Context>, name: ModuleName, mut entry: watch::Receiver<Option<StandbyEntry>>) {
    loop {
        let wanted = *entry.borrow_and_update();
        let attempt = async {
            let Some(wanted) = wanted else { return pending().await };
            // The keeper reads the result from the state.
            let _ = context.proposer.propose_and_learn(Command::any(wanted.of(&name))).await;
            sleep(RETRY_INTERVAL).await;
        };
        tokio::select! {
            () = attempt => {}
            changed = entry.changed() => if changed.is_err() { return },
        }
    }
}

impl ActiveKeeper {
    /// `None` unless the module is a standby module.
    pub(super) fn start_standing(&self, memory: &Memory) -> Option<Standing> {
        if self.newest.definition.kind != ModuleKind::Standby {
            return None;
        }
        let (entry, entries) = watch::channel(None);
        let proposing = propose(self.keeper.context.clone(), self.keeper.name.clone(), entries);
        let adopted = memory.token.filter(|_| self.life.role() == Some(Duty::Prim));
        Some(Standing {
            // Every claim needs an entry of the log, so a run makes fewer than a thousand in a millisecond.
            tenure: Tenure::new(BootTime(0), now_ms() * 1000, adopted),
            origin: Instant::now(),
            orders: Orders::default(),
            entry,
            expired: watch::Sender::new(false),
            kill_at: None,
            why: None,
            _proposer: AbortOnDrop(tokio::spawn(proposing).abort_handle()),
        })
    }

    /// Decides again, and tells the lifecycle its role.
    pub(super) fn follow_tenure(&mut self) {
        // Taking or leaving a role changes the situation, so a second round follows at once.
        for _ in 0..2 {
            let Some(orders) = self.decide() else { return };
            self.handle(Input::Role(orders.role));
            self.enforce(orders);
        }
    }

    fn decide(&mut self) -> Option<Orders> {
        let now = self.standing.as_ref()?.now();
        let context = &self.keeper.context;
        let has_lease = context.network.has_lease();
        let snapshot = context.cluster.snapshot();
        let module = snapshot.state.modules.get(&self.keeper.name)?;
        self.life.set_exclusive(module.exclusive().is_some());
        let me = context.cluster.me();
        let own = Situation {
            me,
            has_lease,
            stays: self.life.stays_up(),
            is_prepared: self.life.has_base() && self.supervision.base_passes(),
            runs: self.life.role() == Some(Duty::Prim),
            is_eligible: snapshot
                .state
                .nodes
                .get(&me)
                .is_some_and(|node| snapshot.state.is_eligible(node, module)),
            is_alone: !has_successor(&context.cluster, &snapshot.state, &self.keeper.name),
        };
        Some(self.standing.as_mut()?.tenure.decide(now, module, &own))
    }

    fn enforce(&mut self, orders: Orders) {
        let group = self.role_group();
        let Some(standing) = &mut self.standing else { return };
        let before = std::mem::replace(&mut standing.orders, orders);
        standing.entry.send_if_modified(|entry| std::mem::replace(entry, orders.entry) != orders.entry);
        standing.expired.send_replace(orders.kill_at.is_some());
        if orders.kill_at != before.kill_at {
            standing.kill_at = orders.kill_at;
        }
        let now = standing.now();
        if standing.kill_at.take_if(|at| now >= *at).is_some() {
            kill(&group, &self.keeper.name);
        }
        if orders.role == Some(Duty::Prim) {
            standing.why = None;
        }
        if orders.kill_at.is_some() && before.kill_at.is_none() {
            let why = fact!(
                "standby_expired",
                "this server has had no lease for {module} for {stop_after} (stop_after), so it stops the application",
                module = self.keeper.name,
                stop_after = self.newest.definition.stop_after.unwrap_or_default()
            );
            standing.why = Some(why.clone());
            self.log(&why);
            self.keeper.note(EventCode::StandbyExpired, why);
        }
    }

    /// Fits the kill around a stop script that begins after `stop_after`.
    pub(super) fn time_kill(&mut self, run: Run) {
        let group = self.role_group();
        let Some(standing) = &mut self.standing else { return };
        if run.script != Script::StopPrim || standing.orders.kill_at.is_none() {
            return;
        }
        if !run.force {
            // A daemon that was frozen has killed already, but only the script can stop what systemd runs.
            standing.kill_at = standing.kill_at.or(Some(standing.now() + KILL_AFTER));
        } else if standing.kill_at.take().is_some() {
            // A later kill would hit `stop_prim force`, which runs in the same group.
            kill(&group, &self.keeper.name);
        }
    }

    /// Whether the orders depend on the lease, or on whether other servers respond.
    pub(super) fn polls_lease(&self) -> bool {
        self.newest.definition.stop_after.is_some() && !self.is_stopped()
    }

    /// Whether processes of `start_prim` may exist, which must not outlive the lease.
    pub(super) fn needs_lease(&self) -> bool {
        self.life.role() == Some(Duty::Prim) && self.newest.definition.stop_after.is_some()
    }

    pub(super) fn lock_token(&self) -> Option<u64> {
        self.standing.as_ref()?.tenure.token().filter(|_| self.needs_lease())
    }

    /// Whether a restarted daemon may leave the module as it is, although it accepts no clients here.
    pub(super) fn is_ready_to_take_over(&self) -> bool {
        self.life.stands_by() && self.life.has_base() && self.life.stays_up()
    }

    /// Lets rules trigger again whose request came during a change of the role, and was ignored.
    pub(super) fn rearm_in_role(&mut self) {
        if self.standing.is_some() && self.life.state() == State::UP && self.life.step().is_none() {
            self.supervision.rearm();
        }
    }

    /// Ends when `stop_after` has passed.
    pub(super) fn expiry(&self) -> impl Future<Output = ()> + Send + use<> {
        let expired = self.standing.as_ref().map(|standing| standing.expired.subscribe());
        async move {
            match expired {
                Some(mut expired) => drop(expired.wait_for(|expired| *expired).await),
                None => pending().await,
            }
        }
    }

    fn role_group(&self) -> Cgroup {
        Cgroup::at(&self.group.path().join(ROLE_GROUP))
    }

    /// Runs the scripts of a role in a group of their own, so that a change of the role leaves `start_both` alone.
    pub(super) fn role_runner(&self) -> ScriptRunner {
        let runner = self.runner();
        if self.standing.is_none() {
            return runner;
        }
        let cgroup = self.role_group().path().to_owned();
        // A script that cannot enter the group reports that itself.
        let _ = std::fs::create_dir(&cgroup);
        ScriptRunner { cgroup, ..runner }
    }
}

/// Whether another server that responds could take the module over.
pub(crate) fn has_successor(cluster: &Cluster, state: &ClusterState, name: &ModuleName) -> bool {
    let mut others = state.nodes.values().filter(|node| node.id != cluster.me());
    state.modules.get(name).is_some_and(|module| {
        others.any(|node| state.may_take_over(node, module) && cluster.absence_in(state, node.id).is_none())
    })
}
