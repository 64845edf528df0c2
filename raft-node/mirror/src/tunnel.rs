//! Encrypts the replication with the kernel's WireGuard (ADR 44).
//!
//! Each mirror has an interface with two private IPv6 addresses, to which its engine is bound. Both servers derive both keys
//! from the secret of the link, so they exchange nothing. Like the engine, the interface outlives the daemon.

use std::fs;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;

use farm_core::{Problem, fact};
use nix::net::if_::if_nametoindex;
use x25519_dalek::{PublicKey, StaticSecret};

use crate::Link;
use crate::error::{At, Result, failed};
use crate::netlink::{self, NESTED, attribute, text_attribute};
use crate::preflight::{has_apt, load_module, require_tool};
use crate::tool::{command, run};

/// With any interval, a server calls its peer at once. Otherwise the peer would use its old session for another 15 s.
const KEEPALIVE_SECONDS: u16 = 25;

// From `linux/wireguard.h`.
const SET_DEVICE: u8 = 1;
const DEVICE_NAME: u16 = 2;
const DEVICE_PRIVATE_KEY: u16 = 3;
const DEVICE_FLAGS: u16 = 5;
const DEVICE_PORT: u16 = 6;
const DEVICE_PEERS: u16 = 8;
const REPLACE_PEERS: u32 = 1;
const PEER_PUBLIC_KEY: u16 = 1;
const PEER_ENDPOINT: u16 = 4;
const PEER_KEEPALIVE: u16 = 5;
const PEER_ALLOWED: u16 = 9;
const ALLOWED_FAMILY: u16 = 1;
const ALLOWED_ADDRESS: u16 = 2;
const ALLOWED_PREFIX: u16 = 3;
const AF_INET: u16 = 2;
const AF_INET6: u16 = 10;

/// The interface of the mirror in `slot`, and its table in nftables.
#[must_use]
pub fn tunnel_name(slot: u16) -> String {
    format!("farmwg{slot}")
}

/// The address of each side inside the tunnel of `module`. They do not depend on a key, because firewall rules name them.
#[must_use]
pub fn tunnel_addresses(module: &str) -> [IpAddr; 2] {
    let mut octets = [0; 16];
    octets[0] = 0xfd;
    octets[1..8].copy_from_slice(&blake3::derive_key("farm-mirror-tunnel-1", module.as_bytes())[..7]);
    [1, 2].map(|host| IpAddr::V6(Ipv6Addr::from_bits(u128::from_be_bytes(octets) | host)))
}

/// Checks that this machine can encrypt a replication, and loads the module.
///
/// # Errors
/// `mirror_no_encryption`, or a missing tool.
pub fn check_encryption() -> Result<()> {
    require_tool("ip", if has_apt() { "iproute2" } else { "iproute" })?;
    require_tool("nft", "nftables")?;
    if !Path::new("/proc/sys/net/ipv6").exists() {
        let fact = fact!(
            "tunnel_no_ipv6",
            "encrypted replication needs IPv6 in the kernel; boot without ipv6.disable=1, or set private_network = true in module.toml if only trusted machines can reach the network"
        );
        return Err(Problem::new("mirror_no_encryption", fact, "cat /proc/cmdline"));
    }
    load_module("wireguard").map_err(|cause| {
        let fact = fact!(
            "tunnel_no_wireguard",
            "the kernel cannot load WireGuard, which encrypts the replication; install all its modules, or set private_network = true in module.toml if only trusted machines can reach the network ({cause})",
            cause = cause.observed()
        );
        Problem::new("mirror_no_encryption", fact, "modprobe wireguard")
    })
}

pub(crate) fn exists(slot: u16) -> bool {
    if_nametoindex(tunnel_name(slot).as_str()).is_ok()
}

/// Sets up the tunnel that `link` needs, or removes the one that it does not need. The engine must have no link.
pub(crate) fn prepare(slot: u16, link: &Link) -> Result<()> {
    let Some(endpoint) = link.endpoint else { return remove(slot) };
    let name = tunnel_name(slot);
    if !exists(slot) {
        check_encryption()?;
        tool("ip", &format!("link add {name} type wireguard"))?;
    }
    tool("nft", &rules(&name, link))?;
    let switch = format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6");
    fs::write(&switch, "0").at(&switch)?;
    tool("ip", &format!("address replace {}/64 dev {name} nodad", link.local))?;
    tool("ip", &format!("link set {name} up"))?;
    netlink::call("wireguard", SET_DEVICE, &device(&name, link, endpoint)).map_err(|error| {
        let port = link.port;
        let fact =
            fact!("tunnel_refused", "WireGuard cannot be set up on UDP port {port}: {error}", port, error);
        Problem { cure: format!("ss -uanp sport = :{port}"), ..failed(fact) }
    })
}

pub(crate) fn remove(slot: u16) -> Result<()> {
    if !exists(slot) {
        return Ok(());
    }
    let name = tunnel_name(slot);
    // A reload of the firewall may have deleted the table.
    tool("nft", &format!("add table ip6 {name}; delete table ip6 {name}"))?;
    tool("ip", &format!("link delete {name}"))
}

fn tool(program: &str, arguments: &str) -> Result<()> {
    run(command(program).args(arguments.split_whitespace())).map(drop)
}

/// Linux accepts a local address on every interface, and would send along the default route if the tunnel were deleted.
fn rules(name: &str, Link { local, peer, .. }: &Link) -> String {
    format!(
        r#"add table ip6 {name}; flush table ip6 {name};
        add chain ip6 {name} input {{ type filter hook input priority 0; }};
        add chain ip6 {name} output {{ type filter hook output priority 0; }};
        add rule ip6 {name} input ip6 daddr {local} iifname != "{name}" iifname != "lo" drop;
        add rule ip6 {name} output ip6 daddr {peer} oifname != "{name}" drop"#
    )
}

/// The peer is created again each time, because the old one would ignore a server whose clock has gone back.
fn device(name: &str, link: &Link, endpoint: IpAddr) -> Vec<u8> {
    let allowed = [
        attribute(ALLOWED_FAMILY, &AF_INET6.to_ne_bytes()),
        attribute(ALLOWED_ADDRESS, &octets(link.peer)),
        attribute(ALLOWED_PREFIX, &[128]),
    ];
    let peer = [
        attribute(PEER_PUBLIC_KEY, &public_key(&link.secret, link.peer)),
        attribute(PEER_ENDPOINT, &socket_address(endpoint, link.port)),
        attribute(PEER_KEEPALIVE, &KEEPALIVE_SECONDS.to_ne_bytes()),
        list_of_one(PEER_ALLOWED, &allowed.concat()),
    ];
    [
        text_attribute(DEVICE_NAME, name),
        attribute(DEVICE_PRIVATE_KEY, &private_key(&link.secret, link.local)),
        attribute(DEVICE_FLAGS, &REPLACE_PEERS.to_ne_bytes()),
        attribute(DEVICE_PORT, &link.port.to_ne_bytes()),
        list_of_one(DEVICE_PEERS, &peer.concat()),
    ]
    .concat()
}

fn list_of_one(kind: u16, item: &[u8]) -> Vec<u8> {
    attribute(kind | NESTED, &attribute(NESTED, item))
}

/// The key of the server that has `address` inside the tunnel.
fn private_key(secret: &[u8; 32], address: IpAddr) -> [u8; 32] {
    blake3::derive_key("farm-mirror-wireguard-1", &[secret.to_vec(), octets(address)].concat())
}

fn public_key(secret: &[u8; 32], address: IpAddr) -> [u8; 32] {
    PublicKey::from(&StaticSecret::from(private_key(secret, address))).to_bytes()
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

/// `sockaddr_in` or `sockaddr_in6`.
fn socket_address(address: IpAddr, port: u16) -> Vec<u8> {
    let (family, before, after) = if address.is_ipv4() { (AF_INET, 0, 8) } else { (AF_INET6, 4, 4) };
    let head = [family.to_ne_bytes(), port.to_be_bytes()].concat();
    [head, vec![0; before], octets(address), vec![0; after]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mirror_has_its_own_subnet_and_each_side_its_own_key() {
        let ([a, b], [other, _]) = (tunnel_addresses("db"), tunnel_addresses("mail"));
        assert!(octets(a)[0] == 0xfd && octets(a)[..15] == octets(b)[..15] && a != b);
        assert_ne!(octets(a)[..8], octets(other)[..8]);
        assert_ne!(public_key(&[1; 32], a), public_key(&[1; 32], b));
        assert_ne!(public_key(&[1; 32], a), public_key(&[2; 32], a));
    }

    #[test]
    fn an_endpoint_has_the_layout_of_the_kernel() {
        let [v4, v6] = ["192.0.2.1", "2001:db8::1"].map(|ip| socket_address(ip.parse().unwrap(), 0x1e14));
        assert_eq!((v4.len(), &v4[2..8]), (16, &[0x1e, 0x14, 192, 0, 2, 1][..]));
        assert_eq!((v6.len(), &v6[2..10]), (28, &[0x1e, 0x14, 0, 0, 0, 0, 0x20, 0x01][..]));
    }
}
