//! Faults of the network: on the [wire](crate::real::wire) between the nodes, or on the cable of one node.

use anyhow::Result;
use farm_chaos::nemesis::Traffic;
use farm_chaos::world::sim::network::Weather;
use farm_core::time::Span;
use farm_lab::{Lab, Place};

use super::{outlast_lease, wait};
use crate::real::history::Impact;
use crate::real::layout::Members;
use crate::real::stage::{Stage, machine, node};
use crate::real::wire::CLEAR;

/// How long a flapping carrier stays up or down.
const FLAP: Span = Span::millis(200);

/// One direction between two machines.
type Link = (usize, usize);

pub fn cut(stage: &Stage, link: Link, traffic: &[Traffic], lasts: Span) -> Impact {
    while_cut(stage, &[link], traffic, || wait(lasts));
    on_both_ends(link)
}

/// Clients still reach the isolated node.
pub fn isolate(stage: &Stage, node: Place, lasts: Span) -> Result<Impact> {
    if stage.layout.members == Members::TwoAndRouter {
        // Both servers reach the router, so either may continue.
        return Ok(split(stage, 1 << machine(node), lasts));
    }
    while_cut(stage, &across(stage, 1 << machine(node)), Traffic::ALL, || outlast_lease(stage, node, lasts))
}

pub fn split(stage: &Stage, mask: u32, lasts: Span) -> Impact {
    while_cut(stage, &across(stage, mask), Traffic::ALL, || wait(lasts));
    let (inside, outside): (Vec<Place>, _) = stage.farm.nodes().partition(|node| is_in(mask, *node));
    let has_quorum = |side: &Vec<Place>| 2 * side.len() > stage.layout.members.nodes();
    Impact {
        victims: [inside, outside].into_iter().filter(|side| !has_quorum(side)).flatten().collect(),
        ..Impact::default()
    }
}

pub fn noise(stage: &Stage, loss: u8, twice: u8, jitter: Span, lasts: Span) -> Impact {
    stage.wire.network().weather = Weather { loss, twice, delay_max: jitter, ..CLEAR };
    wait(lasts);
    stage.wire.network().weather = CLEAR;
    Impact { victims: stage.farm.nodes().collect(), ..Impact::default() }
}

pub fn slow(stage: &Stage, link: Link, traffic: &[Traffic], extra: Span, lasts: Span) -> Impact {
    let delay =
        |extra| traffic.iter().for_each(|kind| stage.wire.network().slow(link.0, link.1, *kind, extra));
    delay(Some(extra));
    wait(lasts);
    delay(None);
    on_both_ends(link)
}

pub fn unplug(lab: &Lab, node: Place, lasts: Span) -> Result<Impact> {
    lab.cut(node)?;
    wait(lasts);
    lab.heal(node)?;
    Ok(Impact::on(node))
}

pub fn flap(lab: &Lab, node: Place, lasts: Span) -> Result<Impact> {
    for _ in 0..lasts.0.div_ceil(2 * FLAP.0) {
        unplug(lab, node, FLAP)?;
        wait(FLAP);
    }
    Ok(Impact::on(node))
}

fn while_cut<T>(stage: &Stage, links: &[Link], traffic: &[Traffic], meanwhile: impl FnOnce() -> T) -> T {
    let cuts = || links.iter().flat_map(|(from, to)| traffic.iter().map(|kind| (*from, *to, *kind)));
    cuts().for_each(|(from, to, kind)| stage.wire.network().cut(from, to, kind));
    let result = meanwhile();
    cuts().for_each(|(from, to, kind)| stage.wire.network().heal(from, to, kind));
    result
}

/// The links between the machines in `mask` and the others.
fn across(stage: &Stage, mask: u32) -> Vec<Link> {
    let pairs = stage.farm.nodes().flat_map(|from| stage.farm.nodes().map(move |to| (from, to)));
    let across = pairs.filter(|(from, to)| is_in(mask, *from) != is_in(mask, *to));
    across.map(|(from, to)| (machine(from), machine(to))).collect()
}

fn is_in(mask: u32, node: Place) -> bool {
    mask & (1 << machine(node)) != 0
}

fn on_both_ends((from, to): Link) -> Impact {
    Impact { victims: vec![node(from), node(to)], ..Impact::default() }
}
