//! The conditions of a mirror, from the reports of its servers.

use farm_proto::v1::{self, LifeStatus, Place};
use farm_view::mirror::{MirrorServer, MirrorView};

use super::mirrors::conditions;

/// The mirror `db` on node1 and node2, with node1 as its primary.
struct Reported {
    agreed: v1::MirrorStatus,
    lives: [Option<v1::ModuleLife>; 2],
}

impl Reported {
    fn healthy() -> Self {
        let servers = vec!["node1".to_owned(), "node2".to_owned()];
        let (up_to_date, primary) = (servers.clone(), "node1".into());
        let agreed = v1::MirrorStatus { servers, primary, up_to_date, in_doubt: false, handover: false };
        Self { agreed, lives: [None, None] }.at(1, Place::Prim).at(2, Place::Second)
    }

    /// node2 is started, but outdated.
    fn alone() -> Self {
        let mut reported = Self::healthy().at(1, Place::Alone).at(2, Place::Wait);
        reported.agreed.up_to_date.pop();
        reported
    }

    fn resynchronizing() -> Self {
        let done = v1::ReplicaProgress {
            done_bytes: 50,
            total_bytes: 200,
            bytes_per_second: 1,
            remaining_ms: Some(150_000),
        };
        Self::alone().at(2, Place::Second).with(1, |replica| replica.resync = Some(done))
    }

    fn at(mut self, node: usize, place: Place) -> Self {
        let status =
            if matches!(place, Place::Stop | Place::Wait) { LifeStatus::NotReady } else { LifeStatus::Ready };
        let connected = matches!(place, Place::Prim | Place::Second);
        self.lives[node - 1] = Some(v1::ModuleLife {
            place: place.into(),
            status: status.into(),
            wanted: place != Place::Stop,
            replica: Some(v1::Replica { connected, size_bytes: 1000, port: 7700, ..Default::default() }),
            ..Default::default()
        });
        self
    }

    fn stopped(self, node: usize) -> Self {
        self.at(node, Place::Stop)
    }

    fn silent(mut self, node: usize) -> Self {
        self.lives[node - 1] = None;
        self
    }

    fn with(mut self, node: usize, change: impl FnOnce(&mut v1::Replica)) -> Self {
        change(self.lives[node - 1].as_mut().and_then(|life| life.replica.as_mut()).unwrap());
        self
    }

    fn view(&self) -> MirrorView<'_> {
        let server = |name| MirrorServer {
            name,
            life: self.lives[usize::from(name == "node2")].as_ref(),
            in_maintenance: false,
        };
        MirrorView::new("db", &self.agreed, server).unwrap()
    }
}

fn verified(at_ms: u64, different_bytes: u64) -> impl FnOnce(&mut v1::Replica) {
    move |replica| replica.verified = Some(v1::Verification { at_ms, different_bytes })
}

fn has(version: &str) -> impl FnOnce(&mut v1::Replica) {
    move |replica| replica.packages = vec!["common 248".into(), format!("server {version}")]
}

#[test]
fn a_mirror_that_is_synchronized_or_stopped_has_no_condition() {
    let repaired = Reported::healthy().with(1, verified(1, 4096)).with(2, verified(2, 0));
    // The metrics of a server are computed from its own report alone.
    for reported in [
        Reported::healthy(),
        Reported::healthy().silent(2),
        Reported::alone().stopped(1).stopped(2),
        repaired,
        Reported::healthy().with(1, |r| r.full = true),
        Reported::healthy().with(1, has("15.8")),
        Reported::healthy().with(1, has("15.8")).with(2, has("15.8")),
    ] {
        assert_eq!(conditions(&reported.view(), 60_000), []);
    }
}

#[test]
fn each_risk_has_one_condition() {
    let (yellow, red) = (true, false);
    for (reported, now_ms, expected, words) in [
        (Reported::alone(), 1000, ("mirror_degraded", yellow), "node2 cannot take over"),
        (Reported::alone(), 60_000, ("mirror_disconnected", red), "ports 7700 and 7701"),
        (Reported::alone().stopped(2), 60_000, ("mirror_degraded", yellow), "module start db --node node2"),
        (
            Reported::resynchronizing(),
            60_000,
            ("mirror_resynchronizing", yellow),
            "25% done, about 3 min left",
        ),
        (Reported::healthy().with(1, |r| r.frozen = true), 0, ("mirror_frozen", red), "wait on node1"),
        (Reported::alone().with(2, |r| r.disk_failed = true), 0, ("mirror_disk_failed", red), "on node2"),
        (Reported::healthy().with(1, verified(1, 4096)), 0, ("mirror_differs", red), "4 KiB"),
        (Reported::healthy().with(1, |r| r.free_bytes = Some(99)), 0, ("mirror_space_low", yellow), "10%"),
        (
            Reported::healthy().with(1, has("15.8")).with(2, has("15.9")),
            0,
            ("mirror_versions_differ", yellow),
            "node1 has server 15.8, but node2 has server 15.9",
        ),
        (
            Reported::healthy().stopped(1).with(1, |r| r.full = true),
            0,
            ("mirror_full", red),
            "module mount db",
        ),
        (
            Reported::healthy().stopped(1).with(1, |r| r.fails_on_both = true),
            0,
            ("mirror_fails", red),
            "module mount db",
        ),
        (
            Reported::healthy().stopped(1).with(1, |r| (r.full, r.fails_on_both) = (true, true)),
            0,
            ("mirror_full", red),
            "is full",
        ),
        (Reported::healthy().with(2, |r| r.mounted_only = true), 0, ("mirror_mounted", yellow), "node2"),
        (Reported::healthy().with(2, |r| r.growing = true), 0, ("mirror_growing", yellow), "on node2"),
    ] {
        let [found] = conditions(&reported.view(), now_ms).try_into().expect(expected.0);
        assert_eq!((&*found.code, found.passing), expected);
        assert!(found.cause.contains(words) || found.next.contains(words), "{found:?}");
    }
}
