//! Structured values of the command line. Each is parsed once; an error is one sentence.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use clap::ValueEnum;
use farm_proto::v1;

/// Port of the gRPC service for clients.
pub const API_PORT: u16 = 7600;
/// Port of the gRPC service between nodes, which a joining node asks.
pub const PEER_PORT: u16 = 7601;
/// Longest name, in bytes (the limit of a DNS label).
const NAME_MAX: usize = 63;

/// Transport of a service.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

/// What decides which node serves a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Criterion {
    /// All connections of a client go to one node.
    SourceAddress,
    /// Each connection of a client may go to another node.
    SourcePort,
    /// All connections from an IPv6 /64 go to one node.
    SourceNetwork,
}

/// How packets reach the node that accepts them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Mode {
    /// One node receives a packet and forwards it if necessary; switches need no configuration.
    Directed,
    /// The switch sends packets to all nodes, and one of them accepts.
    Flood,
    /// The network delivers packets to any node, which forwards them through a tunnel; for several subnets, clouds and port security.
    Routed,
}

/// What makes the network deliver a routed address.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Attract {
    /// BIRD or FRR announces it from the servers that may serve.
    Route,
    /// ARP or a static route.
    None,
}

/// How soon a server counts as failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Profile {
    /// Leases of 100 ms.
    Fast,
    /// Leases of 500 ms.
    Standard,
    /// Leases of 2 s.
    Virtual,
    /// Leases of 18 ms, for dedicated servers on one switch.
    Instant,
}

/// What a node does.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum NodeRole {
    /// It serves clients, and votes.
    Server,
    /// It only votes.
    Witness,
}

/// What a user or a token may do.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum UserRole {
    /// See states, events and logs.
    Monitor,
    /// Also start, stop and restart, set maintenance and weights, run drills.
    Control,
    /// Also change modules, nodes, users and tokens. Modules run scripts as root on every server.
    #[value(alias = "administrator")]
    Admin,
}

impl From<UserRole> for v1::UserRole {
    fn from(value: UserRole) -> Self {
        match value {
            UserRole::Monitor => Self::Monitor,
            UserRole::Control => Self::Control,
            UserRole::Admin => Self::Admin,
        }
    }
}

impl From<NodeRole> for v1::NodeRole {
    fn from(value: NodeRole) -> Self {
        match value {
            NodeRole::Server => Self::Server,
            NodeRole::Witness => Self::Witness,
        }
    }
}

impl From<Protocol> for v1::Protocol {
    fn from(value: Protocol) -> Self {
        match value {
            Protocol::Tcp => Self::Tcp,
            Protocol::Udp => Self::Udp,
        }
    }
}

impl From<Criterion> for v1::Criterion {
    fn from(value: Criterion) -> Self {
        match value {
            Criterion::SourceAddress => Self::SourceAddress,
            Criterion::SourcePort => Self::SourcePort,
            Criterion::SourceNetwork => Self::SourceNetwork,
        }
    }
}

impl From<Mode> for v1::Mode {
    fn from(value: Mode) -> Self {
        match value {
            Mode::Directed => Self::Directed,
            Mode::Flood => Self::Flood,
            Mode::Routed => Self::Routed,
        }
    }
}

impl From<Attract> for v1::Routing {
    fn from(value: Attract) -> Self {
        let attract = match value {
            Attract::Route => v1::Attract::Route,
            Attract::None => v1::Attract::None,
        };
        Self { attract: attract.into(), replies: v1::Replies::Any.into() }
    }
}

impl From<Profile> for v1::Profile {
    fn from(value: Profile) -> Self {
        match value {
            Profile::Fast => Self::Fast,
            Profile::Standard => Self::Standard,
            Profile::Virtual => Self::Virtual,
            Profile::Instant => Self::Instant,
        }
    }
}

/// A machine and a port, `HOST[:PORT]` on the command line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostPort {
    /// Name or address, without brackets.
    pub host: String,
    /// Port.
    pub port: u16,
}

impl HostPort {
    /// `text` as `HOST[:PORT]`, `[IPV6]:PORT` or a bare IPv6 address.
    fn parse(text: &str, default: u16) -> Result<Self, String> {
        if let Ok(ip) = text.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
            return Ok(Self { host: ip.to_string(), port: default });
        }
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(Self { host: address.ip().to_string(), port: port(&address.port().to_string())? });
        }
        let (host, given) = text.rsplit_once(':').map_or((text, None), |(h, p)| (h, Some(p)));
        if !is_host(host) {
            return Err(format!("{host:?} is neither an IP address nor a host name"));
        }
        Ok(Self { host: host.into(), port: given.map_or(Ok(default), port)? })
    }

    /// As the address of the client API.
    ///
    /// # Errors
    /// What is wrong, in one sentence.
    pub fn api(text: &str) -> Result<Self, String> {
        Self::parse(text, API_PORT)
    }

    /// As the address of a peer.
    ///
    /// # Errors
    /// What is wrong, in one sentence.
    pub fn peer(text: &str) -> Result<Self, String> {
        Self::parse(text, PEER_PORT)
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            return write!(f, "[{}]:{}", self.host, self.port);
        }
        write!(f, "{}:{}", self.host, self.port)
    }
}

fn is_host(text: &str) -> bool {
    let label = |l: &str| {
        (1..=NAME_MAX).contains(&l.len())
            && l.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
            && !l.starts_with('-')
    };
    // Digits and dots only are a mistyped address, not a name.
    text.split('.').all(label) && text.bytes().any(|b| b.is_ascii_alphabetic())
}

/// A port, 1 to 65535.
///
/// # Errors
/// One sentence.
pub fn port(text: &str) -> Result<u16, String> {
    match text.parse() {
        Ok(0) | Err(_) => Err(format!("{text:?} is not a port: 1 to 65535")),
        Ok(port) => Ok(port),
    }
}

/// Ports and ranges with commas between them, or `all`. A single port is returned in its plain form.
///
/// # Errors
/// For anything else, and for a reversed range.
pub fn ports(text: &str) -> Result<String, String> {
    let entry = |entry: &str| match entry.split_once('-') {
        Some((first, last)) => match (port(first.trim())?, port(last.trim())?) {
            (first, last) if first > last => {
                Err(format!("{entry:?} ends before it starts: write {last}-{first}"))
            }
            (first, last) if first == last => Ok(first.to_string()),
            (first, last) => Ok(format!("{first}-{last}")),
        },
        None if entry == "all" => Ok(entry.to_owned()),
        None => port(entry).map(|port| port.to_string()),
    };
    Ok(text.split(',').map(str::trim).map(entry).collect::<Result<Vec<_>, _>>()?.join(","))
}

/// A virtual IP: an address that hosts can have.
///
/// # Errors
/// One sentence.
pub fn vip(text: &str) -> Result<IpAddr, String> {
    let ip: IpAddr = text.parse().map_err(|_| format!("{text:?} is not an IP address"))?;
    let broadcast = ip == IpAddr::from([255, 255, 255, 255]);
    if ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || broadcast {
        return Err(format!("{ip} cannot be a virtual IP: no host of a network can have it"));
    }
    Ok(ip)
}

/// A VLAN, `30`, or an outer and an inner one, `100.30`; each 1 to 4094. Gives the text back.
///
/// # Errors
/// One sentence.
pub fn vlan(text: &str) -> Result<String, String> {
    let id = |part: &str| part.parse().is_ok_and(|id: u16| (1..=4094).contains(&id));
    let parts: Vec<&str> = text.split('.').collect();
    if parts.len() > 2 || !parts.iter().all(|part| id(part)) {
        return Err(format!("{text:?} is not a VLAN: 1 to 4094, or two of them as OUTER.INNER"));
    }
    // As a number: 030 is 30.
    Ok(parts.iter().map(|part| part.trim_start_matches(['0', '+'])).collect::<Vec<_>>().join("."))
}

/// Name of a module, in lower case: capitals are converted.
///
/// # Errors
/// One sentence.
pub fn module_name(text: &str) -> Result<String, String> {
    let text = text.to_ascii_lowercase();
    let good = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    let first = text.starts_with(|c: char| c.is_ascii_lowercase());
    if !first || text.len() > NAME_MAX || !text.bytes().all(good) {
        return Err(format!(
            "{text:?} is not a module name: it must have 1 to 63 characters of a-z, 0-9 and -, and begin with a letter"
        ));
    }
    Ok(text)
}

/// Name of a cluster, a node or a network.
///
/// # Errors
/// One sentence.
pub fn name(text: &str) -> Result<String, String> {
    let good = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    let first = text.starts_with(|c: char| c.is_ascii_alphanumeric());
    if !first || text.len() > NAME_MAX || !text.bytes().all(good) {
        return Err(format!(
            "{text:?} is not a name: it must have 1 to 63 letters, digits, - _ and ., and begin with a letter or digit"
        ));
    }
    Ok(text.into())
}

/// A duration with its unit. Upper case is converted, because `5M` would be five months.
///
/// # Errors
/// It is not a duration.
pub fn length(text: &str) -> Result<Duration, humantime::DurationError> {
    humantime::parse_duration(&text.to_lowercase())
}

/// A duration greater than zero: `5s`, `500ms`, `2m`, or seconds without a unit.
///
/// # Errors
/// One sentence.
pub fn limit(text: &str) -> Result<Duration, String> {
    let whole = text.parse().map(Duration::from_secs);
    match whole.or_else(|_| length(text)) {
        Ok(limit) if !limit.is_zero() => Ok(limit),
        Ok(_) | Err(_) => Err(format!("{text:?} is not a duration like 5s, 500ms or 2m")),
    }
}

/// A drain timeout: a duration, or `0s`.
///
/// # Errors
/// One sentence.
pub fn drain(text: &str) -> Result<Duration, String> {
    let whole = text.parse().map(Duration::from_secs);
    let drain = whole.or_else(|_| length(text));
    drain.map_err(|_| {
        format!("{text:?} is not a duration like 30s, 10m or 2h (0s cuts connections immediately)")
    })
}

/// How long a token is valid: a duration with its unit, or the time until a day or a moment in UTC.
///
/// # Errors
/// One sentence.
pub fn validity(text: &str) -> Result<Duration, String> {
    if text.ends_with('M') {
        return Err(format!("{text:?} could mean minutes or months: write 6min or 6months"));
    }
    let end = instant(text).or_else(|| instant(&format!("{text}T00:00")));
    let left = end.map(|end| end.duration_since(SystemTime::now()).unwrap_or_default());
    match left.or_else(|| length(text).ok()) {
        Some(valid) if valid.as_millis() > 0 => Ok(valid),
        Some(_) => Err(format!("{text:?} is not in the future")),
        None => Err(format!("{text:?} is neither a duration (12h, 90d, 1y) nor a date in UTC (2030-01-31)")),
    }
}

/// A time in UTC, with or without seconds.
#[must_use]
pub fn instant(text: &str) -> Option<SystemTime> {
    let whole = humantime::parse_rfc3339_weak(text);
    whole.or_else(|_| humantime::parse_rfc3339_weak(&format!("{text}:00"))).ok()
}

/// When something ends: a time, or a duration from now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Until(pub SystemTime);

impl Until {
    /// Milliseconds since 1970.
    #[must_use]
    pub fn unix_ms(self) -> u64 {
        let since = self.0.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }
}

impl FromStr for Until {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let now = SystemTime::now();
        let from_now = length(text).ok().and_then(|d| now.checked_add(d));
        let until = from_now.or_else(|| instant(text)).ok_or_else(|| {
            format!("{text:?} is neither a duration (30m, 2h) nor a time in UTC (2026-01-31T06:00:00Z)")
        })?;
        if until < now { Err(format!("{text:?} is in the past")) } else { Ok(Self(until)) }
    }
}

/// The address of a node on one network, `NETWORK=IP`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NetworkAddress {
    /// Name of the network.
    pub network: String,
    /// Address of the node on it.
    pub ip: IpAddr,
}

impl FromStr for NetworkAddress {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (network, ip) = text.split_once('=').ok_or_else(|| format!("{text:?} is not NETWORK=IP"))?;
        let ip = ip.parse().map_err(|_| format!("{ip:?} is not an IP address"))?;
        Ok(Self { network: name(network)?, ip })
    }
}

/// A client as `explain` takes it, `IP[:PORT]`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientAddress {
    /// Address.
    pub ip: IpAddr,
    /// Source port; 0 if not given.
    pub port: u16,
}

impl FromStr for ClientAddress {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(ip) = text.parse() {
            return Ok(Self { ip, port: 0 });
        }
        let address: SocketAddr = text.parse().map_err(|_| format!("{text:?} is not IP[:PORT]"))?;
        Ok(Self { ip: address.ip(), port: address.port() })
    }
}

/// A service as `explain` takes it, `VIP:PORT[/tcp|/udp]`; the default is TCP.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ServiceAddress {
    /// Virtual IP and port.
    pub at: SocketAddr,
    /// Transport.
    pub protocol: Protocol,
}

impl FromStr for ServiceAddress {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let named = text.rsplit_once('/').filter(|(_, protocol)| !protocol.is_empty());
        let (at, protocol) = named.unwrap_or((text, "tcp"));
        let protocol =
            Protocol::from_str(protocol, true).map_err(|_| format!("{protocol:?} is neither tcp nor udp"))?;
        let at: SocketAddr = at.parse().map_err(|_| format!("{at:?} is not VIP:PORT"))?;
        port(&at.port().to_string())?;
        Ok(Self { at, protocol })
    }
}

impl fmt::Display for ServiceAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = match self.protocol {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
        };
        write!(f, "{}/{protocol}", self.at)
    }
}
