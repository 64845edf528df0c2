//! How much a run did.

use std::fmt;
use std::ops::AddAssign;

use farm_lab::witness::{Content, Mac, Side, Sighting};
use farm_lab::{Network, Place};
use serde::{Deserialize, Serialize};

use crate::real::history::History;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Figures {
    /// Time under load.
    seconds: u64,
    /// Faults and procedures, without the commands that only add load.
    faults: usize,
    /// TCP packets between the clients and the virtual IP. Each counts once, however many taps saw it.
    packets: usize,
    connections: usize,
    changes: usize,
    /// The longest stall of the machine, if there was a notable one.
    stall_ms: Option<u64>,
}

impl Figures {
    pub fn of(history: &History) -> Self {
        let on_cables = history.packets.testimony.sightings.iter().filter(|s| s.side == Side::Cable);
        let packets = on_cables.filter(|s| matches!(s.frame.content, Content::Tcp(_)) && is_of_its_client(s));
        Self {
            seconds: history.period.length().as_secs(),
            faults: history.faults().filter(|injected| !injected.fault.is_load()).count(),
            packets: packets.count(),
            connections: history.connections.len(),
            changes: history.changes.len(),
            stall_ms: history.stalls.iter().map(|stall| stall.length().as_millis() as u64).max(),
        }
    }
}

/// Whether the client or the router sends or receives this frame, and does not just see a flooded copy.
fn is_of_its_client(sighting: &Sighting) -> bool {
    let own = sighting.place.mac(Network::Lan).map(Mac);
    let ends = [sighting.frame.source, sighting.frame.destination];
    matches!(sighting.place, Place::Client | Place::Router) && own.is_some_and(|own| ends.contains(&own))
}

impl AddAssign<&Self> for Figures {
    fn add_assign(&mut self, other: &Self) {
        self.seconds += other.seconds;
        self.faults += other.faults;
        self.packets += other.packets;
        self.connections += other.connections;
        self.changes += other.changes;
        self.stall_ms = self.stall_ms.max(other.stall_ms);
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seconds, faults, packets, connections, changes, stall_ms } = self;
        write!(
            f,
            "{seconds} s, {faults} faults, {packets} packets, {connections} connections, {changes} changes"
        )?;
        stall_ms.map_or(Ok(()), |ms| write!(f, "; the machine stalled for up to {ms} ms"))
    }
}
