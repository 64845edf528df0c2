//! Two nodes and a router: every reachable state of a tie-break. The machines are the core's own
//! [`farm_core::tiebreak::decide::Decider`]; around them are clocks that run at different rates, messages that are lost, wait as long
//! as they like and overtake one another, nodes that stand still, crash and restart, and a router whose table has one place.
//!
//! Time advances in ticks of nine, ten or eleven clock units. Each sender has one message of each kind in flight; a
//! later one replaces it, which models loss. The peer's answer grants a lease, counted from the send time. A survivor
//! activates its peer's buckets when that lease has expired on the slowest clock. Not modelled: the log (there is one
//! survivor or none), several routers, and the time after a takeover, when the peer is refused everywhere.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt::{self, Write as _};

use farm_core::tiebreak::decide::{Act, Decider, Kind, Loss, Phase, Rules};
use farm_core::time::{BootTime, Span};

use super::search::{Model, Search};

/// Lengths, in units of a clock that counts ten in a tick: as short as the inequality lets them be.
const RULES: Rules = Rules { quiet: Span(20), back: Span(30), gap: Span(10), hold: Span(30), ping: Span(10) };
/// L, and W for the ratio 11 to 9.
const LEASE: Span = Span(20);
const WAIT: Span = Span(26);

/// How much happens, at most.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// For people.
    pub name: &'static str,
    /// What each node's clock counts in a tick.
    pub rates: [u64; 2],
    /// How each node ranks itself against its peer.
    pub ranks: [Ordering; 2],
    /// Ticks.
    pub ticks: u64,
    /// Allowed deviations from the default schedule, in which the nodes are partitioned, run in every tick, and get
    /// immediate answers from the router. Each of these is one: a message between the nodes arrives; a node pauses for
    /// a turn; a claim, ping, answer or write takes longer than a tick.
    pub surprises: u32,
    /// Crashes, of both together.
    pub crashes: u8,
    /// Times that the router forgets its table.
    pub forgets: u8,
    /// It begins with a node that has won, and hears its peer while it writes that down.
    pub heard: bool,
    /// Whether the search may end before all states were met, and where.
    pub states: usize,
}

/// Something that must be met.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Met {
    /// Both claim at once.
    BothClaim,
    /// The lock is lost during a tie-break.
    LockLost,
    /// The decision is taken back.
    TakenBack,
    /// A message from the peer arrives during a tie-break.
    PeerHeard,
    /// One node takes over.
    Alone,
    /// A crash between the record and the first step, and a restart that resumes from the record.
    FromRecord,
    /// A survivor accepts its peer's clients.
    Opened,
}

/// All of them.
pub const ALL: [Met; 7] =
    [Met::BothClaim, Met::LockLost, Met::TakenBack, Met::PeerHeard, Met::Alone, Met::FromRecord, Met::Opened];

/// A promise that does not hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Broken {
    /// Both nodes take over.
    TwoSurvivors,
    /// Both accept the same clients.
    TwoAcceptors,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Node {
    decider: Decider,
    clock: BootTime,
    up: bool,
    /// In the kernel: it holds whatever becomes of the daemon.
    lease: BootTime,
    /// When it last answered its peer.
    granted: BootTime,
    recording: bool,
    recorded: bool,
    /// Until the withdrawal is durable, a restart resumes from the record.
    withdrawing: bool,
    alone: bool,
    /// On the way: to the peer, from the peer, to the router, from the router.
    renewal: Option<BootTime>,
    answer: Option<BootTime>,
    claim: bool,
    ping: Option<BootTime>,
    pong: Option<BootTime>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct State {
    nodes: [Node; 2],
    /// The holder of the address in the router's table.
    holder: Option<usize>,
    ticks: u64,
    /// Whose turn it is.
    turn: usize,
    surprises: u32,
    crashes: u8,
    forgets: u8,
}

/// What happens to a node within a tick, in this order. What does not come waits, or is lost to a later one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Turn {
    /// The router forgets its table.
    forget: bool,
    crash: bool,
    restart: bool,
    /// The peer's renewal comes.
    renewal: bool,
    /// The peer's answer comes.
    answer: bool,
    /// The router's answer comes.
    pong: bool,
    /// What was decided is durable.
    written: bool,
    /// Whether the thread runs or is paused.
    run: bool,
    /// The claim comes to the router.
    claim: bool,
    /// The ping comes to the router.
    ping: bool,
}

/// The turn of one node.
type Step = (usize, Turn);

impl Node {
    fn new(number: usize) -> Self {
        let mut decider = Self::decider(number);
        decider.answered(BootTime(0));
        decider.heard(BootTime(0));
        Self {
            decider,
            clock: BootTime(0),
            up: true,
            lease: BootTime(0) + LEASE,
            granted: BootTime(0),
            recording: false,
            recorded: false,
            withdrawing: false,
            alone: false,
            renewal: None,
            answer: None,
            claim: false,
            ping: None,
            pong: None,
        }
    }

    fn decider(number: usize) -> Decider {
        Decider::new(RULES, Kind::Exclusive, 1, number == 1)
    }

    fn carry_out(&mut self, acts: &[Act]) {
        for act in acts {
            match act {
                Act::Claim(_) => (self.claim, self.ping) = (true, Some(self.clock)),
                Act::Ping(_) => self.ping = Some(self.clock),
                Act::Record => self.recording = true,
                Act::TakeOver => self.alone = true,
                Act::Withdraw => self.withdrawing = true,
            }
        }
    }

    fn run(&mut self) {
        self.renewal = (!self.alone).then_some(self.clock);
        let acts = self.decider.tick(self.clock, true);
        self.carry_out(&acts);
    }

    fn writes(&self) -> bool {
        self.recording || self.withdrawing
    }

    fn accepts_own(&self) -> bool {
        self.alone || self.clock < self.lease
    }

    /// Opened when what it granted has run out.
    fn accepts_other(&self) -> bool {
        self.alone && self.up && self.clock >= self.granted + WAIT
    }
}

impl State {
    fn first(config: &Config) -> Self {
        let Config { crashes, forgets, .. } = *config;
        let nodes = [0, 1].map(Node::new);
        let state = Self { nodes, holder: None, ticks: 0, turn: 0, surprises: 0, crashes, forgets };
        if config.heard { state.heard(config) } else { state }
    }

    /// The first node hears the second one late, which makes it too late for a claim of its own.
    fn heard(mut self, config: &Config) -> Self {
        while !self.nodes[1].recording {
            let late = self.turn == 0 && self.ticks == 1;
            self.take((self.turn, Turn { renewal: late, ..self.calm() }), config);
        }
        self.take((0, self.calm()), config);
        self.take((1, Turn { renewal: true, written: false, ..self.calm() }), config);
        Self { ticks: 0, surprises: 0, ..self }
    }

    /// The turn without a surprise.
    fn calm(&self) -> Turn {
        let node = &self.nodes[self.turn];
        let (pong, written) = (node.pong.is_some(), node.writes());
        Turn { pong, written, run: true, claim: true, ping: true, ..Turn::default() }
    }

    /// Everything that can happen to the node whose turn it is.
    fn turns(&self, config: &Config) -> Vec<Turn> {
        if self.ticks >= config.ticks {
            return Vec::new();
        }
        let (node, peer) = (&self.nodes[self.turn], &self.nodes[1 - self.turn]);
        let mut turns = vec![Turn::default()];
        let mut either = |possible: bool, set: fn(&mut Turn)| {
            let with = turns.clone().into_iter().map(|mut turn| {
                set(&mut turn);
                turn
            });
            turns.extend(with.filter(|_| possible));
        };
        either(self.forgets > 0 && self.holder.is_some(), |turn| turn.forget = true);
        either(node.up && self.crashes > 0, |turn| turn.crash = true);
        either(!node.up, |turn| turn.restart = true);
        either(node.up && peer.renewal.is_some(), |turn| turn.renewal = true);
        either(node.up && node.answer.is_some(), |turn| turn.answer = true);
        either(node.up && node.pong.is_some(), |turn| turn.pong = true);
        either(node.up && node.writes(), |turn| turn.written = true);
        either(node.up, |turn| turn.run = true);
        either(true, |turn| turn.claim = true);
        either(true, |turn| turn.ping = true);
        turns.retain(|turn| self.surprises + self.surprise(*turn) <= config.surprises);
        turns
    }

    /// How many surprises there are in a turn.
    fn surprise(&self, turn: Turn) -> u32 {
        let node = &self.nodes[self.turn];
        let asks = node.claim || node.ping.is_some();
        let all = [
            turn.renewal,
            turn.answer,
            node.up && !turn.run,
            node.up && node.pong.is_some() && !turn.pong,
            node.up && node.writes() && !turn.written,
            !turn.claim && (asks || turn.run),
            !turn.ping && (asks || turn.run),
        ];
        all.into_iter().map(u32::from).sum()
    }

    fn take(&mut self, (n, turn): Step, config: &Config) {
        self.surprises += self.surprise(turn);
        self.nodes[n].clock = self.nodes[n].clock + Span(config.rates[n]);
        if turn.forget {
            (self.forgets, self.holder) = (self.forgets - 1, None);
        }
        if turn.crash {
            self.crash(n);
        }
        if turn.restart {
            self.restart(n);
        }
        if self.nodes[n].up {
            self.nodes[n].decider.set_rank(config.ranks[n]);
            self.live(n, turn);
        }
        self.reach_router(n, turn);
        self.turn = 1 - n;
        self.ticks += u64::from(n == 1);
    }

    fn live(&mut self, n: usize, turn: Turn) {
        if turn.renewal {
            self.renewal(1 - n);
        }
        let node = &mut self.nodes[n];
        if let Some(sent) = node.answer.take_if(|_| turn.answer) {
            node.decider.heard(node.clock);
            node.decider.answered(sent);
            node.lease = node.lease.max(sent + LEASE);
        }
        if let Some(sent) = node.pong.take_if(|_| turn.pong) {
            node.decider.pong(0, sent, node.clock);
        }
        if turn.written && node.withdrawing {
            (node.withdrawing, node.recorded) = (false, false);
            node.decider.refused();
        } else if turn.written {
            (node.recording, node.recorded) = (false, true);
            let acts = node.decider.recorded(node.clock);
            node.carry_out(&acts);
        }
        if turn.run {
            node.run();
        }
    }

    /// A claim leaves before its ping, on the same cable.
    fn reach_router(&mut self, n: usize, turn: Turn) {
        if turn.claim && self.nodes[n].claim {
            self.nodes[n].claim = false;
            self.holder = Some(n);
        }
        if turn.ping && !self.nodes[n].claim {
            let sent = self.nodes[n].ping.take();
            if self.holder == Some(n) && sent.is_some() {
                self.nodes[n].pong = sent;
            }
        }
    }

    /// What was being written is durable: the worse of the two.
    fn crash(&mut self, n: usize) {
        self.crashes -= 1;
        let node = &mut self.nodes[n];
        node.recorded |= node.recording;
        (node.up, node.alone) = (false, false);
        (node.recording, node.withdrawing) = (false, false);
    }

    fn restart(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        (node.up, node.alone) = (true, node.recorded);
        node.decider = Node::decider(n);
        // It may have answered the moment before.
        node.granted = node.clock;
    }

    /// Of `from`, at its peer: heard, and answered unless no answer may leave.
    fn renewal(&mut self, from: usize) {
        let sent = self.nodes[from].renewal.take();
        let peer = &mut self.nodes[1 - from];
        if peer.alone {
            return;
        }
        peer.decider.heard(peer.clock);
        if !peer.decider.muted() {
            peer.granted = peer.clock;
            self.nodes[from].answer = sent;
        }
    }

    fn broken(&self) -> Option<Broken> {
        let [one, two] = &self.nodes;
        if one.alone && two.alone {
            return Some(Broken::TwoSurvivors);
        }
        let twice = (one.accepts_own() && two.accepts_other()) || (two.accepts_own() && one.accepts_other());
        twice.then_some(Broken::TwoAcceptors)
    }

    fn met(&self, before: &Self, step: Step) -> Vec<Met> {
        let claiming = |n: &Node| matches!(n.decider.phase(), Phase::Claiming { .. });
        let lost = |n: &Node, was: &Node| match n.decider.phase() {
            Phase::Spent { loss, .. } if claiming(was) => Some(loss),
            _ => None,
        };
        let mut met = Vec::new();
        if self.nodes.iter().all(claiming) {
            met.push(Met::BothClaim);
        }
        for (node, was) in self.nodes.iter().zip(&before.nodes) {
            match lost(node, was) {
                Some(Loss::Unanswered | Loss::Interrupted | Loss::Claimed) => met.push(Met::LockLost),
                Some(Loss::Heard) => met.push(Met::PeerHeard),
                Some(Loss::Ineligible) | None => {}
            }
            met.extend((was.withdrawing && !node.writes() && node.up).then_some(Met::TakenBack));
            met.extend(node.alone.then_some(Met::Alone));
            met.extend(node.accepts_other().then_some(Met::Opened));
        }
        let (n, turn) = step;
        met.extend((turn.restart && self.nodes[n].alone).then_some(Met::FromRecord));
        met
    }
}

/// What a search came to.
#[derive(Debug)]
pub struct Found {
    /// Different states.
    pub states: usize,
    /// Steps to the farthest.
    pub depth: usize,
    /// All were met; else the search was cut.
    pub complete: bool,
    /// What was met on the way.
    pub met: BTreeSet<Met>,
    /// The shortest way to a broken promise, in words.
    pub broken: Option<(Broken, usize, String)>,
}

struct TieBreak<'a> {
    config: &'a Config,
    met: BTreeSet<Met>,
}

impl Model for TieBreak<'_> {
    type State = State;
    type Action = Step;
    type Broken = Broken;

    fn actions(&mut self, state: &State) -> Vec<Step> {
        state.turns(self.config).into_iter().map(|turn| (state.turn, turn)).collect()
    }

    fn step(&mut self, state: &State, step: Step) -> Result<Option<State>, Broken> {
        let mut after = state.clone();
        after.take(step, self.config);
        Ok(Some(after))
    }

    fn on_reached(&mut self, before: &State, step: Step, state: &State) -> Result<(), Broken> {
        self.met.extend(state.met(before, step));
        state.broken().map_or(Ok(()), Err)
    }
}

/// Searches `config`.
#[must_use]
pub fn search(config: &Config) -> Found {
    let mut model = TieBreak { config, met: BTreeSet::new() };
    let search = Search::run(&mut model, State::first(config), config.states);
    let (states, Search { depth, complete, broken, .. }) = (search.states(), search);
    let broken = broken.map(|(broken, way)| (broken, way.len(), story(&way, config)));
    Found { states, depth, complete, met: model.met, broken }
}

impl fmt::Display for Turn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { forget, crash, restart, renewal, answer, pong, written, run, claim, ping } = *self;
        let all = [
            (forget, "the router forgets"),
            (crash, "crash"),
            (restart, "restart"),
            (renewal, "renewal comes"),
            (answer, "answer comes"),
            (pong, "pong comes"),
            (written, "written"),
            (run, "runs"),
            (claim, "claim arrives"),
            (ping, "ping arrives"),
        ];
        let words: Vec<&str> = all.iter().filter(|(is, _)| *is).map(|(_, word)| *word).collect();
        f.write_str(&words.join(", "))
    }
}

fn story(way: &[Step], config: &Config) -> String {
    let mut state = State::first(config);
    let mut text = String::new();
    for step in way {
        state.take(*step, config);
        let phases = state.nodes.each_ref().map(|n| (n.clock.0, n.decider.phase(), n.alone));
        // Writing into a string does not fail.
        let _ = writeln!(text, "  {}: {}; holder {:?}, {phases:?}", step.0, step.1, state.holder);
    }
    text
}
