//! This node's part in a planned restart of its daemon (docs/protocol.md, L8), as the state asks for it.
//!
//! ```text
//! RestartBegin of this run ─▶ check the program ─▶ the lease is long ─▶ another node leads ─▶ exec
//! RestartBegin of an earlier run ─▶ the filter works with the newest table, under a lease of this run ─▶ RestartEnd
//! ```
//! A failure before the exec ends the restart with an event, and changes nothing.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use farm_core::code::EventCode;
use farm_core::command::Body;
use farm_core::restart::Restart;
use farm_core::time::{BootTime, Span};
use farm_core::{Fact, fact};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::Presence;
use crate::membership::program::Program;

/// How long to wait for a majority to grant the longer lease.
const LEASE_WAIT: Duration = Duration::from_secs(2);
/// Interval for polling the lease.
const LEASE_EVERY: Duration = Duration::from_millis(5);

/// A request to execute the program on disk. It is answered only if that fails.
pub type Replace = oneshot::Sender<io::Error>;

/// Carries out the restarts of one node.
pub struct Restarts {
    /// The node.
    pub presence: Presence,
    /// The program to execute.
    pub program: Program,
    /// Asks the main task to replace this process.
    pub main: mpsc::Sender<Replace>,
    /// Last entry of the log when this run began.
    pub last_at_start: u64,
}

impl Restarts {
    /// Runs until Raft ends.
    pub async fn run(self) {
        while let Some(restart) = self.next().await {
            if restart.entry.index <= self.last_at_start {
                self.wait_until_serving(&restart).await;
            } else {
                // On success the process is replaced, so this returns only errors.
                let Err(why) = self.carry_out(&restart).await;
                self.presence.journal.note(EventCode::RestartFailed, why);
            }
            self.presence
                .proposer
                .insist(Body::RestartEnd { node: self.presence.cluster.me(), begun: restart.entry })
                .await;
        }
    }

    /// The next restart of this node that is not over.
    async fn next(&self) -> Option<Restart> {
        let mut state = self.presence.cluster.states();
        let open = state.wait_for(|s| s.state.restarting(self.presence.cluster.me()).is_some()).await.ok()?;
        open.state.restarting(self.presence.cluster.me()).copied()
    }

    async fn carry_out(&self, restart: &Restart) -> Result<Infallible, Fact> {
        self.program.check(self.presence.cluster.snapshot().state.level).await?;
        let least = Span(restart.lease.0 / 2);
        if timeout(LEASE_WAIT, self.wait_for_lease(least)).await.is_err() {
            return Err(fact!(
                "long_lease_refused",
                "no majority of the electors grants a lease of {lease}",
                lease = restart.lease
            ));
        }
        // A node that does not request the longer lease in time accepts no clients while this elector is away. That
        // does not prevent the restart.
        if restart.everybody && timeout(LEASE_WAIT, self.wait_for_peer_leases(restart.lease)).await.is_err() {
            self.presence.journal.note(
                EventCode::RestartHasty,
                fact!("restart_hasty", "not every node has a longer lease yet"),
            );
        }
        self.presence.host.routing.wait_for_refresh().await;
        self.presence.wait_for_other_leader().await;
        self.presence.journal.note(
            EventCode::Restarting,
            fact!(
                "daemon_replaced",
                "farmd restarts with the program {program}",
                program = self.program.path().display()
            ),
        );
        let (failed, told) = oneshot::channel();
        self.main.send(failed).await.map_err(|_| fact!("daemon_stopping", "the daemon is stopping"))?;
        let error = told.await.map_err(|_| fact!("daemon_stopping", "the daemon is stopping"))?;
        Err(fact!(
            "program_not_run",
            "{path} cannot be run: {error}",
            path = self.program.path().display(),
            error
        ))
    }

    /// Returns when the lease remains valid for at least `least`.
    async fn wait_for_lease(&self, least: Span) {
        while BootTime(self.presence.lease.deadline()).since(farm_lease::now()) < least {
            sleep(LEASE_EVERY).await;
        }
    }

    /// Returns when every available node has requested a lease of that length from this elector, which now grants it.
    async fn wait_for_peer_leases(&self, lease: Span) {
        let (presence, since) = (&self.presence, farm_lease::now());
        let has = |node| presence.cluster.heard(node).is_some_and(|h| h.at > since && h.lease >= lease);
        let waits =
            |node| node != presence.cluster.me() && presence.cluster.absence(node).is_none() && !has(node);
        while presence.cluster.snapshot().state.nodes.keys().any(|node| waits(*node)) {
            sleep(LEASE_EVERY).await;
        }
    }

    /// Returns when the restarted daemon serves again, or after the length of the restart's lease.
    async fn wait_until_serving(&self, restart: &Restart) {
        let end = Instant::now() + Duration::from_nanos(restart.lease.0);
        let serves = || {
            let presence = &self.presence;
            let current = presence.lease.applied() >= presence.cluster.snapshot().state.epoch;
            current && presence.host.sound() && presence.lease.is_valid()
        };
        while !serves() && Instant::now() < end {
            sleep(LEASE_EVERY).await;
        }
    }
}
