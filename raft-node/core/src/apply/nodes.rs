//! Commands about members.

use core::net::IpAddr;

use super::{Done, ensure, happened};
use crate::event::Kind;
use crate::id::{Decided, EntryId, Generation, NodeId};
use crate::model::{Membership, Node, Readiness, Role, is_name};
use crate::state::ClusterState;
use crate::{Fact, limits};
use crate::{Problem, fact};

/// A DNS label (RFC 1123 §2.1) in lower case that starts with a letter.
pub(super) fn check_name(what: &str, name: &str) -> Result<(), Problem> {
    ensure(is_name(name), || {
        let fact = fact!(
            "name_invalid",
            "{name} is not a valid {what} name: use 1 to {most} characters of a-z, 0-9 and -, with a letter first and no - at the end",
            name = format!("{name:?}"),
            what,
            most = limits::NAME
        );
        Problem::new("bad_name", fact, "farmctl help")
    })
}

impl ClusterState {
    pub(super) fn node_join(&mut self, node: &Node, entry: EntryId) -> Done {
        ensure(node.id == NodeId(0), || {
            let fact = fact!(
                "node_id_given",
                "{name} asks to join as node {id}, but the cluster assigns the ids",
                name = node.name,
                id = node.id
            );
            Problem::new("bad_node_id", fact, "farmctl node join PEER")
        })?;
        ensure(self.nodes.len() < limits::NODES, || {
            Problem::new(
                "too_many_nodes",
                fact!(
                    "too_many_nodes",
                    "the cluster has {limit} nodes, which is the limit",
                    limit = limits::NODES
                ),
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
        ensure(node.role == Role::Witness || self.has_server_besides(id), || {
            let fact = fact!(
                "last_server",
                "{name} is the last server of cluster {cluster}",
                name,
                cluster = self.name
            );
            Problem::new("last_node", fact, "farmctl node list")
        })?;
        self.ensure_replicated(node)?;
        // It may have decided something while this server served alone.
        let doubted = self.is_unsure() && node.membership == Membership::Overruled;
        let follows = |n: &Node| n.membership == Membership::Member && n.id != self.generation.survivor;
        ensure(!doubted || !self.nodes.values().any(follows), || {
            // Those nodes and the node that starts the new generation would reject each other.
            let fact = fact!(
                "histories_diverged",
                "{name} may have changed the cluster while this server served alone, and other nodes have joined this one since: stop farmd here, and recover this server",
                name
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

    /// Whether a server other than `id` stays in the cluster.
    pub(super) fn has_server_besides(&self, id: NodeId) -> bool {
        self.nodes.values().any(|n| n.id != id && n.membership.stays() && n.role == Role::Server)
    }

    /// Only when the node owns nothing, drains nothing, waits for no evidence and grants nothing.
    pub(super) fn node_remove(&mut self, id: NodeId) -> Done {
        let node = self.member(id)?;
        let name = node.name.clone();
        ensure(node.membership == Membership::Leaving, || {
            busy(&name, fact!("not_leaving", "{name} was not told to leave", name))
        })?;
        self.ensure_free(id)?;
        ensure(self.electors.change.is_none(), || {
            busy(&name, fact!("electors_changing", "the electors are being changed"))
        })?;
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
            module.priorities.remove(&id);
            module.standby.iter_mut().for_each(|standby| standby.forget(id));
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
            busy(
                &name,
                fact!("clients_still_moving", "clients of {name} are still being moved to other nodes", name),
            )
        })
    }

    pub(super) fn ensure_no_elector(&self, id: NodeId) -> Result<(), Problem> {
        let name = self.name_of(id);
        ensure(!self.electors.all().contains(&id), || {
            busy(&name, fact!("still_elector", "{name} still grants leases", name))
        })
    }

    /// Whether a bucket, a removed service or a lock still names the node.
    #[must_use]
    pub fn is_party(&self, id: NodeId) -> bool {
        let in_bucket =
            self.modules.values().flat_map(|m| &m.assignment).any(|b| b.parties().any(|n| n == id));
        let in_retired =
            self.retired.values().any(|r| r.unfenced.contains(&id) || r.pending.iter().any(|p| p.node == id));
        in_bucket || in_retired || self.locks().any(|lock| lock.node == id)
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
            Problem::new(
                "unknown_node",
                fact!("unknown_node_id", "the cluster has no node {id}", id),
                "farmctl node list",
            )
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
            let fact = fact!("node_without_address", "{name} has no cluster address", name = node.name);
            Problem::new("no_address", fact, format!("farmctl node set {} --address NAME=IP", node.name))
        })?;
        ensure(node.peer_port > 0 && node.lease_port > 0, || {
            Problem::new(
                "bad_port",
                fact!("node_port_zero", "{name} has port 0", name = node.name),
                "farmctl node list",
            )
        })?;
        ensure(node.links.len() <= limits::LINKS, || {
            let fact = fact!(
                "too_many_links",
                "{name} has more than {limit} service interfaces",
                name = node.name,
                limit = limits::LINKS
            );
            Problem::new("too_many_links", fact, "farmctl node list")
        })?;
        ensure(node.role == Role::Server || node.links.is_empty(), || {
            let fact = fact!(
                "witness_with_links",
                "{name} is a witness and cannot have service interfaces",
                name = node.name
            );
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
                let fact = fact!(
                    "address_is_vip",
                    "{ip} of {name} is a virtual IP of this cluster",
                    ip,
                    name = node.name
                );
                Problem::new("address_is_vip", fact, "farmctl service list")
            })
        })
    }
}

/// Whether `node` is the previous membership of a joining node called `name`.
pub(super) fn is_former(node: &Node, name: &str) -> bool {
    node.membership == Membership::Overruled && node.name == name
}

pub(super) fn busy(name: &str, fact: Fact) -> Problem {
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
        let fact = fact!(
            "mac_not_unicast",
            "the MAC address of {link} on {name} is not a unicast address",
            link = link.name,
            name = node.name
        );
        Err(Problem::new("bad_mac", fact, "farmctl node list"))
    })
}

fn check_pair(node: &Node, other: &Node) -> Result<(), Problem> {
    ensure(node.name != other.name, || {
        let fact = fact!(
            "name_taken",
            "the cluster already has a node {name} (node {id})",
            name = other.name,
            id = other.id
        );
        Problem::new("name_taken", fact, "farmctl node list")
    })?;
    let shared = own_addresses(node).find(|ip| own_addresses(other).any(|o| o == *ip));
    if let Some(ip) = shared {
        let fact = fact!(
            "address_taken",
            "{ip} of {name} is also an address of {other}",
            ip,
            name = node.name,
            other = other.name
        );
        return Err(Problem::new("address_taken", fact, "farmctl node list"));
    }
    let twin = node.links.iter().find(|l| other.links.iter().any(|o| o.mac == l.mac));
    twin.map_or(Ok(()), |link| {
        let fact = fact!(
            "mac_taken",
            "{link} of {name} has the same MAC address as an interface of {other}",
            link = link.name,
            name = node.name,
            other = other.name
        );
        Err(Problem::new("mac_taken", fact, "farmctl node list"))
    })
}
