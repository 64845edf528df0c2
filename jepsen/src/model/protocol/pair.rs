//! Takeover by one of two voters (docs/protocol.md), including the log. Only the first two nodes may take over.
//!
//! The tie-break is abstract: the holder of the lock wins, and its peer cannot win until the holder has answered it
//! again. [`crate::model::two`] checks that. This model checks the effect on entries, votes and leases.
//!
//! ```text
//! Together ─ claims ─▶ Claiming ─ wins, eligible ───▶ Writing ─ durable ─▶ Written ─ holds still ─▶ Alone
//!    ▲                    │ loses                                             │ loses
//!    ├────────────────────┘                                                   ▼
//!    └─────────────────────────────── taken back ───────────────────────── Undoing
//! ```
//! A restarted node resumes its takeover if the record is on disk. A node that learns of a higher generation sets its
//! log aside.

use core::fmt;

use farm_core::id::{Generation, NodeId};
use farm_core::planted::{Bug, is_planted};

use super::config::Config;
use super::setup::{generation, generation_of};
use super::state::State;

/// A node's stage in a takeover.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Stage {
    /// It works with its peer, or waits for it.
    Together,
    /// It has claimed the lock.
    Claiming,
    /// It holds the lock, and is writing its decision to disk.
    Writing,
    /// It is written down.
    Written,
    /// That is being taken back.
    Undoing,
    /// It has taken over.
    Alone,
    /// The same, while it is still being written down. Only where that is planted.
    Hasty,
    /// It has learned that its peer took over, and no longer takes part.
    Overruled,
}

/// The takeover state of both nodes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Pair {
    /// Each of them.
    pub stages: [Stage; 2],
    /// The number of log entries that each node has acknowledged.
    told: [u8; 2],
    /// The node that has won the lock and has not answered its peer since.
    pub lock: Option<u8>,
    /// The id of the longest log that any node knew to be committed. Its commands were acknowledged.
    pub acknowledged: u16,
}

impl Pair {
    /// Nothing has happened.
    pub const FIRST: Self =
        Self { stages: [Stage::Together; 2], told: [u8::MAX; 2], lock: None, acknowledged: 0 };

    /// How `node` stands.
    #[must_use]
    pub fn stage(&self, node: u8) -> Stage {
        self.stages.get(usize::from(node)).copied().unwrap_or(Stage::Together)
    }

    /// Whether `node` has taken over.
    #[must_use]
    pub fn is_alone(&self, node: u8) -> bool {
        matches!(self.stage(node), Stage::Alone | Stage::Hasty)
    }

    /// Whether renewals between the two stay unanswered. A message from the peer ends a tie-break without a takeover.
    #[must_use]
    pub fn is_silent(&self, node: u8, elector: u8) -> bool {
        let between = node != elector && node < 2 && elector < 2;
        between && (self.in_tie_break(node) || self.in_tie_break(elector))
    }

    /// Whether `node` has claimed the lock and not yet given up.
    fn in_tie_break(&self, node: u8) -> bool {
        match self.stage(node) {
            Stage::Claiming | Stage::Writing | Stage::Written => true,
            Stage::Undoing => !is_planted(Bug::AnswerBeforeWithdrawn),
            Stage::Together | Stage::Alone | Stage::Hasty | Stage::Overruled => false,
        }
    }

    /// Whether no answer of Raft's may leave `node`.
    fn is_muted(&self, node: u8) -> bool {
        self.in_tie_break(node) && !is_planted(Bug::NoMute)
    }

    /// The generation that `node` speaks for.
    #[must_use]
    pub fn generation(&self, node: u8) -> Generation {
        if self.is_alone(node) { generation_of(NodeId(u64::from(node) + 1)) } else { generation() }
    }

    /// Whether `to` takes what `from` sends.
    #[must_use]
    pub fn admits(&self, from: u8, to: u8) -> bool {
        let same = self.generation(from) == self.generation(to) || is_planted(Bug::OldGeneration);
        same && [from, to].iter().all(|n| self.stage(*n) != Stage::Overruled)
    }

    /// Whether `to` answers `from`.
    #[must_use]
    pub fn answers(&self, from: u8, to: u8) -> bool {
        self.admits(from, to) && !self.is_muted(to)
    }

    /// Whether `node` counts what others answer.
    #[must_use]
    pub fn counts(&self, node: u8) -> bool {
        !self.is_muted(node) || is_planted(Bug::CountInTieBreak)
    }

    /// Whether `node` answers itself in the place of `other`.
    #[must_use]
    pub fn overrules(&self, node: u8, other: u8) -> bool {
        self.is_alone(node) && other < 2 && other != node
    }

    /// Up to which entry others may count what `node` keeps.
    #[must_use]
    pub fn told(&self, node: u8) -> usize {
        self.told.get(usize::from(node)).map_or(usize::MAX, |told| usize::from(*told))
    }

    /// The log of `node` was cut behind the entry `len`.
    pub fn cut(&mut self, node: u8, len: u8) {
        if let Some(told) = self.told.get_mut(usize::from(node)).filter(|told| **told < u8::MAX) {
            *told = len.min(*told);
        }
    }

    /// `node`, with `len` entries in its log, confirms nothing more from now on, or everything again.
    pub fn go(&mut self, node: u8, stage: Stage, len: u8) {
        let place = usize::from(node);
        self.stages[place] = stage;
        let silent = self.is_muted(node) || (self.is_alone(node) && !is_planted(Bug::OldGeneration));
        self.told[place] = if silent { self.told[place].min(len) } else { u8::MAX };
        let free = !self.in_tie_break(node) && !self.is_alone(node);
        self.lock = self.lock.filter(|holder| *holder != node || !free);
    }
}

/// A step of a takeover.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    /// A node claims the lock. From now on it answers nothing.
    Claim,
    /// It has held the lock long enough, and its log allows a takeover.
    Win,
    /// The decision is durable.
    Written,
    /// It still holds the lock, and acts.
    Act,
    /// It does not, or has heard its peer.
    Lose,
    /// The decision is taken back.
    TakenBack,
    /// It learns that its peer has taken over.
    Hear,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Claim => "claims the lock",
            Self::Win => "wins it, and writes that down",
            Self::Written => "has written it down",
            Self::Act => "goes on alone",
            Self::Lose => "loses the contest",
            Self::TakenBack => "has taken back what it wrote",
            Self::Hear => "hears that it was overruled",
        })
    }
}

/// The takeover steps that are enabled for `node`.
pub fn parts(state: &State, config: &Config, node: u8) -> Vec<Part> {
    let pair = &state.pair;
    if node > 1 || config.survivors == 0 {
        return Vec::new();
    }
    let may = config.survivors & 1 << node != 0;
    let overruled = pair.is_alone(1 - node) && !pair.is_alone(node) && pair.stage(node) != Stage::Overruled;
    let mut parts = match pair.stage(node) {
        Stage::Together if may && pair.lock.is_none() => vec![Part::Claim],
        Stage::Claiming => vec![Part::Win, Part::Lose],
        Stage::Writing if is_planted(Bug::ActBeforeRecord) => vec![Part::Written, Part::Act],
        Stage::Writing | Stage::Hasty => vec![Part::Written],
        Stage::Written => vec![Part::Act, Part::Lose],
        Stage::Undoing => vec![Part::TakenBack],
        Stage::Together | Stage::Alone | Stage::Overruled => Vec::new(),
    };
    parts.extend(overruled.then_some(Part::Hear));
    parts
}
