//! Lets the programs of this server reach a module that only other servers serve, although its virtual IPs are on `lo`.
//!
//! Policy rules send their packets to the network ([`farm_host::policy`]), where they are clients like any other. The
//! module's own scripts and checks keep reaching this server ([`farm_dataplane::source`]). When this server serves again,
//! each open connection keeps a rule until it ends, or its bucket returns here.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use farm_core::id::{FeatureLevel, NodeId};
use farm_core::model::{Module, ModuleName, Node, Protocol, VirtualIp};
use farm_core::state::ClusterState;
use farm_core::table::bucket_of;
use farm_core::{Fact, fact};
use farm_dataplane::source::keep_local;
use farm_host::policy::{Policy, Route, Rule, Selector, bounds};
use farm_host::sockets::{SockDiag, Socket, State};
use tokio::time::{Instant, sleep_until};

use crate::desired::is_local;
use crate::stopped;
use crate::task::{HostTask, Trouble};

/// How often the rules are checked. Network managers delete rules of others, and the kernel the routes of a link that is down.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The most connections that keep a rule. The kernel walks all rules for each route that it looks up.
const CONNECTIONS_MAX: usize = 1024;

/// Runs until `task.stop` is set, and then removes the rules.
pub async fn follow_local_clients(mut task: HostTask) {
    let policy = match Policy::open(&task.view.guard_table) {
        Ok(policy) => policy,
        Err(error) => return Trouble::default().report(&task.journal, Some(not_sent(&error.to_fact()))),
    };
    let mut clients = LocalClients { me: task.me, policy, groups: BTreeMap::new(), idle: false };
    let view = task.view.clone();
    let mut hosted = view.hosted.wanted();
    let (mut trouble, mut applied, mut due) = (Trouble::default(), None, Instant::now());
    while task.begins().await {
        let hosts = hosted.borrow_and_update().clone();
        let is_due = Instant::now() >= due;
        let snapshot = task.states.borrow_and_update().clone();
        let plan = Plan::new(&snapshot.state, task.me, &hosts, view.hosted.groups());
        if is_due || applied.as_ref() != Some(&plan) {
            let failure = clients.apply(&snapshot.state, &plan).await.err();
            trouble.report(&task.journal, failure.as_ref().map(not_sent));
            applied = Some(plan);
        }
        view.hosted.confine(hosts);
        if is_due {
            due = Instant::now() + CHECK_INTERVAL;
        }
        tokio::select! {
            biased;
            () = stopped(&mut task.stop) => break,
            changed = task.states.changed() => if changed.is_err() { break },
            // This cannot fail, because `view` owns the sender.
            _ = hosted.changed() => {}
            () = sleep_until(due) => {}
        }
    }
    if let Err(error) = clients.policy.set(&BTreeSet::new(), &BTreeMap::new()).await {
        tracing::warn!(%error, "routing rules: not removed");
    }
    for group in clients.groups.keys() {
        // The group of a removed module is gone.
        let _ = keep_local(group, &BTreeSet::new());
    }
}

fn not_sent(cause: &Fact) -> Fact {
    fact!(
        "local_clients_not_sent",
        "programs on this server may not reach virtual IPs that other servers serve: {cause}",
        cause
    )
}

/// What the state asks of this server.
#[derive(PartialEq, Eq)]
struct Plan {
    /// The modules that only other servers serve.
    elsewhere: BTreeMap<ModuleName, BTreeSet<Rule>>,
    /// The routes to all virtual IPs.
    routes: BTreeMap<IpAddr, Route>,
    /// The control groups of each module, and the addresses that stay local for them.
    groups: Vec<(ModuleName, PathBuf, BTreeSet<IpAddr>)>,
}

impl Plan {
    fn new(
        state: &ClusterState,
        me: NodeId,
        hosted: &BTreeSet<ModuleName>,
        groups: BTreeMap<ModuleName, Vec<PathBuf>>,
    ) -> Self {
        let mut plan = Self { elsewhere: BTreeMap::new(), routes: BTreeMap::new(), groups: Vec::new() };
        // An earlier release would not remove the rules, and a node may return to one until the upgrade is final.
        let Some(node) = state.nodes.get(&me).filter(|_| state.level >= FeatureLevel::ADDRESSES) else {
            return plan;
        };
        for (name, module) in &state.modules {
            let routes = module.vips.keys().filter_map(|vip| Some((vip.ip, route(node, module, *vip)?)));
            plan.routes.extend(routes);
            let is_away = module.is_served_elsewhere(node);
            if is_away {
                plan.elsewhere.insert(name.clone(), rules(module, &plan.routes));
            }
            // An address that is not on `lo` cannot be a source.
            let is_here = hosted.contains(name) || is_local(node, module);
            let local = module.vips.keys().map(|vip| vip.ip).filter(|_| is_away && is_here);
            for group in groups.get(name).into_iter().flatten() {
                plan.groups.push((name.clone(), group.clone(), local.clone().collect()));
            }
        }
        plan
    }
}

fn route(node: &Node, module: &Module, vip: VirtualIp) -> Option<Route> {
    let link = &node.links[module.link_of(vip, node)?];
    let beside = link.address_beside(vip).or_else(|| link.address_beside(module.locate(vip)));
    if let Some(from) = beside {
        return Some(Route { interface: link.name.clone(), from, via_gateway: false });
    }
    let from = module.routing(vip).and(node.hop_source(vip.ip.is_ipv4()))?;
    let link = node.links.iter().find(|link| link.addresses.iter().any(|(ip, _)| *ip == from))?;
    Some(Route { interface: link.name.clone(), from, via_gateway: true })
}

/// The rules for the services of `module`. The one for this server's address outlasts the other, and admits fragments of UDP.
fn rules(module: &Module, routes: &BTreeMap<IpAddr, Route>) -> BTreeSet<Rule> {
    let mut rules = BTreeSet::new();
    for (vip, protocol, ports) in module.services.keys() {
        let Some((route, ports)) = routes.get(&vip.ip).zip(bounds(*ports)) else { continue };
        let own = Selector::Address(route.from, (*protocol == Protocol::Tcp).then_some(ports));
        let selectors = [Selector::Anyone(ports), own];
        rules.extend(selectors.map(|selector| Rule { to: vip.ip, protocol: *protocol, selector }));
    }
    rules
}

struct LocalClients {
    me: NodeId,
    policy: Policy,
    /// The addresses that were last set for each control group.
    groups: BTreeMap<PathBuf, BTreeSet<IpAddr>>,
    /// The kernel is known to have no rules.
    idle: bool,
}

impl LocalClients {
    /// A module's processes are kept local before its rules are added, and until they are removed. If that fails, the module
    /// gets no rules, because its stop script could reach the application of another server.
    async fn apply(&mut self, state: &ClusterState, plan: &Plan) -> Result<(), Fact> {
        self.groups.retain(|group, _| plan.groups.iter().any(|(_, planned, _)| planned == group));
        let (mut elsewhere, mut result) = (plan.elsewhere.clone(), Ok(()));
        for (name, group, local) in plan.groups.iter().filter(|(.., local)| !local.is_empty()) {
            if let Err(error) = self.keep_local(group, local) {
                elsewhere.remove(name);
                result = Err(Fact::foreign(format!("{}: {error}", group.display())));
            }
        }
        let rules = elsewhere.into_values().flatten().collect();
        self.set_rules(state, rules, &plan.routes).await.map_err(|error| error.to_fact())?;
        for (_, group, local) in plan.groups.iter().filter(|(.., local)| local.is_empty()) {
            // Without programs for control groups, there is nothing to detach.
            let _ = self.keep_local(group, local);
        }
        result
    }

    fn keep_local(&mut self, group: &Path, local: &BTreeSet<IpAddr>) -> std::io::Result<()> {
        if self.groups.get(group) != Some(local) {
            keep_local(group, local)?;
            self.groups.insert(group.to_owned(), local.clone());
        }
        Ok(())
    }

    async fn set_rules(
        &mut self,
        state: &ClusterState,
        mut rules: BTreeSet<Rule>,
        routes: &BTreeMap<IpAddr, Route>,
    ) -> Result<(), farm_host::Error> {
        if rules.is_empty() && self.idle {
            return Ok(());
        }
        self.idle = false;
        let mut ending = &self.policy.rules().await? - &rules;
        ending.retain(|rule| rule.selector != Selector::Itself && routes.contains_key(&rule.to));
        if ending.iter().any(|rule| matches!(rule.selector, Selector::Anyone(_))) {
            // From here on, new connections stay local, so the list of the open ones is complete.
            let open = ending.iter().filter(|rule| !matches!(rule.selector, Selector::Anyone(_)));
            // A missing route is reported below.
            let _ = self.policy.set(&with_exceptions(rules.iter().chain(open)), routes).await;
        }
        let open = self.open_connections(state, &ending, &rules).await?;
        rules.extend(open.into_iter().take(CONNECTIONS_MAX));
        self.policy.set(&with_exceptions(rules.iter()), routes).await?;
        self.idle = rules.is_empty();
        Ok(())
    }

    /// Rules for the connections to other servers that depend on an `ending` rule, and that no `staying` one covers.
    async fn open_connections(
        &self,
        state: &ClusterState,
        ending: &BTreeSet<Rule>,
        staying: &BTreeSet<Rule>,
    ) -> Result<Vec<Rule>, farm_host::Error> {
        let mut rules = Vec::new();
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            let left = |rule: &&Rule| rule.protocol == protocol && !staying.iter().any(|r| r.to == rule.to);
            let vips: BTreeSet<IpAddr> = ending.iter().filter(left).map(|rule| rule.to).collect();
            if vips.is_empty() {
                continue;
            }
            let sockets = SockDiag::open()?.connected_to(protocol, &vips).await?;
            let remote = sockets.into_iter().filter(|socket| self.is_held_elsewhere(state, protocol, socket));
            rules.extend(remote.map(|Socket { local, remote, .. }| Rule {
                to: remote.ip(),
                protocol,
                selector: Selector::Socket(local, remote.port()),
            }));
        }
        // A connection that no rule has covered is a local one, also if its program has bound this server's address.
        let general = ending.iter().filter(|rule| !matches!(rule.selector, Selector::Socket(..)));
        let covered: BTreeSet<IpAddr> = general.map(|rule| rule.to).collect();
        rules.retain(|rule| ending.contains(rule) || covered.contains(&rule.to));
        Ok(rules)
    }

    /// Whether another server may hold the other end of `socket`. Without a rule, this server resets the connection.
    fn is_held_elsewhere(&self, state: &ClusterState, protocol: Protocol, socket: &Socket) -> bool {
        // Its server may have failed, and the next SYN can open the connection here.
        if socket.state == State::SynSent {
            return false;
        }
        let Socket { local, remote, .. } = *socket;
        let is_held = |module: &Module| {
            let mut services = module.services.iter();
            services.any(|((vip, transport, ports), settings)| {
                let bucket = module.assignment.get(bucket_of(state, local, settings.criterion).index());
                let mut owners =
                    bucket.into_iter().flat_map(|bucket| [bucket.current, bucket.previous]).flatten();
                (vip.ip, *transport) == (remote.ip(), protocol)
                    && ports.contains(remote.port())
                    && owners.any(|owner| owner != self.me)
            })
        };
        let can_be_named = bounds(local.port().max(remote.port()).into()).is_some();
        local.ip() != remote.ip() && can_be_named && state.modules.values().any(is_held)
    }
}

/// Adds the rules that keep the packets from each virtual IP itself local.
fn with_exceptions<'a>(rules: impl Iterator<Item = &'a Rule>) -> BTreeSet<Rule> {
    rules.flat_map(|rule| [*rule, Rule { selector: Selector::Itself, ..*rule }]).collect()
}
