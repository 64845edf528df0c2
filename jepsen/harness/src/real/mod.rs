//! Runs a [`Plan`] on real daemons in network namespaces, and records its [`History`].

pub mod clients;
pub mod defect;
#[cfg(test)]
mod distance_test;
pub mod faults;
pub mod history;
pub mod layout;
pub mod plan;
pub mod recovery;
pub mod stage;
pub mod stalls;
pub mod standby;
mod wire;

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::thread::{ScopedJoinHandle, scope, sleep};
use std::time::Duration;

use anyhow::{Context, Result};
use farm_chaos::nemesis::Fault;
use farm_chaos::world::sim::clock::RealTime;
use farm_core::time::Span;
use farm_lab::witness::{BootTime, Kind, RunningSyns, SynStream, acceptances, outcomes};
use farm_lab::{Family, Mode, Place, WEB_PORT};
use farm_tests::farm::Farm;
use farm_tests::load::Load;
use farm_tests::threads::set_on_drop;

use clients::datagrams::Datagrams;
use clients::list::List;
use clients::talker;
use defect::Defect;
use faults::{Broken, Nemesis};
use history::{Episode, History, Injected, Period};
use plan::{EPISODE, Plan};
use recovery::{await_lists, await_recovery, await_states};
use stage::Stage;
use standby::Standby;

/// Clients with checked connections: with five nodes, most nodes hold one at any time.
const TALKERS: usize = 10;
/// Clients that change the configuration: the fewest that can conflict.
const EDITORS: usize = 2;
/// Connection attempts per second through the router, which sends them to the latest victim.
const AIMED_RATE: u32 = 100;

pub fn duration(span: Span) -> Duration {
    Duration::from_nanos(span.0)
}

/// Starts the farm and its clients, and injects the faults. An error means that the harness failed, not the farm.
pub fn run(stage: &Stage, plan: &Plan) -> Result<History> {
    stage.start().context("starting the farm")?;
    let (farm, vip, began) = (&stage.farm, plan.layout.vip, BootTime::now());
    let (list, load) = (&List::create(farm)?, Load::on(farm, Place::Client, vip)?);
    let datagrams = plan.layout.has_udp.then(|| Datagrams::new(farm, vip));
    let recover = || await_recovery(stage, list, &load, datagrams.as_ref());
    let leader = recover().context("before the first fault")?;
    let aimed = keep_sending(stage)?;
    let stop = AtomicBool::new(false);
    let ((played, connections), stalls) = stalls::during(|| {
        scope(|scope| {
            let (stop, mut rng) = (&stop, fastrand::Rng::with_seed(plan.schedule.seed));
            let ending = set_on_drop(stop);
            for rng in (0..EDITORS).map(|_| rng.fork()) {
                scope.spawn(move || list.edit(rng, stop));
            }
            if let Some(datagrams) = &datagrams {
                scope.spawn(|| datagrams.send(stop));
            }
            let talkers =
                Place::Client.crowd(Family::of(vip)).take(TALKERS).map(|address| (address, rng.fork()));
            let talkers = talkers
                .map(|(address, rng)| scope.spawn(move || talker::talk(farm, address, vip, rng, stop)));
            let talkers: Vec<_> = talkers.collect();
            let played = play(stage, plan, leader, recover);
            drop(ending);
            (played, talkers.into_iter().flat_map(join).collect())
        })
    });
    aimed.map(RunningSyns::stop).transpose()?;
    let (period, packets) = (Period::since(began), load.stop_without_epochs()?);
    let (mut episodes, recovered) = played;
    if let Some(last) = episodes.last_mut().filter(|_| recovered.is_err()) {
        // Without a recovery, its effects last until the end.
        last.period.until = period.until;
    }
    let ending = recovered
        .and_then(|()| Ok((await_lists(farm, list).context(Broken)?, await_states(farm).context(Broken)?)));
    let why = |broken| ending.as_ref().err().filter(|e| e.is::<Broken>() == broken).map(|e| format!("{e:#}"));
    let (stuck, interrupted) = (why(true), why(false));
    let (lists, states) = ending.unwrap_or_default();
    let accepted = acceptances(&packets.testimony.sightings, &packets.case.vips);
    Ok(History {
        layout: plan.layout.clone(),
        period,
        nodes: farm.nodes().collect(),
        episodes,
        stuck,
        interrupted,
        panics: panics(farm)?,
        attempts: outcomes(&packets.sent, &accepted),
        datagrams: accepted.into_iter().filter(|answer| answer.kind == Kind::Datagram).collect(),
        packets,
        connections,
        changes: list.changes(),
        lists,
        states,
        standby_runs: stage.standby.as_ref().map_or(Ok(Vec::new()), Standby::runs)?,
        stalls: stalls?
            .into_iter()
            .chain(stage.wire.stalls())
            .filter(|stall| stall.overlaps(period))
            .collect(),
        epochs: farm.epochs(leader).unwrap_or_default(),
    })
}

/// A fault may end a daemon, which is then started again. That must not hide a panic.
fn panics(farm: &Farm) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for node in farm.nodes() {
        let log = String::from_utf8_lossy(&std::fs::read(farm.log(node)?)?).into_owned();
        found.extend(
            log.lines().filter(|line| line.contains("panicked")).map(|line| format!("{node}: {line}")),
        );
    }
    Ok(found)
}

/// Keeps connection attempts arriving at nodes that have lost their lease, and no longer answer ARP.
fn keep_sending(stage: &Stage) -> Result<Option<RunningSyns>> {
    let (farm, vip) = (&stage.farm, stage.layout.vip);
    if farm.spec().mode == Mode::Flood {
        return stage.pin(Place::Client, farm.learnt_mac(vip)?.0).map(|()| None);
    }
    let sources = SynStream::clients(Place::Remote, Family::of(vip), AIMED_RATE as usize);
    let service = SocketAddr::new(vip, WEB_PORT);
    SynStream { from: Place::Remote, sources, service, rate: AIMED_RATE }.start(farm).map(Some)
}

/// Plays the episodes until a fault or a recovery fails. Returns them, and that failure.
fn play(
    stage: &Stage,
    plan: &Plan,
    mut leader: Place,
    recover: impl Fn() -> Result<Place>,
) -> (Vec<Episode>, Result<()>) {
    let mut episodes = Vec::new();
    for faults in plan.episodes() {
        let began = BootTime::now();
        let (faults, injected) = inject(&Nemesis { stage, leader }, faults, plan.defect);
        let recovered = injected.and_then(|()| recover().context(Broken));
        episodes.push(Episode { period: Period::since(began), faults });
        match recovered {
            Ok(next) => leader = next,
            Err(error) => return (episodes, Err(error)),
        }
    }
    (episodes, Ok(()))
}

/// Injects each fault at its offset, and returns when all have ended.
fn inject(
    nemesis: &Nemesis<'_>,
    faults: &[(RealTime, Fault)],
    defect: Option<Defect>,
) -> (Vec<Injected>, Result<()>) {
    let delayed = |(at, fault): &(RealTime, Fault)| {
        sleep(Duration::from_nanos(at.0 % EPISODE.0));
        nemesis.inject(fault)
    };
    scope(|scope| {
        let threads: Vec<_> = faults.iter().map(|fault| scope.spawn(move || delayed(fault))).collect();
        let planted = defect.map_or(Ok(()), |defect| defect.plant(nemesis.stage));
        let (injected, results): (Vec<_>, Vec<_>) = threads.into_iter().map(join).unzip();
        (injected, results.into_iter().chain([planted]).collect())
    })
}

pub fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
