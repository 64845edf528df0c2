//! Links: one per interface, pinned as `link-<ifindex>`.

use std::io;

use aya::programs::links::{FdLink, LinkError, PinnedLink};
use aya::programs::xdp::{XdpLink, XdpMode as KernelMode};
use aya::programs::{ProgramError, Xdp, loaded_programs};

use super::{AttachError, XdpMode};
use crate::bpf;
use crate::bpffs::PinDir;
use crate::hop;
use crate::interface::{Interface, driver};
use crate::kernel;
use crate::object::{Buffers, Object};

/// Name prefix of pinned links.
pub(super) const PREFIX: &str = "link-";

/// Drivers whose native XDP was used for years with XDP_TX, and which refuse what they cannot do instead of
/// dropping frames. Not veth (checksums are lost on XDP_TX), not tun/tap, not virtio (it disables offloads).
const SOUND: [&str; 5] = ["ixgbe", "i40e", "ice", "igb", "mlx5_core"];

pub(super) fn pin_name(ifindex: u32) -> String {
    format!("{PREFIX}{ifindex}")
}

/// An interface and what is on it.
pub(super) struct Place {
    interface: Interface,
    standing: Standing,
}

enum Standing {
    /// Nothing is attached and nothing pinned.
    Free,
    /// A pinned link of ours is in force.
    Ours(PinnedLink),
    /// A pinned link whose device is gone, or that was detached by force.
    Dead,
}

/// Looks at every interface before anything is changed.
pub(super) fn survey(pins: &PinDir, interfaces: &[Interface]) -> Result<Vec<Place>, AttachError> {
    let look = |interface: &Interface| {
        Ok(Place { interface: interface.clone(), standing: standing(pins, interface)? })
    };
    interfaces.iter().map(look).collect()
}

fn standing(pins: &PinDir, interface: &Interface) -> Result<Standing, AttachError> {
    let name = pin_name(interface.ifindex);
    let pinned = open(pins, &name)?;
    let ours = pinned.as_ref().map(|(_, program)| *program);
    if let Some(id) = interface.programs.iter().find(|id| Some(**id) != ours) {
        return Err(AttachError::Foreign {
            interface: interface.name.clone(),
            id: *id,
            name: program_name(*id),
        });
    }
    Ok(match pinned {
        None => Standing::Free,
        Some((link, _)) if !interface.programs.is_empty() => Standing::Ours(link),
        Some(_) => Standing::Dead,
    })
}

/// The pinned link of that name, with the id of its program.
fn open(pins: &PinDir, name: &str) -> Result<Option<(PinnedLink, u32)>, AttachError> {
    let fail = |error: LinkError| AttachError::Pin { pin: name.to_owned(), error: io::Error::other(error) };
    if !pins.pin(name).exists() {
        return Ok(None);
    }
    let info = FdLink::from(PinnedLink::from_pin(pins.pin(name)).map_err(fail)?).info().map_err(fail)?;
    let link = PinnedLink::from_pin(pins.pin(name)).map_err(fail)?;
    Ok(Some((link, info.program_id())))
}

/// Puts the program of `object` in force everywhere.
pub(super) fn put_all(
    pins: &PinDir,
    object: &mut Object,
    places: Vec<Place>,
    mode: XdpMode,
) -> Result<(), AttachError> {
    for Place { interface, standing } in places {
        let name = pin_name(interface.ifindex);
        match standing {
            Standing::Ours(link) => replace(object.program()?, link, &interface)?,
            Standing::Free => attach(pins, object.program()?, &interface, mode)?,
            Standing::Dead => {
                pins.unpin(&name).map_err(|error| AttachError::Pin { pin: name, error })?;
                attach(pins, object.program()?, &interface, mode)?;
            }
        }
    }
    Ok(())
}

/// Replaces the program of a living link in one step: no frame passes without a program.
fn replace(program: &mut Xdp, link: PinnedLink, interface: &Interface) -> Result<(), AttachError> {
    let refused = |error| failed(interface, "its pinned", error);
    let link = XdpLink::try_from(FdLink::from(link)).map_err(|error| refused(unusable(error)))?;
    // Only the pin may hold the link. With a descriptor, the filter would outlive a deleted pin, and stay unpinned.
    program.attach_to_link(link).and_then(|id| program.take_link(id)).map(drop).map_err(refused)
}

fn attach(pins: &PinDir, program: &mut Xdp, interface: &Interface, mode: XdpMode) -> Result<(), AttachError> {
    let (link, word) = attach_in(program, interface, modes(interface, mode))?;
    // On a kernel without XDP links, aya attaches by netlink. Such an attachment has no owner and cannot be pinned. The
    // conversion rejects it, and dropping it detaches the program.
    let link = FdLink::try_from(link).map_err(|error| failed(interface, word, unusable(error)))?;
    let name = pin_name(interface.ifindex);
    // The descriptor may be closed from here on: the pin holds the link.
    link.pin(pins.pin(&name))
        .map(drop)
        .map_err(|error| AttachError::Pin { pin: name, error: io::Error::other(error) })
}

/// Attaches in the first of `modes` that is not refused; says which. Drivers refuse native mode with frames or offloads that
/// they cannot combine with it: ixgbe jumbo frames, mlx5 LRO.
fn attach_in(
    program: &mut Xdp,
    interface: &Interface,
    modes: &[Mode],
) -> Result<(XdpLink, &'static str), AttachError> {
    let mut modes = modes.iter();
    loop {
        let (kernel_mode, word) = *modes.next().expect("the last mode returns");
        let attached = program.attach(interface.ifindex, kernel_mode);
        match attached.and_then(|id| program.take_link(id)).map_err(|error| failed(interface, word, error)) {
            Err(error) if modes.len() > 0 => tracing::warn!(%error, "trying the next mode"),
            attached => return attached.map(|link| (link, word)),
        }
    }
}

/// Detaches a pinned link, whether or not its device still exists, and removes the pin.
pub(super) fn detach(pins: &PinDir, name: &str) -> io::Result<()> {
    bpf::detach_link(&pins.pin(name))?;
    pins.unpin(name)
}

fn unusable(error: LinkError) -> ProgramError {
    ProgramError::IOError(io::Error::other(error))
}

/// How the kernel attaches, and the word for it.
type Mode = (KernelMode, &'static str);

const NATIVE: Mode = (KernelMode::Driver, "native");
const GENERIC: Mode = (KernelMode::Skb, "generic");

/// Those to be tried, in this order.
fn modes(interface: &Interface, mode: XdpMode) -> &'static [Mode] {
    // A device without a driver to ask (a bridge, a tunnel) is no network card.
    let is_sound = || driver(&interface.name).is_ok_and(|driver| SOUND.contains(&driver.as_str()));
    match mode {
        _ if interface.name == hop::DEVICE => &[GENERIC],
        XdpMode::Native => &[NATIVE],
        XdpMode::Auto if is_sound() && !lacks_native_jumbo(interface) => &[NATIVE, GENERIC],
        XdpMode::Auto | XdpMode::Generic => &[GENERIC],
    }
}

/// Whether the driver is to run the filter, unless it refuses.
pub(super) fn is_native(interface: &Interface, mode: XdpMode) -> bool {
    modes(interface, mode).iter().any(|(_, word)| *word == NATIVE.1)
}

/// The form of the one program that runs on all `interfaces`. A driver decides it, because it may need several buffers.
pub(super) fn buffers(interfaces: &[Interface], mode: XdpMode) -> Buffers {
    // An attached filter keeps its mode.
    let runs_in_driver = |interface: &Interface| {
        if interface.programs.is_empty() { is_native(interface, mode) } else { !interface.native.is_empty() }
    };
    if interfaces.iter().any(runs_in_driver) { Buffers::native() } else { Buffers::generic() }
}

/// Whether native mode is refused for interfaces of this driver. The ports of a bond would run the filter, which takes their
/// frames for those of another network.
#[must_use]
pub fn refuses_native(driver: &str) -> bool {
    driver == "bonding"
}

/// Whether the interface has jumbo frames, and the kernel cannot filter those in native mode.
pub(super) fn lacks_native_jumbo(interface: &Interface) -> bool {
    interface.mtu > kernel::SINGLE_BUFFER_MTU && !kernel::has_frags()
}

pub(super) fn check_mode(interfaces: &[Interface], mode: XdpMode) -> Result<(), AttachError> {
    let mut cards = interfaces.iter().filter(|interface| interface.name != hop::DEVICE);
    if mode == XdpMode::Native { cards.try_for_each(check_native) } else { Ok(()) }
}

fn check_native(interface: &Interface) -> Result<(), AttachError> {
    if driver(&interface.name).is_ok_and(|driver| refuses_native(&driver)) {
        return Err(AttachError::NativeBond { interface: interface.name.clone() });
    }
    if lacks_native_jumbo(interface) {
        return Err(AttachError::NativeJumbo { interface: interface.name.clone(), mtu: interface.mtu });
    }
    Ok(())
}

fn failed(interface: &Interface, mode: &'static str, error: ProgramError) -> AttachError {
    let hint = match mode {
        "native" => {
            "; the driver may not support it with this MTU or these offloads: xdp_mode = \"auto\" in farmd.toml"
        }
        _ => "",
    };
    AttachError::Attach { interface: interface.name.clone(), mode, error: Box::new(error), hint }
}

/// Name of a loaded program, for messages.
pub(super) fn program_name(id: u32) -> String {
    let found = loaded_programs().filter_map(Result::ok).find(|program| program.id() == id);
    match found.as_ref().and_then(|program| program.name_as_str()) {
        Some(name) if !name.is_empty() => format!("name {name}"),
        Some(_) => "without a name".to_owned(),
        None => "already unloaded".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::interface::Netlink;
    use crate::netns::NetNs;

    /// A veth refuses native mode if its other end has more queues.
    #[test]
    fn what_the_driver_refuses_runs_in_the_stack() {
        let uneven =
            "link add eth0 numtxqueues 1 numrxqueues 1 type veth peer name eth1 numtxqueues 2 numrxqueues 2";
        let attached = NetNs::create().unwrap().run(|| {
            assert!(Command::new("ip").args(uneven.split(' ')).status().unwrap().success());
            let mut netlink = Netlink::open().unwrap();
            let interface = netlink.by_name("eth0").unwrap().unwrap();
            let mut object = Object::load_unpinned(Buffers::native()).unwrap();
            let refused = attach_in(object.program().unwrap(), &interface, &[NATIVE]).map(drop).unwrap_err();
            let (link, word) = attach_in(object.program().unwrap(), &interface, &[NATIVE, GENERIC]).unwrap();
            let found = netlink.by_name("eth0").unwrap().unwrap();
            drop(link);
            (refused.to_string(), word, found.programs.len(), found.native)
        });
        let (refused, word, programs, native) = attached.unwrap();
        assert!(refused.contains("xdp_mode = \"auto\" in farmd.toml"), "{refused}");
        assert_eq!((word, programs, native), ("generic", 1, Vec::new()));
    }
}
