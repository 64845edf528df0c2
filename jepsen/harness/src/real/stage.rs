//! A real farm that is ready for faults.

use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context, Result};
use farm_lab::app::App;
use farm_lab::topology::mac_text;
use farm_lab::witness::BootTime;
use farm_lab::{FIRST_VIP, Mode, Network, Place, Spec, WEB_MODULE, WEB_PORT, binaries};
use farm_tests::farm::{Farm, Service};
use farm_tests::talk::Servers;

use super::clients::{datagrams, talker};
use super::faults::clock;
use super::history::Period;
use super::layout::{Layout, Members};
use super::plan::Plan;
use super::standby::Standby;
use super::wire::Wire;

/// The name and the password of the user who browses the console.
pub const USER: (&str, &str) = ("chaos", "a password for a farm in a lab");

/// Longer than any client's connection. A server keeps the socket of a connection whose end it has missed in a fault,
/// and that socket delays a drain until this timeout.
const DRAIN: &str = "10s";

/// The farm, its network and its applications. The fields are dropped in this order.
pub struct Stage {
    _echoes: [Servers; 2],
    pub wire: Wire,
    /// A module whose application Farm supervises.
    pub app: App,
    /// `None` in a farm of two versions, which cannot have one.
    pub standby: Option<Standby>,
    pub layout: Layout,
    machines: Vec<Mutex<()>>,
    pauses: Mutex<Vec<(Place, Period)>>,
    pub farm: Farm,
}

impl Stage {
    /// Builds the machines of `plan`. No daemon runs yet.
    pub fn build(plan: &Plan) -> Result<Self> {
        let nodes = u8::try_from(plan.schedule.nodes)?;
        let (layout, witness) = (plan.layout.clone(), plan.layout.members == Members::TwoAndWitness);
        let farm =
            Farm::unborn_of("chaos", |spec| Spec { nodes, witness, ..spec.mode(layout.mode) })?.quiet();
        farm.nodes().try_for_each(|node| farm.mount_disk(node))?;
        farm.servers().try_for_each(|node| clock::prepare(&farm, node, plan))?;
        if let Some(released) = &layout.released {
            // Every other node, including the founder: a cluster keeps the feature level with which it was founded.
            farm.nodes().step_by(2).try_for_each(|node| farm.install_farmd(node, released))?;
            let present = binaries::find("farmd")?;
            farm.nodes().skip(1).step_by(2).try_for_each(|node| farm.install_farmd(node, &present))?;
        }
        Ok(Self {
            _echoes: [
                Servers::echo_tcp(&farm, SocketAddr::new(layout.vip, talker::PORT))?,
                Servers::echo_udp_on_all(&farm, datagrams::PORT)?,
            ],
            wire: Wire::start(&farm, plan.schedule.seed)?,
            app: application()?,
            standby: layout.released.is_none().then(Standby::write).transpose()?,
            layout,
            machines: farm.nodes().map(|_| Mutex::default()).collect(),
            pauses: Mutex::default(),
            farm,
        })
    }

    /// Founds the cluster and starts its services.
    pub fn start(&self) -> Result<()> {
        self.farm.run_farm()?;
        let Layout { members, vip, has_udp, .. } = self.layout;
        if members == Members::TwoAndRouter {
            self.farm.set_tie_break()?;
        }
        let web = (vip != FIRST_VIP).then(|| Service::tcp(vip, WEB_PORT));
        let udp = has_udp.then(|| Service::udp(vip, datagrams::PORT));
        for service in [Service::tcp(vip, talker::PORT)].into_iter().chain(web).chain(udp) {
            self.farm.add_service(service, "source-port")?;
        }
        self.farm.farmctl(Place::Node(1), &["module", "set", WEB_MODULE, "--drain", DRAIN])?;
        self.farm.add_user(Place::Node(1), USER.0, "monitor", USER.1)?;
        self.standby.iter().try_for_each(|standby| standby.start(&self.farm))?;
        self.app.run(&self.farm)
    }

    /// The modules whose applications Farm supervises.
    pub fn supervised(&self) -> impl Iterator<Item = &str> {
        self.standby.iter().map(|standby| &standby.app).chain([&self.app]).map(|app| app.name.as_str())
    }

    /// Waits until no other fault works on the machine of `node`, because a daemon cannot be both dead and paused.
    pub fn claim(&self, node: Place) -> MutexGuard<'_, ()> {
        self.machines[machine(node)].lock().expect("no thread panics with the lock")
    }

    /// Records that the daemon of `node` has been paused from `from` until now.
    pub fn record_pause(&self, node: Place, from: BootTime) {
        self.pauses.lock().expect("no thread panics with the lock").push((node, Period::since(from)));
    }

    /// The time after `from` in which the daemon of `node` was paused.
    pub fn paused_since(&self, node: Place, from: BootTime) -> Duration {
        let pauses = self.pauses.lock().expect("no thread panics with the lock");
        let later = pauses.iter().filter(|(paused, period)| *paused == node && period.until > from);
        later.map(|(_, period)| period.until.since(period.from.max(from))).sum()
    }

    /// Makes the router send to `node` whatever the farm announces, so that a node without a lease still gets packets.
    /// In flood mode it gets them anyway.
    pub fn aim_at(&self, node: Place) -> Result<()> {
        if self.farm.spec().mode == Mode::Flood || self.farm.spec().is_witness(node) {
            return Ok(());
        }
        self.pin(Place::Router, node.mac(Network::Lan).context("nodes are on the link")?)
    }

    /// Makes `sender` use `mac` for the virtual IP from now on.
    pub fn pin(&self, sender: Place, mac: [u8; 6]) -> Result<()> {
        let (vip, mac) = (self.layout.vip, mac_text(mac));
        self.farm.namespace(sender).ip(&format!("neigh replace {vip} dev eth0 lladdr {mac} nud permanent\n"))
    }
}

/// An application without a restart limit. All nodes share the kernel's boot id, so the daemon counts each reboot of a lab
/// as a failure of the application.
fn application() -> Result<App> {
    let app = App::small(1)?;
    app.edit("module.toml", |text| format!("loop_interval = \"0s\"\n{text}"))?;
    Ok(app)
}

/// The node of a machine of a schedule. Machines count from 0, nodes from 1.
pub fn node(machine: usize) -> Place {
    Place::Node(machine as u8 + 1)
}

/// The inverse of [`node`].
pub fn machine(node: Place) -> usize {
    let Place::Node(number) = node else { unreachable!("faults are for nodes, not for {node}") };
    usize::from(number) - 1
}
