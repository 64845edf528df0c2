//! Commands about members.

use core::net::IpAddr;

use super::{Done, ensure, happened};
use crate::event::Kind;
use crate::id::{Decided, EntryId, Generation, NodeId};
use crate::limits;
use crate::model::{Membership, Node, Readiness, Role, is_name};
use crate::state::ClusterState;
use crate::{Problem, fact};

/// A DNS label (RFC 1123 §2.1) in lower case that starts with a letter.
pub(super) fn check_name(what: &str, name: &str) -> Result<(), Problem> {
    ensure(is_name(name), || {
        let fact = format!(
            "{name:?} is not a valid {what} name: use 1 to {} characters of a-z, 0-9 and -, with a letter first and no - at the end",
            limits::NAME
        );
        Problem::new("bad_name", fact, "farmctl help")
    })
}

impl ClusterState {
    pub(super) fn node_join(&mut self, node: &Node, entry: EntryId) -> Done {
        ensure(node.id == NodeId(0), || {
            let fact =
                format!("{} asks to join as node {}, but the cluster assigns the ids", node.name, node.id);
            Problem::new("bad_node_id", fact, "farmctl node join PEER")
        })?;
        ensure(self.nodes.len() < limits::NODES, || {
            Problem::new(
                "too_many_nodes",
                format!("the cluster has {} nodes, which is the limit", limits::NODES),
                "farmctl node list",
            )
        })?;
        let mut node = Node { id: NodeId(entry.index), membership: Membership::Member, ..node.clone() };
        let former = self.former(&node.name)?;
        match former {
            Some(former) => node.room.clone_from(&self.nodes[&former].room),
            None => self.refuse_if_unsure()?,
        }
        self.check_node(&node)?;
        let (id, name) = (node.id, node.name.clone());
        if let Some(former) = former {
            self.succeed(former, id);
        }
        self.nodes.insert(id, node);
        let (events, _) = happened(Kind::NodeJoined { node: id, name })?;
        Ok((events, Some(id)))
    }

    pub(super) fn node_update(&mut self, node: &Node) -> Done {
        let known = self.member(node.id)?;
        // The role decides which nodes get the data keys.
        let role = if self.keyring.nodes.contains_key(&node.id) { known.role } else { node.role };
        let node = Node { membership: known.membership, role, ..node.clone() };
        self.check_node(&node)?;
        let name = node.name.clone();
        self.nodes.insert(node.id, node);
        happened(Kind::NodeUpdated { name })
    }

    pub(super) fn node_away(&mut self, id: NodeId) -> Done {
        self.set_membership(id, Membership::Away, |name| Kind::NodeAway { name })
    }

    pub(super) fn node_back(&mut self, id: NodeId) -> Done {
        self.set_membership(id, Membership::Member, |name| Kind::NodeBack { name })
    }

    pub(super) fn node_leave(&mut self, id: NodeId) -> Done {
        let node = self.member(id)?;
        let name = node.name.clone();
        let stays = |n: &Node| n.id != id && n.membership.stays() && n.role == Role::Server;
        ensure(node.role == Role::Witness || self.nodes.values().any(stays), || {
            let fact = fact!(
                "last_server",
                "{name} is the last server of cluster {cluster}",
                name,
                cluster = self.name
            );
            Problem::new("last_node", fact, "farmctl node list")
        })?;
        // It may have decided something while this server served alone.
        let doubted = self.is_unsure() && node.membership == Membership::Overruled;
        let follows = |n: &Node| n.membership == Membership::Member && n.id != self.generation.survivor;
        ensure(!doubted || !self.nodes.values().any(follows), || {
            // Those nodes and the node that starts the new generation would reject each other.
            let fact = format!(
                "{name} may have changed the cluster while this server served alone, and other nodes have joined this one since: stop farmd here, and recover this server"
            );
            Problem::new("served_alone", fact, "farmctl recover")
        })?;
        self.nodes.entry(id).and_modify(|n| n.membership = Membership::Leaving);
        self.end_joining_by_secret();
        if doubted && !self.is_unsure() {
            // By removing the node, the operator discards any decision that it made.
            let Generation { survivor, nonce, .. } = self.generation;
            self.generation = self.generation.next(Decided::People, survivor, nonce);
        }
        happened(Kind::NodeLeaving { name })
    }

    /// Only when the node owns nothing, drains nothing, waits for no evidence and grants nothing.
    pub(super) fn node_remove(&mut self, id: NodeId) -> Done {
        let node = self.member(id)?;
        let name = node.name.clone();
        ensure(node.membership == Membership::Leaving, || {
            busy(&name, format!("{name} was not told to leave"))
        })?;
        self.ensure_free(id)?;
        ensure(self.electors.change.is_none(), || busy(&name, "the electors are being changed".into()))?;
        self.forget(id);
        happened(Kind::NodeRemoved { node: id, name })
    }

    /// Removes the node and its settings.
    pub(super) fn forget(&mut self, id: NodeId) {
        self.nodes.remove(&id);
        self.keyring.nodes.remove(&id);
        self.maintenance.remove(&id);
        for module in self.modules.values_mut() {
            module.weights.remove(&id);
            if let Some(application) = module.application_mut() {
                application.remove(&id);
            }
        }
    }

    /// Checks that the node owns and drains no buckets, waits for no evidence, and is not an elector.
    pub(super) fn ensure_free(&self, id: NodeId) -> Result<(), Problem> {
        self.ensure_no_elector(id)?;
        let name = self.name_of(id);
        ensure(!self.is_party(id), || {
            busy(&name, format!("clients of {name} are still being moved to other nodes"))
        })
    }

    pub(super) fn ensure_no_elector(&self, id: NodeId) -> Result<(), Problem> {
        let name = self.name_of(id);
        ensure(!self.electors.all().contains(&id), || busy(&name, format!("{name} still grants leases")))
    }

    /// Whether a bucket or a removed service still names the node.
    #[must_use]
    pub fn is_party(&self, id: NodeId) -> bool {
        let in_bucket =
            self.modules.values().flat_map(|m| &m.assignment).any(|b| b.parties().any(|n| n == id));
        let in_retired =
            self.retired.values().any(|r| r.unfenced.contains(&id) || r.pending.iter().any(|p| p.node == id));
        in_bucket || in_retired
    }

    /// Whether clients of a bucket may still be with the node: one whose application does not run there has none.
    #[must_use]
    pub fn may_have_clients(&self, id: NodeId) -> bool {
        let mut runs = self.modules.values().filter(|m| m.readiness(id) != Readiness::Closed);
        runs.any(|m| m.assignment.iter().any(|bucket| bucket.parties().any(|n| n == id)))
    }

    /// Whether some module has this address, in whichever VLAN.
    pub(super) fn is_vip(&self, ip: IpAddr) -> bool {
        self.modules.values().flat_map(|m| m.vips.keys()).any(|vip| vip.ip == ip)
    }

    pub(super) fn member(&self, id: NodeId) -> Result<&Node, Problem> {
        self.nodes.get(&id).ok_or_else(|| {
            Problem::new("unknown_node", format!("the cluster has no node {id}"), "farmctl node list")
        })
    }

    fn set_membership(&mut self, id: NodeId, to: Membership, kind: impl FnOnce(String) -> Kind) -> Done {
        let node = self.member(id)?;
        let name = node.name.clone();
        ensure(node.membership.stays(), || {
            Problem::new(
                "node_leaving",
                fact!("already_leaving", "{name} is leaving the cluster", name),
                "farmctl node list",
            )
        })?;
        if node.membership == to {
            return Ok((Vec::new(), None));
        }
        self.nodes.entry(id).and_modify(|n| n.membership = to);
        happened(kind(name))
    }

    /// Validates a member, alone and against the other members.
    pub(super) fn check_node(&self, node: &Node) -> Result<(), Problem> {
        check_name("node", &node.name)?;
        if !node.room.is_empty() {
            check_name("room", &node.room)?;
        }
        ensure(!node.addresses.is_empty(), || {
            let fact = format!("{} has no cluster address", node.name);
            Problem::new("no_address", fact, format!("farmctl node set {} --address NAME=IP", node.name))
        })?;
        ensure(node.peer_port > 0 && node.lease_port > 0, || {
            Problem::new("bad_port", format!("{} has port 0", node.name), "farmctl node list")
        })?;
        ensure(node.links.len() <= limits::LINKS, || {
            let fact = format!("{} has more than {} service interfaces", node.name, limits::LINKS);
            Problem::new("too_many_links", fact, "farmctl node list")
        })?;
        ensure(node.role == Role::Server || node.links.is_empty(), || {
            let fact = format!("{} is a witness and cannot have service interfaces", node.name);
            Problem::new("witness", fact, "farmctl node list")
        })?;
        check_macs(node)?;
        // The former membership of the same node does not count.
        let mut others = self.nodes.values().filter(|n| n.id != node.id && !is_former(n, &node.name));
        others.try_for_each(|other| check_pair(node, other))?;
        own_addresses(node).try_for_each(|ip| {
            self.ensure_untied(ip)?;
            // It would be on lo beside the node's own, whatever its VLAN.
            ensure(!self.is_vip(ip), || {
                let fact = format!("{ip} of {} is a virtual IP of this cluster", node.name);
                Problem::new("address_is_vip", fact, "farmctl service list")
            })
        })
    }
}

/// Whether `node` is the previous membership of a joining node called `name`.
pub(super) fn is_former(node: &Node, name: &str) -> bool {
    node.membership == Membership::Overruled && node.name == name
}

pub(super) fn busy(name: &str, fact: String) -> Problem {
    Problem::new("node_busy", fact, format!("farmctl node leave {name}"))
}

/// Every address of a node, in cluster networks and on links.
pub(super) fn own_addresses(node: &Node) -> impl Iterator<Item = IpAddr> + '_ {
    let links = node.links.iter().flat_map(|l| l.addresses.iter().map(|(ip, _)| *ip));
    node.addresses.values().copied().chain(links)
}

fn check_macs(node: &Node) -> Result<(), Problem> {
    let odd = node.links.iter().find(|l| l.mac == [0; 6] || l.mac[0] & 1 == 1);
    odd.map_or(Ok(()), |link| {
        let fact = format!("the MAC address of {} on {} is not a unicast address", link.name, node.name);
        Err(Problem::new("bad_mac", fact, "farmctl node list"))
    })
}

fn check_pair(node: &Node, other: &Node) -> Result<(), Problem> {
    ensure(node.name != other.name, || {
        let fact = format!("the cluster already has a node {} (node {})", other.name, other.id);
        Problem::new("name_taken", fact, "farmctl node list")
    })?;
    let shared = own_addresses(node).find(|ip| own_addresses(other).any(|o| o == *ip));
    if let Some(ip) = shared {
        let fact = format!("{ip} of {} is also an address of {}", node.name, other.name);
        return Err(Problem::new("address_taken", fact, "farmctl node list"));
    }
    let twin = node.links.iter().find(|l| other.links.iter().any(|o| o.mac == l.mac));
    twin.map_or(Ok(()), |link| {
        let fact = format!(
            "{} of {} has the same MAC address as an interface of {}",
            link.name, node.name, other.name
        );
        Err(Problem::new("mac_taken", fact, "farmctl node list"))
    })
}
