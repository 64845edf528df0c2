//! Checks that Farm tells the truth (P7): plays generated episodes on real farms, and sums up what the judge finds.

mod episode;
mod history;
mod judge;
mod play;
mod recorder;
mod site;
mod summary;
#[cfg(test)]
mod tests;
mod told;
mod troubles;

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::{Context, Result};

use crate::judge::Verdict;
use crate::real::stalls;
use crate::report::save_logs;
use episode::Episode;
use judge::Rulings;
use site::Site;
use summary::{Outcome, Summary};

/// Between the first episodes, because building a farm is the only part that keeps the processors busy.
const STAGGER: Duration = Duration::from_secs(10);

/// Plays the episode of each seed, on up to `farms` farms at a time.
pub fn run(seeds: &Range<u64>, farms: u32, folder: &Path) -> Result<Verdict> {
    fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
    let (next, mut summary) = (&AtomicU64::new(seeds.start), Summary::default());
    let (sender, outcomes) = mpsc::channel();
    scope(|scope| {
        for (farm, _) in (0..farms).zip(seeds.clone()) {
            let sender = sender.clone();
            scope.spawn(move || {
                sleep(STAGGER * farm);
                let taken = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
                for seed in taken.take_while(|seed| seeds.contains(seed)) {
                    if sender.send(outcome(Episode::of(seed), &folder.join(format!("seed-{seed}")))).is_err()
                    {
                        return;
                    }
                }
            });
        }
        drop(sender);
        outcomes.into_iter().try_for_each(|outcome| {
            println!("{outcome}");
            summary.add(outcome);
            // After every episode, so that an interrupted run leaves its result.
            fs::write(folder.join("result.json"), format!("{:#}\n", summary.json()))
        })
    })?;
    println!("\n{summary}Reports: {}/seed-*", folder.display());
    Ok(summary.verdict())
}

/// Examines one episode, and measures the stalls of the machine meanwhile.
fn outcome(episode: Episode, folder: &Path) -> Outcome {
    let (rulings, stalls) = stalls::during(|| examine(&episode, folder));
    match stalls {
        Ok(stalls) => Outcome { episode, rulings, stalls },
        Err(error) => Outcome { episode, rulings: Err(error), stalls: Vec::new() },
    }
}

/// Plays and judges one episode, and writes its history and the logs into `folder`.
fn examine(episode: &Episode, folder: &Path) -> Result<Rulings> {
    fs::create_dir_all(folder)?;
    let site = Site::build(episode).context("building the lab")?;
    let history = play::play(&site, episode);
    save_logs(&site.farm, folder)?;
    let history = history?;
    fs::write(folder.join("history.json"), serde_json::to_string_pretty(&history)?)?;
    Ok(judge::judge(episode, &history))
}
