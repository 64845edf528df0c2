//! Loads the filter, pins it with its maps, attaches it to interfaces, and adopts it again after a restart.
//!
//! ```text
//!              lock the pin directory
//!                        |
//!        pins of the same identity and layout?
//!            yes |                  | no (also: none)
//!   keep the maps: deadline,     close the old table,
//!   epoch and proofs live on     drop its maps: a fresh table has deadline 0
//!                |                  |
//!        load the program with these maps
//!                        |
//!   per interface: living link -> replace its program in one step (never detach and attach)
//!                  no link, or one whose device is gone -> attach and pin
//!                  somebody else's program -> refuse, name it
//!                        |
//!       pin fresh maps, ask every interface
//! ```
//! The caller must install the guard first ([`crate::guard::Guard::take_up`]), because it protects the virtual IPs
//! while no filter is attached. Afterwards the caller passes the proofs to the guard ([`Filter::proofs`]).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock, PoisonError};

use farm_common::layout;
use farm_common::vlan::Vlan;

use crate::bpffs::PinDir;
use crate::explain::Probe;
use crate::guard::Mac;
use crate::interface::{Interface, Netlink};
use crate::object::{Buffers, Object};
use crate::sink::TableSink;
use crate::table::TableWriter;

mod error;
mod inspect;
mod link;
mod pins;
mod verify;

pub use error::AttachError;
pub use inspect::{Attached, Inspected, OtherEnd, Unsupported, inspect};
pub use link::refuses_native;
pub use verify::Finding;

/// How the program is run by an interface. It matters only when it is attached for the first time: taking up a
/// pinned link never changes its mode.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum XdpMode {
    /// Native where the driver is known to be sound, else generic.
    #[default]
    Auto,
    /// In the stack, after the driver: works everywhere.
    Generic,
    /// In the driver.
    Native,
}

/// A link to filter: an interface, or a VLAN of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PortConfig {
    /// Index of the interface that gets the filter, in the network namespace of the calling thread.
    pub ifindex: u32,
    /// Its name.
    pub name: String,
    /// The tags that frames of the link carry there.
    pub vlan: Vlan,
    /// The interface on which the stack gets them; the guard knows it by name. Without tags the same one.
    pub device: String,
    /// The MAC of that interface.
    pub mac: Mac,
    /// Which of the node's links it is: below [`layout::LINKS`].
    pub link: u8,
}

impl PortConfig {
    /// A link whose frames carry no tag on the interface that gets the filter.
    #[must_use]
    pub fn untagged(ifindex: u32, name: &str, mac: Mac, link: u8) -> Self {
        Self { ifindex, name: name.to_owned(), vlan: Vlan::NONE, device: name.to_owned(), mac, link }
    }
}

/// What is wanted.
#[derive(Clone, Debug)]
pub struct Options {
    /// Directory of the pins, on the host's bpffs. One per node: it carries the lock.
    pub pin_dir: PathBuf,
    /// The owner of the pins.
    pub identity: layout::Identity,
    /// The links; an interface without any is detached.
    pub ports: Vec<PortConfig>,
    /// See the type.
    pub mode: XdpMode,
}

/// What was found at the start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TakenUp {
    /// Nothing was taken up: the table is empty and closed.
    pub fresh: bool,
    /// Epoch of the table in force; 0 when fresh.
    pub pinned_epoch: u64,
    /// Number of its generation; 0 when fresh. If the daemon's is another one it closes the table at once.
    pub pinned_generation: u64,
}

/// A link with the filter on it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Port {
    /// As configured.
    pub config: PortConfig,
    /// The source MAC of frames that it accepted: for [`crate::guard::Rules::proofs`].
    pub proof: Mac,
}

/// The attached filter. Dropping it leaves filter and table in force (the daemon restarts); only the lock is given
/// back. An orderly stop ends with [`Filter::detach_and_unpin`].
pub struct Filter {
    // Declared first: the object's descriptors are closed before the lock is given back.
    object: Object,
    writer: Mutex<Option<TableWriter>>,
    ports: Vec<Port>,
    netlink: Mutex<Netlink>,
    probe: OnceLock<Mutex<Probe>>,
    pins: PinDir,
}

/// This build's program, verified by the kernel but not attached, with private maps.
pub struct Loaded(Object);

impl Loaded {
    /// Whether it is machine code; else it is interpreted, several times slower.
    ///
    /// # Errors
    /// The kernel does not say.
    pub fn jitted(&self) -> Result<bool, AttachError> {
        self.0.jitted()
    }
}

/// Has the kernel verify the program of this build, and attaches and pins nothing.
///
/// # Errors
/// What the kernel says against it.
pub fn rehearse() -> Result<Loaded, AttachError> {
    Object::load_unpinned(Buffers::native()).map(Loaded)
}

/// What is there before the filter is attached.
struct Survey {
    pins: PinDir,
    netlink: Netlink,
    places: Vec<link::Place>,
    buffers: Buffers,
}

impl Survey {
    fn of(options: &Options) -> Result<Self, AttachError> {
        let pins = PinDir::lock(&options.pin_dir)?;
        let mut netlink = Netlink::open().map_err(AttachError::Netlink)?;
        let interfaces = find_all(&mut netlink, &options.ports)?;
        link::check_mode(&interfaces, options.mode)?;
        let places = link::survey(&pins, &interfaces)?;
        Ok(Self { pins, netlink, places, buffers: link::buffers(&interfaces, options.mode) })
    }
}

/// Finds out whether [`Filter::take_up_loaded`] would be refused, and attaches nothing: looks at the interfaces, and
/// loads the program if `loaded` has none yet.
///
/// # Errors
/// The refusal.
pub fn try_out(options: &Options, loaded: &mut Option<Loaded>) -> Result<(), AttachError> {
    let buffers = Survey::of(options)?.buffers;
    if loaded.is_none() {
        *loaded = Some(Loaded(Object::load_unpinned(buffers)?));
    }
    Ok(())
}

/// Removes what is pinned in `pin_dir`, and detaches it: what is left where the filter could not be attached everywhere.
///
/// # Errors
/// Where a pin cannot be removed, or another daemon holds them.
pub fn remove(pin_dir: &Path) -> Result<(), AttachError> {
    if !pin_dir.exists() {
        return Ok(());
    }
    let pins = PinDir::lock(pin_dir)?;
    pins::close_old_table(&pins)?;
    let pin = pin_dir.display().to_string();
    clear(pins).map_err(|error| AttachError::Pin { pin, error })
}

/// Whether a link to the interface `ifindex` is pinned in `pin_dir`.
#[must_use]
pub fn is_pinned(pin_dir: &Path, ifindex: u32) -> bool {
    pin_dir.join(link::pin_name(ifindex)).exists()
}

/// Links before maps.
fn clear(pins: PinDir) -> io::Result<()> {
    let (links, maps): (Vec<_>, Vec<_>) =
        pins.names()?.into_iter().partition(|name| name.starts_with(link::PREFIX));
    links.iter().try_for_each(|name| link::detach(&pins, name))?;
    maps.iter().try_for_each(|name| pins.unpin(name))?;
    pins.remove()
}

impl Filter {
    /// Adopts the pinned filter, or loads and attaches a new one (diagram above). Interfaces are those of the calling
    /// thread's network namespace.
    ///
    /// # Errors
    /// [`AttachError`]. A link that was in force before is still in force, at worst under a closed table.
    pub fn take_up(options: &Options) -> Result<(Self, TakenUp), AttachError> {
        Self::take_up_loaded(options, &mut None)
    }

    /// The same with the program that [`try_out`] has loaded: it is taken where nothing is taken up.
    ///
    /// # Errors
    /// As [`Filter::take_up`].
    pub fn take_up_loaded(
        options: &Options,
        loaded: &mut Option<Loaded>,
    ) -> Result<(Self, TakenUp), AttachError> {
        let Survey { pins, netlink, places, buffers } = Survey::of(options)?;
        let adopted = pins::adopt(&pins, &options.identity)?;
        let mut object = match loaded.take() {
            _ if adopted => Object::load_pinned(pins.path(), buffers)?,
            Some(Loaded(object)) if object.buffers == buffers => object,
            Some(_) | None => Object::load_unpinned(buffers)?,
        };
        let ports = pins::write_ports(&mut object, &options.ports)?;
        pins::write_identity(&mut object, &options.identity)?;
        link::put_all(&pins, &mut object, places, options.mode)?;
        if !adopted {
            // Only now: pinned maps mean that a filter is in force ([`crate::bpffs::left_behind`]).
            object.pin(pins.path())?;
        }
        pins::drop_stale_links(&pins, &options.ports)?;
        let writer = object.map_table().map_err(AttachError::Table)?;
        let taken = taken_up(adopted, &writer);
        let filter = Self {
            object,
            writer: Mutex::new(Some(writer)),
            ports,
            netlink: Mutex::new(netlink),
            probe: OnceLock::new(),
            pins,
        };
        filter.refuse_findings()?;
        Ok((filter, taken))
    }

    /// Changes the links to those of `options`, with the program that is loaded. Links that stay keep their proofs, and lose
    /// no frame.
    ///
    /// # Errors
    /// [`AttachError`]. The links that stay are still in force.
    pub fn set_ports(&mut self, options: &Options) -> Result<(), AttachError> {
        let netlink = self.netlink.get_mut().unwrap_or_else(PoisonError::into_inner);
        let mut interfaces = find_all(netlink, &options.ports)?;
        interfaces.retain(|interface| !interface.programs.contains(&self.object.program_id()));
        let places = link::survey(&self.pins, &interfaces)?;
        let ports = pins::write_ports(&mut self.object, &options.ports)?;
        link::put_all(&self.pins, &mut self.object, places, options.mode)?;
        self.ports = ports;
        pins::drop_stale_links(&self.pins, &options.ports)
    }

    fn refuse_findings(&self) -> Result<(), AttachError> {
        match self.verify().into_iter().next() {
            Some(finding) => Err(AttachError::NotInForce(finding)),
            None => Ok(()),
        }
    }

    /// The table's writer, once: it moves to the real-time thread. Its first publication needs a `grace()` before
    /// it, because the spare slot may be one that a predecessor just flipped away from.
    pub fn writer(&self) -> Option<TableWriter> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// The links with their proofs of passage.
    #[must_use]
    pub fn ports(&self) -> &[Port] {
        &self.ports
    }

    /// The proofs of passage as the guard wants them ([`crate::guard::Rules::proofs`]).
    #[must_use]
    pub fn proofs(&self) -> BTreeSet<(String, Mac)> {
        self.ports.iter().map(|port| (port.config.device.clone(), port.proof)).collect()
    }

    /// Id of the program that is attached.
    #[must_use]
    pub fn program_id(&self) -> u32 {
        self.object.program_id()
    }

    /// Checks that the filter is attached to every interface, in that interface's namespace, from any thread. Returns
    /// the problems found. It does not check pins, because a pin survives when its interface is recreated.
    #[must_use]
    pub fn verify(&self) -> Vec<Finding> {
        // A panic while the socket was held leaves at worst an unread answer, which fails the next question.
        let mut netlink = self.netlink.lock().unwrap_or_else(PoisonError::into_inner);
        let ask = |port: &Port| verify::ask(&mut netlink, &port.config, self.object.program_id());
        self.ports.iter().filter_map(ask).collect()
    }

    /// Whether the frames of this interface lose their Ethernet header on the way into the hop. That happens on some
    /// kernels if the program was loaded for a driver, and this interface runs it in generic mode.
    #[must_use]
    pub fn loses_headers(&self, ifindex: u32) -> bool {
        if self.object.buffers == Buffers::generic() {
            return false;
        }
        let interface = self.netlink.lock().unwrap_or_else(PoisonError::into_inner).by_index(ifindex);
        interface.ok().flatten().is_some_and(|interface| interface.native.is_empty())
    }

    /// Verdicts by reason since the maps were made, summed over all CPUs.
    ///
    /// # Errors
    /// Where the kernel refuses to read the map.
    pub fn counters(&self) -> io::Result<BTreeMap<&'static str, u64>> {
        self.object.counters()
    }

    /// The counters of services and peers since this daemon loaded the program.
    ///
    /// # Errors
    /// Where the kernel refuses to read the map.
    pub fn tally(&self) -> io::Result<farm_common::tally::Tally> {
        self.object.tally()
    }

    /// The hosts that have resolved a virtual IP on any link, and when. The list outlives the daemon.
    ///
    /// # Errors
    /// Where the kernel refuses to read the map.
    pub fn askers(&self) -> io::Result<Vec<(layout::Asker, layout::Asked)>> {
        self.object.askers()
    }

    /// What the program decides about `frame` now, on the interface of `link`. Runs a second instance of the same
    /// program, with the same table and ports, but its own counters and events: nothing that is counted or reported
    /// changes, and nothing is sent.
    ///
    /// Call it from a thread in the interfaces' network namespace: sockets are looked up there.
    ///
    /// # Errors
    /// Where the kernel refuses the second instance or the run.
    pub fn explain(&self, link: u8, frame: &[u8]) -> io::Result<crate::explain::Explained> {
        let port = self.ports.iter().find(|port| port.config.link == link);
        let port = port.ok_or(io::ErrorKind::NotConnected)?;
        if self.probe.get().is_none() {
            // A racing caller may have set it meanwhile: then this second instance is dropped.
            let _ = self.probe.set(Mutex::new(Probe::load(self.pins.path())?));
        }
        let probe = self.probe.get().expect("set above");
        probe.lock().unwrap_or_else(PoisonError::into_inner).run(&self.ports, port.config.ifindex, frame)
    }

    /// Closes the table, detaches the filter everywhere and removes all pins: the end of an orderly stop. From here
    /// on only the guard keeps the virtual IPs closed, so they must be gone from `lo` before the guard goes.
    ///
    /// # Errors
    /// Where a pin cannot be removed; repeat with the next start.
    pub fn detach_and_unpin(self) -> io::Result<()> {
        let Self { object, pins, writer, .. } = self;
        object.close_table()?;
        drop((object, writer));
        clear(pins)
    }
}

/// The daemon shares the filter between threads and moves the writer to another one.
const _: () = {
    const fn shared<T: Send + Sync>() {}
    const fn moved<T: Send>() {}
    shared::<Filter>();
    moved::<TableWriter>();
};

fn taken_up(adopted: bool, writer: &TableWriter) -> TakenUp {
    let pinned = writer.pinned();
    TakenUp { fresh: !adopted, pinned_epoch: pinned.epoch, pinned_generation: pinned.generation }
}

fn find_all(netlink: &mut Netlink, ports: &[PortConfig]) -> Result<Vec<Interface>, AttachError> {
    let links: BTreeSet<u8> = ports.iter().map(|port| port.link).collect();
    let networks: BTreeSet<(u32, Vlan)> = ports.iter().map(|port| (port.ifindex, port.vlan)).collect();
    let in_range = links.last().is_none_or(|last| usize::from(*last) < layout::LINKS);
    if !in_range || links.len() != ports.len() || networks.len() != ports.len() {
        return Err(AttachError::Links);
    }
    let mut found = ports.iter().map(|port| find(netlink, port)).collect::<Result<Vec<_>, _>>()?;
    // Several VLANs of an interface share its filter.
    found.sort_by_key(|interface| interface.ifindex);
    found.dedup();
    Ok(found)
}

fn find(netlink: &mut Netlink, port: &PortConfig) -> Result<Interface, AttachError> {
    let found = netlink.by_index(port.ifindex).map_err(AttachError::Netlink)?;
    let matching = found.filter(|interface| interface.name == port.name);
    matching.ok_or_else(|| AttachError::NoInterface { name: port.name.clone(), ifindex: port.ifindex })
}
