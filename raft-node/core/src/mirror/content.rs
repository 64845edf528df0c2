//! Compares two copies of the data for the person who must choose one.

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

    /// Whether `own` looks older than `peer`. Both have the same directories in the same order.
    ///
    /// One edit of a configuration would make old data look new, so a directory that is both newer and larger on the peer
    /// counts too. One that is only newer does not: its package was merely installed later.
    #[must_use]
    pub fn is_older(own: &[Self], peer: &[Self]) -> bool {
        Self::total(own).changed_s < Self::total(peer).changed_s
            || own
                .iter()
                .zip(peer)
                .any(|(own, peer)| own.changed_s < peer.changed_s && own.bytes < peer.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_data_stays_older_after_an_edit_of_its_configuration() {
        let copy = |data: (u64, u64), configured| {
            [Content { bytes: data.0, changed_s: data.1 }, Content { bytes: 1, changed_s: configured }]
        };
        let (before_farm, edited, used) = (copy((40, 10), 10), copy((40, 10), 99), copy((90, 50), 20));
        assert!(Content::is_older(&before_farm, &used) && !Content::is_older(&used, &before_farm));
        assert!(Content::is_older(&edited, &used));
        let installed_later = copy((40, 11), 11);
        assert!(!Content::is_older(&edited, &installed_later) && !Content::is_older(&used, &used));
        assert!(Content::is_older(&[Content::default(); 2], &used));
    }
}
