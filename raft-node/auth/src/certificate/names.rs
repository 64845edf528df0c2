//! The names in a certificate, and the name constraints of an authority (RFC 5280 §4.2.1.10).

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use farm_core::{Fact, fact};
use rcgen::{CidrSubnet, GeneralSubtree, NameConstraints};
use rustls::pki_types::DnsName;

/// An authority covers the network of this size around each address, because the next server is usually there.
const PREFIX_V4: u8 = 24;
const PREFIX_V6: u8 = 64;

/// What clients may call a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServerNames {
    /// In lower case, without a final dot.
    pub dns: BTreeSet<String>,
    /// IP addresses.
    pub addresses: BTreeSet<IpAddr>,
}

impl ServerNames {
    /// Adds a host name or an address.
    ///
    /// # Errors
    /// The rest of a sentence that begins with `text`.
    pub fn add(&mut self, text: &str) -> Result<(), Fact> {
        let name = text.trim().trim_end_matches('.').to_ascii_lowercase();
        match name.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) if ip.is_unspecified() || ip.is_multicast() => {
                return Err(fact!("host_not_unicast", "is not an address of one node"));
            }
            Ok(ip) => self.addresses.insert(ip),
            Err(_) if DnsName::try_from(name.as_str()).is_ok() => self.dns.insert(name),
            Err(_) if !name.is_ascii() => {
                return Err(fact!("host_not_ascii", "must be written in its ASCII form (xn--…)"));
            }
            Err(_) => {
                return Err(fact!(
                    "host_malformed",
                    "must be one host name or address, without https://, a port or *"
                ));
            }
        };
        Ok(())
    }

    /// The names for a client that asks for `name`: that one if this server has it, otherwise the addresses.
    ///
    /// A client refuses a certificate if any of its names is outside the constraints. With separate certificates, an older copy
    /// of the authority still accepts the address of a server whose name is new.
    #[must_use]
    pub fn asked_for(&self, name: Option<&str>) -> Self {
        match name.and_then(|name| self.dns.get(name.trim_end_matches('.'))) {
            Some(name) => Self { dns: [name.clone()].into(), ..Self::default() },
            None => Self { addresses: self.addresses.clone(), ..Self::default() },
        }
    }
}

/// What an authority may certify: networks, names with a dot and all names below them, and names without a dot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Scope(ServerNames);

impl Default for Scope {
    /// One name of each kind, because a kind without a constraint would be permitted without limit.
    fn default() -> Self {
        let loopback = network(Ipv4Addr::LOCALHOST.into()).0;
        Self(ServerNames { dns: ["localhost".into()].into(), addresses: [loopback].into() })
    }
}

impl Scope {
    /// This scope and what it lacks of `names`.
    pub(super) fn with(&self, names: &ServerNames) -> Self {
        let mut wider = self.0.clone();
        let is_covered = |name: &str| self.0.dns.iter().any(|own| own.contains('.') && is_below(name, own));
        wider.dns.extend(names.dns.iter().filter(|name| !is_covered(name)).cloned());
        wider.addresses.extend(names.addresses.iter().map(|ip| network(*ip).0));
        Self(wider)
    }

    pub(super) fn constraints(&self) -> NameConstraints {
        let ServerNames { dns, addresses } = &self.0;
        let networks = addresses.iter().map(|ip| CidrSubnet::from_addr_prefix(*ip, network(*ip).1));
        let names = dns.iter().cloned().map(GeneralSubtree::DnsName);
        // A server that is called "app" must not permit the top-level domain of that name.
        let hosts =
            dns.iter().filter(|own| !own.contains('.') && !dns.iter().any(|name| is_below(name, own)));
        NameConstraints {
            permitted_subtrees: names.chain(networks.map(GeneralSubtree::IpAddress)).collect(),
            excluded_subtrees: hosts.map(|host| GeneralSubtree::DnsName(format!(".{host}"))).collect(),
        }
    }

    /// Names and networks, separated by spaces.
    pub(super) fn to_text(&self) -> String {
        let networks = self.0.addresses.iter().map(IpAddr::to_string);
        self.0.dns.iter().cloned().chain(networks).collect::<Vec<_>>().join(" ")
    }

    pub(super) fn from_text(text: &str) -> Self {
        let mut scope = Self::default();
        for word in text.split(' ') {
            match word.parse() {
                Ok(network) => scope.0.addresses.insert(network),
                Err(_) => scope.0.dns.insert(word.to_owned()),
            };
        }
        scope
    }
}

fn is_below(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'))
}

fn network(ip: IpAddr) -> (IpAddr, u8) {
    match ip {
        IpAddr::V4(ip) => ((ip & Ipv4Addr::from_bits(!(u32::MAX >> PREFIX_V4))).into(), PREFIX_V4),
        IpAddr::V6(ip) => ((ip & Ipv6Addr::from_bits(!(u128::MAX >> PREFIX_V6))).into(), PREFIX_V6),
    }
}
