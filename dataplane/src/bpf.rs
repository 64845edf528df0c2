//! bpf(2) calls that aya lacks: loading, attaching and test-running a program of raw instructions, detaching a link
//! immediately, and reading a map in batches.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use aya::Pod;
use aya::maps::{HashMap, IterableMap, MapData};
use nix::sys::resource::{RLIM_INFINITY, Resource, setrlimit};

const BPF_PROG_LOAD: libc::c_long = 5;
const BPF_OBJ_GET: libc::c_long = 7;
const BPF_PROG_ATTACH: libc::c_long = 8;
const BPF_PROG_DETACH: libc::c_long = 9;
const BPF_PROG_TEST_RUN: libc::c_long = 10;
const BPF_MAP_LOOKUP_BATCH: libc::c_long = 24;
const BPF_LINK_CREATE: libc::c_long = 28;
const BPF_LINK_DETACH: libc::c_long = 34;
const BPF_PROG_TYPE_SCHED_CLS: u32 = 3;
const BPF_PROG_TYPE_XDP: u32 = 6;
const BPF_PROG_TYPE_CGROUP_SOCK_ADDR: u32 = 18;
/// A group further down may have a program of its own instead.
const BPF_F_ALLOW_OVERRIDE: u32 = 1;
const BPF_XDP: u32 = 37;
const BPF_TCX_INGRESS: u32 = 46;
/// The program takes frames that lie in several buffers.
const BPF_F_XDP_HAS_FRAGS: u32 = 1 << 5;
const XDP_FLAGS_SKB_MODE: u32 = 1 << 1;
const XDP_FLAGS_DRV_MODE: u32 = 1 << 2;
const BPF_F_TEST_XDP_LIVE_FRAMES: u32 = 1 << 1;
/// Frames that are prepared and sent on together: the most that the kernel allows (`TEST_XDP_MAX_BATCH`).
const LIVE_BATCH: u32 = 256;

/// One instruction, packed as in `struct bpf_insn` of a little-endian kernel.
#[must_use]
pub const fn insn(code: u8, dst: u8, src: u8, offset: i16, immediate: i32) -> u64 {
    let [low, high] = offset.to_ne_bytes();
    let [a, b, c, d] = immediate.to_ne_bytes();
    u64::from_ne_bytes([code, (src << 4) | dst, low, high, a, b, c, d])
}

/// The head of the `BPF_PROG_LOAD` arm of `union bpf_attr`.
#[repr(C)]
struct LoadAttr {
    prog_type: u32,
    insn_cnt: u32,
    insns: u64,
    license: u64,
    log_level: u32,
    log_size: u32,
    log_buf: u64,
    kern_version: u32,
    prog_flags: u32,
    prog_name: [u8; 16],
    prog_ifindex: u32,
    expected_attach_type: u32,
}

/// The head of the `BPF_PROG_ATTACH` and `BPF_PROG_DETACH` arm of `union bpf_attr`.
#[repr(C)]
struct AttachAttr {
    target_fd: u32,
    attach_bpf_fd: u32,
    attach_type: u32,
    attach_flags: u32,
}

/// The type of a program, its flags, and the hook that it is for.
#[derive(Clone, Copy)]
struct Kind {
    prog_type: u32,
    flags: u32,
    hook: u32,
}

/// The head of the `BPF_PROG_TEST_RUN` arm of `union bpf_attr`.
#[repr(C)]
struct TestRunAttr {
    prog_fd: u32,
    retval: u32,
    data_size_in: u32,
    data_size_out: u32,
    data_in: u64,
    data_out: u64,
    repeat: u32,
    duration: u32,
}

/// The same arm to its end.
#[repr(C)]
struct LiveRunAttr {
    head: TestRunAttr,
    ctx_size_in: u32,
    ctx_size_out: u32,
    ctx_in: u64,
    ctx_out: u64,
    flags: u32,
    cpu: u32,
    batch_size: u32,
    reserved: u32,
}

/// The head of the `BPF_LINK_CREATE` arm of `union bpf_attr`.
#[repr(C)]
struct LinkCreateAttr {
    prog_fd: u32,
    target_ifindex: u32,
    attach_type: u32,
    flags: u32,
}

/// The head of the `BPF_OBJ_GET` arm of `union bpf_attr`.
#[repr(C)]
struct ObjGetAttr {
    pathname: u64,
    bpf_fd: u32,
    file_flags: u32,
}

/// The `BPF_LINK_DETACH` arm of `union bpf_attr`.
#[repr(C)]
struct LinkDetachAttr {
    link_fd: u32,
}

/// The `BPF_MAP_LOOKUP_BATCH` arm of `union bpf_attr`.
#[repr(C)]
struct BatchAttr {
    in_batch: u64,
    out_batch: u64,
    keys: u64,
    values: u64,
    count: u32,
    map_fd: u32,
    elem_flags: u64,
    flags: u64,
}

fn address<T: ?Sized>(value: &T) -> u64 {
    std::ptr::from_ref(value).cast::<u8>().addr() as u64
}

/// # Safety
/// `attr` must be the arm of `union bpf_attr` that `command` reads, with valid pointers.
unsafe fn call<T>(command: libc::c_long, attr: &mut T) -> io::Result<libc::c_long> {
    // SAFETY: the caller's promise; the size is that of the object.
    let result = unsafe { libc::syscall(libc::SYS_bpf, command, std::ptr::from_mut(attr), size_of::<T>()) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Visits the entries of `map`, with one system call for many of them. An entry that exists all the time is visited once.
pub(crate) fn visit_entries<K: Pod, V: Pod>(
    map: &HashMap<MapData, K, V>,
    mut visit: impl FnMut(K, V),
) -> io::Result<()> {
    const BATCH: usize = 1024;
    let (mut keys, mut values) = (Vec::<K>::with_capacity(BATCH), Vec::<V>::with_capacity(BATCH));
    // The position in a hash map is the number of a chain.
    let mut position = 0_u32;
    loop {
        let token = (&raw mut position).expose_provenance() as u64;
        let mut attr = BatchAttr {
            in_batch: token,
            out_batch: token,
            keys: keys.as_mut_ptr().expose_provenance() as u64,
            values: values.as_mut_ptr().expose_provenance() as u64,
            count: BATCH as u32,
            map_fd: map.map().fd().as_fd().as_raw_fd().cast_unsigned(),
            elem_flags: 0,
            flags: 0,
        };
        // SAFETY: the arm fits the command. aya has compared the sizes of `K` and `V` with those of the map, and the kernel
        // writes at most `count` of each.
        let is_last = match unsafe { call(BPF_MAP_LOOKUP_BATCH, &mut attr) } {
            Ok(_) => false,
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => true,
            Err(error) => return Err(error),
        };
        // SAFETY: the kernel has written `count` of each, and every bit pattern of a `Pod` is valid.
        unsafe {
            keys.set_len(attr.count as usize);
            values.set_len(attr.count as usize);
        }
        keys.drain(..).zip(values.drain(..)).for_each(|(key, value)| visit(key, value));
        if is_last {
            return Ok(());
        }
    }
}

/// Loads `program` as an XDP program.
///
/// # Errors
/// The kernel refuses it.
pub fn load_xdp(program: &[u64]) -> io::Result<OwnedFd> {
    load(program, Kind { prog_type: BPF_PROG_TYPE_XDP, flags: 0, hook: 0 })
}

/// The same for frames of any length, also those in several buffers.
///
/// # Errors
/// As [`load_xdp`]; it needs Linux 5.18.
pub fn load_xdp_frags(program: &[u64]) -> io::Result<OwnedFd> {
    load(program, Kind { prog_type: BPF_PROG_TYPE_XDP, flags: BPF_F_XDP_HAS_FRAGS, hook: 0 })
}

/// Before Linux 5.11, the programs and maps of all processes of a user count against the caller's `RLIMIT_MEMLOCK`, even for
/// root. A running daemon alone exceeds the limit of a shell.
fn load(program: &[u64], kind: Kind) -> io::Result<OwnedFd> {
    let lift_limit = || setrlimit(Resource::RLIMIT_MEMLOCK, RLIM_INFINITY, RLIM_INFINITY).is_ok();
    match load_once(program, kind) {
        Err(error) if error.raw_os_error() == Some(libc::EPERM) && lift_limit() => load_once(program, kind),
        loaded => loaded,
    }
}

fn load_once(program: &[u64], kind: Kind) -> io::Result<OwnedFd> {
    let mut attr = LoadAttr {
        prog_type: kind.prog_type,
        insn_cnt: u32::try_from(program.len()).map_err(io::Error::other)?,
        insns: address(program),
        license: address(c"Apache-2.0"),
        log_level: 0,
        log_size: 0,
        log_buf: 0,
        kern_version: 0,
        prog_flags: kind.flags,
        prog_name: [0; 16],
        prog_ifindex: 0,
        expected_attach_type: kind.hook,
    };
    // SAFETY: the arm fits the command; program and licence outlive the call, which only reads them.
    let fd = unsafe { call(BPF_PROG_LOAD, &mut attr) }?;
    // SAFETY: the kernel just gave this descriptor to us alone; descriptors fit into an int.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as i32) })
}

/// Runs `program` once on `frame`, which then holds what the program made of it. Returns its verdict.
pub(crate) fn test_run(program: &OwnedFd, frame: &mut [u8]) -> io::Result<u32> {
    let length = u32::try_from(frame.len()).map_err(io::Error::other)?;
    let data = frame.as_mut_ptr().expose_provenance() as u64;
    let mut attr = TestRunAttr {
        prog_fd: program.as_raw_fd().cast_unsigned(),
        retval: 0,
        data_size_in: length,
        data_size_out: length,
        data_in: data,
        data_out: data,
        repeat: 1,
        duration: 0,
    };
    // SAFETY: the arm fits the command; the kernel copies the frame in, and at most `length` bytes out.
    unsafe { call(BPF_PROG_TEST_RUN, &mut attr) }?;
    Ok(attr.retval)
}

/// Attaches `program` to an interface of the calling thread's namespace, in native mode, until the result is dropped.
///
/// # Errors
/// The driver cannot, or another program is there.
pub fn attach_native(program: &OwnedFd, ifindex: u32) -> io::Result<OwnedFd> {
    attach(program, ifindex, BPF_XDP, XDP_FLAGS_DRV_MODE)
}

/// As [`attach_native`], in generic mode.
pub(crate) fn attach_generic(program: &OwnedFd, ifindex: u32) -> io::Result<OwnedFd> {
    attach(program, ifindex, BPF_XDP, XDP_FLAGS_SKB_MODE)
}

/// Loads `program` as a classifier of tc, and runs it on incoming frames until the descriptor is closed. It needs Linux 6.6.
pub(crate) fn attach_classifier(program: &[u64], ifindex: u32) -> io::Result<OwnedFd> {
    let program = load(program, Kind { prog_type: BPF_PROG_TYPE_SCHED_CLS, flags: 0, hook: 0 })?;
    attach(&program, ifindex, BPF_TCX_INGRESS, 0)
}

fn attach(program: &OwnedFd, ifindex: u32, attach_type: u32, flags: u32) -> io::Result<OwnedFd> {
    let mut attr = LinkCreateAttr {
        prog_fd: program.as_raw_fd().cast_unsigned(),
        target_ifindex: ifindex,
        attach_type,
        flags,
    };
    // SAFETY: the arm fits the command.
    let fd = unsafe { call(BPF_LINK_CREATE, &mut attr) }?;
    // SAFETY: the kernel just gave this descriptor to us alone; descriptors fit into an int.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as i32) })
}

/// Runs `program` on `count` frames that begin as `frame` and really go where it sends them. Pages are used again as
/// the program left them.
///
/// # Errors
/// The kernel cannot: it needs Linux 5.18.
pub fn run_live(program: &OwnedFd, frame: &[u8], count: u32) -> io::Result<()> {
    let head = TestRunAttr {
        prog_fd: program.as_raw_fd().cast_unsigned(),
        retval: 0,
        data_size_in: u32::try_from(frame.len()).map_err(io::Error::other)?,
        data_size_out: 0,
        data_in: address(frame),
        data_out: 0,
        repeat: count,
        duration: 0,
    };
    let mut attr = LiveRunAttr {
        head,
        ctx_size_in: 0,
        ctx_size_out: 0,
        ctx_in: 0,
        ctx_out: 0,
        flags: BPF_F_TEST_XDP_LIVE_FRAMES,
        cpu: 0,
        batch_size: LIVE_BATCH,
        reserved: 0,
    };
    // SAFETY: the arm fits the command; the kernel copies the frame in and nothing out.
    unsafe { call(BPF_PROG_TEST_RUN, &mut attr) }.map(drop)
}

/// Detaches the link pinned at `path`; nothing is attached any more when it returns. Removing the pin alone does that
/// some time later, on a work queue of the kernel.
pub(crate) fn detach_link(path: &Path) -> io::Result<()> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut pin = ObjGetAttr { pathname: address(path.as_bytes_with_nul()), bpf_fd: 0, file_flags: 0 };
    // SAFETY: the arm fits the command; the path outlives the call, which only reads it.
    let fd = unsafe { call(BPF_OBJ_GET, &mut pin) }?;
    // SAFETY: the kernel just gave this descriptor to us alone; descriptors fit into an int.
    let link = unsafe { OwnedFd::from_raw_fd(fd as i32) };
    let mut attr = LinkDetachAttr { link_fd: link.as_raw_fd().cast_unsigned() };
    // SAFETY: the arm fits the command.
    unsafe { call(BPF_LINK_DETACH, &mut attr) }.map(drop)
}

/// Makes `program` the one at a socket address `hook` of a control group. It stays there when this process ends.
pub(crate) fn attach_to_group(group: &File, hook: u32, program: &[u64]) -> io::Result<()> {
    let program = load(program, Kind { prog_type: BPF_PROG_TYPE_CGROUP_SOCK_ADDR, flags: 0, hook })?;
    let mut attr = AttachAttr {
        target_fd: group.as_raw_fd().cast_unsigned(),
        attach_bpf_fd: program.as_raw_fd().cast_unsigned(),
        attach_type: hook,
        attach_flags: BPF_F_ALLOW_OVERRIDE,
    };
    // SAFETY: the arm fits the command.
    unsafe { call(BPF_PROG_ATTACH, &mut attr) }.map(drop)
}

/// Undoes [`attach_to_group`]; nothing happens if there is no program.
pub(crate) fn detach_from_group(group: &File, hook: u32) -> io::Result<()> {
    let target_fd = group.as_raw_fd().cast_unsigned();
    let mut attr = AttachAttr { target_fd, attach_bpf_fd: 0, attach_type: hook, attach_flags: 0 };
    // SAFETY: the arm fits the command.
    match unsafe { call(BPF_PROG_DETACH, &mut attr) } {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}
