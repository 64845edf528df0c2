//! The faults of a mirror. Each one begins and ends with a redundant mirror, so they can follow each other in any order.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use farm_lab::machine::{Machine, eventually};
use farm_lab::{Place, shell};

use super::application::DATA;
use super::{Guest, Mirror, Roles};

/// Something that goes wrong, and its repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    /// The servers swap their roles
    Swap,
    /// The primary loses power, and a client that only waits is reset
    KillPrimary,
    /// The secondary loses power
    KillSecondary,
    /// The primary is shut down in order
    ShutDownPrimary,
    /// The primary hangs, and continues after the takeover
    FreezePrimary,
    /// The secondary hangs
    FreezeSecondary,
    /// The servers reach everything but each other
    CutFromPeer,
    /// The primary reaches everything but the clients (ledger only)
    CutFromClients,
    /// The primary reaches nothing
    IsolatePrimary,
    /// The secondary reaches nothing
    IsolateSecondary,
    /// The secondary loses power during a resynchronization (ledger only)
    KillResyncTarget,
    /// The primary loses power during a resynchronization (ledger only)
    KillResyncSource,
    /// farmd is killed on the primary
    KillPrimaryDaemon,
    /// farmd is killed on the secondary
    KillSecondaryDaemon,
    /// farmd hangs on the primary, while the application and the replication continue
    FreezePrimaryDaemon,
    /// Both servers lose power, and the primary starts first
    BlackoutPrimaryFirst,
    /// Both servers lose power, and the secondary starts first
    BlackoutSecondaryFirst,
    /// The secondary loses power, later the primary, and the outdated secondary starts first
    BlackoutOutdatedFirst,
    /// The system disks of both servers are full (ledger only)
    FillDisks,
    /// The volume is full (ledger only)
    FillVolume,
    /// The sectors of the primary's volume fail
    FailPrimaryDisk,
    /// The same, except for those with the engine's own records
    FailPrimaryData,
    /// The sectors of the secondary's volume fail
    FailSecondaryDisk,
}

impl Fault {
    /// Causes the fault, checks the service during it, repairs it, and checks the recovery.
    ///
    /// # Errors
    /// A promise is broken, or the mirror does not serve or recover as it should.
    pub fn inject(self, mirror: &Mirror) -> Result<()> {
        let roles = mirror.module.await_redundancy()?;
        let waiting = (self == Self::KillPrimary).then(|| open_waiting_client(mirror)).transpose()?;
        self.cause_and_repair(mirror, roles)?;
        waiting.map_or(Ok(()), expect_reset)?;
        mirror.await_recovery().context("after the repair").map(drop)
    }

    pub(super) fn needs_boot(self) -> bool {
        matches!(
            self,
            Self::KillPrimary
                | Self::KillSecondary
                | Self::ShutDownPrimary
                | Self::KillResyncTarget
                | Self::KillResyncSource
                | Self::BlackoutPrimaryFirst
                | Self::BlackoutSecondaryFirst
                | Self::BlackoutOutdatedFirst
        )
    }

    pub(super) fn cause_and_repair(self, mirror: &Mirror, roles: Roles) -> Result<()> {
        let (Roles { primary, secondary }, lab) = (roles, &mirror.module.servers.lab);
        let heal = |guest: &Guest| lab.heal(guest.place);
        let isolate = |guest: &Guest| lab.silence(guest.place);
        let cut = |other: Place| lab.block(&[(primary.place, other), (other, primary.place)]);
        let outage = |victim: &Guest, cause: Action, repair: Action| {
            cause(victim)?;
            let (began, peer) =
                (Instant::now(), if victim.place == primary.place { secondary } else { primary });
            println!(
                "    {} acknowledged a write after {:.1?}",
                peer.place,
                mirror.await_service(&[peer])?.acknowledged - began
            );
            repair(victim)
        };
        let fail_disk = |guest: &Guest| fail_volume(mirror, guest, u64::MAX);
        let size = u64::from(mirror.module.application.volume_mib()) << 20;
        let repair_disk = |guest: &Guest| repair_disk(mirror, guest);
        match self {
            Self::Swap => {
                outage(primary, &|guest| mirror.module.command(guest, "swap").map(drop), &|_| Ok(()))
            }
            Self::KillPrimary => outage(primary, &Guest::power_off, &Guest::power_on),
            Self::KillSecondary => outage(secondary, &Guest::power_off, &Guest::power_on),
            Self::ShutDownPrimary => outage(primary, &Guest::shut_down, &Guest::power_on),
            Self::FreezePrimary => outage(primary, &Guest::freeze, &Guest::thaw),
            Self::FreezeSecondary => outage(secondary, &Guest::freeze, &Guest::thaw),
            Self::CutFromPeer => {
                cut(secondary.place)?;
                mirror.await_service(&[primary, secondary])?;
                heal(primary)
            }
            Self::CutFromClients => outage(primary, &|_| cut(Place::Client), &heal),
            Self::IsolatePrimary => outage(primary, &isolate, &heal),
            Self::IsolateSecondary => outage(secondary, &isolate, &heal),
            Self::KillResyncTarget => {
                outage(secondary, &|guest| kill_in_resync(mirror, roles, guest), &Guest::power_on)
            }
            Self::KillResyncSource => {
                kill_in_resync(mirror, roles, primary)?;
                mirror.expect_no_service(secondary)?;
                primary.power_on()
            }
            Self::KillPrimaryDaemon => signal_daemon(primary, "KILL"),
            Self::KillSecondaryDaemon => signal_daemon(secondary, "KILL"),
            Self::FreezePrimaryDaemon => {
                outage(primary, &|guest| signal_daemon(guest, "STOP"), &|guest| signal_daemon(guest, "CONT"))
            }
            Self::BlackoutPrimaryFirst => blackout(mirror, roles, primary, secondary),
            Self::BlackoutSecondaryFirst => blackout(mirror, roles, secondary, primary),
            Self::BlackoutOutdatedFirst => {
                outage(secondary, &Guest::power_off, &|guest| {
                    primary.power_off().and_then(|()| guest.power_on())
                })?;
                mirror.expect_no_service(secondary)?;
                primary.power_on()
            }
            Self::FillDisks => fill_disks(mirror, roles),
            Self::FillVolume => fill_volume(primary),
            Self::FailPrimaryDisk => outage(primary, &fail_disk, &repair_disk),
            Self::FailPrimaryData => outage(primary, &|guest| fail_volume(mirror, guest, size), &repair_disk),
            Self::FailSecondaryDisk => outage(secondary, &fail_disk, &|guest| {
                mirror.module.await_place(primary, "alone")?;
                repair_disk(guest)
            }),
        }
    }
}

type Action<'a> = &'a dyn Fn(&Guest) -> Result<()>;

/// Opens a connection to the primary that never sends, not even a keepalive, so only the next primary can end it.
fn open_waiting_client(mirror: &Mirror) -> Result<TcpStream> {
    /// The age from which the peer knows a connection, with a margin for emulated processors.
    const LISTED: Duration = Duration::from_secs(3);
    let application = mirror.module.application;
    let address = SocketAddr::from((application.virtual_ip(), application.port().context("no client")?));
    let clients = mirror.module.servers.lab.namespace(Place::Client);
    let stream = eventually("a waiting client connects", || {
        clients.run(|| Ok(TcpStream::connect_timeout(&address, Duration::from_secs(1))?))
    })?;
    std::thread::sleep(LISTED);
    ensure!(stream.take_error()?.is_none(), "the waiting client was reset while its server was serving");
    Ok(stream)
}

fn expect_reset(mut stream: TcpStream) -> Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    // MariaDB sends a greeting first.
    let end = io::copy(&mut stream, &mut io::sink()).map_err(|error| error.kind());
    ensure!(end == Err(ErrorKind::ConnectionReset), "the waiting client was not reset: {end:?}");
    Ok(())
}

fn signal_daemon(guest: &Guest, signal: &str) -> Result<()> {
    guest.run(&format!("systemctl kill --kill-whom=main --signal={signal} farmd")).map(drop)
}

/// The secondary's disk flushes slowly, so that the cut finds every acknowledged write that is only in its cache.
fn blackout(mirror: &Mirror, roles: Roles, first: &Guest, second: &Guest) -> Result<()> {
    let servers = mirror.module.servers;
    roles.secondary.disk.delay_flushes(Duration::from_millis(200));
    mirror.await_service(&[roles.primary])?;
    servers.on_both(Guest::power_off)?;
    first.power_on()?;
    // With a router, a server that starts alone waits for its peer.
    if servers.has_witness()? {
        mirror.await_service(&[first])?;
    }
    second.power_on()
}

/// Changes 24 MiB of the volume.
pub(super) fn write_ballast(primary: &Guest) -> Result<()> {
    let write = format!(
        "yes {} | dd of={DATA}/ballast bs=1M count=24 iflag=fullblock conv=notrunc,fsync",
        fastrand::u64(..)
    );
    primary.run(&write).map(drop)
}

/// Makes the secondary outdated, lets it return over a slow link, and cuts the power of `victim` in the middle of the copy.
fn kill_in_resync(mirror: &Mirror, Roles { primary, secondary }: Roles, victim: &Guest) -> Result<()> {
    let lab = &mirror.module.servers.lab;
    let queue =
        |change: String| shell::run(lab.command(Place::Switch, "tc")?.arg("qdisc").args(change.split(' ')));
    lab.silence(secondary.place)?;
    mirror.await_service(&[primary])?;
    write_ballast(primary)?;
    queue(format!("add dev {} root tbf rate 16mbit burst 128k latency 50ms", secondary.place))?;
    lab.heal(secondary.place)?;
    eventually("the resynchronization has begun", || {
        let life = mirror.module.life(primary)?;
        ensure!(life["replica"]["resync"]["done_bytes"].as_u64() > Some(0), "{life}");
        Ok(())
    })?;
    victim.power_off()?;
    queue(format!("delete dev {} root", secondary.place)).map(drop)
}

/// The volume's space is reserved, even after `fstrim`, so the application notices nothing.
fn fill_disks(mirror: &Mirror, Roles { primary, .. }: Roles) -> Result<()> {
    let servers = mirror.module.servers;
    primary.run(&format!("rm -f {DATA}/ballast; sync -f {DATA}; fstrim {DATA} || true"))?;
    servers.on_both(|guest| {
        guest.run("fallocate -l 8G /filler || cat /dev/zero >>/filler || test -s /filler")
    })?;
    write_ballast(primary)?;
    mirror.await_service(&[primary])?;
    servers.on_both(|guest| guest.run("rm /filler; sync"))
}

/// The space is free again when the ledger has failed for lack of it. Empty lines use up the rest of its last block.
fn fill_volume(primary: &Guest) -> Result<()> {
    let script = format!(
        "ledger=$(systemctl show --property=MainPID --value application)
        exec 3>{DATA}/filler; rm {DATA}/filler; fallocate -l 1G /dev/fd/3 || true
        while kill -0 $ledger; do
            cat /dev/zero >>/dev/fd/3 || yes '' | head -c 4096 >>{DATA}/ledger || sleep 0.2
        done"
    );
    primary.run(&script).map(drop)
}

/// The bytes of the guest's disk that hold `file`.
fn extents(guest: &Guest, file: &str) -> Result<Vec<Range<u64>>> {
    let table = guest.run(&format!("filefrag -e -b1024 {file}"))?;
    let physical = table.lines().filter_map(|line| line.split(':').nth(2)?.split_once(".."));
    let bytes = |(first, last): (&str, &str)| {
        Ok(first.trim().parse::<u64>()? << 10..(last.trim().parse::<u64>()? + 1) << 10)
    };
    let extents = physical.map(bytes).collect::<Result<Vec<_>>>()?;
    ensure!(!extents.is_empty(), "{table}");
    Ok(extents)
}

/// Makes the sectors fail that hold the first `bytes` of the volume.
fn fail_volume(mirror: &Mirror, guest: &Guest, mut bytes: u64) -> Result<()> {
    let cut = |extent: Range<u64>| {
        let length = bytes.min(extent.end - extent.start);
        bytes -= length;
        (length > 0).then_some(extent.start..extent.start + length)
    };
    guest.disk.fail(extents(guest, &mirror.module.volume())?.into_iter().map_while(cut).collect());
    Ok(())
}

/// In the order that the module's status asks for.
fn repair_disk(mirror: &Mirror, guest: &Guest) -> Result<()> {
    mirror.module.command(guest, &format!("stop --node {} --wait", guest.place))?;
    guest.disk.fail(Vec::new());
    mirror.module.command(guest, "start").map(drop)
}
