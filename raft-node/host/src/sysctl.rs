//! Sets and restores the sysctls that keep a virtual IP on `lo` from corrupting the neighbours' ARP caches.
//!
//! The kernel takes the maximum of `all` and the device, so both are raised, and never lowered: an
//! administrator may have chosen more.
//!
//! IPv6 needs no counterpart of the ARP settings. The kernel answers a solicitation only for an address of the incoming
//! link, and sends its own only from an address of the outgoing link, or else the link-local one. An address on `lo` is
//! neither (`ndisc_recv_ns` and `ndisc_solicit` in `net/ipv6/ndisc.c`). The exception is `proxy_ndp` with a proxy entry
//! for the virtual IP, which is never configured by accident.

use std::path::{Path, PathBuf};
use std::{fs, io};

use farm_core::fact;
use nix::net::if_::if_nametoindex;

use crate::Error;

const IPV4: &str = "/proc/sys/net/ipv4/conf";
const IPV6: &str = "/proc/sys/net/ipv6/conf";

/// The settings, where they are, and their least values.
const WANTED: [(&str, &str, u32); 3] = [
    // Otherwise the kernel's own requests name the virtual IP as their sender and draw every
    // client's entry to this node.
    (IPV4, "arp_announce", 2),
    // Second line behind the filter: without it every node would answer for the virtual IP.
    (IPV4, "arp_ignore", 1),
    // Without it, peers reply to this node's old MAC for half a minute after a change, and it considers them
    // unreachable. With IPv4 they learn the new MAC from its requests.
    (IPV6, "ndisc_notify", 1),
];

/// One setting that was changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The file below `/proc/sys`.
    pub path: PathBuf,
    /// The value found.
    pub before: u32,
    /// The value written.
    pub after: u32,
}

/// What [`prepare`] changed, for [`Restore::restore`]; plain values, so that a caller may keep it
/// beyond its own life. Where two interfaces are prepared, restore in reverse order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[must_use = "the changes can only be undone with it"]
pub struct Restore {
    /// In the order in which they were made; empty if all was as it should be.
    pub changes: Vec<Change>,
}

/// Raises the settings for all devices and for `ifname`. What is done stays done if a later step fails; call again after
/// the cure.
///
/// # Errors
/// [`Error::NoSuchInterface`]; [`Error::System`] when `/proc/sys` is read-only or root lacks.
pub fn prepare(ifname: &str) -> Result<Restore, Error> {
    // Also keeps paths like `../lo` out: no interface has such a name.
    if_nametoindex(ifname).map_err(|_| Error::NoSuchInterface(ifname.into()))?;
    let mut restore = Restore::default();
    for device in ["all", ifname] {
        // A kernel may be without IPv6.
        let there = WANTED.iter().filter(|(family, ..)| *family == IPV4 || Path::new(family).exists());
        for (family, name, least) in there {
            restore.changes.extend(raise(Path::new(family).join(device).join(name), *least)?);
        }
    }
    Ok(restore)
}

/// Makes the check of source addresses loose on `ifname`, whatever is set for all devices. It is not restored, so this is
/// for Farm's own devices.
pub(crate) fn loosen_source_check(ifname: &str) -> Result<(), Error> {
    raise(Path::new(IPV4).join(ifname).join("rp_filter"), 2).map(drop)
}

/// `arp_announce` and `arp_ignore` as they are in force for `ifname`.
///
/// # Errors
/// [`Error::NoSuchInterface`]; [`Error::System`] when `/proc/sys` cannot be read.
pub fn in_force(ifname: &str) -> Result<[u32; 2], Error> {
    if_nametoindex(ifname).map_err(|_| Error::NoSuchInterface(ifname.into()))?;
    let both = |name: &str| {
        let [all, own] = ["all", ifname].map(|device| read(&Path::new(IPV4).join(device).join(name)));
        Ok::<u32, Error>(all?.max(own?))
    };
    Ok([both("arp_announce")?, both("arp_ignore")?])
}

impl Restore {
    /// Undoes [`prepare`] in reverse order. Skips values that have changed since, and devices that are gone.
    ///
    /// # Errors
    /// [`Error::System`] for the first setting that cannot be written.
    pub fn restore(self) -> Result<(), Error> {
        self.changes.iter().rev().try_for_each(put_back)
    }
}

fn raise(path: PathBuf, least: u32) -> Result<Option<Change>, Error> {
    let before = read(&path)?;
    if before >= least {
        return Ok(None);
    }
    write(&path, least)?;
    Ok(Some(Change { path, before, after: least }))
}

fn put_back(change: &Change) -> Result<(), Error> {
    match read(&change.path) {
        Ok(now) if now == change.after => write(&change.path, change.before),
        Ok(_) => Ok(()),
        Err(e) if e.errno() == Some(nix::errno::Errno::ENOENT) => Ok(()),
        Err(e) => Err(e),
    }
}

fn read(path: &Path) -> Result<u32, Error> {
    let text = fs::read_to_string(path).map_err(|e| failed("read", path, e))?;
    text.trim().parse().map_err(|_| Error::Malformed {
        action: format!("read {}", path.display()).into(),
        detail: fact!("host_not_a_number", "`{text}` is not a number", text = text.trim()).into(),
    })
}

fn write(path: &Path, value: u32) -> Result<(), Error> {
    fs::write(path, value.to_string()).map_err(|e| failed("write", path, e))
}

fn failed(verb: &str, path: &Path, source: io::Error) -> Error {
    Error::system(format!("{verb} {}", path.display()), source)
}
