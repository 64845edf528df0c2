//! The real-time thread: renews this node's lease, grants others', and is the only writer of the filter.

use std::collections::BTreeMap;
use std::io::Read;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::atomic::Ordering;
use std::sync::mpsc::TryRecvError;
use std::time::Duration;

use farm_common::image::Image;
use farm_core::command::Command;
use farm_core::id::{EntryId, Epoch, Generation, NodeId};
use farm_core::lease::{AppliedFences, Elector, Expiry, Grant, Holder, Renewal, Timing};
use farm_core::reach::Reach;
use farm_core::restart::{self, Inherited, Restarts};
use farm_core::time::{BootTime, Span};
use farm_dataplane::sink::{GraceError, PublishRefused, TableSink};
use nix::poll::{PollFd, PollFlags};
use nix::sys::time::TimeSpec;
use tokio::sync::oneshot;

use crate::datagram::{DATAGRAM_MAX, LeaseMessage, RenewalExtras, Sealer};
use crate::orders::{Identity, LeaseState, Observation, Order, ThreadEnd};
use crate::socket::LeaseSockets;
use crate::{PeerWatch, now};

/// Datagrams read per network before the thread looks at its other duties.
const BATCH: usize = 64;
/// Longest sleep; only bounds how late a missed wake-up could be noticed.
const SLEEP_MAX: Duration = Duration::from_millis(100);

/// How long a node keeps renewing after [`Order::Shut`]. If the repair takes longer, other nodes take over.
const SHUT_MAX: Span = Span::millis(500);

/// If the filter is not adopted within this time, the node renews anyway to show that it is alive.
const INHERIT_MAX: Span = Span::seconds(5);

struct Machines {
    holder: Holder,
    elector: Elector,
    generation: Generation,
}

impl Machines {
    fn set_generation(&mut self, generation: Generation) {
        self.generation = generation;
        self.elector.set_generation(generation);
        self.holder.set_generation(generation);
    }
}

pub(crate) struct LeaseThread {
    identity: Identity,
    sealer: Sealer,
    sockets: LeaseSockets,
    end: ThreadEnd,
    /// Both machines start together, when the applied state is known.
    machines: Option<Machines>,
    /// The generation that this node has decided to begin, if it has.
    decided: Generation,
    /// Fences of log entries that were recovered or appended before the machines started.
    early_fences: Vec<(EntryId, Vec<(NodeId, Epoch)>)>,
    /// Log entries that change which leases may be granted, kept until the machines start. This elector may have
    /// granted such leases in its previous run.
    early_leases: Vec<(EntryId, Command)>,
    routes: BTreeMap<NodeId, BTreeMap<String, SocketAddr>>,
    filter: Option<Box<dyn TableSink>>,
    /// When this run began.
    started: BootTime,
    /// See [`Order::Inherited`].
    inherited: bool,
    /// See [`Order::StoreVerified`].
    store_verified: bool,
    /// This run inherited a valid lease, or has learned of a leader: see [`Order::LeaderKnown`].
    may_renew: bool,
    /// A table that could not be published, or not completely; tried again in every round.
    unpublished: Option<Image>,
    /// The tie-break's watch of the other voter.
    watch: Option<Box<dyn PeerWatch>>,
    /// For each elector, the send time of the last renewal that it answered.
    contacts: BTreeMap<NodeId, BootTime>,
    /// When [`Order::Shut`] closed the filter.
    shut: Option<BootTime>,
    /// See [`Order::Able`].
    able: bool,
    /// See [`Order::Reach`].
    reach: Option<Reach>,
    /// The filter's epoch, after the grace period.
    applied: Epoch,
}

impl LeaseThread {
    pub(crate) fn new(identity: Identity, sealer: Sealer, sockets: LeaseSockets, end: ThreadEnd) -> Self {
        Self {
            identity,
            sealer,
            sockets,
            end,
            machines: None,
            decided: Generation::default(),
            early_fences: Vec::new(),
            routes: BTreeMap::new(),
            early_leases: Vec::new(),
            filter: None,
            started: now(),
            inherited: false,
            store_verified: false,
            may_renew: false,
            unpublished: None,
            watch: None,
            contacts: BTreeMap::new(),
            shut: None,
            able: true,
            reach: None,
            applied: Epoch(0),
        }
    }

    /// Runs until [`Order::End`].
    pub(crate) fn run(mut self) {
        while self.process_orders() {
            self.retry_publish();
            self.receive();
            self.renew_if_due();
            self.watch.iter_mut().for_each(|watch| watch.step(now()));
            self.sleep();
        }
        self.close();
    }

    fn sleep(&self) {
        let renewal = self
            .machines
            .as_ref()
            .filter(|_| !self.renewals_suspended(now()))
            .map(|m| m.holder.next_renewal());
        let watch = self.watch.as_ref().and_then(|watch| watch.due(now()));
        let due = renewal.into_iter().chain(watch).min();
        let wait = due.map_or(SLEEP_MAX, |due| SLEEP_MAX.min(Duration::from_nanos(due.since(now()).0)));
        let routers = self.watch.iter().flat_map(|watch| watch.fds());
        let fds = self.sockets.fds().chain(routers);
        let mut fds: Vec<PollFd> = fds.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        fds.push(PollFd::new(self.end.wake.as_fd(), PollFlags::POLLIN));
        // EINTR only ends the sleep early.
        let _ = nix::poll::ppoll(&mut fds, Some(TimeSpec::from_duration(wait)), None);
    }

    fn process_orders(&mut self) -> bool {
        let mut bytes = [0; 64];
        // An error means that no wake-up is pending.
        let _ = (&self.end.wake).read(&mut bytes);
        loop {
            let order = match self.end.orders.try_recv() {
                Ok(order) => order,
                Err(TryRecvError::Empty) => return true,
                // All handles were dropped, because the member failed to start.
                Err(TryRecvError::Disconnected) => return false,
            };
            match order {
                Order::Begin(state) => self.begin(*state),
                Order::State(state) => self.update_state(*state),
                Order::Generation(generation) => self.raise_generation(generation),
                Order::Keys(keys) => self.sealer = Sealer::new(self.identity.cluster, self.identity.me, keys),
                Order::Filter(sink) => self.take_filter(sink),
                Order::Publish(image) => self.publish(image),
                Order::Idle(epoch) => self.mark_applied(epoch),
                Order::Inherited => self.inherit(),
                Order::Appended { entry, fences, leases, done } => {
                    self.appended(entry, fences, leases.map(|command| *command));
                    // The caller may have stopped waiting. The fence is installed regardless.
                    let _ = done.try_send(());
                }
                Order::Installed { fences, done } => {
                    self.installed(fences);
                    let _ = done.try_send(());
                }
                Order::Truncated(after) => self.truncated(after),
                Order::Expiry(ask, reply) => {
                    let answer =
                        self.machines.as_ref().map_or(Expiry::NotFenced, |m| m.elector.expiry(&ask, now()));
                    let _ = reply.send(answer);
                }
                Order::StoreVerified => self.store_verified = true,
                Order::LeaderKnown => self.may_renew = true,
                Order::Watch(watch, former) => self.replace_watch(watch, former),
                Order::Recorded => self.watch.iter_mut().for_each(|c| c.recorded(now())),
                Order::Refused => self.watch.iter_mut().for_each(|c| c.refused()),
                Order::Shut(shut) => self.shut(shut),
                Order::Able(able) => self.able = able,
                Order::Reach(reach) => self.reach = Some(reach),
                Order::End => return false,
            }
        }
    }

    fn replace_watch(
        &mut self,
        next: Option<Box<dyn PeerWatch>>,
        former: oneshot::Sender<Option<Box<dyn PeerWatch>>>,
    ) {
        let over = std::mem::replace(&mut self.watch, next);
        over.iter().for_each(|watch| watch.end());
        if let Some(watch) = &mut self.watch
            && let Some(sent) = self.contacts.get(&watch.peer())
        {
            // Pass on the last contact, because the peer may die before the next one.
            watch.answered(*sent, now());
        }
        // The receiver is gone only during shutdown.
        let _ = former.send(over);
    }

    fn appended(&mut self, entry: EntryId, fences: Vec<(NodeId, Epoch)>, leases: Option<Command>) {
        match &mut self.machines {
            Some(machines) => machines.elector.appended(entry, &fences),
            None => {
                self.early_fences.push((entry, fences));
                self.early_leases.extend(leases.map(|command| (entry, command)));
            }
        }
    }

    fn installed(&mut self, fences: AppliedFences) {
        // Before the machines start the state itself brings these fences.
        if let Some(machines) = &mut self.machines {
            machines.elector.applied(fences);
        }
    }

    fn truncated(&mut self, after: u64) {
        match &mut self.machines {
            Some(machines) => machines.elector.truncated(after),
            // Keep `early_leases`: leases granted under a truncated entry may still be valid.
            None => self.early_fences.retain(|(entry, _)| entry.index <= after),
        }
    }

    fn raise_generation(&mut self, decided: Generation) {
        self.decided = decided.max(self.decided);
        if let Some(machines) = &mut self.machines {
            machines.set_generation(self.decided);
        }
    }

    fn begin(&mut self, state: LeaseState) {
        let LeaseState { electors, routes, timing, fences, generation, bound, restarts } = state;
        let generation = self.decided.max(generation);
        let mut longer = Inherited::new(restarts.clone());
        let mut longest = bound;
        for (entry, command) in std::mem::take(&mut self.early_leases) {
            longest = longest.max(command.lease().unwrap_or_default());
            longer.follow(&command, entry);
        }
        let me = self.identity.me;
        let mut elector = Elector::start(me, generation, timing, fences, longest, &longer, now());
        elector.set_restarts(restarts.clone(), bound, now());
        for (entry, fences) in self.early_fences.drain(..) {
            elector.appended(entry, &fences);
        }
        let incarnation = self.identity.incarnation;
        let mut holder = Holder::new(me, incarnation, generation, electors, timing, self.applied);
        holder.set_lease(timing, requested_lease(&restarts, me, timing), now());
        self.machines = Some(Machines { holder, elector, generation });
        self.routes = routes;
    }

    fn update_state(&mut self, state: LeaseState) {
        let Some(machines) = &mut self.machines else { return };
        machines.set_generation(self.decided.max(state.generation));
        machines.elector.applied(state.fences);
        machines.elector.set_timing(state.timing);
        machines.elector.set_restarts(state.restarts.clone(), state.bound, now());
        // This can only shorten the lease, and must happen before the epoch of the change is reported.
        machines.holder.set_electors(state.electors);
        let requested_lease = requested_lease(&state.restarts, self.identity.me, state.timing);
        let deadline = machines.holder.set_lease(state.timing, requested_lease, now());
        self.routes = state.routes;
        self.write_deadline(deadline);
    }

    /// Continues the lease of the previous run.
    fn inherit(&mut self) {
        self.inherited = true;
        let pinned = self.filter.as_ref().map_or(0, |filter| filter.deadline());
        self.may_renew |= BootTime(pinned) > now();
        let Some(machines) = &mut self.machines else { return };
        let deadline = machines.holder.inherit(BootTime(pinned), now());
        self.write_deadline(deadline);
    }

    fn take_filter(&mut self, sink: Box<dyn TableSink>) {
        let mut sink = sink;
        let pinned = sink.pinned();
        // The previous run may have flipped the slots just before it died, so wait a grace period before writing.
        let settled = sink.grace();
        let foreign = self.machines.as_ref().is_some_and(|m| m.generation.number != pinned.generation);
        if foreign {
            sink.close();
        }
        self.filter = Some(sink);
        match settled {
            // An empty or closed table accepts nothing, so the epoch that was already reported remains valid.
            Ok(()) if foreign => self.mark_applied(self.applied),
            // The adopted table is in force, regardless of how far the log has been replayed.
            Ok(()) => self.mark_applied(self.applied.max(Epoch(pinned.epoch))),
            Err(error) => tracing::error!(%error, "no grace period after taking the filter up"),
        }
    }

    fn publish(&mut self, image: Image) {
        let Some(filter) = &mut self.filter else { return };
        let epoch = Epoch(image.head.epoch);
        self.unpublished = None;
        match put_in_force(&mut **filter, &image) {
            Ok(()) => {}
            Err(NotInForce::Refused(refused)) => {
                tracing::debug!(%refused, ?epoch, "table not published");
                return;
            }
            Err(NotInForce::Grace(error)) => {
                // Without the grace period nothing may be reported; the epoch stays unreported and the lease lapses if it is fenced.
                tracing::error!(%error, ?epoch, "no grace period: trying again");
                self.unpublished = Some(image);
                return;
            }
        }
        self.mark_applied(epoch);
        if let Some(deadline) = self.deadline() {
            self.write_deadline(deadline);
        }
    }

    fn retry_publish(&mut self) {
        if let Some(image) = self.unpublished.take() {
            self.publish(image);
        }
    }

    fn deadline(&self) -> Option<BootTime> {
        self.machines.as_ref().map(|m| m.holder.deadline())
    }

    fn mark_applied(&mut self, epoch: Epoch) {
        self.applied = epoch;
        self.end.readings.applied.store(epoch.0, Ordering::Release);
        if let Some(machines) = &mut self.machines {
            machines.holder.applied(epoch);
        }
    }

    fn shut(&mut self, shut: bool) {
        self.shut = shut.then(|| self.shut.unwrap_or_else(now));
        if shut {
            self.close();
        } else if let Some(deadline) = self.deadline() {
            self.write_deadline(deadline);
        }
    }

    fn close(&self) {
        if let Some(filter) = &self.filter {
            filter.close();
        }
    }

    fn write_deadline(&self, deadline: BootTime) {
        if !self.inherited {
            return;
        }
        // A lease that was granted under the licence must not outlast it.
        let deadline = self.end.licence.end().map_or(deadline, |end| deadline.min(end));
        self.end.readings.deadline.store(deadline.0, Ordering::Relaxed);
        if self.shut.is_some() {
            return;
        }
        if let Some(filter) = &self.filter {
            filter.set_deadline(deadline.0);
        }
    }

    /// Whether renewals are suspended. Before the filter is adopted, they would report a wrong state. Without an
    /// inherited lease or a known leader, or after the licence expires, they might claim what now belongs to another
    /// node.
    fn renewals_suspended(&self, at: BootTime) -> bool {
        !self.may_renew
            || self.end.licence.is_over(at)
            || (!self.inherited && at.since(self.started) < INHERIT_MAX)
    }

    fn renew_if_due(&mut self) {
        let at = now();
        if self.renewals_suspended(at) {
            return;
        }
        let Some(Machines { holder, .. }) = &mut self.machines else { return };
        if holder.next_renewal() > at {
            return;
        }
        let mut renewal = holder.renew(at);
        if !self.inherited || !self.able {
            // Only show that the node is alive. No filter uses its lease, so it has no clients and needs no extended
            // lease.
            renewal.leased = false;
            renewal.lease = Span::ZERO;
        }
        if self.shut.is_some_and(|since| at.since(since) >= SHUT_MAX) {
            // A node that cannot serve must not keep its buckets.
            return;
        }
        // A closed filter answers no probe, and that says nothing about the network.
        let open = renewal.leased && self.shut.is_none();
        let reach = self.reach.clone().filter(|_| open);
        let aside = RenewalExtras { mark: self.end.store.get().map(|mark| mark()), reach };
        let message = LeaseMessage::Renewal(renewal, aside.clone());
        for elector in holder.electors().all() {
            match self.routes.get(&elector) {
                _ if elector == self.identity.me => {}
                Some(route) => {
                    if let Some(bytes) = self.sealer.seal(&message, self.sealer.key_for(elector)) {
                        self.sockets.send(&bytes, route);
                    }
                }
                None => tracing::debug!(%elector, "no route to an elector"),
            }
        }
        // This node's own elector is asked like every other, after the datagrams are on their way.
        if let Some(grant) = self.grant(&renewal, aside) {
            self.granted(&grant);
        }
    }

    fn receive(&mut self) {
        let mut buffer = [0u8; DATAGRAM_MAX];
        let mut arrived = Vec::new();
        // Grants are answered inside the batch, with the clock read at each stamp.
        let sealer = self.sealer.clone();
        let (sockets, readings) =
            (std::mem::replace(&mut self.sockets, LeaseSockets::none()), self.end.readings.clone());
        sockets.receive(BATCH, &mut buffer, |network, bytes| match sealer.open(bytes) {
            Ok((LeaseMessage::Renewal(renewal, aside), key)) => {
                readings.paths.heard(renewal.node, network, now());
                self.grant(&renewal, aside).and_then(|grant| sealer.seal(&LeaseMessage::Grant(grant), key))
            }
            Ok((LeaseMessage::Grant(grant), _)) => {
                readings.paths.heard(grant.elector, network, now());
                arrived.push(grant);
                None
            }
            Ok((LeaseMessage::Call(nonce), key)) => sealer.seal(&LeaseMessage::Echo(nonce), key),
            // Probes use their own socket, so no echo is expected here.
            Ok((LeaseMessage::Echo(_), _)) => None,
            Err(_) => {
                readings.refused.fetch_add(1, Ordering::Relaxed);
                None
            }
        });
        self.sockets = sockets;
        self.sockets.resist_flood(readings.refused.load(Ordering::Relaxed), &self.routes, now());
        for grant in arrived {
            self.granted(&grant);
        }
    }

    /// Checks, timestamps and answers a renewal. This is atomic with respect to expiry reports, which run on the same
    /// thread.
    fn grant(&mut self, renewal: &Renewal, aside: RenewalExtras) -> Option<Grant> {
        let machines = self.machines.as_mut()?;
        machines.elector.check_run(renewal, aside.mark.map_or(0, |mark| mark.run.number)).ok()?;
        if let Some(watch) = self.watch.as_mut().filter(|watch| watch.peer() == renewal.node) {
            // A renewal that arrives late over a slower network is no new sign of life.
            if machines.elector.is_news(renewal) {
                watch.heard(now());
            }
            if watch.mutes_peer() {
                return None;
            }
        }
        let elector = &mut machines.elector;
        // A renewal that arrives late over a slower network must not overwrite a newer observation.
        let is_news = elector.is_news(renewal);
        let answer = elector.renewal(renewal, now());
        if let Some(heard) = elector.heard(renewal.node).filter(|_| is_news) {
            // A full queue loses only an observation that the next renewal repeats.
            let _ = self.end.observations.try_send(Observation { node: renewal.node, heard, aside });
        }
        // The elector counts the lease as granted even if the grant is withheld.
        answer.ok().filter(|_| self.store_verified)
    }

    fn granted(&mut self, grant: &Grant) {
        let Some(Machines { holder, .. }) = &mut self.machines else { return };
        let answered = holder.sent_at(grant);
        if let Some(sent) = answered {
            self.end.readings.round_trips.answered(grant.elector, sent, now());
            let last = self.contacts.entry(grant.elector).or_default();
            let is_news = sent > *last;
            *last = sent.max(*last);
            if let Some(watch) = self.watch.as_mut().filter(|watch| watch.peer() == grant.elector)
                && is_news
            {
                watch.answered(sent, now());
            }
        }
        let before = holder.deadline();
        let Some(deadline) = holder.granted(grant, now()) else { return };
        self.record_margin(before);
        self.write_deadline(deadline);
    }

    fn record_margin(&self, before: BootTime) {
        let readings = &self.end.readings;
        readings.grants.fetch_add(1, Ordering::Relaxed);
        let margin = before.since(now()).0;
        if before.0 == 0 {
            return;
        }
        readings.margins.add(Duration::from_nanos(margin));
        if margin == 0 {
            readings.lapses.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Why a table does not count as applied.
enum NotInForce {
    Refused(PublishRefused),
    Grace(GraceError),
}

/// Flips the slots and waits for the grace period. Completes an outstanding grace period of an earlier flip first.
fn put_in_force(filter: &mut dyn TableSink, image: &Image) -> Result<(), NotInForce> {
    let published = match filter.publish(image) {
        Err(PublishRefused::GraceMissing) => {
            filter.grace().map_err(NotInForce::Grace)?;
            filter.publish(image)
        }
        published => published,
    };
    match published {
        // The previous attempt flipped the slots; only its grace period is missing.
        Err(PublishRefused::NotNewer { pinned, offered }) if pinned == offered => {}
        published => published.map_err(NotInForce::Refused)?,
    }
    filter.grace().map_err(NotInForce::Grace)
}

/// Length of the leases that `me` asks for.
fn requested_lease(restarts: &Restarts, me: NodeId, timing: Timing) -> Span {
    restart::allowed(restarts, me).unwrap_or_default().max(timing.lease)
}
