//! The bench: every figure with its budget, the value and whether it was met. Failovers are judged from the wire,
//! by raw SYNs that know no retransmission; epochs and leases are read from the memory of the filters.

mod case;
mod cluster;
mod excerpt;
mod failover;
mod figure;
mod filter;
mod flips;
mod flows;
mod frames;
mod group;
mod http;
mod idle;
mod journal;
mod margins;
mod notice;
mod report;
mod resets;
mod routed;
mod scale;
mod series;
mod stats;
mod steady;
mod verdict;
mod vrrp;

use std::sync::{Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::app::App;
use crate::lab::{Lab, Mode, Spec};
use crate::names::LabName;
use crate::{FIRST_VIP, WEB_MODULE, WEB_PORT};
use cluster::Cluster;
pub use figure::{Budget, Figure};
use group::Group;
pub use group::commands;
pub use report::{Machine, Origin, Report};
pub use stats::Summary;

/// Two survivors keep a majority when one dies.
const NODES: u8 = 3;

/// What to measure, and how thoroughly.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Runs of everything that is repeated.
    pub runs: usize,
    /// The most labs at a time, for the groups that can share the machine.
    pub labs: usize,
    /// Only groups of figures whose name contains this, or of which this names a figure.
    pub only: Option<String>,
    /// How long every core is kept busy, and how long an idle machine is watched.
    pub busy: Duration,
    /// Name of the labs that the bench makes for itself. Those that run side by side add a number.
    pub name: LabName,
}

/// Measures what `plan` asks for, and hands what there is so far to `note` after each group. What cannot be measured
/// becomes a figure without value.
///
/// # Errors
/// A lab does not come up or go down, or `note` fails.
pub fn run(plan: &Plan, note: impl Fn(&Report) -> Result<()>) -> Result<Report> {
    let (begin, mut report) = (Instant::now(), Report::begin()?);
    let groups: Vec<Group> = Group::all().filter(|group| plan.wants(*group)).collect();
    for batch in groups.chunk_by(|a, b| a.shares_machine() && b.shares_machine()) {
        let (waiting, (done, results)) = (Mutex::new(batch.iter()), mpsc::channel());
        let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).next().copied();
        std::thread::scope(|scope| {
            for number in 1..=plan.labs.min(batch.len()) {
                let name = format!("{}-{number}", plan.name.as_str()).parse()?;
                let (mut stage, done) = (Stage { plan, name, begin, lab: None }, done.clone());
                let measure = move |group| stage.measure(group).and_then(|all| stage.clear().map(|()| all));
                // After an error the receiver is gone, which ends this thread with its current group.
                scope.spawn(move || std::iter::from_fn(next).map(measure).all(|all| done.send(all).is_ok()));
            }
            drop(done);
            results.into_iter().try_for_each(|figures| {
                report.add(figures?);
                note(&report)
            })
        })?;
    }
    Ok(report)
}

impl Plan {
    fn wants(&self, group: Group) -> bool {
        self.only.as_ref().is_none_or(|only| group.is_meant_by(only))
    }
}

/// A farm with the project's module for nginx, which is helped as often as it dies.
fn application(spec: Spec) -> Result<Lab> {
    let (lab, app) = (Lab::build(spec)?, App::nginx(WEB_MODULE, FIRST_VIP, WEB_PORT)?);
    let mode = format!("mode = \"{}\"", lab.spec().mode.name());
    app.edit("module.toml", |text| {
        text.replace("kind = \"farm\"", "kind = \"farm\"\nloop_interval = \"0s\"")
            .replace("mode = \"directed\"", &mode)
    })?;
    lab.run_cluster()?;
    app.run(&lab)?;
    Ok(lab)
}

/// Where is measured: on one lab as long as it is sound and of the right mode.
struct Stage<'a> {
    plan: &'a Plan,
    name: LabName,
    begin: Instant,
    lab: Option<(Kind, Lab)>,
}

/// What labs differ in.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Kind {
    cluster: Cluster,
    mode: Mode,
    /// Are the web servers an application in the farm's care?
    cared_for: bool,
}

impl Stage<'_> {
    fn measure(&mut self, group: Group) -> Result<Vec<Figure>> {
        let (runs, busy) = (self.plan.runs, self.plan.busy);
        match group {
            Group::Failover(cluster, _, fault) => self.failovers(group, cluster, fault),
            Group::CommitToFlip => self.once(group, |lab| flips::measure(lab, runs)),
            Group::Idle => self.apart(group, idle::measure),
            Group::Verdict => self.apart(group, |_| verdict::measure()),
            Group::Http => self.apart(group, |name| http::measure(name, runs)),
            Group::Routed => self.apart(group, |name| routed::measure(name, runs)),
            Group::Flows => self.apart(group, flows::measure),
            Group::Scale => self.apart(group, |name| scale::measure(name, runs)),
            Group::Vrrp(rival) => self.apart(group, |name| vrrp::measure(name, runs, rival)),
            Group::Steady => self.apart(group, |name| steady::measure(name, busy)),
            Group::Resets => self.apart(group, |name| resets::measure(name, runs)),
            Group::LiveFrames => self.apart(group, |name| frames::measure(name, runs)),
        }
    }

    fn once(
        &mut self,
        group: Group,
        measure: impl FnOnce(&Lab) -> Result<Vec<Figure>>,
    ) -> Result<Vec<Figure>> {
        self.say(&group.to_string());
        let measured = measure(self.lab(Cluster::Three, group.mode(), false)?);
        measured.or_else(|e| self.gave_up(group, &e).map(|()| vec![Figure::failed(group, &e)]))
    }

    /// What needs no farm, or one of its own by the name that it is given.
    fn apart(
        &mut self,
        group: Group,
        measure: impl FnOnce(&LabName) -> Result<Vec<Figure>>,
    ) -> Result<Vec<Figure>> {
        self.clear()?;
        self.say(&group.to_string());
        let measured = measure(&self.name);
        measured.or_else(|e| self.gave_up(group, &e).map(|()| vec![Figure::failed(group, &e)]))
    }

    fn lab(&mut self, cluster: Cluster, mode: Mode, cared_for: bool) -> Result<&Lab> {
        let kind = Kind { cluster, mode, cared_for };
        if self.lab.as_ref().is_some_and(|(other, _)| *other != kind) {
            self.clear()?;
        }
        if self.lab.is_none() {
            let lab = cluster.up(&self.name, mode, cared_for).context("the lab")?;
            self.lab = Some((kind, lab));
        }
        self.lab.as_ref().map(|(_, lab)| lab).context("made above")
    }

    fn clear(&mut self) -> Result<()> {
        self.lab.take().map_or(Ok(()), |(_, lab)| lab.down())
    }

    /// A farm that did not come back is no ground for the next measurement.
    fn gave_up(&mut self, group: Group, why: &anyhow::Error) -> Result<()> {
        self.say(&format!("{group}: {why:#}"));
        self.clear()
    }

    /// Tells how far it is, with the time since the start.
    fn say(&self, what: &str) {
        let seconds = self.begin.elapsed().as_secs();
        crate::shell::report(&format!(
            "{}:{:02}:{:02} {what}",
            seconds / 3600,
            seconds / 60 % 60,
            seconds % 60
        ));
    }
}
