//! Plays one episode on its farm, as an operator would live through it, and records its [`History`].

use std::cmp::Reverse;
use std::process::Stdio;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use farm_lab::shell::LIMIT;
use farm_lab::{Lab, Place};
use serde_json::Value;

use super::episode::Episode;
use super::history::{History, Look, Paste, Stretch, now};
use super::judge::{CURE_MS, GRACE_MS, NOTICE_MS};
use super::recorder::{Recorder, clients};
use super::site::Site;
use crate::real::join;
use crate::real::recovery::eventually;

/// Between the two troubles: the first has had its effect, but its incident is still open.
const BETWEEN: Duration = Duration::from_secs(3);
/// Added to a bound of the judge, so that every node is asked for its colour after that bound.
const MARGIN_MS: u64 = 6_000;
/// A pasted command that does not end by itself, such as `farmctl watch`, is interrupted after so many seconds.
const PASTE_SECONDS: u64 = 15;
/// Between two looks at what the clients have recorded.
const POLL: Duration = Duration::from_millis(200);
/// Between two starts of the module after the repair. It may reach its restart limit after the first one.
const START_AGAIN_MS: u64 = 5_000;

/// An error means that the harness failed, not the farm.
pub fn play(site: &Site, episode: &Episode) -> Result<History> {
    site.start().context("starting the farm")?;
    let lab: &Lab = &site.farm;
    let service = site.app.at;
    let (recorder, began) = (&Recorder::default(), Instant::now());
    let history = scope(|scope| {
        let callers =
            clients().map(|client| scope.spawn(move || recorder.call(lab, &client, service, began)));
        let callers: Vec<_> = callers.collect();
        scope.spawn(move || recorder.observe(lab));
        let history = operate(site, episode, recorder);
        recorder.stop();
        callers.into_iter().try_for_each(join).and(history)
    })?;
    let (attempts, samples) = recorder.take();
    Ok(History { attempts, samples, ..history })
}

fn operate(site: &Site, episode: &Episode, recorder: &Recorder) -> Result<History> {
    let mut history = History::default();
    let began = now();
    let served = wait_until(LIMIT.as_millis() as u64, || recorder.is_served_since(began));
    ensure!(served, "the clients are not served before the first trouble");
    for (step, pause) in episode.steps.iter().zip([BETWEEN, Duration::from_millis(NOTICE_MS + MARGIN_MS)]) {
        history.steps.push(now());
        let begun = step.targets().into_iter().try_for_each(|node| site.begin(step.trouble.act, node));
        begun.with_context(|| format!("injecting: {step}"))?;
        sleep(pause);
    }
    let (at, status) = (now(), ask(site, site.desk, &["status"])?);
    history.look = Look { at, status, why: ask(site, site.desk, &["why"])? };
    let pastes = if episode.breaks_unseen() { 2 } else { 1 };
    for _ in (0..pastes).take_while(|_| episode.has_cure() && !recorder.is_served_since(0)) {
        history.paste = Some(paste(site, recorder)?);
    }
    let repaired = repair(site, episode);
    history.repaired = now();
    let recovered = repaired.and_then(|()| await_recovery(site, recorder, history.repaired));
    history.stuck = recovered.err().map(|error| format!("{error:#}"));
    if history.stuck.is_none() {
        for node in site.farm.nodes() {
            let ago = format!("{}ms", now() - at);
            history.records.push((node, ask(site, node, &["why", &ago])?));
        }
    }
    Ok(history)
}

fn ask(site: &Site, node: Place, args: &[&str]) -> Result<Value> {
    eventually(|| site.farm.farmctl_json(node, args))
}

/// Runs the next step as `farmctl status` prints it, and waits for the clients.
fn paste(site: &Site, recorder: &Recorder) -> Result<Paste> {
    let screen = eventually(|| site.farm.farmctl(site.desk, &["status"]))?;
    let next = screen.lines().find_map(|line| line.strip_prefix("Next: ")).unwrap_or_default().to_owned();
    if !next.starts_with("farmctl ") {
        return Ok(Paste { next, output: None, waited: Stretch::default() });
    }
    let ran = site.script(site.desk, &next, site.desk, PASTE_SECONDS)?.stdin(Stdio::null()).output()?;
    let output = Some(String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned());
    let from = now();
    wait_until(CURE_MS, || recorder.is_served_since(from));
    Ok(Paste { next, output, waited: Stretch { from, until: now() } })
}

/// Repairs hosts first, because commands need a quorum.
fn repair(site: &Site, episode: &Episode) -> Result<()> {
    let mut steps = episode.steps;
    steps.sort_by_key(|step| Reverse(step.group));
    for step in steps {
        let ended =
            step.targets().into_iter().try_for_each(|node| eventually(|| site.end(step.trouble.act, node)));
        ended.with_context(|| format!("repairing: {step}"))?;
        // The other trouble may still prevent a start.
        let _ = site.start_daemons();
    }
    site.start_daemons()
}

/// Waits until the clients are served and no node reports red. The judge finds a colour that stays red in the samples.
fn await_recovery(site: &Site, recorder: &Recorder, repaired: u64) -> Result<()> {
    let is_calm = || site.farm.nodes().all(|node| recorder.is_calm_since(node, repaired));
    while now() < repaired + GRACE_MS + MARGIN_MS {
        // It is refused until the farm has a quorum again.
        let _ = site.farm.farmctl(site.desk, &["module", "start", &site.app.name]);
        if wait_until(START_AGAIN_MS, || recorder.is_served_since(repaired) && is_calm()) {
            return Ok(());
        }
    }
    ensure!(recorder.is_served_since(repaired), "the clients are not served after the repair");
    Ok(())
}

fn wait_until(limit_ms: u64, reached: impl Fn() -> bool) -> bool {
    let end = Instant::now() + Duration::from_millis(limit_ms);
    while !reached() {
        if Instant::now() >= end {
            return false;
        }
        sleep(POLL);
    }
    true
}
