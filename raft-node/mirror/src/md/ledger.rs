//! The history of a volume. A primary begins a generation before it writes alone, and for each connection. The secondary
//! copies the list when it accepts the connection.

use std::io;

use serde::{Deserialize, Serialize};

use crate::Disk;

/// A disk writes this many bytes atomically.
const SECTOR: usize = 512;
/// So many fit into a sector, together with the checksum.
const GENERATIONS: usize = 16;

/// A random number, so that two servers never begin the same generation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Generation(pub u64);

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Ledger {
    /// Newest first.
    generations: Vec<Generation>,
    /// The last generation that the peer is known to have. The bitmap does not reach further back.
    shared: Option<Generation>,
    /// False during a resynchronization.
    pub complete: bool,
}

/// What a primary must copy to a secondary.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Resync {
    Marked,
    Everything,
}

impl Ledger {
    pub fn current(&self) -> Option<Generation> {
        self.generations.first().copied()
    }

    pub fn disk(&self) -> Disk {
        match (self.current(), self.complete) {
            (None, _) => Disk::Empty,
            (Some(_), false) => Disk::Incomplete,
            (Some(_), true) => Disk::Complete,
        }
    }

    pub fn begin(&mut self, generation: Generation) {
        if !self.complete {
            // A partial copy that is forced into service does not continue its source.
            *self = Self { complete: true, ..Self::default() };
        }
        self.generations.insert(0, generation);
        if self.generations.len() > GENERATIONS {
            // The oldest, unless the peer has it, or its successor, whose confirmation may have been lost.
            let needed = self.age(self.shared) == Some(GENERATIONS);
            self.generations.remove(if needed { GENERATIONS / 2 } else { GENERATIONS });
        }
    }

    pub fn share(&mut self, generation: Option<Generation>) {
        self.shared = generation;
    }

    /// The ledger of a secondary that has accepted this primary.
    pub fn for_secondary(&self) -> Self {
        Self { generations: self.generations.clone(), shared: self.current(), complete: false }
    }

    /// `None` unless this primary continues the history of `secondary`, and may therefore overwrite it.
    pub fn resync_of(&self, secondary: &Self) -> Option<Resync> {
        if secondary.disk() == Disk::Empty {
            return Some(Resync::Everything);
        }
        let age = self.age(secondary.current()).filter(|age| *age > 0)?;
        let is_covered = self.age(self.shared).is_some_and(|reach| age <= reach);
        Some(if is_covered { Resync::Marked } else { Resync::Everything })
    }

    fn age(&self, generation: Option<Generation>) -> Option<usize> {
        self.generations.iter().position(|known| Some(*known) == generation)
    }

    /// A checksum, then JSON that is padded with spaces.
    pub fn encode(&self) -> io::Result<Vec<u8>> {
        let mut text = serde_json::to_vec(self)?;
        if text.len() > SECTOR - blake3::OUT_LEN {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        text.resize(SECTOR - blake3::OUT_LEN, b' ');
        Ok([blake3::hash(&text).as_bytes(), text.as_slice()].concat())
    }

    /// Only zeros mean a new volume, because an empty volume may be overwritten.
    pub fn decode(block: &[u8]) -> io::Result<Self> {
        let (checksum, text) = block[..SECTOR].split_at(blake3::OUT_LEN);
        if block.iter().all(|byte| *byte == 0) {
            Ok(Self::default())
        } else if blake3::hash(text) == *checksum {
            Ok(serde_json::from_slice(text)?)
        } else {
            Err(io::ErrorKind::InvalidData.into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(ledger: &Ledger, generations: impl IntoIterator<Item = u64>) -> Ledger {
        let mut ledger = ledger.clone();
        for number in generations {
            ledger.begin(Generation(u64::MAX - number));
        }
        ledger
    }

    fn synchronized(primary: &Ledger) -> Ledger {
        Ledger { complete: true, ..primary.for_secondary() }
    }

    #[test]
    fn only_a_continuation_may_overwrite_a_volume() {
        let common = synchronized(&after(&Ledger::default(), [1]));
        let (left, right) = (after(&common, [2]), after(&common, [3]));
        assert_eq!(left.resync_of(&common), Some(Resync::Marked));
        assert_eq!(common.resync_of(&left), None);
        assert_eq!(left.resync_of(&right), None);
        assert_eq!(common.resync_of(&common), None);
    }

    #[test]
    fn an_empty_or_restored_volume_gets_everything() {
        let backup = synchronized(&after(&Ledger::default(), [1]));
        let primary = after(&synchronized(&after(&backup, [2])), [3]);
        assert_eq!(primary.resync_of(&backup), Some(Resync::Everything));
        assert_eq!(primary.resync_of(&Ledger::default()), Some(Resync::Everything));
    }

    #[test]
    fn a_forced_partial_copy_cannot_overwrite_its_source() {
        let primary = after(&Ledger::default(), [1]);
        assert_eq!(after(&primary.for_secondary(), [2]).resync_of(&primary), None);
    }

    #[test]
    fn the_peer_is_remembered_however_long_it_is_away() {
        let peer = synchronized(&after(&Ledger::default(), 0..100));
        let unconfirmed = after(&peer, [100]).for_secondary();
        let primary = Ledger::decode(&after(&peer, 100..1000).encode().unwrap()).unwrap();
        assert_eq!([&peer, &unconfirmed].map(|peer| primary.resync_of(peer)), [Some(Resync::Marked); 2]);
    }

    #[test]
    fn a_ledger_of_the_first_version_opens() {
        let text = format!("{:480}", r#"{"generations":[2,1],"shared":1,"complete":true}"#);
        let sector = [blake3::hash(text.as_bytes()).as_bytes(), text.as_bytes()].concat();
        let (generations, shared) = (vec![Generation(2), Generation(1)], Some(Generation(1)));
        assert_eq!(Ledger::decode(&sector).unwrap(), Ledger { generations, shared, complete: true });
    }

    #[test]
    fn a_damaged_ledger_is_not_taken_for_an_empty_one() {
        let mut sector = after(&Ledger::default(), [1]).encode().unwrap();
        sector[60] ^= 1;
        assert!(Ledger::decode(&sector).is_err());
        assert_eq!(Ledger::decode(&[0; SECTOR]).unwrap().disk(), Disk::Empty);
    }
}
