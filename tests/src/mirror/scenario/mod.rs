//! Tests that are more than one fault. Each one creates its own module, and removes it at the end.

mod bench;
mod daemon;
mod data;
mod encryption;
mod first_start;
mod neighbours;
mod operate;
mod outdated;
mod planted;
mod refusals;
mod release;
mod routed;
mod templates;
mod upgrade;
mod volume;

use anyhow::{Result, bail, ensure};

use super::{Engine, Servers};

/// A test with its own module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    /// Without Farm, the judge finds lost writes and two primaries
    PlantedBugs,
    /// A server that cannot hold the mirror is refused, with the reason
    Refusals,
    /// Files keep their metadata on the way into the volume, to the peer, and out again
    MoveData,
    /// A returning secondary receives only the changes, and a verification finds a damaged copy
    Resync,
    /// An outdated server becomes primary only by force, and the losing copy is kept
    Force,
    /// An outdated server loses the tie-break (after the step `router`)
    TieBreak,
    /// farmd is killed at every step of a swap, on either side
    InterruptedSwap,
    /// farmd is killed at every step of a failover and of the return, on either side
    InterruptedFailover,
    /// The HTTP API and the console swap, verify and force
    Operate,
    /// A restart with a broken configuration fails, and names the file
    BrokenConfiguration,
    /// A Samba share keeps its files and passwords
    Share,
    /// A virtual machine boots on the peer with what it wrote
    VirtualMachine,
    /// dpkg upgrades Farm while a mirror runs (with --released)
    UpgradeFarm,
    /// apt upgrades PostgreSQL, first on the primary
    UpgradePostgresql,
    /// A server that dies during an upgrade still fails over
    InterruptedUpgrade,
    /// apt upgrades MariaDB, first on the secondary
    UpgradeMariadb,
    /// apt upgrades Samba
    UpgradeSamba,
    /// The files from before a removed mirror do not become its data unasked
    OldData,
    /// A busy PostgreSQL is not restarted during the first resynchronization
    BusyResync,
    /// A full volume causes no failover, and can be mounted without the application
    FullVolume,
    /// The volume grows and gets another directory
    Grow,
    /// Either server loses power at each step of a growth
    InterruptedGrowth,
    /// A planted string is on the wire only without encryption, and an encrypted mirror survives faults
    Encryption,
    /// Two mirrors run with opposite primaries
    TwoMirrors,
    /// A farm module uses the database from both servers
    FarmClient,
    /// The secondary is replaced by a new server, twice
    ReplaceSecondary,
    /// Clients reach a mirror on a routed address through either server
    Routed,
    /// Time failovers and swaps of PostgreSQL
    BenchTakeovers,
    /// Measure the commits of PostgreSQL, also without Farm
    BenchCommits,
}

impl Scenario {
    /// Runs it in a lab that has no module.
    ///
    /// # Errors
    /// The test failed.
    pub fn run(self, servers: &Servers, engine: Engine) -> Result<()> {
        match self {
            Self::PlantedBugs => planted::run(servers),
            Self::Refusals => refusals::run(servers, engine),
            Self::MoveData => data::move_in_and_out(servers, engine),
            Self::Resync => data::resync_and_verify(servers, engine),
            Self::Force => outdated::force(servers, engine),
            Self::TieBreak => outdated::tie_break(servers, engine),
            Self::InterruptedSwap => daemon::interrupt_swaps(servers, engine),
            Self::InterruptedFailover => daemon::interrupt_failovers(servers, engine),
            Self::Operate => operate::run(servers, engine),
            Self::BrokenConfiguration => templates::broken_configuration(servers, engine),
            Self::Share => templates::share(servers, engine),
            Self::VirtualMachine => templates::virtual_machine(servers, engine),
            Self::UpgradeFarm => release::upgrade(servers, engine),
            Self::UpgradePostgresql => upgrade::postgresql(servers, engine),
            Self::InterruptedUpgrade => upgrade::interrupt(servers, engine),
            Self::UpgradeMariadb => upgrade::mariadb(servers, engine),
            Self::UpgradeSamba => upgrade::samba(servers, engine),
            Self::OldData => first_start::old_data(servers, engine),
            Self::BusyResync => first_start::busy_resync(servers, engine),
            Self::FullVolume => volume::full(servers, engine),
            Self::Grow => volume::grow(servers, engine),
            Self::InterruptedGrowth => volume::interrupt_growth(servers, engine),
            Self::Encryption => encryption::run(servers, engine),
            Self::TwoMirrors => neighbours::two_mirrors(servers, engine),
            Self::FarmClient => neighbours::farm_client(servers, engine),
            Self::ReplaceSecondary => neighbours::replace_secondary(servers, engine),
            Self::Routed => routed::run(servers, engine),
            Self::BenchTakeovers => bench::takeovers(servers, engine),
            Self::BenchCommits => bench::commits(servers, engine),
        }
    }
}

/// Checks that `result` is an error that contains all of `parts`.
fn expect_error<T: std::fmt::Debug>(result: Result<T>, parts: &[&str]) -> Result<()> {
    let message = match result {
        Ok(value) => bail!("expected an error with {parts:?}, but got {value:?}"),
        Err(error) => format!("{error:#}"),
    };
    ensure!(parts.iter().all(|part| message.contains(part)), "expected {parts:?} in: {message}");
    Ok(())
}
