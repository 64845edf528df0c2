//! The unicast filter of an interface (`bridge fdb add MAC dev X self`), which makes the NIC receive frames for another
//! address. An entry outlives the process, so remove it on stop. Losing it interrupts flood mode, but is safe. A card
//! that supports no second address (i40e without SR-IOV) uses promiscuous mode instead.

use farm_core::fact;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::neighbour::NeighbourFlags;
use nix::errno::Errno;
use rtnetlink::{LinkUnspec, NeighbourMessageBuilder};

use crate::{Error, Mac, Netlink, links};

/// Lets `ifname` receive frames for `mac`; nothing happens if it already does.
///
/// # Errors
/// [`Error::NoSuchInterface`]; [`Error::System`] when the device refuses or `CAP_NET_ADMIN` lacks.
pub async fn add_unicast(netlink: &Netlink, ifname: &str, mac: Mac) -> Result<(), Error> {
    let action = || fact!("host_add_unicast", "add a unicast filter entry to {ifname}", ifname);
    let link = links::by_name(netlink, ifname).await?;
    // Without EXCL (`replace`) the kernel takes an entry that exists as success.
    let added = netlink.handle(action)?.neighbour().replace(entry(link.ifindex, mac).build()).execute().await;
    match added.map_err(|e| Error::rtnetlink(action(), e)) {
        // Permission and presence say nothing about the card.
        Err(e) if !matches!(e.errno(), None | Some(Errno::EPERM | Errno::ENODEV)) => {
            receive_all(netlink, ifname, link.ifindex, true).await
        }
        added => added,
    }
}

/// Undoes [`add_unicast`]; nothing happens if there is no such entry.
///
/// # Errors
/// As [`add_unicast`].
pub async fn del_unicast(netlink: &Netlink, ifname: &str, mac: Mac) -> Result<(), Error> {
    let action = || fact!("host_remove_unicast", "remove a unicast filter entry from {ifname}", ifname);
    let link = links::by_name(netlink, ifname).await?;
    let deleted = netlink.handle(action)?.neighbour().del(entry(link.ifindex, mac).build()).execute().await;
    match deleted.map_err(|e| Error::rtnetlink(action(), e)) {
        // The card had refused the entry, or it was already removed.
        Err(e) if matches!(e.errno(), Some(Errno::ENOENT | Errno::EOPNOTSUPP)) => {
            receive_all(netlink, ifname, link.ifindex, false).await
        }
        result => result,
    }
}

async fn receive_all(netlink: &Netlink, ifname: &str, ifindex: u32, all: bool) -> Result<(), Error> {
    let action = || {
        fact!(
            "host_set_promiscuous",
            "switch promiscuous mode of {ifname} {state}",
            ifname,
            state = if all { "on" } else { "off" }
        )
    };
    let request = LinkUnspec::new_with_ifindex(ifindex).promiscuous(all).build();
    netlink.handle(action)?.link().set(request).execute().await.map_err(|e| Error::rtnetlink(action(), e))
}

/// A permanent entry in the device's own table.
pub(crate) fn entry(ifindex: u32, mac: Mac) -> NeighbourMessageBuilder {
    let entry = NeighbourMessageBuilder::new().family(AddressFamily::Bridge).ifindex(ifindex);
    entry.flags(NeighbourFlags::Own).link_layer_address(&mac)
}
