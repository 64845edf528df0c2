//! Generates the episode of a seed: a farm, and two troubles of different groups.

use std::fmt;

use farm_lab::{Mode, Place};

use super::troubles::{APPLICATION, CLIENTS_FAIL, HOST, NO_ROUTE, Nature, OPERATOR, STOPPED, Scope, Trouble};

/// The fewest servers of which one can fail without a quorum loss.
pub const NODES: u8 = 3;

/// Where a trouble comes from. Troubles usually begin in this order, because commands need a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    Operator,
    Application,
    Host,
}

impl Group {
    pub fn troubles(self) -> &'static [Trouble] {
        match self {
            Self::Operator => OPERATOR,
            Self::Application => APPLICATION,
            Self::Host => HOST,
        }
    }
}

/// A trouble, and where it strikes.
#[derive(Clone, Copy)]
pub struct Step {
    pub group: Group,
    pub trouble: &'static Trouble,
    pub scope: Scope,
    pub node: Place,
}

impl Step {
    fn random(group: Group, node: Place, rng: &mut fastrand::Rng) -> Self {
        let trouble = pick(group.troubles(), rng);
        Self { group, trouble, scope: *pick(trouble.scopes, rng), node }
    }

    /// The servers that it strikes.
    pub fn victims(&self) -> Vec<Place> {
        let strikes = |node: &Place| match self.scope {
            Scope::One => *node == self.node,
            Scope::Others => *node != self.node,
            Scope::Each | Scope::Farm => true,
        };
        Place::nodes(NODES).filter(strikes).collect()
    }

    /// The nodes for which its action is called.
    pub fn targets(&self) -> Vec<Place> {
        if self.scope == Scope::Farm { vec![self.node] } else { self.victims() }
    }

    pub fn is(&self, natures: &[Nature]) -> bool {
        natures.contains(&self.trouble.nature)
    }

    pub fn strikes_all(&self) -> bool {
        matches!(self.scope, Scope::Each | Scope::Farm)
    }

    /// Whether the daemon of `node` may be dead or isolated afterwards, while other servers are not.
    fn may_isolate(&self, node: Place) -> bool {
        let singles_out = match self.group {
            Group::Operator => self.scope == Scope::One,
            Group::Application => false,
            Group::Host => !self.strikes_all(),
        };
        singles_out && self.victims().contains(&node)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let targets: Vec<String> = self.targets().iter().map(Place::to_string).collect();
        match self.scope {
            Scope::Farm => f.write_str(self.trouble.name),
            Scope::One | Scope::Others | Scope::Each => {
                write!(f, "{} ({})", self.trouble.name, targets.join(", "))
            }
        }
    }
}

/// All that a seed decides.
pub struct Episode {
    pub seed: u64,
    pub mode: Mode,
    /// As `module.toml` spells it.
    pub criterion: &'static str,
    /// In the order in which they begin.
    pub steps: [Step; 2],
    /// The server at which the operator works: one whose daemon keeps running.
    pub desk: Place,
}

impl Episode {
    pub fn of(seed: u64) -> Self {
        use Group::{Application, Host, Operator};
        let mut rng = fastrand::Rng::with_seed(seed);
        let mode = if rng.u8(0..4) == 0 { Mode::Flood } else { Mode::Directed };
        let criterion = *pick(&["source-address", "source-port"], &mut rng);
        let (first, second) =
            *pick(&[(Operator, Application), (Operator, Host), (Application, Host)], &mut rng);
        loop {
            // Often the same node, because the second trouble then strikes the last server that the first has left.
            let node = Place::Node(rng.u8(1..=NODES));
            let other = if rng.bool() { node } else { Place::Node(rng.u8(1..=NODES)) };
            let mut steps = [Step::random(first, node, &mut rng), Step::random(second, other, &mut rng)];
            // After a fault of one other server, commands still work.
            if node != other && steps.iter().all(|step| step.scope == Scope::One) && rng.bool() {
                steps.reverse();
            }
            let spared = |desk: &Place| !steps.iter().any(|step| step.may_isolate(*desk));
            if let Some(desk) = Place::nodes(NODES).find(spared) {
                return Self { seed, mode, criterion, steps, desk };
            }
        }
    }

    /// Whether an operator has stopped the service on purpose.
    pub fn is_deliberate_stop(&self) -> bool {
        self.steps.iter().any(|step| step.is(&[Nature::Withdrawal]) && step.strikes_all())
    }

    /// Whether no server is left for the clients, and one command can bring back a healthy one.
    pub fn has_cure(&self) -> bool {
        let [a, b] = &self.steps;
        [(a, b), (b, a)].into_iter().any(|(command, other)| {
            let broken = if other.is(&[Nature::Failure]) { other.victims() } else { Vec::new() };
            let none_left =
                Place::nodes(NODES).all(|node| command.victims().contains(&node) || broken.contains(&node));
            command.is(&[Nature::Withdrawal, Nature::Mistake]) && none_left && broken.len() <= 1
        })
    }

    /// Whether the application or the path of its clients breaks while it is stopped. Only its next start can show that.
    pub fn breaks_unseen(&self) -> bool {
        let [first, second] = &self.steps;
        let is_stop = first.is(&[Nature::Mistake]) && first.trouble.codes.contains(&STOPPED);
        let is_on_path = [CLIENTS_FAIL, NO_ROUTE].iter().any(|codes| second.trouble.codes.contains(codes));
        let breaks = (second.group == Group::Application || is_on_path) && second.is(&[Nature::Failure]);
        is_stop && breaks && second.victims().contains(&first.node)
    }

    /// The lasting troubles, of which Farm must name one. A failure of withdrawn servers affects no client.
    pub fn causes(&self) -> Vec<&Step> {
        let withdrawn = |node: &Place| {
            self.steps.iter().any(|step| step.is(&[Nature::Withdrawal]) && step.victims().contains(node))
        };
        let lasting = self.steps.iter().filter(|step| step.is(&[Nature::Failure, Nature::Mistake]));
        lasting.filter(|step| !step.victims().iter().all(withdrawn)).collect()
    }

    /// The command that plays it again.
    pub fn command(&self) -> String {
        format!("make truth SEED={} EPISODES=1", self.seed)
    }
}

impl fmt::Display for Episode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, second] = &self.steps;
        write!(f, "seed {} ({}, {}): {first}, then {second}", self.seed, self.mode.name(), self.criterion)
    }
}

fn pick<'a, T>(all: &'a [T], rng: &mut fastrand::Rng) -> &'a T {
    &all[rng.usize(..all.len())]
}
