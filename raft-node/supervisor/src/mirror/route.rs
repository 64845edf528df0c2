//! The addresses and the ports of a mirror's replication.

use std::net::IpAddr;

use farm_core::mirror::{Mirror, Side};
use farm_core::model::{ModuleName, default_mirror_port};
use farm_core::state::ClusterState;
use farm_core::{Problem, fact};
use farm_mirror::{Link, tunnel_addresses};
use farm_module::Replicate;

/// The first of the two TCP ports of a mirror.
#[must_use]
pub fn first_port(slot: u8, replicate: &Replicate) -> u16 {
    replicate.port.unwrap_or(default_mirror_port(slot))
}

/// Where the two servers of a mirror connect to each other.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirrorRoute {
    /// The name of the cluster network.
    pub network: String,
    /// The address of each side.
    pub addresses: [IpAddr; 2],
    /// See [`first_port`].
    pub port: u16,
    /// The engine connects through a tunnel between `addresses`.
    pub encrypted: bool,
}

impl MirrorRoute {
    /// Uses the network that `replicate` names, or else the first one by name that both servers have.
    ///
    /// # Errors
    /// `mirror_no_network`.
    pub fn of(
        state: &ClusterState,
        mirror: &Mirror,
        slot: u8,
        replicate: &Replicate,
    ) -> Result<Self, Problem> {
        let [first, second] = &mirror.pair.servers;
        let addresses = |name: &str| Some(&state.nodes.get(&state.node_named(name)?)?.addresses);
        let route = addresses(first).into_iter().flatten().find_map(|(network, address)| {
            let addresses = [*address, *addresses(second)?.get(network)?];
            let is_chosen = replicate.network.as_ref().is_none_or(|chosen| chosen == network);
            is_chosen.then(|| Self {
                network: network.clone(),
                addresses,
                port: first_port(slot, replicate),
                encrypted: replicate.encrypted,
            })
        });
        route.ok_or_else(|| {
            let fact = match &replicate.network {
                Some(network) => fact!(
                    "mirror_network_unknown",
                    "{first} and {second} must both have an [[address]] in the network {network}",
                    first,
                    second,
                    network
                ),
                None => fact!(
                    "mirror_network_missing",
                    "{first} and {second} have no cluster network in common",
                    first,
                    second
                ),
            };
            Problem::new("mirror_no_network", fact, "farmctl node list")
        })
    }

    /// The link of the server on `side`.
    pub(super) fn link(&self, module: &ModuleName, side: Side, secret: [u8; 32]) -> Link {
        let inner = if self.encrypted { tunnel_addresses(&module.0) } else { self.addresses };
        let endpoint = self.encrypted.then_some(self.addresses[side.peer()]);
        Link { local: inner[side], peer: inner[side.peer()], port: self.port, secret, endpoint }
    }
}
