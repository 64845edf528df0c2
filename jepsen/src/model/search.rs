//! The search of all models: breadth first, so that a trace to a broken promise is a shortest one.

use std::hash::Hash;

use super::store::{Known, fingerprint};

/// A system whose states can be searched. States with the same hash count as one.
pub(super) trait Model {
    type State: Hash;
    type Action: Copy;
    /// A promise that does not hold.
    type Broken;

    /// The actions to try in `state`.
    fn actions(&mut self, state: &Self::State) -> Vec<Self::Action>;

    /// The state after `action`, or `None` if the action is not possible.
    fn step(&mut self, state: &Self::State, action: Self::Action) -> Checked<Self, Option<Self::State>>;

    /// Checks the state `_to` once, when an action first leads to it.
    fn on_reached(&mut self, _from: &Self::State, _by: Self::Action, _to: &Self::State) -> Checked<Self> {
        Ok(())
    }

    /// Checks a state once, with its possible actions and the numbers of the states that they lead to. States are numbered
    /// from 0, in the order in which they are reached.
    fn on_expanded(&mut self, _number: usize, _: &Self::State, _: &[(Self::Action, usize)]) -> Checked<Self> {
        Ok(())
    }
}

type Checked<M, T = ()> = Result<T, <M as Model>::Broken>;

/// A search that has ended.
pub(super) struct Search<M: Model> {
    /// Steps to the farthest state.
    pub(super) depth: usize,
    /// Whether all states were visited.
    pub(super) complete: bool,
    /// The first one that was found.
    pub(super) broken: Option<Counterexample<M>>,
    numbers: Known<usize>,
    /// How each state after the first was reached.
    origins: Vec<(usize, M::Action)>,
}

/// A broken promise, and the trace to it.
type Counterexample<M> = (<M as Model>::Broken, Vec<<M as Model>::Action>);
/// The states at one depth.
type Level<M> = Vec<(usize, <M as Model>::State)>;

impl<M: Model> Search<M> {
    /// Searches until a promise is broken, or until a whole depth ends with at least `limit` states.
    pub(super) fn run(model: &mut M, first: M::State, limit: usize) -> Self {
        let mut search =
            Self { depth: 0, complete: false, broken: None, numbers: Known::default(), origins: Vec::new() };
        search.numbers.insert(fingerprint(&first), 0);
        let mut level = vec![(0, first)];
        while !search.complete && search.states() < limit {
            match search.expand(model, level) {
                Ok(next) => level = next,
                Err(broken) => return Self { broken: Some(broken), ..search },
            }
            search.complete = level.is_empty();
            search.depth += usize::from(!search.complete);
        }
        search
    }

    /// The number of different states.
    pub(super) fn states(&self) -> usize {
        self.numbers.len()
    }

    /// The actions that lead from the first state to the state `to`.
    pub(super) fn trace(&self, to: usize) -> Vec<M::Action> {
        let origin = |state: usize| Some(self.origins[state.checked_sub(1)?]);
        let mut trace: Vec<_> =
            std::iter::successors(origin(to), |(from, _)| origin(*from)).map(|(_, action)| action).collect();
        trace.reverse();
        trace
    }

    /// The new states that are one step further.
    fn expand(&mut self, model: &mut M, level: Level<M>) -> Result<Level<M>, Counterexample<M>> {
        let (mut next, mut exits) = (Vec::new(), Vec::new());
        for (from, state) in level {
            exits.clear();
            for action in model.actions(&state) {
                let after = model
                    .step(&state, action)
                    .map_err(|broken| (broken, [self.trace(from), vec![action]].concat()))?;
                let Some(after) = after else { continue };
                let (key, new) = (fingerprint(&after), self.states());
                if self.numbers.insert(key, new) {
                    self.origins.push((from, action));
                    model.on_reached(&state, action, &after).map_err(|broken| (broken, self.trace(new)))?;
                    next.push((new, after));
                }
                exits.extend(self.numbers.get(key).map(|to| (action, to)));
            }
            model.on_expanded(from, &state, &exits).map_err(|broken| (broken, self.trace(from)))?;
        }
        Ok(next)
    }
}
