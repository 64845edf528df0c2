//! Lists the TCP connections that clients have to this server, for the other servers.

use std::collections::BTreeMap;
use std::net::IpAddr;

use farm_common::flow::protocol;
use farm_common::layout::FLOWS;
use farm_common::memory::Stage;
use farm_core::Fact;
use farm_core::connections::{Census, Connection};
use farm_core::model::{Ports, Protocol};
use farm_core::state::ClusterState;

use crate::HostView;
use crate::socketless::SocketlessError;

impl HostView {
    /// A number that changes when the filter accepts a packet for a service; `None` without a filter.
    #[must_use]
    pub fn activity(&self) -> Option<u64> {
        let tally = self.filter().as_ref()?.tally().ok()?;
        Some(tally.services.iter().fold(0, |sum: u64, service| sum.wrapping_add(service.packets)))
    }

    /// Counts the connections to the TCP services of `state`: sockets, and flows that the filter remembers. Blocks.
    ///
    /// # Errors
    /// Why the kernel did not list them.
    pub fn count_connections(&self, state: &ClusterState, census: &mut Census<'_>) -> Result<(), Fact> {
        let mut services: BTreeMap<IpAddr, Vec<Ports>> = BTreeMap::new();
        let all = state.modules.values().flat_map(|module| module.services.keys());
        for (vip, _, ports) in all.filter(|key| key.1 == Protocol::Tcp) {
            services.entry(vip.ip).or_default().push(*ports);
        }
        if services.is_empty() {
            return Ok(());
        }
        let mut count = |connection: Connection| {
            let Connection { service, client } = connection;
            let is_served = |all: &Vec<Ports>| all.iter().any(|ports| ports.contains(service.port()));
            // A client with the virtual IP as its address runs on this server, and fails with it.
            if services.get(&service.ip()).is_some_and(is_served) && client.ip() != service.ip() {
                census.count(connection);
            }
        };
        farm_host::established::visit(&mut count).map_err(|error| error.to_fact())?;
        let mut opening = 0;
        let visited = self.socketless.visit(|flow| match flow.stage {
            Stage::Opening => opening += 1,
            Stage::Open | Stage::Closing if flow.service.protocol == protocol::TCP => {
                count(Connection { service: flow.service.at, client: flow.client });
            }
            Stage::Open | Stage::Closing => {}
        });
        visited.map_err(|error| SocketlessError::from(error).to_fact())?;
        // A SYN flood pushes idle connections out of the filter's table.
        if opening > FLOWS / 2 {
            census.keep_all();
        }
        Ok(())
    }
}
