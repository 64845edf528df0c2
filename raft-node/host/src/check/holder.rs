//! Finds the program that listens on a port, which often explains why another program fails to start.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use farm_core::model::Protocol;
use farm_core::{Fact, fact};

use crate::cgroup::Cgroup;
use crate::processes::unit;

/// A TCP socket that listens, as `/proc/net/tcp` has its state (`TCP_LISTEN`, include/net/tcp_states.h).
const LISTENS: &str = "0A";
/// A UDP socket without a peer (`TCP_CLOSE`).
const UNCONNECTED: &str = "07";

/// A program that listens on a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// Where it listens.
    pub at: SocketAddr,
    /// Its name, as the kernel has it.
    pub name: String,
    /// Its process.
    pub pid: u32,
    /// The systemd unit that it belongs to, or empty.
    pub unit: String,
}

impl Holder {
    fn of(pid: u32, at: SocketAddr) -> Option<Self> {
        let name = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?.trim().to_owned();
        Some(Self { at, name, pid, unit: unit(pid).unwrap_or_default() })
    }

    /// Says which program uses the port.
    #[must_use]
    pub fn fact(&self) -> Fact {
        let Self { at, name, pid, unit } = self;
        let program = if unit.is_empty() {
            format!("{name} (pid {pid})")
        } else {
            format!("{name} (pid {pid}, {unit})")
        };
        if at.ip().is_unspecified() {
            fact!("port_held", "port {port} is in use by {program}", port = at.port(), program)
        } else {
            fact!("port_held_at", "{at} is in use by {program}", at, program)
        }
    }
}

impl Display for Holder {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.fact().fmt(f)
    }
}

/// The first program outside of the control group `own` that listens on one of these TCP ports, in the network namespace of
/// the calling thread. Reads the descriptors of all processes, so it is too slow for periodic use.
#[must_use]
pub fn holder(ports: &[u16], own: &Path) -> Option<Holder> {
    let own = Cgroup::at(own).processes().unwrap_or_default();
    ports.iter().find_map(|port| {
        let sockets = listening(*port);
        let mut others = processes().filter(|pid| !own.contains(pid) && !sockets.is_empty());
        let (pid, at) = others.find_map(|pid| Some((pid, has_one(pid, &sockets)?)))?;
        Holder::of(pid, at)
    })
}

/// The first program that has a socket at each of `addresses`. As slow as [`holder`], however many they are.
#[must_use]
pub fn holders(protocol: Protocol, addresses: &BTreeSet<SocketAddr>) -> Vec<Holder> {
    let mut sockets = bound(protocol);
    sockets.retain(|_, at| addresses.contains(&SocketAddr::new(at.ip().to_canonical(), at.port())));
    let mut found = Vec::new();
    for pid in processes() {
        while let Some(at) =
            Some(&sockets).filter(|left| !left.is_empty()).and_then(|left| has_one(pid, left))
        {
            sockets.retain(|_, other| *other != at);
            found.extend(Holder::of(pid, SocketAddr::new(at.ip().to_canonical(), at.port())));
        }
    }
    found
}

/// Descriptors of sockets that listen on the port, as links in `/proc/PID/fd` name them, and where they do.
fn listening(port: u16) -> BTreeMap<String, SocketAddr> {
    bound(Protocol::Tcp).into_iter().filter(|(_, at)| at.port() == port).collect()
}

/// The same for all ports of a protocol.
fn bound(protocol: Protocol) -> BTreeMap<String, SocketAddr> {
    let (tables, state) = match protocol {
        Protocol::Tcp => (["tcp", "tcp6"], LISTENS),
        Protocol::Udp => (["udp", "udp6"], UNCONNECTED),
    };
    let tables = tables.map(|table| fs::read_to_string(format!("/proc/thread-self/net/{table}")));
    let sockets = tables.iter().flatten().flat_map(|table| table.lines().skip(1));
    sockets.filter_map(|line| listens(line, state)).collect()
}

/// Columns of proc_pid_net(5): number, local address, remote address, state, …, inode.
fn listens(line: &str, wanted: &str) -> Option<(String, SocketAddr)> {
    let mut columns = line.split_whitespace();
    let (ip, port) = columns.nth(1)?.rsplit_once(':')?;
    columns.nth(1).filter(|state| *state == wanted)?;
    let inode = columns.nth(5)?;
    Some((format!("socket:[{inode}]"), SocketAddr::new(address(ip)?, u16::from_str_radix(port, 16).ok()?)))
}

/// As the kernel prints one: words of 32 bits in the order of the machine.
fn address(text: &str) -> Option<IpAddr> {
    let word = |at: usize| Some(u32::from_str_radix(text.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    if text.len() == 8 {
        return Some(word(0)?.into());
    }
    let mut bytes = [0; 16];
    for (at, part) in bytes.as_chunks_mut::<4>().0.iter_mut().enumerate() {
        part.copy_from_slice(&word(at * 8)?);
    }
    Some(bytes.into())
}

/// In the order of their numbers, so that the first process of a program comes before those that it has started.
fn processes() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids: BTreeSet<u32> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    pids.into_iter()
}

/// The address on which it listens; `None` if the process has ended.
fn has_one(pid: u32, sockets: &BTreeMap<String, SocketAddr>) -> Option<SocketAddr> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let mut targets = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok());
    targets.find_map(|target| sockets.get(target.to_str()?).copied())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_program_that_listens_is_named_and_one_that_does_not_is_not() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let at = listener.local_addr().unwrap();
        let found = holder(&[at.port()], Path::new("/no/group")).expect("somebody listens");
        assert_eq!((found.at, found.pid), (at, std::process::id()));
        drop(listener);
        assert_eq!(holder(&[at.port()], Path::new("/no/group")), None);
    }

    #[test]
    fn it_says_where_and_what_to_stop() {
        let holder = |at: &str, unit: &str| {
            Holder { at: at.parse().unwrap(), name: "nginx".into(), pid: 7, unit: unit.into() }.to_string()
        };
        assert_eq!(
            holder("0.0.0.0:80", "nginx.service"),
            "port 80 is in use by nginx (pid 7, nginx.service)"
        );
        assert_eq!(holder("[::]:80", ""), "port 80 is in use by nginx (pid 7)");
        assert_eq!(holder("10.0.0.1:80", ""), "10.0.0.1:80 is in use by nginx (pid 7)");
    }

    #[test]
    fn only_sockets_that_listen_on_the_port_count() {
        let line = |local: &str, state: &str| {
            format!(
                "   0: {local} 00000000:0000 {state} 00000000:00000000 00:00000000 00000000     0        0 4711 1 0 100 0 0 10 0"
            )
        };
        let word = u32::from_ne_bytes([192, 0, 2, 1]);
        let (socket, at) = listens(&line(&format!("{word:08X}:0050"), "0A"), LISTENS).unwrap();
        assert_eq!((socket.as_str(), at), ("socket:[4711]", "192.0.2.1:80".parse().unwrap()));
        let six = listens(&line("00000000000000000000000000000000:0050", "0A"), LISTENS).unwrap();
        assert_eq!(six.1, "[::]:80".parse().unwrap());
        assert_eq!(listens(&line("00000000:0050", "01"), LISTENS), None);
        assert_eq!(listens(&line("00000000:0051", "0A"), LISTENS).unwrap().1.port(), 81);
        assert_eq!(listens("", LISTENS), None);
    }
}
