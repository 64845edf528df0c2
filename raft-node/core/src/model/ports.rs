//! The ports of a service.

use core::fmt;
use core::str::FromStr;
use std::collections::BTreeSet;

use super::{Module, Protocol, ServiceKey, VirtualIp};
use crate::state::ClusterState;
use crate::{Fact, fact};

/// One port, or a range. A range never includes Farm's own ports ([`OwnPorts`]), even if they lie within its bounds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ports {
    first: u16,
    last: u16,
}

impl Ports {
    /// Every port.
    pub const ALL: Self = Self { first: 1, last: u16::MAX };

    /// A single port.
    #[must_use]
    pub const fn one(port: u16) -> Self {
        Self { first: port, last: port }
    }

    /// The lowest port.
    #[must_use]
    pub const fn first(self) -> u16 {
        self.first
    }

    /// The highest port.
    #[must_use]
    pub const fn last(self) -> u16 {
        self.last
    }

    /// Whether there are several ports.
    #[must_use]
    pub const fn is_range(self) -> bool {
        self.first != self.last
    }

    /// The port, unless there are several.
    #[must_use]
    pub const fn single(self) -> Option<u16> {
        if self.is_range() { None } else { Some(self.first) }
    }

    /// Whether `port` lies within the bounds.
    #[must_use]
    pub const fn contains(self, port: u16) -> bool {
        self.first <= port && port <= self.last
    }

    /// Whether a port lies within the bounds of both.
    #[must_use]
    pub const fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// Reads ports and ranges that are separated by commas.
    ///
    /// # Errors
    /// For the first one that is invalid.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, PortsError> {
        text.split(',').map(str::parse).collect()
    }
}

impl From<u16> for Ports {
    fn from(port: u16) -> Self {
        Self::one(port)
    }
}

/// `80`, `30000-30999`, `all`.
impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.single() {
            Some(port) => write!(f, "{port}"),
            None if *self == Self::ALL => f.write_str("all"),
            None => write!(f, "{}-{}", self.first, self.last),
        }
    }
}

impl fmt::Debug for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Ports {
    type Err = PortsError;

    fn from_str(text: &str) -> Result<Self, PortsError> {
        if text.trim() == "all" {
            return Ok(Self::ALL);
        }
        let port = |text: &str| text.trim().parse().ok().filter(|port| *port > 0).ok_or(PortsError::Invalid);
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let (first, last): (u16, u16) = (port(first)?, port(last)?);
        if first <= last {
            Ok(Self { first, last })
        } else {
            Err(PortsError::Reversed(Self { first: last, last: first }))
        }
    }
}

/// Why a text names no ports.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}", self.to_fact())]
pub enum PortsError {
    /// It has another form, or a number that is no port.
    Invalid,
    /// The range ends before it starts. The value has the bounds in the right order.
    Reversed(Ports),
}

impl PortsError {
    /// What is wrong, to follow the text in a sentence.
    #[must_use]
    pub fn to_fact(self) -> Fact {
        match self {
            Self::Invalid => {
                fact!("ports_invalid", "is not a port from 1 to 65535, a range of them, or \"all\"")
            }
            Self::Reversed(_) => fact!("ports_reversed", "is a range that ends before it starts"),
        }
    }

    /// A valid value to write instead.
    #[must_use]
    pub const fn example(self) -> Ports {
        match self {
            Self::Invalid => Ports { first: 30_000, last: 30_999 },
            Self::Reversed(ports) => ports,
        }
    }
}

/// The ports of Farm itself, which no range includes.
pub type OwnPorts = BTreeSet<(Protocol, u16)>;

/// The first of the two TCP ports on which the mirror in `slot` replicates by default: after Farm's other ports, and below
/// the ephemeral range.
#[must_use]
pub fn default_mirror_port(slot: u8) -> u16 {
    7700 + 2 * u16::from(slot)
}

impl ClusterState {
    /// The ports of all members and the default ports of all mirrors, in addition to the `local` ones that only the
    /// configuration of a node has.
    #[must_use]
    pub fn own_ports(&self, local: &OwnPorts) -> OwnPorts {
        let nodes = self.nodes.values().flat_map(|node| {
            [
                (Protocol::Tcp, node.api_port),
                (Protocol::Tcp, node.peer_port),
                (Protocol::Udp, node.lease_port),
            ]
        });
        let mirrors = self.modules.values().filter(|module| module.mirror.is_some());
        let replication = mirrors
            .flat_map(|module| [0, 1].map(|next| (Protocol::Tcp, default_mirror_port(module.slot) + next)));
        nodes.chain(replication).chain(local.iter().copied()).collect()
    }
}

/// Whether two services claim a common port.
#[must_use]
pub fn services_overlap(a: &ServiceKey, b: &ServiceKey) -> bool {
    (a.0, a.1) == (b.0, b.1) && a.2.overlaps(b.2)
}

impl Module {
    /// The service that has `port` within its bounds.
    #[must_use]
    pub fn service_at(&self, vip: VirtualIp, protocol: Protocol, port: u16) -> Option<ServiceKey> {
        self.services.keys().copied().find(|key| services_overlap(key, &(vip, protocol, port.into())))
    }

    /// Whether it has every port of `protocol` on `vip`. Only then do the answers to outgoing connections from `vip` pass the filter.
    #[must_use]
    pub fn has_all_ports(&self, vip: VirtualIp, protocol: Protocol) -> bool {
        self.services.contains_key(&(vip, protocol, Ports::ALL))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports(text: &str) -> Ports {
        text.parse().unwrap()
    }

    #[test]
    fn each_form_has_one_spelling() {
        let forms =
            [("80", "80"), ("80-80", "80"), (" 20 - 21 ", "20-21"), ("all", "all"), ("1-65535", "all")];
        for (text, shown) in forms {
            assert_eq!(ports(text).to_string(), shown);
        }
        assert_eq!(Ports::parse_list("21, 30-39"), Ok(vec![ports("21"), ports("30-39")]));
    }

    #[test]
    fn other_texts_are_refused() {
        for text in ["", "0", "0-9", "65536", "1-65536", "-5", "5-", "1-2-3", "http", "1:9", "80,", "*"] {
            assert_eq!(Ports::parse_list(text), Err(PortsError::Invalid), "{text:?}");
        }
        assert_eq!("9-5".parse::<Ports>(), Err(PortsError::Reversed(ports("5-9"))));
    }

    #[test]
    fn ranges_include_both_bounds() {
        let overlaps = ["9", "10", "20", "21", "1-9", "1-10", "20-30", "all"]
            .map(|other| ports("10-20").overlaps(ports(other)));
        assert_eq!(overlaps, [false, true, true, false, false, true, true, true]);
    }
}
