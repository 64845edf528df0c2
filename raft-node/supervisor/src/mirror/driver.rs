//! The loop of one server of a mirror: read the record, observe the engine, decide, take one step.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use farm_core::code::EventCode;
use farm_core::id::FeatureLevel;
use farm_core::mirror::{
    Application, Connection, Decision, EngineRole, Mirror, Observation, Proposal, Remarks, Replica, Side,
    Step, Wait, Wish,
};
use farm_core::model::ModuleName;
use farm_core::state::ClusterState;
use farm_core::time::UnixTime;
use farm_core::{Fact, Problem, fact};
use farm_host::blocking;
use farm_host::cgroup::Cgroup;
use farm_mirror::{Executor, Link, Observed};
use farm_module::Replicate;
use farm_telemetry::journal::now_ms;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::growth::Growth;
use super::pace::Pace;
use super::suspect::Suspicion;
use super::verification::Verifier;
use super::view::{self, View};
use super::{MirrorRoute, Volumes, catch_up, peer_can_serve, seat};
use crate::{Context, Home};

/// Engines announce every change except progress, which is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Failures in a row, after which a promotion or a mount counts as a failed start.
const ATTEMPTS: u32 = 3;
/// A wait is shown as an obstacle after this time, because every start and every swap has short ones.
const WAIT_GRACE: Duration = Duration::from_secs(5);
/// The same for the connection to a running primary. On a busy server it takes longer, and an obstacle fails a waiting start.
const CONNECT_GRACE: Duration = Duration::from_secs(30);

/// What the keeper asks of the driver.
pub(crate) struct Requests {
    /// What the lifecycle wants.
    pub wish: watch::Sender<Wish>,
    /// What the peer should know about the application. It is set before the wish, and read after it.
    pub remarks: watch::Sender<Remarks>,
    /// The settings of the newest revision.
    pub replicate: watch::Sender<Replicate>,
    /// An operator has asked for a verification, which the view does not show yet.
    pub verify: AtomicBool,
    /// Makes the driver decide again. The engine uses it too.
    pub wake: Arc<Notify>,
    /// The application's processes, which are killed if their volume is taken away.
    pub group: Cgroup,
    /// Tells the module from a later one with the same name.
    pub born: u64,
}

/// Carries out the decisions for one mirror on this server.
pub(crate) struct Driver {
    context: Arc<Context>,
    volumes: Arc<Volumes>,
    name: ModuleName,
    requests: Arc<Requests>,
    view: watch::Sender<View>,
    permits: Weak<()>,
    replica: Replica,
    executor: Option<Arc<Executor>>,
    /// Has a task as long as the applied record may be outdated.
    catching_up: JoinSet<()>,
    pace: Pace,
    verifier: Verifier,
    growth: Growth,
    /// Set while the volume may be an old copy.
    suspicion: Option<Suspicion>,
    /// The step that keeps failing, and why.
    failure: Option<(Step, Problem)>,
    waiting_since: Option<Instant>,
    killed: bool,
    /// What this daemon last gave to the engine.
    link: Option<Link>,
}

impl Driver {
    /// `view` has the duty and the permit of an application that was found running.
    pub fn new(
        context: Arc<Context>,
        volumes: Arc<Volumes>,
        name: ModuleName,
        requests: Arc<Requests>,
        view: watch::Sender<View>,
    ) -> Self {
        let permits = view.borrow().permit.as_ref().map(Arc::downgrade).unwrap_or_default();
        let verifier = Verifier::load(Home::of(&context.settings.data_dir, &name).verification());
        Self {
            suspicion: Suspicion::load(&context.settings.data_dir, &name),
            context,
            volumes,
            name,
            requests,
            view,
            permits,
            verifier,
            replica: Replica::default(),
            executor: None,
            catching_up: JoinSet::new(),
            pace: Pace::default(),
            growth: Growth::default(),
            failure: None,
            waiting_since: None,
            killed: false,
            link: None,
        }
    }

    /// Runs until Raft shuts down. Cancelling it leaves the engine as it is.
    pub async fn run(mut self) {
        let mut states = self.context.cluster.states();
        self.distrust_record();
        loop {
            let snapshot = states.borrow_and_update().clone();
            let Some(due) = self.turn(&snapshot.state).await else { continue };
            tokio::select! {
                changed = states.changed() => if changed.is_err() { return },
                Some(_) = self.catching_up.join_next() => {}
                () = self.requests.wake.notified() => {}
                () = sleep_until(due) => {}
            }
        }
    }

    fn distrust_record(&mut self) {
        let (context, name) = (self.context.clone(), self.name.clone());
        self.catching_up.spawn(async move { catch_up(&context, &name).await });
    }

    /// Takes at most one step. `state` must be older than the call. If it takes none, it returns when to decide again.
    async fn turn(&mut self, state: &ClusterState) -> Option<Instant> {
        let poll = Instant::now() + POLL_INTERVAL;
        let asked_to_verify = self.requests.verify.load(Ordering::Acquire);
        let Some(observed) = self.observe().await else { return Some(poll) };
        if self.grow(&observed).await {
            return None;
        }
        let seen = self.observation(state, &observed);
        let (seen, decision) = self.decide(seen);
        let mut decision = if self.growth.detaches() { decision.detaching(&seen) } else { decision };
        // The files of an added directory are copied only when the application has stopped.
        decision.step.take_if(|step| *step == Step::Mount && seen.running);
        self.kill_if_decided(&decision);
        if let Some(bytes) = self.verifier.observe(&observed) {
            self.note_verified(bytes);
        }
        let step = decision.step.or_else(|| self.renew_link(state, &seen, observed.encrypted));
        if step.is_none() && self.pace.retry_at().is_none() {
            self.recovered();
        }
        self.publish(state, &seen, &observed, &decision);
        match step {
            Some(step) => match self.pace.delays(step) {
                Some(due) => return Some(due.min(poll)),
                None => self.take(step, state).await,
            },
            None if self.verify(&observed, asked_to_verify).await => {}
            None => return Some(poll),
        }
        None
    }

    /// Follows a larger `size`. Returns whether `observed` is outdated now.
    async fn grow(&mut self, observed: &Observed) -> bool {
        let Some(executor) = self.executor.clone().filter(|_| observed.size.is_some()) else { return false };
        let wanted = self.requests.replicate.borrow().clone();
        let grown = self.growth.grow(executor.clone(), observed, &wanted).await;
        // The mount of an added directory may be failing for lack of the new space.
        let engine = observed.engine;
        let is_mounted = engine.role == EngineRole::Primary && (engine.mounted || self.failure.is_some());
        let extended = self.growth.extend(executor, is_mounted && !engine.frozen, &self.requests.wake);
        for problem in [grown.as_ref().err(), extended.as_ref().err()].into_iter().flatten() {
            self.note_problem(problem);
        }
        grown != Ok(false)
    }

    /// Returns the decision with the observation that it was made on.
    fn decide(&mut self, seen: Observation) -> (Observation, Decision) {
        if let Some(suspicion) = &self.suspicion {
            if let Some(suspect) = seen.of_suspect(peer_can_serve(&self.context.cluster, &self.name)) {
                let mut decision = self.replica.decide(&suspect).of_suspect();
                // A force holds only for the reported condition of the volume, so the operator is asked after the report.
                let is_reporting = matches!(decision.step, Some(Step::Propose(_)));
                decision.wait.take_if(|wait| is_reporting && *wait == Wait::Suspect);
                return (suspect, decision);
            }
            if let Err(problem) = suspicion.end() {
                self.note_problem(&problem);
            }
            self.suspicion = None;
        }
        (seen, self.replica.decide(&seen))
    }

    fn seat<'s>(&self, state: &'s ClusterState) -> Option<(&'s Mirror, Side)> {
        let born = state.modules.get(&self.name)?.definition.as_ref()?.born;
        seat(state, self.context.cluster.me(), &self.name).filter(|_| born == self.requests.born)
    }

    fn is_running(&self) -> bool {
        self.permits.strong_count() > 0
    }

    /// An engine that cannot be read counts as one that cannot be attached, unless an application depends on it.
    async fn observe(&mut self) -> Option<Observed> {
        let Replicate { size, directories, .. } = self.requests.replicate.borrow().clone();
        let observe = move |executor: &Executor| {
            // The next mount or connection tries again, and shows the problem.
            if let Err(problem) = executor.adapt(size, directories) {
                tracing::warn!(%problem, "a directory of a mirror was not added yet");
            }
            executor.observe()
        };
        match self.call(observe).await {
            Ok(observed) => Some(observed),
            Err(problem) => {
                self.failed(Step::Attach, problem);
                if *self.requests.wish.borrow() != Wish::Run {
                    self.view.send_modify(|view| (view.duty, view.permit, view.frozen) = (None, None, false));
                }
                (!self.is_running()).then(Observed::default)
            }
        }
    }

    fn observation(&mut self, state: &ClusterState, observed: &Observed) -> Observation {
        let (mirror, side) = self.seat(state).unzip();
        let mut seen = Observation {
            // A removed module has no ledger, and the side does not matter then.
            side: side.unwrap_or(Side::A),
            prefer: mirror.and_then(|mirror| mirror.pair.prefer),
            ledger: mirror.map(|mirror| mirror.ledger).filter(|_| self.catching_up.is_empty()),
            engine: observed.engine,
            wish: *self.requests.wish.borrow(),
            remarks: if state.level < FeatureLevel::VOLUMES {
                Remarks::default()
            } else {
                *self.requests.remarks.borrow()
            },
            running: self.is_running(),
            now: UnixTime(now_ms()),
        };
        self.pace.observe(&seen);
        // A server whose engine does not start reports itself as stopped until the next attempt, so that its peer takes over.
        if seen.engine.role == EngineRole::Down && (self.pace.retry_at().is_some() || seen.wish == Wish::Stop)
        {
            let reported = seen.ledger.and_then(|ledger| ledger.reports[seen.side]);
            (seen.wish, seen.engine.volume) = (Wish::Stop, reported.map(|report| report.volume));
        }
        seen
    }

    /// Kills only once, because the stop scripts run in the same group afterwards.
    fn kill_if_decided(&mut self, decision: &Decision) {
        let was_killed = std::mem::replace(&mut self.killed, decision.application == Application::Kill);
        if self.killed
            && !was_killed
            && let Err(error) = self.requests.group.kill()
        {
            tracing::warn!(%error, module = %self.name, "the application cannot be killed");
        }
    }

    fn publish(
        &mut self,
        state: &ClusterState,
        seen: &Observation,
        observed: &Observed,
        decision: &Decision,
    ) {
        let View { duty, fresh, failed_starts, .. } = *self.view.borrow();
        let duty = view::duty(seen, decision, duty);
        let permit =
            duty.filter(|duty| duty.is_primary()).map(|_| self.permits.upgrade().unwrap_or_default());
        if let Some(permit) = &permit {
            self.permits = Arc::downgrade(permit);
        }
        let slot = state.modules.get(&self.name).map_or(0, |module| module.slot);
        let mut replica = view::replica(observed, slot, &self.requests.replicate.borrow());
        (replica.verify, replica.verified) =
            (observed.verification.map(view::progress), self.verifier.last());
        replica.growing = self.growth.is_pending(observed);
        let view = View {
            duty,
            permit,
            frozen: seen.engine.frozen && !self.killed,
            down: seen.engine.role == EngineRole::Down && decision.step.is_none(),
            fresh: seen.ledger.map(|ledger| ledger.is_fresh(seen.side)).or(fresh),
            obstacle: self.obstacle(state, decision.wait),
            doing: view::doing(decision.step, seen.engine.data),
            failed_starts,
            replica,
        };
        self.view.send_if_modified(|before| std::mem::replace(before, view) != *before);
        // The view may have held the last permit.
        if seen.running && !self.is_running() {
            self.requests.wake.notify_one();
        }
    }

    fn obstacle(&mut self, state: &ClusterState, wait: Option<Wait>) -> Option<Fact> {
        // A primary that is still moving the data in connects when it is done.
        let peer = self.seat(state).and_then(|(mirror, side)| mirror.ledger.reports[side.peer()]);
        let connects = wait == Some(Wait::Outdated) && peer_can_serve(&self.context.cluster, &self.name);
        let wait = wait.filter(|_| !(connects && peer.is_some_and(|peer| !peer.promoted)));
        let grace = if connects { CONNECT_GRACE } else { WAIT_GRACE };
        self.waiting_since = wait.map(|_| self.waiting_since.unwrap_or_else(Instant::now));
        let lasts = self.waiting_since.is_some_and(|since| since.elapsed() >= grace);
        let wait = wait.filter(|wait| lasts || !matches!(wait, Wait::Quorum | Wait::Peer | Wait::Outdated));
        let waiting =
            wait.zip(self.seat(state)).map(|(wait, (mirror, side))| wait.problem(&self.name, mirror, side));
        let problem = self.failure.as_ref().map(|(_, problem)| problem).or(waiting.as_ref())?;
        Some(fact!(
            "mirror_obstacle",
            "{cause} (try: {command})",
            cause = problem.observed(),
            command = problem.cure
        ))
    }

    /// Ends a link to a former peer, one that waits with an old address or secret, one whose encryption was switched, or one
    /// whose volumes differ. The next decision connects again.
    fn renew_link(&self, state: &ClusterState, seen: &Observation, is_encrypted: bool) -> Option<Step> {
        let agreed = self.agreed_link(state).ok().flatten().filter(|_| seen.ledger.is_some())?;
        let is_obsolete = match seen.engine.connection {
            Connection::Waiting => self.link != Some(agreed),
            Connection::Syncing | Connection::InSync => {
                self.verifier.needs_repair()
                    || is_encrypted != agreed.endpoint.is_some()
                    || self
                        .link
                        .as_ref()
                        .is_some_and(|link| (link.peer, link.endpoint) != (agreed.peer, agreed.endpoint))
            }
            _ => false,
        };
        is_obsolete.then_some(Step::Disconnect)
    }

    fn agreed_link(&self, state: &ClusterState) -> Result<Option<Link>, Problem> {
        let Some((mirror, side)) = self.seat(state) else { return Ok(None) };
        let slot = state.modules[&self.name].slot;
        let route = MirrorRoute::of(state, mirror, slot, &self.requests.replicate.borrow())?;
        let secret = self.context.cluster.vault().derive(&format!("mirror/{}", self.name));
        Ok(secret.map(|secret| route.link(&self.name, side, secret)))
    }

    async fn take(&mut self, step: Step, state: &ClusterState) {
        let begun = Instant::now();
        let result = match step {
            Step::Propose(proposal) => {
                self.propose(proposal).await;
                Ok(())
            }
            Step::Connect => self.connect(state).await,
            _ => self.call(move |executor| executor.execute(step, None)).await,
        };
        tracing::info!(module = %self.name, ?step, took = ?begun.elapsed(), ok = result.is_ok(), "mirror step");
        self.pace.taken(step);
        match result {
            Err(problem) => self.failed(step, problem),
            Ok(()) if self.failure.as_ref().is_some_and(|(failed, _)| *failed == step) => self.recovered(),
            Ok(()) => {}
        }
    }

    async fn propose(&mut self, proposal: Proposal) {
        let mut roles = self.context.cluster.roles();
        let leader = roles.borrow().leader;
        let proposed = tokio::select! {
            proposed = self.context.proposer.propose_and_learn(proposal.command(&self.name)) => proposed,
            // The lost peer may have been the leader, and writes must not wait until the call to it times out.
            Ok(_) = roles.wait_for(|role| role.leader != leader), if leader.is_some() => return,
        };
        match proposed {
            Ok(proposed) if proposed.refused.is_none() => self.replica.accepted(proposal),
            // The entry was void, and the next decision sees why.
            Ok(_) => {}
            Err(_) => self.distrust_record(),
        }
    }

    async fn connect(&mut self, state: &ClusterState) -> Result<(), Problem> {
        let link = self.agreed_link(state)?;
        self.link.clone_from(&link);
        self.call(move |executor| executor.execute(Step::Connect, link.as_ref())).await
    }

    /// Starts a verification that was asked for or is due. Returns whether it did anything.
    async fn verify(&mut self, observed: &Observed, asked: bool) -> bool {
        let engine = observed.engine;
        let is_possible =
            engine.mounted && engine.connection == Connection::InSync && observed.verification.is_none();
        let starts =
            is_possible && (asked || self.verifier.is_due(self.requests.replicate.borrow().verify_interval));
        if starts {
            let started = self.call(Executor::verify).await;
            self.verifier.attempted(started.is_ok());
            if let Err(problem) = started {
                self.note_problem(&problem);
            }
        }
        if asked {
            self.view.send_modify(|view| view.replica.verify = Some(view.replica.verify.unwrap_or_default()));
            self.requests.verify.store(false, Ordering::Release);
        }
        starts || asked
    }

    fn note_verified(&self, bytes: u64) {
        let name = &self.name;
        let text = match bytes.div_ceil(1024) {
            0 => fact!("mirror_verified_equal", "both volumes of {name} were compared, and are equal", name),
            size => fact!(
                "mirror_verified_different",
                "the volumes of {name} differ in {size} KiB; the secondary gets the primary's version",
                name,
                size
            ),
        };
        self.context.journal.note_about(EventCode::MirrorVerified, &name.0, text, "");
    }

    async fn call<T: Send + 'static>(
        &mut self,
        call: impl FnOnce(&Executor) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let executor = match self.executor.take() {
            Some(executor) => executor,
            None => Arc::new(self.volumes.open(&self.context, &self.name, self.requests.wake.clone()).await?),
        };
        self.executor = Some(executor.clone());
        blocking(move || call(&executor)).await
    }

    fn failed(&mut self, step: Step, problem: Problem) {
        if self.failure.as_ref().is_none_or(|(_, before)| *before != problem) {
            self.note_problem(&problem);
        }
        // The peer would add the directory with its own files instead.
        let is_addition =
            step == Step::Mount && ["mirror_directory_busy", "mirror_no_space"].contains(&&*problem.code);
        if self.pace.failed() >= ATTEMPTS
            && matches!(step, Step::Promote { .. } | Step::Mount)
            && !is_addition
        {
            self.view.send_modify(|view| view.failed_starts += 1);
        }
        self.failure = Some((step, problem));
    }

    fn recovered(&mut self) {
        self.failure = None;
        self.pace.recovered();
    }

    fn note_problem(&self, problem: &Problem) {
        self.context.journal.note_problem(Some(&self.name.0), problem);
    }
}
