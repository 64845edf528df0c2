//! The command lines of `drbdsetup` and `drbdmeta`, for DRBD 8.4 and 9.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};

use super::kernel::{FIRST_MINOR, Version};
use crate::{EngineConfig, Link, Result, tool};

/// What `drbdsetup` executes for DRBD 8.4. Calling it directly halves the time of each step.
const SETUP_84: &str = "/lib/drbd/drbdsetup-84";

const NET_OPTIONS: &[&str] = &[
    "--protocol=C",
    // An unreachable peer is dropped after at most 2 s, and one whose disk hangs after 4 × 3 s. Timeouts are in tenths.
    "--ping-int=1",
    "--ping-timeout=10",
    "--timeout=30",
    "--ko-count=4",
    "--connect-int=1",
    "--max-buffers=8000",
    // Not CRC32C: ext4 ends some blocks with their own CRC32C, so all versions of such a block have the same one.
    "--verify-alg=sha256",
    "--csums-alg=sha256",
    "--csums-after-crash-only=yes",
    "--cram-hmac-alg=sha256",
    "--after-sb-0pri=disconnect",
    "--after-sb-1pri=disconnect",
    "--after-sb-2pri=disconnect",
];

/// A resynchronization uses an idle link fully, and slows down to 4 MiB/s while the application uses the disk. DRBD
/// never yields below that rate, so it must be a small part of what a slow disk can write synchronously.
const RESYNC_OPTIONS: &str = "--resync-rate=100M --c-max-rate=1G --c-min-rate=4M --c-fill-target=1M";

/// Each write of a secondary is durable when it completes, so a flush between two writes would only delay the next one.
const DISK_OPTIONS: &str = "--on-io-error=detach --disk-flushes=no";

const FENCING: &str = "--fencing=resource-and-stonith";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Primary,
    Secondary,
}

impl Role {
    /// The local address and the peer's.
    pub fn addresses(self, link: &Link) -> (SocketAddr, SocketAddr) {
        let (local, peer) = match self {
            Self::Primary => (link.port, link.port + 1),
            Self::Secondary => (link.port + 1, link.port),
        };
        ((link.local, local).into(), (link.peer, peer).into())
    }
}

/// How a device grows. Unless it is blank, it grows only as far as the peer is known to have room.
#[derive(Clone, Copy)]
pub(super) enum Resize {
    /// The new part is not copied, because the secondary could not take over meanwhile. It reads as zeros on both servers,
    /// except for the old metadata.
    Connected,
    /// The next resynchronization copies the new part. DRBD 8.4 refuses to skip it before it has agreed on a protocol version.
    Disconnected,
    /// A volume without data gets a file system of its whole size before it meets its peer.
    Blank,
}

/// The local address and the peer's as two arguments. They identify a connection in DRBD 8.4.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Endpoints(String);

impl Endpoints {
    pub fn new(local: SocketAddr, peer: SocketAddr) -> Self {
        let family = if local.is_ipv4() { "ipv4" } else { "ipv6" };
        Self(format!("{family}:{local} {family}:{peer}"))
    }

    /// Finds them in the output of `drbdsetup show`.
    fn from_show(text: &str) -> Self {
        let address = |section| {
            let mut words = text
                .split_whitespace()
                .skip_while(|word| *word != section)
                .skip_while(|word| *word != "address");
            Some(format!("{}:{}", words.nth(1)?, words.next()?.trim_end_matches(';')))
        };
        Self(["_this_host", "_remote_host"].map(|section| address(section).unwrap_or_default()).join(" "))
    }
}

/// One run of a tool. No argument contains a space, because all are numbers, addresses, devices or the name of a module.
pub(super) struct Call {
    program: &'static str,
    arguments: String,
}

impl Call {
    pub fn command(&self) -> Command {
        let mut command = tool::command(self.program);
        command.args(self.arguments.split_whitespace());
        command
    }

    pub fn run(&self) -> Result<String> {
        tool::run(&mut self.command())
    }

    pub fn execute(&self) -> Result<()> {
        self.run().map(drop)
    }
}

/// The DRBD resource of a module.
pub(super) struct Resource {
    pub version: Version,
    pub name: String,
    pub minor: u32,
    pub backing: PathBuf,
    pub size: AtomicU64,
    node_id: u8,
    peer_id: u8,
}

impl Resource {
    pub fn new(version: Version, config: &EngineConfig) -> Self {
        Self {
            version,
            name: format!("farm-{}", config.module),
            minor: FIRST_MINOR + u32::from(config.slot),
            backing: config.backing.clone(),
            size: AtomicU64::new(config.size),
            node_id: config.position,
            peer_id: config.position ^ 1,
        }
    }

    /// Converts the metadata instead, if the volume has some in the other format.
    pub fn create_metadata(&self) -> Call {
        self.meta(
            self.version,
            match self.version {
                // Without this size, DRBD splits all requests into 4 KiB until it has met its peer.
                Version::V8 => "create-md --force --peer-max-bio-size=1048576",
                Version::V9 => "create-md 1 --force",
            },
        )
    }

    /// Marks the areas that a crashed primary was writing as out of sync.
    pub fn apply_activity_log(&self, format: Version) -> Call {
        self.meta(format, "apply-al")
    }

    /// Prints `CURRENT:BITMAP:…`.
    pub fn generations(&self, format: Version) -> Call {
        self.meta(format, &format!("get-gi --node-id={}", self.peer_slot(format)))
    }

    pub fn set_bitmap_generation(&self, generation: &str) -> Call {
        let peer = self.peer_slot(self.version);
        self.meta(self.version, &format!("set-gi :{generation} --node-id={peer} --force"))
    }

    fn peer_slot(&self, format: Version) -> u8 {
        match format {
            Version::V8 => 0,
            Version::V9 => self.peer_id,
        }
    }

    pub fn outdate(&self) -> Call {
        self.meta(self.version, "outdate")
    }

    pub fn attach(&self) -> [Call; 3] {
        let Self { name, minor, node_id, .. } = self;
        let (disk, kib) = (self.backing.display(), self.size.load(Ordering::SeqCst) / 1024);
        let (resource_options, disk_options) = match self.version {
            Version::V8 => (String::new(), RESYNC_OPTIONS),
            Version::V9 => (format!("{node_id} --auto-promote=no --quorum=off"), ""),
        };
        let steps = [
            format!("new-resource {name} {resource_options}"),
            format!("new-minor {name} {minor} 0"),
            format!("attach {minor} {disk} {disk} internal --size={kib}k {DISK_OPTIONS} {disk_options}"),
        ];
        steps.map(|step| self.setup(step))
    }

    /// `has_peer` says whether DRBD 9 still has the settings of an earlier link.
    pub fn connect(
        &self,
        role: Role,
        Endpoints(endpoints): &Endpoints,
        secret: &[u8; 32],
        has_peer: bool,
    ) -> Vec<Call> {
        let Self { name, minor, peer_id, .. } = self;
        // DRBD accepts at most 63 characters.
        let options =
            format!("{} --shared-secret={:.62}", NET_OPTIONS.join(" "), blake3::hash(secret).to_hex());
        let fencing = (role == Role::Primary).then_some(FENCING);
        let steps = match self.version {
            Version::V8 => vec![
                fencing.map(|fencing| format!("disk-options {minor} {fencing}")),
                Some(format!("connect {name} {endpoints} {options}")),
            ],
            Version::V9 => vec![
                has_peer.then(|| format!("del-peer {name} {peer_id} --force")),
                Some(format!(
                    "new-peer {name} {peer_id} --_name=peer {} {options}",
                    fencing.unwrap_or_default()
                )),
                Some(format!("new-path {name} {peer_id} {endpoints}")),
                Some(format!("peer-device-options {name} {peer_id} 0 {RESYNC_OPTIONS}")),
                Some(format!("connect {name} {peer_id}")),
            ],
        };
        steps.into_iter().flatten().map(|step| self.setup(step)).collect()
    }

    /// Asks the kernel for the endpoints if they are needed and not `known`.
    pub fn disconnect(&self, known: Option<Endpoints>) -> Result<Call> {
        let connection = match (self.version, known) {
            (Version::V8, Some(Endpoints(endpoints))) => endpoints,
            (Version::V8, None) => Endpoints::from_show(&self.setup(format!("show {}", self.name)).run()?).0,
            (Version::V9, _) => format!("{} {}", self.name, self.peer_id),
        };
        Ok(self.setup(format!("disconnect {connection} --force")))
    }

    pub fn promote(&self, force: bool) -> Call {
        let force = if force { "--force" } else { "" };
        self.setup(match self.version {
            Version::V8 => format!("primary {} {force}", self.minor),
            Version::V9 => format!("primary {} {force}", self.name),
        })
    }

    /// Moves the metadata to the end of the backing device.
    pub fn resize(&self, size: u64, how: Resize) -> Call {
        let option = match how {
            Resize::Connected => "--assume-clean",
            Resize::Disconnected => "",
            Resize::Blank => "--assume-peer-has-space",
        };
        self.setup(format!("resize {} --size={}k {option}", self.minor, size / 1024))
    }

    pub fn resume(&self) -> Call {
        self.setup(format!("resume-io {}", self.minor))
    }

    pub fn drop_disk(&self) -> Call {
        self.setup(format!("detach {} --force", self.minor))
    }

    pub fn down(&self) -> Call {
        self.setup(format!("down {}", self.name))
    }

    /// Without `--start`, DRBD would continue where an interrupted verification ended.
    pub fn verify(&self) -> Call {
        self.setup(match self.version {
            Version::V8 => format!("verify {} --start=0", self.minor),
            Version::V9 => format!("verify {} {} 0 --start=0", self.name, self.peer_id),
        })
    }

    pub fn events(&self) -> Call {
        self.setup(format!("events2 {}", self.name))
    }

    pub fn snapshot(&self) -> Call {
        self.setup("events2 --now --statistics all".into())
    }

    fn setup(&self, arguments: String) -> Call {
        let direct = self.version == Version::V8 && Path::new(SETUP_84).exists();
        Call { program: if direct { SETUP_84 } else { "drbdsetup" }, arguments }
    }

    fn meta(&self, format: Version, step: &str) -> Call {
        let format = match format {
            Version::V8 => "v08",
            Version::V9 => "v09",
        };
        Call {
            program: "drbdmeta",
            arguments: format!("{} {format} {} internal {step}", self.minor, self.backing.display()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resource(version: Version) -> Resource {
        let (name, backing) = ("farm-shop".into(), "/dev/loop0".into());
        Resource {
            version,
            name,
            minor: 7700,
            backing,
            size: AtomicU64::new(64 << 20),
            node_id: 0,
            peer_id: 1,
        }
    }

    fn endpoints(role: Role) -> Endpoints {
        let [local, peer] = ["2001:db8::1", "2001:db8::2"].map(|address| address.parse().unwrap());
        let (local, peer) =
            role.addresses(&Link { local, peer, port: 7700, secret: [0; 32], endpoint: None });
        Endpoints::new(local, peer)
    }

    #[test]
    fn only_a_primary_enables_fencing_and_does_so_before_it_connects() {
        for (version, step) in [(Version::V8, "disk-options"), (Version::V9, "new-peer")] {
            let connect = |role| resource(version).connect(role, &endpoints(role), &[0; 32], false);
            let first = &connect(Role::Primary)[0].arguments;
            assert!(first.starts_with(step) && first.contains(FENCING), "{first}");
            assert!(connect(Role::Secondary).iter().all(|call| !call.arguments.contains(FENCING)));
        }
    }

    /// The expected lines are those of `drbdadm --dry-run` 9.22 for DRBD 9.2, without their options.
    #[test]
    fn drbd_9_is_addressed_as_drbdadm_does_it() {
        let resource = resource(Version::V9);
        let mut calls = vec![resource.create_metadata()];
        calls.extend(resource.attach());
        calls.extend(resource.connect(Role::Primary, &endpoints(Role::Primary), &[0; 32], true));
        calls.extend([resource.verify(), resource.disconnect(None).unwrap(), resource.promote(true)]);
        let lines: Vec<_> = calls.iter().map(|call| call.arguments.split(" --").next().unwrap()).collect();
        let expected = [
            "7700 v09 /dev/loop0 internal create-md 1",
            "new-resource farm-shop 0",
            "new-minor farm-shop 7700 0",
            "attach 7700 /dev/loop0 /dev/loop0 internal",
            "del-peer farm-shop 1",
            "new-peer farm-shop 1",
            "new-path farm-shop 1 ipv6:[2001:db8::1]:7700 ipv6:[2001:db8::2]:7701",
            "peer-device-options farm-shop 1 0",
            "connect farm-shop 1",
            "verify farm-shop 1 0",
            "disconnect farm-shop 1",
            "primary farm-shop",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn a_new_daemon_finds_the_link() {
        let shown = "_remote_host {\n address\t\t\tipv6 [2001:db8::2]:7700;\n }\n \
                     _this_host {\n address\t\t\tipv6 [2001:db8::1]:7701;\n volume 0 {";
        assert_eq!(Endpoints::from_show(shown), endpoints(Role::Secondary));
    }
}
