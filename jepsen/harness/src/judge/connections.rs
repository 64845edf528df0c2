//! P4: data is never corrupt, and a connection is lost only if its node may have lost its lease.

use farm_chaos::coverage::Situation;
use farm_chaos::invariant::Property;

use super::Judgement;
use crate::real::history::{Connection, End, Episode, History};

pub(super) fn judge(history: &History, judgement: &mut Judgement) {
    for connection in &history.connections {
        let episodes =
            || history.episodes.iter().filter(|episode| episode.period.overlaps(connection.period));
        let at_risk = episodes().any(|episode| endangers(episode, connection, history.nodes.len()));
        match &connection.end {
            End::Closed if !at_risk && episodes().any(|episode| !episode.victims().is_empty()) => {
                judgement.cover(Situation::ConnectionSurvived, 1);
            }
            End::Closed => {}
            End::Lost(_) if at_risk => {}
            End::Lost(fact) | End::Corrupt(fact) => {
                judgement.violated(history, Property::Undisturbed, connection.period.until, fact.clone());
            }
        }
    }
}

/// Whether the faults hit the node of the connection, or so many nodes that no quorum is left.
fn endangers(episode: &Episode, connection: &Connection, nodes: usize) -> bool {
    let victims = episode.victims();
    victims.contains(&connection.node) || 2 * victims.len() >= nodes
}
