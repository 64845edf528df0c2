//! `[replicate]`: which directories a mirror keeps on two servers, and how.

use core::ops::RangeInclusive;
use core::time::Duration;
use std::path::{Component, Path, PathBuf};

use farm_core::id::FeatureLevel;
use farm_core::model::{ModuleKind, ModuleName, is_name};
use farm_core::{Fact, Problem, fact};
use serde::{Deserialize, Serialize};

use crate::finding::wrong_value;
use crate::reader::{At, Reader, Table};
use crate::settings::YEAR;
use crate::units::size_text;

/// Each directory is one mount, which a failover waits for.
const DIRECTORIES: usize = 16;
/// From room for a journal and the engine's metadata, to what a file on ext4 can hold.
const SIZE: RangeInclusive<u64> = (64 << 20)..=(15 << 40);
/// A volume grows by at least this part of its size, and by [`GROWTH_BYTES_MIN`], which is more than the room for the engine's
/// metadata. Otherwise DRBD would fit the new size into the image of a peer that has not grown, and cut it off at its next start.
const GROWTH_PART_MIN: u64 = 100;
const GROWTH_BYTES_MIN: u64 = 8 << 20;
/// A mirror also uses the next port.
const PORTS: RangeInclusive<u32> = 1024..=65534;
/// A verification reads both volumes completely, so it is rare.
const VERIFY_INTERVAL: Duration = Duration::from_secs(30 * 24 * 3600);
/// The secondary sees a replicated directory empty, so that directory must not be or contain one of these.
const NEEDED: [&str; 9] = [
    "/etc/ssh",
    "/etc/systemd",
    "/root",
    "/tmp",
    "/usr/local",
    "/usr/share",
    "/var/cache",
    "/var/log",
    "/var/tmp",
];
/// It must not be inside one of these either.
const RESERVED: [&str; 16] = [
    "/bin",
    "/boot",
    "/dev",
    "/etc/farm",
    "/lib",
    "/lib64",
    "/proc",
    "/run",
    "/sbin",
    "/sys",
    "/usr/bin",
    "/usr/lib",
    "/usr/lib64",
    "/usr/sbin",
    "/var/lib/farm",
    "/var/run",
];

/// What replicates the volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EngineKind {
    /// DRBD.
    #[default]
    Drbd,
    /// md RAID 1 over NBD, for kernels without DRBD.
    Md,
}

impl EngineKind {
    /// As it is written in `module.toml`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Drbd => "drbd",
            Self::Md => "md",
        }
    }
}

/// The settings of a mirror.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Replicate {
    /// Absolute, normalized and sorted. None contains another.
    pub directories: Vec<PathBuf>,
    /// Bytes of the volume, in whole MiB.
    pub size: u64,
    /// The two servers, sorted; `None` if the cluster has only two.
    pub nodes: Option<[String; 2]>,
    /// The server that becomes primary whenever it is up to date.
    pub prefer: Option<String>,
    /// The cluster network for the data; `None` for the first one that both servers have.
    pub network: Option<String>,
    /// What replicates the volume.
    pub engine: EngineKind,
    /// The first of two TCP ports; `None` leaves the choice to Farm.
    pub port: Option<u16>,
    /// The time between automatic verifications; `None` disables them.
    pub verify_interval: Option<Duration>,
    /// The network is not marked as private, so the data goes through a tunnel.
    pub encrypted: bool,
}

/// The keys that cannot change once the volumes exist.
const FIXED: [&str; 3] = ["engine", "network", "port"];

impl Replicate {
    /// The keys with their values as people read them.
    pub(crate) fn shown(&self) -> [(&'static str, Option<String>); 9] {
        let directories: Vec<_> = self.directories.iter().map(|path| path.to_string_lossy()).collect();
        let interval = humantime::format_duration(self.verify_interval.unwrap_or_default());
        [
            ("directories", Some(directories.join(", "))),
            ("size", Some(size_text(self.size))),
            ("engine", Some(self.engine.name().into())),
            ("network", self.network.clone()),
            ("port", self.port.map(|port| port.to_string())),
            ("nodes", self.nodes.as_ref().map(|nodes| nodes.join(", "))),
            ("prefer", self.prefer.clone()),
            ("verify_interval", Some(interval.to_string())),
            ("private_network", Some((!self.encrypted).to_string())),
        ]
    }

    pub(crate) fn ensure_supported(&self, level: FeatureLevel) -> Result<(), Problem> {
        if !self.encrypted || level >= FeatureLevel::VOLUMES {
            return Ok(());
        }
        let fact = fact!(
            "encryption_needs_level",
            "encrypted replication needs feature level {needed}, but the cluster uses {level}: finish the upgrade, or write private_network = true under [replicate] if only trusted machines can reach the network",
            needed = FeatureLevel::VOLUMES,
            level
        );
        Err(Problem::new("level_not_final", fact, "farmctl cluster finalize"))
    }

    /// Whether the volumes that were created for `old` must grow, or get further directories.
    #[must_use]
    pub fn extends(&self, old: &Self) -> bool {
        self.size > old.size || self.directories.iter().any(|path| !old.directories.contains(path))
    }

    /// Checks that the volumes that were created for `old` can follow, in a cluster at `level`.
    pub(crate) fn ensure_can_replace(
        &self,
        old: &Self,
        module: &ModuleName,
        level: FeatureLevel,
    ) -> Result<(), Problem> {
        let refuse = |fact: Fact, verb: &str| {
            Err(Problem::new("mirror_fixed", fact, format!("farmctl module {verb} {module}")))
        };
        let mut pairs = old.shown().into_iter().zip(self.shown());
        if let Some(((key, _), _)) = pairs.find(|(old, new)| FIXED.contains(&old.0) && old != new) {
            let fact = fact!(
                "mirror_fixed",
                "[replicate] {key} of {module} cannot change; stop and remove the module, which moves its data back into the directories, then apply it again",
                key,
                module
            );
            return refuse(fact, "stop");
        }
        if let Some(path) = old.directories.iter().find(|path| !self.directories.contains(path)) {
            let fact = fact!(
                "mirror_directory_stays",
                "{path} cannot be taken out of {module}; keep it in directories, or remove the module and apply it again",
                path = path.display(),
                module
            );
            return refuse(fact, "show");
        }
        let smallest =
            (old.size + GROWTH_BYTES_MIN.max(old.size / GROWTH_PART_MIN)).next_multiple_of(1 << 20);
        if self.size != old.size && self.size < smallest {
            let fact = fact!(
                "mirror_only_grows",
                "the volume of {module} cannot shrink, and grows by at least 1% and 8 MiB; keep size at {size}, or set it to {smallest} or more",
                module,
                size = size_text(old.size),
                smallest = size_text(smallest)
            );
            return refuse(fact, "show");
        }
        // An earlier version would take the new layout for another mirror, and move the data out.
        if self.extends(old) && level < FeatureLevel::VOLUMES {
            let fact = fact!(
                "growth_needs_level",
                "a larger volume or a further directory needs feature level {needed}, but the cluster uses {level}: finish the upgrade",
                needed = FeatureLevel::VOLUMES,
                level
            );
            return Err(Problem::new("level_not_final", fact, "farmctl cluster finalize"));
        }
        Ok(())
    }
}

/// Reads the table, which a mirror must have and no other kind may have. `kind` is `None` if it is invalid.
pub(crate) fn read<'t>(
    reader: &mut Reader<'t>,
    root: &mut Table<'t>,
    kind: Option<ModuleKind>,
) -> Option<Replicate> {
    if kind == Some(ModuleKind::Mirror) && !root.contains("replicate") {
        let fact = fact!("key_missing", "{key} is missing", key = "[replicate]");
        let remedy = fact!("add_replicate", "add it, with the keys directories and size");
        reader.found.line(root.line, fact, remedy);
    }
    let mut table = reader.table(root, "replicate")?;
    if kind.is_some_and(|kind| kind != ModuleKind::Mirror) {
        let fact = fact!("replicate_without_mirror", "only a mirror module replicates directories");
        let remedy = fact!("write_kind_mirror", "write kind = \"mirror\", or remove [replicate]");
        reader.found.line(table.line, fact, remedy);
        return None;
    }
    let directories = read_directories(reader, &mut table);
    reader.need(&table, "size", "\"20GiB\"");
    let size = reader.size(&mut table, "size", SIZE, "20GiB");
    let encrypted = reader.flag(&mut table, "private_network").is_none_or(|private| !private.value);
    let nodes = read_nodes(reader, &mut table);
    let prefer = read_prefer(reader, &mut table, nodes.as_ref());
    let network = reader.text(&mut table, "network").map(|name| name.value);
    let engines = [EngineKind::Drbd, EngineKind::Md].map(|engine| (engine.name(), engine));
    let engine = reader.choice(&mut table, "engine", &engines).unwrap_or_default();
    let port = reader.number(&mut table, "port", PORTS).and_then(|port| port.value.try_into().ok());
    let interval = reader.duration(&mut table, "verify_interval", Duration::ZERO..=YEAR, "30d");
    let verify_interval = Some(interval.unwrap_or(VERIFY_INTERVAL)).filter(|interval| !interval.is_zero());
    reader.finish(table);
    let size = size?.next_multiple_of(1 << 20);
    Some(Replicate { directories, size, nodes, prefer, network, engine, port, verify_interval, encrypted })
}

fn read_directories<'t>(reader: &mut Reader<'t>, table: &mut Table<'t>) -> Vec<PathBuf> {
    const EXAMPLE: &str = r#"["/var/lib/postgresql"]"#;
    reader.need(table, "directories", EXAMPLE);
    let mut directories = Vec::new();
    for At { value, line } in reader.list(table, "directories", 1..=DIRECTORIES, EXAMPLE) {
        match objection(&value, &directories) {
            None => directories.push(Path::new(&value).components().collect()),
            Some(why) => reader.found.line(
                line,
                wrong_value("[replicate] directories", &format!("{value:?}"), why),
                fact!(
                    "name_data_directories",
                    "list each data directory of the application once, as in {example}",
                    example = EXAMPLE
                ),
            ),
        }
    }
    directories.sort();
    directories
}

/// Why a directory cannot be replicated together with `others`.
fn objection(text: &str, others: &[PathBuf]) -> Option<Fact> {
    let path = Path::new(text);
    if !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) {
        return Some(fact!("replicate_path_relative", "must begin with / and must not contain .."));
    }
    if text.contains(|c: char| c.is_control() || "*?,".contains(c)) || text.ends_with(char::is_whitespace) {
        return Some(fact!(
            "replicate_path_odd",
            "has a wildcard, a comma, a control character or a trailing space"
        ));
    }
    let overlaps = |other: &Path| other.starts_with(path) || path.starts_with(other);
    if NEEDED.map(Path::new).iter().any(|needed| needed.starts_with(path))
        || RESERVED.map(Path::new).into_iter().any(overlaps)
    {
        return Some(fact!("replicate_path_system", "has system files, which the secondary needs too"));
    }
    let other = others.iter().find(|other| overlaps(other))?;
    Some(fact!("replicate_path_overlaps", "overlaps {other}", other = other.display()))
}

fn read_nodes<'t>(reader: &mut Reader<'t>, table: &mut Table<'t>) -> Option<[String; 2]> {
    let [first, second] = reader.list(table, "nodes", 2..=2, r#"["node1", "node2"]"#).try_into().ok()?;
    if first.value == second.value {
        wrong_node(reader, "nodes", &second, fact!("replicate_node_twice", "is listed twice"));
    }
    let mut nodes = [node(reader, "nodes", first)?, node(reader, "nodes", second)?];
    nodes.sort();
    Some(nodes)
}

fn read_prefer<'t>(
    reader: &mut Reader<'t>,
    table: &mut Table<'t>,
    nodes: Option<&[String; 2]>,
) -> Option<String> {
    let name = reader.text(table, "prefer")?;
    if let Some(nodes) = nodes.filter(|nodes| !nodes.contains(&name.value)) {
        let words = Fact::one_of(nodes.iter().map(|node| format!("{node:?}")));
        wrong_node(reader, "prefer", &name, fact!("value_not_among", "is not {words}", words));
        return None;
    }
    node(reader, "prefer", name)
}

fn node(reader: &mut Reader<'_>, key: &str, name: At<String>) -> Option<String> {
    if !is_name(&name.value) {
        wrong_node(reader, key, &name, fact!("replicate_node_invalid", "is not a valid node name"));
        return None;
    }
    Some(name.value)
}

fn wrong_node(reader: &mut Reader<'_>, key: &str, name: &At<String>, why: Fact) {
    let fact = wrong_value(&format!("[replicate] {key}"), &format!("{:?}", name.value), why);
    reader.found.line(name.line, fact, fact!("see_node_names", "see the names with: farmctl node list"));
}
