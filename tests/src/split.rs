//! Runs one partition under load with the packet observer. Checks which nodes serve during it, and that the cluster
//! fully recovers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use farm_lab::splits::{self, Row};
use farm_lab::witness::{BootTime, Kind, acceptances};
use farm_lab::{Place, Status, WEB_MODULE};

use crate::farm::{Farm, LIMIT};
use crate::load::{Load, Seen};

/// File that [`Split::run`] notes its row in, if the environment names one.
const RECORD: &str = "FARM_RECORD_SPLITS";
/// Rounds of attempts that must stay unanswered, about three seconds in total. A node that wrongly takes over needs
/// time to start, to be elected, and to wait for leases to expire.
const NOBODY_FOR: usize = 8;

/// What happens to a farm, or ends.
type Action<'a> = &'a dyn Fn(&Farm) -> Result<()>;

/// Who must serve while the cluster is split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expected {
    /// Nothing changes.
    Undisturbed,
    /// All servers again, because the fault ends by itself.
    Everybody,
    /// These and no others.
    These(Vec<Place>),
    /// One of the servers, whichever it is.
    One,
    /// None of them.
    Nobody,
}

/// A way to split a cluster.
pub struct Split<'a> {
    /// The cluster, in words.
    pub cluster: &'static str,
    /// What happens, in words.
    pub case: &'static str,
    /// The outcome, in words.
    pub outcome: &'static str,
    /// The same, to be judged.
    pub expected: Expected,
    /// Happens.
    pub strike: Action<'a>,
    /// Ends it.
    pub mend: Action<'a>,
    /// Whether the nodes that stop serving lose quorum. If so, they must stop within one lease; otherwise as soon as
    /// others have their buckets.
    pub lapses: bool,
    /// The nodes that clients cannot reach during the fault.
    pub deaf: Vec<Place>,
    /// The nodes that may briefly have no filter, because they rejoin or are powered off.
    pub bare: Vec<Place>,
}

impl Split<'_> {
    /// Injects and ends the fault, and checks the outcome and all promises. Returns the nodes that served.
    ///
    /// # Errors
    /// One of them did not.
    pub fn run(&self, farm: &Farm) -> Result<Vec<Place>> {
        self.judged(farm).with_context(|| format!("{}: {}", self.cluster, self.case))
    }

    fn judged(&self, farm: &Farm) -> Result<Vec<Place>> {
        let all: Vec<Place> = farm.servers().collect();
        let mut load = Load::start(farm, Place::Client)?;
        load.await_answers_of(&all)?;
        if self.expected == Expected::Nobody {
            // No node answers ARP either, for longer than the client's cache entry lasts.
            farm.keep_learnt_mac()?;
        }
        let epoch = farm.status(all[0])?.epoch;
        let at = BootTime::now();
        (self.strike)(farm)?;
        let struck = BootTime::now();
        let serving = self.await_outcome(farm, &mut load, &all, struck)?;
        if self.expected == Expected::Undisturbed {
            ensure!(farm.status(all[0])?.epoch == epoch, "no bucket has another owner");
        }
        (self.mend)(farm)?;
        let mended = BootTime::now();
        await_whole(farm, &all, *serving.first().unwrap_or(&all[0]))?;
        let whole = BootTime::now().since(mended);
        let lost: Vec<Place> = all.iter().copied().filter(|place| !serving.contains(place)).collect();
        let kept = self.expected == Expected::One;
        let bare = self.bare.iter().filter(|place| !kept || !serving.contains(place));
        bare.for_each(|place| load.expect_no_filter(*place, at));
        if let Some(first) = serving.first() {
            lost.iter().for_each(|place| load.expect_change(*place, *first, at));
            lost.iter().for_each(|place| load.expect_change(*first, *place, mended));
        }
        load.await_answers_of(&all)?;
        load.await_everybody()?;
        let seen = load.upheld(all[0])?;
        self.record(&seen, &serving, at, whole.as_millis() as u64)?;
        Ok(serving)
    }

    /// Waits until the expected nodes serve, and returns them. The others must have accepted nothing after their
    /// deadline.
    fn await_outcome(
        &self,
        farm: &Farm,
        load: &mut Load,
        all: &[Place],
        struck: BootTime,
    ) -> Result<Vec<Place>> {
        let serving = match &self.expected {
            // It is over: what is left to await is that all is as before.
            Expected::Everybody => return Ok(all.to_vec()),
            Expected::Undisturbed => all.to_vec(),
            Expected::These(these) => these.clone(),
            Expected::One => vec![farm.await_sole_owner(all)?],
            Expected::Nobody => Vec::new(),
        };
        if let Some(first) = serving.first() {
            let what = format!("{serving:?} serve");
            farm.await_status(*first, &what, LIMIT, |status| status.shared(WEB_MODULE, &serving))?;
            load.await_answers_of(&serving)?;
            load.await_everybody()?;
        }
        let since = if self.lapses { farm.closed_since(struck) } else { BootTime::now() };
        let is_closed = |place: &Place| !serving.contains(place) && !self.deaf.contains(place);
        let closed: Vec<Place> = all.iter().copied().filter(is_closed).collect();
        if self.expected == Expected::Nobody {
            let one = closed.first().context("clients reach one that must not serve")?;
            (1..NOBODY_FOR).try_for_each(|_| load.expect_closed(*one, since))?;
        }
        closed.into_iter().try_for_each(|place| load.expect_closed(place, since))?;
        Ok(serving)
    }

    fn record(&self, seen: &Seen, serving: &[Place], at: BootTime, whole_ms: u64) -> Result<()> {
        let Some(path) = std::env::var_os(RECORD).map(PathBuf::from) else { return Ok(()) };
        let taken_over_ms = taken_over(seen, serving, at);
        let Self { cluster, case, outcome, .. } = *self;
        let (cluster, case, outcome) = (cluster.to_owned(), case.to_owned(), outcome.to_owned());
        splits::note(&path, Row { cluster, case, outcome, taken_over_ms, whole_ms })
    }
}

/// Waits until all of `servers` serve, in the eyes of `teller`, and the next loss would be survived as this one was.
fn await_whole(farm: &Farm, servers: &[Place], teller: Place) -> Result<Status> {
    farm.await_status(teller, "all is as before", LIMIT, |status| {
        let idle = status.conditions.iter().any(|condition| condition.code == "tie_break_idle");
        let votes = status.nodes.len() == usize::from(farm.spec().nodes) && status.at_rest();
        status.shared(WEB_MODULE, servers) && votes && !idle
    })
}

/// The time from `at` until one of `serving` accepted a client of another node.
fn taken_over(seen: &Seen, serving: &[Place], at: BootTime) -> Option<u64> {
    let opened = acceptances(&seen.testimony.sightings, &seen.case.vips);
    let opened = opened.into_iter().filter(|a| matches!(a.kind, Kind::Opened(_)));
    let mut owners: BTreeMap<SocketAddr, Place> = BTreeMap::new();
    for acceptance in opened {
        if acceptance.at <= at {
            owners.insert(acceptance.client, acceptance.node);
        } else if serving.contains(&acceptance.node)
            && owners.get(&acceptance.client).is_some_and(|owner| !serving.contains(owner))
        {
            return Some(acceptance.at.since(at).as_millis() as u64);
        }
    }
    None
}
