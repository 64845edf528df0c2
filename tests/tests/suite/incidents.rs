//! Incidents made on purpose, and examined as an operator does: what `status` says, whether `why` begins with the cause, and
//! whether the next step works as it is printed. Those that need more than a line are beside what they break: `module`, `unattached`,
//! `tiebreak`, `recover`, `refusals`.

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::{Condition, Mode, Network, Place, Status, shell};
use farm_tests::farm::{Farm, LIMIT};

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const THREE: Place = Place::Node(3);
/// Words of a shell that cannot find what it is to run.
const NOT_FOUND: i32 = 127;
/// `farmctl` does not understand its arguments.
const USAGE: i32 = 2;

/// What happens, how it shows, and how it ends.
struct Incident {
    name: &'static str,
    /// Makes it happen.
    begin: fn(&Farm) -> Result<()>,
    /// The node to query.
    asked: Place,
    colour: &'static str,
    /// Empty: any.
    code: &'static str,
    resource: &'static str,
    /// In the cause of the condition.
    cause: &'static str,
    /// In the first line of `farmctl why RESOURCE`; empty: it is not asked.
    why: &'static str,
    /// What the next step prints, run as it is printed.
    next: &'static str,
    end: End,
}

enum End {
    /// The next step is the remedy.
    Next,
    /// An operator has to repair it.
    Mend(fn(&Farm) -> Result<()>),
    /// It is over, and told for ten minutes.
    Told,
}

fn find<'s>(status: &'s Status, incident: &Incident) -> Option<&'s Condition> {
    let is_code = |c: &Condition| incident.code.is_empty() || c.code == incident.code;
    let is = |c: &&Condition| is_code(c) && c.resource == incident.resource;
    status.conditions.iter().find(is).filter(|c| c.cause.contains(incident.cause))
}

impl Incident {
    fn try_on(&self, farm: &Farm) -> Result<()> {
        (self.begin)(farm)?;
        let shows = |s: &Status| find(s, self).is_some() && s.colour == self.colour;
        let status = farm.await_status(self.asked, "it shows", LIMIT, shows)?;
        let next = &find(&status, self).context("just seen")?.next;
        ensure!(!next.contains("recover"), "an incident that may end by itself: {next}");
        if !self.why.is_empty() {
            let told = farm.farmctl(self.asked, &["why", self.resource])?;
            let first = told.lines().next().unwrap_or_default();
            ensure!(first.contains(self.why), "the cause comes first: {told}");
        }
        let ran = farm.exec(self.asked, "sh", &["-c", next])?;
        let said = String::from_utf8_lossy(&ran.stdout).into_owned();
        ensure!(![Some(NOT_FOUND), Some(USAGE)].contains(&ran.status.code()), "{next}: {ran:?}");
        ensure!(said.contains(self.next), "{next} says {said}");
        if let End::Mend(mend) = self.end {
            mend(farm)?;
        }
        let is_over = |s: &Status| matches!(self.end, End::Told) || find(s, self).is_none();
        farm.await_status(self.asked, "it is over", LIMIT, |s| is_over(s) && s.at_rest()).map(drop)
    }
}

fn try_all(prefix: &str, incidents: &[Incident]) -> Result<()> {
    let farm = Farm::of(prefix, 3, |spec| spec.second_network().mode(Mode::Directed))?;
    farm.await_status(ONE, "all is well", LIMIT, |s| s.at_rest() && s.colour == "green")?;
    incidents.iter().try_for_each(|incident| incident.try_on(&farm).context(incident.name))
}

fn nft(farm: &Farm, node: Place, rules: &str) -> Result<()> {
    shell::feed(farm.command(node, "nft")?.args(["-f", "-"]), rules).map(drop)
}

fn open(farm: &Farm, node: Place) -> Result<()> {
    shell::run(farm.command(node, "nft")?.args(["delete", "table", "inet", "shut"])).map(drop)
}

fn shut(farm: &Farm, node: Place, rule: &str) -> Result<()> {
    let chain = "type filter hook input priority 0; policy accept;";
    nft(farm, node, &format!("table inet shut {{\n chain in {{ {chain}\n {rule}\n }}\n}}\n"))
}

#[test]
fn what_people_do_on_purpose_is_no_failure() -> Result<()> {
    let maintenance = Incident {
        name: "somebody works on a server",
        begin: |farm| {
            farm.farmctl(ONE, &["node", "maintenance", "on", "node2", "--reason", "new disk"]).map(drop)
        },
        asked: ONE,
        colour: "yellow",
        code: "node_maintenance",
        resource: "node2",
        cause: "new disk",
        why: "node2 goes into maintenance: new disk",
        next: "maintenance",
        end: End::Mend(|farm| farm.farmctl(ONE, &["node", "maintenance", "off", "node2"]).map(drop)),
    };
    let away = Incident {
        name: "a server is stopped",
        begin: |farm| farm.terminate_farmd(THREE),
        asked: ONE,
        colour: "yellow",
        code: "node_away",
        resource: "node3",
        cause: "stopped",
        why: "node3",
        next: "stopped",
        end: End::Mend(|farm| farm.start_farmd(THREE).map(drop)),
    };
    try_all("incidents-wanted", &[maintenance, away])
}

#[test]
#[ignore = "slow"]
fn faults_of_networks_are_named() -> Result<()> {
    try_all("incidents-net", NETWORKS)
}

const NETWORKS: &[Incident] = &[
    Incident {
        name: "the service cable is out",
        begin: |farm| farm.cut_from(TWO, Network::Lan),
        asked: ONE,
        colour: "red",
        code: "node_unreached",
        resource: "node2",
        cause: "eth0 has no carrier on node2",
        why: "eth0 has no carrier on node2",
        next: "node2",
        end: End::Mend(|farm| farm.heal(TWO)),
    },
    Incident {
        name: "a firewall drops clients",
        begin: |farm| shut(farm, TWO, "iifname eth0 ip daddr 10.77.0.100 drop"),
        asked: THREE,
        colour: "red",
        code: "node_unreached",
        resource: "node2",
        cause: "no other server reaches node2 on eth0",
        why: "no other server reaches node2 on eth0",
        next: "none gets an answer",
        end: End::Mend(|farm| open(farm, TWO)),
    },
    Incident {
        name: "one of two cluster networks is down",
        begin: |farm| farm.cut_from(THREE, Network::Second),
        asked: ONE,
        colour: "yellow",
        code: "network_lost",
        resource: "second",
        cause: "node3",
        why: "",
        next: "second",
        end: End::Mend(|farm| farm.heal(THREE)),
    },
    Incident {
        name: "a firewall lets leases through, and not the log",
        begin: |farm| shut(farm, TWO, "tcp dport 7601 drop"),
        asked: ONE,
        colour: "yellow",
        code: "peer_port_closed",
        resource: "node2",
        cause: "does not answer node1 on TCP port 7601",
        why: "",
        next: "7601/tcp does not answer",
        end: End::Mend(|farm| open(farm, TWO)),
    },
    Incident {
        name: "no lease reaches a server",
        begin: |farm| shut(farm, TWO, "udp dport 7601 drop"),
        asked: ONE,
        colour: "red",
        code: "node_idle",
        resource: "node2",
        cause: "has no lease",
        why: "node2",
        next: "node2",
        end: End::Mend(|farm| open(farm, TWO)),
    },
    Incident {
        name: "no lease message leaves a server",
        begin: |farm| {
            let chain = "type filter hook output priority 0; policy accept;";
            nft(
                farm,
                TWO,
                &format!("table inet shut {{\n chain out {{ {chain}\n udp dport 7601 drop\n }}\n}}\n"),
            )
        },
        asked: THREE,
        colour: "red",
        code: "node_silent",
        resource: "node2",
        cause: "does not respond",
        why: "node2",
        next: "node2",
        end: End::Mend(|farm| open(farm, TWO)),
    },
    Incident {
        name: "the switch of clients is dead",
        begin: |farm| farm.set_switch(Network::Lan, "down"),
        asked: ONE,
        colour: "red",
        code: "service_network_down",
        resource: "eth0",
        cause: "no server reaches another one on eth0",
        why: "",
        next: "no other server reaches this one",
        end: End::Mend(|farm| farm.set_switch(Network::Lan, "up")),
    },
    Incident {
        name: "the switch of one of two cluster networks is dead",
        begin: |farm| farm.set_switch(Network::Second, "down"),
        asked: TWO,
        colour: "yellow",
        code: "network_lost",
        resource: "second",
        cause: "cannot reach each other on the network second",
        why: "",
        next: "second",
        end: End::Mend(|farm| farm.set_switch(Network::Second, "up")),
    },
    Incident {
        name: "a server is cut off, and asked itself",
        begin: |farm| farm.cut(TWO),
        asked: TWO,
        colour: "red",
        code: "no_leader",
        resource: "cluster",
        cause: "cannot reach node1 or node3, and needs one of them",
        why: "",
        next: "does not answer",
        end: End::Mend(|farm| farm.heal(TWO)),
    },
    Incident {
        name: "a stranger has the virtual IP",
        begin: |farm| {
            shell::run(farm.command(Place::Client, "ip")?.args([
                "addr",
                "add",
                "10.77.0.100/32",
                "dev",
                "eth0",
            ]))?;
            shell::run(farm.command(Place::Client, "ip")?.args(["neigh", "flush", "all"])).map(drop)
        },
        asked: ONE,
        colour: "red",
        code: "vip_duplicate",
        resource: "10.77.0.100",
        cause: "has 10.77.0.100 too",
        why: "",
        next: "remove the IP address from that host",
        end: End::Mend(|farm| {
            let args = ["addr", "del", "10.77.0.100/32", "dev", "eth0"];
            shell::run(farm.command(Place::Client, "ip")?.args(args)).map(drop)
        }),
    },
];

/// On a farm of its own, because `why` reports failures of one node that are seconds apart as one incident.
#[test]
#[ignore = "slow"]
fn faults_of_an_unsteady_daemon_are_named() -> Result<()> {
    try_all("incidents-unsteady", UNSTEADY)
}

const UNSTEADY: &[Incident] = &[Incident {
    name: "a daemon stands still again and again",
    begin: |farm| {
        for _ in 0..3 {
            farm.freeze(THREE)?;
            let is_missed = |s: &Status| s.conditions.iter().any(|c| c.code == "node_silent");
            farm.await_status(ONE, "it is missed", LIMIT, is_missed)?;
            farm.thaw(THREE)?;
            farm.await_status(ONE, "it is back", LIMIT, |s| !is_missed(s))?;
        }
        Ok(())
    },
    asked: ONE,
    colour: "yellow",
    code: "unsteady",
    resource: "node3",
    cause: "times in ten minutes",
    why: "farmd did not run for",
    next: "node3",
    end: End::Told,
}];

#[test]
#[ignore = "slow"]
fn faults_of_machines_are_named() -> Result<()> {
    try_all("incidents-machine", MACHINES)
}

const MACHINES: &[Incident] = &[
    Incident {
        name: "a server loses power",
        begin: |farm| farm.power_off(THREE),
        asked: ONE,
        colour: "red",
        code: "node_silent",
        resource: "node3",
        cause: "does not respond",
        why: "node3 does not respond",
        next: "node3",
        end: End::Mend(|farm| farm.power_on(THREE)),
    },
    Incident {
        name: "a daemon is killed",
        begin: |farm| farm.kill_farmd(TWO),
        asked: ONE,
        colour: "red",
        code: "node_silent",
        resource: "node2",
        cause: "does not respond",
        why: "node2 does not respond",
        next: "node2",
        end: End::Mend(|farm| farm.start_farmd(TWO).map(drop)),
    },
    Incident {
        name: "two of three servers lose power",
        begin: |farm| farm.power_off(TWO).and_then(|()| farm.power_off(THREE)),
        asked: ONE,
        colour: "red",
        code: "no_leader",
        resource: "cluster",
        cause: "node2 or node3, and needs one of them",
        why: "",
        next: "does not answer",
        end: End::Mend(|farm| farm.power_on(TWO).and_then(|()| farm.power_on(THREE))),
    },
];

#[test]
#[ignore = "slow"]
fn faults_of_applications_are_named() -> Result<()> {
    try_all("incidents-app", APPLICATIONS)
}

/// Applies the small application with another `start_both`, and starts it on every server.
fn start_with(farm: &Farm, first: &str) -> Result<()> {
    let app = App::small(1)?;
    app.edit("bin/start_both", |text| text.replace("set -eu\n", &format!("set -eu\n{first}\n")))?;
    app.apply(farm, ONE)?;
    farm.farmctl(ONE, &["module", "start", "small1"]).map(drop)
}

/// In this order: each begins as the one before has ended.
const APPLICATIONS: &[Incident] = &[
    Incident {
        name: "it was applied, and nobody has started it",
        begin: |farm| App::small(1)?.apply(farm, ONE).map(drop),
        asked: TWO,
        colour: "red",
        code: "",
        resource: "small1",
        cause: "it was never started",
        why: "",
        next: "",
        end: End::Next,
    },
    Incident {
        name: "somebody took a check out",
        begin: |farm| farm.farmctl(ONE, &["checker", "off", "small1", "proc.httpd"]).map(drop),
        asked: ONE,
        colour: "yellow",
        code: "check_off",
        resource: "small1",
        cause: "is disabled on",
        why: "",
        next: "",
        end: End::Next,
    },
    Incident {
        name: "it runs on one server only",
        begin: |farm| {
            farm.farmctl(ONE, &["module", "stop", "small1", "--node", "node1", "--wait"])?;
            farm.farmctl(ONE, &["module", "stop", "small1", "--node", "node3", "--wait"]).map(drop)
        },
        asked: ONE,
        colour: "yellow",
        code: "not_redundant",
        resource: "small1",
        cause: "up on one node only",
        why: "",
        next: "",
        end: End::Next,
    },
    Incident {
        name: "somebody stopped it everywhere",
        begin: |farm| farm.farmctl(ONE, &["module", "stop", "small1", "--wait"]).map(drop),
        asked: THREE,
        colour: "red",
        code: "",
        resource: "small1",
        cause: "it is stopped",
        why: "",
        next: "",
        end: End::Next,
    },
    Incident {
        name: "it fails on every server",
        begin: |farm| {
            farm.farmctl(ONE, &["module", "stop", "small1", "--wait"])?;
            start_with(farm, "exit 3")
        },
        asked: TWO,
        colour: "red",
        code: "application_stopped",
        resource: "small1",
        cause: "start_both exited with 3",
        why: "start_both exited with 3",
        next: "farm: start_both exited with 3",
        end: End::Mend(|farm| start_with(farm, "")),
    },
    Incident {
        name: "its program is not installed on one server",
        begin: |farm| {
            farm.farmctl(ONE, &["module", "stop", "small1", "--wait"])?;
            start_with(farm, "[ \"$FARM_NODE\" != node2 ] || exec no-such-server")
        },
        asked: ONE,
        colour: "red",
        code: "application_stopped",
        resource: "small1",
        cause: "node2",
        why: "a program that it calls is missing",
        next: "no-such-server: not found",
        end: End::Mend(|farm| {
            // The other servers would keep the old script, with a restart pending.
            farm.farmctl(ONE, &["module", "stop", "small1", "--wait"])?;
            start_with(farm, "")
        }),
    },
];
