//! Setup, fault injection and repair, for Farm and for keepalived.

use std::net::IpAddr;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result};
use nix::sys::signal::Signal;

use super::{await_answer, clients};
use crate::bench::journal;
use crate::lab::{Lab, Profile, Spec};
use crate::names::{LabName, Place};
use crate::process::Process;
use crate::record::Role;
use crate::{FIRST_VIP, Fault, Status, WEB_MODULE, shell};

/// One survives when one dies and one is frozen.
const NODES: u8 = 3;
/// VRRP elects a master within four advertisements; a farm must redistribute its buckets.
const LIMIT: Duration = Duration::from_secs(120);
/// The node that is active when all are well.
const FIRST: Place = Place::Node(1);
/// VRRP's priority of each node. A higher one takes over sooner. Two close backups would take over at the same time, and
/// clients could learn the address of the one that then yields.
const PRIORITIES: [u8; NODES as usize] = [250, 240, 100];
/// keepalived does not start while one of these names a process, even a killed one that has not been reaped.
const PID_FILES: [(&str, &str); 2] = [("--pid", "keepalived.pid"), ("--vrrp_pid", "vrrp.pid")];

/// The failover software under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::bench) enum Rival {
    /// VRRP version 3 with so much time between two adverts.
    Keepalived {
        /// That time.
        advert: Duration,
        /// In the figure.
        name: &'static str,
    },
    /// The victim is a follower.
    Farm(Profile),
    /// The victim is the leader.
    FarmLeader(Profile),
}

const fn keepalived(ms: u64, name: &'static str) -> Rival {
    Rival::Keepalived { advert: Duration::from_millis(ms), name }
}

impl Rival {
    /// The quickest come first, so that they are measured at the same time.
    pub(in crate::bench) const ALL: [Self; 6] = [
        Self::QUICKEST_VRRP,
        Self::Farm(Profile::Instant),
        Self::FarmLeader(Profile::Instant),
        keepalived(1_000, "vrrp-1s"),
        Self::Farm(Profile::Fast),
        Self::FarmLeader(Profile::Fast),
    ];
    pub(in crate::bench) const QUICKEST_VRRP: Self = keepalived(10, "vrrp-10ms");

    pub(in crate::bench) fn name(self) -> &'static str {
        match self {
            Self::Keepalived { name, .. } => name,
            Self::Farm(Profile::Instant) => "instant-follower",
            Self::FarmLeader(Profile::Instant) => "instant-leader",
            Self::Farm(_) => "farm-follower",
            Self::FarmLeader(_) => "farm-leader",
        }
    }

    pub(super) fn is_farm(self) -> bool {
        match self {
            Self::Farm(_) | Self::FarmLeader(_) => true,
            Self::Keepalived { .. } => false,
        }
    }

    /// The leader's death is one case; its other faults would say nothing new.
    pub(super) fn suffers(self, fault: Fault) -> bool {
        match self {
            Self::Keepalived { .. } | Self::Farm(_) => true,
            Self::FarmLeader(_) => fault == Fault::Cut,
        }
    }

    /// Three nodes with web servers whose address is served.
    pub(in crate::bench) fn up(self, name: &LabName) -> Result<Lab> {
        let spec = Spec::new(name.clone(), NODES);
        let lab = Lab::build(match self {
            Self::Keepalived { .. } => spec,
            Self::Farm(profile) | Self::FarmLeader(profile) => spec.profile(profile),
        })?;
        lab.nodes().try_for_each(|node| lab.start_nginx(node).map(drop))?;
        match self {
            Self::Keepalived { advert, .. } => {
                lab.nodes().try_for_each(|node| start_keepalived(&lab, node, advert))?;
                let client = clients().next().context("a crowd")?;
                await_answer(&lab, client, LIMIT, |by| by == FIRST)?;
            }
            Self::Farm(_) | Self::FarmLeader(_) => {
                lab.run_cluster()?;
                lab.add_web_service_by("source-address")?;
            }
        }
        Ok(lab)
    }

    /// A client, and who answers it.
    pub(super) fn client_and_victim(self, lab: &Lab) -> Result<(IpAddr, Place)> {
        let leader = match self {
            Self::Keepalived { .. } => None,
            Self::Farm(_) | Self::FarmLeader(_) => Some(leader_of_all(lab)?),
        };
        for client in clients() {
            let by = await_answer(lab, client, LIMIT, |_| true)?;
            let suits = match self {
                // On a busy machine another one may have been active for a moment.
                Self::Keepalived { .. } => by == FIRST,
                Self::Farm(_) => Some(by) != leader,
                Self::FarmLeader(_) => Some(by) == leader,
            };
            if suits {
                return Ok((client, by));
            }
        }
        anyhow::bail!("the node that is to be struck answers nobody")
    }

    /// [`Fault::Terminate`] stands for a planned move: keepalived is stopped, and a server of the farm gets the weight 0.
    pub(super) fn strike(self, lab: &Lab, fault: Fault, victim: Place) -> Result<()> {
        match (fault, self) {
            (Fault::Freeze, Self::Keepalived { .. }) => signal_keepalived(lab, victim, Signal::SIGSTOP),
            (Fault::Terminate, Self::Keepalived { .. }) => signal_keepalived(lab, victim, Signal::SIGTERM),
            (Fault::Terminate, _) => set_weight(lab, victim, "0"),
            _ => fault.inject(lab, victim),
        }
    }

    /// A time well after all nodes have detected the change.
    pub(super) fn settles_within(self) -> Duration {
        const NOTICED: Duration = Duration::from_millis(800);
        match self {
            Self::Keepalived { advert, .. } => NOTICED + 4 * advert,
            Self::Farm(_) | Self::FarmLeader(_) => NOTICED,
        }
    }

    pub(super) fn thaw(self, lab: &Lab, victim: Place) -> Result<()> {
        match self {
            Self::Keepalived { .. } => signal_keepalived(lab, victim, Signal::SIGCONT),
            Self::Farm(_) | Self::FarmLeader(_) => lab.thaw(victim),
        }
    }

    /// How often a server has been declared failed since the lab came up.
    pub(in crate::bench) fn failovers(self, lab: &Lab) -> Result<usize> {
        let of = |node: Place| -> Result<usize> {
            if self.is_farm() {
                let events = journal::events(lab, node, UNIX_EPOCH)?;
                return Ok(events
                    .iter()
                    .filter(|e| e.kind == "node_silent" || e.kind == "node_idle")
                    .count());
            }
            let log = std::fs::read_to_string(lab.directory(node)?.join("keepalived.log"))?;
            Ok(if node == FIRST { 0 } else { log.matches("Entering MASTER STATE").count() })
        };
        lab.nodes().map(of).sum()
    }

    /// All is as before the fault.
    pub(super) fn mend(self, lab: &Lab, fault: Fault, victim: Place) -> Result<()> {
        match (self, fault) {
            (_, Fault::Freeze) => {}
            (Self::Keepalived { advert, .. }, Fault::PowerOff) => {
                // A real reboot removes the address and the pid files.
                for (_, file) in PID_FILES {
                    std::fs::remove_file(lab.directory(victim)?.join(file))?;
                }
                lab.namespace(victim).ip(&format!("addr flush to {FIRST_VIP}/32 dev eth0\n"))?;
                lab.heal(victim)?;
                lab.start_nginx(victim)?;
                start_keepalived(lab, victim, advert)?;
            }
            (Self::Keepalived { advert, .. }, Fault::Terminate) => start_keepalived(lab, victim, advert)?,
            (_, Fault::Terminate) => set_weight(lab, victim, "100")?,
            _ => fault.repair(lab, victim)?,
        }
        let nodes: Vec<Place> = lab.nodes().collect();
        match self {
            Self::Keepalived { .. } => {
                let client = clients().next().context("a crowd")?;
                await_answer(lab, client, LIMIT, |by| by == FIRST).map(drop)
            }
            Self::Farm(_) | Self::FarmLeader(_) => {
                let back =
                    |s: &Status| s.settled(WEB_MODULE, &nodes) && s.nodes.iter().all(|node| node.heard);
                lab.await_status(Place::Node(1), "every node serves its share", LIMIT, back).map(drop)
            }
        }
    }
}

fn set_weight(lab: &Lab, node: Place, weight: &str) -> Result<()> {
    lab.farmctl(FIRST, &["module", "weight", WEB_MODULE, &node.to_string(), weight]).map(drop)
}

/// Real-time priority and locked memory, as farmd has.
fn configuration(node: u8, advert: Duration) -> String {
    let (priority, seconds) = (PRIORITIES[usize::from(node) - 1], advert.as_secs_f64());
    format!(
        "global_defs {{\n router_id node{node}\n vrrp_version 3\n vrrp_rt_priority 10\n vrrp_no_swap\n}}\n\
         vrrp_instance farm {{\n state BACKUP\n interface eth0\n virtual_router_id 77\n priority {priority}\n \
         advert_int {seconds}\n virtual_ipaddress {{\n  {FIRST_VIP}/32 dev eth0\n }}\n}}\n"
    )
}

fn start_keepalived(lab: &Lab, node: Place, advert: Duration) -> Result<()> {
    let Place::Node(number) = node else { anyhow::bail!("{node} is no node") };
    let home = lab.directory(node)?;
    let config = home.join("keepalived.conf");
    std::fs::write(&config, configuration(number, advert))?;
    let mut command = lab.namespace(node).command("keepalived")?;
    command.args(["--dont-fork", "--log-console", "--vrrp", "--use-file"]).arg(&config);
    for (option, file) in PID_FILES {
        command.arg(option).arg(home.join(file));
    }
    lab.spawn(node, Role::Keepalived, &mut command, &home.join("keepalived.log")).map(drop)
}

/// The daemon and the process that speaks VRRP.
fn signal_keepalived(lab: &Lab, node: Place, signal: Signal) -> Result<()> {
    let name = |pid: &i32| std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    let ours = lab.namespace(node).processes()?.into_iter().filter(|pid| name(pid).trim() == "keepalived");
    let ours: Vec<Process> = ours.filter_map(|pid| Process::of(pid).ok()).collect();
    anyhow::ensure!(!ours.is_empty(), "keepalived does not run on {node}");
    ours.into_iter().try_for_each(|process| process.signal(signal).map(drop))
}

/// The leader, when all nodes name the same one and share the service: a node that was cut off may know a former one.
fn leader_of_all(lab: &Lab) -> Result<Place> {
    let nodes: Vec<Place> = lab.nodes().collect();
    shell::await_value("all nodes name one leader", LIMIT, || {
        let all: Vec<Status> = nodes.iter().map(|node| lab.status(*node)).collect::<Result<_>>()?;
        let leader = all.first().and_then(Status::leader);
        let agreed = |status: &Status| status.leader() == leader && status.settled(WEB_MODULE, &nodes);
        Ok(leader.filter(|_| all.iter().all(agreed)))
    })
}
