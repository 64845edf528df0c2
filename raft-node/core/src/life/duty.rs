//! What a node does while its module is up. The servers of a mirror differ in that, and the roles of a standby module use the same names.

use super::{Place, Run, Script, Step};

/// Selects the scripts of a module, and whether it accepts clients.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Duty {
    /// A farm module or a light module: the application runs on every server.
    Both,
    /// The primary of a mirror, with an up-to-date secondary.
    Prim,
    /// The primary of a mirror, without an up-to-date secondary.
    Alone,
    /// The secondary of a mirror.
    Second,
}

impl Duty {
    /// The place that scripts and people see instead of UP.
    #[must_use]
    pub const fn place(self) -> Place {
        match self {
            Self::Both => Place::Up,
            Self::Prim => Place::Prim,
            Self::Alone => Place::Alone,
            Self::Second => Place::Second,
        }
    }

    /// The start script and the stop script.
    #[must_use]
    pub const fn scripts(self) -> [Script; 2] {
        match self {
            Self::Both => [Script::StartBoth, Script::StopBoth],
            Self::Prim | Self::Alone => [Script::StartPrim, Script::StopPrim],
            Self::Second => [Script::StartSecond, Script::StopSecond],
        }
    }

    /// Whether the application needs the volume of a mirror.
    #[must_use]
    pub const fn is_primary(self) -> bool {
        matches!(self, Self::Prim | Self::Alone)
    }

    pub(super) fn rename(self, place: Place) -> Place {
        if place == Place::Up { self.place() } else { place }
    }

    /// Adapts a step of a farm module; `None` if this duty skips it.
    pub(super) fn adapt(self, step: Step) -> Option<Step> {
        match step {
            Step::Run(run) => {
                let own = Self::Both.scripts().iter().position(|script| *script == run.script);
                let script = own.map_or(run.script, |at| self.scripts()[at]);
                Some(Step::Run(Run { script, from: self.rename(run.from), to: self.rename(run.to), ..run }))
            }
            Step::Check | Step::Open => (self != Self::Second).then_some(step),
            // No other server can serve until a primary has stopped, so a drain would only prolong the outage.
            Step::Close { drain } => Some(Step::Close { drain: drain && self == Self::Both }),
            Step::Kill | Step::KillRole | Step::Pause | Step::Gate | Step::Enter(_) => Some(step),
        }
    }
}
