//! Server faults, and the invariants that must hold during them.

use std::net::IpAddr;

use anyhow::Result;
use farm_lab::witness::BootTime;
use farm_lab::{FIRST_VIP, Fault, Mode, Place};

use crate::farm::Farm;
use crate::load::{Load, Seen};

/// Lets the fault happen to a server under load from `from` and end again; the judgement must hold.
///
/// # Errors
/// It does not, or the farm does not come to rest.
pub fn survive(farm: &Farm, victim: Place, from: Place, fault: Fault) -> Result<Seen> {
    survive_on(farm, FIRST_VIP, victim, from, fault)
}

/// The same under load on `vip`.
///
/// # Errors
/// As [`survive`].
pub fn survive_on(farm: &Farm, vip: IpAddr, victim: Place, from: Place, fault: Fault) -> Result<Seen> {
    judge(farm, vip, victim, from, fault, fault != Fault::Terminate)
}

/// Like [`survive`], if the peer takes over without the victim. The victim rejoins, and briefly has no filter.
///
/// # Errors
/// As [`survive`].
pub fn survive_overruled(farm: &Farm, victim: Place, from: Place, fault: Fault) -> Result<Seen> {
    judge(farm, FIRST_VIP, victim, from, fault, false)
}

fn judge(
    farm: &Farm,
    vip: IpAddr,
    victim: Place,
    from: Place,
    fault: Fault,
    keeps_filter: bool,
) -> Result<Seen> {
    let all: Vec<Place> = farm.servers().collect();
    let survivors: Vec<Place> = farm.servers().filter(|place| *place != victim).collect();
    let mut load = Load::on(farm, from, vip)?;
    load.await_answers_of(&all)?;
    let at = BootTime::now();
    fault.inject(farm, victim)?;
    let silent = BootTime::now();
    farm.await_shared_by(&survivors)?;
    farm.leader_among(&survivors)?;
    load.await_answers_of(&survivors)?;
    load.await_everybody()?;
    survivors.iter().for_each(|survivor| load.expect_change(victim, *survivor, at));
    // In directed mode a failed node receives no traffic.
    if !fault.disconnects() && farm.spec().mode == Mode::Flood {
        load.expect_closed(victim, farm.closed_since(silent))?;
    }
    fault.repair(farm, victim)?;
    // In the eyes of a survivor: the victim still tells what it knew before.
    let back: Vec<Place> = survivors.iter().copied().chain([victim]).collect();
    farm.await_shared_by(&back)?;
    if !keeps_filter {
        load.expect_no_filter(victim, at);
    }
    let back = BootTime::now();
    load.await_answers_of(&all)?;
    load.await_everybody()?;
    survivors.iter().for_each(|survivor| load.expect_change(*survivor, victim, back));
    load.upheld(survivors[0])
}
