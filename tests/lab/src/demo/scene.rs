//! The faults of the demo, with their victims and captions.

use crate::Fault;
use crate::names::Place;

/// A fault and its repair.
pub(super) struct Scene {
    pub(super) fault: Fault,
    /// Chooses from the followers and the leader.
    pub(super) victim: fn(&[Place], Place) -> Place,
    /// The captions of the fault and of the repair.
    pub(super) captions: fn(Place) -> [String; 2],
}

/// In the order of the demo, which has at least two followers.
pub(super) const SCENES: [Scene; 4] = [
    Scene {
        fault: Fault::Cut,
        victim: |followers, _| followers[followers.len() - 1],
        captions: |node| [format!("{node} is cut off"), format!("{node} returns")],
    },
    Scene {
        fault: Fault::Freeze,
        victim: |followers, _| followers[0],
        captions: |node| {
            ["frozen past its lease", "thawed"].map(|what| format!("the daemon of {node} is {what}"))
        },
    },
    Scene {
        fault: Fault::PowerOff,
        victim: |_, leader| leader,
        captions: |node| [format!("{node}, the leader's node, dies"), format!("{node} boots again")],
    },
    Scene {
        fault: Fault::Kill,
        victim: |followers, _| followers[followers.len() - 1],
        captions: |node| ["killed", "restarted"].map(|what| format!("the daemon of {node} is {what}")),
    },
];
