//! The only caller of the core's controller: passes observations to it, and executes the effects that it returns.
//!
//! Runs on every member; a controller exists only while this node leads. It is dropped with the
//! leadership, and all evidence with it. Tasks owned: none (effects are spawned by [`crate::failover::effects`], and
//! their answers come back through the bounded `inputs` queue). Cancel-safe: every await is a receive.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use farm_consensus::{Handle, Role};
use farm_core::command::{Body, Command};
use farm_core::controller::{Controller, Effect, Input, Observed};
use farm_core::id::{Leadership, NodeId};
use farm_core::lease::Timing;
use farm_core::model::Profile;
use farm_core::state::Snapshot;
use farm_core::time::{BootTime, Span};
use farm_lease::{LastRenewals, Observation, now};
use tokio::sync::mpsc;

use crate::failover::effects::{Effects, Feedback};

/// Capacity of the driver's input queue: enough for the expiry reports of five electors for a few entries, and the
/// drain reports of all nodes.
pub const INPUTS_MAX: usize = 1024;

/// Collects observations on every node, and runs the controller on the leader.
pub struct Driver {
    raft: Handle,
    effects: Effects,
    me: NodeId,
    observed: Observed,
    controller: Option<Controller>,
    /// Shared with the API.
    heard: LastRenewals,
    /// Since when observations have arrived without a gap, and when the last one arrived.
    listening: (BootTime, BootTime),
    /// A gap of this length (more than two renewals) between observations counts as an interruption.
    gap_limit: Span,
}

impl Driver {
    /// Creates the driver of node `me`.
    #[must_use]
    pub fn new(me: NodeId, raft: Handle, effects: Effects, heard: LastRenewals) -> Self {
        let listening = (now(), now());
        Self {
            raft,
            effects,
            me,
            observed: Observed::default(),
            controller: None,
            heard,
            listening,
            gap_limit: gap_limit(Profile::Standard),
        }
    }

    /// Runs until the Raft handle goes away.
    pub async fn run(mut self, mut seen: mpsc::Receiver<Observation>, mut inputs: mpsc::Receiver<Feedback>) {
        let mut state = self.raft.state();
        let mut role = self.raft.role();
        loop {
            let wake = self.time_to_next_step();
            let mut input = tokio::select! {
                Some(observation) = seen.recv() => self.on_observation(observation),
                Some(feedback) = inputs.recv() => self.on_feedback(feedback),
                changed = state.changed() => if changed.is_err() { return } else { Some(Input::Tick) },
                changed = role.changed() => if changed.is_err() { return } else { self.on_role_change(&role.borrow_and_update().clone()); Some(Input::Tick) },
                () = tokio::time::sleep(wake) => Some(Input::Tick),
            };
            // Process queued observations first, so that a delayed driver does not consider a healthy node unreachable.
            while let Ok(observation) = seen.try_recv() {
                input = input.or(self.on_observation(observation));
            }
            let snapshot = state.borrow_and_update().clone();
            self.gap_limit = gap_limit(snapshot.state.profile);
            if let Some(input) = input {
                self.step(&snapshot, input);
            }
        }
    }

    fn time_to_next_step(&self) -> Duration {
        /// Without a controller nothing is due; the sleep only bounds a select without other events.
        const IDLE: Duration = Duration::from_secs(3600);
        let at = self.controller.as_ref().and_then(Controller::wake_at);
        at.map_or(IDLE, |at| Duration::from_nanos(at.since(now()).0))
    }

    /// Since when no observation was missed. An elector receives at least its own node's renewals, so a longer gap
    /// means that it was not receiving.
    fn listening_since(&self) -> BootTime {
        let (since, last) = self.listening;
        if now().since(last) < self.gap_limit { since } else { now() }
    }

    /// Records a renewal. Requests a controller step only if something relevant has changed.
    fn on_observation(&mut self, o: Observation) -> Option<Input> {
        self.listening = (self.listening_since(), now());
        if let Some(mark) = o.aside.mark {
            self.raft.gate().runs().hear(Some(self.me), o.node, &mark);
        }
        // A panic elsewhere leaves the map whole: an insertion is one step.
        self.heard.lock().unwrap_or_else(PoisonError::into_inner).insert(o.node, o.clone());
        let reach_changed = self.observed.reach.get(&o.node) != o.aside.reach.as_ref();
        match o.aside.reach {
            Some(reach) if reach_changed => drop(self.observed.reach.insert(o.node, reach)),
            Some(_) => {}
            None => drop(self.observed.reach.remove(&o.node)),
        }
        let before = self.observed.heard.insert(o.node, o.heard);
        let news = before.is_none_or(|b| {
            b.applied != o.heard.applied
                || b.leased != o.heard.leased
                || b.incarnation != o.heard.incarnation
                || b.at + self.gap_limit < o.heard.at
        });
        (news || reach_changed).then_some(Input::Tick)
    }

    fn on_feedback(&mut self, feedback: Feedback) -> Option<Input> {
        match feedback {
            Feedback::Core(leadership, input) => {
                let asked = self.controller.as_ref().is_some_and(|c| c.leadership() == leadership);
                asked.then_some(input)
            }
            Feedback::Drain { node, module, state } => {
                self.observed.drains.insert((node, module), state);
                Some(Input::Tick)
            }
        }
    }

    fn on_role_change(&mut self, role: &Role) {
        self.observed.voters.clone_from(&role.voters);
        self.observed.learners.clone_from(&role.learners);
        self.observed.caught_up.clone_from(&role.caught_up);
        let wanted = role.leadership.filter(|l| l.leader == self.me);
        if self.controller.as_ref().map(Controller::leadership) == wanted {
            return;
        }
        self.observed.drains.clear();
        let since = self.listening_since();
        let controller =
            |leadership: Leadership| Controller::new(self.me, leadership, now()).having_listened_since(since);
        self.controller = wanted.map(controller);
    }

    fn step(&mut self, snapshot: &Arc<Snapshot>, input: Input) {
        let Some(controller) = &mut self.controller else { return };
        self.observed.last_applied = snapshot.last_applied;
        for effect in controller.step(now(), &snapshot.state, &self.observed, input) {
            let takes_over = takes_from(&effect).iter().any(|loser| !controller.serves(*loser));
            self.effects.execute(controller.leadership(), effect, takes_over);
        }
    }
}

fn takes_from(effect: &Effect) -> &[NodeId] {
    match effect {
        Effect::Propose(Command { body: Body::Move { losers, .. }, .. }) => losers,
        _ => &[],
    }
}

fn gap_limit(profile: Profile) -> Span {
    Span(Timing::of(profile).renewal.0 * 12 / 5)
}
