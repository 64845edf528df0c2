//! Compares `farmd.toml` with the machine, before anything is changed.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::SystemTime;

use farm_core::{Fact, Problem};
use farm_host::Netlink;
use farm_host::links::{self, LinkInfo};
use farm_lease::socket::{LeaseSockets, refused};
use tokio::net::TcpListener;

use crate::config::Config;

/// Refuses links that differ from their configuration, and addresses and interfaces that this machine does not have.
/// Also refuses a certificate that cannot be used.
///
/// # Errors
/// The first mismatch, with the command to run next.
pub async fn check_machine(config: &Config) -> Result<(), Problem> {
    if let Some(files) = &config.https.files {
        files.ensure_current(&files.load()?, SystemTime::now())?;
    }
    farm_traffic::check_links(&config.links).await?;
    let unknown = |e: farm_host::Error| Problem::new("unknown_interface", Fact::foreign(e), "ip -brief link");
    let netlink = Netlink::open().map_err(unknown)?;
    let all = links::list(&netlink).await.map_err(unknown)?;
    if let Some(ip) = config.addresses.values().find(|ip| !has_address(&all, **ip)) {
        return Err(refused(*ip, config.ports.peer, "tcp", &io::ErrorKind::AddrNotAvailable.into()));
    }
    let listen = config.http.iter().map(SocketAddr::ip);
    let mut specific = listen.filter(|ip| !ip.is_unspecified() && !ip.is_loopback());
    if let Some(ip) = specific.find(|ip| !has_address(&all, *ip)) {
        let fact =
            format!("{ip} is not an address of this machine, but [http] listen in farmd.toml names it");
        return Err(Problem::new("address_missing", fact.into(), "ip -brief address"));
    }
    let names = config.links.iter().flat_map(|link| [&link.device, &link.filter]);
    let missing = names.into_iter().find(|name| all.iter().all(|link| link.name != **name));
    missing.map_or(Ok(()), |name| Err(unknown(farm_host::Error::NoSuchInterface(name.clone()))))
}

/// A loopback interface has every address of its subnet.
fn has_address(all: &[LinkInfo], ip: IpAddr) -> bool {
    let nets = all.iter().flat_map(|link| link.addresses.iter().map(|net| (link.loopback, net)));
    nets.into_iter().any(|(loopback, net)| net.addr() == ip || (loopback && net.contains(&ip)))
}

/// Fails early, before anything is touched, when a port is taken or an address missing.
pub async fn check_ports(config: &Config) -> Result<(), Problem> {
    LeaseSockets::bind(&config.addresses, config.ports.lease)?;
    for ip in config.addresses.values() {
        let bound = TcpListener::bind((*ip, config.ports.peer)).await;
        bound.map_err(|e| refused(*ip, config.ports.peer, "tcp", &e))?;
    }
    Ok(())
}
