//! Judges one service on one server from its counters, its local facts and the attempts of peers.

use farm_common::tally::ServiceCounts;

use super::{Obstacle, Site, label};
use crate::code::ConditionCode;
use crate::time::{BootTime, Span};
use crate::{Fact, fact};

/// SYNs that make a suspicion. One client sends that many within three seconds.
const SYNS_MIN: u64 = 3;
/// For how long no attempt must have completed. It outlasts a restart of a quick application.
const STALL: Span = Span::seconds(3);
/// SYNs are forgotten when none has followed for this long.
const MEMORY: Span = Span::seconds(30);
/// Attempts of peers that must fail in a row.
const FAILED_PROBES: u32 = 3;
/// How long a slow application may take to open its port. One that needs longer needs a health check.
const START_MAX: Span = Span::seconds(120);
/// A port that is found closed within this time after a start has not been open yet.
const FIRST_SAMPLE: Span = Span::seconds(3);

/// Why clients of a service are not served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// A local fact explains it.
    Obstacle(Obstacle),
    /// No attempt completes, and neither does that of a peer.
    Unanswered,
    /// No attempt completes, and the accept queue is full.
    Overloaded,
}

impl Fault {
    /// The code, the cause and the next step of its condition.
    #[must_use]
    pub fn describe(self, site: &Site<'_>) -> (ConditionCode, Fact, String) {
        let (node, module, service) = (site.node, site.module, label(site.service));
        match self {
            Self::Obstacle(obstacle) => obstacle.describe(site),
            Self::Unanswered => {
                let cause = fact!(
                    "connections_failing",
                    "no connection to {service} on {node} completes, not even from another server: check the \
                     firewall there",
                    service,
                    node
                );
                (
                    ConditionCode::ConnectionsFailing,
                    cause,
                    format!("farmctl firewall check --module {module}"),
                )
            }
            Self::Overloaded => {
                let cause = fact!(
                    "accept_queue_full",
                    "the accept queue of {service} on {node} is full, and no connection completes: the application \
                     hangs or is overloaded",
                    service,
                    node
                );
                (ConditionCode::AcceptQueueFull, cause, format!("farmctl module show {module}"))
            }
        }
    }
}

/// SYNs without a long pause between them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Series {
    first: BootTime,
    last: BootTime,
    count: u64,
}

impl Series {
    fn extend(&mut self, now: BootTime, count: u64) {
        if self.count == 0 || now.since(self.last) >= MEMORY {
            *self = Self { first: now, last: now, count: 0 };
        }
        if count > 0 {
            (self.last, self.count) = (now, self.count.saturating_add(count));
        }
    }

    fn lasts(&self, now: BootTime) -> bool {
        self.count >= SYNS_MIN && now.since(self.first) >= STALL
    }
}

/// When faults have begun, for the record. No decision depends on it. What a sample shows has happened since the previous
/// sample, so each time is the middle between the two.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Onsets {
    obstacle: BootTime,
    stall: BootTime,
    /// The SYNs of the latest sample that got no answer.
    unanswered: Option<BootTime>,
}

/// What a server knows about one of its services.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ServiceWatch {
    /// The local obstacle, and when it was found.
    obstacle: Option<(Obstacle, BootTime)>,
    /// A connection has completed in spite of it, so something that Farm cannot see may serve the clients.
    refuted: bool,
    /// It has replaced a reported obstacle and refuses all clients, so the fault continues without a grace period.
    continues_fault: bool,
    /// The SYNs since the last completion.
    stall: Series,
    /// The SYNs since the obstacle appeared that were repeated, or that no completion has followed.
    unanswered: Series,
    /// Completions of attempts that an earlier sample has counted as unanswered. They offset later ones, so that handshakes
    /// in flight do not add up.
    late: u64,
    failed_probes: u32,
    /// Peers end their attempts with a reset, which the next sample counts as a completion.
    resets: u64,
    full: bool,
    /// When a client's connection has last completed.
    pub(super) completed_at: BootTime,
    /// The times of the first and the latest sample.
    sampled: Option<(BootTime, BootTime)>,
    onsets: Onsets,
}

impl ServiceWatch {
    /// Takes the increase of the counters, and the local facts. `full` is about the accept queue.
    pub fn observe(&mut self, now: BootTime, counts: ServiceCounts, obstacle: Option<Obstacle>, full: bool) {
        let (first, previous) = self.sampled.unwrap_or((now, now));
        let midway = previous + Span(now.since(previous).0 / 2);
        let completions = counts.completions.saturating_sub(core::mem::take(&mut self.resets));
        // A socket in TIME_WAIT answers a SYN even at a closed port, and the client's reset counts as a completion.
        let is_stray = self.refuses(now) && obstacle.is_some() && completions < counts.attempts / 2;
        // The filter counts a completion before the firewall sees its packet.
        let has_completed = completions > 0 && !is_stray && obstacle != Some(Obstacle::OnlySyns);
        let mut unanswered = 0;
        if self.obstacle.map(|(known, _)| known) == obstacle {
            self.refuted |= has_completed;
            let completed = counts.completions.saturating_add(self.late);
            self.late = completed.saturating_sub(counts.attempts);
            unanswered = counts.attempts.saturating_sub(completed).max(counts.repeats);
            self.unanswered.extend(now, unanswered);
        } else {
            // Otherwise the record would lack the clients that an earlier obstacle has failed before it was reported.
            let is_unreported = self.obstacle(previous).is_some() && self.fault(previous, true).is_none();
            let onset = if is_unreported && self.stall.count > 0 && !has_completed {
                self.onsets.obstacle
            } else {
                midway
            };
            let continues_fault = obstacle.is_some_and(Obstacle::refuses_all)
                && matches!(self.fault(previous, false), Some((Fault::Obstacle(_), _)));
            // The counts may be from before the change, and earlier SYNs say nothing about the new state.
            *self = Self { obstacle: obstacle.map(|obstacle| (obstacle, now)), ..Self::default() };
            (self.onsets.obstacle, self.continues_fault) = (onset, continues_fault);
        }
        (self.full, self.sampled) = (full, Some((first, now)));
        if has_completed {
            self.completed_at = now;
        }
        self.stall.extend(now, counts.attempts.saturating_add(counts.repeats));
        if self.stall.first == now {
            // The previous sample may have had both the last completions and the first failures.
            self.onsets.stall = self.onsets.unanswered.unwrap_or(midway);
        }
        if has_completed || self.stall.count == 0 {
            self.forget_attempts();
        }
        self.onsets.unanswered = (unanswered > 0).then_some(midway);
    }

    /// Takes the time since which the gateway has not answered. The kernel needs seconds to give up on it.
    pub fn date_dead_gateway(&mut self, since: BootTime) {
        if let (Some((Obstacle::DeadGateway(_), _)), Some((first, _))) = (self.obstacle, self.sampled) {
            self.onsets.obstacle = since.max(first);
        }
    }

    /// Forgets the attempts that have not completed.
    pub fn forget_attempts(&mut self) {
        (self.stall, self.onsets.unanswered, self.failed_probes) = (Series::default(), None, 0);
    }

    /// Whether this server turns every attempt away, for lack of a listener or by its firewall.
    #[must_use]
    pub fn refuses(&self, now: BootTime) -> bool {
        self.obstacle(now).is_some_and(|(obstacle, _)| obstacle.refuses_all())
    }

    /// When clients have repeated a SYN or given up, if that was just now.
    #[must_use]
    pub fn last_unanswered(&self, now: BootTime) -> Option<BootTime> {
        let Series { last, count, .. } = self.unanswered;
        (count > 0 && now.since(last) < STALL).then(|| self.onsets.unanswered.unwrap_or(last))
    }

    /// Whether there is a sign of a fault, confirmed or not.
    #[must_use]
    pub fn has_doubt(&self, now: BootTime) -> bool {
        let is_obstructed = self.obstacle(now).is_some_and(|(obstacle, _)| obstacle.grace(false).is_some());
        is_obstructed || self.last_unanswered(now).is_some()
    }

    /// Whether a peer should try to connect.
    #[must_use]
    pub fn wants_probe(&self, now: BootTime) -> bool {
        self.stall.lasts(now) && self.obstacle(now).is_none() && !self.full
    }

    /// Takes the result of the `attempts` that peers have made at once. `answered` is `None` if their failure alone proves nothing.
    pub fn on_probe(&mut self, answered: Option<bool>, attempts: u64) {
        self.resets += attempts;
        // The handshake that has refuted the obstacle may have begun before it.
        let doubted = self.obstacle.filter(|(obstacle, _)| self.refuted && obstacle.refuses_all());
        match answered {
            Some(true) => self.forget_attempts(),
            None if doubted.is_none() => {}
            _ => self.failed_probes = self.failed_probes.saturating_add(1),
        }
        if let Some((_, found)) = doubted.filter(|_| self.failed_probes >= FAILED_PROBES) {
            self.refuted = false;
            // Completions for a longer time were those of served clients.
            if self.completed_at.since(found) > STALL {
                self.onsets.obstacle = self.onsets.stall;
            }
        }
    }

    /// Why clients are not served, and since when.
    #[must_use]
    pub fn fault(&self, now: BootTime, has_application: bool) -> Option<(Fault, BootTime)> {
        if let Some((obstacle, since)) = self.obstacle(now) {
            let is_over = |grace| self.continues_fault || now.since(since) >= grace;
            let is_old = obstacle.grace(has_application).is_some_and(is_over);
            return (is_old || self.clients_fail(now))
                .then_some((Fault::Obstacle(obstacle), self.onsets.obstacle));
        }
        let fault = if self.full { Fault::Overloaded } else { Fault::Unanswered };
        let is_confirmed = self.full || self.failed_probes >= FAILED_PROBES;
        (is_confirmed && self.stall.lasts(now)).then_some((fault, self.onsets.stall))
    }

    /// Whether an obstacle will become a fault if it lasts.
    #[must_use]
    pub fn is_in_grace(&self, now: BootTime, has_application: bool) -> bool {
        self.obstacle(now).is_some_and(|(obstacle, _)| obstacle.grace(has_application).is_some())
            && self.fault(now, has_application).is_none()
    }

    /// Since when the application, which has been up for `age`, may still open its port. `None` once clients fail.
    #[must_use]
    pub fn starting(&self, now: BootTime, age: Span) -> Option<BootTime> {
        let (obstacle, since) = self.obstacle(now)?;
        let may_open = match obstacle {
            Obstacle::NoListener => age < START_MAX,
            Obstacle::ListensElsewhere(_) => self.fault(now, true).is_none(),
            _ => false,
        };
        (may_open && age <= now.since(since) + FIRST_SAMPLE && !self.clients_fail(now)).then_some(since)
    }

    /// Whether clients fail here, and a second source confirms it. Overload is no reason to move them: it would follow them.
    #[must_use]
    pub fn should_give_up(&self, now: BootTime) -> bool {
        self.clients_fail(now) && self.fault(now, false).is_some_and(|(fault, _)| fault != Fault::Overloaded)
    }

    /// Whether nothing suggests that further clients would fail here.
    #[must_use]
    pub fn is_sound(&self, now: BootTime) -> bool {
        self.obstacle(now).is_none() && self.stall.count < SYNS_MIN && !self.full
    }

    pub(super) fn obstacle(&self, now: BootTime) -> Option<(Obstacle, BootTime)> {
        self.obstacle.filter(|_| !self.refuted || self.distant_clients_fail(now))
    }

    /// Without a route, local clients complete while distant ones repeat their SYNs or give up.
    fn distant_clients_fail(&self, now: BootTime) -> bool {
        self.obstacle.is_some_and(|(obstacle, _)| obstacle.spares_local_clients())
            && self.unanswered.lasts(now)
    }

    fn clients_fail(&self, now: BootTime) -> bool {
        self.stall.lasts(now) || self.distant_clients_fail(now)
    }
}
