//! The measured failovers: their names, victims and budgets.

use super::figure::Budget;
use crate::Fault;
use crate::names::Place;

/// A fault of a follower, or of the Raft leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) fault: Fault,
}

impl Case {
    const FOLLOWER_CUT: Self = Self { name: "follower-cut", fault: Fault::Cut };
    /// The only case whose victim is the leader.
    pub(super) const LEADER_CUT: Self = Self { name: "leader-cut", fault: Fault::Cut };
    const APPLICATION_KILLED: Self = Self { name: "application-killed", fault: Fault::KillApplication };

    pub(super) const ALL: [Self; 6] = [
        Self::FOLLOWER_CUT,
        Self::LEADER_CUT,
        Self { name: "daemon-frozen", fault: Fault::Freeze },
        Self { name: "daemon-killed", fault: Fault::Kill },
        Self { name: "graceful-leave", fault: Fault::Terminate },
        Self::APPLICATION_KILLED,
    ];

    /// Those that take a whole server away.
    pub(super) const CUTS: [Self; 2] = [Self::FOLLOWER_CUT, Self::LEADER_CUT];

    /// For the buckets of the victim.
    pub(super) fn budget(self) -> Option<Budget> {
        match self {
            Self::FOLLOWER_CUT => Some(Budget::mean_p99(150.0, 200.0)),
            Self::LEADER_CUT => Some(Budget::mean_p99(300.0, 400.0)),
            Self::APPLICATION_KILLED => Some(Budget::p99(50.0)),
            _ => None,
        }
    }

    /// Followers take turns by pairs of runs, because the entry node alternates within each pair.
    pub(super) fn victim(self, nodes: &[Place], leader: Place, run: usize) -> Place {
        let followers = nodes.iter().copied().filter(|node| *node != leader);
        followers.cycle().nth(run / 2).filter(|_| self != Self::LEADER_CUT).unwrap_or(leader)
    }
}
