//! The tie-break outside of a contest: what is looked at before it is set, and the trials that show that it would decide.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use farm_consensus::Handle;
use farm_core::Problem;
use farm_core::command::Body;
use farm_core::id::{Leadership, NodeId};
use farm_core::lease::Timing;
use farm_core::model::{Profile, Role};
use farm_core::state::ClusterState;
use farm_core::tiebreak::decide::{Decider, Kind, Phase, Rules};
use farm_core::tiebreak::{Mac, SelfTest, TieBreak};
use farm_core::time::{Span, UnixTime};
use farm_dataplane::guard::format_mac;
use farm_dataplane::realtime;
use farm_host::probe;
use farm_host::router::{Heard, Port};
use farm_lease::{PeerWatch, now};
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use farm_wire::{Wire, WireError, required, text};
use tokio::sync::{mpsc, oneshot};

use super::TieBreaker;
use super::decide::{link_to, place};
use super::watch::{Router, TieBreakWatch};

/// A router on the link answers at once, or is not there.
const RESOLVE_WITHIN: Duration = Duration::from_secs(1);
/// During a self-test: no server continues alone before it is over.
const RESOLVE_AGAIN_WITHIN: Duration = Duration::from_millis(300);
/// What is tried may have been set only just now: the log tells the others a little later.
const LEARNT_WITHIN: Duration = Duration::from_secs(1);
/// Between two turns of a contest that is tried.
const TURN: Duration = Duration::from_millis(1);
/// Pings of a server that has not claimed the address: none may be answered.
const PINGS: u64 = 4;
/// Between two of them.
const PING_EVERY: Duration = Duration::from_millis(20);
/// After the last one.
const ANSWER_WITHIN: Duration = Duration::from_millis(100);
/// How often the self-test runs: routers are replaced without notice.
const REHEARSE_EVERY: Duration = Duration::from_hours(24);
/// Between two looks at whether it is time.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// After a trial that failed, unless a router answers again.
const AFTER_FAILURE: Duration = Duration::from_mins(1);
/// After one that some of the routers were left out of: enough are left.
const AFTER_UNFIT: Duration = Duration::from_mins(10);
/// Then the leader before has ended the turn that it was at.
const SETTLED: Duration = Duration::from_millis(500);

const CURE: &str = "farmctl cluster tie-break --help";

/// The MAC addresses of all hosts that answer for `ip` on the link of this machine.
async fn who_has(ip: IpAddr, within: Duration) -> io::Result<BTreeSet<Mac>> {
    let (ifindex, own) = link_to(ip).await?;
    probe::holders(ifindex, own, ip, within).await.map_err(io::Error::other)
}

/// The link address of `router`, as this machine sees it.
async fn mac_of(router: IpAddr) -> Result<Mac, Problem> {
    let problem = |fact: String| Problem::new("router_unknown", fact, format!("ip neigh show {router}"));
    let found = who_has(router, RESOLVE_WITHIN).await.map_err(|e| problem(e.to_string()))?;
    if found.len() > 1 {
        return Err(Problem::new("tie_break", several(router, &found), CURE));
    }
    found.first().copied().ok_or_else(|| problem(format!("no host on the link answers for {router}")))
}

/// Each of them would be a lock of its own.
fn several(router: IpAddr, macs: &BTreeSet<Mac>) -> String {
    let macs: Vec<String> = macs.iter().map(format_mac).collect();
    format!("{} all answer for {router}: use an address that only one router has", macs.join(" and "))
}

/// Why what answers for `router` is not, or not only, the one that is pinned.
async fn displaced(router: IpAddr, pinned: Mac) -> Option<String> {
    // One that cannot be asked now is a matter of the echoes.
    let found = who_has(router, RESOLVE_AGAIN_WITHIN).await.ok()?;
    (found.len() > 1 || found.first().is_some_and(|mac| *mac != pinned)).then(|| {
        if found.len() > 1 {
            return several(router, &found);
        }
        let now = found.first().map(format_mac).unwrap_or_default();
        format!(
            "{now} answers for {router}, but {} did when the tie-break was set: set it again",
            format_mac(&pinned)
        )
    })
}

/// The tie-break that is asked for, with the MAC addresses that the routers have now.
///
/// # Errors
/// An address that is none, a router that does not answer, an address that somebody has.
pub async fn prepare(
    kind: Kind,
    routers: &[String],
    address: &str,
    start_alone: Option<Span>,
) -> Result<TieBreak, Problem> {
    let parse = |text: &str| {
        text.parse::<IpAddr>()
            .map_err(|_| Problem::new("bad_request", format!("{text} is not an IP address"), CURE))
    };
    let address = (!address.is_empty()).then(|| parse(address)).transpose()?;
    let mut known = BTreeMap::new();
    for router in routers {
        let ip = parse(router)?;
        known.insert(ip, mac_of(ip).await?);
    }
    if let Some(address) = address {
        refuse_used(address).await?;
    }
    Ok(TieBreak { kind, routers: known, address, start_alone, rehearsed: None })
}

/// No host may have the address. An address in no network of this machine cannot be checked: then no self-test succeeds.
async fn refuse_used(address: IpAddr) -> Result<(), Problem> {
    match who_has(address, RESOLVE_WITHIN).await {
        Ok(found) if found.is_empty() => Ok(()),
        Ok(_) => {
            let fact = format!("a host answers for {address}: the address to claim must be free");
            Err(Problem::new("tie_break", fact, format!("ip neigh show {address}")))
        }
        Err(error) => Err(Problem::new("tie_break", error.to_string(), CURE)),
    }
}

/// One turn of a trial: a node sends echoes to a router as the address, having claimed it or not.
#[derive(Clone, Debug)]
pub struct RouterTest {
    /// What is tried, without an earlier trial.
    pub tie_break: TieBreak,
    /// The timing that goes with it.
    pub profile: Profile,
    /// The router.
    pub router: IpAddr,
    /// Whether the address is claimed first.
    pub claim: bool,
}

impl RouterTest {
    /// Parses what was sent.
    ///
    /// # Errors
    /// What is missing or unknown.
    pub fn from_wire(request: v1::EchoesRequest) -> Result<Self, WireError> {
        Ok(Self {
            tie_break: required("EchoesRequest.tie_break", request.tie_break)?,
            profile: Profile::from_wire(request.profile)?,
            router: text::ip("EchoesRequest.router", &request.router)?,
            claim: request.claim,
        })
    }

    fn to_wire(&self) -> v1::EchoesRequest {
        v1::EchoesRequest {
            tie_break: Some(self.tie_break.to_wire()),
            profile: self.profile.to_wire(),
            router: self.router.to_string(),
            claim: self.claim,
        }
    }

    /// Whether this machine would win a contest here; or, without a claim, whether it is answered at all. What this node knows
    /// must be what is tried: from then on it goes by nothing older.
    ///
    /// # Errors
    /// It knows something else, it may have to go on alone, or nothing can be sent.
    pub async fn run(&self, raft: &Handle) -> io::Result<bool> {
        if raft.gate().is_muted() {
            // A trial must not take the lock from a contest.
            return Err(io::Error::other("it is deciding whether to continue alone"));
        }
        let mut states = raft.state();
        let known = states.wait_for(|s| {
            let tie_break = s.state.tie_break.as_ref().map(TieBreak::untested);
            tie_break.as_ref() == Some(&self.tie_break) && s.state.profile == self.profile
        });
        if !tokio::time::timeout(LEARNT_WITHIN, known).await.is_ok_and(|known| known.is_ok()) {
            return Err(io::Error::other("it does not know this tie-break or timing profile yet"));
        }
        let (Some(address), Some(mac)) = (self.tie_break.address, self.tie_break.routers.get(&self.router))
        else {
            return Err(io::Error::other("the tie-break has no address to claim"));
        };
        let port = Port::open(place(address, self.router, *mac).await?)?;
        if !self.claim {
            return is_answered(&port).await;
        }
        let rules = Rules::of(&Timing::of(self.profile));
        let (tell, told) = oneshot::channel();
        std::thread::Builder::new().name("farm-trial".into()).spawn(move || {
            // As the thread that has real ones.
            realtime::first();
            let _ = tell.send(would_win(port, rules));
        })?;
        told.await.map_err(io::Error::other)
    }
}

async fn is_answered(port: &Port) -> io::Result<bool> {
    port.listen()?;
    for number in 0..PINGS {
        port.ping(number)?;
        tokio::time::sleep(PING_EVERY).await;
    }
    tokio::time::sleep(ANSWER_WITHIN).await;
    while let Some(heard) = port.receive()? {
        if matches!(heard, Heard::Pong(_)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A contest that begins now, and without consequences.
fn would_win(port: Port, rules: Rules) -> bool {
    let mut decider = Decider::new(rules, Kind::Exclusive, 1, false);
    decider.answered(now());
    let (decide, _decided) = mpsc::unbounded_channel();
    let phase = tokio::sync::watch::Sender::new(decider.phase());
    let routers = vec![Router::Lock(port)];
    let mut contest =
        TieBreakWatch::new(NodeId::default(), decider, routers, Arc::new(|_| {}), decide, phase);
    loop {
        contest.step(now());
        match contest.decider.phase() {
            Phase::Claiming { .. } => std::thread::sleep(TURN),
            phase => return matches!(phase, Phase::Recording { .. }),
        }
    }
}

/// Tries what is set with every server in turn. Routers that are no locks are left out, where the others decide.
async fn rehearse(breaker: &TieBreaker, tried: &TieBreak, profile: Profile, servers: &[NodeId]) -> SelfTest {
    let mut found = SelfTest {
        at: UnixTime(now_ms()),
        nodes: servers.iter().copied().collect(),
        profile,
        failure: String::new(),
        again: false,
        unfit: BTreeMap::new(),
    };
    let Some(address) = tried.address else { return found };
    for (router, mac) in &tried.routers {
        *breaker.status.test.lock().await = Some(*router);
        let test = RouterTest { tie_break: tried.clone(), profile, router: *router, claim: true };
        let examined = match displaced(*router, *mac).await {
            None => examine(breaker, address, &test, servers).await,
            Some(why) => Err(why),
        };
        if let Err(why) = examined {
            found.unfit.insert(*router, why);
        }
    }
    let after = TieBreak { rehearsed: Some(found.clone()), ..tried.clone() };
    if !after.decides_where(|_| true) {
        let why: BTreeSet<&str> = found.unfit.values().map(String::as_str).collect();
        found.failure = why.into_iter().collect::<Vec<_>>().join("; ");
    }
    found
}

/// Whether the router of `trial` is a lock: each server in turn claims the address and is to be answered, and the one before
/// it is not any more.
///
/// # Errors
/// Why it is none, or a server could not try.
async fn examine(
    breaker: &TieBreaker,
    address: IpAddr,
    test: &RouterTest,
    servers: &[NodeId],
) -> Result<(), String> {
    let snapshot = breaker.cluster.snapshot();
    let name = |id: NodeId| snapshot.state.name_of(id);
    let router = test.router;
    let asked = async |id: NodeId, claim: bool| {
        let test = RouterTest { claim, ..test.clone() };
        let answered = breaker.peers.echoes(id, test.to_wire()).await;
        answered.map_err(|problem| format!("{}: {}", name(id), problem.fact))
    };
    let mut before: Option<NodeId> = None;
    // Once around, and the first one again.
    for node in servers.iter().chain(servers.first()) {
        // What a busy link loses now and then does not make it unfit.
        if !asked(*node, true).await? && !asked(*node, true).await? {
            return Err(format!(
                "{router} does not answer {} at {address} as steadily as a failover needs: it is down or slow, ignores the claim, or limits pings",
                name(*node)
            ));
        }
        if let Some(before) = before.filter(|before| before != node)
            && asked(before, false).await?
        {
            return Err(format!(
                "{router} still answers {} after {} has claimed {address}: it cannot decide between servers",
                name(before),
                name(*node)
            ));
        }
        before = Some(*node);
    }
    Ok(())
}

impl TieBreaker {
    /// Tries `tried` with `servers`, now, and has everybody know what came of it. Two trials at once would take the lock from
    /// each other: the leader alone makes them, and stops when it leads no more.
    async fn rehearse_tie_break(
        &self,
        tried: TieBreak,
        profile: Profile,
        servers: &[NodeId],
        led: Leadership,
    ) {
        let mut roles = self.cluster.roles();
        let rehearsal = tokio::select! {
            biased;
            _ = roles.wait_for(|role| role.leadership != Some(led)) => None,
            rehearsal = rehearse(self, &tried, profile, servers) => Some(Box::new(rehearsal)),
        };
        *self.status.test.lock().await = None;
        if let Some(rehearsal) = rehearsal {
            self.proposer.insist(Body::TieBreakTested { tried, rehearsal }).await;
        }
    }

    /// The servers that are heard, if all that vote are among them: one that is gone for good must not keep the others from
    /// trying.
    fn present_servers(&self, state: &ClusterState) -> Option<Vec<NodeId>> {
        let voters = self.cluster.role().voters;
        let present = |id: &NodeId| *id == self.cluster.me() || self.cluster.absence_in(state, *id).is_none();
        let (here, gone): (Vec<NodeId>, Vec<NodeId>) = servers(state).partition(present);
        (here.len() > 1 && gone.iter().all(|id| !voters.contains(id))).then_some(here)
    }

    /// While this node leads: tries the tie-break when it is new, when other servers have come, and every day.
    pub(crate) async fn run_self_tests(self: Arc<Self>) {
        let mut states = self.cluster.states();
        let mut led: Option<(Leadership, Instant)> = None;
        loop {
            // Nothing tells that a day has passed, or that all are heard again.
            if tokio::time::timeout(LOOK_EVERY, states.changed()).await.is_ok_and(|changed| changed.is_err())
            {
                return;
            }
            let snapshot = states.borrow_and_update().clone();
            let state = &snapshot.state;
            let leadership = self.cluster.role().leadership.filter(|l| l.leader == self.cluster.me());
            if leadership != led.map(|(leadership, _)| leadership) {
                led = leadership.map(|leadership| (leadership, Instant::now()));
            }
            if let Some((leadership, _)) = led.filter(|(_, since)| since.elapsed() >= SETTLED)
                && let Some(servers) = self.present_servers(state)
                && let Some(due) = due(state, &servers, self.routers.last_back())
            {
                self.rehearse_tie_break(due.untested(), state.profile, &servers, leadership).await;
            }
        }
    }
}

fn servers(state: &ClusterState) -> impl Iterator<Item = NodeId> + '_ {
    state.nodes.values().filter(|n| n.role == Role::Server && n.membership.stays()).map(|n| n.id)
}

/// What is to be tried now with `servers`; a router that was silent is `back` since then. Only the clock says when a day has
/// passed, and it may be set: then a trial comes too often or too rarely, but never one after the other.
fn due<'a>(state: &'a ClusterState, servers: &[NodeId], back: UnixTime) -> Option<&'a TieBreak> {
    let tie_break = state.tie_break.as_ref().filter(|t| t.kind == Kind::Exclusive)?;
    let now = UnixTime(now_ms());
    let is_due = tie_break.rehearsed.as_ref().is_none_or(|last| {
        let pause = match (last.failure.is_empty(), last.unfit.is_empty()) {
            (false, _) => AFTER_FAILURE,
            (true, false) => AFTER_UNFIT,
            (true, true) => REHEARSE_EVERY,
        };
        let other = last.profile != state.profile || servers.iter().any(|id| !last.nodes.contains(id));
        let mended = pause < REHEARSE_EVERY && last.at < back && back <= now;
        other || last.again || mended || u128::from(now.0.abs_diff(last.at.0)) > pause.as_millis()
    });
    is_due.then_some(tie_break)
}
