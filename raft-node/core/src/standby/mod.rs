//! Standby modules: one server has all clients, and the others are ready to take them (docs/protocol.md, S1 to S5).
//!
//! Without `start_prim`, the application runs on every server, and the planner gives all buckets to the server that
//! [`crate::model::Module::choose`] names. With `start_prim`, the module is *exclusive*: only the holder of its [`Lock`] runs the
//! application and opens, so the buckets follow the lock.
//!
//! ```text
//!          Claim                Fence
//!  free ──────────▶ held ───────────────▶ fenced
//!   ▲ ▲   Release    │ ▲    Reinstate      │ │
//!   │ └──────────────┘ └───────────────────┘ │
//!   └────────────────────────────────────────┘ Evict, Release
//! ```

mod choice;
mod request;
mod tenure;

use std::collections::BTreeSet;

pub use choice::Priority;
pub use request::Unfit;
pub use tenure::{Orders, Situation, Tenure};

use crate::command::{Body, Evidence};
use crate::id::NodeId;
use crate::lease::timing;
use crate::model::{ModuleName, Pending};
use crate::time::Span;

/// The default of `stop_after`. It outlasts an election.
pub const STOP_AFTER: Span = Span::seconds(2);
/// How long `stop_prim` may run after `stop_after`, before the application is killed.
pub const KILL_AFTER: Span = Span::seconds(1);
/// How long a successor waits after `stop_after`: for `stop_prim`, the kill and `stop_prim force`.
pub const STOP_TIME: Span = Span::seconds(2);

/// What the definition of a standby module says.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct StandbySettings {
    /// The clients return to a server of a higher priority.
    pub failback: bool,
    /// How long the application may run without a lease; `None` if there is no `start_prim`.
    pub stop_after: Option<Span>,
    /// Whether Farm calls any script. A module with nothing but checks need not be stopped before it is changed.
    pub scripts: bool,
}

/// The replicated state of a standby module. Only an exclusive one uses `ready`, `chosen` and `lock`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Standby {
    /// From the definition.
    pub settings: StandbySettings,
    /// The server that an operator has asked for. It outranks all priorities for as long as it can serve.
    pub requested: Option<NodeId>,
    /// The servers that would run `start_prim`.
    pub ready: BTreeSet<NodeId>,
    /// The server that may claim the lock. Any other holder stops the application.
    pub chosen: Option<NodeId>,
    /// `None` while no server may run the application.
    pub lock: Option<Lock>,
}

/// The right to run the application, from before `start_prim` until its last process was killed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Lock {
    /// The holder.
    pub node: NodeId,
    /// Tells this claim from earlier ones of the same node, so that a late entry or an old state grants nothing.
    pub token: u64,
    /// The longest `stop_after` since the claim, because the holder may not know the latest definition.
    pub stop_after: Span,
    /// Set while the leader considers the holder lost.
    pub fence: Option<Pending>,
}

/// A change of [`Standby`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum StandbyEntry {
    /// An operator asks for this server (*epoch*).
    Request(NodeId),
    /// The leader drops the request, because its server cannot serve.
    Withdraw,
    /// A server reports whether it would run `start_prim`.
    Ready(NodeId, bool),
    /// The leader names the server that may claim the lock.
    Choose(NodeId),
    /// The chosen server takes the free lock, with this token.
    Claim(NodeId, u64),
    /// The holder of this token has stopped the application (*epoch*).
    Release(u64),
    /// The holder gets no lease for an earlier epoch, and knows from this one on that its time is running out (*epoch*).
    Fence(NodeId),
    /// The holder is back in time (*epoch*).
    Reinstate,
    /// The holder has had the time to stop the application (*epoch*).
    Evict(Evidence),
}

impl StandbyEntry {
    /// The body of its command.
    #[must_use]
    pub fn of(self, module: &ModuleName) -> Body {
        Body::Standby { module: module.clone(), entry: self }
    }
}

impl Standby {
    /// Whether its application runs on one server only.
    #[must_use]
    pub const fn is_exclusive(&self) -> bool {
        self.settings.stop_after.is_some()
    }

    /// The server that may be running the application.
    #[must_use]
    pub fn holder(&self) -> Option<NodeId> {
        self.lock.map(|lock| lock.node)
    }

    /// Removes what is said about a server whose application has to be started again. Its lock stays until it is evicted.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.ready.remove(&node);
        self.requested.take_if(|requested| *requested == node);
        self.chosen.take_if(|chosen| *chosen == node);
    }
}

impl Lock {
    /// How long the leader waits after the evidence for the fence, so that the time has also passed on the slowest clock.
    #[must_use]
    pub fn wait(&self) -> Span {
        if planted!(EvictAtOnce) { Span::ZERO } else { timing::wait(self.stop_after + STOP_TIME) }
    }
}
