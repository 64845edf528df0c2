//! Checks once a second whether this server serves the clients of its services ([`farm_core::service`]).

mod attempt;
mod facts;
mod resolution;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use farm_consensus::{Cluster, Peers};
use farm_core::condition::{Applications, unserved};
use farm_core::id::NodeId;
use farm_core::model::{Module, ModuleName, Node, Readiness, ServiceKey};
use farm_core::service::{LocalFacts, PeerWatch, Recheck, ServiceWatch, Site, Standing, Standings};
use farm_core::state::ClusterState;
use farm_core::time::{BootTime, Span};
use farm_core::{Fact, fact};
use farm_host::handshake::may_be_crowded;
use farm_lease::LeaseHandle;
use farm_proto::v1;
use farm_supervisor::Modules;
use farm_telemetry::journal::now_ms;
use farm_traffic::{Alarm, Counts, HostView};
use tokio::sync::mpsc;

pub use self::attempt::try_service;
use self::facts::FactReader;
use self::resolution::Resolution;
use super::prober::ProbeResults;

/// Clients repeat a SYN after a second, so a shorter interval would show nothing earlier.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The interval while there is a fault, so that the record has its end within a second.
const CHECK_FAULT_EVERY: Duration = Duration::from_millis(500);
/// Services that peers try in one round. Further ones take turns, so that a port scan causes little work.
const PROBES_PER_ROUND: usize = 2;

/// What the check works with.
pub struct ClientCheck {
    /// The agreed state.
    pub cluster: Cluster,
    /// Calls the other servers.
    pub peers: Peers,
    /// The filter and the interfaces of this node.
    pub host: Arc<HostView>,
    /// The lease of this node.
    pub lease: LeaseHandle,
    /// The applications on this node.
    pub modules: Arc<Modules>,
    /// Receives the results.
    pub results: Arc<ProbeResults>,
}

impl ClientCheck {
    /// Runs until it is cancelled. `alarms` reports changes of the firewall.
    pub async fn run(self, alarms: mpsc::Receiver<Alarm>) {
        // A new daemon does not know whether the clients were served before its start.
        let has_clients = self.cluster.snapshot().state.modules.values().any(Module::has_clients);
        let mut checker = Checker {
            context: self,
            reader: FactReader::new(alarms),
            services: BTreeMap::new(),
            standings: BTreeMap::new(),
            peers: BTreeMap::new(),
            resolution: Resolution::default(),
            recheck: if has_clients { Recheck::Due } else { Recheck::Done },
            turn: 0,
        };
        let (mut has_fault, mut checked) = (false, BTreeSet::new());
        let (me, mut states) = (checker.context.cluster.me(), checker.context.cluster.states());
        let open = |state: &ClusterState| {
            state.nodes.get(&me).map(|own| open_services(state, own)).unwrap_or_default()
        };
        loop {
            // A service that opens is checked at once, or the status would be green although nothing may listen.
            let opened = async { states.wait_for(|new| !open(&new.state).is_subset(&checked)).await.is_ok() };
            tokio::select! {
                true = opened => {}
                () = tokio::time::sleep(if has_fault { CHECK_FAULT_EVERY } else { CHECK_EVERY }) => {}
            }
            let snapshot = checker.context.cluster.snapshot();
            checked = open(&snapshot.state);
            if let Some(own) = snapshot.state.nodes.get(&me) {
                has_fault = checker.check(&snapshot.state, own).await;
            }
        }
    }
}

struct Checker {
    context: ClientCheck,
    reader: FactReader,
    services: BTreeMap<ServiceKey, ServiceWatch>,
    standings: BTreeMap<ModuleName, Standing>,
    peers: BTreeMap<NodeId, PeerWatch>,
    resolution: Resolution,
    recheck: Recheck,
    /// Counts the probes, so that services take turns.
    turn: usize,
}

impl Checker {
    /// Whether it has found a fault.
    async fn check(&mut self, state: &ClusterState, own: &Node) -> bool {
        let open = open_services(state, own);
        let own_ports = state.own_ports(&self.context.host.local_ports(state));
        let unanswered = |(service, watch): (&ServiceKey, &ServiceWatch)| {
            Some((service.0, watch.last_unanswered(farm_lease::now())?))
        };
        self.reader.read_gateways(self.services.iter().filter_map(unanswered).collect()).await;
        let facts =
            self.reader.read(&self.context.peers, state, (own, &own_ports), &open).await.unwrap_or_default();
        self.context.host.socketless.translations.note(self.reader.translations());
        // The counters are read after the facts, so that the next sample has only what happened under these facts.
        let counts = self.context.host.sample(state, own.id).unwrap_or_default();
        let now = farm_lease::now();
        let reach = self.context.results.get().reach.unwrap_or_default();
        self.observe_services(now, &facts, &counts);
        let peers = self.observe_peers(now, &counts, &reach);
        self.probe(now, state, &facts).await;
        self.update_standings(now, state, own.id);
        let mut faults = self.faults(now, state, own);
        faults
            .extend(self.resolution.check(&self.context.host, state, own.id, &reach.reached, &counts).await);
        let has_fault = !faults.is_empty();
        self.update_recheck(now, state);
        let (rechecking, undecided) = (self.recheck.is_pending(), self.undecided(now, state));
        let report = v1::ServiceReport { faults, peers, rechecking, undecided, ..self.reader.report() };
        self.context.results.put_services(report, now);
        has_fault
    }

    fn update_recheck(&mut self, now: BootTime, state: &ClusterState) {
        let is_unserved =
            |module| unserved(state, module, &BTreeMap::new(), &Applications::default()).is_some();
        let lacks_lease = !self.services.is_empty() && !self.context.lease.is_valid();
        let is_outage = lacks_lease || state.modules.iter().any(is_unserved);
        self.recheck.update(now, is_outage, self.services.values().any(|watch| watch.has_doubt(now)));
    }

    fn observe_services(&mut self, now: BootTime, facts: &BTreeMap<ServiceKey, LocalFacts>, counts: &Counts) {
        self.services.retain(|service, _| facts.contains_key(service));
        for (service, facts) in facts {
            let obstacle = match service.2.single() {
                Some(port) => facts.obstacle(SocketAddr::new(service.0.ip, port)),
                None => facts.obstacle_in_range(),
            };
            let full = facts.listeners_at(service.0.ip).any(|listener| listener.full);
            let counts = counts.services.get(service).copied().unwrap_or_default();
            let watch = self.services.entry(*service).or_default();
            let has_refused = watch.refuses(now);
            watch.observe(now, counts, obstacle, full);
            if let Some((_, since)) = self.reader.dead_gateway(service.0) {
                watch.date_dead_gateway(since);
            }
            if has_refused && watch.refuses(now) {
                self.context.host.tallies.count_refused(*service, counts.attempts);
            }
        }
    }

    fn observe_peers(&mut self, now: BootTime, counts: &Counts, reach: &v1::Reach) -> Vec<v1::PeerTraffic> {
        // After a missing sample, nothing is known about the packets in between.
        self.peers.retain(|id, _| counts.peers.contains_key(id));
        let mut reports = Vec::new();
        for (id, counts) in &counts.peers {
            let reachable = self.context.cluster.absence(*id).is_none() && !reach.lost.contains(&id.0);
            let watch = self.peers.entry(*id).or_default();
            watch.observe(now, *counts, reachable);
            let (sending_ms, quiet_ms) =
                (watch.sending(now).map(Span::as_millis), watch.quiet(now).as_millis());
            reports.push(v1::PeerTraffic { node: id.0, sending_ms, quiet_ms });
        }
        reports
    }

    /// Lets peers try the services on which no attempt completes. A failure proves nothing if the firewall may treat a
    /// peer differently from a client, or if a flood can crowd it out.
    async fn probe(&mut self, now: BootTime, state: &ClusterState, facts: &BTreeMap<ServiceKey, LocalFacts>) {
        let suspects: Vec<ServiceKey> = self
            .services
            .iter()
            .filter(|(_, watch)| watch.wants_probe(now))
            .map(|(service, _)| *service)
            .collect();
        for _ in 0..suspects.len().min(PROBES_PER_ROUND) {
            self.turn = self.turn.wrapping_add(1);
            let service = suspects[self.turn % suspects.len()];
            let forwards = |id| self.peers.get(&id).is_some_and(|watch| watch.has_received(now));
            let Some((ports, are_all)) = facts.get(&service).map(|facts| facts.ports_to_try(service)) else {
                continue;
            };
            let (answered, attempts) = attempt::ask_peers(
                &self.context.cluster,
                &self.context.peers,
                state,
                service,
                &ports,
                forwards,
            )
            .await;
            let is_proof = |answered: &bool| {
                *answered || (are_all && !(self.reader.rules(&service).selective || may_be_crowded()))
            };
            let answered = answered.filter(is_proof);
            self.services.entry(service).or_default().on_probe(answered, attempts);
        }
    }

    /// Decides for each module whether this server offers to give up its clients.
    fn update_standings(&mut self, now: BootTime, state: &ClusterState, me: NodeId) {
        let mut before = std::mem::take(&mut self.standings);
        let mut said = Standings::default();
        for (name, module) in &state.modules {
            let is_owner = owns(module, me);
            if !is_owner {
                // Attempts from before a move must not count against the next retry.
                let watches = self.services.iter_mut().filter(|(key, _)| module.services.contains_key(*key));
                watches.for_each(|(_, watch)| watch.forget_attempts());
            }
            let watches: BTreeMap<ServiceKey, &ServiceWatch> =
                module.services.keys().filter_map(|key| Some((*key, self.services.get(key)?))).collect();
            let mut standing = before.remove(name).unwrap_or_default();
            if watches.is_empty() {
                if module.exclusive().is_some() {
                    // Its next check needs the role, which a failing server does not get.
                    continue;
                }
                standing.close();
            } else if !(standing.is_failing() && watches.keys().any(|key| self.reader.awaits_rules(key))) {
                standing.update(now, &watches, is_owner, module.has_application());
            }
            let is_sound = !watches.is_empty() && watches.values().all(|watch| watch.is_sound(now));
            said.insert(module.slot, standing.is_failing(), is_sound && standing.has_recovered(now));
            self.standings.insert(name.clone(), standing);
        }
        self.context.results.put_standings(said);
    }

    /// The modules for which the lack of a fault proves nothing yet.
    fn undecided(&self, now: BootTime, state: &ClusterState) -> Vec<String> {
        let is_undecided = |module: &Module| {
            let mut watches = module.services.keys().filter_map(|key| self.services.get_key_value(key));
            watches.any(|(key, watch)| {
                !self.reader.has_current_rules(key) || watch.is_in_grace(now, module.has_application())
            })
        };
        state
            .modules
            .iter()
            .filter(|(_, module)| is_undecided(module))
            .map(|(name, _)| name.0.clone())
            .collect()
    }

    fn faults(&self, now: BootTime, state: &ClusterState, own: &Node) -> Vec<v1::Condition> {
        let lives = self.context.modules.lives();
        let condition = |(service, watch): (&ServiceKey, &ServiceWatch)| {
            let (name, module) = state.module_of(service.0)?;
            // A server without clients gets no new evidence, so the reason for which it gave them up stays.
            let held = self.standings.get(name).and_then(Standing::failure).filter(|held| held.0 == *service);
            let fault = watch.fault(now, module.has_application()).or(held.map(|held| (held.1, held.2)));
            let site = Site { node: &own.name, module: name, service: *service };
            let life = lives.iter().find(|life| life.module == name.0 && module.has_application());
            let age =
                life.map(|life| Span::millis(now_ms().saturating_sub(life.since_ms).min(Span::MAX_MILLIS)));
            let ((code, mut cause, next), since) = match age.and_then(|age| watch.starting(now, age)) {
                Some(since) => (site.describe_start(), since),
                None => fault.map(|(fault, since)| (fault.describe(&site), since))?,
            };
            if held.is_some() && !owns(module, own.id) {
                let moved = fact!(
                    "clients_given_up",
                    "other servers have taken over the clients of {node}",
                    node = own.name
                );
                cause = Fact::sequence([cause, moved]);
            }
            let since_ms = now.since(since).as_millis();
            Some(v1::Condition { since_ms, ..farm_wire::condition(code, &name.0, cause, &next) })
        };
        let retry = |(name, standing): (&ModuleName, &Standing)| {
            let (service, since) = standing.retried()?;
            let (code, cause, next) = Site { node: &own.name, module: name, service }.describe_retry();
            let since_ms = now.since(since).as_millis();
            Some(v1::Condition { since_ms, ..farm_wire::condition(code, &name.0, cause, &next) })
        };
        self.services.iter().filter_map(condition).chain(self.standings.iter().filter_map(retry)).collect()
    }
}

/// The services for which `own` gets clients, or may get them.
fn open_services(state: &ClusterState, own: &Node) -> BTreeSet<ServiceKey> {
    let is_open = |module: &&Module| {
        state.may_serve(own, module) || (module.readiness(own.id) == Readiness::Open && owns(module, own.id))
    };
    state.modules.values().filter(is_open).flat_map(|module| module.services.keys().copied()).collect()
}

fn owns(module: &Module, node: NodeId) -> bool {
    module.assignment.iter().any(|bucket| bucket.current == Some(node))
}
