//! The compiled program with its maps, loaded into the kernel.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use aya::maps::{HashMap, Map, MapData, PerCpuArray};
use aya::programs::{Program, Xdp};
use aya::{Ebpf, EbpfLoader, Pod, include_bytes_aligned};
use farm_common::layout::{
    Asked, Asker, Identity, MAP_ASKERS, MAP_COUNTERS, MAP_ELSEWHERE, MAP_EVENTS, MAP_FLOWS, MAP_IDENTITY,
    MAP_PORTS, MAP_TABLE, MAP_WORD, MAP_WORKSPACE, PROGRAM, Port,
};
use farm_common::tally::{Tally, Workspace};
use farm_common::verdict::Reason;

use crate::attach::AttachError;
use crate::kernel;
use crate::table::{TableWriter, close_foreign};

/// Every map that is pinned; the identity last.
pub(crate) const MAPS: [&str; 9] = [
    MAP_ASKERS,
    MAP_TABLE,
    MAP_WORD,
    MAP_PORTS,
    MAP_COUNTERS,
    MAP_EVENTS,
    MAP_FLOWS,
    MAP_ELSEWHERE,
    MAP_IDENTITY,
];
/// Those that decide: a second instance of the program shares them. Of remembered flows it knows nothing: it must not
/// remember what it is only asked about. It has its own copy of the ports: see [`crate::explain::Probe::run`].
const DECIDING: [&str; 3] = [MAP_TABLE, MAP_WORD, MAP_IDENTITY];

/// A layout struct as bytes for the kernel.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub(crate) struct Raw<T>(pub(crate) T);

// SAFETY: `repr(C)`, integers only, no padding (proven in `layout`); every bit pattern is valid.
unsafe impl Pod for Raw<Identity> {}
// SAFETY: as above.
unsafe impl Pod for Raw<Port> {}
// SAFETY: as above.
unsafe impl Pod for Raw<Asker> {}
// SAFETY: as above.
unsafe impl Pod for Raw<Asked> {}
// SAFETY: as above; proven in `tally`.
unsafe impl Pod for Raw<Workspace> {}

/// The object file that `build.rs` has chosen.
static BYTES: &[u8] = include_bytes_aligned!(env!("FARM_XDP"));

/// Whether the program is declared to accept frames that lie in several buffers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Buffers {
    Single,
    Multiple,
}

impl Buffers {
    /// For a program that a driver runs, or that is not attached.
    pub(crate) fn native() -> Self {
        if kernel::has_frags() { Self::Multiple } else { Self::Single }
    }

    /// For a program that runs only in generic mode, where the kernel can merge the buffers of a frame.
    pub(crate) fn generic() -> Self {
        if kernel::has_generic_frags() { Self::Multiple } else { Self::Single }
    }

    fn object_file(self) -> Cow<'static, [u8]> {
        match self {
            Self::Single => without_frags(BYTES).into(),
            Self::Multiple => BYTES.into(),
        }
    }
}

/// The filter's object file, in the form that this kernel accepts.
#[must_use]
pub fn object_file() -> Cow<'static, [u8]> {
    Buffers::native().object_file()
}

/// Renames the program's section from `xdp.frags` to `xdp`, because aya derives `BPF_F_XDP_HAS_FRAGS` from that name alone.
/// The name occurs in the string tables of ELF and of BTF. The instructions stay: they read only the first buffer of a frame.
fn without_frags(object: &[u8]) -> Vec<u8> {
    const SECTION: &[u8] = b"xdp.frags\0";
    let mut renamed = object.to_vec();
    for (at, _) in object.windows(SECTION.len()).enumerate().filter(|(_, name)| *name == SECTION) {
        renamed[at + "xdp".len()] = 0;
    }
    renamed
}

/// The loaded program and its maps.
pub(crate) struct Object {
    ebpf: Ebpf,
    id: u32,
    pub(crate) buffers: Buffers,
}

impl Object {
    /// Loads the program with the maps pinned in `directory`; those that are missing are made and pinned.
    pub(crate) fn load_pinned(directory: &Path, buffers: Buffers) -> Result<Self, AttachError> {
        Self::load(directory, &MAPS, buffers)
    }

    /// Loads the program with private maps.
    pub(crate) fn load_unpinned(buffers: Buffers) -> Result<Self, AttachError> {
        Self::load(Path::new(""), &[], buffers)
    }

    /// Loads another instance that decides alike, but counts and reports into maps of its own.
    pub(crate) fn load_second(directory: &Path) -> Result<Self, AttachError> {
        Self::load(directory, &DECIDING, Buffers::native())
    }

    fn load(directory: &Path, pinned: &[&str], buffers: Buffers) -> Result<Self, AttachError> {
        let mut loader = EbpfLoader::new();
        for map in pinned {
            loader.map_pin_path(map, directory.join(map));
        }
        let mut ebpf = loader.load(&buffers.object_file())?;
        let program = filter(&mut ebpf)?;
        program.load()?;
        let id = program.info()?.id();
        Ok(Self { ebpf, id, buffers })
    }

    /// Pins the maps in `directory`. The identity is last, so that pins which a crash leaves incomplete have no owner.
    pub(crate) fn pin(&self, directory: &Path) -> Result<(), AttachError> {
        for name in MAPS {
            let map = self.ebpf.map(name).ok_or_else(|| missing(name))?;
            let pinned = map.pin(directory.join(name));
            pinned
                .map_err(|error| AttachError::Pin { pin: name.to_owned(), error: io::Error::other(error) })?;
        }
        Ok(())
    }

    /// The kernel's id of the program.
    pub(crate) fn program_id(&self) -> u32 {
        self.id
    }

    /// Whether the kernel has made machine code of the program.
    pub(crate) fn jitted(&self) -> Result<bool, AttachError> {
        let program = self.program_ref().map_err(|error| AttachError::Object(error.to_string()))?;
        Ok(program.info()?.size_jitted() > 0)
    }

    pub(crate) fn program(&mut self) -> Result<&mut Xdp, AttachError> {
        filter(&mut self.ebpf)
    }

    pub(crate) fn program_ref(&self) -> io::Result<&Xdp> {
        match self.ebpf.program(PROGRAM) {
            Some(Program::Xdp(program)) => Ok(program),
            _ => Err(io::Error::other(missing(PROGRAM))),
        }
    }

    pub(crate) fn map_mut(&mut self, name: &str) -> Result<&mut Map, AttachError> {
        self.ebpf.map_mut(name).ok_or_else(|| missing(name))
    }

    fn array(&self, name: &str) -> io::Result<&MapData> {
        match self.ebpf.map(name) {
            Some(Map::Array(data)) => Ok(data),
            _ => Err(io::Error::other(missing(name))),
        }
    }

    fn array_fd(&self, name: &str) -> io::Result<BorrowedFd<'_>> {
        Ok(self.array(name)?.fd().as_fd())
    }

    /// Maps the table for its writer.
    pub(crate) fn map_table(&self) -> io::Result<TableWriter> {
        TableWriter::map(self.array_fd(MAP_TABLE)?, self.array_fd(MAP_WORD)?)
    }

    /// Stores deadline 0 in both slots, bypassing the writer.
    pub(crate) fn close_table(&self) -> io::Result<()> {
        let info = self.array(MAP_TABLE)?.info().map_err(io::Error::other)?;
        close_foreign(self.array_fd(MAP_TABLE)?, info.max_entries() as usize, info.value_size() as usize)
    }

    /// The hosts that have resolved a virtual IP. One may be missing if the map changes meanwhile.
    pub(crate) fn askers(&self) -> io::Result<Vec<(Asker, Asked)>> {
        let map = self.ebpf.map(MAP_ASKERS).ok_or_else(|| io::Error::other(missing(MAP_ASKERS)))?;
        let map = HashMap::<_, Raw<Asker>, Raw<Asked>>::try_from(map).map_err(io::Error::other)?;
        Ok(map.iter().filter_map(Result::ok).map(|(asker, asked)| (asker.0, asked.0)).collect())
    }

    /// The counters of services and peers, summed over the CPUs.
    pub(crate) fn tally(&self) -> io::Result<Tally> {
        let map = self.ebpf.map(MAP_WORKSPACE).ok_or_else(|| io::Error::other(missing(MAP_WORKSPACE)))?;
        let cells = PerCpuArray::<_, Raw<Workspace>>::try_from(map).map_err(io::Error::other)?;
        let mut sum = Tally::default();
        cells.get(&0, 0).map_err(io::Error::other)?.iter().for_each(|cpu| sum.include(&cpu.0.tally));
        Ok(sum)
    }

    /// Counters by name, summed over the CPUs.
    pub(crate) fn counters(&self) -> io::Result<BTreeMap<&'static str, u64>> {
        let map = self.ebpf.map(MAP_COUNTERS).ok_or_else(|| io::Error::other(missing(MAP_COUNTERS)))?;
        let cells = PerCpuArray::<_, u64>::try_from(map).map_err(io::Error::other)?;
        let sum = |reason: &Reason| {
            let per_cpu = cells.get(&u32::from(*reason), 0).map_err(io::Error::other)?;
            Ok((reason.name(), per_cpu.iter().sum()))
        };
        Reason::ALL.iter().map(sum).collect()
    }
}

fn missing(name: &str) -> AttachError {
    AttachError::Object(format!("it has no {name}"))
}

/// The filter among the object's programs.
fn filter(ebpf: &mut Ebpf) -> Result<&mut Xdp, AttachError> {
    match ebpf.program_mut(PROGRAM) {
        Some(Program::Xdp(program)) => Ok(program),
        _ => Err(missing(PROGRAM)),
    }
}
