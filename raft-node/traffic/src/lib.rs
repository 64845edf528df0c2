//! Applies the agreed state to this node's kernel: table, guard, virtual IPs and drains.
//!
//! Tasks owned: [`Follower::run`] (state → filter and host), [`report_drains`], [`Spreads::run`], [`follow_udp_services`],
//! [`follow_hop`] and [`follow_local_clients`]. All are level-triggered and cancel-safe: interrupted work is repeated with the next state.
#![forbid(unsafe_code)]

mod announcements;
mod answers;
mod census;
mod cleanup;
mod counters;
mod desired;
mod discovery;
mod drains;
mod duplicates;
mod error;
mod filter;
mod guarding;
mod hop;
mod hosted;
mod interim;
mod link_changes;
mod listing;
mod local_clients;
mod network;
mod routing;
mod settings;
mod socketless;
mod spread;
mod sysctls;
mod tallies;
mod task;
mod translations;
mod unattached;
mod view;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use announcements::Announcements;
pub use answers::follow_udp_services;
pub use cleanup::cleanup;
pub use counters::counters;
pub use desired::{Carried, carried, handed_over, is_local, lease_state, routes, stand_in};
pub use drains::{Drains, SurveyContext, draining, leaves, survey};
pub use duplicates::{Duplicates, Watcher as DuplicatesWatcher};
pub use error::HostError;
use farm_core::code::EventCode;
use farm_core::id::{ClusterId, Epoch, NodeId};
use farm_core::model::{ModuleName, VirtualIp};
use farm_core::state::{ClusterState, Snapshot};
use farm_core::{Fact, fact};
use farm_host::sockets::SockDiag;
use farm_lease::{LeaseHandle, Order};
use farm_telemetry::journal::Journal;
pub use filter::FilterHost;
use guarding::{GuardWorker, JobResult};
pub use hop::follow_hop;
use interim::Interim;
pub use link_changes::LinkChanges;
pub use local_clients::follow_local_clients;
pub use network::{LinkMismatch, check_links};
pub use routing::{ANNOUNCE_EVERY, RoutingPart, RoutingView};
pub use settings::{HopSettings, LinkConfig, Settings};
pub use socketless::{SocketlessServices, service, watch_sockets};
pub use spread::{Spread, Spreads};
pub use tallies::{Counts, Tallies};
pub use task::HostTask;
use tokio::sync::{mpsc, watch as tokio_watch};
pub use translations::Translations;
pub use unattached::{Unattached, no_filter};
pub use view::HostView;
pub use watch::{Alarm, watch as watch_host};

/// Shortest pause between two surveys of the sockets of an open change.
const SURVEY_EVERY: Duration = Duration::from_millis(50);
/// Longest pause, and so the longest delay between the end of the last connection and the end of the change.
const SURVEY_SLOWEST: Duration = Duration::from_secs(1);
/// The pause is the age of the drain divided by this.
const SURVEY_AGE: u32 = 20;
/// Surveys use at most 1/N of a core. They are costly, because the kernel walks all sockets, including those in TIME_WAIT.
const SURVEY_SHARE: u32 = 10;
/// When announcements are sent after a failover. They are repeated, because a frame may be lost and switches learn late.
const ANNOUNCE_AT: [Duration; 3] = [Duration::ZERO, Duration::from_secs(1), Duration::from_secs(3)];

/// Keeps the filter and the host in line with the agreed state.
pub struct Follower {
    me: NodeId,
    lease: LeaseHandle,
    host: FilterHost,
    journal: Journal,
    /// Whether the lease state machines have started. They need the state of an existing cluster.
    begun: bool,
    /// Epoch of the previous daemon's table, once it is adopted. Until then no epoch counts as applied. States with an older
    /// epoch come from replaying the log.
    inherited: Option<Epoch>,
    /// The state has reached the inherited epoch, so this daemon now holds the lease that the filter enforces.
    resumed: bool,
    /// The last reported error, so that retries do not report it again.
    last_error: Option<String>,
    /// Departing nodes that no longer own a bucket.
    gone: BTreeSet<NodeId>,
    /// The virtual IPs of which this node is the only owner.
    owned_alone: BTreeSet<VirtualIp>,
    /// The ID of the `filter_lost` event, while the node accepts no clients for lack of the guard or the filter.
    shut: Option<String>,
    /// The ID of the `no_filter` event, while no filter can be attached.
    refused: Option<String>,
    published: Epoch,
    carried: BTreeMap<VirtualIp, Carried>,
    /// Checks and reinstalls the guard.
    guarding: GuardWorker,
    /// Notifies the hosts that this node becomes responsible for.
    announcements: Announcements,
}

impl Follower {
    /// Creates the follower of node `me`.
    #[must_use]
    pub fn new(me: NodeId, lease: LeaseHandle, host: FilterHost, journal: Journal) -> Self {
        Self {
            me,
            lease,
            host,
            journal,
            begun: false,
            inherited: None,
            resumed: false,
            gone: BTreeSet::new(),
            owned_alone: BTreeSet::new(),
            last_error: None,
            shut: None,
            refused: None,
            published: Epoch(0),
            carried: BTreeMap::new(),
            guarding: GuardWorker::default(),
            announcements: Announcements::default(),
        }
    }

    /// Runs until the state's sender is dropped or `stop` is set. Then undoes all changes to the host.
    pub async fn run(
        mut self,
        mut state: tokio_watch::Receiver<Arc<Snapshot>>,
        mut alarms: mpsc::Receiver<Alarm>,
        mut announce: mpsc::Receiver<()>,
        mut stop: tokio_watch::Receiver<bool>,
    ) {
        let view = self.host.view();
        let mut hosted = view.hosted.wanted();
        loop {
            // Read this before the state: the supervisor learns of modules from the state, so the snapshot is at least as
            // new.
            let hosts = hosted.borrow_and_update().clone();
            self.follow(&mut state, &hosts).await;
            if self.resumed {
                view.hosted.follow(hosts);
            }
            tokio::select! {
                biased;
                // Stopping takes priority over all pending work.
                () = stopped(&mut stop) => break,
                // The assignment of clients comes before everything else.
                changed = state.changed() => if changed.is_err() { break },
                // This cannot fail, because `view` owns the sender.
                _ = hosted.changed() => {}
                Some(alarm) = alarms.recv() => {
                    // Coalesce a burst of alarms, such as from a firewall reload or from containers that start and stop.
                    let also: Vec<Alarm> = std::iter::from_fn(|| alarms.try_recv().ok()).collect();
                    let alarm = if also.iter().all(|a| *a == alarm) { alarm } else { Alarm::Routine };
                    self.on_alarm(alarm, state.clone()).await;
                }
                done = self.guarding.done() => self.on_guard_job(done).await,
                Some(()) = announce.recv() => self.announce(|_| true),
            }
        }
        self.lease.give(Order::Shut(true));
        self.host.take_down(&self.carried).await;
    }

    async fn follow(
        &mut self,
        states: &mut tokio_watch::Receiver<Arc<Snapshot>>,
        hosted: &BTreeSet<ModuleName>,
    ) {
        let snapshot = states.borrow_and_update().clone();
        let state = &snapshot.state;
        if state.cluster == ClusterId::default() {
            return;
        }
        let leases = Box::new(lease_state(state, snapshot.last_applied.index));
        if self.begun {
            self.lease.give(Order::State(leases));
        } else {
            self.begun = true;
            self.lease.give(Order::Begin(leases));
        }
        let done = self.reconcile(state, hosted, states.clone()).await;
        self.follow_attachment(state);
        match done {
            Ok(()) => self.last_error = None,
            // Already reported as `no_filter`.
            Err(_) if self.refused.is_some() => {}
            Err(error) => self.report_error(EventCode::HostRefused, &error),
        }
    }

    /// Reports to the other nodes and to the journal when the filter cannot be attached, and when it is attached again.
    fn follow_attachment(&mut self, state: &ClusterState) {
        let (me, refused) = (state.name_of(self.me), self.host.view().unattached());
        let (able, (kind, text), cause) = match (self.refused.take(), refused) {
            (None, Some(why)) => (false, (EventCode::NoFilter, no_filter(&me, &why.cause)), String::new()),
            (Some(cause), None) => (
                true,
                (EventCode::FilterAttached, fact!("filter_attached", "{me} can serve clients again", me)),
                cause,
            ),
            (before, _) => {
                self.refused = before;
                return;
            }
        };
        self.lease.give(Order::Able(able));
        let event = self.journal.note_about(kind, &me, text, &cause);
        self.refused = (!able).then_some(event);
    }

    /// Applies `state` to the host. After a failure, the next state or alarm retries.
    async fn reconcile(
        &mut self,
        state: &ClusterState,
        hosted: &BTreeSet<ModuleName>,
        later: tokio_watch::Receiver<Arc<Snapshot>>,
    ) -> Result<(), HostError> {
        let inherited = match self.inherited {
            Some(epoch) => epoch,
            None => *self.inherited.insert(self.host.inherit(&self.lease).await?),
        };
        if state.epoch < inherited || !state.nodes.contains_key(&self.me) {
            return Ok(());
        }
        let wanted = carried(state, self.me, hosted);
        let tunnel = hop::tunnel(state, self.me, &self.host.view().routing.settings);
        if tunnel.is_some() {
            self.host.want_hop(tunnel).await;
        }
        // Guard and filter come before the table that opens an address, the address itself comes last.
        let refused = self.make_ready(state, &wanted).await?;
        if !self.resumed {
            self.resumed = true;
            self.host.view().resumed.send_replace(true);
            self.lease.give(Order::Inherited);
        }
        if state.epoch != self.published {
            self.publish(state)?;
            self.published = state.epoch;
            self.reopen();
        }
        let interim = Interim { me: self.me, view: self.host.view(), guarded: &wanted, tunnel };
        let is_attached = self.host.attached();
        let changes = async {
            let applied = match refused {
                Some(error) => Err(error),
                None => self.host.apply_addresses(&self.carried, &wanted).await,
            };
            // The hop goes last, because its deletion delays every other change of the host.
            if tunnel.is_none() {
                self.host.want_hop(None).await;
            }
            applied
        };
        tokio::select! {
            biased;
            applied = changes => applied?,
            never = interim.publish(later, &self.lease), if is_attached => match never {},
        }
        self.carried = wanted;
        self.stand_in(state);
        self.announce_as_only_owner(state);
        Ok(())
    }

    /// Prepares the guard and the filter. Returns `Ok(Some(cause))` if no filter is attached. The node then accepts no
    /// clients, but still follows the epochs so that it does not block the others.
    async fn make_ready(
        &mut self,
        state: &ClusterState,
        wanted: &BTreeMap<VirtualIp, Carried>,
    ) -> Result<Option<HostError>, HostError> {
        let attached = self.host.attached();
        if attached && *wanted == self.carried {
            return Ok(None);
        }
        let ready = self.host.prepare(wanted, &self.lease).await;
        // This must happen before the node reports its state to the others.
        self.follow_attachment(state);
        if !attached && self.host.attached() {
            // A newly attached filter has an empty table, even if a later step failed.
            self.published = Epoch(0);
        }
        match ready {
            Err(error) if !self.host.attached() => Ok(Some(error)),
            ready => ready.map(|()| None),
        }
    }

    /// Hosts that send to a node that is about to leave must learn of another one while the leaving node still forwards.
    fn stand_in(&mut self, state: &ClusterState) {
        let gone = handed_over(state);
        if !gone.is_subset(&self.gone) && stand_in(state) == Some(self.me) {
            self.announce(|_| true);
        }
        self.gone = gone;
    }

    /// A broadcast also reaches the hosts that asked before this node booted. Without a lease, the state may be outdated.
    fn announce_as_only_owner(&mut self, state: &ClusterState) {
        let before = std::mem::replace(&mut self.owned_alone, desired::owned_alone(state, self.me));
        let new = &self.owned_alone - &before;
        if !new.is_empty() && self.lease.is_valid() {
            self.announce(|vip| new.contains(vip));
        }
    }

    /// Publishes the table for `state`. If rendering fails, the old table stays active and the new epoch is not reported, so
    /// the next fence closes the old table.
    fn publish(&mut self, state: &ClusterState) -> Result<(), HostError> {
        if !self.host.attached() {
            self.lease.give(Order::Idle(state.epoch));
            return Ok(());
        }
        let table = farm_core::table::render_with(state, self.me, &self.host.view().local_ports(state))?;
        self.lease.give(Order::Publish(table.clone()));
        let Self { announcements, host, lease, .. } = self;
        announcements.follow(table, || host.unicast_announcer(lease));
        Ok(())
    }

    /// Keeps publishing tables during the check, because the kernel answers late while any program changes an interface.
    async fn on_alarm(&mut self, alarm: Alarm, later: tokio_watch::Receiver<Arc<Snapshot>>) {
        let (guarded, lease) = (self.carried.clone(), self.lease.clone());
        let interim =
            Interim { me: self.me, view: self.host.view(), guarded: &guarded, tunnel: self.host.tunnel() };
        let is_current = self.resumed && self.host.attached() && self.last_error.is_none();
        tokio::select! {
            biased;
            () = self.check_host(alarm) => {}
            never = interim.publish(later, &lease), if is_current => match never {},
        }
    }

    async fn check_host(&mut self, alarm: Alarm) {
        self.restore_addresses().await;
        // This comes first, so that a lost device does not count as a lost filter, which would close all addresses.
        self.host.repair_hop().await;
        let findings = self.host.inspect(alarm).await;
        self.shut_for(&findings);
        // Reinstalling the guard raises an alarm too, which would loop forever if the filter cannot be restored.
        let own = alarm == Alarm::Ruleset && self.refused.is_some();
        if self.shut.is_some() && !own {
            // Retry a failed repair even if nothing new was found.
            self.start_repair().await;
        } else if alarm != Alarm::Link {
            self.guarding.check(self.host.guard());
        }
    }

    /// Repairs the guard, then the filter. nft can be slow, so it runs in the background and does not delay the assignment
    /// of clients.
    async fn start_repair(&mut self) {
        match self.host.guard() {
            Some(guard) => self.guarding.reinstall(guard),
            None => self.repair().await,
        }
    }

    async fn on_guard_job(&mut self, done: JobResult) {
        match done {
            JobResult::Checked(guard, state) => {
                let former = self.host.view().guard_trouble();
                let found = self.host.evaluate_guard(&guard, state);
                self.report_guard_error(former);
                if let Some(found) = found {
                    self.shut_for(&[found]);
                    self.start_repair().await;
                }
            }
            // The rules changed in the meantime, and this job may have overwritten the newer ones.
            JobResult::Reinstall(guard, Ok(()))
                if self.host.guard().is_some_and(|g| g.rules() != guard.rules()) =>
            {
                self.start_repair().await;
            }
            JobResult::Reinstall(_, Ok(())) => self.repair().await,
            JobResult::Reinstall(_, Err(error)) | JobResult::Failed(error) => {
                self.report_error(EventCode::FilterNotRestored, &error.into());
            }
        }
    }

    fn report_guard_error(&self, former: Option<String>) {
        let (kind, text) = match (former, self.host.view().guard_trouble()) {
            (None, Some(last_error)) => (EventCode::GuardUnknown, last_error.into()),
            (Some(_), None) => (EventCode::GuardKnown, fact!("guard_known", "nft answers again")),
            (None, None) | (Some(_), Some(_)) => return,
        };
        self.journal.note_about(kind, "filter", text, "");
    }

    fn shut_for(&mut self, findings: &[Fact]) {
        if !findings.is_empty() && self.shut.is_none() {
            self.lease.give(Order::Shut(true));
            self.shut = Some(self.journal.note_about(
                EventCode::FilterLost,
                "filter",
                Fact::sequence(findings.to_vec()),
                "",
            ));
        }
    }

    async fn repair(&mut self) {
        if self.shut.is_none() {
            return;
        }
        match self.host.repair(&self.carried, &self.lease).await {
            // The table is published again before the node opens, because a restored filter starts empty.
            Ok(()) => self.published = Epoch(0),
            Err(error) => self.report_error(EventCode::FilterNotRestored, &error),
        }
    }

    async fn restore_addresses(&mut self) {
        match self.host.restore_addresses(&self.carried).await {
            Ok(restored) => {
                for vip in restored {
                    let text =
                        fact!("address_restored", "{vip} was missing on lo, and has been added again", vip);
                    self.journal.note_about(EventCode::AddressRestored, &vip.to_string(), text, "");
                }
            }
            Err(error) => self.report_error(EventCode::AddressNotRestored, &error),
        }
    }

    /// Accepts clients again once the guard, the filter and the table are restored.
    fn reopen(&mut self) {
        let Some(cause) = self.shut.take_if(|_| !self.host.lost()) else { return };
        self.lease.give(Order::Shut(false));
        let text = fact!("filter_restored", "the guard and the filter are in place again");
        self.journal.note_about(EventCode::FilterRestored, "filter", text, &cause);
    }

    fn announce(&mut self, wanted: impl Fn(&VirtualIp) -> bool) {
        let mut vips = self.carried.clone();
        vips.retain(|vip, _| wanted(vip));
        let frames = self.host.announcements(&vips);
        if frames.is_empty() {
            return;
        }
        let lease = self.lease.clone();
        tokio::spawn(async move {
            let start = tokio::time::Instant::now();
            for at in ANNOUNCE_AT {
                tokio::time::sleep_until(start + at).await;
                // A node that has lost its lease meanwhile would drop the packets that it draws to itself.
                if !at.is_zero() && !lease.is_valid() {
                    continue;
                }
                for frame in &frames {
                    if let Err(error) = frame.send() {
                        tracing::warn!(%error, "announcement not sent");
                    }
                }
            }
        });
    }

    fn report_error(&mut self, kind: EventCode, error: &HostError) {
        let text = error.to_string();
        if self.last_error.as_ref() != Some(&text) {
            self.journal.note_about(kind, "filter", error.to_fact(), "");
            self.last_error = Some(text);
        }
    }
}

/// Returns when `stop` is set or its sender is dropped.
async fn stopped(stop: &mut tokio_watch::Receiver<bool>) {
    let _ = stop.wait_for(|s| *s).await;
}

/// The pause between surveys. It grows with `age`, because frequent surveys gain little in a drain that takes minutes.
fn pause(age: Duration) -> Duration {
    (age / SURVEY_AGE).clamp(SURVEY_EVERY, SURVEY_SLOWEST)
}

/// Surveys the sockets of open changes and hands each report to `send_report`.
pub async fn report_drains<F, R>(
    me: NodeId,
    lease: LeaseHandle,
    mut state: tokio_watch::Receiver<Arc<Snapshot>>,
    drains: Arc<Drains>,
    socketless: Arc<SocketlessServices>,
    mut send_report: F,
) where
    F: FnMut(farm_core::model::ModuleName, farm_core::controller::DrainState) -> R,
    R: Future<Output = ()>,
{
    let mut begun = None;
    let mut diag = match SockDiag::open() {
        Ok(diag) => diag,
        Err(error) => return tracing::error!(%error, "drains end only when they time out"),
    };
    loop {
        let snapshot = state.borrow_and_update().clone();
        let names: Vec<_> = draining(&snapshot.state, me).into_iter().cloned().collect();
        drains.keep(&names);
        if names.is_empty() {
            begun = None;
            if state.changed().await.is_err() {
                return;
            }
            continue;
        }
        let start = tokio::time::Instant::now();
        let age = start - *begun.get_or_insert(start);
        let flows = socketless.flows().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot list the connections that the filter remembers");
            BTreeSet::new()
        });
        for name in names {
            let context = SurveyContext { me, epoch: lease.applied(), flows: &flows };
            match survey(&mut diag, &context, &snapshot.state, &name).await {
                Ok(report) => {
                    drains.put(&name, &report);
                    send_report(name, report).await;
                }
                Err(error) => tracing::warn!(%error, "cannot list sockets"),
            }
        }
        tokio::select! {
            () = tokio::time::sleep(pause(age).max(start.elapsed() * SURVEY_SHARE)) => {}
            changed = state.changed() => if changed.is_err() { return },
        }
    }
}
