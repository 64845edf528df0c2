//! A server's side of a standby module: when it claims and releases the lock, and which role its scripts have.

use super::{KILL_AFTER, Standby, StandbyEntry};
use crate::id::NodeId;
use crate::life::Duty;
use crate::model::{Module, Readiness};
use crate::time::BootTime;

/// What a server knows about itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Situation {
    /// The server.
    pub me: NodeId,
    /// Read before the state, because a lease for the epoch of a fence must not be paired with an earlier state.
    pub has_lease: bool,
    /// The module is started, and neither stops nor waits.
    pub stays: bool,
    /// `start_both` has finished, and the checks for all servers pass.
    pub is_prepared: bool,
    /// Processes of `start_prim` may exist.
    pub runs: bool,
    /// Neither maintenance nor its weight keeps clients away.
    pub is_eligible: bool,
    /// No other server could take over.
    pub is_alone: bool,
}

/// What a server has to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Orders {
    /// [`Duty::Prim`] or [`Duty::Second`]; `None` while the active server is being chosen.
    pub role: Option<Duty>,
    /// To be proposed until the orders change.
    pub entry: Option<StandbyEntry>,
    /// Set once `stop_after` has passed: when to kill what is left of the application.
    pub kill_at: Option<BootTime>,
}

/// What a server remembers between two decisions.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Tenure {
    /// Of the claim that is wanted or held.
    token: Option<u64>,
    next_token: u64,
    /// When it last had both a lease and a lock without a fence.
    entitled_at: BootTime,
    kill_at: Option<BootTime>,
    was_willing: bool,
    /// It has failed as the chosen server, and is not ready again until another one was chosen.
    yields: bool,
}

impl Tenure {
    /// `first_token` must be above the tokens of earlier runs. `adopted` is the token under which a running application was started.
    #[must_use]
    pub const fn new(now: BootTime, first_token: u64, adopted: Option<u64>) -> Self {
        Self {
            token: adopted,
            next_token: first_token,
            entitled_at: now,
            kill_at: None,
            was_willing: false,
            yields: false,
        }
    }

    /// The token that has to be saved before `start_prim` runs.
    #[must_use]
    pub const fn token(&self) -> Option<u64> {
        self.token
    }

    /// Decides again. An exclusive module needs that at short intervals, because nothing reports the end of a lease.
    pub fn decide(&mut self, now: BootTime, module: &Module, own: &Situation) -> Orders {
        match module.exclusive() {
            Some(standby) => self.decide_exclusive(now, standby, own),
            None => Orders { role: role_by_buckets(module, own.me), ..Orders::default() },
        }
    }

    fn decide_exclusive(&mut self, now: BootTime, standby: &Standby, own: &Situation) -> Orders {
        let lock = standby.lock.filter(|lock| lock.node == own.me && Some(lock.token) == self.token);
        let is_entitled =
            own.has_lease && lock.is_some_and(|lock| lock.fence.is_none() || planted!(FenceIgnored));
        if is_entitled {
            self.entitled_at = now;
        }
        let deadline = self.entitled_at + standby.settings.stop_after.unwrap_or_default();
        let is_late = now >= deadline && !planted!(RunsWithoutLease);
        self.kill_at = self.kill_at.or(is_late.then_some(deadline + KILL_AFTER)).filter(|_| own.runs);

        let is_chosen = standby.chosen == Some(own.me);
        // A restart in place keeps the lock.
        let is_willing = own.stays && (own.is_prepared || lock.is_some());
        let has_failed = std::mem::replace(&mut self.was_willing, is_willing) && !is_willing;
        self.yields = (self.yields || has_failed) && is_chosen && !own.is_alone;
        let is_ready = is_willing && !self.yields;
        if !own.runs {
            self.token = (is_chosen && is_ready).then(|| self.token.unwrap_or_else(|| self.draw_token()));
        }

        let is_prim = if own.runs {
            // A state without this claim may be an old one, which is replayed after a restart of the daemon.
            self.kill_at.is_none() && (is_chosen || lock.is_none())
        } else {
            (is_entitled || planted!(StartsUnclaimed)) && self.token.is_some()
        };
        let is_vacant = is_chosen || standby.chosen.is_none_or(|chosen| !standby.ready.contains(&chosen));
        let may_become = is_vacant && own.has_lease && own.is_eligible && !own.runs && !self.yields;
        let role = if is_prim { Some(Duty::Prim) } else { (!may_become).then_some(Duty::Second) };
        Orders { role, entry: self.entry(standby, own, is_ready), kill_at: self.kill_at }
    }

    fn draw_token(&mut self) -> u64 {
        self.next_token += 1;
        self.next_token
    }

    fn entry(&self, standby: &Standby, own: &Situation, is_ready: bool) -> Option<StandbyEntry> {
        if standby.ready.contains(&own.me) != is_ready {
            return Some(StandbyEntry::Ready(own.me, is_ready));
        }
        match standby.lock {
            Some(lock) => {
                let is_unused = lock.node == own.me && !own.runs && Some(lock.token) != self.token;
                is_unused.then_some(StandbyEntry::Release(lock.token))
            }
            None => {
                let token = self.token.filter(|_| standby.chosen == Some(own.me));
                token.map(|token| StandbyEntry::Claim(own.me, token))
            }
        }
    }
}

/// Without `start_prim`, the role follows the clients.
fn role_by_buckets(module: &Module, me: NodeId) -> Option<Duty> {
    let owner = module.assignment.first()?.loser()?;
    (module.readiness(owner) != Readiness::Closed).then_some(if owner == me {
        Duty::Prim
    } else {
        Duty::Second
    })
}
