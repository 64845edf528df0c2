//! The section `[http]` of `farmd.toml`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use farm_auth::certificate::{PemFiles, ServerNames};
use farm_core::{Fact, fact};
use serde::Deserialize;

/// The keys as they are written.
#[derive(Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct HttpSection {
    pub(crate) listen: Option<Vec<IpAddr>>,
    pub(crate) names: Vec<String>,
    pub(crate) certificate: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    open: Option<bool>,
}

/// What applies to both ports for clients.
#[derive(Debug, Clone)]
pub struct Https {
    /// What clients may call this node.
    pub names: ServerNames,
    /// The operator's own certificate.
    pub files: Option<PemFiles>,
    /// Overrides `farmctl access open` and `close` on this node.
    pub open: Option<bool>,
    /// The keys from which this was derived.
    pub section: HttpSection,
}

impl HttpSection {
    /// Returns the addresses of the HTTP server, and the other settings.
    pub(crate) fn check(
        self,
        node: &str,
        addresses: &BTreeMap<String, IpAddr>,
        port: u16,
    ) -> Result<(Vec<SocketAddr>, Https), Fact> {
        let section = self.clone();
        // A set, because two networks may share an address, and a test setup may use 127.0.0.1.
        let mut addresses: BTreeSet<IpAddr> =
            addresses.values().copied().chain([Ipv4Addr::LOCALHOST.into()]).collect();
        let listen = check_listen(self.listen.unwrap_or_else(|| addresses.iter().copied().collect()), port)?;
        addresses.extend(listen.iter().map(SocketAddr::ip).filter(|ip| !ip.is_unspecified()));
        let mut names = ServerNames { addresses, dns: BTreeSet::new() };
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        for name in ["localhost", node, &host] {
            // No client can use a name that is not valid in the DNS.
            let _ = names.add(name);
        }
        for name in &self.names {
            names.add(name).map_err(|why| {
                fact!("http_name_wrong", "[http] names: {name} {why}", name = format!("{name:?}"), why)
            })?;
        }
        Ok((
            listen,
            Https { names, files: check_files(self.certificate, self.key)?, open: self.open, section },
        ))
    }
}

fn check_listen(listen: Vec<IpAddr>, port: u16) -> Result<Vec<SocketAddr>, Fact> {
    for (at, ip) in listen.iter().enumerate() {
        if ip.is_multicast() {
            return Err(fact!(
                "http_listen_multicast",
                "[http] listen: {ip} is not an address of one node",
                ip
            ));
        }
        if listen[..at].contains(ip) {
            return Err(fact!("http_listen_twice", "[http] listen: {ip} is given twice", ip));
        }
    }
    Ok(listen.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
}

fn check_files(certificate: Option<PathBuf>, key: Option<PathBuf>) -> Result<Option<PemFiles>, Fact> {
    for (name, path) in [("certificate", &certificate), ("key", &key)] {
        // The value is not repeated, because it may be the key itself.
        if path.as_ref().is_some_and(|path| path.is_relative()) {
            return Err(fact!(
                "http_path_relative",
                "[http] {name}: use the absolute path of a file; ~ and $ are not expanded",
                name
            ));
        }
    }
    match (certificate, key) {
        (Some(certificate), key) => {
            Ok(Some(PemFiles { key: key.unwrap_or_else(|| certificate.clone()), certificate }))
        }
        (None, Some(_)) => {
            Err(fact!("http_key_alone", "[http] key is set, but [http] certificate is missing"))
        }
        (None, None) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str) -> Result<Https, Fact> {
        toml::from_str::<HttpSection>(text)
            .unwrap()
            .check("node1", &BTreeMap::new(), 9010)
            .map(|(_, https)| https)
    }

    #[test]
    fn names_are_normalized() {
        let names = check("listen = ['::', '192.0.2.1']\nnames = [' Farm.Example.ORG.', '[2001:db8::1]']")
            .unwrap()
            .names;
        assert!(["farm.example.org", "node1", "localhost"].iter().all(|name| names.dns.contains(*name)));
        assert_eq!(format!("{:?}", names.addresses), "{127.0.0.1, 192.0.2.1, 2001:db8::1}");
    }

    #[test]
    fn each_mistake_is_named() {
        for name in
            ["https://a.example", "a.example:9010", "*.example.org", "büro.example", "a, b", "", "0.0.0.0"]
        {
            assert!(check(&format!("names = ['{name}']")).unwrap_err().contains(&format!("{name:?}")));
        }
        assert!(check("key = '/a'").unwrap_err().contains("certificate is missing"));
        assert!(check("certificate = '~/a'").unwrap_err().contains("absolute"));
    }
}
