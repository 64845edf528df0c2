//! Sums up the episodes of a run: the figures of the goal, and each miss.

use std::fmt;

use anyhow::Result;
use serde_json::{Value, json};

use super::episode::Episode;
use super::judge::{Aspect, Rulings};
use crate::judge::Verdict;
use crate::real::history::Period;

/// The goal: the injected cause is named first in this share of the episodes, in percent.
const CAUSE_GOAL: usize = 90;

/// One episode. An error means that the harness failed.
pub struct Outcome {
    pub episode: Episode,
    pub rulings: Result<Rulings>,
    /// A stall of the machine may explain a miss, but excuses none.
    pub stalls: Vec<Period>,
}

impl Outcome {
    fn misses(&self) -> Vec<String> {
        match &self.rulings {
            Ok(rulings) => {
                let missed =
                    rulings.iter().filter_map(|(aspect, ruling)| Some((aspect, ruling.as_ref().err()?)));
                missed.map(|(aspect, fact)| format!("{}: {fact}", aspect.name())).collect()
            }
            Err(error) => vec![format!("not judged: {error:#}")],
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let misses = self.misses();
        if misses.is_empty() {
            return write!(f, "ok   {}", self.episode);
        }
        writeln!(f, "miss {}\n  {}", self.episode, misses.join("\n  "))?;
        if let Some(longest) = self.stalls.iter().map(|stall| stall.length().as_millis()).max() {
            writeln!(f, "  Stalls of the machine: {}, of up to {longest} ms", self.stalls.len())?;
        }
        write!(f, "  Repeat: {}", self.episode.command())
    }
}

/// The episodes so far, in the order of their seeds.
#[derive(Default)]
pub struct Summary {
    outcomes: Vec<Outcome>,
}

impl Summary {
    pub fn add(&mut self, outcome: Outcome) {
        self.outcomes.push(outcome);
        self.outcomes.sort_by_key(|outcome| outcome.episode.seed);
    }

    /// In how many episodes Farm was right about `aspect`, and in how many it was judged.
    fn score(&self, aspect: Aspect) -> (usize, usize) {
        let judged =
            || self.outcomes.iter().filter_map(|outcome| outcome.rulings.as_ref().ok()?.get(&aspect));
        (judged().filter(|ruling| ruling.is_ok()).count(), judged().count())
    }

    fn unjudged(&self) -> usize {
        self.outcomes.iter().filter(|outcome| outcome.rulings.is_err()).count()
    }

    pub fn verdict(&self) -> Verdict {
        let falls_short = |aspect: Aspect| {
            let (right, judged) = self.score(aspect);
            100 * right < judged * if aspect == Aspect::Cause { CAUSE_GOAL } else { 100 }
        };
        Verdict::of(Aspect::ALL.into_iter().any(falls_short), self.unjudged() > 0)
    }

    pub fn json(&self) -> Value {
        let figures = Aspect::ALL.map(|aspect| {
            let (right, judged) = self.score(aspect);
            json!({ "aspect": aspect.name(), "right": right, "judged": judged })
        });
        let episodes = self.outcomes.iter().map(|outcome| {
            let episode = &outcome.episode;
            json!({ "seed": episode.seed, "episode": episode.to_string(), "misses": outcome.misses() })
        });
        let episodes: Vec<Value> = episodes.collect();
        json!({ "verdict": self.verdict(), "figures": figures, "not_judged": self.unjudged(), "episodes": episodes })
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for outcome in self.outcomes.iter().filter(|outcome| !outcome.misses().is_empty()) {
            writeln!(f, "{outcome}")?;
        }
        for aspect in Aspect::ALL {
            let (right, judged) = self.score(aspect);
            let goal = if aspect == Aspect::Cause { format!("{CAUSE_GOAL} %") } else { "all".to_owned() };
            writeln!(f, "{}: right in {right} of {judged} episodes (goal: {goal})", aspect.name())?;
        }
        writeln!(f, "not judged: {} of {} episodes", self.unjudged(), self.outcomes.len())
    }
}
