//! Predicts the effect of losing a node or a whole room. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::id::NodeId;
use crate::model::{Module, ModuleName, Readiness, Role};
use crate::state::ClusterState;
use crate::{Fact, fact};

/// The cluster as one of its nodes sees it.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The replicated state.
    pub state: &'a ClusterState,
    /// The nodes that respond.
    pub present: &'a BTreeSet<NodeId>,
    /// Voters of Raft.
    pub voters: &'a BTreeSet<NodeId>,
    /// Nodes that get answers from too few routers of the tie-break.
    pub deaf: &'a BTreeSet<NodeId>,
    /// The paths that are too slow for heartbeats.
    pub slow: &'a SlowPaths,
    /// The servers that cannot take clients.
    pub failing: &'a FailingServers,
}

/// Pairs of a module and a server that fails its clients, or would refuse them.
pub type FailingServers = BTreeSet<(ModuleName, NodeId)>;

/// Pairs of a node and a peer whose answers take too long for it.
pub type SlowPaths = BTreeSet<(NodeId, NodeId)>;

/// What the tie-break would say to a loss.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum TieBreak {
    /// It does not apply: there is none, or there are not exactly two voters.
    Silent,
    /// The remaining node does not reach it.
    Unheard(NodeId),
    /// The remaining server continues.
    Decides,
}

/// What may be lost at once.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lost {
    /// One node.
    Node(NodeId),
    /// Every node of a room.
    Room(String),
}

/// What a loss would do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Loss {
    /// What is lost.
    pub lost: Lost,
    /// All of it is lost already: the reasons tell what is so now.
    pub gone: bool,
    /// Why clients would not be served any more, one sentence each; empty if the service continues.
    pub reasons: Vec<Fact>,
    /// What would change that; empty where nothing needs to.
    pub cure: Fact,
}

/// Every node and every room, with what its loss would do.
#[must_use]
pub fn losses(view: &View<'_>) -> Vec<Loss> {
    let nodes = view.state.nodes.keys().map(|id| (Lost::Node(*id), BTreeSet::from([*id])));
    let mut rooms: BTreeMap<&str, BTreeSet<NodeId>> = BTreeMap::new();
    for node in view.state.nodes.values().filter(|n| !n.room.is_empty()) {
        rooms.entry(&node.room).or_default().insert(node.id);
    }
    let rooms = rooms.into_iter().map(|(room, nodes)| (Lost::Room(room.to_owned()), nodes));
    nodes.chain(rooms).map(|(lost, nodes)| view.loss(lost, &nodes)).collect()
}

/// What is on the way, and may change the answers by itself, a sentence each.
#[must_use]
pub fn notes(view: &View<'_>) -> Vec<Fact> {
    let electors = &view.state.electors;
    let mut found = Vec::new();
    if electors.change.is_some() || electors.current != *view.voters {
        found.push(fact!("voters_changing", "the voters are being changed: try again in a moment"));
    }
    for id in view.voters.difference(view.present) {
        let name = view.state.name_of(*id);
        found.push(fact!(
            "silent_voter",
            "{name} does not respond and still has a vote: it loses the vote when the \
             others have a quorum without it",
            name
        ));
    }
    found
}

/// The server that could take over, if `module` is a mirror.
pub(crate) fn mirror_successor(state: &ClusterState, module: &Module) -> Option<NodeId> {
    state.node_named(module.mirror.as_ref()?.successor()?).filter(|id| state.takes_part(&state.nodes[id]))
}

impl View<'_> {
    /// Why the cluster would not serve all clients without `lost`, called `who`; empty if it would.
    #[must_use]
    pub fn without(&self, lost: &BTreeSet<NodeId>, who: &Fact) -> Vec<Fact> {
        let mut found = Vec::new();
        let stays = |id: &NodeId| !lost.contains(id) && self.present.contains(id);
        let (stay, all) = (self.voters.iter().filter(|id| stays(id)).count(), self.voters.len());
        let tie_break = self.tie_break(stays);
        // If it has not decided about the lost nodes yet, it cannot any more.
        let decided = tie_break == TieBreak::Decides && !lost.is_disjoint(self.present);
        if stay * 2 <= all && !decided {
            found.push(fact!(
                "loss_of_quorum",
                "without {who}, {stay} of {all} voters are left, which is no quorum",
                who,
                stay,
                all
            ));
        }
        if self.is_quorum_slow(lost) {
            found.push(fact!(
                "loss_of_near_voters",
                "without {who}, the network between the remaining voters is too slow for a failover",
                who
            ));
        }
        if let TieBreak::Unheard(left) = tie_break {
            let name = self.state.name_of(left);
            found.push(fact!("loss_of_routers", "the routers of the tie-break do not answer {name}", name));
        }
        if !self.state.electors.majority(|id| stays(&id)) && !decided {
            found.push(fact!(
                "loss_of_electors",
                "without {who}, no majority of the electors is left to grant leases",
                who
            ));
        }
        for (name, module) in &self.state.modules {
            if self.strands_mirror(module, lost) {
                found.push(fact!(
                    "loss_of_mirror",
                    "{name} has no up-to-date secondary that could take over",
                    name
                ));
            } else if self.strands_clients(name, module, lost) {
                found.push(fact!("loss_of_module", "no other node could serve the clients of {name}", name));
            }
        }
        found
    }

    /// Whether a quorum is left without `lost`, but no server could lead it, because the answers would be late.
    fn is_quorum_slow(&self, lost: &BTreeSet<NodeId>) -> bool {
        let left = &(self.voters & self.present) - lost;
        let is_quorum = |count: usize| count * 2 > self.voters.len();
        let near = |leader: NodeId| left.iter().filter(|peer| !self.slow.contains(&(leader, **peer))).count();
        let servers = self.state.nodes.values().filter(|n| n.role == Role::Server && left.contains(&n.id));
        is_quorum(left.len()) && servers.map(|n| near(n.id)).max().is_some_and(|most| !is_quorum(most))
    }

    /// Whether lost servers have clients of `module`, which is no mirror, and no other server could serve them.
    fn strands_clients(&self, name: &ModuleName, module: &Module, lost: &BTreeSet<NodeId>) -> bool {
        let owns = module.assignment.iter().any(|bucket| bucket.current.is_some_and(|id| lost.contains(&id)));
        let is_sound = |id: NodeId| self.present.contains(&id) && !self.failing.contains(&(name.clone(), id));
        let mut others =
            self.state.nodes.values().filter(|other| !lost.contains(&other.id) && is_sound(other.id));
        owns && module.mirror.is_none() && !others.any(|other| self.state.may_take_over(other, module))
    }

    /// Whether `module` is a mirror that runs on a lost server, and cannot continue on the other one.
    fn strands_mirror(&self, module: &Module, lost: &BTreeSet<NodeId>) -> bool {
        let stays = |id| !lost.contains(&id) && self.present.contains(&id);
        module.mirror.is_some()
            && lost.iter().any(|id| module.readiness(*id) == Readiness::Open)
            && !mirror_successor(self.state, module).is_some_and(stays)
    }

    /// Whether the tie-break lets the remaining one of two voters take over.
    fn tie_break(&self, stays: impl Fn(&NodeId) -> bool) -> TieBreak {
        let electors = &self.state.electors;
        let left: Vec<&NodeId> = electors.current.iter().filter(|id| stays(id)).collect();
        let server = |id: &NodeId| self.state.nodes.get(id).is_some_and(|n| n.role == Role::Server);
        let pair =
            electors.change.is_none() && electors.current.len() == 2 && electors.current == *self.voters;
        let works = self
            .state
            .tie_break
            .as_ref()
            .is_some_and(|t| t.idle(&electors.current, self.state.profile).is_none());
        match left[..] {
            [one] if pair && works && server(one) && self.deaf.contains(one) => TieBreak::Unheard(*one),
            [one] if pair && works && server(one) => TieBreak::Decides,
            _ => TieBreak::Silent,
        }
    }

    fn loss(&self, lost: Lost, nodes: &BTreeSet<NodeId>) -> Loss {
        let gone = nodes.is_disjoint(self.present);
        let who = match &lost {
            Lost::Node(id) => self.state.name_of(*id).into(),
            Lost::Room(room) => fact!("room", "room {room}", room),
        };
        let reasons = self.without(nodes, &who);
        let cure = if reasons.is_empty() { Fact::default() } else { self.cure(&lost, nodes) };
        Loss { lost, gone, reasons, cure }
    }

    /// The next step if a module lacks a successor for `lost`: a mirror's secondary is outdated, or a server fails its clients.
    fn cure_of_module(&self, lost: &BTreeSet<NodeId>) -> Option<Fact> {
        self.state.modules.iter().find_map(|(name, module)| {
            if self.strands_mirror(module, lost) && mirror_successor(self.state, module).is_none() {
                return Some(format!("farmctl module show {name}").into());
            }
            let peer_fails = self.failing.iter().any(|(of, id)| of == name && !lost.contains(id));
            (peer_fails && self.strands_clients(name, module, lost)).then(|| "farmctl status".into())
        })
    }

    /// The simplest fix that would let the service survive.
    fn cure(&self, lost: &Lost, nodes: &BTreeSet<NodeId>) -> Fact {
        let stays = self.state.nodes.values().filter(|n| n.membership.stays());
        let servers = stays.clone().filter(|n| n.role == Role::Server).count();
        let absent = stays.clone().find(|n| !self.present.contains(&n.id));
        let late = stays.clone().find(|n| self.present.contains(&n.id) && !self.voters.contains(&n.id));
        let idle = stays.clone().find(|n| {
            n.role == Role::Server && !nodes.contains(&n.id) && self.state.maintenance.contains_key(&n.id)
        });
        if servers < 2 {
            return fact!(
                "cure_add_server",
                "add a second server and a third voter: run farmctl node join PEER there"
            );
        }
        if self.is_quorum_slow(nodes) {
            return "farmctl help network_slow".into();
        }
        if let Some(node) = absent {
            return fact!(
                "cure_bring_back",
                "bring {name} back: run systemctl status farmd there",
                name = node.name
            );
        }
        if let Some(node) = late.filter(|_| self.voters.len().is_multiple_of(2)) {
            return fact!("cure_wait_for_vote", "wait until {name} votes: farmctl watch", name = node.name);
        }
        if let Some(node) = idle {
            return format!("farmctl node maintenance off {}", node.name).into();
        }
        if let Some(cure) = self.cure_of_module(nodes) {
            return cure;
        }
        match lost {
            Lost::Node(_)
                if self.voters.len() == 2 && self.state.tie_break.is_some() && !self.deaf.is_empty() =>
            {
                fact!(
                    "cure_router",
                    "bring the router back, or use another one: farmctl cluster tie-break --help"
                )
            }
            Lost::Node(_) if self.voters.len() == 2 => {
                fact!(
                    "cure_third_vote",
                    "add a witness (farmd --role witness), or set a tie-break: farmctl cluster \
                     tie-break --help"
                )
            }
            Lost::Node(_) => "farmctl doctor".into(),
            Lost::Room(_) => {
                fact!(
                    "cure_rooms",
                    "distribute the voters over three rooms, with a witness in the third: \
                     farmd --role witness"
                )
            }
        }
    }
}
