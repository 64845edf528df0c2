//! Decides which of exactly two voters continues when they lose contact (docs/protocol.md): the one that a router answers.
//!
//! In `exclusive` mode the router's neighbour table is a lock: it holds one MAC address for the arbitration address, so
//! answers reach only the node that claimed it last. Possession is measured by when the answered pings were *sent*,
//! because a pause, a queue or a late answer cannot make that time appear later.
//!
//! Both cannot win. A claim starts within `back` of the sending of the last message that the other server answered, and its
//! first answer comes within `gap` of that. The winner has received nothing for `quiet` before its claim, answers nothing
//! from then on, and has held the lock for `hold`. With k(back + gap) < quiet + hold, k the ratio of the fastest to the
//! slowest clock, the other server's first answer, if it ever gets one, lies within that possession, and breaks it.
//!
//! If both reach the router, the later claim wins. So a node that ranks above its peer starts its claim again for as long as one may
//! start. The argument above holds for its last start.

use core::cmp::Ordering;

use crate::lease::Timing;
use crate::lease::timing::{EPSILON, RATE_ERROR_PERCENT, SILENT_RENEWALS};
use crate::time::{BootTime, Span};
use crate::{Fact, fact};

/// Renewals within which a claim must start, counted from the last answered one: [`Timing::silence`], one renewal
/// between that answer and the peer's last message, and one for the node that claims later.
const BACK_RENEWALS: u64 = 5;
/// Longest gap between two answers, in tenths of a renewal (fast: 40 ms). A stall of this length is tolerated.
const GAP_TENTHS: u64 = 16;
/// Pings within the shortest gap: one may be lost, and the next may be sent or answered late.
const PINGS: u64 = 3;
/// Interval between pings.
const PING: Span = Span(Span::millis(40).0 / PINGS);

/// The timing of a tie-break.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Rules {
    /// How long nothing must arrive from the peer before a claim.
    pub quiet: Span,
    /// Longest time from the last round trip to the start of a claim.
    pub back: Span,
    /// Longest time between two answered pings, and since the last one.
    pub gap: Span,
    /// How long the lock must be held to win.
    pub hold: Span,
    /// Interval between pings.
    pub ping: Span,
}

impl Rules {
    /// Derives the rules from the lease timing.
    #[must_use]
    pub fn of(timing: &Timing) -> Self {
        let gap = Span(timing.beat().0 * GAP_TENTHS / 10);
        let (quiet, back) = (Span(timing.beat().0 * SILENT_RENEWALS), Span(timing.beat().0 * BACK_RENEWALS));
        let stretched = (back + gap).0 * (100 + RATE_ERROR_PERCENT);
        let other = Span::millis(stretched.div_ceil((100 - RATE_ERROR_PERCENT) * 1_000_000));
        let hold = Span(other.0 - quiet.0) + EPSILON;
        Self { quiet, back, gap, hold, ping: PING }
    }
}

/// How the routers decide.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Kind {
    /// A node wins if a router answers its pings. If both nodes reach a router but not each other, both continue.
    Plain,
    /// A router answers only the one that claimed an address last.
    Exclusive,
}

impl Kind {
    /// Whether answers from `count` of `all` routers let a node continue. Two nodes cannot both have a majority.
    #[must_use]
    pub fn suffices(self, count: usize, all: usize) -> bool {
        match self {
            Self::Plain => count > 0,
            Self::Exclusive => count * 2 > all,
        }
    }
}

/// An action that the caller must carry out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Act {
    /// Claim the address at this router, then ping it.
    Claim(usize),
    /// Ping this router.
    Ping(usize),
    /// Record the decision on disk.
    Record,
    /// Continue alone: the decision is durable, and the lock is still held.
    TakeOver,
    /// Remove the record, which was never acted on. Then call [`Decider::refused`].
    Withdraw,
}

/// Why a tie-break was lost, or did not start.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Loss {
    /// No router answered in time: it is down, cut off, or the peer has the address.
    Unanswered,
    /// A router stopped answering, most likely because the peer has claimed the address.
    Interrupted,
    /// The peer claims the address.
    Claimed,
    /// The peer responds again.
    Heard,
    /// There are other voters, or a node is about to become one.
    Ineligible,
}

/// The phase of a tie-break.
///
/// ```text
///  Together ── silence, soon after a round trip ─▶ Claiming ─ held ─▶ Recording ── durable, still held ─▶ Alone
///     ▲                                              │ lost             │ lost, and withdrawn
///     └────────────── a later round trip ─────────── Spent ◀────────────┘
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Phase {
    /// There is nothing to decide, or it is too late to begin.
    Together,
    /// This node pings the routers, and does not answer its peer.
    Claiming {
        /// When it began.
        since: BootTime,
    },
    /// The decision is being written to disk.
    Recording {
        /// When the claim began.
        since: BootTime,
        /// Why the decision must be withdrawn, if it must.
        lost: Option<Loss>,
    },
    /// This node continues without its peer.
    Alone,
    /// The tie-break was lost. Only one claim is allowed per loss of contact.
    Spent {
        /// When the claim began.
        since: BootTime,
        /// Why it was lost.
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

/// The state machine of one node for a tie-break with its peer, over one or more routers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Decider {
    rules: Rules,
    kind: Kind,
    /// This node waits for a moment before it claims, so that two rarely claim at once.
    later: bool,
    /// How this node ranks against its peer.
    rank: Ordering,
    phase: Phase,
    /// When the last message that the peer answered was sent.
    contact: Option<BootTime>,
    heard: BootTime,
    routers: Vec<Possession>,
    /// The number of configured routers, including unused ones.
    all: usize,
    next_ping: BootTime,
}

impl Decider {
    /// Creates a decider that pings `routers` routers. It cannot claim before it has had contact with the peer.
    #[must_use]
    pub fn new(rules: Rules, kind: Kind, routers: usize, later: bool) -> Self {
        Self {
            rules,
            kind,
            later,
            rank: Ordering::Equal,
            phase: Phase::Together,
            contact: None,
            heard: BootTime(0),
            routers: vec![Possession::default(); routers],
            all: routers,
            next_ping: BootTime(0),
        }
    }

    /// Sets the number of configured routers. A majority is counted among `all`, including unused ones.
    #[must_use]
    pub fn of(self, all: usize) -> Self {
        Self { all, ..self }
    }

    /// Sets which node wins if both reach the routers. Nodes that disagree about it may both lose, but never both win.
    pub fn set_rank(&mut self, rank: Ordering) {
        self.rank = rank;
    }

    /// The current phase.
    #[must_use]
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Whether this node must not answer its peer.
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
                let (begin, latest) = (self.heard + self.claim_delay(), self.contact? + self.rules.back);
                (begin.max(now) <= latest).then_some(begin)
            }
            Phase::Claiming { .. } | Phase::Recording { .. } => Some(self.next_ping),
            Phase::Alone | Phase::Spent { .. } => None,
        }
    }

    /// The peer has answered a message that was sent at `sent`.
    pub fn answered(&mut self, sent: BootTime) {
        self.contact = self.contact.max(Some(sent));
        if let Phase::Spent { since, .. } = self.phase
            && sent > since
        {
            self.phase = Phase::Together;
        }
    }

    /// A message of the current generation has arrived from the peer.
    pub fn heard(&mut self, now: BootTime) {
        self.heard = self.heard.max(now);
        self.lose(Loss::Heard);
    }

    /// Another host claims the address at `router`.
    pub fn foreign(&mut self, router: usize) {
        if let Some(router) = self.routers.get_mut(router) {
            router.lost = true;
        }
        // A node that ranks higher may start again, or else loses at its next tick.
        if !self.can_still_win() && self.rank.is_le() {
            self.lose(Loss::Claimed);
        }
    }

    /// `router` has answered the ping that was sent at `sent`.
    pub fn pong(&mut self, router: usize, sent: BootTime, now: BootTime) {
        let (Some(since), gap) = (self.since(), self.rules.gap) else { return };
        let sent = if planted!(PossessionByReceipt) { now } else { sent };
        let Some(router) = self.routers.get_mut(router).filter(|r| !r.lost && sent >= since) else { return };
        match router.first {
            // Claims are repeated, and one of them may have taken the lock back from a peer that holds it.
            None if now.since(since) > gap && !planted!(GapIgnored) => router.lost = true,
            None => router.first = Some(sent),
            // The gap between the two pings is too long to prove that the lock was held in between.
            Some(_) if sent.since(router.last) > gap && !planted!(GapIgnored) => router.lost = true,
            Some(_) => {}
        }
        router.last = router.last.max(sent);
    }

    /// Returns the actions that are due. `eligible`: only this node and its peer vote, and the routers are known to
    /// work as locks.
    pub fn tick(&mut self, now: BootTime, eligible: bool) -> Vec<Act> {
        match self.phase {
            Phase::Together if eligible && self.may_begin(now) => self.begin(now),
            Phase::Claiming { .. } if self.insists(now) => self.begin(now),
            Phase::Claiming { since } => self.tick_claiming(now, since),
            Phase::Recording { .. } => {
                self.expire_routers(now);
                self.ping(now)
            }
            Phase::Together | Phase::Alone | Phase::Spent { .. } => Vec::new(),
        }
    }

    /// The decision is durable: takes over, or withdraws it. The peer gets no answer until a withdrawal is durable
    /// ([`Decider::refused`]), because this node would act on the record after a restart, and the peer must not have
    /// won in the meantime.
    pub fn recorded(&mut self, now: BootTime) -> Vec<Act> {
        let Phase::Recording { since, lost } = self.phase else { return Vec::new() };
        self.expire_routers(now);
        let Some(loss) = lost.or((!self.wins(now)).then(|| self.timeout_reason())) else {
            self.phase = Phase::Alone;
            return vec![Act::TakeOver];
        };
        self.phase = Phase::Recording { since, lost: Some(loss) };
        if planted!(AnswerBeforeWithdrawn) {
            self.refused();
        }
        vec![Act::Withdraw]
    }

    /// No record is on disk: the decision was refused because there are other voters, or it was withdrawn.
    pub fn refused(&mut self) {
        self.phase = match self.phase {
            Phase::Claiming { since } | Phase::Recording { since, lost: None } => {
                Phase::Spent { since, loss: Loss::Ineligible }
            }
            Phase::Recording { since, lost: Some(loss) } => Phase::Spent { since, loss },
            phase @ (Phase::Together | Phase::Alone | Phase::Spent { .. }) => phase,
        };
    }

    fn claim_delay(&self) -> Span {
        self.rules.quiet + if self.later && self.rank.is_eq() { self.rules.ping } else { Span::ZERO }
    }

    fn may_begin(&self, now: BootTime) -> bool {
        let in_time = self.contact.is_some_and(|at| now.since(at) <= self.rules.back || planted!(LateClaim));
        in_time && now.since(self.heard) >= self.claim_delay()
    }

    fn insists(&self, now: BootTime) -> bool {
        self.rank.is_gt() && self.may_begin(now) && (now >= self.next_ping || !self.can_still_win())
    }

    fn begin(&mut self, now: BootTime) -> Vec<Act> {
        self.phase = Phase::Claiming { since: now };
        self.routers.fill(Possession::default());
        self.next_ping = now;
        self.ping(now)
    }

    fn tick_claiming(&mut self, now: BootTime, since: BootTime) -> Vec<Act> {
        self.expire_routers(now);
        if !self.can_still_win() {
            self.phase = Phase::Spent { since, loss: self.timeout_reason() };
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
            // If a router stops answering, this node has lost the lock, and must not claim it again.
            let claims = self.kind == Kind::Exclusive && (router.first.is_none() || planted!(ClaimAgain));
            if claims { Act::Claim(number) } else { Act::Ping(number) }
        };
        asked.map(act).collect()
    }

    /// A router that did not answer in time counts as lost.
    fn expire_routers(&mut self, now: BootTime) {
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

    fn can_still_win(&self) -> bool {
        self.suffices(self.routers.iter().filter(|r| !r.lost).count())
    }

    /// The reason for a loss when too few routers answer.
    fn timeout_reason(&self) -> Loss {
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
    /// Why the tie-break was lost, if `phase` says that it was.
    #[must_use]
    pub const fn of(phase: Phase) -> Option<Self> {
        match phase {
            Phase::Spent { loss, .. } => Some(loss),
            Phase::Together | Phase::Claiming { .. } | Phase::Recording { .. } | Phase::Alone => None,
        }
    }

    /// The reason, for messages.
    #[must_use]
    pub fn text(self) -> Fact {
        match self {
            Self::Unanswered => fact!("contest_unanswered", "no router answered"),
            Self::Interrupted => {
                fact!(
                    "contest_interrupted",
                    "the routers stopped answering, most likely because the other server has \
                     claimed the address"
                )
            }
            Self::Claimed => fact!("contest_claimed", "another server has claimed the address"),
            Self::Heard => fact!("contest_heard", "the other server responds again"),
            Self::Ineligible => {
                fact!("contest_ineligible", "there are other voters, or another node is about to become one")
            }
        }
    }
}
