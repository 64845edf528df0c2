//! The section `[hop]`: the tunnel of routed addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;

use farm_traffic::HopSettings;
use serde::Deserialize;

const DEFAULT_PORT: u16 = 7602;

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, default)]
pub(super) struct HopSection {
    network: Option<String>,
    port: u16,
}

impl Default for HopSection {
    fn default() -> Self {
        Self { network: None, port: DEFAULT_PORT }
    }
}

impl HopSection {
    /// `addresses` are the cluster networks of this node. The default port may be that of the leases, because such a file was
    /// valid before there was a hop. Only a routed address then fails.
    pub(super) fn check(
        self,
        addresses: &BTreeMap<String, IpAddr>,
        lease: u16,
    ) -> Result<HopSettings, String> {
        let Self { network, port } = self;
        if port == 0 || (port == lease && port != DEFAULT_PORT) {
            return Err(format!(
                "[hop] port = {port}: choose a UDP port from 1 to 65535 that is not [ports] lease"
            ));
        }
        if let Some(name) = network.as_ref().filter(|name| !addresses.get(*name).is_some_and(IpAddr::is_ipv4))
        {
            return Err(format!(
                "[hop] network = {name:?}: name the network of an [[address]] with an IPv4 address"
            ));
        }
        Ok(HopSettings { network, port })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_network_and_the_port_must_be_usable() {
        let addresses = BTreeMap::from([("lan".to_owned(), IpAddr::from([192, 0, 2, 11]))]);
        let check = |text: &str, lease| toml::from_str::<HopSection>(text).unwrap().check(&addresses, lease);
        assert_eq!(check("network = \"lan\"", 7601).unwrap().port, 7602);
        assert!(check("", 7602).is_ok());
        for wrong in ["network = \"wan\"", "port = 0", "port = 7601"] {
            assert!(check(wrong, 7601).unwrap_err().starts_with("[hop] "), "{wrong}");
        }
    }
}
