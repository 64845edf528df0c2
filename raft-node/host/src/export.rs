//! The device whose addresses a routing daemon announces. They have a lifetime, so the kernel removes them if this process
//! freezes or dies. A route could not do that, because routes of IPv4 never expire.

use std::net::IpAddr;

use farm_core::fact;
use nix::errno::Errno;
use nix::net::if_::if_nametoindex;
use rtnetlink::{LinkUnspec, LinkVeth};

use crate::{Error, Netlink, address, links};

/// The name of the device. It is a veth, because some kernels have no dummy devices.
pub const DEVICE: &str = "farm-announce";
/// Its other end, which only gives it a carrier.
const OTHER_END: &str = "farm-carrier";

pub(crate) fn is_device(ifindex: u32) -> bool {
    if_nametoindex(DEVICE) == Ok(ifindex)
}

/// Creates the device if it is missing, switches it on, and returns its index.
///
/// # Errors
/// [`Error::System`], usually for lack of `CAP_NET_ADMIN`.
pub async fn open(netlink: &Netlink) -> Result<u32, Error> {
    let action = || fact!("host_create_link", "create the interface {name}", name = DEVICE);
    let (handle, failed) = (netlink.handle(action)?, |e| Error::rtnetlink(action(), e));
    if if_nametoindex(DEVICE).is_err() {
        handle.link().add(LinkVeth::new(DEVICE, OTHER_END).build()).execute().await.map_err(failed)?;
    }
    let index = |name: &str| if_nametoindex(name).map_err(|_| Error::NoSuchInterface(name.into()));
    for name in [OTHER_END, DEVICE] {
        let request = LinkUnspec::new_with_ifindex(index(name)?).up().build();
        handle.link().set(request).execute().await.map_err(failed)?;
    }
    index(DEVICE)
}

/// Deletes the device with its addresses, if it exists.
///
/// # Errors
/// As [`links::delete`].
pub async fn close(netlink: &Netlink) -> Result<(), Error> {
    if if_nametoindex(DEVICE).is_err() { Ok(()) } else { links::delete(netlink, DEVICE).await }
}

/// Puts `ip` on the device `ifindex` for `seconds`, or gives it that lifetime. It is never chosen as a source.
///
/// # Errors
/// [`Error::System`], for example if the device is gone.
pub async fn announce(netlink: &Netlink, ifindex: u32, ip: IpAddr, seconds: u32) -> Result<(), Error> {
    let action = || fact!("host_export_address", "put {ip} on {name}", ip, name = DEVICE);
    let request = netlink.handle(action)?.address().replace(address::unpreferred(ifindex, ip, seconds));
    request.execute().await.map_err(|e| Error::rtnetlink(action(), e))
}

/// Takes `ip` from the device; nothing happens if either is gone.
///
/// # Errors
/// [`Error::System`], usually for lack of `CAP_NET_ADMIN`.
pub async fn withdraw(netlink: &Netlink, ip: IpAddr) -> Result<(), Error> {
    let Ok(ifindex) = if_nametoindex(DEVICE) else { return Ok(()) };
    let action = || fact!("host_withdraw_address", "remove {ip} from {name}", ip, name = DEVICE);
    let request = netlink.handle(action)?.address().del(address::host(ifindex, ip).build());
    match request.execute().await.map_err(|e| Error::rtnetlink(action(), e)) {
        Err(e) if matches!(e.errno(), Some(Errno::EADDRNOTAVAIL | Errno::ENODEV)) => Ok(()),
        result => result,
    }
}
