//! Decides which of exactly two voters continues when they lose contact (docs/protocol.md): the one that a router answers.
//!
//! In `exclusive` mode the router's neighbour table is a lock: it holds one link address for the arbitration address, so
//! that answers reach only the last node that claimed it. Possession is measured by when pings that were answered had been
//! *sent*: whatever a pause, a queue or a late answer pretends, the sending lies before.
//!
//! Both cannot win. A claim starts within `back` of the sending of the last message that the other server answered, and its
//! first answer comes within `gap` of that. The winner has received nothing for `quiet` before its claim, answers nothing
//! from then on, and has held the lock for `hold`. With k(back + gap) < quiet + hold, k the ratio of the fastest to the
//! slowest clock, the other server's first answer, if it ever gets one, lies within that possession, and breaks it.

use crate::lease::Timing;
use crate::lease::timing::{EPSILON, RATE_ERROR_PERCENT};
use crate::time::{BootTime, Span};

/// Renewals within which a claim must start, from the last one that was answered: [`Timing::silence`], one renewal between
/// that answer and the last word of the peer, and one for the node that waits.
const BACK_RENEWALS: u64 = 5;
/// Gap between two answers, in tenths of a renewal (fast: 40 ms): for so long a machine may keep this node waiting.
const GAP_TENTHS: u64 = 16;
/// Pings in the shortest gap: one may be lost, and the next one leave or be answered late.
const PINGS: u64 = 3;
/// Between two pings.
const PING: Span = Span(Span::millis(40).0 / PINGS);

/// Lengths of time of a contest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Rules {
    /// The peer is not heard for so long before a claim.
    pub quiet: Span,
    /// A claim starts so long after the last round trip at the latest.
    pub back: Span,
    /// Between two pings that were answered, and since the last one, at most.
    pub gap: Span,
    /// How long the lock is held before anything is done by it.
    pub hold: Span,
    /// Between two pings.
    pub ping: Span,
}

impl Rules {
    /// Those of a timing.
    #[must_use]
    pub fn of(timing: &Timing) -> Self {
        let gap = Span(timing.renewal.0 * GAP_TENTHS / 10);
        let (quiet, back) = (timing.silence(), Span(timing.renewal.0 * BACK_RENEWALS));
        let stretched = (back + gap).0 * (100 + RATE_ERROR_PERCENT);
        let other = Span::millis(stretched.div_ceil((100 - RATE_ERROR_PERCENT) * 1_000_000));
        let hold = Span(other.0 - quiet.0) + EPSILON;
        Self { quiet, back, gap, hold, ping: PING }
    }
}

/// What makes the decision.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Kind {
    /// A router answers a ping. Both sides may reach one and not each other: then both go on.
    Plain,
    /// A router answers only the one that claimed an address last.
    Exclusive,
}

impl Kind {
    /// Whether `count` answers of `all` routers let a node go on. Two nodes never have a majority each.
    #[must_use]
    pub fn suffices(self, count: usize, all: usize) -> bool {
        match self {
            Self::Plain => count > 0,
            Self::Exclusive => count * 2 > all,
        }
    }
}

/// What is to be done.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Act {
    /// Claim the address at this router, then ping it.
    Claim(usize),
    /// Ping this router.
    Ping(usize),
    /// Write the decision down.
    Record,
    /// Go on alone: it is written down, and still holds.
    TakeOver,
    /// Take back what was written down: nothing was done by it. Then [`Decider::refused`].
    Withdraw,
}

/// Why a contest was lost, or none begun.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Loss {
    /// No router answered in time: it is down, cut off, or the peer has the address.
    Unanswered,
    /// A router answered, and then no more: most likely the peer has claimed the address.
    Interrupted,
    /// The peer claims the address.
    Claimed,
    /// The peer was heard after all.
    Heard,
    /// Others vote, or are about to.
    Ineligible,
}

/// Where a contest stands.
///
/// ```text
///  Together ── silence, soon after a round trip ─▶ Contest ── held ─▶ Recording ── durable, still held ─▶ Alone
///     ▲                                              │ lost             │ lost, and taken back
///     └────────────── a later round trip ─────────── Spent ◀────────────┘
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Phase {
    /// There is nothing to decide, or it is too late to begin.
    Together,
    /// Since then nothing is answered to the peer, and the routers are asked.
    Claiming {
        /// When it began.
        since: BootTime,
    },
    /// The decision is being written down.
    Recording {
        /// When the contest began.
        since: BootTime,
        /// Why it must be taken back.
        lost: Option<Loss>,
    },
    /// This node continues without its peer.
    Alone,
    /// The one claim of this loss of contact is used up.
    Spent {
        /// When it began.
        since: BootTime,
        /// Why.
        loss: Loss,
    },
}

/// What a router has answered.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
struct Possession {
    /// When the first answered ping was sent.
    first: Option<BootTime>,
    /// When the last answered one was sent.
    last: BootTime,
    lost: bool,
}

/// The contest of one node with one peer over one or more routers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Decider {
    rules: Rules,
    kind: Kind,
    /// This node waits for a moment before it claims, so that two rarely claim at once.
    later: bool,
    phase: Phase,
    /// When the last message that the peer answered was sent.
    contact: Option<BootTime>,
    heard: BootTime,
    routers: Vec<Possession>,
    /// As many as there are with those that are not asked.
    all: usize,
    next_ping: BootTime,
}

impl Decider {
    /// A node that has heard nothing yet: it has to, before it can claim anything. `routers`: how many are asked.
    #[must_use]
    pub fn new(rules: Rules, kind: Kind, routers: usize, later: bool) -> Self {
        Self {
            rules,
            kind,
            later,
            phase: Phase::Together,
            contact: None,
            heard: BootTime(0),
            routers: vec![Possession::default(); routers],
            all: routers,
            next_ping: BootTime(0),
        }
    }

    /// There are `all` routers, of which some are not asked: it takes a majority of all of them.
    #[must_use]
    pub fn of(self, all: usize) -> Self {
        Self { all, ..self }
    }

    /// Where it stands.
    #[must_use]
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Whether no answer may leave for the peer.
    #[must_use]
    pub fn muted(&self) -> bool {
        match self.phase {
            Phase::Claiming { .. } | Phase::Recording { .. } | Phase::Alone => true,
            Phase::Together | Phase::Spent { .. } => false,
        }
    }

    /// Whether `router` is asked, and answers.
    #[must_use]
    pub fn holds(&self, router: usize, now: BootTime) -> bool {
        self.routers.get(router).is_some_and(|r| {
            let fresh = now.since(r.last) <= self.rules.gap || planted!(GapIgnored);
            r.first.is_some() && !r.lost && fresh
        })
    }

    /// When [`Decider::tick`] is due; `None`: not before something else happens.
    #[must_use]
    pub fn due(&self, now: BootTime) -> Option<BootTime> {
        match self.phase {
            Phase::Together => {
                let (begin, latest) = (self.heard + self.patience(), self.contact? + self.rules.back);
                (begin.max(now) <= latest).then_some(begin)
            }
            Phase::Claiming { .. } | Phase::Recording { .. } => Some(self.next_ping),
            Phase::Alone | Phase::Spent { .. } => None,
        }
    }

    /// The peer answered what was sent to it then.
    pub fn answered(&mut self, sent: BootTime) {
        self.contact = self.contact.max(Some(sent));
        if let Phase::Spent { since, .. } = self.phase
            && sent > since
        {
            self.phase = Phase::Together;
        }
    }

    /// Something of the peer's came, of this generation.
    pub fn heard(&mut self, now: BootTime) {
        self.heard = self.heard.max(now);
        self.lose(Loss::Heard);
    }

    /// Another host claims the address at `router`.
    pub fn foreign(&mut self, router: usize) {
        if let Some(router) = self.routers.get_mut(router) {
            router.lost = true;
        }
        if !self.possible() {
            self.lose(Loss::Claimed);
        }
    }

    /// `router` answered the ping that was sent to it then.
    pub fn pong(&mut self, router: usize, sent: BootTime, now: BootTime) {
        let (Some(since), gap) = (self.since(), self.rules.gap) else { return };
        let sent = if planted!(PossessionByReceipt) { now } else { sent };
        let Some(router) = self.routers.get_mut(router).filter(|r| !r.lost && sent >= since) else { return };
        match router.first {
            // Claims are repeated, and one of them may have taken the lock back from a peer that holds it.
            None if now.since(since) > gap && !planted!(GapIgnored) => router.lost = true,
            None => router.first = Some(sent),
            // An answer to a ping that was sent too long after the one before proves nothing of what lay between.
            Some(_) if sent.since(router.last) > gap && !planted!(GapIgnored) => router.lost = true,
            Some(_) => {}
        }
        router.last = router.last.max(sent);
    }

    /// What is due. `eligible`: exactly this node and its peer vote, and the routers are known to work as locks.
    pub fn tick(&mut self, now: BootTime, eligible: bool) -> Vec<Act> {
        match self.phase {
            Phase::Together if eligible && self.may_begin(now) => self.begin(now),
            Phase::Claiming { since } => self.contest(now, since),
            Phase::Recording { .. } => {
                self.forfeit(now);
                self.ping(now)
            }
            Phase::Together | Phase::Alone | Phase::Spent { .. } => Vec::new(),
        }
    }

    /// The decision is written down: it holds, or is taken back. Until that is durable ([`Decider::refused`]), the peer gets
    /// no answer, because this node acts by the record after a restart, and the peer must not have won in the meantime.
    pub fn recorded(&mut self, now: BootTime) -> Vec<Act> {
        let Phase::Recording { since, lost } = self.phase else { return Vec::new() };
        self.forfeit(now);
        let Some(loss) = lost.or((!self.wins(now)).then(|| self.silence())) else {
            self.phase = Phase::Alone;
            return vec![Act::TakeOver];
        };
        self.phase = Phase::Recording { since, lost: Some(loss) };
        if planted!(AnswerBeforeWithdrawn) {
            self.refused();
        }
        vec![Act::Withdraw]
    }

    /// Nothing is written down: the decision must not be made, for others vote, too, or it is taken back.
    pub fn refused(&mut self) {
        self.phase = match self.phase {
            Phase::Claiming { since } | Phase::Recording { since, lost: None } => {
                Phase::Spent { since, loss: Loss::Ineligible }
            }
            Phase::Recording { since, lost: Some(loss) } => Phase::Spent { since, loss },
            phase @ (Phase::Together | Phase::Alone | Phase::Spent { .. }) => phase,
        };
    }

    fn patience(&self) -> Span {
        self.rules.quiet + if self.later { self.rules.ping } else { Span::ZERO }
    }

    fn may_begin(&self, now: BootTime) -> bool {
        let in_time = self.contact.is_some_and(|at| now.since(at) <= self.rules.back || planted!(LateClaim));
        in_time && now.since(self.heard) >= self.patience()
    }

    fn begin(&mut self, now: BootTime) -> Vec<Act> {
        self.phase = Phase::Claiming { since: now };
        self.routers.fill(Possession::default());
        self.next_ping = now;
        self.ping(now)
    }

    fn contest(&mut self, now: BootTime, since: BootTime) -> Vec<Act> {
        self.forfeit(now);
        if !self.possible() {
            self.phase = Phase::Spent { since, loss: self.silence() };
            return Vec::new();
        }
        let mut acts = self.ping(now);
        if self.wins(now) {
            self.phase = Phase::Recording { since, lost: None };
            acts.push(Act::Record);
        }
        acts
    }

    fn ping(&mut self, now: BootTime) -> Vec<Act> {
        if now < self.next_ping {
            return Vec::new();
        }
        self.next_ping = now + self.rules.ping;
        let asked = self.routers.iter().enumerate().filter(|(_, router)| !router.lost);
        let act = |(number, router): (usize, &Possession)| {
            // A node that was answered once and is not any more has lost the lock, and must not take it back.
            let claims = self.kind == Kind::Exclusive && (router.first.is_none() || planted!(ClaimAgain));
            if claims { Act::Claim(number) } else { Act::Ping(number) }
        };
        asked.map(act).collect()
    }

    /// A router that did not answer in time counts as lost.
    fn forfeit(&mut self, now: BootTime) {
        let (Some(since), gap) = (self.since(), self.rules.gap) else { return };
        for router in self.routers.iter_mut().filter(|_| !planted!(GapIgnored)) {
            let last = router.first.map_or(since, |_| router.last);
            router.lost |= now.since(last) > gap;
        }
    }

    fn wins(&self, now: BootTime) -> bool {
        let hold = if planted!(NoHold) { Span::ZERO } else { self.rules.hold };
        let held = |number: &usize| {
            let router = &self.routers[*number];
            self.holds(*number, now) && router.first.is_some_and(|first| router.last.since(first) >= hold)
        };
        self.suffices((0..self.routers.len()).filter(held).count())
    }

    fn possible(&self) -> bool {
        self.suffices(self.routers.iter().filter(|r| !r.lost).count())
    }

    /// What it means that too few routers answer.
    fn silence(&self) -> Loss {
        let answered = self.routers.iter().any(|router| router.first.is_some());
        if answered { Loss::Interrupted } else { Loss::Unanswered }
    }

    fn suffices(&self, count: usize) -> bool {
        self.kind.suffices(count, self.all)
    }

    fn since(&self) -> Option<BootTime> {
        match self.phase {
            Phase::Claiming { since } | Phase::Recording { since, .. } => Some(since),
            Phase::Together | Phase::Alone | Phase::Spent { .. } => None,
        }
    }

    fn lose(&mut self, loss: Loss) {
        self.phase = match self.phase {
            Phase::Claiming { since } => Phase::Spent { since, loss },
            Phase::Recording { since, lost } => Phase::Recording { since, lost: lost.or(Some(loss)) },
            phase @ (Phase::Together | Phase::Alone | Phase::Spent { .. }) => phase,
        };
    }
}

impl Loss {
    /// Why the contest of `phase` was lost, if it was.
    #[must_use]
    pub const fn of(phase: Phase) -> Option<Self> {
        match phase {
            Phase::Spent { loss, .. } => Some(loss),
            Phase::Together | Phase::Claiming { .. } | Phase::Recording { .. } | Phase::Alone => None,
        }
    }

    /// In words.
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::Unanswered => "no router answered",
            Self::Interrupted => {
                "the routers stopped answering, most likely because the other server has claimed the address"
            }
            Self::Claimed => "another server has claimed the address",
            Self::Heard => "the other server responds again",
            Self::Ineligible => "there are other voters, or another node is about to become one",
        }
    }
}
