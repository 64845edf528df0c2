//! The steps of a takeover, and the invariants after each step.

use std::collections::BTreeMap;

use farm_core::command::{Body, Command, Trait};
use farm_core::id::NodeId;
use farm_core::planted::{Bug, is_planted};

use super::book::{Payload, Step};
use super::pair::{Part, Stage};
use super::reached::Reached;
use super::setup::generation;
use super::state::{NONE, Node, State};
use super::steps::{Broken, Protocol};

/// Committed logs by number; 0 is the empty one.
#[derive(Debug)]
pub struct Lines {
    all: Vec<Vec<u16>>,
    numbers: BTreeMap<Vec<u16>, u16>,
}

impl Default for Lines {
    fn default() -> Self {
        Self { all: vec![Vec::new()], numbers: BTreeMap::new() }
    }
}

impl Lines {
    fn get(&self, number: u16) -> &[u16] {
        &self.all[usize::from(number)]
    }

    fn number(&mut self, line: &[u16]) -> u16 {
        if let Some(number) = self.numbers.get(line) {
            return *number;
        }
        let number = u16::try_from(self.all.len()).expect("few logs are committed");
        self.all.push(line.to_vec());
        self.numbers.insert(line.to_vec(), number);
        number
    }
}

impl Protocol {
    /// Applies one step of a takeover to `node`.
    pub(super) fn alone(&mut self, state: &mut State, node: u8, part: Part) -> bool {
        let (len, stage) = (state.nodes[usize::from(node)].len, state.pair.stage(node));
        let next = match part {
            Part::Claim => Stage::Claiming,
            Part::Win => {
                let eligible = self.is_eligible(&state.nodes[usize::from(node)]);
                self.tally.count(Reached::Ineligible, !eligible);
                if state.pair.lock.is_some() || !eligible {
                    return false;
                }
                state.pair.lock = Some(node);
                Stage::Writing
            }
            Part::Written if stage == Stage::Hasty => Stage::Alone,
            Part::Written => Stage::Written,
            Part::Act if stage == Stage::Writing => Stage::Hasty,
            Part::Act => Stage::Alone,
            Part::Lose if stage == Stage::Written => Stage::Undoing,
            Part::Lose | Part::TakenBack => Stage::Together,
            Part::Hear => Stage::Overruled,
        };
        state.pair.go(node, next, len);
        let both = state.pair.stages == [Stage::Claiming; 2];
        self.tally.count(Reached::BothClaim, both);
        self.tally.count(Reached::LockLost, next == Stage::Undoing);
        match part {
            Part::Act => self.act(state, node),
            Part::Hear => self.set_aside(state, node),
            Part::Claim | Part::Win | Part::Written | Part::Lose | Part::TakenBack => {}
        }
        true
    }

    /// A leader steps down to be elected again, because it now answers on its peer's behalf.
    fn act(&mut self, state: &mut State, node: u8) {
        let generation = state.pair.generation(node);
        let survivor = &mut state.nodes[usize::from(node)];
        Self::follow(survivor, survivor.term);
        survivor.elector = self.leases.grant_in(survivor.elector, generation);
        survivor.holder = self.leases.ask_in(survivor.holder, generation);
    }

    /// The machine rejoins as a different node.
    fn set_aside(&mut self, state: &mut State, node: u8) {
        let (gone, survivor) = (state.nodes[usize::from(node)], state.nodes[usize::from(1 - node)]);
        let longer = gone.len > survivor.len && gone.common(&survivor) < usize::from(gone.len);
        self.tally.count(Reached::LongerLog, longer);
        let gone = &mut state.nodes[usize::from(node)];
        Self::follow(gone, gone.term);
        gone.log.fill(NONE);
        (gone.len, gone.commit, gone.applied) = (0, 0, 0);
        (gone.state, gone.table, gone.stale, gone.writing) = (0, NONE, NONE, NONE);
    }

    /// What is written down holds after a restart; what was being written, as well.
    pub(super) fn reread(&mut self, state: &mut State, node: u8) {
        if node > 1 {
            return;
        }
        let machine = &state.nodes[usize::from(node)];
        let said = self.book.state(machine.state).generation.number > generation().number;
        let stage = state.pair.stage(node);
        let next = match stage {
            Stage::Together | Stage::Claiming => Stage::Together,
            // It was not written yet. Only the state may say it.
            Stage::Hasty if !said => Stage::Together,
            Stage::Writing | Stage::Written | Stage::Undoing | Stage::Alone | Stage::Hasty => Stage::Alone,
            Stage::Overruled => Stage::Overruled,
        };
        self.tally.count(Reached::FromRecord, next == Stage::Alone && !said);
        state.pair.go(node, next, machine.len);
    }

    pub(super) fn tally_alone(&mut self, state: &State, node: u8, record: u16, step: Step) {
        let opens = |command: &Command| matches!(command.body, Body::Activate { .. });
        let opened = step.applied
            && state.pair.is_alone(node)
            && self.book.state(step.state).generation == state.pair.generation(node)
            && self.book.command_of(record).is_some_and(opens);
        self.tally.count(Reached::OpenedAlone, opened);
    }

    /// Whether exactly the first two nodes vote and grant, by the last word of the own log, committed or not.
    fn is_eligible(&self, node: &Node) -> bool {
        let known = if is_planted(Bug::EligibleByCommitted) { node.commit } else { node.len };
        let log = &node.log()[..usize::from(known)];
        let electors = &self.book.state(node.state).electors;
        let settled =
            electors.change.is_none() && electors.current.iter().copied().eq([NodeId(1), NodeId(2)]);
        let changes = |r: &u16| self.book.command_of(*r).is_some_and(|command| command.has(Trait::Electors));
        self.voters_in(log) == [0b11; 2] && settled && !log[usize::from(node.applied)..].iter().any(changes)
    }

    /// What a survivor that leads has to say, if its log does not.
    pub(super) fn unsaid(&mut self, state: &State, node: u8) -> Option<u16> {
        if !state.pair.is_alone(node) {
            return None;
        }
        let (generation, overruled) = (state.pair.generation(node), vec![NodeId(u64::from(2 - node))]);
        let command = self.book.command_number(Command::any(Body::TakeOver { generation, overruled }));
        let log = state.nodes[usize::from(node)].log();
        let said = log.iter().any(|r| self.book.record(*r).payload == Payload::Command(command));
        (!said).then_some(command)
    }

    /// Every lease of the previous generation must need the survivor's grant, so that it knows when all have expired.
    fn is_needed(&self, state: &State, survivor: u8) -> Result<(), Broken> {
        let me = NodeId(u64::from(survivor) + 1);
        for n in (0..self.config.nodes).filter(|n| *n != survivor) {
            let electors = &self.book.state(state.nodes[usize::from(n)].state).electors;
            if electors.majority(|elector| elector != me) {
                return Err(format!("n{} gets leases without the survivor", n + 1));
            }
        }
        Ok(())
    }

    /// No acknowledged entry is lost, and at most one node takes over.
    pub(super) fn keep(&mut self, state: &mut State) -> Result<(), Broken> {
        if (0..2).all(|n| state.pair.is_alone(n)) {
            return Err("both go on alone".into());
        }
        for n in 0..self.config.nodes {
            let node = &state.nodes[usize::from(n)];
            let committed = &node.log()[..usize::from(node.commit)];
            let line = self.lines.get(state.pair.acknowledged);
            if !committed.starts_with(line) && !line.starts_with(committed) {
                return Err(format!("n{} goes by other entries than were acknowledged", n + 1));
            }
            if committed.len() > line.len() {
                state.pair.acknowledged = self.lines.number(committed);
            }
        }
        if let Some(survivor) = (0..2).find(|n| state.pair.is_alone(*n)) {
            self.is_needed(state, survivor)?;
        }
        let line = self.lines.get(state.pair.acknowledged);
        let lacks = |n: &u8| state.pair.is_alone(*n) && !state.nodes[usize::from(*n)].log().starts_with(line);
        (0..2).find(lacks).map_or(Ok(()), |n| Err(format!("n{} lacks what was acknowledged", n + 1)))
    }
}
