//! Compares what Farm said with what was injected and what the clients saw. A pure function of the [`History`].

use std::collections::BTreeMap;

use super::episode::{Episode, Step};
use super::history::{History, Paste, Sample, Stretch, all_served};
use super::recorder::{ROUND_MS, latest_round};
use super::told::{self, Claim, Finding};
use super::troubles::{CONSEQUENCES, Nature};

/// P7: after an outage of this length the status is not green.
pub const NOTICE_MS: u64 = 15_000;
/// P7: the largest error of the recorded start or end of an outage.
const PRECISION_MS: u64 = 1_000;
/// A failure counts for so long after its repair, because Farm retries a failed server with growing pauses.
pub const GRACE_MS: u64 = 60_000;
/// If all clients are served for this time right after none was, the outage has ended.
const RESUMED_MS: u64 = 500;
/// From the pasted step until all clients are served: a start, a planned change, and the retreat of a failing server.
pub const CURE_MS: u64 = 30_000;

/// What is judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Aspect {
    Colour,
    Cause,
    Outage,
    NextStep,
    Recovery,
}

impl Aspect {
    pub const ALL: [Self; 5] = [Self::Colour, Self::Cause, Self::Outage, Self::NextStep, Self::Recovery];

    pub fn name(self) -> &'static str {
        match self {
            Self::Colour => "colour",
            Self::Cause => "first cause",
            Self::Outage => "recorded outage",
            Self::NextStep => "next step",
            Self::Recovery => "recovery",
        }
    }
}

/// An error says what was wrong.
type Ruling = Result<(), String>;

/// Has no entry for an aspect that did not arise in the episode.
pub type Rulings = BTreeMap<Aspect, Ruling>;

pub fn judge(episode: &Episode, history: &History) -> Rulings {
    let mut rulings = Rulings::from([
        (Aspect::Colour, history.samples.iter().try_for_each(|sample| colour(episode, history, sample))),
        (Aspect::Cause, cause(episode, history)),
        (Aspect::Recovery, history.stuck.clone().map_or(Ok(()), Err)),
    ]);
    rulings.extend(outage(episode, history).map(|ruling| (Aspect::Outage, ruling)));
    rulings.extend(history.paste.as_ref().map(|paste| (Aspect::NextStep, next_step(history, paste))));
    rulings
}

fn colour(episode: &Episode, history: &History, sample: &Sample) -> Ruling {
    let Sample { asked, node, colour } = sample;
    let at = seconds(history, asked.from);
    let noticeable = |outage: &Stretch| outage.from + NOTICE_MS <= asked.from && asked.until <= outage.until;
    let has_just_ended = |blackout: &Stretch| {
        let after = Stretch { from: blackout.until + 1, until: blackout.until + RESUMED_MS };
        blackout.length() >= ROUND_MS
            && (blackout.until..blackout.until + NOTICE_MS).contains(&asked.from)
            && all_served(&history.attempts, after)
    };
    if colour == "green"
        && !episode.is_deliberate_stop()
        && let Some(outage) = history.outages().into_iter().find(noticeable)
        && !history.blackouts().iter().any(has_just_ended)
    {
        return Err(format!("{node} is green at {at}; clients are not served {}", period(history, outage)));
    }
    let failed = episode.steps.iter().zip(&history.steps).any(|(step, began)| {
        let in_effect = *began <= asked.until && asked.from <= history.repaired + GRACE_MS;
        in_effect && !step.is(&[Nature::Harmless, Nature::Withdrawal])
    });
    // Farm may know of a stop before each client has called again.
    let around = Stretch { from: asked.from.saturating_sub(NOTICE_MS), until: asked.until + ROUND_MS };
    if colour == "red" && !failed && all_served(&history.attempts, around) {
        return Err(format!("{node} is red at {at}; all clients are served, and nothing has failed"));
    }
    Ok(())
}

/// Neither command may name anything else first. The status must name a lasting cause, and one of the commands must name
/// a minor one.
fn cause(episode: &Episode, history: &History) -> Ruling {
    let look = &history.look;
    let mut lasting = episode.causes();
    // If all weights are 0, the clients stay where they are.
    lasting.retain(|step| {
        !(step.is(&[Nature::Mistake]) && all_served(&history.attempts, latest_round(look.at)))
    });
    let accepted: Vec<&Step> =
        if lasting.is_empty() { episode.steps.iter().collect() } else { lasting.clone() };
    let in_status = names_first("status", &told::conditions(&look.status), &accepted)?;
    let in_why = names_first("why", &told::events(&look.why, &look.status), &accepted)?;
    if !lasting.is_empty() && !in_status {
        return Err("status names no cause".into());
    }
    let is_news = episode.is_deliberate_stop() || episode.steps.iter().any(|step| step.is(&[Nature::Minor]));
    if is_news && !in_status && !in_why {
        return Err("neither status nor why names a cause".into());
    }
    Ok(())
}

/// Whether the findings name a cause. It is an error if the first one is none of `accepted`.
fn names_first(command: &str, findings: &[Finding<'_>], accepted: &[&Step]) -> Result<bool, String> {
    for finding in findings {
        if accepted.iter().any(|step| names(finding, step)) {
            return Ok(true);
        }
        if !CONSEQUENCES.contains(&finding.code) {
            return Err(format!("{command} names {finding} first"));
        }
    }
    Ok(false)
}

fn names(finding: &Finding<'_>, step: &Step) -> bool {
    let has_code = step.trouble.codes.concat().into_iter().any(|code| finding.has_code(code));
    has_code && (step.strikes_all() || step.victims().iter().any(|node| finding.names(&node.to_string())))
}

/// Every outage that a node has recorded must be one of the wire's. If the status was red while no client was served, Farm
/// saw that outage, and every node must have it.
fn outage(episode: &Episode, history: &History) -> Option<Ruling> {
    if episode.is_deliberate_stop() {
        return None;
    }
    let (look, blackouts) = (&history.look, history.blackouts());
    let was_red = look.status["colour"].as_str() == Some("red");
    let seen = blackouts.iter().copied().find(|b| was_red && b.contains(look.at) && b.length() >= ROUND_MS);
    // Without a route, every second call fails. A failover just before that is another outage.
    let wire = [blackouts.clone(), history.misses_within(RESUMED_MS), history.outages()].concat();
    let mut judged = false;
    for (node, why) in &history.records {
        let mut has_seen = false;
        let told = told::outages(why);
        for &(from, until, claim) in &told {
            let Some(until) = until else {
                return Some(Err(format!(
                    "{node} records no end of the outage at {}",
                    seconds(history, from)
                )));
            };
            let recorded = Stretch { from, until };
            // Farm also counts local clients if a server has no route. The wire then shows one partial outage for all shares.
            let is_partial = !blackouts.iter().any(|b| b.length() >= ROUND_MS && b.overlaps(recorded));
            let whole = if is_partial { with_overlapping(recorded, &told) } else { recorded };
            let is_near = |w: &Stretch, r: Stretch| {
                w.from.abs_diff(r.from).max(w.until.abs_diff(r.until)) <= PRECISION_MS
            };
            let agrees = |w: &Stretch| match claim {
                Claim::Exact => is_near(w, recorded) || is_near(w, whole),
                Claim::AtLeast | Claim::Possible => {
                    let w = history.at_most(*w, ROUND_MS);
                    w.from <= from + PRECISION_MS && until <= w.until + PRECISION_MS
                }
            };
            // The clients may not feel a shorter one.
            if claim != Claim::Possible && recorded.length() > PRECISION_MS && !wire.iter().any(agrees) {
                let felt: Vec<String> = history.outages().into_iter().map(|w| period(history, w)).collect();
                let recorded = period(history, recorded);
                return Some(Err(format!("{node} records an outage {recorded}; the clients saw {felt:?}")));
            }
            // The repair follows the look at once, so an end that is precise enough can lie before the look.
            has_seen |= recorded.contains(look.at)
                || seen.is_some_and(|seen| seen.until.abs_diff(until) <= PRECISION_MS && from <= look.at);
            judged = true;
        }
        if let Some(seen) = seen.filter(|_| !has_seen) {
            return Some(Err(format!("{node} has no record of the outage {}", period(history, seen))));
        }
    }
    judged.then_some(Ok(()))
}

/// From the first start to the last end of `recorded` and of the interruptions that overlap it.
fn with_overlapping(recorded: Stretch, told: &[(u64, Option<u64>, Claim)]) -> Stretch {
    let ended = told.iter().filter_map(|&(from, until, _)| Some(Stretch { from, until: until? }));
    let overlapping = ended.filter(|other| other.overlaps(recorded));
    overlapping.fold(recorded, |a, b| Stretch { from: a.from.min(b.from), until: a.until.max(b.until) })
}

fn next_step(history: &History, Paste { next, output, waited }: &Paste) -> Ruling {
    if output.is_none() {
        return Err(format!("a command of farmctl is the cure, but the next step is {next:?}"));
    }
    // The wait ends with the latest round whose results are known.
    let cured = waited.length() <= CURE_MS && all_served(&history.attempts, latest_round(waited.until));
    if cured { Ok(()) } else { Err(format!("the clients are not served after `{next}`")) }
}

/// A time, counted from the first trouble.
fn seconds(history: &History, at: u64) -> String {
    let first = history.steps.first().copied().unwrap_or_default();
    format!("{:.1} s", (at as f64 - first as f64) / 1_000.0)
}

fn period(history: &History, stretch: Stretch) -> String {
    format!("from {} to {}", seconds(history, stretch.from), seconds(history, stretch.until))
}
