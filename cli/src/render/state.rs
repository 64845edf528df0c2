//! The state of a node in the cell of a table.

use farm_proto::v1;

use super::table::Text;
use super::words::span;
use crate::view::State;

/// The state in its colour, with a detail: how long a node has not responded, or what is left to drain.
pub(super) fn text(state: State, node: &v1::NodeStatus) -> Text {
    let more = match (state, node.silent_ms) {
        (State::Silent, u64::MAX) => " (never seen)".into(),
        (State::Silent, ms) => format!(" for {}", span(ms)),
        (State::Maintenance, _) if !node.heard => ", not responding".into(),
        (State::Maintenance | State::Leaving | State::Away, _) => draining(node),
        (
            State::Overruled
            | State::Restarting
            | State::Closed
            | State::NoFilter
            | State::Unreached
            | State::Behind
            | State::Ready,
            _,
        ) => String::new(),
    };
    Text::level(&format!("{}{more}", state.label()), state.level())
}

/// The clients that are still to be moved from a node.
fn draining(node: &v1::NodeStatus) -> String {
    match (node.buckets + node.buckets_draining, node.sockets_draining) {
        (0, _) => String::new(),
        (buckets, None) => format!(", {buckets} buckets left"),
        (_, Some(_)) if node.buckets > 0 => ", moving clients".into(),
        (_, Some(sockets)) => format!(", {sockets} connections left"),
    }
}
