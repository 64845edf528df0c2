//! Parses DRBD's state: `/proc/drbd` for 8.4, which needs no process, and `drbdsetup events2 --now` for 9.
//!
//! An unknown word never counts as complete, isolated or synchronized.

use std::fmt;

use crate::{Disk, EngineStatus, LinkState, Progress};

const KIB: u64 = 1024;

/// The state of a resource in DRBD's words. A word is empty if its object does not exist.
#[derive(Default)]
pub(super) struct Status {
    pub primary: bool,
    pub frozen: bool,
    /// The state of the connection, or of the replication while there is one.
    link: String,
    disk: String,
    peer_disk: String,
    out_of_sync: u64,
    progress: Option<Progress>,
}

impl Status {
    pub fn from_proc(text: &str, minor: u32) -> Self {
        let label = format!("{minor}: cs:");
        let mut lines = text.lines().skip_while(|line| !line.trim_start().starts_with(&label));
        let Some(head) = lines.next().filter(|head| field(head, "cs") != "Unconfigured") else {
            return Self::default();
        };
        let details = lines.take_while(|line| !line.contains(": cs:")).collect::<Vec<_>>().join(" ");
        let (disk, peer_disk) = field(head, "ds").split_once('/').unwrap_or_default();
        Self {
            primary: field(head, "ro").starts_with("Primary"),
            frozen: head.split_whitespace().last().is_some_and(|flags| flags.starts_with('s')),
            link: field(head, "cs").into(),
            disk: disk.into(),
            peer_disk: peer_disk.into(),
            out_of_sync: bytes(&details, "oos"),
            progress: proc_progress(&details),
        }
    }

    pub fn from_events(text: &str, name: &str) -> Self {
        let [resource, connection, device, peer] =
            ["resource", "connection", "device", "peer-device"].map(|object| {
                let describes = |line: &&str| {
                    line.split_whitespace().nth(1) == Some(object) && field(line, "name") == name
                };
                text.lines().find(describes).unwrap_or_default()
            });
        let link = match field(connection, "connection") {
            "Connected" if !peer.is_empty() => field(peer, "replication"),
            other => other,
        };
        Self {
            primary: field(resource, "role") == "Primary",
            frozen: !matches!(field(resource, "suspended"), "" | "no"),
            link: link.into(),
            disk: field(device, "disk").into(),
            peer_disk: field(peer, "peer-disk").into(),
            out_of_sync: bytes(peer, "out-of-sync"),
            progress: events_progress(peer, bytes(device, "size")),
        }
    }

    pub fn state(&self) -> EngineStatus {
        let Self { primary, frozen, out_of_sync, .. } = *self;
        let verification = self.link.starts_with("Verify").then(|| self.progress.unwrap_or_default());
        EngineStatus {
            disk: self.disk(),
            primary,
            frozen,
            connection: self.connection(),
            out_of_sync,
            verification,
            verified_equal: false,
        }
    }

    pub fn has_peer(&self) -> bool {
        !self.link.is_empty()
    }

    pub fn is_linked(&self) -> bool {
        self.connection() != LinkState::Isolated
    }

    pub fn is_diskless(&self) -> bool {
        self.disk == "Diskless"
    }

    /// Whether DRBD only lacks the proof that the peer is not newer. The record gives that proof.
    pub fn awaits_fencing(&self) -> bool {
        self.disk == "Consistent"
    }

    /// Whether the disk has failed while the peer's disk could take writes. DRBD does not freeze in that case.
    pub fn misses_writes(&self) -> bool {
        self.disk() == Disk::Failed
            && self.is_linked()
            && (!self.primary || self.frozen || self.peer_disk == "UpToDate")
    }

    /// Whether two connected and healthy disks have blocks that are marked as different.
    pub fn has_differences(&self) -> bool {
        self.are_both_up_to_date() && self.connection() == LinkState::Degraded
    }

    fn are_both_up_to_date(&self) -> bool {
        self.disk == "UpToDate" && self.peer_disk == "UpToDate"
    }

    fn disk(&self) -> Disk {
        match self.disk.as_str() {
            "UpToDate" | "Consistent" => Disk::Complete,
            "Outdated" => Disk::Outdated,
            "Inconsistent" => Disk::Incomplete,
            "" | "Attaching" | "Diskless" if !self.primary && !self.is_linked() => Disk::Detached,
            _ => Disk::Failed,
        }
    }

    fn connection(&self) -> LinkState {
        let up_to_date = self.are_both_up_to_date();
        match self.link.as_str() {
            "" | "StandAlone" => LinkState::Isolated,
            // Differences count only when the verification has ended, because repairing them would interrupt it.
            "VerifyS" | "VerifyT" if up_to_date => LinkState::Synchronized,
            "Connected" | "Established" if up_to_date && self.out_of_sync == 0 => LinkState::Synchronized,
            "Connected" | "Established" | "VerifyS" | "VerifyT" => LinkState::Degraded,
            link if link.contains("Sync") || link.starts_with("WFBitMap") => {
                let starting =
                    Progress { total: self.out_of_sync, left: self.out_of_sync, bytes_per_second: 0 };
                LinkState::Resynchronizing(self.progress.unwrap_or(starting))
            }
            _ => LinkState::Waiting,
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", if self.primary { "Primary" } else { "Secondary" }, self.link, self.disk)
    }
}

/// The value of the word `key:value`, or nothing.
pub(super) fn field<'a>(line: &'a str, key: &str) -> &'a str {
    line.split_whitespace().find_map(|word| word.strip_prefix(key)?.strip_prefix(':')).unwrap_or_default()
}

fn bytes(line: &str, key: &str) -> u64 {
    field(line, key).parse().unwrap_or(0) * KIB
}

/// Parses `62.5% (13516/30720)K finish: 0:00:01 speed: 8,600`. Above 4 GiB the unit is `M`.
fn proc_progress(details: &str) -> Option<Progress> {
    let (amounts, rest) = details.split_once("% (")?.1.split_once(')')?;
    let (left, total) = amounts.split_once('/')?;
    let speed = rest.split_once("speed:")?.1.split_whitespace().next()?;
    let unit = if rest.starts_with('M') { KIB * KIB } else { KIB };
    let number = |text: &str| text.replace(',', "").parse::<u64>().ok();
    Some(Progress {
        total: number(total)? * unit,
        left: number(left)? * unit,
        bytes_per_second: number(speed)? * KIB,
    })
}

/// Parses `done:62.50`, in percent of the device, and `dbdt1:8.40`, in MiB/s, which older tools lack.
fn events_progress(peer: &str, total: u64) -> Option<Progress> {
    let hundredths = |key| field(peer, key).replace('.', "").parse::<u64>().ok();
    let left = total / KIB * 10_000_u64.saturating_sub(hundredths("done")?) / 10_000 * KIB;
    Some(Progress { total, left, bytes_per_second: hundredths("dbdt1").unwrap_or(0) * KIB * KIB / 100 })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Recorded from DRBD 8.4.11, with other minors and fewer counters.
    const PROC: &str = "version: 8.4.11 (api:1/proto:86-101)
 1: cs:WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C s-----
    ns:65536 nr:0 ep:1 wo:f oos:0
 2: cs:Connected ro:Secondary/Primary ds:UpToDate/UpToDate C r-----
    ns:0 nr:4 ep:1 wo:f oos:0
 3: cs:Unconfigured

11: cs:SyncSource ro:Primary/Secondary ds:UpToDate/Inconsistent C r-----
    ns:17204 nr:0 ep:1 wo:f oos:13516
\t[===========>........] sync'ed: 62.5% (13516/30720)K
\tfinish: 0:00:01 speed: 8,600 (8,600) K/sec
12: cs:VerifyS ro:Primary/Secondary ds:UpToDate/UpToDate C r-----
    ns:4 nr:0 ep:1 wo:f oos:4
\t[=========>..........] verified: 53.0% (32896/65536)K
\tfinish: 0:00:04 speed: 8,160 (8,160) want: 0 K/sec
13: cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C r-----
    ns:4 nr:0 ep:1 wo:f oos:4
14: cs:StandAlone ro:Primary/Unknown ds:Diskless/DUnknown   s-----
    ns:4 nr:0 ep:1 wo:f oos:0
";

    /// In the format of DRBD 9, not recorded.
    const EVENTS: &str = "exists resource name:farm-shop2 role:Secondary suspended:no
exists resource name:farm-shop role:Primary suspended:no force-io-failures:no may_promote:no
exists connection name:farm-shop peer-node-id:1 conn-name:peer connection:Connected role:Secondary
exists device name:farm-shop volume:0 minor:7700 backing_dev:/dev/loop0 disk:UpToDate client:no size:65536
exists peer-device name:farm-shop peer-node-id:1 volume:0 replication:Established peer-disk:UpToDate out-of-sync:0
exists -
";

    fn v8(minor: u32) -> EngineStatus {
        Status::from_proc(PROC, minor).state()
    }

    fn v9(changes: &[(&str, &str)]) -> EngineStatus {
        let text = changes.iter().fold(EVENTS.to_owned(), |text, (old, new)| text.replace(old, new));
        Status::from_events(&text, "farm-shop").state()
    }

    #[test]
    fn each_minor_has_its_own_state() {
        let complete = EngineStatus { disk: Disk::Complete, ..EngineStatus::default() };
        assert_eq!(
            v8(1),
            EngineStatus { primary: true, frozen: true, connection: LinkState::Waiting, ..complete }
        );
        assert_eq!(v8(2), EngineStatus { connection: LinkState::Synchronized, ..complete });
        assert_eq!([v8(3), v8(4)], [EngineStatus::default(); 2]);
        assert_eq!(v8(14), EngineStatus { disk: Disk::Failed, primary: true, frozen: true, ..complete });
    }

    #[test]
    fn a_resynchronization_has_a_remaining_time() {
        let progress = Progress { total: 30720 * KIB, left: 13516 * KIB, bytes_per_second: 8600 * KIB };
        assert_eq!(v8(11).connection, LinkState::Resynchronizing(progress));
        assert_eq!(progress.remaining(), Some(Duration::from_secs(2)));
        assert_eq!(Status::from_proc(&PROC.replace(")K", ")M"), 11).progress.unwrap().total, 30 << 30);
    }

    #[test]
    fn differences_count_after_the_verification() {
        assert_eq!(
            (v8(12).connection, v8(12).verification.unwrap().left),
            (LinkState::Synchronized, 32896 * KIB)
        );
        assert_eq!((v8(13).connection, v8(13).out_of_sync), (LinkState::Degraded, 4096));
    }

    #[test]
    fn a_failed_disk_misses_writes_only_if_the_peer_took_them() {
        let misses = |line| Status::from_proc(&format!("0: {line}"), 0).misses_writes();
        assert!(misses("cs:Connected ro:Primary/Secondary ds:Diskless/UpToDate C r-----"));
        assert!(misses("cs:WFConnection ro:Secondary/Unknown ds:Diskless/DUnknown C r-----"));
        assert!(!misses("cs:WFConnection ro:Primary/Unknown ds:Diskless/DUnknown C r-----"));
        assert!(!Status::from_proc(PROC, 14).misses_writes());
    }

    #[test]
    fn drbd_9_gives_the_same_states() {
        assert_eq!(v9(&[]), EngineStatus { primary: true, ..v8(2) });
        assert_eq!(v9(&[("Connected", "Connecting"), ("suspended:no", "suspended:fencing")]), v8(1));
        assert_eq!(v9(&[("out-of-sync:0", "out-of-sync:4")]), v8(13));
        assert_eq!(v9(&[("farm-shop", "other")]), v8(3));
        assert_eq!(v9(&[("Established", "Off")]).connection, LinkState::Waiting);
        assert_eq!(v9(&[("peer-disk:UpToDate", "peer-disk:Diskless")]).connection, LinkState::Degraded);
        let progress = Progress { total: 64 << 20, left: 16 << 20, bytes_per_second: 8704 * KIB };
        let resync = v9(&[("Established", "SyncSource done:75.00 eta:2 dbdt1:8.50")]);
        assert_eq!(resync.connection, LinkState::Resynchronizing(progress));
    }
}
