//! Interfaces and the addresses on them.

use std::net::IpAddr;
use std::time::Duration;

use farm_core::{Fact, fact};

use super::{Found, Limit, bad, unknown};
use crate::links::{self, Configured, LinkInfo, Usability};
use crate::probe::address_in_use;
use crate::{Error, Netlink};

/// How long to listen. Hosts that have an address answer within milliseconds; three probes are spread over this time, in
/// case one is lost.
const PROBE: Duration = Duration::from_secs(1);

/// The link on which to ask whether another host has an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AskOn {
    /// The link that has it; where that is `lo`, the link whose subnet it is in.
    ItsLink,
    /// The link with this name.
    Link(String),
}

/// What this host has.
struct Host {
    links: Vec<LinkInfo>,
    addresses: Vec<Configured>,
}

impl Host {
    async fn look(limit: Limit) -> Found<Self> {
        let look = async {
            let netlink = Netlink::open()?;
            let (links, addresses) = (links::list(&netlink).await?, links::addresses(&netlink).await?);
            Ok::<_, Error>(Self { links, addresses })
        };
        match tokio::time::timeout_at(limit.ends, look).await {
            Ok(Ok(host)) => Ok(host),
            Ok(Err(error)) => unknown(error.to_string()),
            Err(_) => unknown(fact!(
                "interfaces_not_listed",
                "the kernel did not list the interfaces within {limit}",
                limit
            )),
        }
    }

    fn link(&self, name: &str) -> Found<&LinkInfo> {
        let found = self.links.iter().find(|link| link.name == name);
        found.map_or_else(|| bad(fact!("interface_missing", "there is no interface {name}", name)), Ok)
    }

    fn name(&self, ifindex: u32) -> String {
        let found = self.links.iter().find(|link| link.ifindex == ifindex);
        found.map_or_else(|| format!("interface {ifindex}"), |link| link.name.clone())
    }

    /// The address where it is ready for use, on `only` or on any link.
    fn holder(&self, ip: IpAddr, only: Option<&LinkInfo>) -> Found<&Configured> {
        let on = |configured: &&Configured| only.is_none_or(|link| link.ifindex == configured.ifindex);
        let held: Vec<&Configured> = self.addresses.iter().filter(|held| held.ip == ip).filter(on).collect();
        if let Some(ready) = held.iter().find(|held| held.usability == Usability::Ready) {
            return Ok(ready);
        }
        match (held.first(), only) {
            (Some(held), _) => bad(useless(held, &self.name(held.ifindex))),
            (None, Some(link)) => bad(fact!(
                "interface_lacks_address",
                "interface {name} does not have the address {ip}",
                name = link.name,
                ip
            )),
            (None, None) => {
                bad(fact!("address_absent", "no interface of this host has the address {ip}", ip))
            }
        }
    }

    /// The link on which to probe for the address `held`.
    fn asked(&self, held: &Configured, on: &AskOn) -> Found<&LinkInfo> {
        let ip = held.ip;
        match on {
            AskOn::Link(name) => self.link(name),
            AskOn::ItsLink => {
                let own = self.links.iter().find(|link| link.ifindex == held.ifindex && !link.loopback);
                let link = own.or_else(|| links::covering(&self.links, ip));
                link.map_or_else(
                    || {
                        unknown(fact!(
                            "address_in_no_subnet",
                            "no interface has {ip} in its subnet, so other hosts cannot be checked for it",
                            ip
                        ))
                    },
                    Ok,
                )
            }
        }
    }
}

fn useless(held: &Configured, name: &str) -> Fact {
    let ip = held.ip;
    match held.usability {
        Usability::Ready => fact!("address_ready", "the address {ip} on interface {name} is ready", ip, name),
        Usability::Tentative => {
            fact!(
                "address_tentative",
                "the address {ip} on interface {name} is not ready: the kernel is still checking that it is unique",
                ip,
                name
            )
        }
        Usability::Duplicate => {
            fact!(
                "address_disabled",
                "the address {ip} on interface {name} cannot be used: the kernel found another host that has it",
                ip,
                name
            )
        }
    }
}

pub(super) async fn interface(name: &str, address: Option<IpAddr>, limit: Limit) -> Found {
    let host = Host::look(limit).await?;
    let link = host.link(name)?;
    carries(link)?;
    match address {
        Some(ip) => host.holder(ip, Some(link)).map(|_| ()),
        None => Ok(()),
    }
}

fn carries(link: &LinkInfo) -> Found {
    match (link.up, link.carrier) {
        (false, _) => bad(fact!("interface_down", "interface {name} is down", name = link.name)),
        (true, false) => {
            bad(fact!("interface_no_carrier", "interface {name} has no carrier", name = link.name))
        }
        (true, true) => Ok(()),
    }
}

pub(super) async fn address(ip: IpAddr, unique: Option<&AskOn>, limit: Limit) -> Found {
    let host = Host::look(limit).await?;
    let held = host.holder(ip, None)?;
    let Some(on) = unique else { return Ok(()) };
    let link = host.asked(held, on)?;
    carries(link).or_else(|_| {
        unknown(fact!(
            "address_not_probed",
            "other hosts cannot be checked for {ip}: interface {name} is down",
            ip,
            name = link.name
        ))
    })?;
    match address_in_use(link.ifindex, link.mac, ip, PROBE.min(limit.left())).await {
        Ok(None) => Ok(()),
        Ok(Some([a, b, c, d, e, f])) => {
            let who = format!("{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{f:02x}");
            bad(fact!(
                "address_duplicate",
                "the address {ip} is in use by another host too: {who} on interface {name}",
                ip,
                who,
                name = link.name
            ))
        }
        Err(error) => unknown(error.to_string()),
    }
}
