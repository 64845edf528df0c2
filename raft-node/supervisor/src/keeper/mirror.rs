//! The keeper's side of a mirror: tells the driver what the lifecycle wants, and the lifecycle what the driver allows.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use farm_core::life::{By, Duty, Gate, Input, Place, Request, State, Status, Step};
use farm_core::mirror::Wish;
use farm_core::{Fact, Problem, fact};
use farm_proto::v1;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::ActiveKeeper;
use crate::mirror::{Driver, Permit, Removal, Requests, View, can_hand_over, seat};

/// What a `stopstart` does with the storage.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cycle {
    /// The primary leaves the application to its peer.
    Yielding,
    /// The engine is stopped too, which ends a disk error or a read-only mount.
    Detaching,
    /// The storage is done, and the scripts are not.
    Done,
}

/// Owns the driver of a mirror.
pub(super) struct Mirroring {
    requests: Arc<Requests>,
    views: watch::Receiver<View>,
    /// The view that the lifecycle has been told about.
    view: View,
    /// Outlasts the permit of `view` until the application has stopped.
    permit: Option<Permit>,
    cycle: Option<Cycle>,
    driver: JoinSet<()>,
}

/// Waits for a new view. A panic of the driver becomes one of the keeper, so that both are restarted.
pub(super) async fn changed(mirror: Option<&mut Mirroring>) {
    let Some(mirror) = mirror else { return pending().await };
    if mirror.views.changed().await.is_err() {
        match mirror.driver.join_next().await {
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            _ => pending().await,
        }
    }
}

impl ActiveKeeper {
    /// Starts the driver, if the module is a mirror.
    pub(super) fn start_driver(&self) -> Option<Mirroring> {
        let requests = Arc::new(Requests {
            wish: watch::Sender::new(self.wish(false)),
            remarks: watch::Sender::new(self.remarks()),
            replicate: watch::Sender::new(self.newest.definition.replicate.clone()?),
            verify: false.into(),
            wake: Arc::default(),
            group: self.group.clone(),
            born: self.born,
        });
        let duty = self.life.duty();
        let permit = duty.is_some_and(Duty::is_primary).then(Permit::default);
        let view = View { duty, permit: permit.clone(), ..View::default() };
        let (sender, views) = watch::channel(view.clone());
        let (keeper, mut driver) = (&self.keeper, JoinSet::new());
        let (context, volumes) = (keeper.context.clone(), keeper.modules.volumes.clone());
        driver.spawn(Driver::new(context, volumes, keeper.name.clone(), requests.clone(), sender).run());
        Some(Mirroring { requests, views, view, permit, cycle: None, driver })
    }

    /// Gives the driver's latest view to the lifecycle.
    pub(super) fn follow_driver(&mut self) {
        let Some(mirror) = &mut self.mirror else { return };
        let mut view = mirror.views.borrow_and_update().clone();
        let failure = view.obstacle.clone().filter(|_| view.failed_starts != mirror.view.failed_starts);
        let is_withheld = self.holding.mounted_only && view.duty.is_some_and(Duty::is_primary);
        let duty = view.duty.filter(|_| mirror.cycle.is_none() && !is_withheld);
        if is_withheld {
            let module = &self.keeper.name;
            view.obstacle = Some(fact!(
                "life_mounted_only",
                "its volume is mounted without the application (try: farmctl module start {module})",
                module
            ));
        }
        mirror.permit = view.permit.clone().or(mirror.permit.take());
        mirror.view = view;
        self.handle(Input::Assign(duty));
        if let Some(why) = failure {
            self.log(&why);
            self.why = why;
            self.handle(Input::Ask(Request::StopStart, By::Automatism));
        }
    }

    /// Tells the driver what has changed in the lifecycle.
    pub(super) fn instruct_driver(&mut self, gate: Gate) {
        let Some(mut mirror) = self.mirror.take() else { return };
        let cycle = self.next_cycle(&mirror);
        if std::mem::replace(&mut mirror.cycle, cycle) != cycle {
            // The duty is withheld during a cycle.
            mirror.views.mark_changed();
        }
        let wish = match cycle {
            Some(Cycle::Yielding) => Wish::Standby,
            Some(Cycle::Detaching) => Wish::Stop,
            Some(Cycle::Done) | None => self.wish(gate == Gate::Shut),
        };
        let needs_volume = mirror.view.permit.is_some() || self.life.duty().is_some_and(Duty::is_primary);
        let released = mirror.permit.take_if(|_| !needs_volume).is_some();
        if let Some(replicate) = &self.newest.definition.replicate {
            mirror.requests.replicate.send_modify(|known| known.clone_from(replicate));
        }
        let remarks = self.remarks();
        let has_news = mirror.requests.remarks.send_replace(remarks) != remarks;
        if mirror.requests.wish.send_replace(wish) != wish || released || has_news {
            mirror.requests.wake.notify_one();
        }
        self.mirror = Some(mirror);
    }

    fn next_cycle(&self, mirror: &Mirroring) -> Option<Cycle> {
        let can_yield = || can_hand_over(&self.keeper.context.cluster, &self.keeper.name);
        match mirror.cycle {
            _ if !self.life.is_wanted() => None,
            _ if self.keeps_role() => self.life.is_stopping().then_some(Cycle::Done),
            None => {
                self.life.is_stopping().then(|| if can_yield() { Cycle::Yielding } else { Cycle::Detaching })
            }
            Some(Cycle::Yielding) if can_yield() => mirror.cycle,
            Some(Cycle::Detaching) if !mirror.view.down => mirror.cycle,
            Some(Cycle::Yielding | Cycle::Detaching | Cycle::Done) => {
                self.life.is_stopping().then_some(Cycle::Done)
            }
        }
    }

    fn wish(&self, is_blocked: bool) -> Wish {
        match (self.life.is_wanted(), is_blocked && !self.holding.mounted_only) {
            (true, false) => Wish::Run,
            (true, true) => Wish::Standby,
            (false, _) if self.keeps_role() => Wish::Run,
            // The data stays redundant after the restart limit.
            (false, _) if self.life.has_given_up() => Wish::Standby,
            (false, _) => Wish::Stop,
        }
    }

    pub(super) fn should_replicate(&self) -> bool {
        self.mirror.is_some() && self.wish(false) != Wish::Stop
    }

    /// Whether the engine has yet to follow a stop.
    pub(super) fn is_detaching(&self) -> bool {
        self.view().is_some_and(|view| !view.down) && !self.should_replicate()
    }

    pub(super) fn is_yielding(&self) -> bool {
        self.mirror.as_ref().is_some_and(|mirror| mirror.cycle == Some(Cycle::Yielding))
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.view().is_some_and(|view| view.frozen)
    }

    /// Whether the application would fail its checks only because its volume is frozen, or is being taken away.
    pub(super) fn lacks_volume(&self) -> bool {
        self.view().is_some_and(|view| view.frozen || view.permit.is_none())
    }

    /// Whether `step` must wait, because a process that uses a frozen volume can neither finish nor be killed.
    pub(super) fn waits_for_thaw(&self, step: Step) -> bool {
        self.is_frozen() && matches!(step, Step::Run(_) | Step::Kill)
    }

    pub(super) fn view(&self) -> Option<&View> {
        self.mirror.as_ref().map(|mirror| &mirror.view)
    }

    /// Why the storage keeps the module in WAIT.
    pub(super) fn obstacle(&self) -> Option<&Fact> {
        self.view()?
            .obstacle
            .as_ref()
            .filter(|_| self.life.state() == State::WAIT && self.life.step().is_none())
    }

    /// The state as operators see it.
    pub(super) fn state(&self) -> State {
        let place = self.life.place();
        match self.view() {
            _ if self.obstacle().is_some() => State::BLOCKED,
            Some(view) if place == Place::Second && view.fresh != Some(true) => {
                State { place, status: Status::Transient }
            }
            _ => State { place, ..self.life.state() },
        }
    }

    pub(super) fn replica(&self) -> Option<v1::Replica> {
        let mirror = self.mirror.as_ref()?;
        // In this order, because the driver shows a verification before it clears the request.
        let asked = mirror.requests.verify.load(Ordering::Acquire).then(v1::ReplicaProgress::default);
        let replica = mirror.views.borrow().replica.clone();
        Some(v1::Replica {
            verify: replica.verify.or(asked),
            packages: self.installed_packages(),
            mounted_only: self.holding.mounted_only,
            fails_on_both: self.fails_on_both(),
            ..replica
        })
    }

    pub(super) fn verify(&self) -> Result<(), Problem> {
        let name = &self.keeper.name;
        let mirror =
            self.mirror.as_ref().filter(|mirror| mirror.view.duty == Some(Duty::Prim)).ok_or_else(|| {
                let fact = fact!(
                    "mirror_verify_needs_prim",
                    "{name} can be verified only on a primary with an up-to-date secondary",
                    name
                );
                Problem::new("mirror_not_verifiable", fact, format!("farmctl module show {name}"))
            })?;
        mirror.requests.verify.store(true, Ordering::Release);
        mirror.requests.wake.notify_one();
        Ok(())
    }

    /// Records whether the volume is worth moving out, because the record is removed with the module.
    pub(super) fn retire_volume(&self) {
        let Some(fresh) = self.view().and_then(|view| view.fresh) else { return };
        let (cluster, name) = (&self.keeper.context.cluster, &self.keeper.name);
        let state = &cluster.snapshot().state;
        let is_removed = !self.is_current(state);
        let is_replaced =
            state.nodes.contains_key(&cluster.me()) && seat(state, cluster.me(), name).is_none();
        if (is_removed || is_replaced)
            && let Err(problem) =
                self.keeper.modules.volumes.mark_removed(name, Removal { fresh: fresh && is_removed })
        {
            self.keeper.context.journal.note_problem(Some(&name.0), &problem);
        }
    }
}
