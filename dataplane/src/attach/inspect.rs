//! Read-only inspection of an interface. It does not lock the pins, so it works while a daemon runs.

use std::io;
use std::path::Path;

use aya::programs::links::{FdLink, PinnedLink};

use super::link::{is_native, lacks_native_jumbo, pin_name, program_name};
use super::{AttachError, XdpMode};
use crate::interface::{Bound, Interface, Netlink, driver};
use crate::kernel;

/// An interface as the filter meets it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Inspected {
    /// The name that `ethtool -i` shows; empty if unknown.
    pub driver: String,
    /// Whether the filter is, or would be, run by the driver.
    pub native: bool,
    /// The XDP programs that are there.
    pub programs: Vec<Attached>,
    /// For a veth: what is at its other end.
    pub other_end: Option<OtherEnd>,
    /// What this kernel cannot do on the interface.
    pub unsupported: Option<Unsupported>,
}

/// What an older kernel cannot do with the filter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unsupported {
    /// Jumbo frames in native mode: see [`kernel::has_frags`].
    NativeJumbo {
        /// The MTU of the interface.
        mtu: u32,
    },
    /// Flood mode with a filter in generic mode: see [`kernel::floods_in_generic_mode`].
    GenericFlood,
}

/// An XDP program on an interface.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Attached {
    /// The kernel's id.
    pub id: u32,
    /// `name …`, or why it is not known.
    pub name: String,
    /// Run by the driver.
    pub native: bool,
    /// Put there by this node's daemon.
    pub own: bool,
}

/// The other end of a veth.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OtherEnd {
    /// In this network namespace.
    Here {
        /// Its name.
        name: String,
        /// Whether it has an XDP program.
        program: bool,
    },
    /// In another network namespace: it cannot be looked at from here.
    Elsewhere,
}

/// What is on the interface `name` of the network namespace of the calling thread; `None` without such an interface.
///
/// # Errors
/// [`AttachError::Netlink`].
pub fn inspect(pin_dir: &Path, name: &str, mode: XdpMode) -> Result<Option<Inspected>, AttachError> {
    let mut netlink = Netlink::open().map_err(AttachError::Netlink)?;
    let Some(interface) = netlink.by_name(name).map_err(AttachError::Netlink)? else { return Ok(None) };
    let own = own_program(pin_dir, interface.ifindex);
    let attached = |id: &u32| Attached {
        id: *id,
        name: program_name(*id),
        native: interface.native.contains(id),
        own: own == Some(*id),
    };
    let programs: Vec<Attached> = interface.programs.iter().map(attached).collect();
    let present = programs.iter().find(|program| program.own).map(|program| program.native);
    let driver = driver(name).unwrap_or_default();
    let other_end = if driver == "veth" { other_end(&mut netlink, &interface) } else { Ok(None) };
    let native = present.unwrap_or_else(|| is_native(&interface, mode));
    Ok(Some(Inspected {
        native,
        unsupported: unsupported(&interface, native, mode),
        driver,
        programs,
        other_end: other_end.map_err(AttachError::Netlink)?,
    }))
}

fn unsupported(interface: &Interface, native: bool, mode: XdpMode) -> Option<Unsupported> {
    if mode == XdpMode::Native && lacks_native_jumbo(interface) {
        return Some(Unsupported::NativeJumbo { mtu: interface.mtu });
    }
    (!native && !kernel::floods_in_generic_mode()).then_some(Unsupported::GenericFlood)
}

/// The program of the pinned link; a pin that cannot be read tells nothing.
fn own_program(pin_dir: &Path, ifindex: u32) -> Option<u32> {
    let link = PinnedLink::from_pin(pin_dir.join(pin_name(ifindex))).ok()?;
    Some(FdLink::from(link).info().ok()?.program_id())
}

fn other_end(netlink: &mut Netlink, interface: &Interface) -> io::Result<Option<OtherEnd>> {
    Ok(match interface.bound {
        None => None,
        Some(Bound::Elsewhere) => Some(OtherEnd::Elsewhere),
        Some(Bound::Here(ifindex)) => netlink
            .by_index(ifindex)?
            .map(|end| OtherEnd::Here { program: !end.programs.is_empty(), name: end.name }),
    })
}
