//! Validates a tie-break before it is set, and runs the self-tests that show that it can decide.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use farm_consensus::Handle;
use farm_core::command::Body;
use farm_core::id::{Leadership, NodeId};
use farm_core::lease::Timing;
use farm_core::model::{Profile, Role};
use farm_core::state::ClusterState;
use farm_core::tiebreak::decide::{Decider, Kind, Phase, Rules};
use farm_core::tiebreak::{Mac, SelfTest, TieBreak};
use farm_core::time::{Span, UnixTime};
use farm_core::{Fact, Problem, fact};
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
use super::routers::Routers;
use super::watch::{Router, TieBreakWatch};

/// Timeout for resolving an address. A router on the link answers at once.
pub(super) const RESOLVE_WITHIN: Duration = Duration::from_secs(1);
/// The timeout during a self-test. It is shorter because no server continues alone before the test is over.
const RESOLVE_AGAIN_WITHIN: Duration = Duration::from_millis(300);
/// How long a node waits to learn the tested settings from the log; they may have been set just now.
const LEARNT_WITHIN: Duration = Duration::from_secs(1);
/// Interval between steps of the decider during a self-test.
const TURN: Duration = Duration::from_millis(1);
/// Pings of a server that has not claimed the address: none may be answered.
const PINGS: u64 = 4;
/// Interval between those pings.
const PING_EVERY: Duration = Duration::from_millis(20);
/// How long to wait for an answer after the last ping.
const ANSWER_WITHIN: Duration = Duration::from_millis(100);
/// How often the self-test runs: routers are reconfigured without notice.
const TEST_EVERY: Duration = Duration::from_hours(24);
/// Interval between checks whether a self-test is due.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// The first retry interval, which then doubles. It is short because a fault of the moment also fails a self-test.
const FIRST_RETRY: Duration = Duration::from_secs(2);
/// The longest retry interval after a failed self-test.
const AFTER_FAILURE: Duration = Duration::from_mins(1);
/// The longest retry interval after a self-test that passed, but excluded some routers.
const AFTER_UNFIT: Duration = Duration::from_mins(10);
/// How long a new leader waits, so that the previous one has finished its current test step.
const SETTLED: Duration = Duration::from_millis(500);

const CURE: &str = "farmctl cluster tie-break --help";

/// The MAC addresses of all hosts that answer for `ip` on the link of this machine.
pub(super) async fn who_has(ip: IpAddr, within: Duration) -> io::Result<BTreeSet<Mac>> {
    let (ifindex, own) = link_to(ip).await?;
    probe::holders(ifindex, own, ip, within).await.map_err(io::Error::other)
}

/// The MAC address of `router`, as this machine sees it.
async fn mac_of(router: IpAddr) -> Result<Mac, Problem> {
    let problem = |fact: Fact| Problem::new("router_unknown", fact, format!("ip neigh show {router}"));
    let found = who_has(router, RESOLVE_WITHIN).await.map_err(|e| problem(e.to_string().into()))?;
    if found.len() > 1 {
        return Err(Problem::new("tie_break", shared_address_error(router, &found), CURE));
    }
    found
        .first()
        .copied()
        .ok_or_else(|| problem(fact!("router_absent", "no host on the link answers for {router}", router)))
}

/// The error for an address that several routers share: each of them would be a separate lock.
fn shared_address_error(router: IpAddr, macs: &BTreeSet<Mac>) -> Fact {
    fact!(
        "router_ambiguous",
        "{macs} all answer for {router}: use an address that only one router has",
        macs = Fact::all_of(macs.iter().map(format_mac)),
        router
    )
}

/// Returns the reason if a host other than the pinned one answers for `router`.
async fn mac_mismatch(router: IpAddr, pinned: Mac) -> Option<Fact> {
    // A router that cannot be resolved now is judged by the pings.
    let found = who_has(router, RESOLVE_AGAIN_WITHIN).await.ok()?;
    (found.len() > 1 || found.first().is_some_and(|mac| *mac != pinned)).then(|| {
        if found.len() > 1 {
            return shared_address_error(router, &found);
        }
        let now = found.first().map(format_mac).unwrap_or_default();
        fact!(
            "router_replaced",
            "{now} answers for {router}, but {before} did when the tie-break was set: set it again",
            now,
            router,
            before = format_mac(&pinned)
        )
    })
}

/// The tie-break that is asked for, with the MAC addresses that the routers have now.
///
/// # Errors
/// An address is invalid, a router does not answer, or the address to claim is in use.
pub async fn prepare(
    kind: Kind,
    routers: &[String],
    address: &str,
    start_alone: Option<Span>,
) -> Result<TieBreak, Problem> {
    let parse = |text: &str| {
        text.parse::<IpAddr>().map_err(|_| {
            Problem::new("bad_request", fact!("bad_address", "{text} is not an IP address", text), CURE)
        })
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
            let fact = fact!(
                "claim_in_use",
                "a host answers for {address}: the address to claim must be free",
                address
            );
            Err(Problem::new("tie_break", fact, format!("ip neigh show {address}")))
        }
        Err(error) => Err(Problem::new("tie_break", Fact::of_error(&error), CURE)),
    }
}

/// One step of a self-test: a node pings a router from the arbitration address, with or without claiming it first.
#[derive(Clone, Debug)]
pub struct RouterTest {
    /// The settings under test, without an earlier result.
    pub tie_break: TieBreak,
    /// The timing profile under test.
    pub profile: Profile,
    /// The router.
    pub router: IpAddr,
    /// Whether the address is claimed first.
    pub claim: bool,
}

impl RouterTest {
    /// Parses a request.
    ///
    /// # Errors
    /// A field is missing or invalid.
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

    /// Whether this machine would win a tie-break at the router or, without a claim, gets any answer. The node must
    /// have applied the tested settings, which proves that it never uses older ones again.
    ///
    /// # Errors
    /// The node has other settings, a real tie-break is in progress, or sending fails.
    pub async fn run(&self, raft: &Handle) -> io::Result<bool> {
        if raft.gate().is_muted() {
            // A self-test must not take the lock from a real tie-break.
            return Err(io::Error::other(fact!(
                "self_test_during_contest",
                "it is deciding whether to continue alone"
            )));
        }
        let mut states = raft.state();
        let known = states.wait_for(|s| {
            let tie_break = s.state.tie_break.as_ref().map(TieBreak::untested);
            tie_break.as_ref() == Some(&self.tie_break) && s.state.profile == self.profile
        });
        if !tokio::time::timeout(LEARNT_WITHIN, known).await.is_ok_and(|known| known.is_ok()) {
            return Err(io::Error::other(fact!(
                "self_test_too_early",
                "it does not know this tie-break or timing profile yet"
            )));
        }
        let (Some(address), Some(mac)) = (self.tie_break.address, self.tie_break.routers.get(&self.router))
        else {
            return Err(io::Error::other(fact!("no_claim_address", "the tie-break has no address to claim")));
        };
        let port = Port::open(place(address, self.router, *mac).await?)?;
        if !self.claim {
            return is_answered(&port).await;
        }
        let rules = Rules::of(&Timing::of(self.profile));
        let (sender, receiver) = oneshot::channel();
        std::thread::Builder::new().name("farm-self-test".into()).spawn(move || {
            // The same priority as the lease thread, which runs real tie-breaks.
            realtime::first();
            let _ = sender.send(would_win(port, rules));
        })?;
        receiver.await.map_err(io::Error::other)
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

/// Runs a tie-break now, and discards its decision.
fn would_win(port: Port, rules: Rules) -> bool {
    let mut decider = Decider::new(rules, Kind::Exclusive, 1, false);
    decider.answered(now());
    let (decide, _decided) = mpsc::unbounded_channel();
    let phase = tokio::sync::watch::Sender::new(decider.phase());
    let routers = vec![Router::Lock(port)];
    let mut watch = TieBreakWatch::new(NodeId::default(), decider, routers, Arc::new(|_| {}), decide, phase);
    loop {
        watch.step(now());
        match watch.decider.phase() {
            Phase::Claiming { .. } => std::thread::sleep(TURN),
            phase => return matches!(phase, Phase::Recording { .. }),
        }
    }
}

/// Tests every router with every server. Routers that do not work as locks are excluded; the test passes if the others
/// are enough to decide.
async fn test_routers(
    breaker: &TieBreaker,
    tried: &TieBreak,
    profile: Profile,
    servers: &[NodeId],
) -> SelfTest {
    let mut found = SelfTest {
        at: UnixTime(now_ms()),
        nodes: servers.iter().copied().collect(),
        profile,
        failure: Fact::default(),
        again: false,
        unfit: BTreeMap::new(),
    };
    let Some(address) = tried.address else { return found };
    for (router, mac) in &tried.routers {
        *breaker.status.test.lock().await = Some(*router);
        let test = RouterTest { tie_break: tried.clone(), profile, router: *router, claim: true };
        let examined = match mac_mismatch(*router, *mac).await {
            None => test_router(breaker, address, &test, servers).await,
            Some(why) => Err(why),
        };
        if let Err(why) = examined {
            found.unfit.insert(*router, why);
        }
    }
    let after = TieBreak { rehearsed: Some(found.clone()), ..tried.clone() };
    if !after.decides_where(|_| true) {
        let why: BTreeSet<Fact> = found.unfit.values().cloned().collect();
        found.failure = Fact::sequence(why);
    }
    found
}

/// Checks that the router of `test` works as a lock. Each server in turn claims the address and must get answers, and
/// the previous server must get none.
///
/// # Errors
/// Why the router does not work as a lock, or why a server could not run the test.
async fn test_router(
    breaker: &TieBreaker,
    address: IpAddr,
    test: &RouterTest,
    servers: &[NodeId],
) -> Result<(), Fact> {
    let snapshot = breaker.cluster.snapshot();
    let name = |id: NodeId| snapshot.state.name_of(id);
    let router = test.router;
    let asked = async |id: NodeId, claim: bool| {
        let test = RouterTest { claim, ..test.clone() };
        let answered = breaker.peers.echoes(id, test.to_wire()).await;
        answered.map_err(|problem| Fact::from(name(id)).because(problem.observed()))
    };
    let mut before: Option<NodeId> = None;
    // Once around, and the first one again.
    for node in servers.iter().chain(servers.first()) {
        // Retry once, because occasional loss on a busy link does not make a router unfit.
        if !asked(*node, true).await? && !asked(*node, true).await? {
            return Err(fact!(
                "router_unsteady",
                "{router} does not answer {node} at {address} as steadily as a failover needs: it is down or slow, ignores the claim, or limits pings",
                router,
                node = name(*node),
                address
            ));
        }
        if let Some(before) = before.filter(|before| before != node)
            && asked(before, false).await?
        {
            return Err(fact!(
                "router_answers_both",
                "{router} still answers {before} after {node} has claimed {address}: it cannot decide between servers",
                router,
                before = name(before),
                node = name(*node),
                address
            ));
        }
        before = Some(*node);
    }
    Ok(())
}

impl TieBreaker {
    /// Runs a self-test of `tried` with `servers`, and commits the result. Two concurrent tests would take the lock
    /// from each other, so only the leader runs them, and stops when it loses the leadership.
    async fn run_self_test(&self, tried: TieBreak, profile: Profile, servers: &[NodeId], led: Leadership) {
        let mut roles = self.cluster.roles();
        let rehearsal = tokio::select! {
            biased;
            _ = roles.wait_for(|role| role.leadership != Some(led)) => None,
            rehearsal = test_routers(self, &tried, profile, servers) => Some(Box::new(rehearsal)),
        };
        *self.status.test.lock().await = None;
        if let Some(rehearsal) = rehearsal {
            self.proposer.insist(Body::TieBreakTested { tried, rehearsal }).await;
        }
    }

    /// The available servers, if they include all that vote. A non-voter that is gone permanently must not block the
    /// self-test.
    fn present_servers(&self, state: &ClusterState) -> Option<Vec<NodeId>> {
        let voters = self.cluster.role().voters;
        let present = |id: &NodeId| *id == self.cluster.me() || self.cluster.absence_in(state, *id).is_none();
        let (here, gone): (Vec<NodeId>, Vec<NodeId>) = servers(state).partition(present);
        (here.len() > 1 && gone.iter().all(|id| !voters.contains(id))).then_some(here)
    }

    /// On the leader, runs a self-test when the tie-break is new, when servers have joined, and every day.
    pub(crate) async fn run_self_tests(self: Arc<Self>) {
        let mut states = self.cluster.states();
        let mut led: Option<(Leadership, Instant)> = None;
        let (mut retry, mut longest) = (FIRST_RETRY, None);
        loop {
            // Poll, because no event reports that a day has passed or that all servers respond again.
            if tokio::time::timeout(CHECK_EVERY, states.changed()).await.is_ok_and(|changed| changed.is_err())
            {
                return;
            }
            let snapshot = states.borrow_and_update().clone();
            let state = &snapshot.state;
            let leadership = self.cluster.role().leadership.filter(|l| l.leader == self.cluster.me());
            if leadership != led.map(|(leadership, _)| leadership) {
                led = leadership.map(|leadership| (leadership, Instant::now()));
                retry = FIRST_RETRY;
            }
            // Another kind of result starts the doubling again.
            let last = state.tie_break.as_ref().and_then(|tie_break| tie_break.rehearsed.as_ref());
            if longest != last.and_then(longest_retry) {
                (retry, longest) = (FIRST_RETRY, last.and_then(longest_retry));
            }
            if let Some((leadership, _)) = led.filter(|(_, since)| since.elapsed() >= SETTLED)
                && let Some(servers) = self.present_servers(state)
                && let Some(due) = due(state, &servers, &self.routers, retry)
            {
                retry = retry.saturating_mul(2);
                self.run_self_test(due.untested(), state.profile, &servers, leadership).await;
            }
        }
    }
}

fn servers(state: &ClusterState) -> impl Iterator<Item = NodeId> + '_ {
    state.nodes.values().filter(|n| n.role == Role::Server && n.membership.stays()).map(|n| n.id)
}

/// `None` if every router passed `last`.
fn longest_retry(last: &SelfTest) -> Option<Duration> {
    match (last.failure.is_empty(), last.unfit.is_empty()) {
        (false, _) => Some(AFTER_FAILURE),
        (true, false) => Some(AFTER_UNFIT),
        (true, true) => None,
    }
}

/// The tie-break, if a self-test with `servers` is due. This uses the wall clock:
/// if that is set, a test runs early or late, but never in a loop.
fn due<'a>(
    state: &'a ClusterState,
    servers: &[NodeId],
    routers: &Routers,
    retry: Duration,
) -> Option<&'a TieBreak> {
    let tie_break = state.tie_break.as_ref().filter(|t| t.kind == Kind::Exclusive)?;
    let (now, back) = (UnixTime(now_ms()), routers.last_back());
    let is_due = tie_break.rehearsed.as_ref().is_none_or(|last| {
        let longest = longest_retry(last).or_else(|| routers.is_one_replaced().then_some(AFTER_UNFIT));
        let pause = longest.map_or(TEST_EVERY, |longest| retry.min(longest));
        let other = last.profile != state.profile || servers.iter().any(|id| !last.nodes.contains(id));
        let recovered = pause < TEST_EVERY && last.at < back && back <= now;
        other || last.again || recovered || u128::from(now.0.abs_diff(last.at.0)) > pause.as_millis()
    });
    is_due.then_some(tie_break)
}
