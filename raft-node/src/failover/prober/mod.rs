//! Sends requests for the virtual IPs of the other servers as a client would, with every renewal, and reports which servers
//! answer ([`farm_core::reach`]).

mod results;
mod targets;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use farm_common::flow::PROBE_ID;
use farm_consensus::Cluster;
use farm_core::id::NodeId;
use farm_core::lease::Timing;
use farm_core::model::Mode;
use farm_core::reach::{Asker, Reach};
use farm_core::table::virtual_mac;
use farm_dataplane::hop;
use farm_host::links::LinkInfo;
use farm_host::reach::{Answer, Echoes, Request};
use farm_host::{Mac, random};
use farm_lease::{LastRenewals, LeaseHandle, Order};
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use farm_traffic::{HostView, LinkChanges};
use farm_wire::Wire;
use tokio::time::{Instant, sleep_until};

pub use self::results::{ProbeReport, ProbeResults};
use self::targets::{Place, ProbePath, Targets, link_faults, targets};

/// The links are read again after this many renewals, even without a link event.
const REFRESH_LINKS_EVERY: u64 = 50;
/// Number of sent probes for which an answer is still accepted; enough for several renewals.
const PENDING_MAX: usize = 4096;
/// Probes per renewal, or one per server if that is more. Further virtual IPs take turns, because each probe costs CPU
/// time on both sides.
const PROBES_PER_ROUND: usize = 4;

struct Prober {
    context: Arc<ProberContext>,
    echoes: Echoes,
    secret: [u8; 8],
    /// Requests that may still be answered, by number: the server that was asked (`None`: all) and the link.
    sent: BTreeMap<u64, (Option<NodeId>, ProbePath)>,
    asker: Asker<Place>,
    targets: Targets,
    links: Vec<Option<LinkInfo>>,
    /// Whether a link has changed since `links` was read.
    changed: bool,
    /// When the oldest unanswered probe of a server was sent, as Unix time in ms.
    since: BTreeMap<(NodeId, Place), u64>,
    rounds: u64,
    published: Option<Reach>,
}

/// What the prober of a server works with.
pub struct ProberContext {
    /// The agreed state, and the leader.
    pub cluster: Cluster,
    /// The lease of this node.
    pub lease: LeaseHandle,
    /// The filter and the interfaces of this node.
    pub host: Arc<HostView>,
    /// The last renewal of each node.
    pub heard: LastRenewals,
    /// Receives the results.
    pub results: Arc<ProbeResults>,
}

impl ProberContext {
    /// Probes the other servers until it is cancelled. A server that cannot send probes reports nothing.
    pub async fn run(self) {
        match Echoes::open(PROBE_ID).and_then(|echoes| Ok((echoes, random()?))) {
            Ok((echoes, secret)) => Prober::new(Arc::new(self), echoes, secret).run().await,
            Err(error) => tracing::warn!(%error, "cannot check whether clients can reach the other servers"),
        }
    }

    /// Whether the version of `node` answers probes: then it also reports its own results.
    fn answers_probes(&self, node: NodeId) -> bool {
        let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        heard.get(&node).is_some_and(|o| o.aside.reach.is_some())
    }
}

impl Prober {
    fn new(context: Arc<ProberContext>, echoes: Echoes, secret: [u8; 8]) -> Self {
        Self {
            context,
            echoes,
            secret,
            sent: BTreeMap::new(),
            asker: Asker::default(),
            targets: Targets::new(),
            links: Vec::new(),
            changed: false,
            since: BTreeMap::new(),
            rounds: 0,
            published: None,
        }
    }

    async fn run(mut self) {
        let (mut events, mut last) = (LinkChanges::watch(), Instant::now());
        loop {
            let renewal =
                Duration::from_nanos(Timing::of(self.context.cluster.snapshot().state.profile).beat().0);
            tokio::select! {
                biased;
                // Answers come first, so that a queued answer does not count as missing.
                answer = self.echoes.answer() => self.on_answer(answer),
                // The links are read at most once per renewal, however many events arrive.
                () = events.changed() => self.changed = true,
                () = sleep_until(last + renewal) => {
                    if last.elapsed() > renewal * 2 {
                        self.asker.slept();
                    }
                    last = Instant::now();
                    if std::mem::take(&mut self.changed) || self.rounds.is_multiple_of(REFRESH_LINKS_EVERY) {
                        self.refresh_links().await;
                    }
                    self.send_probes();
                    self.publish();
                }
            }
        }
    }

    /// Reads the state of this node's links.
    async fn refresh_links(&mut self) {
        match self.context.host.links().await {
            Ok(links) => self.links = links,
            Err(error) => tracing::debug!(%error, "links not known"),
        }
    }

    fn on_answer(&mut self, answer: io::Result<Answer>) {
        let Ok(Answer { nonce, from }) = answer else { return };
        let (secret, number) = nonce.split_at(self.secret.len());
        let number = u64::from_be_bytes(number.try_into().expect("the other half"));
        let Some((asked, path)) = self.sent.get(&number).copied().filter(|_| *secret == self.secret) else {
            return;
        };
        let of_mac = || self.targets.iter().find(|((_, w), target)| *w == path && target.mac == from);
        if let Some(node) = asked.or_else(|| of_mac().map(|((node, _), _)| *node)) {
            path.places().into_iter().for_each(|place| self.asker.answered(node, place));
        }
    }

    /// Sends one probe per server and virtual IP, or to some of them in turn. In flood mode one probe reaches all
    /// servers, and the source MAC of an answer identifies the server.
    fn send_probes(&mut self) {
        let (context, snapshot) = (self.context.clone(), self.context.cluster.snapshot());
        let is_asked = |id| context.answers_probes(id) && !context.cluster.is_silent(id);
        self.targets = targets(&snapshot.state, context.cluster.me());
        let there: BTreeSet<(NodeId, Place)> =
            self.targets.keys().flat_map(|(node, path)| path.places().map(|place| (*node, place))).collect();
        self.asker.keep(|node, place| there.contains(&(node, place)));
        self.since.retain(|key, _| there.contains(key));
        self.rounds += 1;
        let (mut flooded, mut asked, mut due) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        // A filter that does not have the newest table yet may not know the virtual IP.
        let follows =
            |id| context.cluster.heard(id).is_some_and(|heard| heard.applied >= snapshot.state.epoch);
        // An answer cannot reach a source address that this node no longer has.
        let has = |path: &ProbePath, from: IpAddr| {
            let link = self.links.get(path.link).and_then(Option::as_ref);
            let is_source = |link: &LinkInfo| link.addresses.iter().any(|net| net.addr() == from);
            // The source of a probe through the hop is on a service link.
            link.is_some_and(|link| {
                is_source(link) || (link.name == hop::DEVICE && self.links.iter().flatten().any(is_source))
            })
        };
        let servers: BTreeSet<NodeId> = self.targets.keys().map(|(node, _)| *node).collect();
        let turns =
            u64::try_from(self.targets.len().div_ceil(PROBES_PER_ROUND.max(servers.len()))).unwrap_or(1);
        // Evaluated once per server, not per virtual IP.
        let awake: BTreeSet<NodeId> = servers.into_iter().filter(|id| is_asked(*id)).collect();
        let current: BTreeSet<NodeId> = awake.iter().copied().filter(|id| follows(*id)).collect();
        for (turn, ((node, path), target)) in (self.rounds..).zip(&self.targets) {
            let [whole, one] = path.places();
            if !awake.contains(node) {
                self.asker.rest(*node, whole);
            }
            if !awake.contains(node) || !has(path, target.from) {
                self.asker.rest(*node, one);
                continue;
            }
            if !current.contains(node) || !turn.is_multiple_of(turns) {
                continue;
            }
            // A link counts as probed once per round, however many virtual IPs it has: any answer shows that it works.
            for place in [whole, one].into_iter().filter(|place| asked.insert((*node, *place))) {
                if self.asker.ask(*node, place) {
                    self.since.insert((*node, place), now_ms());
                }
            }
            match target.mode {
                Mode::Directed | Mode::Routed => due.push(((Some(*node), *path), target.from, target.mac)),
                Mode::Flood if flooded.insert(path.vip) => {
                    due.push(((None, *path), target.from, virtual_mac(snapshot.state.cluster, path.vip)));
                }
                Mode::Flood => {}
            }
        }
        due.into_iter().for_each(|(asked, from, to)| self.send(asked, from, to));
    }

    fn send(&mut self, asked: (Option<NodeId>, ProbePath), from: IpAddr, to: Mac) {
        let Some(link) = self.links.get(asked.1.link).and_then(Option::as_ref) else { return };
        let number = self.sent.last_key_value().map_or(0, |(last, _)| last + 1);
        self.sent.insert(number, asked);
        if self.sent.len() > PENDING_MAX {
            self.sent.pop_first();
        }
        let mut nonce = [0; 16];
        nonce[..8].copy_from_slice(&self.secret);
        nonce[8..].copy_from_slice(&number.to_be_bytes());
        let about = asked.1.vip.ip;
        let request = Request { ifindex: link.ifindex, mac: link.mac, from, to, about, nonce };
        // A probe that cannot be sent counts as unanswered.
        let _ = self.echoes.ask(&request);
    }

    /// Publishes the results locally, and to the other nodes if they have changed.
    fn publish(&mut self) {
        let snapshot = self.context.cluster.snapshot();
        let down = link_faults(&snapshot.state, self.context.cluster.me(), &self.links);
        let reach =
            Reach { standings: self.context.results.standings(), ..self.asker.reach(!down.is_empty()) };
        let mut missing: BTreeMap<(NodeId, Place), bool> = self.asker.missing().collect();
        let links: BTreeSet<(NodeId, usize)> = missing
            .keys()
            .filter(|(_, (_, vip))| vip.is_none())
            .map(|(node, (link, _))| (*node, *link))
            .collect();
        missing.retain(|(node, (link, vip)), _| vip.is_none() || !links.contains(&(*node, *link)));
        let name = |(node, (link, _)): &(NodeId, Place)| {
            let there = self.targets.iter().find(|((id, path), _)| (id, path.link) == (node, *link));
            there.map_or_else(String::new, |(_, target)| target.link.clone())
        };
        let unreached = missing.iter().map(|(key, before)| v1::Unreached {
            node: key.0.0,
            link: name(key),
            before: *before,
            since_ms: self.since[key],
            vip: key.1.1.map_or_else(String::new, |vip| vip.to_string()),
        });
        let mut unanswered_since = HashMap::new();
        for key in self.asker.unanswered() {
            let oldest = unanswered_since.entry(key.0.0).or_insert(u64::MAX);
            *oldest = self.since[&key].min(*oldest);
        }
        let report = ProbeReport {
            reach: Some(reach.to_wire()),
            unreached: unreached.collect(),
            unanswered_since,
            down,
        };
        self.context.results.put(report);
        if self.published.as_ref() != Some(&reach) {
            self.context.lease.give(Order::Reach(reach.clone()));
            self.published = Some(reach);
        }
    }
}
