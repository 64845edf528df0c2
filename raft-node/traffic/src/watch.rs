//! Watches the guard's table and the interfaces, which keep the virtual IPs closed. Every notification raises an alarm, and
//! so does a periodic timer. The receiver then queries the kernel to find out whether anything is wrong.

use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

use nix::sys::socket::{self, AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType};
use tokio::io::unix::AsyncFd;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;

/// Interval of the periodic alarm, which covers missed notifications.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// `NFNLGRP_NFTABLES` (linux/netfilter/nfnetlink.h) as a bit of the group mask.
const NFTABLES_GROUP: u32 = 1 << (7 - 1);
/// Largest notification that is read; the content does not matter, only that there was one.
const NOTIFICATION_MAX: usize = 8192;

/// Something that may concern filter or guard happened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Alarm {
    /// nftables changed.
    Ruleset,
    /// An interface changed.
    Link,
    /// The periodic check is due.
    Routine,
}

/// Raises alarms until the receiver is gone.
pub async fn watch(alarms: mpsc::Sender<Alarm>) {
    let ruleset = tokio::spawn(watch_ruleset(alarms.clone()));
    let links = tokio::spawn(watch_links(alarms.clone()));
    while alarms.send(Alarm::Routine).await.is_ok() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    ruleset.abort();
    links.abort();
}

async fn watch_links(alarms: mpsc::Sender<Alarm>) {
    let mut events = match farm_host::links::watch() {
        Ok(events) => events,
        Err(error) => {
            return tracing::warn!(%error, "cannot watch interfaces: checking them every few seconds");
        }
    };
    while events.next().await.is_some() {
        if alarms.send(Alarm::Link).await.is_err() {
            return;
        }
    }
}

async fn watch_ruleset(alarms: mpsc::Sender<Alarm>) {
    let socket = match ruleset_events() {
        Ok(socket) => socket,
        Err(error) => return tracing::warn!(%error, "cannot watch the guard: checking it every few seconds"),
    };
    loop {
        let Ok(mut ready) = socket.readable().await else { return };
        // Coalesce all queued notifications into one alarm.
        while drain(socket.get_ref()) {}
        ready.clear_ready();
        if alarms.send(Alarm::Ruleset).await.is_err() {
            return;
        }
    }
}

fn ruleset_events() -> std::io::Result<AsyncFd<OwnedFd>> {
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    let protocol = SockProtocol::NetlinkNetFilter;
    let fd = socket::socket(AddressFamily::Netlink, SockType::Raw, flags, protocol)?;
    socket::bind(fd.as_raw_fd(), &NetlinkAddr::new(0, NFTABLES_GROUP))?;
    #[expect(deprecated, reason = "an OwnedFd stays open and the same for as long as it is registered")]
    AsyncFd::new(fd)
}

/// Reads one notification, and returns whether there was one. An overrun (ENOBUFS) counts, because notifications were lost.
fn drain(fd: &OwnedFd) -> bool {
    let mut buffer = [0; NOTIFICATION_MAX];
    match socket::recv(fd.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT) {
        Ok(_) | Err(nix::errno::Errno::ENOBUFS) => true,
        Err(_) => false,
    }
}
