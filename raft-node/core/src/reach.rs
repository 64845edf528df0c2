//! Whether clients can reach a node. Nodes probe each other's virtual IPs over the clients' path (switch, filter,
//! guard, return route), and report the results in every renewal ([`Reach`]). A node that no other node reaches loses
//! its clients, if another node can serve them.
//!
//! ```text
//!           an answer                        PATIENCE requests without one
//!  Asked ───────────────▶ Reached ◀──────────────────────────────────────▶ Lost
//!    │ GRACE requests without one ▶ Never reached ── an answer ──▶ Reached
//! ```

use std::collections::{BTreeMap, BTreeSet};

use crate::id::NodeId;
use crate::service::Standings;

/// Unanswered requests in a row after which a node is lost: as many as renewals.
pub const PATIENCE: u32 = 3;
/// Requests after which one that has never answered counts as unreachable from the start: half as long as a node waits for
/// its first clients.
pub const GRACE: u32 = 10;

/// After so many answers in a row all is forgiven: some minutes.
const FORGIVEN: u32 = 2_400;
/// One that came back so often gets 2^4 = 16 times as many requests (fast: 1.2 s).
const RELAPSES_MAX: u32 = 4;

/// What a node finds out by asking the others.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Reach {
    /// They answer.
    pub reached: BTreeSet<NodeId>,
    /// They did, and do not any more.
    pub lost: BTreeSet<NodeId>,
    /// They never did: something is wrong from the start, or they do not answer pings.
    pub never: BTreeSet<NodeId>,
    /// This node's own service network is down: it can say nothing about others.
    pub down: bool,
    /// Whether this node serves the clients that reach it.
    pub standings: Standings,
}

/// Whether clients reach a node, as the others together see it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Reachability {
    /// At least one node reaches it.
    Reached,
    /// It is not probed: it has no virtual IP, or no other node can probe it.
    Unknown,
    /// It has never been reached.
    Unproven,
    /// It is no longer reached, or its own network is down.
    Unreached,
}

/// Whether clients reach `node`, according to the latest reports. Reports of a node whose own network is down are
/// ignored, because all its probes fail. A node that sends no reports does not answer probes either.
#[must_use]
pub fn judge(node: NodeId, said: &BTreeMap<NodeId, Reach>) -> Reachability {
    judge_without(node, node, said)
}

/// The same without the report of `accused`. After a switch failure, the last node to notice still reports the others
/// as reachable, and must not lose its clients for that.
#[must_use]
pub fn judge_without(node: NodeId, accused: NodeId, said: &BTreeMap<NodeId, Reach>) -> Reachability {
    match said.get(&node) {
        None => return Reachability::Unknown,
        Some(own) if own.down => return Reachability::Unreached,
        Some(_) => {}
    }
    let counts = |id: NodeId, reach: &Reach| id != node && id != accused && !reach.down;
    let others = || said.iter().filter(|(id, reach)| counts(**id, reach)).map(|(_, reach)| reach);
    if others().any(|o| o.reached.contains(&node)) {
        Reachability::Reached
    } else if others().any(|o| o.lost.contains(&node)) {
        Reachability::Unreached
    } else if others().any(|o| o.never.contains(&node)) {
        Reachability::Unproven
    } else {
        Reachability::Unknown
    }
}

/// The probes of one node, by target and link.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Asker<Link> {
    asked: BTreeMap<(NodeId, Link), Asked>,
}

impl<Link> Default for Asker<Link> {
    fn default() -> Self {
        Self { asked: BTreeMap::new() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Asked {
    /// In a row.
    unanswered: u32,
    has_answered: bool,
    /// Answers in a row.
    answers: u32,
    /// How often it answered again after it was lost.
    relapses: u32,
    /// It was not asked for a while, and has not answered since.
    rested: bool,
}

impl Asked {
    /// The newest probe does not count, because its answer may be in flight. A flapping node is allowed more lost
    /// probes each time, so that its clients do not move back and forth.
    fn is_missing(self) -> bool {
        let patience = PATIENCE << self.relapses.min(RELAPSES_MAX);
        self.unanswered > if self.has_answered && !self.rested { patience } else { GRACE }
    }
}

impl<Link: Ord + Copy> Asker<Link> {
    /// A request leaves for `node`. Returns whether no earlier one is unanswered.
    pub fn ask(&mut self, node: NodeId, link: Link) -> bool {
        let asked = self.asked.entry((node, link)).or_default();
        asked.unanswered = asked.unanswered.saturating_add(1);
        asked.unanswered == 1
    }

    /// `node` answered.
    pub fn answered(&mut self, node: NodeId, link: Link) {
        if let Some(asked) = self.asked.get_mut(&(node, link)) {
            let again = asked.has_answered && asked.is_missing();
            let answers = if again { 0 } else { asked.answers.saturating_add(1) };
            let relapses = if answers < FORGIVEN { asked.relapses + u32::from(again) } else { 0 };
            *asked = Asked { unanswered: 0, has_answered: true, answers, relapses, rested: false };
        }
    }

    /// `node` cannot answer now, for a reason that says nothing about its network: it has no lease, for one. What is known of it is
    /// remembered, and it gets time when it is back.
    pub fn rest(&mut self, node: NodeId, link: Link) {
        if let Some(asked) = self.asked.get_mut(&(node, link)) {
            *asked = Asked { unanswered: 0, rested: true, ..*asked };
        }
    }

    /// This node was paused, so missing answers do not count against the other nodes.
    pub fn slept(&mut self) {
        self.asked.values_mut().for_each(|asked| asked.unanswered = 0);
    }

    /// Forgets the targets that are no longer probed.
    pub fn keep(&mut self, wanted: impl Fn(NodeId, Link) -> bool) {
        self.asked.retain(|(node, link), _| wanted(*node, *link));
    }

    /// The targets and links that do not answer, and whether each has ever answered.
    pub fn missing(&self) -> impl Iterator<Item = ((NodeId, Link), bool)> {
        let over = self.asked.iter().filter(|(_, asked)| asked.is_missing());
        over.map(|(at, asked)| (*at, asked.has_answered))
    }

    /// The targets and links whose answer is outstanding, and that have answered without a rest until then.
    pub fn unanswered(&self) -> impl Iterator<Item = (NodeId, Link)> {
        let awaited = self
            .asked
            .iter()
            .filter(|(_, asked)| asked.unanswered > 0 && asked.has_answered && !asked.rested);
        awaited.map(|(at, _)| *at)
    }

    /// What to tell the others.
    #[must_use]
    pub fn reach(&self, down: bool) -> Reach {
        let mut reach = Reach { down, ..Reach::default() };
        for ((node, _), before) in self.missing() {
            let told = if before { &mut reach.lost } else { &mut reach.never };
            told.insert(node);
        }
        reach.never.retain(|node| !reach.lost.contains(node));
        // A node within its grace period is not reported as reached, or a switch failure would move clients to it.
        let answers = |asked: &Asked| asked.has_answered && !asked.rested && asked.unanswered <= PATIENCE;
        reach.reached = self.asked.keys().map(|(node, _)| *node).collect();
        for ((node, _), _) in self.asked.iter().filter(|(_, asked)| !answers(asked)) {
            reach.reached.remove(node);
        }
        reach
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn says(reached: &[u64], lost: &[u64], never: &[u64]) -> Reach {
        Reach { reached: nodes(reached), lost: nodes(lost), never: nodes(never), ..Reach::default() }
    }

    fn judged(said: &[Reach]) -> Vec<Reachability> {
        let said: BTreeMap<NodeId, Reach> = (1..).map(NodeId).zip(said.iter().cloned()).collect();
        said.keys().map(|id| judge(*id, &said)).collect()
    }

    #[test]
    fn who_is_reached_by_nobody_is_unreached_and_who_blames_everybody_is_contradicted() {
        use Reachability::{Reached, Unknown, Unproven, Unreached};
        let down = Reach { down: true, ..says(&[], &[1, 2, 3], &[]) };
        let cases = [
            (
                "all is well",
                vec![says(&[2, 3], &[], &[]), says(&[1, 3], &[], &[]), says(&[1, 2], &[], &[])],
                vec![Reached; 3],
            ),
            (
                "node3 is cut off",
                vec![says(&[2], &[3], &[]), says(&[1], &[3], &[]), says(&[], &[1, 2], &[])],
                vec![Reached, Reached, Unreached],
            ),
            (
                "node3 has no carrier",
                vec![says(&[2, 3], &[], &[]), says(&[1, 3], &[], &[]), down.clone()],
                vec![Reached, Reached, Unreached],
            ),
            (
                "the switch is dead",
                vec![says(&[], &[2, 3], &[]), says(&[], &[1, 3], &[]), says(&[], &[1, 2], &[])],
                vec![Unreached; 3],
            ),
            ("two servers, one is down", vec![says(&[], &[2], &[]), down], vec![Unknown, Unreached]),
            (
                "two servers, one way fails",
                vec![says(&[], &[2], &[]), says(&[1], &[], &[])],
                vec![Reached, Unreached],
            ),
            (
                "one answers no pings",
                vec![says(&[2], &[], &[3]), says(&[1], &[], &[3]), says(&[1, 2], &[], &[])],
                vec![Reached, Reached, Unproven],
            ),
            ("a single server", vec![says(&[], &[], &[])], vec![Unknown]),
        ];
        for (case, said, expected) in cases {
            assert_eq!(judged(&said), expected, "{case}");
        }
    }

    #[test]
    fn a_node_is_lost_after_three_unanswered_requests_and_never_blamed_by_one_that_slept() {
        let mut asker = Asker::default();
        let (one, two) = (NodeId(1), NodeId(2));
        let reach = |asker: &Asker<u8>| asker.reach(false);
        asker.ask(one, 0);
        assert_eq!(reach(&asker), Reach::default(), "its answer is on the way");
        asker.answered(one, 0);
        assert_eq!(reach(&asker), says(&[1], &[], &[]));
        for _ in 0..PATIENCE {
            asker.ask(one, 0);
            asker.ask(two, 0);
        }
        assert_eq!(reach(&asker), says(&[1], &[], &[]), "the newest is on the way");
        asker.ask(one, 0);
        assert_eq!(reach(&asker), says(&[], &[1], &[]));
        assert_eq!(asker.missing().collect::<Vec<_>>(), [((one, 0), true)]);
        let mut limited = asker.clone();
        limited.answered(one, 0);
        (0..=PATIENCE).for_each(|_| _ = limited.ask(one, 0));
        assert_eq!(
            reach(&limited),
            Reach::default(),
            "it answers some requests: it is given more, and not praised"
        );
        (0..PATIENCE).for_each(|_| _ = limited.ask(one, 0));
        assert!(reach(&limited).lost.contains(&one));
        asker.slept();
        assert_eq!(reach(&asker), says(&[1], &[], &[]));
        for _ in 0..=GRACE {
            asker.ask(two, 0);
        }
        assert_eq!(reach(&asker), says(&[1], &[], &[2]));
        asker.rest(one, 0);
        assert_eq!(reach(&asker), says(&[], &[], &[2]), "nothing is known of it now");
        (0..=GRACE).for_each(|_| _ = asker.ask(one, 0));
        assert_eq!(reach(&asker), says(&[], &[1], &[2]), "it was reached before it rested");
        asker.answered(one, 0);
        asker.keep(|id, _| id == one);
        assert_eq!(reach(&asker), says(&[1], &[], &[]));
    }

    #[test]
    fn faults_that_lie_far_apart_make_nobody_patient() {
        let (one, mut asker) = (NodeId(1), Asker::default());
        let answer = |asker: &mut Asker<u8>, times| {
            for _ in 0..times {
                asker.ask(one, 0);
                asker.answered(one, 0);
            }
        };
        for _fault in 0..5 {
            answer(&mut asker, FORGIVEN + 1);
            (0..=PATIENCE).for_each(|_| _ = asker.ask(one, 0));
            assert_eq!(asker.reach(false), says(&[], &[1], &[]));
        }
        answer(&mut asker, 2);
        (0..=PATIENCE).for_each(|_| _ = asker.ask(one, 0));
        assert_eq!(asker.reach(false), Reach::default(), "it was lost a moment ago");
    }

    #[test]
    fn one_link_that_does_not_answer_is_enough() {
        let mut asker = Asker::default();
        for _ in 0..5 {
            asker.ask(NodeId(1), 0);
            asker.ask(NodeId(1), 1);
            asker.answered(NodeId(1), 0);
        }
        asker.answered(NodeId(1), 1);
        (0..=PATIENCE).for_each(|_| _ = asker.ask(NodeId(1), 1));
        assert_eq!(asker.reach(false), says(&[], &[1], &[]));
        assert_eq!(asker.missing().collect::<Vec<_>>(), [((NodeId(1), 1), true)]);
    }
}
