//! A volume that may be an older copy of the one that the record names: its server was cloned, moved or reverted (rule M9).
//!
//! It has the id and the engine's metadata of the original, so an engine would copy only the blocks that changed after the original
//! stopped, and miss the earlier ones.

use super::{Data, Decision, EngineRole, Observation, Wait};

impl Observation {
    /// What to decide on instead of this observation of a suspect volume. The volume counts as incomplete, so that only an operator
    /// promotes it. Once the peer responds and has been promoted, it counts as discarded, so that it is set aside and copied in full.
    ///
    /// `None` ends the suspicion: the volume is a new one, or the record has made it the primary.
    #[must_use]
    pub fn of_suspect(mut self, peer_responds: bool) -> Option<Self> {
        let record = self.ledger.and_then(|ledger| ledger.trusted());
        let leads = record
            .zip(self.engine.volume)
            .is_some_and(|(record, volume)| record.primary == self.side && record.has(self.side, volume));
        match (self.engine.role, self.engine.data) {
            (EngineRole::Secondary, Data::Blank) => return None,
            (EngineRole::Primary, _) => return (!leads).then_some(self),
            (EngineRole::Secondary, Data::Complete) => self.engine.data = Data::Incomplete,
            (EngineRole::Secondary, Data::Incomplete | Data::Failed) | (EngineRole::Down, _) => {}
        }
        let peer = self.side.peer();
        if let Some(ledger) = self.ledger.as_mut().filter(|ledger| peer_responds && ledger.is_usable(peer))
            && ledger.reports[peer].is_some_and(|report| report.promoted)
            && let Some(record) = ledger.record.as_mut().filter(|record| record.primary == peer)
            // Not the new volume, which may exist before it is attached.
            && ledger.reports[self.side].is_some_and(|own| Some(own.volume) == self.engine.volume)
        {
            record.discarded = self.engine.volume;
        }
        Some(self)
    }
}

impl Decision {
    /// Names the suspicion as the cause, where a decision on [`Observation::of_suspect`] blames a damaged volume.
    pub fn of_suspect(self) -> Self {
        let blames_damage = matches!(self.wait, Some(Wait::VolumeLost | Wait::Doubt));
        Self { wait: if blames_damage { Some(Wait::Suspect) } else { self.wait }, ..self }
    }
}
