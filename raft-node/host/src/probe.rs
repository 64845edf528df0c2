//! Is an address in use on the link? (RFC 5227 §2.1, RFC 4862 §5.4)

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::time::Duration;

use tokio::time::{Instant, interval_at, timeout_at};

use crate::claim::Claims;
use crate::{Error, Mac};

/// `PROBE_NUM` of RFC 5227: a single broadcast frame may be lost.
const PROBES: u32 = 3;

/// Sends three probes for `ip`, spread over `timeout`, on the link `ifindex` with the address `mac`. Returns the
/// hardware address of the first host that claims `ip`, if any. No neighbour table changes.
///
/// A host that merely probes for the same address at the same time is no holder: two nodes of a
/// farm may check the same virtual IP at once.
///
/// A holder of an IPv6 address answers to all nodes of the link, so that no multicast group has to
/// be joined for it.
///
/// # Errors
/// [`Error::System`]: no `CAP_NET_RAW`, or the link is down or gone.
pub async fn address_in_use(
    ifindex: u32,
    mac: Mac,
    ip: IpAddr,
    timeout: Duration,
) -> Result<Option<Mac>, Error> {
    let mut holder = None;
    listen(ifindex, mac, ip, timeout, |found| {
        holder = Some(found);
        ControlFlow::Break(())
    })
    .await?;
    Ok(holder)
}

/// The hardware addresses of all hosts that show within `timeout` that they have `ip`; else as [`address_in_use`].
///
/// # Errors
/// As [`address_in_use`].
pub async fn holders(ifindex: u32, mac: Mac, ip: IpAddr, timeout: Duration) -> Result<BTreeSet<Mac>, Error> {
    let mut holders = BTreeSet::new();
    listen(ifindex, mac, ip, timeout, |found| {
        holders.insert(found);
        ControlFlow::Continue(())
    })
    .await?;
    Ok(holders)
}

/// Asks, and tells each answer, until it is told to stop or the time is over.
async fn listen(
    ifindex: u32,
    mac: Mac,
    ip: IpAddr,
    timeout: Duration,
    mut found: impl FnMut(Mac) -> ControlFlow<()>,
) -> Result<(), Error> {
    let claims = Claims::open(ifindex)?;
    let start = Instant::now();
    let mut ticks = interval_at(start, (timeout / PROBES).max(Duration::from_millis(1)));
    let search = async {
        loop {
            tokio::select! {
                claim = claims.next() => {
                    let claim = claim?;
                    if claim.ip == ip && claim.mac != mac && found(claim.mac).is_break() {
                        return Ok(());
                    }
                }
                _ = ticks.tick() => claims.ask(mac, ip)?,
            }
        }
    };
    timeout_at(start + timeout, search).await.unwrap_or(Ok(()))
}
