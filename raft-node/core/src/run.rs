//! What a member reports about its store, so that its peers can detect a copy or a rollback.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

/// One run of one member's store.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Run {
    /// How often it was started.
    pub number: u64,
    /// Tells two runs of that number apart.
    pub nonce: u64,
}

/// `number.nonce`, the nonce in hex.
impl Display for Run {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:x}", self.number, self.nonce)
    }
}

impl FromStr for Run {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        pair(text, 16).map(|(number, nonce)| Self { number, nonce })
    }
}

/// Two numbers with a dot between them, the second one in `radix`.
fn pair(text: &str, radix: u32) -> Result<(u64, u64), ()> {
    let (first, second) = text.split_once('.').ok_or(())?;
    Ok((first.parse().map_err(|_| ())?, u64::from_str_radix(second, radix).map_err(|_| ())?))
}

/// How far a store has come.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Extent {
    /// Term of its vote.
    pub term: u64,
    /// Index of an entry.
    pub index: u64,
}

impl Extent {
    /// Whether nothing of `other` is missing.
    #[must_use]
    pub fn covers(self, other: Self) -> bool {
        self.term >= other.term && self.index >= other.index
    }

    /// The most of both.
    #[must_use]
    pub fn or_more(self, other: Self) -> Self {
        Self { term: self.term.max(other.term), index: self.index.max(other.index) }
    }
}

/// `term.index`.
impl Display for Extent {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.term, self.index)
    }
}

impl FromStr for Extent {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        pair(text, 10).map(|(term, index)| Self { term, index })
    }
}

/// What a node says of its store while it runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Mark {
    /// Its run.
    pub run: Run,
    /// With what that run began.
    pub began: Extent,
    /// Its durable position: its vote, and the last committed entry on its disk.
    pub holds: Extent,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_said_is_read_as_it_is_written() {
        let own = Run { number: 12, nonce: 0xfeed };
        assert_eq!(own.to_string().parse(), Ok(own));
        let extent = Extent { term: 3, index: 1 << 40 };
        assert_eq!(extent.to_string().parse(), Ok(extent));
        assert!(
            "12".parse::<Run>().is_err() && "x.1".parse::<Run>().is_err() && "7".parse::<Extent>().is_err()
        );
    }
}
