//! Checks the links against the configuration: the VLAN of each interface, and whether the filter sees the tags.

use farm_core::model::Vlan;
use farm_core::{Fact, Problem, fact};
use farm_host::links::LinkInfo;
use farm_host::{Netlink, links};

use crate::LinkConfig;

/// A difference between a link and its configuration.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_fact())]
pub enum LinkMismatch {
    /// The interface belongs to another VLAN.
    OtherVlan {
        /// The interface.
        device: String,
        /// The VLAN in the kernel.
        is: Vlan,
        /// The VLAN in the configuration.
        configured: Vlan,
    },
    /// The filter is configured on an interface that is not the base of this VLAN interface.
    OtherFilter {
        /// The interface.
        device: String,
        /// The lowest interface below it.
        below: String,
        /// The interface that is configured for the filter.
        filter: String,
    },
    /// The network card strips the tags, so the filter cannot tell VLANs apart.
    TagsTakenOff(String),
    /// The kernel strips the tags before it passes frames from a port to its bond, team or bridge.
    NeverTagged {
        /// The interface.
        device: String,
        /// The interface that is configured for the filter.
        filter: String,
        /// The driver of that interface.
        driver: String,
    },
    /// A port of a bond, a team or a bridge, which gets all its frames.
    Port {
        /// The interface.
        device: String,
        /// The bond, team or bridge.
        master: String,
    },
}

impl LinkMismatch {
    /// The message, with its code and values.
    #[must_use]
    pub fn to_fact(&self) -> Fact {
        match self {
            Self::OtherVlan { device, is, configured } => fact!(
                "link_other_vlan",
                "{device} belongs to VLAN {is}, but [[link]] says {configured}",
                device,
                is,
                configured
            ),
            Self::OtherFilter { device, below, filter } => fact!(
                "link_other_filter",
                "{device} is a VLAN of {below}, but [[link]] has the filter on {filter}",
                device,
                below,
                filter
            ),
            Self::TagsTakenOff(device) => {
                fact!("link_strips_tags", "{device} removes VLAN tags before the filter sees them", device)
            }
            Self::NeverTagged { device, filter, driver } => fact!(
                "link_never_tagged",
                "{filter} ({driver}) gets its packets without VLAN tags; remove filter = \"{filter}\" from the [[link]] of {device}",
                filter,
                driver,
                device
            ),
            Self::Port { device, master } => fact!(
                "link_is_port",
                "{device} is a port of {master}, which gets its packets; use {master} in farmd.toml instead",
                device,
                master
            ),
        }
    }
}

/// Drivers of interfaces whose frames come from other interfaces, by way of the stack: `__netif_receive_skb_core` moves the
/// tag out of the frame first.
const STACKED_DRIVERS: [&str; 5] = ["bonding", "team", "bridge", "openvswitch", "macvlan"];

impl LinkMismatch {
    /// The command that fixes or diagnoses the mismatch.
    #[must_use]
    pub fn cure(&self) -> String {
        match self {
            Self::OtherVlan { device, .. } | Self::OtherFilter { device, .. } => {
                format!("ip -details link show {device}")
            }
            Self::TagsTakenOff(name) => format!("ethtool -K {name} rxvlan off"),
            Self::NeverTagged { filter, .. } => format!("ip -details link show {filter}"),
            Self::Port { device, .. } => format!("ip -details link show {device}"),
        }
    }

    fn problem(&self) -> Problem {
        match self {
            Self::OtherVlan { .. } | Self::OtherFilter { .. } => {
                Problem::new("vlan_mismatch", self.to_fact(), self.cure())
            }
            Self::TagsTakenOff(_) | Self::NeverTagged { .. } => {
                Problem::new("vlan_tags_taken_off", self.to_fact(), self.cure())
            }
            Self::Port { .. } => Problem::new("interface_is_port", self.to_fact(), self.cure()),
        }
    }
}

/// Checks at startup that the links match the configuration. A link that does not exist yet is accepted.
///
/// # Errors
/// The first mismatch, with its fix.
pub async fn check_links(configured: &[LinkConfig]) -> Result<(), Problem> {
    let unknown = |e: farm_host::Error| Problem::new("unknown_interface", e.to_fact(), "ip -brief link");
    let netlink = Netlink::open().map_err(unknown)?;
    let all = links::list(&netlink).await.map_err(unknown)?;
    for link in configured {
        if let Some(wrong) = mismatch(link, &all).map_err(unknown)? {
            return Err(wrong.problem());
        }
    }
    Ok(())
}

/// Compares a link with `all` interfaces of the host.
///
/// # Errors
/// When the kernel cannot be asked.
pub fn mismatch(link: &LinkConfig, all: &[LinkInfo]) -> Result<Option<LinkMismatch>, farm_host::Error> {
    let wrong = misplaced(link, all).or_else(|| never_tagged(link, all)).or_else(|| port(link, all));
    if let Some(wrong) = wrong {
        return Ok(Some(wrong));
    }
    let taken_off = !link.tags().is_none() && links::takes_tags_off(&link.filter)?;
    Ok(taken_off.then(|| LinkMismatch::TagsTakenOff(link.filter.clone())))
}

/// Checks the VLAN and the base interface. Only the kernel's own VLAN interfaces report them.
fn misplaced(link: &LinkConfig, all: &[LinkInfo]) -> Option<LinkMismatch> {
    let (below, is) = vlan_of(&link.device, all)?;
    let device = link.device.clone();
    if is != link.vlan && !link.vlan.is_none() {
        return Some(LinkMismatch::OtherVlan { device, is, configured: link.vlan });
    }
    let wrong_filter = link.filter != link.device && link.filter != below;
    wrong_filter.then(|| LinkMismatch::OtherFilter {
        device,
        below: below.into(),
        filter: link.filter.clone(),
    })
}

fn never_tagged(link: &LinkConfig, all: &[LinkInfo]) -> Option<LinkMismatch> {
    let below = all.iter().find(|info| info.name == link.filter && !link.tags().is_none())?;
    let (device, filter, driver) = (link.device.clone(), link.filter.clone(), below.driver.clone());
    STACKED_DRIVERS.contains(&driver.as_str()).then_some(LinkMismatch::NeverTagged { device, filter, driver })
}

/// Checks whether the link is a port of another interface. A VRF is accepted, because its ports keep their frames.
fn port(link: &LinkConfig, all: &[LinkInfo]) -> Option<LinkMismatch> {
    let index = all.iter().find(|info| info.name == link.device)?.master?;
    let master =
        all.iter().find(|info| info.ifindex == index && STACKED_DRIVERS.contains(&info.driver.as_str()))?;
    Some(LinkMismatch::Port { device: link.device.clone(), master: master.name.clone() })
}

/// The lowest interface below `device`, and the VLAN there; `None` if it is not a VLAN interface.
fn vlan_of<'a>(device: &str, all: &'a [LinkInfo]) -> Option<(&'a str, Vlan)> {
    let mut at = all.iter().find(|link| link.name == device)?;
    let mut ids = Vec::new();
    while let Some(tag) = at.vlan.filter(|_| ids.len() < 2) {
        ids.push(tag.id);
        at = all.iter().find(|link| link.ifindex == tag.below)?;
    }
    let vlan = match ids[..] {
        [one] => Vlan::one(one),
        [inner, outer] => Vlan::two(outer, inner),
        _ => None,
    };
    vlan.map(|vlan| (at.name.as_str(), vlan))
}

#[cfg(test)]
mod tests {
    use farm_host::links::Tag;

    use super::*;

    fn link(ifindex: u32, name: &str, vlan: Option<Tag>) -> LinkInfo {
        let (mac, addresses, driver) = (farm_host::Mac::default(), Vec::new(), String::new());
        let (up, carrier, loopback) = (true, true, false);
        LinkInfo {
            ifindex,
            name: name.into(),
            mac,
            addresses,
            driver,
            mtu: 1500,
            up,
            carrier,
            loopback,
            vlan,
            master: None,
        }
    }

    fn configured(device: &str, vlan: &str, filter: &str) -> LinkConfig {
        LinkConfig { device: device.into(), vlan: vlan.parse().unwrap(), filter: filter.into() }
    }

    #[test]
    fn the_configured_vlan_must_match_the_kernel() {
        let tag = |below, id| Some(Tag { below, id });
        let all = [
            link(2, "eth0", None),
            link(3, "s", tag(2, 100)),
            link(4, "q", tag(3, 30)),
            link(5, "ovs", None),
        ];
        for right in
            [configured("s", "100", "eth0"), configured("s", "100", "s"), configured("q", "100.30", "eth0")]
        {
            assert_eq!(misplaced(&right, &all), None, "{right:?}");
        }
        assert_eq!(misplaced(&configured("ovs", "7", "eth0"), &all), None, "the kernel knows nothing of it");
        assert_eq!(misplaced(&configured("gone", "7", "eth0"), &all), None);
        let wrong = misplaced(&configured("q", "30", "eth0"), &all).unwrap();
        assert_eq!(wrong.to_string(), "q belongs to VLAN 100.30, but [[link]] says 30");
        let wrong = misplaced(&configured("q", "100.30", "s"), &all).unwrap();
        assert_eq!(wrong.to_string(), "q is a VLAN of eth0, but [[link]] has the filter on s");
    }

    #[test]
    fn the_filter_of_a_vlan_is_not_on_a_bond_team_or_bridge() {
        for driver in ["bonding", "team", "bridge"] {
            let below = LinkInfo { driver: driver.into(), ..link(2, "under", None) };
            let all = [below, link(3, "under.30", Some(Tag { below: 2, id: 30 }))];
            assert_eq!(
                never_tagged(&configured("under.30", "30", "under.30"), &all),
                None,
                "on the VLAN's own interface"
            );
            let wrong = never_tagged(&configured("under.30", "30", "under"), &all).unwrap().problem();
            assert_eq!(wrong.code, "vlan_tags_taken_off");
            let fix = "remove filter = \"under\" from the [[link]] of under.30";
            assert!(
                wrong.fact.starts_with(&format!("under ({driver}) ")) && wrong.fact.ends_with(fix),
                "{wrong:?}"
            );
        }
    }

    #[test]
    fn a_port_of_a_bridge_is_refused_and_one_of_a_vrf_is_not() {
        let above = |driver: &str| LinkInfo { driver: driver.into(), ..link(2, "above", None) };
        let eth0 = LinkInfo { master: Some(2), ..link(3, "eth0", None) };
        let wrong =
            port(&configured("eth0", "30", "eth0"), &[above("bridge"), eth0.clone()]).unwrap().problem();
        assert_eq!(
            wrong.fact,
            "eth0 is a port of above, which gets its packets; use above in farmd.toml instead"
        );
        assert_eq!(port(&configured("eth0", "30", "eth0"), &[above("vrf"), eth0]), None);
    }

    #[test]
    fn tag_stripping_is_reported_with_its_fix() {
        let problem = LinkMismatch::TagsTakenOff("eth0".into()).problem();
        assert_eq!(problem.fact, "eth0 removes VLAN tags before the filter sees them");
        assert_eq!(problem.cure, "ethtool -K eth0 rxvlan off");
    }
}
