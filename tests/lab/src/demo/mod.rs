//! The demo: a farm under real load, four faults in turn, and what the clients noticed.

mod capacity;
mod load;
mod measure;
mod picture;
mod report;
mod scene;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::lab::{Lab, Spec};
use crate::names::Place;
use crate::{FIRST_VIP, Fault, Status, WEB_MODULE, shell};
pub use load::{Absence, Load, Plan, Request, Seen, TIMEOUT};
pub(crate) use load::{ask, clients};
pub(crate) use measure::longest_gap;
use measure::missed_failover;
pub use measure::{Measured, RECOVERY, measure, row, tolerance};
use picture::Picture;
pub use report::{Row, client, table, write};
use scene::{SCENES, Scene};

/// Most requests per second: with so many in the seconds that are judged, a right share is off by 2 points by chance in
/// about one of three thousand cases.
pub const RATE: u32 = 3_000;
/// A node that returned is back in its share after the damping of flaps and one planned change.
const RETURN_LIMIT: Duration = Duration::from_secs(60);
/// The drain timeout, well above [`TIMEOUT`]. A node that was cut off keeps connections whose clients have given up, until
/// nginx closes them after 60 s. With the default timeout, a later change of their buckets would stay open that long.
const DRAIN: &str = "3s";

/// How the demo shows itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Show {
    /// Most requests per second; never more than half of what this machine can serve.
    pub rate: u32,
    /// Redraw a picture instead of printing a line per second.
    pub picture: bool,
}

/// Runs the demo on a lab of its own and returns a row per step.
///
/// # Errors
/// The lab did not come up, or a fault could not be caused or mended. A farm that does not recover is no error: its
/// row says so.
pub fn run(spec: Spec, show: Show) -> Result<Vec<Row>> {
    ensure!(spec.nodes >= 3, "{} nodes: the demo needs 3, so that a majority is left", spec.nodes);
    shell::report(&format!("starting {} servers, a client, a router ...", spec.nodes));
    let lab = Arc::new(Lab::up(spec)?);
    lab.farmctl(Place::Node(1), &["module", "set", WEB_MODULE, "--drain", DRAIN])?;
    let plan = Plan::new(FIRST_VIP);
    let capacity = capacity::measure(&lab, &plan)?;
    let plan = Plan { rate: capacity::rate(capacity, show.rate)?, ..plan };
    shell::report(&format!(
        "http://{FIRST_VIP}/ answers {capacity} requests per second here; the demo sends {}",
        plan.rate
    ));
    // Full load may have disturbed the daemons.
    let (first, everybody) = (Place::Node(1), lab.nodes().collect::<Vec<_>>());
    let calm = |status: &Status| status.settled(WEB_MODULE, &everybody) && status.at_rest();
    lab.await_status(first, "the farm is calm after full load", RETURN_LIMIT, calm)?;
    let load = Arc::new(Load::start(&lab, plan)?);
    let picture = Picture::start(Arc::clone(&lab), Arc::clone(&load), show.picture)?;
    let rows = Stage { lab: &lab, load: &load, picture: &picture }.play();
    picture.stop();
    // The thread that shared them has ended.
    Arc::into_inner(load).context("the load is still in use")?.stop()?;
    Arc::into_inner(lab).context("the lab is still in use")?.down()?;
    rows
}

/// Something that happens, and what must be true afterwards.
struct Step<'a> {
    text: String,
    /// The fault whose failover is measured.
    fault: Option<Fault>,
    /// Who must answer afterwards, each its share.
    live: &'a [Place],
    /// The node to ask whether the shares have settled before the measurement starts. It must have been up all the
    /// time, because a returning node has a stale state. `None`: start immediately.
    settled_for: Option<Place>,
}

struct Stage<'a> {
    lab: &'a Lab,
    load: &'a Load,
    picture: &'a Picture,
}

impl Stage<'_> {
    fn play(&self) -> Result<Vec<Row>> {
        let everybody: Vec<Place> = self.lab.nodes().collect();
        let calm = Step { text: "all is calm".into(), fault: None, live: &everybody, settled_for: None };
        let mut rows = vec![self.watch(calm, || Ok(()))?];
        let without =
            |node: Place| -> Vec<Place> { self.lab.nodes().filter(|other| *other != node).collect() };
        for Scene { fault, victim, captions } in SCENES {
            let leader = self.leader()?;
            let victim = victim(&without(leader), leader);
            let (others, [injected, repaired]) = (without(victim), captions(victim));
            let step = Step { text: injected, fault: Some(fault), live: &others, settled_for: None };
            rows.push(self.watch(step, || fault.inject(self.lab, victim))?);
            let step =
                Step { text: repaired, fault: None, live: &everybody, settled_for: others.first().copied() };
            rows.push(self.watch(step, || fault.repair(self.lab, victim))?);
        }
        Ok(rows)
    }

    /// Lets a step happen, waits as long as its judgement needs, and measures.
    fn watch(&self, step: Step, act: impl FnOnce() -> Result<()>) -> Result<Row> {
        let Step { text, fault, live, settled_for } = step;
        self.picture.say(&text);
        let at = self.load.now();
        act().with_context(|| text.clone())?;
        let judged_from = match settled_for {
            None => at,
            Some(asked) => {
                self.await_shares(asked, live)?;
                self.load.now()
            }
        };
        // Every request that started in the time that is judged has ended by then.
        std::thread::sleep((judged_from + RECOVERY + TIMEOUT).saturating_sub(self.load.now()));
        let (seen, lease) = (self.load.since(at), self.lab.spec().profile.lease());
        let measured = measure(&seen, judged_from, live);
        let not_measured = fault.is_some_and(|fault| missed_failover(&seen, at, &measured, fault, lease));
        let row = Row { not_measured, ..Row::new(text, live, measured) };
        self.picture.say(&row.sentence());
        Ok(row)
    }

    fn await_shares(&self, asked: Place, live: &[Place]) -> Result<()> {
        let what = "every node serves its share again";
        self.lab.await_status(asked, what, RETURN_LIMIT, |status| status.settled(WEB_MODULE, live)).map(drop)
    }

    fn leader(&self) -> Result<Place> {
        /// An election takes a fraction of a second.
        const LIMIT: Duration = Duration::from_secs(10);
        let known = |status: &Status| status.leader().is_some();
        let status = self.lab.await_status(Place::Node(1), "a leader", LIMIT, known)?;
        status.leader().context("the status has a leader")
    }
}
