//! `farmd cleanup`: removes what a killed daemon has left in the kernel. A clean shutdown leaves nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use farm_core::{Problem, fact};
use farm_dataplane::answers::AnswerTable;
use farm_dataplane::attach;
use farm_dataplane::guard::Guard;
use farm_dataplane::hop::{self, HopTables};
use farm_host::policy::Policy;
use farm_host::{Netlink, address, export, links};

use crate::HostError;
use crate::sysctls::Sysctls;

/// Removes the filter, the virtual IPs with their rules and the guard, and restores the sysctls.
///
/// # Errors
/// If something cannot be removed. The virtual IPs then remain blocked.
pub async fn cleanup(pin_dir: &Path, table: &str, socket: &Path) -> Result<(), Problem> {
    let failed = |fact: String, cure| {
        Problem::new(
            "cleanup_failed",
            fact!("cleanup_failed", "not everything was removed: {fact}", fact),
            cure,
        )
    };
    remove(pin_dir, table).await.map_err(|error| failed(error.to_string(), error.cure()))?;
    Sysctls::beside(socket).restore().map_err(|error| failed(error.to_string(), "farmd doctor".into()))
}

/// The guard goes last: it keeps the virtual IPs closed when the filter is gone. The filter goes first, because its lock
/// tells whether a daemon runs.
async fn remove(pin_dir: &Path, table: &str) -> Result<(), HostError> {
    attach::remove(pin_dir)?;
    AnswerTable::beside(table).ensure(&BTreeSet::new())?;
    Policy::open(table)?.set(&BTreeSet::new(), &BTreeMap::new()).await?;
    let netlink = Netlink::open()?;
    if HopTables::beside(table).remove()? {
        links::delete(&netlink, hop::DEVICE).await?;
    }
    let Some(rules) = Guard::left_behind(table)? else { return Ok(()) };
    export::close(&netlink).await?;
    for vip in rules.vips {
        address::remove_virtual(&netlink, vip).await?;
    }
    Ok(Guard::take_up(table, BTreeSet::new())?.remove()?)
}
