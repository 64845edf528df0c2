//! Tells the hosts that asked for a virtual IP that this node answers them from now on. While their packets are forwarded,
//! they have no reason to ask again, so all their packets take the longer way until they are told. When the MAC address of a
//! node changes, every node tells its hosts again: any of them may send to the old address, which no host has any more.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use farm_common::asker::answerer;
use farm_common::flow::{Address, Family};
use farm_common::image::Image;
use farm_common::layout::{Asked, Asker, LINKS};
use farm_common::verdict::NodeIndex;
use farm_core::id::Epoch;
use farm_host::Mac;
use farm_host::announce::{Announcer, Target};
use farm_host::links::LinkInfo;
use farm_lease::LeaseHandle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::ANNOUNCE_AT;
use crate::view::HostView;

/// Frames per burst. The limit leaves room on the link for other traffic.
const BURST: usize = 32;
/// Pause between bursts, for at most 6,400 frames per second.
const PAUSE: Duration = Duration::from_millis(5);
/// Delay after the broadcasts that follow the failure of a node, so that the responsible node's announcement arrives last.
const AFTER_BROADCAST: Duration = Duration::from_millis(100);
/// How often to check whether the lease thread has published the table.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Publishing takes one grace period. If it takes longer, the node has been superseded or has no filter.
const PUBLISHED_WITHIN: Duration = Duration::from_secs(1);

/// A host to notify.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Recipient {
    asker: Asker,
    mac: Mac,
}

/// Sends the unicast announcements for one change of the table.
pub struct UnicastAnnouncer {
    /// The socket.
    pub announcer: Arc<Announcer>,
    /// Provides the hosts that resolved a virtual IP.
    pub view: Arc<HostView>,
    /// Announcements are sent only while the lease is valid.
    pub lease: LeaseHandle,
    /// The links by number.
    pub links: Vec<LinkInfo>,
}

/// Tracks this node's table, and starts announcements when it changes.
pub struct Announcements {
    table: watch::Sender<Option<Arc<Image>>>,
}

impl Default for Announcements {
    fn default() -> Self {
        Self { table: watch::Sender::new(None) }
    }
}

impl Announcements {
    /// Switches to `table`. The first table causes no announcements, because it only restores the previous state.
    pub fn follow(&self, table: Image, unicast_announcer: impl FnOnce() -> Option<UnicastAnnouncer>) {
        let table = Arc::new(table);
        let Some(before) = self.table.send_replace(Some(table.clone())) else { return };
        if !needs_announcement(&before, &table) {
            return;
        }
        if let Some(unicast_announcer) = unicast_announcer() {
            tokio::spawn(unicast_announcer.run(before, table, self.table.subscribe()));
        }
    }
}

impl UnicastAnnouncer {
    /// Notifies each host several times, because a frame may be lost. Skips hosts that have moved to another node in the
    /// meantime.
    async fn run(self, before: Arc<Image>, after: Arc<Image>, newest: watch::Receiver<Option<Arc<Image>>>) {
        if timeout(PUBLISHED_WITHIN, self.published(Epoch(after.head.epoch))).await.is_err() {
            return;
        }
        let askers = match self.view.askers() {
            Ok(askers) => askers,
            Err(error) => {
                return tracing::warn!(%error, "cannot announce the new owner to the hosts that asked for a virtual IP");
            }
        };
        let hosts = recipients(askers, &before, &after);
        let start = Instant::now();
        for at in ANNOUNCE_AT {
            sleep_until(start + at + AFTER_BROADCAST).await;
            for burst in hosts.chunks(BURST) {
                burst.iter().for_each(|host| self.announce_to(host, newest.borrow().as_deref()));
                sleep(PAUSE).await;
            }
        }
    }

    async fn published(&self, epoch: Epoch) {
        while self.lease.applied() < epoch {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn announce_to(&self, host: &Recipient, table: Option<&Image>) {
        let Some(table) = table.filter(|table| is_mine(table, &host.asker)) else { return };
        let Some(link) = self.links.get(usize::from(host.asker.link)) else { return };
        if !self.lease.is_valid() {
            return;
        }
        let own = table.node(host.asker.link, me(table)).mac;
        let (vip, asker) = (ip(host.asker.vip), ip(host.asker.address));
        let target = Target::Unicast(host.mac, asker);
        if let Err(error) = self.announcer.announce(link.ifindex, own, vip, own, target) {
            tracing::debug!(%error, "announcement not sent");
        }
    }
}

/// Whether this node answers for new buckets, or the MAC address of a node has disappeared.
fn needs_announcement(before: &Image, after: &Image) -> bool {
    if (0..LINKS as u8).any(|link| removes_mac(before, after, link)) {
        return true;
    }
    let owner = |table: &Image, module: usize, bucket: usize| {
        let entry = table.entries[module][bucket];
        let phase = farm_common::verdict::Phase::try_from(entry.phase).ok()?;
        farm_common::decide::answering(&entry, phase)
    };
    let mine = |table: &Image, module, bucket| owner(table, module, bucket) == Some(me(table));
    let buckets = |module: usize| 0..after.entries[module].len();
    (0..after.entries.len())
        .flat_map(|module| buckets(module).map(move |bucket| (module, bucket)))
        .any(|(module, bucket)| mine(after, module, bucket) && !mine(before, module, bucket))
}

/// Whether a MAC address that a node had on this link is missing from the new table.
fn removes_mac(before: &Image, after: &Image, link: u8) -> bool {
    let macs = |table: &Image| table.nodes[usize::from(link)].iter().map(|node| node.mac).collect();
    let [former, now]: [BTreeSet<Mac>; 2] = [macs(before), macs(after)];
    former.difference(&now).any(|mac| *mac != Mac::default())
}

/// Hosts that this node answers now and did not before, or that may not know the MAC address; the last to ask come first.
fn recipients(mut askers: Vec<(Asker, Asked)>, before: &Image, after: &Image) -> Vec<Recipient> {
    // The sender of an ARP probe has no address, and does not cache the answer.
    askers.retain(|(asker, _)| !ip(asker.address).is_unspecified());
    askers.retain(|(asker, _)| {
        is_mine(after, asker) && (!is_mine(before, asker) || removes_mac(before, after, asker.link))
    });
    askers.sort_by_key(|(asker, asked)| (std::cmp::Reverse(asked.at), *asker));
    askers.into_iter().map(|(asker, asked)| Recipient { asker, mac: asked.mac }).collect()
}

fn is_mine(table: &Image, asker: &Asker) -> bool {
    answerer(table, asker) == Some(me(table))
}

fn me(table: &Image) -> NodeIndex {
    NodeIndex(table.head.me)
}

fn ip(bytes: [u8; 16]) -> IpAddr {
    let address = Address::v6(bytes);
    match address.family() {
        Family::V4 => address.low().into(),
        Family::V6 => bytes.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use farm_common::image::SlotBuilder;
    use farm_common::layout::{BUCKETS, Entry};
    use farm_common::verdict::{Mode, Phase};

    use super::*;

    const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 100));

    fn table(mode: Mode, phase: Phase, previous: u8, current: u8) -> Image {
        let mut builder = SlotBuilder::new(1, 1, 1, [1, 2]).unwrap();
        builder.vip(VIP, 0, 0, mode, [2; 6]).unwrap();
        let entry = Entry { current, previous, phase: phase.into(), reserved: 0 };
        (0..BUCKETS).for_each(|bucket| builder.entry(0, bucket, entry).unwrap());
        builder.finish().unwrap()
    }

    fn asker(last: u8, at: u64) -> (Asker, Asked) {
        let address = |ip: IpAddr| Address::from(ip).bytes();
        let from = IpAddr::V4(Ipv4Addr::new(10, 0, 0, last));
        let asker = Asker { vip: address(VIP), address: address(from), link: 0, reserved: [0; 7] };
        (asker, Asked { at, mac: [last; 6], reserved: [0; 2] })
    }

    #[test]
    fn gained_hosts_are_notified_most_recent_first() {
        let (stable, gained) =
            (table(Mode::Directed, Phase::Stable, 0, 2), table(Mode::Directed, Phase::Activate, 2, 1));
        assert!(needs_announcement(&stable, &gained));
        let hosts = recipients(vec![asker(7, 10), asker(8, 20)], &stable, &gained);
        assert_eq!(hosts.iter().map(|host| host.mac[0]).collect::<Vec<_>>(), [8, 7]);
        assert_eq!(ip(hosts[0].asker.address), IpAddr::V4(Ipv4Addr::new(10, 0, 0, 8)));
    }

    #[test]
    fn the_sender_of_a_probe_is_not_notified() {
        let (stable, gained) =
            (table(Mode::Directed, Phase::Stable, 0, 2), table(Mode::Directed, Phase::Activate, 2, 1));
        let (host, asked) = asker(7, 10);
        let probe = Asker { address: Address::from(IpAddr::V4(Ipv4Addr::UNSPECIFIED)).bytes(), ..host };
        assert!(recipients(vec![(probe, asked)], &stable, &gained).is_empty());
    }

    #[test]
    fn no_host_is_notified_before_or_after_activation() {
        let tables = [
            table(Mode::Directed, Phase::Stable, 0, 2),
            table(Mode::Directed, Phase::Prepare, 2, 1),
            table(Mode::Directed, Phase::Move, 2, 1),
        ];
        assert!(tables.windows(2).all(|pair| !needs_announcement(&pair[0], &pair[1])));
        let (activated, settled) =
            (table(Mode::Directed, Phase::Activate, 2, 1), table(Mode::Directed, Phase::Stable, 0, 1));
        assert!(!needs_announcement(&activated, &settled));
        assert!(recipients(vec![asker(7, 10)], &activated, &settled).is_empty());
    }

    #[test]
    fn losing_a_bucket_notifies_no_host() {
        let (mine, lost) =
            (table(Mode::Directed, Phase::Stable, 0, 1), table(Mode::Directed, Phase::Activate, 1, 2));
        assert!(!needs_announcement(&mine, &lost) && recipients(vec![asker(7, 10)], &mine, &lost).is_empty());
    }

    #[test]
    fn a_changed_mac_notifies_the_hosts_of_this_node() {
        let with = |mac| {
            let mut table = table(Mode::Directed, Phase::Stable, 0, 1);
            table.nodes[0][2].mac = [2, 0, 0, 0, 0, mac];
            table
        };
        assert!(needs_announcement(&with(7), &with(8)));
        assert_eq!(recipients(vec![asker(7, 10)], &with(7), &with(8)).len(), 1);
        assert!(
            !needs_announcement(&with(7), &with(7))
                && recipients(vec![asker(7, 10)], &with(7), &with(7)).is_empty()
        );
        assert!(!needs_announcement(&table(Mode::Directed, Phase::Stable, 0, 1), &with(7)), "a node more");
        let others = [with(7), with(8)].map(|mut table| {
            table.entries[0].fill(Entry { current: 2, ..Entry::default() });
            table
        });
        assert!(recipients(vec![asker(7, 10)], &others[0], &others[1]).is_empty(), "that one's business");
    }

    #[test]
    fn flood_mode_needs_no_announcement() {
        let (before, after) =
            (table(Mode::Flood, Phase::Stable, 0, 2), table(Mode::Flood, Phase::Stable, 0, 1));
        assert!(recipients(vec![asker(7, 10)], &before, &after).is_empty());
    }
}
