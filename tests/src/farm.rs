//! A farm of real daemons in its own lab, and queries of its status.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::ops::Deref;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
pub use farm_lab::shell::LIMIT;
use farm_lab::topology::mac_text;
use farm_lab::witness::{BootTime, Mac};
use farm_lab::{
    BUCKETS, FIRST_VIP, Lab, LabName, Mode, Network, Place, Profile, Spec, Status, WEB_MODULE, WEB_PORT,
    shell,
};
use serde::Deserialize;
use serde_json::Value;

/// The web service of every lab.
pub const WEB: SocketAddr = SocketAddr::new(FIRST_VIP, WEB_PORT);

/// From the clock's reading in the filter to the answer on the cable: a turn of the softirq on a busy machine.
const ANSWER: Duration = Duration::from_millis(50);

/// A farm in a lab of its own. Labs are isolated from each other but share the processors, so these farms have the
/// timing that is meant for machines that others keep busy, too.
#[derive(Debug)]
pub struct Farm {
    lab: Lab,
    turn: Option<Turn>,
    is_quiet: bool,
}

/// Held by every farm, for itself by one that needs the whole machine.
static MACHINE: RwLock<()> = RwLock::new(());

/// The locks say nothing about what a test that failed left behind: it leaves nothing.
#[derive(Debug)]
#[expect(dead_code, reason = "they are held, not looked at")]
enum Turn {
    Shared(RwLockReadGuard<'static, ()>),
    Alone(RwLockWriteGuard<'static, ()>),
}

impl Turn {
    fn shared() -> Self {
        Self::Shared(MACHINE.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn alone() -> Self {
        Self::Alone(MACHINE.write().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Deref for Farm {
    type Target = Lab;
    fn deref(&self) -> &Lab {
        &self.lab
    }
}

/// The test runner shows this output only if the test fails, when the lab and its logs are gone.
impl Drop for Farm {
    fn drop(&mut self) {
        for node in self.nodes().filter(|_| !self.is_quiet) {
            let lines = self.log(node).map(|log| farm_lab::tail(&log)).unwrap_or_default();
            lines.lines().for_each(|line| println!("{node}: {line}"));
        }
    }
}

fn spec(prefix: &str, nodes: u8) -> Result<Spec> {
    Ok(Spec::new(LabName::unique(prefix)?, nodes).profile(Profile::Standard))
}

impl Farm {
    fn with(lab: impl FnOnce() -> Result<Lab>) -> Result<Self> {
        let turn = Some(Turn::shared());
        Ok(Self { lab: lab()?, turn, is_quiet: false })
    }

    /// Prints no logs when it ends. For programs that save them, and whose output no test runner hides.
    #[must_use]
    pub const fn quiet(mut self) -> Self {
        self.is_quiet = true;
        self
    }

    /// Gives this farm the machine to itself among the tests of this program. For tests that load or need all CPUs.
    #[must_use]
    pub fn alone(mut self) -> Self {
        drop(self.turn.take());
        self.turn = Some(Turn::alone());
        self
    }

    /// Three nodes that serve [`WEB`].
    ///
    /// # Errors
    /// The lab does not come up.
    pub fn up(prefix: &str, mode: Mode) -> Result<Self> {
        Self::of(prefix, 3, |spec| spec.mode(mode))
    }

    /// Three nodes that serve the web service on `vip` too, by source port.
    ///
    /// # Errors
    /// The lab does not come up, or the cluster refuses the virtual IP.
    pub fn on(prefix: &str, mode: Mode, vip: IpAddr) -> Result<Self> {
        let farm = Self::up(prefix, mode)?;
        let web = Service::tcp(vip, WEB_PORT);
        if web.at != WEB {
            farm.add_service(web, "source-port")?;
            farm.await_applied()?;
        }
        Ok(farm)
    }

    /// A farm of `nodes` nodes, of which `more` says more, which serve [`WEB`].
    ///
    /// # Errors
    /// The lab does not come up.
    pub fn of(prefix: &str, nodes: u8, more: impl FnOnce(Spec) -> Spec) -> Result<Self> {
        Self::with(|| Lab::up(more(spec(prefix, nodes)?)))
    }

    /// Machines and cables only.
    ///
    /// # Errors
    /// The lab does not come up.
    pub fn bare(prefix: &str, nodes: u8) -> Result<Self> {
        Self::with(|| Lab::build(spec(prefix, nodes)?))
    }

    /// Machines and cables of three nodes; [`Lab::run_farm`] makes them a farm that serves [`WEB`].
    ///
    /// # Errors
    /// The lab does not come up.
    pub fn unborn(prefix: &str, mode: Mode) -> Result<Self> {
        Self::unborn_of(prefix, |spec| spec.mode(mode))
    }

    /// The same, of which `more` says more.
    ///
    /// # Errors
    /// As [`Farm::unborn`].
    pub fn unborn_of(prefix: &str, more: impl FnOnce(Spec) -> Spec) -> Result<Self> {
        Self::with(|| Lab::build(more(spec(prefix, 3)?)))
    }

    /// As [`Farm::unborn`], with optimised daemons and the machine to itself. For tests at the limits of a cluster, where
    /// three debug builds need more than two processors and lose their leases.
    ///
    /// # Errors
    /// There is no optimised build, or the lab does not come up.
    pub fn optimised(prefix: &str, mode: Mode) -> Result<Self> {
        let farmd = crate::builds::optimised()?.join("farmd");
        let farm = Self::unborn(prefix, mode)?.alone();
        farm.nodes().try_for_each(|node| farm.install_farmd(node, &farmd))?;
        Ok(farm)
    }

    /// Waits until `places` share the web service evenly and nothing is on the way, in the eyes of the first of them.
    ///
    /// # Errors
    /// They do not.
    pub fn await_shared_by(&self, places: &[Place]) -> Result<Status> {
        let first = *places.first().context("somebody serves")?;
        let what = format!("{places:?} share the web service");
        self.await_status(first, &what, LIMIT, |status| status.settled(WEB_MODULE, places))
    }

    /// Waits until `places` own the web service evenly; connections may still be with others.
    ///
    /// # Errors
    /// They do not.
    pub fn await_owned_by(&self, places: &[Place]) -> Result<Status> {
        let first = *places.first().context("somebody serves")?;
        let what = format!("{places:?} own the web service");
        self.await_status(first, &what, LIMIT, |status| status.shared(WEB_MODULE, places))
    }

    /// Waits until every filter works with the newest epoch.
    ///
    /// # Errors
    /// One does not.
    pub fn await_applied(&self) -> Result<Status> {
        let applied = |s: &Status| s.nodes.iter().all(|n| n.applied >= s.epoch);
        self.await_status(Place::Node(1), "every filter has the newest epoch", LIMIT, applied)
    }

    /// Waits until `node` sees `count` members, which all grant leases and have the newest epoch.
    ///
    /// # Errors
    /// It does not.
    pub fn await_members(&self, node: Place, count: usize) -> Result<Status> {
        self.await_status(node, &format!("{count} members"), LIMIT, |s| {
            let current = s.nodes.iter().all(|n| n.applied >= s.epoch);
            current && s.nodes.len() == count && s.electors.len() == count
        })
    }

    /// Checks that `farmctl` with `args` fails on `node` with `code`.
    ///
    /// # Errors
    /// It succeeds, or fails with another code.
    pub fn refuses(&self, node: Place, args: &[&str], code: &str) -> Result<()> {
        let output = self.farmctl_output(node, &[args, &["--json"]].concat())?;
        let problem = farmctl_problem(&output).with_context(|| format!("{args:?} on {node}"))?;
        ensure!(problem.code == code, "{node} refuses {args:?} with {problem:?}, not {code}");
        Ok(())
    }

    /// The leader.
    ///
    /// # Errors
    /// There is no leader.
    pub fn leader(&self) -> Result<Place> {
        let known = |status: &Status| status.leader().is_some();
        let status = self.await_status(Place::Node(1), "a leader", LIMIT, known)?;
        status.leader().context("the status has a leader")
    }

    /// The leader among `places`, according to the first of them.
    ///
    /// # Errors
    /// None of them does.
    pub fn leader_among(&self, places: &[Place]) -> Result<Place> {
        let first = *places.first().context("somebody is left")?;
        let led = |status: &Status| status.leader().is_some_and(|leader| places.contains(&leader));
        let status = self.await_status(first, &format!("one of {places:?} leads"), LIMIT, led)?;
        status.leader().context("the status has a leader")
    }

    /// When a node whose daemon does nothing since `stopped` must have closed, its last answers being through. Its lease
    /// counts from a renewal that was sent before that.
    #[must_use]
    pub fn closed_since(&self, stopped: BootTime) -> BootTime {
        stopped + self.spec().profile.lease() + ANSWER
    }

    /// The nodes but one.
    #[must_use]
    pub fn others(&self, than: Place) -> Vec<Place> {
        self.nodes().filter(|place| *place != than).collect()
    }

    /// What `node` says about a new flow of `client`.
    ///
    /// # Errors
    /// It says nothing, or its program and the pure function disagree.
    pub fn explain(&self, node: Place, client: SocketAddr, service: Service) -> Result<Explained> {
        let (client, service) = (client.to_string(), service.to_string());
        self.farmctl_json(node, &["explain", &client, &service])
    }

    /// The owner of the bucket of `client`, as `node` explains it.
    ///
    /// # Errors
    /// As [`Farm::explain`].
    pub fn owner(&self, node: Place, client: SocketAddr, service: Service) -> Result<Place> {
        let explained = self.explain(node, client, service)?;
        self.names(node)?.get(&explained.owner).copied().with_context(|| format!("{explained:?}"))
    }

    /// The first of `clients` whose bucket is that of `owner`.
    ///
    /// # Errors
    /// There is none, or `owner` does not answer.
    pub fn client_of(
        &self,
        owner: Place,
        service: Service,
        clients: impl IntoIterator<Item = SocketAddr>,
    ) -> Result<SocketAddr> {
        for client in clients {
            if self.owner(owner, client, service)? == owner {
                return Ok(client);
            }
        }
        bail!("void: {owner} owns none of the clients")
    }

    /// The members by Raft id.
    ///
    /// # Errors
    /// `node` does not answer.
    pub fn names(&self, node: Place) -> Result<BTreeMap<u64, Place>> {
        let status = self.status(node)?;
        status.nodes.iter().map(|n| Ok((n.node.id, n.node.name.parse()?))).collect()
    }

    /// Waits until one of `servers`, which leads, owns the whole web service, and says which. One may have just started, and
    /// not answer yet.
    ///
    /// # Errors
    /// None does.
    pub fn await_sole_owner(&self, servers: &[Place]) -> Result<Place> {
        shell::await_value("one server owns everything", LIMIT, || {
            for server in servers {
                let owns =
                    |s: &Status| s.leader() == Some(*server) && s.buckets(WEB_MODULE, *server) == BUCKETS;
                if self.status(*server).is_ok_and(|status| owns(&status)) {
                    return Ok(Some(*server));
                }
            }
            Ok(None)
        })
    }

    /// Waits until `node` belongs to no cluster.
    ///
    /// # Errors
    /// It does not come to that.
    pub fn await_alone(&self, node: Place) -> Result<()> {
        /// Exit code of farmctl.
        const NOT_A_MEMBER: i32 = 5;
        shell::await_value("it belongs to no cluster", LIMIT, || {
            let asked = self.farmctl_output(node, &["cluster", "status"])?;
            Ok((asked.status.code() == Some(NOT_A_MEMBER)).then_some(()))
        })
    }

    /// How many frames the filter of `node` has treated for this reason.
    ///
    /// # Errors
    /// It does not answer, or knows no such reason.
    pub fn counter(&self, node: Place, reason: &str) -> Result<u64> {
        #[derive(Deserialize)]
        struct Answer {
            counters: Vec<Counter>,
        }
        #[derive(Deserialize)]
        struct Counter {
            reason: String,
            packets: u64,
        }
        let answer: Answer = self.farmctl_json(node, &["node", "counters"])?;
        let counter = answer.counters.into_iter().find(|counter| counter.reason == reason);
        counter.map(|counter| counter.packets).with_context(|| format!("no reason {reason}"))
    }

    /// The MAC that `vip` has in flood mode, as those on the link have learnt it.
    ///
    /// # Errors
    /// The address has not been resolved.
    pub fn learnt_mac(&self, vip: IpAddr) -> Result<Mac> {
        let vip = vip.to_string();
        let show = ["neigh", "show", &vip, "dev", "eth0"];
        for asker in [Place::Client, Place::Router] {
            let shown = shell::run(self.command(asker, "ip")?.args(show))?;
            if let Some((_, mac)) = shown.split_once("lladdr ") {
                return parse_mac(mac.split_whitespace().next().unwrap_or_default());
            }
        }
        bail!("nobody on the link knows the hardware address of {vip}")
    }

    /// The virtual hardware address of `vip`: in flood mode [`Farm::learnt_mac`], else there is none.
    ///
    /// # Errors
    /// The address has not been resolved.
    pub fn virtual_mac(&self, vip: IpAddr) -> Result<Option<Mac>> {
        (self.spec().mode == Mode::Flood).then(|| self.learnt_mac(vip)).transpose()
    }

    /// Sends all traffic from `from` for [`WEB`] to `node`, as if it had answered ARP, until the next announcement.
    ///
    /// # Errors
    /// The client's entry cannot be set.
    pub fn point_at(&self, from: Place, node: Place) -> Result<()> {
        let mac = mac_text(node.mac(Network::Lan).context("nodes are on the link")?);
        let entry = format!("neigh replace {FIRST_VIP} dev eth0 lladdr {mac} nud reachable\n");
        self.namespace(from).ip(&entry)
    }

    /// Pins the client's ARP entry for [`WEB`], so that it keeps sending while no node answers ARP. In flood mode these
    /// frames reach all nodes.
    ///
    /// # Errors
    /// It has not learnt where that is, or its entry cannot be set.
    pub fn keep_learnt_mac(&self) -> Result<()> {
        let mac = mac_text(self.learnt_mac(FIRST_VIP)?.0);
        let entry = format!("neigh replace {FIRST_VIP} dev eth0 lladdr {mac} nud permanent\n");
        self.namespace(Place::Client).ip(&entry)
    }

    /// Sets the switch of `network` "down" or "up". Every server keeps its carrier.
    ///
    /// # Errors
    /// The lab lacks that network.
    pub fn set_switch(&self, network: Network, state: &str) -> Result<()> {
        self.namespace(Place::Switch).ip(&format!("link set dev {} {state}\n", network.bridge()))
    }

    /// Waits until `command` on `node` shows an incident with an outage of all clients. Returns its start as Unix time.
    ///
    /// # Errors
    /// It shows none in time.
    pub fn await_outage(&self, node: Place, command: &[&str], has_ended: bool) -> Result<Duration> {
        shell::await_value("the outage is in the record", LIMIT, || {
            let told: Value = self.farmctl_json(node, command)?;
            let mut gaps = told["incident"]["interruptions"].as_array().into_iter().flatten();
            let is_it =
                |gap: &&Value| gap["unserved_permille"] == 1000 && (gap["ended_ms"] != 0) == has_ended;
            Ok(gaps.rfind(is_it).and_then(|gap| gap["began_ms"].as_u64()).map(Duration::from_millis))
        })
    }

    /// Adds a service to the web module.
    ///
    /// # Errors
    /// The cluster refuses it.
    pub fn add_service(&self, service: Service, criterion: &str) -> Result<()> {
        let mode = self.spec().mode.name();
        self.service("add", service, &["--criterion", criterion, "--mode", mode]).map(drop)
    }

    /// What `farmctl restore FILE` says on `node`, whose daemon does not run.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn restore(&self, node: Place, file: &Path, more: &[&str]) -> Result<Output> {
        let mut command = self.command(node, "farmctl")?;
        command.arg("restore").arg("--config").arg(self.directory(node)?.join("farmd.toml")).arg(file);
        Ok(command.args(more).output()?)
    }

    /// Runs `farmctl service VERB` for a service of the web module on the first node.
    ///
    /// # Errors
    /// The cluster refuses it.
    pub fn service(&self, verb: &str, service: Service, more: &[&str]) -> Result<String> {
        self.service_at(Place::Node(1), verb, service, more)
    }

    /// The same on `node`.
    ///
    /// # Errors
    /// As [`Farm::service`].
    pub fn service_at(&self, node: Place, verb: &str, service: Service, more: &[&str]) -> Result<String> {
        let (vip, port) = (service.at.ip().to_string(), service.at.port().to_string());
        let which = ["--module", WEB_MODULE, "--vip", &vip, "--protocol", service.protocol, "--port", &port];
        let args: Vec<&str> = ["service", verb].iter().chain(&which).chain(more).copied().collect();
        self.farmctl(node, &args)
    }
}

/// Copies a directory with its owners and modes.
///
/// # Errors
/// `cp` failed.
pub fn copy(from: &Path, to: &Path) -> Result<()> {
    shell::run(Command::new("cp").args(["--archive", "--no-target-directory"]).arg(from).arg(to)).map(drop)
}

fn parse_mac(text: &str) -> Result<Mac> {
    let bytes = text.split(':').map(|byte| u8::from_str_radix(byte, 16)).collect::<Result<Vec<u8>, _>>();
    let bytes = bytes.with_context(|| text.to_owned())?;
    Ok(Mac(bytes.try_into().map_err(|_| anyhow!("{text} is no hardware address"))?))
}

/// A service as `explain` takes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Service {
    /// Virtual IP and port.
    pub at: SocketAddr,
    /// `tcp` or `udp`.
    pub protocol: &'static str,
}

impl Service {
    /// A TCP service.
    #[must_use]
    pub fn tcp(vip: IpAddr, port: u16) -> Self {
        Self { at: SocketAddr::new(vip, port), protocol: "tcp" }
    }

    /// A UDP service.
    #[must_use]
    pub fn udp(vip: IpAddr, port: u16) -> Self {
        Self { at: SocketAddr::new(vip, port), protocol: "udp" }
    }
}

impl std::fmt::Display for Service {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.at, self.protocol)
    }
}

/// `farmctl explain --json`, as far as the tests look at it.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Explained {
    /// The bucket.
    pub bucket: u32,
    /// Raft id of its owner.
    pub owner: u64,
    /// The step of its change, or `stable`.
    pub phase: String,
    /// Epoch of the answer.
    pub epoch: u64,
    /// What the pure function says.
    pub decided: String,
    /// What the loaded program says.
    pub program: String,
    /// Whether they say the same.
    pub agree: bool,
}

/// What an operator is told about a problem.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Told {
    /// Stable code.
    pub code: String,
    /// The observed fact.
    pub fact: String,
    /// The command that cures it.
    pub cure: String,
}

/// The problem that `farmctl --json` printed.
///
/// # Errors
/// It succeeded, or printed something else.
pub fn farmctl_problem(output: &Output) -> Result<Told> {
    #[derive(Deserialize)]
    struct Answer {
        error: Told,
    }
    ensure!(!output.status.success(), "it succeeded: {output:?}");
    let texts = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    let parsed = texts.iter().find_map(|text| serde_json::from_str::<Answer>(text.trim()).ok());
    parsed.map(|answer| answer.error).with_context(|| format!("no problem in JSON: {texts:?}"))
}
