//! Breadth first over all states of a mirror.

use std::collections::VecDeque;

use farm_core::mirror::Side;
use farm_core::planted::plant;

use super::world::{AUTOMATIC, Action, World};
use super::{Broken, Config};
use crate::model::protocol::store::{Known, fingerprint};

/// Steps within which a first start without faults must come to rest.
const START_STEPS: usize = 200;

type Move = (Side, Action);

/// The result of a search.
#[derive(Debug)]
pub struct Found {
    /// Different states. Unless a promise is broken, these are all that can be reached.
    pub states: usize,
    /// The first broken promise, and the shortest way to it, one line for each step.
    pub broken: Option<(Broken, Vec<String>)>,
}

struct Search<'a> {
    config: &'a Config,
    start: World,
    numbers: Known<usize>,
    /// How each state after the first was reached.
    origins: Vec<(usize, Move)>,
    /// The steps without a fault, from states in which all faults are repaired.
    calm: Vec<(usize, usize)>,
    queue: VecDeque<(usize, World)>,
}

/// Searches `config`.
#[must_use]
pub fn search(config: &Config) -> Found {
    let start = start(config);
    let mut numbers = Known::default();
    numbers.insert(fingerprint(&start), 0);
    let queue = VecDeque::from([(0, start.clone())]);
    let mut search = Search { config, start, numbers, origins: Vec::new(), calm: Vec::new(), queue };
    plant(config.bug);
    let broken = search.run().err().map(|(broken, way)| (broken, search.story(&way)));
    plant(None);
    Found { states: search.numbers.len(), broken }
}

fn moves(actions: impl IntoIterator<Item = Action>) -> impl Iterator<Item = Move> {
    actions.into_iter().flat_map(|action| Side::BOTH.map(|side| (side, action)))
}

fn start(config: &Config) -> World {
    let step =
        |world: &World| moves(AUTOMATIC).find_map(|step| world.after(step, config, world).ok().flatten());
    let run = std::iter::successors(Some(World::new()), step);
    run.take(if config.first_start { 1 } else { START_STEPS }).last().expect("the run has a first state")
}

impl Search<'_> {
    fn run(&mut self) -> Result<(), (Broken, Vec<Move>)> {
        while let Some((from, world)) = self.queue.pop_front() {
            let automatic = self.expand(from, &world, AUTOMATIC)?;
            let repaired = self.expand(from, &world, [Action::Repair])?.is_empty();
            self.expand(from, &world, self.config.faults.iter().copied().map(Action::Fault))?;
            if automatic.is_empty() {
                world.check_at_rest(repaired).map_err(|broken| (broken, self.way(from)))?;
            } else if repaired {
                self.calm.extend(automatic.into_iter().map(|to| (from, to)));
            }
        }
        self.cycle().map_or(Ok(()), |state| Err((Broken::Endless, self.way(state))))
    }

    /// The states that `actions` lead to.
    fn expand(
        &mut self,
        from: usize,
        world: &World,
        actions: impl IntoIterator<Item = Action>,
    ) -> Result<Vec<usize>, (Broken, Vec<Move>)> {
        let mut reached = Vec::new();
        for step in moves(actions) {
            let after = world.after(step, self.config, &self.start);
            let Some(after) = after.map_err(|broken| (broken, [self.way(from), vec![step]].concat()))? else {
                continue;
            };
            let (key, new) = (fingerprint(&after), self.numbers.len());
            if self.numbers.insert(key, new) {
                self.origins.push((from, step));
                self.queue.push_back((new, after));
            }
            reached.extend(self.numbers.get(key));
        }
        Ok(reached)
    }

    /// A state from which calm steps can continue forever: one that is left after all that must come to rest are removed.
    fn cycle(&mut self) -> Option<usize> {
        let mut exits = vec![0_u8; self.numbers.len()];
        for (from, _) in &self.calm {
            exits[*from] += 1;
        }
        self.calm.sort_unstable_by_key(|(_, to)| *to);
        let mut finite: Vec<usize> = (0..exits.len()).filter(|state| exits[*state] == 0).collect();
        while let Some(state) = finite.pop() {
            let first = self.calm.partition_point(|(_, to)| *to < state);
            for (from, _) in self.calm[first..].iter().take_while(|(_, to)| *to == state) {
                exits[*from] -= 1;
                finite.extend((exits[*from] == 0).then_some(*from));
            }
        }
        exits.iter().position(|left| *left > 0)
    }

    fn way(&self, to: usize) -> Vec<Move> {
        let origin = |state: usize| Some(self.origins[state.checked_sub(1)?]);
        let mut way: Vec<Move> =
            std::iter::successors(origin(to), |(from, _)| origin(*from)).map(|(_, step)| step).collect();
        way.reverse();
        way
    }

    fn story(&self, way: &[Move]) -> Vec<String> {
        let mut world = self.start.clone();
        let line = |&(side, action): &Move| match world.after((side, action), self.config, &self.start) {
            Ok(Some(after)) => {
                world = after;
                format!("{side:?} {action:?}{world}")
            }
            Ok(None) | Err(_) => format!("{side:?} {action:?}"),
        };
        way.iter().map(line).collect()
    }
}
