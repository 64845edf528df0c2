//! The groups of figures: what is measured together, by one command.

use std::fmt;

use super::case::Case;
use super::cluster::Cluster;
use super::{flips, flows, frames, http, idle, resets, routed, scale, steady, verdict, vrrp};
use crate::lab::Mode;

/// Figures that are measured together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Group {
    /// What a fault does to the clients.
    Failover(Cluster, Mode, Case),
    /// From the commit of an epoch to the filters.
    CommitToFlip,
    /// What a daemon costs at rest.
    Idle,
    /// Nanoseconds per verdict.
    Verdict,
    /// Frames per second of a core, against others.
    LiveFrames,
    /// What grows with the cluster.
    Scale,
    /// Failover against keepalived.
    Vrrp(vrrp::Rival),
    /// False failovers and lease margins, against keepalived.
    Steady,
    /// The lists of open connections, and the reset of their clients.
    Resets,
    /// Requests to one web server, by several ways.
    Http,
    /// Long-lived connections through changes.
    Flows,
    /// A routed address in three subnets, against plain ECMP.
    Routed,
}

impl Group {
    /// All of them in the order of a run: those that share the machine first, those that strain it last.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let modes = [Mode::Directed, Mode::Flood].into_iter();
        let of = |cluster, mode, cases: &[Case]| -> Vec<Self> {
            cases.iter().map(|case| Self::Failover(cluster, mode, *case)).collect()
        };
        let failovers = modes.flat_map(move |mode| of(Cluster::Three, mode, &Case::ALL));
        let pairs = Cluster::PAIRS.into_iter().flat_map(move |pair| of(pair, Mode::Directed, &Case::CUTS));
        let alone = [Self::CommitToFlip, Self::Idle, Self::Verdict, Self::LiveFrames, Self::Scale];
        let rivals = vrrp::Rival::ALL.map(Self::Vrrp);
        let straining = [Self::Http, Self::Flows, Self::Routed, Self::Resets, Self::Steady];
        rivals.into_iter().chain(failovers).chain(pairs).chain(alone).chain(straining)
    }

    /// Whether it mostly waits for timers, so that other such groups can run beside it.
    pub(super) fn shares_machine(self) -> bool {
        matches!(self, Self::Failover(..) | Self::Vrrp(_))
    }

    /// The mode of the lab. What does not depend on the mode is measured in the default one.
    pub(super) fn mode(self) -> Mode {
        match self {
            Self::Failover(_, mode, _) => mode,
            Self::Routed => Mode::Routed,
            Self::CommitToFlip
            | Self::Idle
            | Self::Verdict
            | Self::LiveFrames
            | Self::Scale
            | Self::Vrrp(_)
            | Self::Steady
            | Self::Resets
            | Self::Http
            | Self::Flows => Mode::Directed,
        }
    }

    /// The command that measures it.
    pub(super) fn command(self) -> String {
        format!("farm-lab bench --only {self}")
    }

    /// Does `only` ask for it: a part of its name, or one of its figures?
    pub(super) fn is_meant_by(self, only: &str) -> bool {
        let name = self.to_string();
        name.contains(only) || only.strip_prefix(&name).is_some_and(|rest| rest.starts_with('/'))
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failover(cluster, mode, case) => {
                write!(f, "failover/{}/{}", cluster.name().unwrap_or(mode.name()), case.name)
            }
            Self::CommitToFlip => f.write_str(flips::NAME),
            Self::Idle => f.write_str(idle::NAME),
            Self::Verdict => f.write_str(verdict::NAME),
            Self::LiveFrames => f.write_str(frames::NAME),
            Self::Scale => f.write_str(scale::NAME),
            Self::Vrrp(rival) => write!(f, "{}/{}", vrrp::NAME, rival.name()),
            Self::Steady => f.write_str(steady::NAME),
            Self::Resets => f.write_str(resets::NAME),
            Self::Http => f.write_str(http::NAME),
            Self::Flows => f.write_str(flows::NAME),
            Self::Routed => f.write_str(routed::NAME),
        }
    }
}

/// The command of every group, as its figures name it.
#[must_use]
pub fn commands() -> Vec<String> {
    Group::all().map(Group::command).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meant_by(only: &str) -> Vec<Group> {
        Group::all().filter(|group| group.is_meant_by(only)).collect()
    }

    #[test]
    fn the_name_of_a_group_means_only_itself() {
        for group in Group::all() {
            assert_eq!(meant_by(&group.to_string()), [group]);
            assert_eq!(meant_by(&format!("{group}/client/gap")), [group]);
        }
    }

    #[test]
    fn a_part_of_a_name_means_all_that_have_it() {
        assert_eq!(meant_by("leader").len(), 4 + Cluster::PAIRS.len());
        assert_eq!(meant_by("flood").len(), Case::ALL.len());
        assert_eq!(meant_by("nonsense"), []);
    }
}
