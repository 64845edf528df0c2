//! The lists of open TCP connections that servers keep of each other, so that the next owner of a bucket can reset the
//! clients of the previous one (docs/adr/0045).

mod copies;
mod settled;
mod stranded;

use core::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::collections::BTreeMap;

pub use copies::{Copies, Update};
pub use stranded::Stranded;

/// The most connections in the list of one server: 2.5 MiB.
const LIST_MAX: usize = 1 << 17;
/// The most connections in the lists of all other servers together: 10 MiB.
const COPIES_MAX: usize = 1 << 19;

/// The most connections that each of `servers` lists.
#[must_use]
pub fn limit(servers: usize) -> usize {
    LIST_MAX.min(COPIES_MAX / servers.saturating_sub(1).max(1))
}

/// A TCP connection to a virtual IP.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Connection {
    /// The virtual IP and the port.
    pub service: SocketAddr,
    /// The client.
    pub client: SocketAddr,
}

/// A connection without its virtual IP: the client's port, the service's port, and the client's address as IPv6, in network
/// order. The client's port is first, because it decides most comparisons.
type Packed = [u8; 20];

impl Connection {
    fn pack(self) -> Packed {
        let address = match self.client.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        let mut packed = [0; 20];
        packed[..2].copy_from_slice(&self.client.port().to_be_bytes());
        packed[2..4].copy_from_slice(&self.service.port().to_be_bytes());
        packed[4..].copy_from_slice(&address.octets());
        packed
    }

    fn unpack(vip: IpAddr, [c0, c1, s0, s1, address @ ..]: Packed) -> Self {
        Self {
            service: SocketAddr::new(vip, u16::from_be_bytes([s0, s1])),
            client: SocketAddr::new(Ipv6Addr::from(address).to_canonical(), u16::from_be_bytes([c0, c1])),
        }
    }
}

/// A set of connections. Each virtual IP has a sorted list that is not empty.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Connections(BTreeMap<IpAddr, Vec<Packed>>);

impl Connections {
    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = Connection> + '_ {
        self.0.iter().flat_map(|(vip, list)| list.iter().map(move |packed| Connection::unpack(*vip, *packed)))
    }

    /// The form in which servers exchange them: 20 bytes for each connection, by virtual IP.
    pub fn to_bytes(&self) -> impl Iterator<Item = (IpAddr, &[u8])> {
        self.0.iter().map(|(vip, list)| (*vip, list.as_flattened()))
    }

    /// Reads what [`Self::to_bytes`] wrote; `None` if a connection is incomplete.
    pub fn from_bytes<'a>(lists: impl IntoIterator<Item = (IpAddr, &'a [u8])>) -> Option<Self> {
        let mut all = Self::default();
        for (vip, bytes) in lists {
            let (list, []) = bytes.as_chunks::<20>() else { return None };
            all.merge(vip, list.to_vec());
        }
        Some(all)
    }

    /// Those that `other` lacks.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let rest = self
            .0
            .iter()
            .map(|(vip, list)| (*vip, list.iter().copied().filter(other.absent(*vip)).collect::<Vec<_>>()));
        Self(rest.filter(|(_, list)| !list.is_empty()).collect())
    }

    fn add(&mut self, other: Self) {
        for (vip, list) in other.0 {
            self.merge(vip, list);
        }
    }

    fn merge(&mut self, vip: IpAddr, more: Vec<Packed>) {
        if more.is_empty() {
            return;
        }
        let list = self.0.entry(vip).or_default();
        if list.is_empty() {
            *list = more;
        } else {
            list.reserve_exact(more.len());
            list.extend(more);
        }
        // This sort finds the sorted runs, and only merges them.
        list.sort();
        list.dedup();
        list.shrink_to_fit();
    }

    fn remove(&mut self, other: &Self) {
        self.0.retain(|vip, list| {
            list.retain(other.absent(*vip));
            !list.is_empty()
        });
    }

    /// Tests whether a connection of `vip` is absent. It must be asked in ascending order.
    fn absent(&self, vip: IpAddr) -> impl FnMut(&Packed) -> bool + '_ {
        let mut rest = self.0.get(&vip).into_iter().flatten().peekable();
        move |packed: &Packed| {
            while rest.next_if(|own| *own < packed).is_some() {}
            rest.peek().is_none_or(|own| *own != packed)
        }
    }

    fn retain(&mut self, mut keeps: impl FnMut(Connection) -> bool) {
        self.0.retain(|vip, list| {
            list.retain(|packed| keeps(Connection::unpack(*vip, *packed)));
            list.shrink_to_fit();
            !list.is_empty()
        });
    }
}

impl FromIterator<Connection> for Connections {
    fn from_iter<I: IntoIterator<Item = Connection>>(connections: I) -> Self {
        let mut lists: BTreeMap<IpAddr, Vec<Packed>> = BTreeMap::new();
        for connection in connections {
            lists.entry(connection.service.ip()).or_default().push(connection.pack());
        }
        let mut all = Self::default();
        all.add(Self(lists));
        all
    }
}

/// Builds the next list of this server from the connections that it has now. Listed connections are older than the others, so
/// they stay, and new ones fill the list up to the limit.
#[derive(Debug)]
pub struct Census<'a> {
    before: &'a Connections,
    limit: usize,
    /// For each connection of `before`, whether it is still open.
    open: BTreeMap<IpAddr, Vec<bool>>,
    new: Vec<(IpAddr, Packed)>,
    total: usize,
}

impl<'a> Census<'a> {
    /// Begins the list that follows `before`.
    #[must_use]
    pub fn new(before: &'a Connections, limit: usize) -> Self {
        let open = before.0.iter().map(|(vip, list)| (*vip, vec![false; list.len()])).collect();
        Self { before, limit, open, new: Vec::new(), total: 0 }
    }

    /// Counts an open connection.
    pub fn count(&mut self, connection: Connection) {
        let (vip, packed) = (connection.service.ip(), connection.pack());
        self.total += 1;
        let listed = self.before.0.get(&vip).and_then(|list| list.binary_search(&packed).ok());
        match self.open.get_mut(&vip).zip(listed) {
            Some((open, position)) => open[position] = true,
            None if self.new.len() < self.limit => self.new.push((vip, packed)),
            None => {}
        }
    }

    /// Keeps all listed connections, because some of them may be open although they were not counted.
    pub fn keep_all(&mut self) {
        self.open.values_mut().for_each(|open| open.fill(true));
    }

    /// How many connections were counted.
    #[must_use]
    pub fn total(&self) -> usize {
        self.total
    }

    /// The next list.
    #[must_use]
    pub fn finish(self) -> Connections {
        let mut next = self.before.clone();
        let mut open = self.open.values().flatten();
        next.0.retain(|_, list| {
            list.retain(|_| open.next() == Some(&true));
            !list.is_empty()
        });
        let new = self.new.into_iter().take(self.limit.saturating_sub(next.len()));
        next.add(new.map(|(vip, packed)| Connection::unpack(vip, packed)).collect());
        next
    }
}
