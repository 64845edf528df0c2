//! A lab in which each node has a subnet of its own, and a router with ECMP delivers the virtual IPs:
//!
//! ```text
//!   node1          node2          node3
//!     │ 10.77.1.11   │ 10.77.2.12   │ 10.77.3.13      bridges `net1` … in the namespace `switch`
//!     └──────────── router ─────────┘ 10.77.N.1       BIRD, with BGP and BFD to each node
//!            client ──┴── remote
//! ```
//!
//! The nodes run the configurations of `conf/routing`, with the addresses of the lab.

use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::lab::{Lab, Spec};
use crate::names::{Network, Place, twin};
use crate::node::tail;
use crate::record::Role;
use crate::shell;

/// The default UDP port of the tunnel between the nodes.
pub const HOP_PORT: u16 = 7602;

const BIRD: &str = include_str!("../../../conf/routing/bird.conf");
const FRR: &str = include_str!("../../../conf/routing/frr.conf");

/// The router chooses a path by addresses and ports. It lets every node send from a virtual IP, also one that has withdrawn.
const ECMP: [(&str, &str); 4] = [
    ("net/ipv4/fib_multipath_hash_policy", "1"),
    ("net/ipv6/fib_multipath_hash_policy", "1"),
    ("net/ipv4/conf/all/rp_filter", "0"),
    ("net/ipv4/conf/default/rp_filter", "0"),
];
const ROUTER: &str = r#"log stderr all;
router id 10.77.0.1;
protocol device { }
protocol kernel { ipv4 { export all; }; merge paths on; }
protocol kernel { ipv6 { export all; }; merge paths on; }
protocol bfd { interface "*" { interval 300 ms; multiplier 3; }; }
template bgp node { local as 65000; bfd on; connect delay time 1; connect retry time 2; error wait time 1, 5; }
"#;

/// What tells the router which nodes have a virtual IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Routing {
    /// BIRD on each node.
    Bird,
    /// FRR on each node.
    Frr,
    /// Nothing: the routes are set by hand.
    Manual,
}

/// The subnet of the node with this number: 10.77.N.0/24 and fd77:N::/64.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Subnet(u8);

impl Subnet {
    pub(crate) fn address(self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, self.0, host)
    }

    pub(crate) fn address6(self, host: u8) -> Ipv6Addr {
        let mut segments = twin(self.address(host)).segments();
        segments[1] = self.0.into();
        segments.into()
    }

    pub(crate) fn router(self) -> Ipv4Addr {
        self.address(1)
    }

    pub(crate) fn router6(self) -> Ipv6Addr {
        self.address6(1)
    }

    /// Its bridge in the switch, and the router's interface on it.
    fn name(self) -> String {
        format!("net{}", self.0)
    }
}

impl Spec {
    /// The subnet that `place` has to itself, if any.
    pub(crate) fn subnet_of(&self, place: Place) -> Option<Subnet> {
        let Place::Node(number) = place else { return None };
        self.subnets.map(|_| Subnet(number))
    }

    /// The main IPv4 address of `place` in this lab.
    #[must_use]
    pub fn address(&self, place: Place) -> Ipv4Addr {
        let own = self.subnet_of(place).zip(place.host());
        own.map_or_else(|| place.address(), |(subnet, host)| subnet.address(host))
    }

    /// The main IPv6 address of `place` in this lab.
    #[must_use]
    pub fn address6(&self, place: Place) -> Ipv6Addr {
        let own = self.subnet_of(place).zip(place.host());
        own.map_or_else(|| place.address6(), |(subnet, host)| subnet.address6(host))
    }
}

/// Moves the cable of each node to a bridge of its own, and connects the router to it.
pub(crate) fn build(spec: &Spec) -> Result<()> {
    let [switch, router, client] =
        [Place::Switch, Place::Router, Place::Client].map(|place| place.namespace(&spec.name));
    router.sysctl(&ECMP)?;
    for node in Place::nodes(spec.nodes) {
        let subnet = spec.subnet_of(node).context("the lab has subnets")?;
        let (name, port) = (subnet.name(), Network::Lan.port(node));
        switch.ip(&format!(
            "link add name {name} type bridge stp_state 0 forward_delay 0 mcast_snooping 0\nlink set dev {name} up\n\
             link add name up-{name} type veth peer name {name} netns {}\n\
             link set dev up-{name} master {name} up\nlink set dev {port} master {name}\n",
            router.name()
        ))?;
        router.ip(&format!(
            "link set dev {name} up\naddr add {}/24 dev {name}\naddr add {}/64 dev {name} nodad\n",
            subnet.router(),
            subnet.router6()
        ))?;
    }
    // The virtual IPs lie in the client's own subnet.
    client.ip("route add 10.77.0.96/27 via 10.77.0.1\nroute add fd77::100/123 via fd77::1\n")
}

impl Lab {
    /// Starts the routing daemon of a node or of the router, if the lab has any.
    ///
    /// # Errors
    /// It is not installed, or refuses its configuration.
    pub fn start_routing(&self, place: Place) -> Result<()> {
        let Some(routing @ (Routing::Bird | Routing::Frr)) = self.spec.subnets else { return Ok(()) };
        let home = self.directory(place)?.join("routing");
        if home.exists() {
            std::fs::remove_dir_all(&home)?;
        }
        std::fs::create_dir(&home)?;
        let Some(subnet) = self.spec.subnet_of(place) else {
            return self.start_bird(place, &home, &self.router_configuration());
        };
        let own = |example: &str| {
            example
                .replace("192.0.2.11", &self.spec.address(place).to_string())
                .replace("192.0.2.1", &subnet.router().to_string())
                .replace("2001:db8::1", &subnet.router6().to_string())
                .replace("log syslog", "log stderr")
        };
        if routing == Routing::Frr {
            self.start_frr(place, &home, &own(FRR))
        } else {
            self.start_bird(place, &home, &own(BIRD))
        }
    }

    /// Kills the routing daemons of `place`.
    ///
    /// # Errors
    /// The lab is down.
    pub fn kill_routing(&self, place: Place) -> Result<()> {
        let record = self.directory.read()?.context("the lab is down")?;
        let own =
            record.processes.iter().filter(|started| (started.place, started.role) == (place, Role::Routing));
        own.map(|started| started.process).try_for_each(crate::process::Process::kill)
    }

    fn router_configuration(&self) -> String {
        let mut text = ROUTER.to_owned();
        for node in self.nodes() {
            for (family, address) in
                [("ipv4", IpAddr::from(self.spec.address(node))), ("ipv6", self.spec.address6(node).into())]
            {
                let channel = format!("{family} {{ import all; export none; }};");
                let _ = writeln!(
                    text,
                    "protocol bgp {node}_{family} from node {{ neighbor {address} as 65001; {channel} }}"
                );
            }
        }
        text
    }

    fn start_bird(&self, place: Place, home: &Path, configuration: &str) -> Result<()> {
        let (file, socket) = (home.join("bird.conf"), home.join("bird.ctl"));
        std::fs::write(&file, configuration)?;
        let mut command = self.command(place, "bird")?;
        self.start_daemon(place, command.arg("-f").arg("-c").arg(file).arg("-s").arg(&socket), &socket)
    }

    /// Its daemons run as the user of the package, and get their configuration from `vtysh`.
    fn start_frr(&self, place: Place, home: &Path, configuration: &str) -> Result<()> {
        let file = home.join("frr.conf");
        std::fs::write(&file, configuration)?;
        shell::run(Command::new("chown").arg("frr:frr").arg(home))?;
        for daemon in ["zebra", "bfdd", "bgpd"] {
            let mut command = self.command(place, format!("/usr/lib/frr/{daemon}"))?;
            command.args(["--config_file", "/dev/null", "--vty_port", "0", "--log", "stdout"]);
            command.arg("--vty_socket").arg(home).arg("--socket").arg(home.join("zserv.api"));
            command.arg("--pid_file").arg(home.join(format!("{daemon}.pid")));
            if daemon == "bfdd" {
                command.arg("--bfdctl").arg(home.join("bfdd.sock"));
            }
            self.start_daemon(place, &mut command, &home.join(format!("{daemon}.vty")))?;
        }
        shell::run(self.command(place, "vtysh")?.arg("--vty_socket").arg(home).arg("-f").arg(file)).map(drop)
    }

    fn start_daemon(&self, place: Place, command: &mut Command, socket: &Path) -> Result<()> {
        let log = self.directory(place)?.join("routing.log");
        let process = self
            .spawn(place, Role::Routing, command, &log)
            .context("scripts/setup.sh test-all installs it")?;
        shell::await_value(&format!("{} exists", socket.display()), shell::LIMIT, || {
            ensure!(process.alive(), "the routing daemon of {place} ended: {}", tail(&log));
            Ok(socket.exists().then_some(()))
        })
    }

    /// The nodes to which the router sends the packets for `vip`.
    ///
    /// # Errors
    /// The router does not answer.
    pub fn next_hops(&self, vip: IpAddr) -> Result<Vec<Place>> {
        let family = if vip.is_ipv4() { "-4" } else { "-6" };
        let shown =
            shell::run(self.command(Place::Router, "ip")?.args([family, "route", "show", &vip.to_string()]))?;
        let is_named = |node: &Place| {
            self.spec
                .subnet_of(*node)
                .is_some_and(|subnet| shown.split_whitespace().any(|word| word == subnet.name()))
        };
        Ok(self.nodes().filter(is_named).collect())
    }

    /// Waits until the router sends the packets for `vip` to just `nodes`, which are in order.
    ///
    /// # Errors
    /// It does not.
    pub fn await_next_hops(&self, vip: IpAddr, nodes: &[Place]) -> Result<()> {
        let mut last = Vec::new();
        let reached = shell::await_value(&format!("{vip} is routed to {nodes:?}"), shell::LIMIT, || {
            last = self.next_hops(vip)?;
            Ok((last == nodes).then_some(()))
        });
        reached.with_context(|| format!("it is routed to {last:?}"))
    }

    /// Sets a route for `vip` to `nodes` with their weights, which takes precedence over BGP. Without nodes, it removes it.
    ///
    /// # Errors
    /// The router refused.
    pub fn set_route(&self, vip: IpAddr, nodes: &[(Place, u8)]) -> Result<()> {
        let mut line = format!("route {} {vip} metric 1", if nodes.is_empty() { "del" } else { "replace" });
        for (node, weight) in nodes {
            let via = if vip.is_ipv4() {
                IpAddr::from(self.spec.address(*node))
            } else {
                self.spec.address6(*node).into()
            };
            let _ = write!(line, " nexthop via {via} weight {weight}");
        }
        self.namespace(Place::Router).ip(&(line + "\n"))
    }

    /// Separates `node` from its subnet, or connects it again. Every carrier stays up, so only BFD tells the router.
    ///
    /// # Errors
    /// The node has no subnet of its own.
    pub fn set_connected(&self, node: Place, is_connected: bool) -> Result<()> {
        let subnet = self.spec.subnet_of(node).with_context(|| format!("{node} has no subnet of its own"))?;
        let master = if is_connected { format!("master {}", subnet.name()) } else { "nomaster".into() };
        self.namespace(Place::Switch).ip(&format!("link set dev {} {master}\n", Network::Lan.port(node)))
    }
}
