//! Searches a configuration, and replays a counterexample without the state reduction.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use super::choices::Evidenced;
use super::config::Config;
use super::pool::Merge;
use super::reached::Tally;
use super::state::{Action, State};
use super::steps::{Broken, Protocol};
use crate::model::search::{Model, Search};

/// What a search came to.
#[derive(Debug)]
pub struct Found {
    /// Different states.
    pub states: usize,
    /// Steps to the farthest of them.
    pub depth: usize,
    /// All states were met; else the search was cut.
    pub complete: bool,
    /// What was met on the way.
    pub tally: Tally,
    /// The shortest way to a broken promise.
    pub broken: Option<Trace>,
    /// How long it took.
    pub took: Duration,
    /// Machines: electors, holders, leaders.
    pub machines: [usize; 3],
    /// Replicated states.
    pub replicated: usize,
}

/// Steps to a broken promise.
#[derive(Clone, Debug)]
pub struct Trace {
    /// The steps.
    pub actions: Vec<Action>,
    /// The fact.
    pub fact: Broken,
    /// Both in words.
    pub story: String,
}

/// The protocol with the cache of its choices.
struct Cached {
    protocol: Protocol,
    evidenced: Evidenced,
}

impl Model for Cached {
    type State = State;
    type Action = Action;
    type Broken = Broken;

    fn actions(&mut self, state: &State) -> Vec<Action> {
        self.protocol.choices(state, &mut self.evidenced)
    }

    fn step(&mut self, state: &State, action: Action) -> Result<Option<State>, Broken> {
        self.protocol.step(state, action)
    }
}

/// Searches `config`.
#[must_use]
pub fn search(config: &Config) -> Found {
    search_merging(config, Merge::Views)
}

/// The same, and doubts that machines of one view are the same.
#[must_use]
pub fn search_doubting(config: &Config) -> Found {
    search_merging(config, Merge::Doubted)
}

fn search_merging(config: &Config, merge: Merge) -> Found {
    let began = Instant::now();
    let mut protocol = Protocol::new(*config, merge);
    let first = protocol.first();
    let mut model = Cached { protocol, evidenced: Evidenced::new() };
    let search = Search::run(&mut model, first, config.states);
    let protocol = model.protocol;
    Found {
        states: search.states(),
        depth: search.depth,
        complete: search.complete,
        broken: search.broken.map(|(fact, actions)| tell(&protocol, actions, &fact)),
        machines: protocol.leases.met(),
        replicated: protocol.book.states(),
        tally: protocol.tally,
        took: began.elapsed(),
    }
}

/// Takes the steps again with machines of which none stands for another: the broken promise is no artefact of that.
fn tell(searched: &Protocol, actions: Vec<Action>, fact: &str) -> Trace {
    let mut protocol = Protocol::new(searched.config, Merge::Never);
    let mut state = protocol.first();
    let mut story = String::new();
    for (i, action) in actions.iter().enumerate() {
        let action = translate(searched, &mut protocol, *action);
        let _ = writeln!(story, "{:>3} {action}{}", i + 1, protocol.details(&state, action));
        match protocol.step(&state, action) {
            Ok(Some(after)) => state = after,
            Ok(None) => {}
            Err(fact) => {
                let _ = writeln!(story, "    {fact}");
                return Trace { actions, fact, story };
            }
        }
    }
    panic!("{fact}: but not when the steps are taken one by one\n{story}");
}

/// The numbers of commands and entries are each model's own.
fn translate(searched: &Protocol, protocol: &mut Protocol, action: Action) -> Action {
    match action {
        Action::Propose(leader, command) => {
            let command = searched.book.command(command).clone();
            Action::Propose(leader, protocol.book.command_number(command))
        }
        Action::Report(leader, elector, node, record) => {
            let entry = protocol.book.find(searched.book.record(record).id);
            Action::Report(leader, elector, node, entry.expect("it was appended before"))
        }
        other => other,
    }
}
