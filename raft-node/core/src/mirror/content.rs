//! Compares two copies of the data for the person who must choose one.

/// Two servers that are set up together get their packages within this time.
const SETUP_SECONDS: u64 = 24 * 3600;
/// Logs and configurations differ by less than this.
const NOISE_BYTES: u64 = 1 << 20;

/// The regular files of a directory or a volume.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Content {
    /// The sum of their sizes.
    pub bytes: u64,
    /// The newest time of modification, in seconds since 1970. It is 0 without files.
    pub changed_s: u64,
}

impl Content {
    /// Both together.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self { bytes: self.bytes.saturating_add(other.bytes), changed_s: self.changed_s.max(other.changed_s) }
    }

    /// All `parts` together.
    #[must_use]
    pub fn total(parts: &[Self]) -> Self {
        parts.iter().copied().fold(Self::default(), Self::with)
    }

    /// Whether `own` looks more than `margin_s` older than `peer`. Both have the same directories in the same order.
    ///
    /// One edit of a configuration would make old data look new, so a directory that is both newer and larger on the peer
    /// counts too. One that is only newer does not: its package was merely installed later.
    fn is_older(own: &[Self], peer: &[Self], margin_s: u64) -> bool {
        let lags = |own: Self, peer: Self| peer.changed_s.saturating_sub(own.changed_s) > margin_s;
        lags(Self::total(own), Self::total(peer))
            || own.iter().zip(peer).any(|(own, peer)| lags(*own, *peer) && own.bytes < peer.bytes)
    }

    /// Whether a directory has less than half of the peer's data.
    fn is_much_smaller(own: &[Self], peer: &[Self]) -> bool {
        let lacks =
            |own: &Self, peer: &Self| peer.bytes.saturating_sub(own.bytes) > own.bytes.max(NOISE_BYTES);
        own.iter().zip(peer).any(|(own, peer)| lacks(own, peer))
    }
}

/// The copy of one server.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Measured {
    /// Each directory, or the volume as a whole.
    pub parts: Vec<Content>,
    /// The removal of a mirror has given the directories their files from before it.
    pub is_restored: bool,
}

/// What speaks against a copy at the first start of a mirror.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Objection {
    /// The peer's files may be newer, as after a later installation. A person is asked, and a script continues.
    Question,
    /// The peer has much more data. One written log makes old files look new, so a person is asked whatever the times say.
    Smaller,
    /// The files are old. They become the data only by force.
    Refusal,
}

impl Objection {
    /// Compares `own` with `peer`. `None` stands for a copy that was not measured.
    #[must_use]
    pub fn to(own: Option<&Measured>, peer: Option<&Measured>) -> Option<Self> {
        let is_restored = own.is_some_and(|own| own.is_restored);
        let (Some(Measured { parts: own, .. }), Some(other @ Measured { parts: peer, .. })) = (own, peer)
        else {
            return Some(if is_restored { Self::Refusal } else { Self::Question });
        };
        // Any write makes restored files look new, so their times count only against other restored files.
        let has_missed_writes = own.iter().zip(peer).any(|(own, peer)| {
            own.changed_s < peer.changed_s || (!other.is_restored && own != peer && peer.bytes > 0)
        });
        if (is_restored && has_missed_writes) || Content::is_older(own, peer, SETUP_SECONDS) {
            return Some(Self::Refusal);
        }
        if Content::is_much_smaller(own, peer) {
            return Some(Self::Smaller);
        }
        Content::is_older(own, peer, 0).then_some(Self::Question)
    }
}

#[cfg(test)]
mod tests {
    use super::Objection::{Question, Refusal, Smaller};
    use super::*;

    const LATER: u64 = 2 * SETUP_SECONDS;

    /// A directory with data, and one with a configuration.
    fn copy(bytes: u64, changed_s: u64, configured_s: u64) -> [Content; 2] {
        [Content { bytes, changed_s }, Content { bytes: 1, changed_s: configured_s }]
    }

    #[test]
    fn only_files_that_are_clearly_old_are_refused() {
        let (installed, edited) = (copy(40, 10, 10), copy(40, 10, 2 * LATER));
        let (installed_later, used) = (copy(40, 70, 70), copy(90, LATER, 10));
        for (own, peer, is_restored, expected) in [
            (installed, installed_later, false, Some(Question)),
            (installed, copy(41, 70, 70), false, Some(Question)),
            (edited, installed_later, false, None),
            (used, installed, false, None),
            (installed, used, false, Some(Refusal)),
            (edited, used, false, Some(Refusal)),
            (edited, copy(40, 11, 10), true, Some(Refusal)),
            (copy(99, 2 * LATER, 2 * LATER), used, true, Some(Refusal)),
            (copy(40, LATER + 1, 10), copy(3 << 20, LATER, 10), false, Some(Smaller)),
            (copy(2 << 20, LATER + 1, 10), copy(4 << 20, LATER, 10), false, None),
            (copy(40, LATER + 1, 10), used, false, None),
            (used, used, true, None),
            (used, Default::default(), true, None),
        ] {
            let own = Measured { parts: own.into(), is_restored };
            let peer = Measured { parts: peer.into(), is_restored: false };
            assert_eq!(Objection::to(Some(&own), Some(&peer)), expected, "{own:?} {peer:?}");
        }
    }

    #[test]
    fn restored_files_are_refused_if_the_peer_cannot_be_asked() {
        let objection = |is_restored| {
            Objection::to(Some(&Measured { parts: copy(40, 10, 10).into(), is_restored }), None)
        };
        assert_eq!([false, true].map(objection), [Some(Question), Some(Refusal)]);
    }
}
