//! A mirror module: what the cluster has agreed about it, together with what its two servers report.

use farm_proto::v1::{self, LifeStatus, Place};

use crate::BUCKETS;

/// A mirror module.
#[derive(Clone, Copy, Debug)]
pub struct MirrorView<'a> {
    /// The name of the module.
    pub name: &'a str,
    /// What the cluster has agreed.
    pub agreed: &'a v1::MirrorStatus,
    /// Its servers.
    pub servers: [MirrorServer<'a>; 2],
}

/// One of the two servers of a mirror.
#[derive(Clone, Copy, Debug)]
pub struct MirrorServer<'a> {
    /// Its name.
    pub name: &'a str,
    /// `None` if it did not report.
    pub life: Option<&'a v1::ModuleLife>,
    /// It is in maintenance.
    pub in_maintenance: bool,
}

/// The state of the data on one server. If several apply, the first one.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum DataState {
    /// Its disk reports errors.
    DiskFailed,
    /// The mirror has never had a primary.
    New,
    /// The copies have not been compared since a recovery.
    InDoubt,
    /// It has every acknowledged write.
    UpToDate,
    /// It receives what it has missed.
    Resynchronizing(v1::ReplicaProgress),
    /// A resynchronization was interrupted, so the copy cannot be used.
    Incomplete,
    /// It may lack acknowledged writes.
    Outdated,
}

impl<'a> MirrorView<'a> {
    /// `server` describes the server with a given name. `None` unless there are two.
    pub fn new(
        name: &'a str,
        agreed: &'a v1::MirrorStatus,
        server: impl Fn(&'a str) -> MirrorServer<'a>,
    ) -> Option<Self> {
        let [first, second] = &agreed.servers[..] else { return None };
        Some(Self { name, agreed, servers: [server(first), server(second)] })
    }

    /// `None` for other kinds of modules.
    #[must_use]
    pub fn of(status: &'a v1::StatusResponse, module: &'a v1::ModuleStatus) -> Option<Self> {
        Self::new(&module.module.as_ref()?.name, module.mirror.as_ref()?, |name| {
            // A server that has rejoined is listed twice for a while. The higher id is the current one.
            let nodes = status.nodes.iter().filter_map(|entry| Some((entry.node.as_ref()?, entry)));
            let node = nodes.filter(|(node, _)| node.name == name).max_by_key(|(node, _)| node.id);
            let life = node.and_then(|(node, _)| module.lives.iter().find(|life| life.node == node.id));
            MirrorServer {
                name,
                life,
                in_maintenance: node.is_some_and(|(_, entry)| entry.maintenance.is_some()),
            }
        })
    }

    /// All mirrors of a farm.
    pub fn all(status: &'a v1::StatusResponse) -> impl Iterator<Item = Self> {
        status.modules.iter().filter_map(|module| Self::of(status, module))
    }

    /// The mirror with this name.
    #[must_use]
    pub fn named(status: &'a v1::StatusResponse, name: &str) -> Option<Self> {
        Self::all(status).find(|mirror| mirror.name == name)
    }

    /// The server with this name.
    #[must_use]
    pub fn server(&self, name: &str) -> Option<MirrorServer<'a>> {
        self.servers.into_iter().find(|server| server.name == name)
    }

    /// The other server.
    #[must_use]
    pub fn peer_of(&self, server: MirrorServer<'_>) -> MirrorServer<'a> {
        self.servers[usize::from(self.servers[0].name == server.name)]
    }

    /// The server that runs the application. A former primary that does not know of the failover yet does not count.
    #[must_use]
    pub fn active(&self) -> Option<MirrorServer<'a>> {
        let counts = |server: &MirrorServer<'_>| self.agreed.in_doubt || server.name == self.agreed.primary;
        self.servers.into_iter().filter(counts).find(|server| server.life.is_some_and(runs_application))
    }

    /// The state of the primary, if the application has failed there and on its peer.
    #[must_use]
    pub fn fails_on_both(&self) -> Option<&'a v1::ModuleLife> {
        let primary = self.server(&self.agreed.primary)?;
        primary.life.filter(|_| primary.replica().is_some_and(|replica| replica.fails_on_both))
    }

    /// The secondary, if it could take over now.
    #[must_use]
    pub fn standby(&self) -> Option<MirrorServer<'a>> {
        let peer = self.peer_of(self.active()?);
        let follows = peer.life.is_some_and(|life| life.place() == Place::Second);
        (follows && peer.is_ready() && self.data(peer) == DataState::UpToDate).then_some(peer)
    }

    /// The state of the data on `server`.
    #[must_use]
    pub fn data(&self, server: MirrorServer<'_>) -> DataState {
        if server.replica().is_some_and(|replica| replica.disk_failed) {
            DataState::DiskFailed
        } else if self.agreed.in_doubt {
            DataState::InDoubt
        } else if self.agreed.primary.is_empty() {
            DataState::New
        } else if self.agreed.up_to_date.iter().any(|name| name == server.name) {
            DataState::UpToDate
        } else if let Some(progress) = self.replicas().find_map(|replica| replica.resync) {
            DataState::Resynchronizing(progress)
        } else if server.replica().is_some_and(|replica| replica.incomplete) {
            DataState::Incomplete
        } else {
            DataState::Outdated
        }
    }

    /// The progress of a running verification.
    #[must_use]
    pub fn verifying(&self) -> Option<v1::ReplicaProgress> {
        self.replicas().find_map(|replica| replica.verify)
    }

    /// The result of the last verification.
    #[must_use]
    pub fn verified(&self) -> Option<v1::Verification> {
        self.replicas().filter_map(|replica| replica.verified).max_by_key(|result| result.at_ms)
    }

    /// The free and the total bytes of the volume, while it is mounted.
    #[must_use]
    pub fn space(&self) -> Option<(u64, u64)> {
        self.replicas().find_map(|replica| Some((replica.free_bytes?, replica.size_bytes)))
    }

    /// Whether the application may fail for lack of space.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.replicas().any(|replica| replica.full)
    }

    /// The server on which the volume is mounted without the application.
    #[must_use]
    pub fn mounted_only(&self) -> Option<MirrorServer<'a>> {
        let is_mounted = |life: &v1::ModuleLife| {
            let has_volume = life.replica.as_ref().is_some_and(|replica| replica.free_bytes.is_some());
            is_mounted_only(life) && has_volume && life.place() == Place::Wait && !life.busy
        };
        self.servers.into_iter().find(|server| server.life.is_some_and(is_mounted))
    }

    /// A server whose volume does not have the wanted size yet.
    #[must_use]
    pub fn growing(&self) -> Option<MirrorServer<'a>> {
        self.servers.into_iter().find(|server| server.replica().is_some_and(|replica| replica.growing))
    }

    /// The copies that Farm has kept: the server, and the file.
    pub fn kept(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.servers.into_iter().flat_map(|server| {
            server
                .replica()
                .into_iter()
                .flat_map(|replica| &replica.kept)
                .map(move |file| (server.name, file.as_str()))
        })
    }

    fn replicas(&self) -> impl Iterator<Item = &'a v1::Replica> {
        self.servers.into_iter().filter_map(MirrorServer::replica)
    }
}

impl<'a> MirrorServer<'a> {
    /// What it reports about its copy.
    #[must_use]
    pub fn replica(self) -> Option<&'a v1::Replica> {
        self.life?.replica.as_ref()
    }

    /// Whether it has reached its state, and is not about to leave it.
    #[must_use]
    pub fn is_ready(self) -> bool {
        self.life.is_some_and(|life| life.status() == LifeStatus::Ready && !life.busy)
    }

    /// Whether the module is started there.
    #[must_use]
    pub fn is_started(self) -> bool {
        self.life.is_some_and(|life| life.wanted && !life.failed)
    }
}

/// Whether the application runs in this state, for every kind of module. A secondary is healthy, but runs none.
#[must_use]
pub fn runs_application(life: &v1::ModuleLife) -> bool {
    matches!(life.place(), Place::Up | Place::Prim | Place::Alone)
}

/// Whether an operator has asked this server for the data of a mirror without its application.
#[must_use]
pub fn is_mounted_only(life: &v1::ModuleLife) -> bool {
    life.replica.as_ref().is_some_and(|replica| replica.mounted_only)
}

/// Whether this is a state in which a start ends.
#[must_use]
pub fn ends_a_start(life: &v1::ModuleLife) -> bool {
    runs_application(life) || life.place() == Place::Second
}

/// Whether the node of `life` gets all clients of its module. That is true of a module without services.
#[must_use]
pub fn has_all_clients(status: &v1::StatusResponse, life: &v1::ModuleLife) -> bool {
    let has_services = |module: &v1::Module| module.name == life.module && !module.services.is_empty();
    let mut served = status.modules.iter().filter(|entry| entry.module.as_ref().is_some_and(has_services));
    served.all(|entry| entry.shares.iter().any(|share| (share.node, share.buckets) == (life.node, BUCKETS)))
}

/// Whether a start or a stop is in progress. A resynchronization is neither, and can take hours.
#[must_use]
pub fn in_transition(life: &v1::ModuleLife) -> bool {
    life.busy || (life.status() == LifeStatus::Transient && life.place() != Place::Second)
}

/// Rounded down, so that 100 means complete.
#[must_use]
pub fn percent_done(progress: v1::ReplicaProgress) -> u64 {
    progress
        .done_bytes
        .saturating_mul(100)
        .checked_div(progress.total_bytes)
        .map_or(0, |percent| percent.min(100))
}

/// `512 B`, `4 KiB`, `1.5 GiB`.
#[must_use]
pub fn size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let (shift, unit) = units.into_iter().find(|(shift, _)| bytes >> shift > 0).unwrap_or((0, "B"));
    match (bytes >> shift, ((u128::from(bytes) * 10) >> shift) % 10) {
        (whole, 0) | (whole @ 100.., _) => format!("{whole} {unit}"),
        (whole, tenths) => format!("{whole}.{tenths} {unit}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_percentages_are_rounded_down() {
        let sizes = [0, 1023, 4096, 3 << 29, (1 << 30) - 1, u64::MAX].map(size);
        assert_eq!(sizes, ["0 B", "1023 B", "4 KiB", "1.5 GiB", "1023 MiB", "16777215 TiB"]);
        let percent = |(done_bytes, total_bytes)| {
            percent_done(v1::ReplicaProgress { done_bytes, total_bytes, ..Default::default() })
        };
        assert_eq!([(0, 0), (999, 1000), (7, 5)].map(percent), [0, 99, 100]);
    }
}
