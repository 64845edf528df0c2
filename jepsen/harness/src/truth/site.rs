//! The farm of one episode, with one supervised application, and the ways in which troubles begin and end there.
//!
//! It lacks the relay and the extra modules of a [`Stage`](crate::real::stage::Stage), because several farms share the
//! processors, and because every condition must be about the module that the clients call.

use std::cell::RefCell;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use farm_core::time::Span;
use farm_lab::app::App;
use farm_lab::shell::{self, LIMIT};
use farm_lab::topology::mac_text;
use farm_lab::witness::{RunningSyns, SynStream};
use farm_lab::{Fault, Network, Place, Spec, Status};
use farm_tests::farm::Farm;

use super::episode::{Episode, NODES};
use crate::real::faults::{daemon, disk, filter, network};
use crate::real::recovery::eventually;

/// How long a daemon is starved, or a carrier flaps.
const A_WHILE: Span = Span::seconds(4);
/// SYNs per second of a flood: eight times the attempts of all clients.
const FLOOD_RATE: u32 = 200;
/// SYNs per second of one broken client, and of a scan for each port.
const CLIENT_RATE: u32 = 10;
/// Addresses behind the router that no machine of the lab has.
const ABSENT_HOSTS: std::ops::Range<u8> = 60..120;
/// Longer than any connection of a client, so that a server which has missed its end does not delay a stop.
const DRAIN: &str = "drain = \"3s\"\n";
const CHECK: &str = r#"
[[check]]
name = "page"
http = "http://127.0.0.1:@PORT@/"
status = "200-299"
timeout = "2s"
start_within = "5s"
"#;

/// Begins or ends a trouble on one node.
type Action = fn(&Site, Place) -> Result<()>;

/// How a trouble begins and ends. Scripts have the variables of [`Site::script`]. An end may be repeated.
#[derive(Clone, Copy)]
pub enum Act {
    /// Two scripts, on the server at which the operator works.
    Desk(&'static str, &'static str),
    /// Two scripts, on the server that is struck.
    Server(&'static str, &'static str),
    /// Two scripts, on another machine.
    At(Place, &'static str, &'static str),
    /// A hook and a rule of nftables.
    Firewall(&'static str, &'static str),
    /// The application crashes, and its start script runs this line from then on.
    Start(&'static str),
    /// A fault of the lab.
    Lab(Fault),
    /// Two functions.
    Call(Action, Action),
}

/// A farm and its application. The fields are dropped in this order.
pub struct Site {
    syns: RefCell<Vec<RunningSyns>>,
    listeners: RefCell<Vec<TcpListener>>,
    /// See [`Episode::desk`].
    pub desk: Place,
    pub farm: Farm,
    pub app: App,
}

impl Site {
    /// Builds the machines of `episode`. No daemon runs yet.
    pub fn build(episode: &Episode) -> Result<Self> {
        // The name of a lab is short.
        let name = format!("truth-{}", episode.seed % 1_000_000);
        let farm = Farm::unborn_of(&name, |spec| Spec { nodes: NODES, ..spec.mode(episode.mode) })?.quiet();
        farm.nodes().try_for_each(|node| farm.mount_disk(node))?;
        let app = application(episode)?;
        Ok(Self { syns: RefCell::default(), listeners: RefCell::default(), desk: episode.desk, farm, app })
    }

    /// Founds the cluster, and waits until all servers share the module.
    pub fn start(&self) -> Result<()> {
        self.farm.run_cluster()?;
        self.app.apply(&self.farm, self.desk)?;
        self.farm.farmctl(self.desk, &["module", "start", &self.app.name, "--wait"])?;
        let all: Vec<Place> = self.farm.nodes().collect();
        let ready = |s: &Status| s.settled(&self.app.name, &all) && s.at_rest() && s.colour == "green";
        self.farm.await_status(self.desk, "all servers share the module", LIMIT, ready).map(drop)
    }

    pub fn begin(&self, act: Act, node: Place) -> Result<()> {
        match act {
            Act::Desk(script, _) => self.run(self.desk, script, node),
            Act::Server(script, _) => self.run(node, script, node),
            Act::At(place, script, _) => self.run(place, script, node),
            Act::Firewall(hook, rule) => {
                let chain = format!("add chain inet host shut {{ type filter hook {hook} priority 0; }}");
                let rules = format!("add table inet host; {chain}; add rule inet host shut {rule}");
                self.run(node, &format!("nft \"{rules}\""), node)
            }
            Act::Start(line) => self.restart_with(node, line),
            Act::Lab(fault) if fault.disconnects() || self.has_daemon(node)? => {
                fault.inject(&self.farm, node)
            }
            Act::Lab(_) => Ok(()),
            Act::Call(begin, _) => begin(self, node),
        }
    }

    /// Leaves ended daemons to [`Site::start_daemons`], because the other trouble may still prevent their start.
    pub fn end(&self, act: Act, node: Place) -> Result<()> {
        match act {
            Act::Desk(_, script) => self.run(self.desk, script, node),
            Act::Server(_, script) => self.run(node, script, node),
            Act::At(place, _, script) => self.run(place, script, node),
            Act::Firewall(..) => self.run(node, "nft 'add table inet host; delete table inet host'", node),
            Act::Start(_) => self.forget_override(node).and_then(|()| self.crash(node)),
            Act::Lab(fault) if fault.disconnects() => self.farm.heal(node),
            Act::Lab(Fault::Freeze) if self.has_daemon(node)? => self.farm.thaw(node),
            Act::Lab(_) => Ok(()),
            Act::Call(_, end) => end(self, node),
        }
    }

    /// Starts every daemon that does not run, also if one of them fails.
    pub fn start_daemons(&self) -> Result<()> {
        let start =
            |node| if self.has_daemon(node)? { Ok(()) } else { self.farm.start_farmd(node).map(drop) };
        let results: Vec<Result<()>> = self.farm.nodes().map(start).collect();
        results.into_iter().collect()
    }

    /// A shell on `place` with the names and addresses of `node` and of the module. It ends after `seconds`.
    pub fn script(&self, place: Place, script: &str, node: Place, seconds: u64) -> Result<Command> {
        let others: Vec<String> = self.farm.others(node).iter().map(Place::to_string).collect();
        let mut command = self.farm.command(place, "timeout")?;
        command.arg(seconds.to_string()).args(["sh", "-ec", script]).env("APP", self.app.directory());
        command.current_dir(self.farm.directory(place)?).envs([
            ("NODE", node.to_string()),
            ("OTHERS", others.join(" ")),
            ("ADDRESS", node.address().to_string()),
            ("MAC", mac_text(node.mac(Network::Lan).context("nodes are on the link")?)),
            ("ROUTER", Place::Router.address().to_string()),
            ("MODULE", self.app.name.clone()),
            ("VIP", self.app.at.ip().to_string()),
            ("PORT", self.app.at.port().to_string()),
        ]);
        Ok(command)
    }

    fn run(&self, place: Place, script: &str, node: Place) -> Result<()> {
        shell::run(&mut self.script(place, script, node, LIMIT.as_secs())?).map(drop)
    }

    fn has_daemon(&self, node: Place) -> Result<bool> {
        Ok(self.farm.farmd(node)?.is_some())
    }

    fn has_application(&self, node: Place) -> bool {
        self.app.group(&self.farm, node).is_ok_and(|group| group.is_populated().unwrap_or(false))
    }

    fn override_file(&self, node: Place) -> Result<PathBuf> {
        Ok(overrides(&self.app)?.join(node.to_string()))
    }

    pub fn restart_with(&self, node: Place, line: &str) -> Result<()> {
        fs::write(self.override_file(node)?, line)?;
        self.crash(node)
    }

    pub fn forget_override(&self, node: Place) -> Result<()> {
        let file = self.override_file(node)?;
        if file.exists() {
            fs::remove_file(file)?;
        }
        Ok(())
    }

    /// Sends SYNs to a port of the virtual IP, from addresses behind the router that never answer.
    fn send_syns(&self, hosts: usize, port: u16, rate: u32) -> Result<()> {
        let [a, b, c, _] = Place::Remote.address().octets();
        let of_port = |port: u16| {
            ABSENT_HOSTS.take(hosts).map(move |host| SocketAddr::from((Ipv4Addr::new(a, b, c, host), port)))
        };
        let sources = (61_000..61_100).flat_map(of_port).collect();
        let service = SocketAddr::new(self.app.at.ip(), port);
        let stream = SynStream { from: Place::Remote, sources, service, rate }.start(&self.farm)?;
        self.syns.borrow_mut().push(stream);
        Ok(())
    }
}

/// The actions of the table. Those on a process do nothing if the other trouble has ended that process.
impl Site {
    pub fn nothing(&self, _: Place) -> Result<()> {
        Ok(())
    }

    pub fn crash(&self, node: Place) -> Result<()> {
        eventually(|| if self.has_application(node) { self.app.die(&self.farm, node) } else { Ok(()) })
    }

    pub fn hang(&self, node: Place) -> Result<()> {
        // The process of a request may end before it gets the signal.
        eventually(|| if self.has_application(node) { self.app.hang(&self.farm, node) } else { Ok(()) })
    }

    pub fn delete_scripts(&self, node: Place) -> Result<()> {
        self.run(node, "rm -r data/modules/$MODULE/revision-*", node)?;
        self.crash(node)
    }

    pub fn take_port(&self, node: Place) -> Result<()> {
        self.restart_with(node, "while [ -e $OVERRIDE ]; do sleep 1; done")?;
        let at = SocketAddr::from((Ipv4Addr::UNSPECIFIED, self.app.at.port()));
        let listener = eventually(|| self.farm.namespace(node).run(|| Ok(TcpListener::bind(at)?)))?;
        self.listeners.borrow_mut().push(listener);
        self.forget_override(node)
    }

    pub fn release_ports(&self, _: Place) -> Result<()> {
        self.listeners.borrow_mut().clear();
        Ok(())
    }

    pub fn detach_filter(&self, node: Place) -> Result<()> {
        filter::detach_now(&self.farm, node)
    }

    pub fn starve(&self, node: Place) -> Result<()> {
        if self.has_daemon(node)? { daemon::starve(&self.farm, node, A_WHILE).map(drop) } else { Ok(()) }
    }

    pub fn flap(&self, node: Place) -> Result<()> {
        network::flap(&self.farm, node, A_WHILE).map(drop)
    }

    pub fn fill_disk(&self, node: Place) -> Result<()> {
        disk::fill_up(&self.farm, node)
    }

    pub fn free_disk(&self, node: Place) -> Result<()> {
        disk::free(&self.farm, node)
    }

    pub fn flood(&self, _: Place) -> Result<()> {
        self.send_syns(ABSENT_HOSTS.len(), self.app.at.port(), FLOOD_RATE)
    }

    pub fn stammer(&self, _: Place) -> Result<()> {
        self.send_syns(1, self.app.at.port(), CLIENT_RATE)
    }

    pub fn scan(&self, _: Place) -> Result<()> {
        let ports = [21, 22, 23, 25, 80, 443, 3306, 8080, self.app.at.port()];
        ports.into_iter().try_for_each(|port| self.send_syns(1, port, CLIENT_RATE))
    }

    pub fn stop_syns(&self, _: Place) -> Result<()> {
        let results: Vec<Result<()>> =
            self.syns.take().into_iter().map(|syns| syns.stop().map(drop)).collect();
        results.into_iter().collect()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        // Streams are left only if the episode has failed, and that error is reported.
        let _ = self.stop_syns(self.desk);
    }
}

/// A web server with a health check, whose start script runs the node's file in [`overrides`].
fn application(episode: &Episode) -> Result<App> {
    let app = App::small(1)?;
    let check = CHECK.replace("@PORT@", &app.at.port().to_string());
    app.edit("module.toml", |text| {
        let text = text.replace("directed", episode.mode.name()).replace("source-port", episode.criterion);
        format!("{DRAIN}{text}{check}")
    })?;
    let serve = format!(
        "LISTEN=$PORT\nOVERRIDE={}/$FARM_NODE\neval \"$(cat $OVERRIDE 2>/dev/null)\"\nexec busybox httpd -p $LISTEN",
        overrides(&app)?.display()
    );
    app.edit("bin/start_both", |text| text.replace("exec busybox httpd -p $PORT", &serve))?;
    Ok(app)
}

fn overrides(app: &App) -> Result<PathBuf> {
    app.beside("overrides")
}
