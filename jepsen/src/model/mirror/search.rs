//! Searches all states of a mirror, and then for a cycle that needs no fault.

use farm_core::mirror::Side;
use farm_core::planted::plant;

use super::world::{AUTOMATIC, Action, World};
use super::{Broken, Config};
use crate::model::search::{Model, Search};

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

struct Mirror<'a> {
    config: &'a Config,
    start: World,
    /// The steps without a fault, from states in which all faults are repaired.
    calm: Vec<(usize, usize)>,
}

/// Searches `config`.
#[must_use]
pub fn search(config: &Config) -> Found {
    let start = start(config);
    let mut model = Mirror { config, start: start.clone(), calm: Vec::new() };
    plant(config.bug);
    let mut search = Search::run(&mut model, start, usize::MAX);
    let broken =
        search.broken.take().or_else(|| Some((Broken::Endless, search.trace(model.cycle(search.states())?))));
    let broken = broken.map(|(broken, way)| (broken, model.story(&way)));
    plant(None);
    Found { states: search.states(), broken }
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

impl Model for Mirror<'_> {
    type State = World;
    type Action = Move;
    type Broken = Broken;

    fn actions(&mut self, _: &World) -> Vec<Move> {
        let faults = self.config.faults.iter().copied().map(Action::Fault);
        moves(AUTOMATIC.into_iter().chain([Action::Repair]).chain(faults)).collect()
    }

    fn step(&mut self, world: &World, step: Move) -> Result<Option<World>, Broken> {
        world.after(step, self.config, &self.start)
    }

    fn on_expanded(&mut self, from: usize, world: &World, exits: &[(Move, usize)]) -> Result<(), Broken> {
        let repaired = !exits.iter().any(|((_, action), _)| *action == Action::Repair);
        let mut automatic = exits.iter().filter(|((_, action), _)| AUTOMATIC.contains(action)).peekable();
        if automatic.peek().is_none() {
            world.check_at_rest(repaired)?;
        } else if repaired {
            self.calm.extend(automatic.map(|(_, to)| (from, *to)));
        }
        Ok(())
    }
}

impl Mirror<'_> {
    /// A state from which calm steps can continue forever: one that is left after all that must come to rest are removed.
    fn cycle(&mut self, states: usize) -> Option<usize> {
        let mut exits = vec![0_u8; states];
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
