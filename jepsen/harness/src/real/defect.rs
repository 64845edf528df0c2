//! Defects that are planted in a real farm from outside, at least one for each judge. The judges are not told of them.

use std::fs;
use std::net::IpAddr;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use farm_chaos::invariant::{Property, Violation};
use farm_chaos::nemesis::{Fault, Target, Threads, Traffic};
use farm_core::time::Span;
use farm_lab::{Lab, Mode, Place, shell};

use super::clients::talker;
use super::layout::Layout;
use super::plan::Plan;
use super::stage::{Stage, machine};

/// The node that the fault hits, and one that stays healthy.
const VICTIM: Place = Place::Node(3);
const HEALTHY: Place = Place::Node(1);
const FAULT: Span = Span::seconds(4);
/// The defect appears this long after the fault has begun.
const DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// The filter and the guard vanish with a killed daemon.
    UnpinnedFilter,
    /// A node accepts every packet, as if its filter ignored the decision.
    IgnoredDecision,
    /// The farm forgets its latest change.
    LostChange,
    /// A healthy node resets its connections when another node fails.
    ResetConnections,
    /// A node never gets the log again after a fault.
    NeverRejoins,
    /// A node also answers the datagrams of other nodes.
    AnswersAllDatagrams,
    /// The application of the standby module also starts on servers that are not active.
    StandbyEverywhere,
}

impl Defect {
    pub const ALL: [Self; 7] = [
        Self::UnpinnedFilter,
        Self::IgnoredDecision,
        Self::LostChange,
        Self::ResetConnections,
        Self::NeverRejoins,
        Self::AnswersAllDatagrams,
        Self::StandbyEverywhere,
    ];

    /// The property that a judge must find violated.
    pub fn breaks(self) -> Property {
        match self {
            Self::UnpinnedFilter => Property::Closed,
            Self::IgnoredDecision | Self::AnswersAllDatagrams | Self::StandbyEverywhere => {
                Property::Exclusive
            }
            Self::LostChange => Property::Durable,
            Self::ResetConnections => Property::Undisturbed,
            Self::NeverRejoins => Property::Live,
        }
    }

    /// Whether `violation` comes from the judge that this defect tests. Three judges share one property.
    pub fn is_shown_by(self, violation: &Violation) -> bool {
        let subject = match self {
            Self::AnswersAllDatagrams => "datagram",
            Self::StandbyEverywhere => "standby",
            _ => "",
        };
        violation.property == self.breaks() && violation.fact.contains(subject)
    }

    /// One fault that a sound farm survives, with this defect.
    pub fn plan(self) -> Plan {
        let victim = Target::Machine(machine(VICTIM));
        let plan = match self {
            Self::IgnoredDecision | Self::AnswersAllDatagrams => {
                let layout =
                    Layout { has_udp: self == Self::AnswersAllDatagrams, ..Layout::plain(Mode::Flood) };
                Plan::quiet(layout).at(0, 0, Fault::Pause(victim, Threads::All, FAULT))
            }
            Self::StandbyEverywhere => Plan::quiet(Layout::plain(Mode::Directed)).at(0, 0, Fault::Touch),
            _ => Plan::quiet(Layout::plain(Mode::Directed)).at(0, 0, Fault::Restart(victim, FAULT)),
        };
        plan.with(self)
    }

    /// To be called when the fault of [`Defect::plan`] begins.
    pub fn plant(self, stage: &Stage) -> Result<()> {
        let lab = &stage.farm;
        sleep(DELAY);
        match self {
            Self::UnpinnedFilter => {
                fs::remove_dir_all(lab.spec().pin_dir(VICTIM))?;
                nft(lab, VICTIM, "flush ruleset")
            }
            Self::IgnoredDecision => accept_everything(lab),
            Self::AnswersAllDatagrams => answer_all_datagrams(stage),
            Self::StandbyEverywhere => {
                let standby = stage.standby.as_ref().context("the farm has no standby module")?;
                lab.servers().try_for_each(|node| standby.run_unsupervised(lab, node))
            }
            Self::LostChange => lose_change(lab),
            Self::ResetConnections => reset_connections(lab),
            Self::NeverRejoins => {
                lab.nodes()
                    .for_each(|from| stage.wire.network().cut(machine(from), machine(VICTIM), Traffic::Log));
                Ok(())
            }
        }
    }
}

fn accept_everything(lab: &Lab) -> Result<()> {
    super::faults::filter::detach_now(lab, VICTIM)?;
    nft(lab, VICTIM, "flush ruleset")?;
    // Without a filter, the kernel would ignore frames for the virtual MAC address.
    with_rule(lab, VICTIM, "netdev", "ingress device eth0", "meta pkttype set host")
}

/// Without Farm's rules, the answers would come from the node's own address.
fn answer_all_datagrams(stage: &Stage) -> Result<()> {
    let send_from = |source: IpAddr| {
        stage.farm.namespace(VICTIM).ip(&format!("route replace 10.77.0.0/24 dev eth0 src {source}\n"))
    };
    send_from(stage.layout.vip)?;
    accept_everything(&stage.farm)?;
    send_from(VICTIM.address().into())
}

fn lose_change(lab: &Lab) -> Result<()> {
    super::recovery::eventually(|| lab.farmctl(HEALTHY, &["module", "rollback", "list"])).map(drop)
}

fn reset_connections(lab: &Lab) -> Result<()> {
    let rule = format!("tcp dport {} reject with tcp reset", talker::PORT);
    lab.nodes()
        .filter(|node| *node != VICTIM)
        .try_for_each(|node| with_rule(lab, node, "inet", "input", &rule))
}

/// Applies an nftables rule for [`DELAY`].
fn with_rule(lab: &Lab, node: Place, family: &str, hook: &str, rule: &str) -> Result<()> {
    let chain = format!("chain defect {{ type filter hook {hook} priority 0; {rule}; }}");
    nft(lab, node, &format!("table {family} defect {{\n{chain}\n}}"))?;
    sleep(DELAY);
    nft(lab, node, &format!("delete table {family} defect"))
}

fn nft(lab: &Lab, node: Place, script: &str) -> Result<()> {
    shell::feed(lab.command(node, "nft")?.args(["-f", "-"]), &format!("{script}\n")).map(drop)
}
