//! Arms the tie-break while there are exactly two voters, and carries out its decision when they lose contact.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use farm_auth::random;
use farm_consensus::TakeOver;
use farm_core::code::EventCode;
use farm_core::id::{Decided, NodeId};
use farm_core::lease::Timing;
use farm_core::model::Role;
use farm_core::tiebreak::decide::{Decider, Kind, Loss, Phase, Rules};
use farm_core::tiebreak::{Mac, TieBreak};
use farm_core::time::Span;
use farm_core::{Fact, fact};
use farm_host::router::{Place, Plain, Port};
use farm_host::{Netlink, links};
use farm_lease::{Order, PeerWatch};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::MissedTickBehavior;

use super::TieBreaker;
use super::status::{LOST, OVER, WON};
use crate::tiebreak::watch::{Decision, Router, TieBreakWatch};

/// Interval between two checks of the links to the routers: an interface may come up late, be created again, or get another
/// MAC address.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// The settings with which the tie-break is armed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Plan {
    pub(super) peer: NodeId,
    rules: Rules,
    kind: Kind,
    routers: Vec<(IpAddr, Mac)>,
    /// The number of configured routers, including unused ones.
    all: usize,
    address: Option<IpAddr>,
    later: bool,
}

impl Plan {
    fn new(me: NodeId, peer: NodeId, timing: &Timing, tie_break: &TieBreak) -> Self {
        Self {
            peer,
            rules: Rules::of(timing),
            kind: tie_break.kind,
            routers: tie_break.fit().collect(),
            all: tie_break.routers.len(),
            address: tie_break.address,
            later: me > peer,
        }
    }
}

/// The index and MAC address of the local interface in the network of `router`.
///
/// # Errors
/// No interface is in that network.
pub async fn link_to(router: IpAddr) -> io::Result<(u32, Mac)> {
    let netlink = Netlink::open().map_err(|error| io::Error::other(error.to_fact()))?;
    let all = links::list(&netlink).await.map_err(|error| io::Error::other(error.to_fact()))?;
    let link = all.iter().find(|link| link.addresses.iter().any(|a| a.contains(&router)));
    link.map(|link| (link.ifindex, link.mac)).ok_or_else(|| {
        io::Error::other(fact!("router_not_on_link", "{router} is in no network of this machine; a router of the tie-break must be on one of its links", router))
    })
}

/// How a router is currently reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Route {
    Lock(Place),
    Plain(IpAddr),
}

/// A tie-break that is installed in the lease thread.
struct Armed {
    plan: Plan,
    routes: Vec<Route>,
    rank: watch::Sender<Ordering>,
    /// Its decisions. Each armed tie-break has its own channel, so none comes from an earlier one.
    decided: mpsc::UnboundedReceiver<Decision>,
    /// A decision that is on disk, but neither acted on nor withdrawn yet.
    written: Option<TakeOver>,
}

/// A peer that is unreachable although no tie-break has started, and in how many consecutive checks.
#[derive(Clone, Copy, Default)]
struct Missed {
    peer: Option<NodeId>,
    checks: u32,
}

/// Waits for the next decision; never returns if the tie-break is not armed.
async fn next(armed: &mut Option<Armed>) -> Decision {
    if let Some(armed) = armed
        && let Some(decision) = armed.decided.recv().await
    {
        return decision;
    }
    std::future::pending().await
}

/// The routes to the routers, and the error if one has none. The remaining routers may be enough to decide.
async fn routes(plan: &Plan) -> (Vec<Route>, Option<Fact>) {
    let (mut found, mut trouble) = (Vec::new(), None);
    for (router, mac) in &plan.routers {
        match plan.address {
            None => found.push(Route::Plain(*router)),
            Some(address) => match place(address, *router, *mac).await {
                Ok(place) => found.push(Route::Lock(place)),
                Err(error) => trouble = Some(Fact::of_error(&error)),
            },
        }
    }
    (found, trouble)
}

fn open_router(route: &Route) -> io::Result<Router> {
    Ok(match route {
        Route::Lock(place) => Router::Lock(Port::open(*place)?),
        Route::Plain(router) => Router::Plain(Plain::open(*router)?),
    })
}

/// The interface and addresses with which this machine claims `address` at `router`.
///
/// # Errors
/// The router is not on a local link, or an address is not IPv4.
pub async fn place(address: IpAddr, router: IpAddr, router_mac: Mac) -> io::Result<Place> {
    let (IpAddr::V4(address), IpAddr::V4(v4)) = (address, router) else {
        return Err(io::Error::other(fact!("claim_needs_ipv4", "only IPv4 addresses can be claimed")));
    };
    let (ifindex, own) = link_to(router).await?;
    Ok(Place { ifindex, own, address, router: v4, router_mac })
}

impl TieBreaker {
    /// Arms and disarms the tie-break as the agreed state requires, and carries out its decisions. Ends with Raft.
    pub async fn decide(self: Arc<Self>) {
        let (mut state, mut role) = (self.cluster.states(), self.cluster.roles());
        let mut armed: Option<Armed> = None;
        let mut checks = tokio::time::interval(CHECK_EVERY);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut due, mut missed) = (false, Missed::default());
        loop {
            state.mark_unchanged();
            role.mark_unchanged();
            let plan = self.plan();
            let planned = plan.is_some();
            // A tie-break in progress keeps the routes with which it began.
            if plan.as_ref() != armed.as_ref().map(|armed| &armed.plan) || (due && !self.status.in_progress())
            {
                armed = self.rearm(armed, plan).await;
            }
            if let Some(armed) = &armed {
                armed
                    .rank
                    .send_replace(self.cluster.snapshot().state.rank(self.cluster.me(), armed.plan.peer));
            }
            if due {
                missed = self.report_missed(armed.as_ref().map(|armed| armed.plan.peer), missed);
            }
            due = false;
            tokio::select! {
                biased;
                decision = next(&mut armed) => self.carry_out(decision, armed.as_mut()).await,
                changed = state.changed() => if changed.is_err() { return },
                changed = role.changed() => if changed.is_err() { return },
                _ = checks.tick(), if planned => due = true,
            }
        }
    }

    /// Reports once that `peer` is lost and no tie-break can start, because a claim requires recent contact. It waits
    /// for two checks, because the peer may just have started, and for this node's lease to expire, because a peer that
    /// does not renew may still grant leases.
    fn report_missed(&self, peer: Option<NodeId>, before: Missed) -> Missed {
        let snapshot = self.cluster.snapshot();
        let silent = |id: &NodeId| self.cluster.is_silent_in(&snapshot.state, *id);
        let together = *self.status.phase.borrow() == Phase::Together;
        let waits = together && !self.lease.is_valid();
        let Some(peer) = peer.filter(silent).filter(|_| waits) else { return Missed::default() };
        let checks = if before.peer == Some(peer) { before.checks.saturating_add(1) } else { 1 };
        if checks == 2 {
            let peer = snapshot.state.name_of(peer);
            let text = fact!(
                "contest_missed",
                "{peer} was already unreachable, so the tie-break cannot be used; waiting for {peer}",
                peer
            );
            self.journal.note(EventCode::ContestMissed, text);
        }
        Missed { peer: Some(peer), checks }
    }

    /// `None` if nothing can decide: there are other voters, no tie-break, or none that passed its self-test; or a planned
    /// restart has a longer lease than this node could wait for.
    pub(super) fn plan(&self) -> Option<Plan> {
        self.plan_allowing_restart(Span::ZERO)
    }

    /// Like [`Self::plan`], but tolerates planned restarts with leases up to `lease`.
    pub(super) fn plan_allowing_restart(&self, lease: Span) -> Option<Plan> {
        let snapshot = self.cluster.snapshot();
        let state = &snapshot.state;
        let peer = state.peer_of(self.cluster.me())?;
        let pair = BTreeSet::from([self.cluster.me(), peer]);
        let serves = state.nodes.get(&self.cluster.me()).is_some_and(|me| me.role == Role::Server);
        let tie_break = state.tie_break.as_ref().filter(|t| t.idle(&pair, state.profile).is_none())?;
        let both = self.cluster.role().voters == pair;
        let planned = pair.iter().any(|id| state.restarting(*id).is_some_and(|r| r.lease > lease));
        (serves && both && !planned)
            .then(|| Plan::new(self.cluster.me(), peer, &Timing::of(state.profile), tie_break))
    }

    /// Arms the tie-break again if the plan or the routes have changed.
    async fn rearm(&self, armed: Option<Armed>, plan: Option<Plan>) -> Option<Armed> {
        let routes = self.routes(plan.as_ref()).await;
        let wanted = plan.zip(routes);
        if wanted.as_ref().map(|(plan, routes)| (plan, routes))
            == armed.as_ref().map(|o| (&o.plan, &o.routes))
        {
            return armed;
        }
        self.disarm(armed).await;
        wanted.and_then(|(plan, routes)| self.arm(plan, routes))
    }

    /// The routes to the routers of `plan`. An error is shown in the status.
    async fn routes(&self, plan: Option<&Plan>) -> Option<Vec<Route>> {
        let (found, trouble) = match plan {
            Some(plan) => routes(plan).await,
            None => Default::default(),
        };
        self.status.set_trouble(trouble);
        (!found.is_empty()).then_some(found)
    }

    /// Installs the tie-break in the lease thread. An error is shown in the status.
    fn arm(&self, plan: Plan, routes: Vec<Route>) -> Option<Armed> {
        let routers: io::Result<Vec<Router>> = routes.iter().map(open_router).collect();
        if let Err(error) = &routers {
            self.status.set_trouble(Some(Fact::of_error(error)));
        }
        let routers = routers.ok()?;
        let decider = Decider::new(plan.rules, plan.kind, routers.len(), plan.later).of(plan.all);
        let gate = self.raft.gate().clone();
        let mute = Arc::new(move |muted| gate.mute(muted));
        let (decide, decided) = mpsc::unbounded_channel();
        let phase = self.status.phase.clone();
        let mut watch = TieBreakWatch::new(plan.peer, decider, routers, mute, decide, phase);
        let rank = watch::Sender::new(Ordering::Equal);
        watch.rank = Some(rank.subscribe());
        tracing::info!(peer = %plan.peer, "if the peer is lost, the routers decide");
        self.replace_watch(Some(Box::new(watch)));
        Some(Armed { plan, routes, rank, decided, written: None })
    }

    /// Replaces the watch of the lease thread. The old one is dropped on a blocking thread, because closing its sockets
    /// is slow and must delay neither the lease thread nor a failover.
    fn replace_watch(&self, next: Option<Box<dyn PeerWatch>>) {
        let (back, former) = oneshot::channel();
        self.lease.give(Order::Watch(next, back));
        tokio::task::spawn(async move {
            if let Ok(Some(former)) = former.await {
                tokio::task::spawn_blocking(move || drop(former));
            }
        });
    }

    /// Disarms the tie-break. A decision that was recorded but not acted on is withdrawn, because nothing else would do
    /// that.
    async fn disarm(&self, armed: Option<Armed>) {
        let Some(armed) = armed else { return };
        tracing::info!(peer = %armed.plan.peer, "if the peer is lost, no router decides any more");
        // Withdraw first, because removing the watch lets this node answer its peer again.
        if armed.written.is_some() {
            self.withdraw_decision().await;
        }
        self.replace_watch(None);
    }

    async fn carry_out(&self, decision: Decision, armed: Option<&mut Armed>) {
        let Some(armed) = armed else { return };
        match decision {
            Decision::Record => match self.record_decision(armed.plan.peer, Decided::TieBreak).await {
                Ok(decision) => {
                    armed.written = Some(decision);
                    self.lease.give(Order::Recorded);
                }
                Err(why) => {
                    self.journal.note(EventCode::TakeOverRefused, why);
                    self.lease.give(Order::Refused);
                }
            },
            Decision::TakeOver => {
                let Some(decision) = armed.written.take() else { return };
                self.continue_alone(decision).await;
            }
            Decision::Withdraw => {
                armed.written = None;
                self.withdraw_decision().await;
                self.lease.give(Order::Refused);
            }
        }
    }

    /// Removes the recorded decision, which this node would otherwise act on after a restart.
    pub(super) async fn withdraw_decision(&self) {
        if let Err(error) = self.raft.withdraw().await {
            tracing::error!(%error, "cannot remove the record of a decision that does not hold");
            std::process::abort();
        }
    }

    /// Acts on the recorded decision.
    pub(super) async fn continue_alone(&self, decision: TakeOver) {
        self.begin_licence();
        self.lease.give(Order::Generation(decision.generation));
        if let Err(error) = self.raft.act(decision).await {
            tracing::error!(%error, "the take-over failed");
        }
    }

    /// Makes the decision to continue without `peer` durable. Answers to the peer must already be muted.
    pub(super) async fn record_decision(&self, peer: NodeId, by: Decided) -> Result<TakeOver, Fact> {
        self.raft.eligible(peer).await.map_err(|e| e.to_fact())?;
        let nonce = u64::from_le_bytes(random().map_err(|p| p.observed())?);
        let generation = self.raft.gate().generation().next(by, self.cluster.me(), nonce);
        let decision = TakeOver { generation, overruled: BTreeSet::from([peer]) };
        self.raft.record(&decision).await.map_err(Fact::foreign)?;
        Ok(decision)
    }

    /// Records the results of tie-breaks as events.
    pub async fn record_results(self: Arc<Self>) {
        let mut phases = self.status.phase.subscribe();
        let mut begun = false;
        while phases.changed().await.is_ok() {
            let phase = *phases.borrow_and_update();
            let peer = |id: NodeId| Fact::from(self.cluster.snapshot().state.name_of(id));
            let other = self
                .cluster
                .snapshot()
                .state
                .peer_of(self.cluster.me())
                .map_or_else(|| fact!("its_peer", "its peer"), peer);
            // A tie-break may be over before this task sees that it has begun.
            if phase != Phase::Together && !begun {
                self.journal.note(
                    EventCode::ContestBegun,
                    fact!(
                        "contest_begun",
                        "{other} does not respond: asking the routers of the tie-break",
                        other
                    ),
                );
            }
            begun = matches!(phase, Phase::Claiming { .. } | Phase::Recording { .. });
            match phase {
                Phase::Together | Phase::Claiming { .. } | Phase::Recording { .. } => {}
                Phase::Alone => {
                    self.status.count(WON);
                    self.journal.note(
                        EventCode::ContestWon,
                        fact!("contest_won", "this node continues without {other}", other),
                    );
                }
                Phase::Spent { loss: Loss::Heard, .. } => {
                    self.status.count(OVER);
                    self.journal.note(
                        EventCode::ContestOver,
                        fact!("node_heard", "{name} responds again", name = other),
                    );
                }
                Phase::Spent { loss, .. } => {
                    self.status.count(LOST);
                    self.journal.note(
                        EventCode::ContestLost,
                        fact!("contest_lost", "this node does not continue alone: {why}", why = loss.text()),
                    );
                }
            }
        }
    }
}
