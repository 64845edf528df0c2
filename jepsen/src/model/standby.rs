//! The lock of a standby module with `start_prim`: two running daemons never run its application at the same time.
//!
//! The servers decide with the core's [`Tenure`], and the entries are applied by [`ClusterState::apply`]. The leases, the leader
//! and the application are modelled. docs/model.md says how.

use std::collections::BTreeMap;
use std::rc::Rc;

use farm_core::command::{Body, Command, Evidence};
use farm_core::id::{EntryId, FeatureLevel, NodeId};
use farm_core::life::Duty;
use farm_core::model::{ModuleKind, ModuleName, Outline};
use farm_core::planted::{Bug, plant};
use farm_core::standby::{Lock, Orders, Situation, StandbyEntry, StandbySettings, Tenure};
use farm_core::state::ClusterState;
use farm_core::time::{BootTime, Span};

use super::protocol::setup::Founded;
use super::search::{Model, Search};
use super::store::fingerprint;

/// One step of the clock, and `stop_after`.
const TICK: Span = Span::seconds(1);
/// The token of the first holder.
const FIRST: u64 = 1;

/// What to search.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// The number of faults and of free decisions of the leader in one run.
    pub budget: u8,
    /// The length of a run. An eviction needs four ticks.
    pub ticks: u64,
    /// The rule that is taken away.
    pub bug: Option<Bug>,
}

/// The result of a search.
#[derive(Debug)]
pub struct Found {
    /// Different states.
    pub states: usize,
    /// In how many of them the second server runs the application.
    pub takeovers: usize,
    /// The shortest way to two applications, one line for each step.
    pub broken: Option<Vec<String>>,
}

/// A step of one server, or of the leader about that server.
#[derive(Clone, Copy, Debug)]
enum Action {
    Tick,
    CatchUp,
    Propose,
    Start,
    Stop,
    GainLease,
    Evict,
    DeliverLate,
    LoseLease,
    Choose,
    Fence,
    Reinstate,
    /// Its proposal times out, and may be committed at any later time.
    Delay,
    /// Its daemon restarts while the application does not run, and begins with the oldest state.
    Replay,
}

const ACTIONS: [Action; 14] = {
    use Action::*;
    [
        Tick,
        CatchUp,
        Propose,
        Start,
        Stop,
        GainLease,
        Evict,
        DeliverLate,
        LoseLease,
        Choose,
        Fence,
        Reinstate,
        Delay,
        Replay,
    ]
};

/// A replicated state that is hashed only once.
#[derive(Clone)]
struct Shared(Rc<ClusterState>, u64);

impl Shared {
    fn of(state: ClusterState) -> Self {
        let hash = fingerprint(&state);
        Self(Rc::new(state), hash)
    }

    fn lock(&self) -> Option<Lock> {
        self.0.locks().next()
    }
}

impl std::hash::Hash for Shared {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        self.1.hash(hasher);
    }
}

#[derive(Clone, Hash)]
struct Server {
    view: Shared,
    tenure: Tenure,
    has_lease: bool,
    runs: bool,
}

#[derive(Clone, Hash)]
struct World {
    now: BootTime,
    budget: u8,
    state: Shared,
    servers: [Server; 2],
    /// The fence for which the leader has evidence, and since when.
    lapsed: Option<(EntryId, BootTime)>,
    late: Option<StandbyEntry>,
}

fn module() -> ModuleName {
    ModuleName("one".into())
}

fn id(at: usize) -> NodeId {
    NodeId(at as u64 + 1)
}

impl World {
    /// The first server runs the application, and the second one is ready.
    fn new(budget: u8) -> Self {
        let outline = Outline {
            kind: ModuleKind::Standby,
            services: Vec::new(),
            weights: BTreeMap::new(),
            other_weight: None,
            hold: None,
            drain: None,
            application: true,
            pair: None,
            priorities: BTreeMap::new(),
            standby: Some(StandbySettings { failback: false, stop_after: Some(TICK), scripts: true }),
        };
        let define = Body::ModuleApply { module: module(), outline, content: [1].into() };
        let entries = [0, 1].map(|at| StandbyEntry::Ready(id(at), true)).into_iter();
        let entries = entries.chain([StandbyEntry::Choose(id(0)), StandbyEntry::Claim(id(0), FIRST)]);
        let mut state = Founded::new(2, 1, [0, 0]).state;
        for body in [Body::FinalizeLevel(FeatureLevel::STANDBY), define]
            .into_iter()
            .chain(entries.map(|e| e.of(&module())))
        {
            state.suppose(&Command::at(state.epoch, body)).expect("the setup is valid");
        }
        let (now, state) = (BootTime(0), Shared::of(state));
        let server = |at: usize| Server {
            view: state.clone(),
            tenure: Tenure::new(now, 100 * id(at).0, (at == 0).then_some(FIRST)),
            has_lease: true,
            runs: at == 0,
        };
        Self { now, budget, servers: [0, 1].map(server), state, lapsed: None, late: None }
    }

    fn decide(&mut self, at: usize) -> Orders {
        let Server { view, tenure, has_lease, runs } = &mut self.servers[at];
        let (has_lease, runs) = (*has_lease, *runs);
        let own = Situation {
            me: id(at),
            has_lease,
            runs,
            stays: true,
            is_prepared: true,
            is_eligible: true,
            is_alone: false,
        };
        tenure.decide(self.now, &view.0.modules[&module()], &own)
    }

    /// `None` if the entry is refused or changes nothing.
    fn commit(&mut self, entry: StandbyEntry) -> Option<()> {
        let mut state = ClusterState::clone(&self.state.0);
        // Named after the epoch, so that equal states are found equal.
        let id = EntryId { index: state.epoch.0, ..EntryId::default() };
        state.apply(&Command::at(state.epoch, entry.of(&module())), id).ok()?.result.ok()?;
        (state.modules != self.state.0.modules).then(|| self.state = Shared::of(state))
    }

    fn spend(&mut self) -> Option<()> {
        self.budget = self.budget.checked_sub(1)?;
        Some(())
    }

    fn is_fenced(&self, at: usize) -> bool {
        self.state.0.fences.get(&id(at)).is_some_and(|fence| self.servers[at].view.0.epoch < *fence)
    }

    /// `None` if the action is not possible.
    fn act(&mut self, at: usize, action: Action, first: &Self, config: &Config) -> Option<()> {
        let (orders, is_fenced) = (self.decide(at), self.is_fenced(at));
        let (is_prim, server) = (orders.role == Some(Duty::Prim), &mut self.servers[at]);
        match action {
            Action::Tick => (self.now < BootTime(TICK.0 * config.ticks)).then(|| self.now = self.now + TICK),
            Action::CatchUp => (server.view.1 != self.state.1).then(|| server.view = self.state.clone()),
            Action::Propose => self.commit(orders.entry?),
            Action::Start => (is_prim && !server.runs).then(|| server.runs = true),
            Action::Stop => (!is_prim && server.runs).then(|| server.runs = false),
            Action::GainLease => (!server.has_lease && !is_fenced).then(|| server.has_lease = true),
            Action::LoseLease => {
                std::mem::take(&mut server.has_lease).then_some(())?;
                if is_fenced { Some(()) } else { self.spend() }
            }
            Action::Evict => {
                let (lock, (entry, since)) = (self.state.lock()?, self.lapsed?);
                (self.now.since(since) >= lock.wait()).then_some(())?;
                self.commit(StandbyEntry::Evict(Evidence::Expired { node: lock.node, entry }))
            }
            Action::DeliverLate => self.late.take().and_then(|entry| self.commit(entry)),
            Action::Choose => self.spend().and_then(|()| self.commit(StandbyEntry::Choose(id(at)))),
            Action::Fence => self.spend().and_then(|()| self.commit(StandbyEntry::Fence(id(at)))),
            Action::Reinstate => self.commit(StandbyEntry::Reinstate),
            Action::Delay => self.late.replace(orders.entry?).map_or_else(|| self.spend(), |_| None),
            Action::Replay if server.runs => None,
            Action::Replay => {
                let tenure = Tenure::new(self.now, 100 * id(at).0 + 10 * u64::from(self.budget), None);
                *server = Server { view: first.state.clone(), tenure, has_lease: false, runs: false };
                self.spend()
            }
        }
    }

    /// What follows by itself: each daemon decides, kills an application that is overdue, and the leader gets its evidence at once.
    fn settle(&mut self) {
        for at in 0..self.servers.len() {
            if self.decide(at).kill_at.is_some_and(|due| self.now >= due) {
                self.servers[at].runs = false;
                self.decide(at);
            }
        }
        let fence = self.state.lock().and_then(|lock| lock.fence);
        self.lapsed = fence.and_then(|fence| {
            let at = usize::from(fence.node != id(0));
            let is_evident = !self.servers[at].has_lease || !self.is_fenced(at);
            self.lapsed
                .filter(|(entry, _)| *entry == fence.entry)
                .or(is_evident.then_some((fence.entry, self.now)))
        });
    }
}

struct Standby<'a> {
    config: &'a Config,
    first: World,
    takeovers: usize,
}

impl Model for Standby<'_> {
    type State = World;
    type Action = (usize, Action);
    type Broken = ();

    fn actions(&mut self, _: &World) -> Vec<(usize, Action)> {
        let is_shared =
            |action| matches!(action, Action::Tick | Action::Evict | Action::DeliverLate | Action::Reinstate);
        ACTIONS
            .into_iter()
            .flat_map(|action| (0..if is_shared(action) { 1 } else { 2 }).map(move |at| (at, action)))
            .collect()
    }

    fn step(&mut self, world: &World, (at, action): (usize, Action)) -> Result<Option<World>, ()> {
        let mut next = world.clone();
        if next.act(at, action, &self.first, self.config).is_none() {
            return Ok(None);
        }
        next.settle();
        if next.servers.iter().all(|server| server.runs) { Err(()) } else { Ok(Some(next)) }
    }

    fn on_reached(&mut self, _: &World, _: (usize, Action), world: &World) -> Result<(), ()> {
        self.takeovers += usize::from(world.servers[1].runs);
        Ok(())
    }
}

/// Searches `config`.
#[must_use]
pub fn search(config: &Config) -> Found {
    let first = World::new(config.budget);
    let mut model = Standby { config, first: first.clone(), takeovers: 0 };
    plant(config.bug);
    let search = Search::run(&mut model, first, usize::MAX);
    plant(None);
    let states = search.states();
    let broken = search
        .broken
        .map(|((), way)| way.iter().map(|(at, action)| format!("{} {action:?}", id(*at))).collect());
    Found { states, takeovers: model.takeovers, broken }
}
