//! The kernel's neighbour table: the hardware address of an on-link host.

use std::net::IpAddr;
use std::time::Duration;

use farm_core::fact;
use futures::StreamExt;
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use rtnetlink::{MulticastGroup, NeighbourMessageBuilder};

use crate::watch::{Notice, Watch};
use crate::{Error, Mac, Netlink};

/// How long [`answers`] waits for a host that the kernel has no address of.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(100);

/// An entry that has a hardware address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Neighbour {
    /// The link it is on.
    pub ifindex: u32,
    /// Its hardware address, as last heard.
    pub mac: Mac,
}

/// The kernel's entry for `ip` on link `ifindex`, if it has a hardware address. Sends nothing. The link matters,
/// because a link-local address can have a different holder on each one.
///
/// # Errors
/// [`Error::System`] when the dump is refused.
pub async fn lookup(netlink: &Netlink, ifindex: u32, ip: IpAddr) -> Result<Option<Neighbour>, Error> {
    Ok(table(netlink, ip).await?.iter().find_map(|entry| reachable(entry, ifindex, ip)))
}

/// Whether `ip` on link `ifindex` answers requests for its hardware address; `None` while the kernel is finding out. Each call
/// has the kernel ask again, because it would trust an earlier answer for up to 45 s. Traffic continues meanwhile.
///
/// # Errors
/// [`Error::System`] when a request is refused.
pub async fn answers(netlink: &Netlink, ifindex: u32, ip: IpAddr) -> Result<Option<bool>, Error> {
    let read = async || {
        table(netlink, ip).await.map(|entries| entries.into_iter().find(|entry| names(entry, ifindex, ip)))
    };
    let Some(mut entry) = read().await? else {
        // The kernel deletes entries that have failed, so a missing one proves nothing.
        request(netlink, (ifindex, ip), NeighbourState::None, NeighbourFlags::Use).await?;
        return Ok(None);
    };
    if matches!(entry.header.state, NeighbourState::Incomplete | NeighbourState::Failed) {
        resolve(netlink, ifindex, ip, ANSWER_TIMEOUT).await?;
        entry = read().await?.unwrap_or(entry);
    }
    match entry.header.state {
        NeighbourState::Incomplete | NeighbourState::Failed => Ok(Some(false)),
        // A request from the host makes its entry stale, although it may not hear this one.
        state @ (NeighbourState::Reachable | NeighbourState::Stale | NeighbourState::Delay) => {
            request(netlink, (ifindex, ip), NeighbourState::Probe, entry.header.flags).await?;
            Ok((state == NeighbourState::Reachable).then_some(true))
        }
        NeighbourState::Probe => Ok(None),
        // The kernel never asks for a static entry.
        _ => Ok(Some(true)),
    }
}

/// All entries with the family of `ip`.
async fn table(netlink: &Netlink, ip: IpAddr) -> Result<Vec<NeighbourMessage>, Error> {
    let mut request = NeighbourMessage::default();
    request.header.family = ip.into();
    let pick = |entry| if let RouteNetlinkMessage::NewNeighbour(entry) = entry { Some(entry) } else { None };
    let action = || fact!("host_list_neighbours", "list the neighbours");
    netlink.dump(action, RouteNetlinkMessage::GetNeighbour(request), pick).await
}

/// The entry for `ip` on link `ifindex`. If there is none, makes the kernel resolve it and waits. `None` without an
/// answer: the kernel gives up after about three seconds, this function after `timeout`.
///
/// # Errors
/// [`Error::System`]: no `CAP_NET_ADMIN`, the link is gone, or it is down.
pub async fn resolve(
    netlink: &Netlink,
    ifindex: u32,
    ip: IpAddr,
    timeout: Duration,
) -> Result<Option<Neighbour>, Error> {
    // First subscribe, then look, then ask: no answer can slip through.
    let mut watch = Watch::open(&[MulticastGroup::Neigh])?;
    if let Some(known) = lookup(netlink, ifindex, ip).await? {
        return Ok(Some(known));
    }
    // The kernel resolves as if there were traffic.
    request(netlink, (ifindex, ip), NeighbourState::None, NeighbourFlags::Use).await?;
    match tokio::time::timeout(timeout, outcome(&mut watch, ifindex, ip)).await {
        Ok(outcome) => outcome,
        Err(_elapsed) => Ok(None),
    }
}

/// As `ip neigh replace` does, without a hardware address.
async fn request(
    netlink: &Netlink,
    (ifindex, ip): (u32, IpAddr),
    state: NeighbourState,
    flags: NeighbourFlags,
) -> Result<(), Error> {
    let action = || fact!("host_resolve_neighbour", "ask for the neighbour {ip}", ip);
    let entry = NeighbourMessageBuilder::new().ifindex(ifindex).destination(ip).state(state).flags(flags);
    netlink
        .handle(action)?
        .neighbour()
        .replace(entry.build())
        .execute()
        .await
        .map_err(|e| Error::rtnetlink(action(), e))
}

async fn outcome(watch: &mut Watch, ifindex: u32, ip: IpAddr) -> Result<Option<Neighbour>, Error> {
    while let Some(notice) = watch.next().await {
        // A lost notice is as good as no answer: the caller's timeout ends the wait.
        let Notice::Change(RouteNetlinkMessage::NewNeighbour(entry)) = notice else {
            continue;
        };
        if names(&entry, ifindex, ip) && entry.header.state == NeighbourState::Failed {
            return Ok(None);
        }
        if let Some(neighbour) = reachable(&entry, ifindex, ip) {
            return Ok(Some(neighbour));
        }
    }
    Err(Error::Closed { action: fact!("host_await_neighbour", "wait for the neighbour {ip}", ip) })
}

/// The entry as a neighbour, if it is about `ip` and its hardware address counts.
fn reachable(entry: &NeighbourMessage, ifindex: u32, ip: IpAddr) -> Option<Neighbour> {
    let resolved = !matches!(
        entry.header.state,
        NeighbourState::None | NeighbourState::Incomplete | NeighbourState::Failed
    );
    let mac = entry.attributes.iter().find_map(|a| match a {
        NeighbourAttribute::LinkLayerAddress(bytes) => Mac::try_from(bytes.as_slice()).ok(),
        _ => None,
    })?;
    (resolved && names(entry, ifindex, ip)).then_some(Neighbour { ifindex, mac })
}

fn names(entry: &NeighbourMessage, ifindex: u32, ip: IpAddr) -> bool {
    let wanted = NeighbourAttribute::Destination(NeighbourAddress::from(ip));
    entry.header.ifindex == ifindex && entry.attributes.contains(&wanted)
}
