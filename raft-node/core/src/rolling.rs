//! Rolling restarts: the application of a module is drained and restarted on one server after the other.
//!
//! The log holds whose turn it is. That server restarts its own application and reports the result, so the restart depends neither on
//! the client nor on the node that was asked.

use crate::apply::unknown_module;
use crate::command::{Body, Command};
use crate::id::NodeId;
use crate::model::{Module, ModuleName, Readiness};
use crate::state::ClusterState;
use crate::{Fact, Problem, fact};

/// How far one server is.
///
/// ```text
///  Waiting ──▶ Restarting ──▶ Done ◀── it has recovered
///     │          │    └─────▶ Failed ──┘
///     └──────────┴──▶ Skipped ◀─┘ it was stopped
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Turn {
    /// It has not been restarted.
    Waiting,
    /// It drains, restarts, or waits for its checks.
    Restarting,
    /// It is up again.
    Done,
    /// It did not respond, or did not run the application.
    Skipped,
    /// It did not come up.
    Failed,
}

impl Turn {
    /// Whether `next` may follow. Waiting again stops the rolling restart, and Restarting again follows a restart of the daemon.
    #[must_use]
    pub const fn leads_to(self, next: Self) -> bool {
        match self {
            Self::Waiting => matches!(next, Self::Waiting | Self::Restarting | Self::Skipped),
            Self::Restarting => true,
            Self::Failed => matches!(next, Self::Done | Self::Skipped),
            Self::Done | Self::Skipped => false,
        }
    }
}

/// The latest rolling restart of a module.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RollingRestart {
    /// The index of the entry that began it.
    pub id: u64,
    /// In the order of their restarts. By name, because a server that rejoins gets a new id.
    pub servers: Vec<(String, Turn)>,
    /// The newest revision when a server failed; 0 if none has.
    pub revision: u64,
    /// The earlier revision that the servers ran before; 0 if there is none.
    pub previous: u64,
    /// Why it stopped early; empty if it has not.
    pub cause: Fact,
}

impl RollingRestart {
    /// The server whose turn it is; `None` once the rolling restart has ended.
    #[must_use]
    pub fn current(&self) -> Option<(&str, Turn)> {
        self.first(|turn| self.cause.is_empty() && matches!(turn, Turn::Waiting | Turn::Restarting))
    }

    /// The server that did not come up, until it recovers.
    #[must_use]
    pub fn failed(&self) -> Option<&str> {
        self.first(|turn| turn == Turn::Failed).map(|(server, _)| server)
    }

    /// The server about which the next entry is expected.
    #[must_use]
    pub fn awaited(&self) -> Option<(&str, Turn)> {
        self.current().or_else(|| self.first(|turn| turn == Turn::Failed))
    }

    fn first(&self, is: impl Fn(Turn) -> bool) -> Option<(&str, Turn)> {
        self.servers.iter().find(|(_, turn)| is(*turn)).map(|(server, turn)| (server.as_str(), *turn))
    }
}

/// A change of a [`RollingRestart`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum RollingEntry {
    /// An operator begins one.
    Begin {
        /// In the order of their restarts.
        servers: Vec<String>,
        /// See [`RollingRestart::previous`].
        previous: u64,
    },
    /// The awaited server reports its progress, or the leader reports that it is lost.
    Step {
        /// The rolling restart.
        id: u64,
        /// The server.
        server: String,
        /// How far it is.
        turn: Turn,
        /// Unless it is empty, the rolling restart stops.
        cause: Fact,
    },
    /// An operator stops it, or dismisses one that has ended.
    Cancel,
}

impl RollingEntry {
    /// Its command.
    #[must_use]
    pub fn of(self, module: &ModuleName) -> Command {
        Command::any(Body::Rolling { module: module.clone(), entry: Box::new(self) })
    }
}

impl Module {
    /// The number of its newest revision; 0 without a definition.
    #[must_use]
    pub fn newest_revision(&self) -> u64 {
        self.definition.as_ref().and_then(|d| d.revisions.last()).map_or(0, |revision| revision.number)
    }
}

impl ClusterState {
    /// Checks that a restart on one of `servers` after the other interrupts no client.
    ///
    /// # Errors
    /// `unknown_module`, `rolling_restart_impossible`.
    pub fn ensure_can_roll(&self, name: &ModuleName, servers: &[String]) -> Result<(), Problem> {
        let module = self.modules.get(name).ok_or_else(|| unknown_module(name))?;
        let nodes = servers.iter().filter_map(|server| self.nodes.get(&self.node_named(server)?));
        let eligible = nodes.filter(|node| self.is_eligible(node, module)).count();
        let (fact, verb) = if module.mirror.is_some() || module.exclusive().is_some() {
            let fact = fact!(
                "rolling_one_active",
                "{name} runs on one server at a time, so every restart interrupts its clients: restart it, or move it to another server, which starts the newest revision",
                name
            );
            (fact, "restart")
        } else if servers.is_empty() {
            (
                fact!(
                    "rolling_not_running",
                    "{name} runs on no server, so there is nothing to restart",
                    name
                ),
                "start",
            )
        } else if module.has_clients() && eligible < 2 {
            let fact = fact!(
                "rolling_one_server",
                "fewer than two servers can serve {name}, so a restart interrupts its clients: start it on another server first, or accept the interruption",
                name
            );
            (fact, "restart")
        } else {
            return Ok(());
        };
        Err(Problem::new("rolling_restart_impossible", fact, format!("farmctl module {verb} {name}")))
    }

    /// Whether a restart on `node` would leave clients of `module` without a server that `responds`.
    #[must_use]
    pub fn is_only_server(&self, module: &Module, node: NodeId, responds: impl Fn(NodeId) -> bool) -> bool {
        let mut others = self.nodes.values().filter(|other| other.id != node);
        module.has_clients()
            && module.readiness(node) == Readiness::Open
            && !others.any(|other| self.may_serve(other, module) && responds(other.id))
    }
}
