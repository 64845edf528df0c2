//! False failovers of healthy servers. Farm and keepalived run side by side, so that every stall of the machine hits both.

use std::time::Duration;

use anyhow::Result;

use super::figure::{Budget, Figure};
use super::group::Group;
use super::margins;
use super::vrrp::Rival;
use crate::lab::{Lab, Profile};
use crate::names::LabName;

/// Name of the group.
pub(super) const NAME: &str = "steady";
/// The rivals by the names of their figures. The lease margins are those of the first.
const RIVALS: [(&str, Rival); 3] = [
    ("fast", Rival::Farm(Profile::Fast)),
    ("instant", Rival::Farm(Profile::Instant)),
    ("vrrp-10ms", Rival::QUICKEST_VRRP),
];

/// Counts them during `span` on an idle machine, and as long on a busy one.
pub(super) fn measure(name: &LabName, span: Duration) -> Result<Vec<Figure>> {
    let up = |(label, rival): &(&str, Rival)| rival.up(&format!("{}-{label}", name.as_str()).parse()?);
    let labs: Vec<Lab> = RIVALS.iter().map(up).collect::<Result<_>>()?;
    let count = || RIVALS.iter().zip(&labs).map(|((_, rival), lab)| rival.failovers(lab)).collect();
    let at_first: Result<Vec<usize>> = count();
    std::thread::sleep(span);
    let after_idle: Result<Vec<usize>> = count();
    let mut figures = margins::measure(&labs[0], span)?;
    let counts = [at_first?, after_idle?, count()?];
    labs.into_iter().try_for_each(Lab::down)?;
    for (index, (label, rival)) in RIVALS.into_iter().enumerate() {
        for (machine, pair) in ["idle", "busy"].into_iter().zip(counts.windows(2)) {
            let seconds = span.as_secs();
            let what =
                format!("healthy servers declared failed in {seconds} s on a machine that is {machine}");
            let added = [Some(pair[1][index].saturating_sub(pair[0][index]) as f64)];
            let figure = Figure::of(Group::Steady, &format!("{label}/{machine}"), what, "failovers", &added);
            figures.push(if rival == RIVALS[0].1 { figure.within(Budget::NONE_AT_ALL) } else { figure });
        }
    }
    Ok(figures)
}
