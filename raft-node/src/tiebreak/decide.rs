//! What decides between this node and the one other voter: set up while they are two, carried out when they lose each other.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use farm_consensus::TakeOver;
use farm_core::condition::Absence;
use farm_core::id::{Decided, NodeId};
use farm_core::lease::Timing;
use farm_core::model::Role;
use farm_core::tiebreak::decide::{Decider, Kind, Loss, Phase, Rules};
use farm_core::tiebreak::{Mac, TieBreak};
use farm_core::time::Span;
use farm_host::router::{Place, Plain, Port};
use farm_host::{Netlink, links};
use farm_lease::{Order, PeerWatch};
use tokio::sync::{mpsc, oneshot};
use tokio::time::MissedTickBehavior;

use super::TieBreaker;
use super::status::{LOST, OVER, WON};
use crate::secret::random;
use crate::tiebreak::watch::{Decision, Router, TieBreakWatch};

/// Interval between two checks of the links to the routers: an interface may come up late, be created again, or get another
/// MAC address.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// What a contest is made from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Plan {
    pub(super) peer: NodeId,
    rules: Rules,
    kind: Kind,
    routers: Vec<(IpAddr, Mac)>,
    /// As many as there are with those that are not asked.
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

/// The link on which `router` is, with the own link address there.
///
/// # Errors
/// That there is none.
pub async fn link_to(router: IpAddr) -> io::Result<(u32, Mac)> {
    let netlink = Netlink::open().map_err(io::Error::other)?;
    let all = links::list(&netlink).await.map_err(io::Error::other)?;
    let link = all.iter().find(|link| link.addresses.iter().any(|a| a.contains(&router)));
    link.map(|link| (link.ifindex, link.mac)).ok_or_else(|| {
        io::Error::other(format!(
            "{router} is in no network of this machine; a router of the tie-break must be on one of its links"
        ))
    })
}

/// The way to a router, as it is now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Way {
    Lock(Place),
    Plain(IpAddr),
}

/// A contest that the lease thread has.
struct Open {
    plan: Plan,
    ways: Vec<Way>,
    /// What it decides; of an earlier one nothing comes here.
    decided: mpsc::UnboundedReceiver<Decision>,
    /// Written down for it, and neither acted by nor taken back.
    written: Option<TakeOver>,
}

/// Who is silent though no contest was begun, and at how many looks in a row.
#[derive(Clone, Copy, Default)]
struct Missed {
    peer: Option<NodeId>,
    looks: u32,
}

/// The next decision of an open contest; never returns without one.
async fn next(open: &mut Option<Open>) -> Decision {
    if let Some(open) = open
        && let Some(decision) = open.decided.recv().await
    {
        return decision;
    }
    std::future::pending().await
}

/// Those that there are, and why there is none to the others: who is left may decide without them.
async fn ways(plan: &Plan) -> (Vec<Way>, Option<String>) {
    let (mut found, mut trouble) = (Vec::new(), None);
    for (router, mac) in &plan.routers {
        match plan.address {
            None => found.push(Way::Plain(*router)),
            Some(address) => match place(address, *router, *mac).await {
                Ok(place) => found.push(Way::Lock(place)),
                Err(error) => trouble = Some(error.to_string()),
            },
        }
    }
    (found, trouble)
}

fn open_router(way: &Way) -> io::Result<Router> {
    Ok(match way {
        Way::Lock(place) => Router::Lock(Port::open(*place)?),
        Way::Plain(router) => Router::Plain(Plain::open(*router)?),
    })
}

/// Where the lock of a router is, seen from this machine.
///
/// # Errors
/// It is not on a link of it, or not of IPv4.
pub async fn place(address: IpAddr, router: IpAddr, router_mac: Mac) -> io::Result<Place> {
    let (IpAddr::V4(address), IpAddr::V4(v4)) = (address, router) else {
        return Err(io::Error::other("only IPv4 addresses can be claimed"));
    };
    let (ifindex, own) = link_to(router).await?;
    Ok(Place { ifindex, own, address, router: v4, router_mac })
}

impl TieBreaker {
    /// Keeps the contest as the state wants it, and carries out what it decides. Ends with Raft.
    pub async fn decide(self: Arc<Self>) {
        let (mut state, mut role) = (self.cluster.states(), self.cluster.roles());
        let mut open: Option<Open> = None;
        let mut looks = tokio::time::interval(LOOK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut due, mut missed) = (false, Missed::default());
        loop {
            state.mark_unchanged();
            role.mark_unchanged();
            let plan = self.plan();
            let planned = plan.is_some();
            // A contest keeps the settings with which it began.
            if plan.as_ref() != open.as_ref().map(|open| &open.plan) || (due && !self.status.is_open()) {
                open = self.renew(open, plan).await;
            }
            if due {
                missed = self.tell_missed(open.as_ref().map(|open| open.plan.peer), missed);
            }
            due = false;
            tokio::select! {
                biased;
                decision = next(&mut open) => self.carry_out(decision, open.as_mut()).await,
                changed = state.changed() => if changed.is_err() { return },
                changed = role.changed() => if changed.is_err() { return },
                _ = looks.tick(), if planned => due = true,
            }
        }
    }

    /// Tells once that `peer` is lost and nothing decides: this node was not in touch with it shortly before, as it has to be to
    /// claim anything. Who is silent at one look only may just have started; who asks for no leases may still grant them.
    fn tell_missed(&self, peer: Option<NodeId>, before: Missed) -> Missed {
        let snapshot = self.cluster.snapshot();
        let silent =
            |id: &NodeId| matches!(self.cluster.absence_in(&snapshot.state, *id), Some(Absence::Silent(_)));
        let together = *self.status.phase.borrow() == Phase::Together;
        let waits = together && !self.lease.is_valid();
        let Some(peer) = peer.filter(silent).filter(|_| waits) else { return Missed::default() };
        let looks = if before.peer == Some(peer) { before.looks.saturating_add(1) } else { 1 };
        if looks == 2 {
            let peer = snapshot.state.name_of(peer);
            let text = format!(
                "{peer} was already unreachable, so the tie-break cannot be used; waiting for {peer}"
            );
            self.journal.note("contest_missed", text);
        }
        Missed { peer: Some(peer), looks }
    }

    /// `None` if nothing can decide: there are other voters, no tie-break, or none that passed its self-test; or a planned
    /// restart has a longer lease than this node could wait for.
    pub(super) fn plan(&self) -> Option<Plan> {
        self.plan_beside(Span::ZERO)
    }

    /// The same, while planned restarts have leases of at most this length.
    pub(super) fn plan_beside(&self, lease: Span) -> Option<Plan> {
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

    /// What is planned, on the ways that there are now.
    async fn renew(&self, open: Option<Open>, plan: Option<Plan>) -> Option<Open> {
        let ways = self.ways(plan.as_ref()).await;
        let wanted = plan.zip(ways);
        if wanted.as_ref().map(|(plan, ways)| (plan, ways)) == open.as_ref().map(|o| (&o.plan, &o.ways)) {
            return open;
        }
        self.close(open).await;
        wanted.and_then(|(plan, ways)| self.open(plan, ways))
    }

    /// The way to the routers of `plan`; what is in it is shown.
    async fn ways(&self, plan: Option<&Plan>) -> Option<Vec<Way>> {
        let (found, trouble) = match plan {
            Some(plan) => ways(plan).await,
            None => Default::default(),
        };
        self.status.say(trouble);
        (!found.is_empty()).then_some(found)
    }

    /// Sets up what is planned; what keeps it from that is shown.
    fn open(&self, plan: Plan, ways: Vec<Way>) -> Option<Open> {
        let routers: io::Result<Vec<Router>> = ways.iter().map(open_router).collect();
        if let Err(error) = &routers {
            self.status.say(Some(error.to_string()));
        }
        let routers = routers.ok()?;
        let decider = Decider::new(plan.rules, plan.kind, routers.len(), plan.later).of(plan.all);
        let gate = self.raft.gate().clone();
        let mute = Arc::new(move |muted| gate.mute(muted));
        let (decide, decided) = mpsc::unbounded_channel();
        let phase = self.status.phase.clone();
        let contest = TieBreakWatch::new(plan.peer, decider, routers, mute, decide, phase);
        tracing::info!(peer = %plan.peer, "if the peer is lost, the routers decide");
        self.replace(Some(Box::new(contest)));
        Some(Open { plan, ways, decided, written: None })
    }

    /// Neither the real-time thread nor the assignment of clients may wait for the kernel.
    fn replace(&self, next: Option<Box<dyn PeerWatch>>) {
        let (back, former) = oneshot::channel();
        self.lease.give(Order::Watch(next, back));
        tokio::task::spawn(async move {
            if let Ok(Some(former)) = former.await {
                tokio::task::spawn_blocking(move || drop(former));
            }
        });
    }

    /// Ends a contest. A decision that it recorded but did not act by is taken back, because nothing else would do that.
    async fn close(&self, open: Option<Open>) {
        let Some(open) = open else { return };
        tracing::info!(peer = %open.plan.peer, "if the peer is lost, no router decides any more");
        // The end of the contest lets answers leave for the peer again.
        if open.written.is_some() {
            self.take_back().await;
        }
        self.replace(None);
    }

    async fn carry_out(&self, decision: Decision, open: Option<&mut Open>) {
        let Some(open) = open else { return };
        match decision {
            Decision::Record => match self.write_down(open.plan.peer, Decided::TieBreak).await {
                Ok(decision) => {
                    open.written = Some(decision);
                    self.lease.give(Order::Recorded);
                }
                Err(why) => {
                    self.journal.note("take_over_refused", why);
                    self.lease.give(Order::Refused);
                }
            },
            Decision::TakeOver => {
                let Some(decision) = open.written.take() else { return };
                self.go_on_alone(decision).await;
            }
            Decision::Withdraw => {
                open.written = None;
                self.take_back().await;
                self.lease.give(Order::Refused);
            }
        }
    }

    /// A record that stayed would be acted by after a restart.
    pub(super) async fn take_back(&self) {
        if let Err(error) = self.raft.withdraw().await {
            tracing::error!(%error, "cannot remove the record of a decision that does not hold");
            std::process::abort();
        }
    }

    /// Acts by what is written down.
    pub(super) async fn go_on_alone(&self, decision: TakeOver) {
        self.begin_licence();
        self.lease.give(Order::Generation(decision.generation));
        if let Err(error) = self.raft.act(decision).await {
            tracing::error!(%error, "the take-over failed");
        }
    }

    /// The decision to go on without `peer`, durable. No answer may leave for it any more.
    pub(super) async fn write_down(&self, peer: NodeId, by: Decided) -> Result<TakeOver, String> {
        self.raft.eligible(peer).await.map_err(|e| e.to_string())?;
        let nonce = u64::from_le_bytes(random().map_err(|p| p.fact)?);
        let generation = self.raft.gate().generation().next(by, self.cluster.me(), nonce);
        let decision = TakeOver { generation, overruled: BTreeSet::from([peer]) };
        self.raft.record(&decision).await.map_err(|e| e.to_string())?;
        Ok(decision)
    }

    /// Records the results of contests as events.
    pub async fn record_results(self: Arc<Self>) {
        let mut phases = self.status.phase.subscribe();
        let mut begun = false;
        while phases.changed().await.is_ok() {
            let phase = *phases.borrow_and_update();
            let peer = |id: NodeId| self.cluster.snapshot().state.name_of(id);
            let other = self
                .cluster
                .snapshot()
                .state
                .peer_of(self.cluster.me())
                .map_or_else(|| "its peer".into(), peer);
            // A contest may be over before this task sees that it has begun.
            if phase != Phase::Together && !begun {
                self.journal.note(
                    "contest_begun",
                    format!("{other} does not respond: asking the routers of the tie-break"),
                );
            }
            begun = matches!(phase, Phase::Claiming { .. } | Phase::Recording { .. });
            match phase {
                Phase::Together | Phase::Claiming { .. } | Phase::Recording { .. } => {}
                Phase::Alone => {
                    self.status.count(WON);
                    self.journal.note("contest_won", format!("this node continues without {other}"));
                }
                Phase::Spent { loss: Loss::Heard, .. } => {
                    self.status.count(OVER);
                    self.journal.note("contest_over", format!("{other} responds again"));
                }
                Phase::Spent { loss, .. } => {
                    self.status.count(LOST);
                    self.journal
                        .note("contest_lost", format!("this node does not continue alone: {}", loss.text()));
                }
            }
        }
    }
}
