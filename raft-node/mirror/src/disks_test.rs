//! Moves data in and out on real loop devices, in a private mount namespace. The engine replicates nothing.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::Read;
use std::os::unix::fs::{FileExt, PermissionsExt, lchown, symlink};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use farm_core::mirror::Content;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use rustix::fs::{XattrFlags, lgetxattr, lsetxattr};
use tempfile::TempDir;

use super::*;
use crate::tool::{command, run};
use crate::volume::MIB;
use crate::{Executor, Link};

/// user::rwx, user:1234:r-x, group::---, mask::r-x, other::---
const ACL: &[u8] =
    b"\x02\0\0\0\x01\0\x07\0\xff\xff\xff\xff\x02\0\x05\0\xd2\x04\0\0\x04\0\0\0\xff\xff\xff\xff\
                     \x10\0\x05\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";

/// The file, the name and the value.
const ATTRIBUTES: [(&str, &str, &[u8]); 5] = [
    ("base", "system.posix_acl_default", ACL),
    ("base/table", "system.posix_acl_access", ACL),
    ("base/table", "security.selinux", b"system_u:object_r:var_lib_t:s0\0"),
    ("base/table", "user.note", b"kept"),
    ("program", "security.capability", b"\x01\0\0\x02\0\x04\0\0\0\0\0\0\0\0\0\0\0\0\0\0"),
];

/// Knows only whether it is attached, and whether it was ever promoted.
struct Unreplicated(EngineConfig, AtomicBool);

impl Engine for Unreplicated {
    fn state(&self) -> Result<EngineStatus> {
        if !self.1.load(Ordering::Relaxed) {
            return Ok(EngineStatus::default());
        }
        let disk = if self.0.directory.join("promoted").exists() { Disk::Complete } else { Disk::Empty };
        Ok(EngineStatus { disk, ..EngineStatus::default() })
    }
    fn promote(&self, _: bool) -> Result<()> {
        fs::write(self.0.directory.join("promoted"), "").at(&self.0.directory)
    }
    fn device(&self) -> PathBuf {
        self.0.backing.clone()
    }
    fn attach(&self) -> Result<()> {
        self.1.store(true, Ordering::Relaxed);
        Ok(())
    }
    fn detach(&self) -> Result<()> {
        self.1.store(false, Ordering::Relaxed);
        Ok(())
    }
    fn follow(&self, _: &Link) -> Result<()> {
        unreachable!()
    }
    fn lead(&self, _: &Link) -> Result<()> {
        unreachable!()
    }
    fn isolate(&self) -> Result<()> {
        unreachable!()
    }
    fn resume(&self) -> Result<()> {
        unreachable!()
    }
    fn abort(&self) -> Result<()> {
        unreachable!()
    }
    fn grow(&self, _: u64) -> Result<()> {
        Ok(())
    }
    fn verify(&self) -> Result<()> {
        unreachable!()
    }
}

/// A server with a system disk of 256 MiB in memory.
struct Server {
    scratch: TempDir,
    disk: PathBuf,
    data: PathBuf,
    plan: Plan,
}

impl Server {
    fn new() -> Self {
        const NONE: Option<&str> = None;
        unshare(CloneFlags::CLONE_NEWNS).expect("these tests need root");
        mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE).unwrap();
        let scratch = tempfile::tempdir().unwrap();
        mount(Some("tmpfs"), scratch.path(), Some("tmpfs"), MsFlags::empty(), NONE).unwrap();
        let (image, disk) = (scratch.path().join("disk.img"), scratch.path().join("disk"));
        File::create(&image).unwrap().set_len(256 * MIB).unwrap();
        mounts::format(&image, 256 * MIB).unwrap();
        run(command("mount").args(["-o", "loop,X-mount.mkdir"]).args([&image, &disk])).unwrap();
        let directories = ["lib/my data", "lib/log", "missing/etc"].map(|name| disk.join(name)).to_vec();
        let (data, home) = (directories[0].clone(), disk.join("farm"));
        populate(&data, &directories[1]);
        // Files that are moved out must not inherit this.
        lsetxattr(disk.join("lib"), "system.posix_acl_default", ACL, XattrFlags::empty()).unwrap();
        let plan = Plan {
            module: "shop".into(),
            slot: 0,
            position: 0,
            home,
            directories,
            size: 64 * MIB,
            engine: EngineKind::Drbd,
        };
        Self { scratch, disk, data, plan }
    }

    /// What a new daemon gets.
    fn open(&self) -> DiskCopy {
        DiskCopy::open(&self.plan, Arc::default(), |config| Ok(Box::new(Unreplicated(config, false.into()))))
            .unwrap()
    }

    fn start(&self) -> DiskCopy {
        let copy = self.open();
        copy.move_in().unwrap();
        copy.mount().unwrap();
        copy
    }

    fn content(&self) -> BTreeMap<PathBuf, String> {
        self.plan.directories[..2].iter().flat_map(|directory| describe(directory)).collect()
    }

    fn visitor(&self) -> Child {
        let mut shell = Command::new("sh");
        shell.args(["-c", "echo; read line"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut visitor = shell.current_dir(self.data.join("base")).spawn().unwrap();
        visitor.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        visitor
    }

    fn fill_disk(&self) -> PathBuf {
        let path = self.disk.join("filler");
        let mode = rustix::fs::FallocateFlags::empty();
        rustix::fs::fallocate(File::create(&path).unwrap(), mode, 0, 256 * MIB).unwrap_err();
        path
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Ok(Some(device)) = LoopDevice::find(&self.plan.home.join("volume/data.img")) {
            let _ = device.detach();
        }
        let _ = umount2(self.scratch.path(), MntFlags::MNT_DETACH);
    }
}

fn populate(data: &Path, log: &Path) {
    fs::create_dir_all(data.join("base")).unwrap();
    fs::create_dir_all(log).unwrap();
    for name in ["base/table", "base/no\nacl", "program"] {
        fs::write(data.join(name), name.repeat(10_000)).unwrap();
    }
    let sparse = File::create(data.join("sparse")).unwrap();
    sparse.write_all_at(b"middle", 2 * MIB).unwrap();
    sparse.set_len(4 * MIB).unwrap();
    fs::hard_link(data.join("base/table"), data.join("same")).unwrap();
    fs::hard_link(data.join("base/table"), log.join("same")).unwrap();
    symlink("nowhere", data.join("link")).unwrap();
    nix::unistd::mkfifo(&data.join("fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    for name in ["", "base/table", "program", "link"] {
        lchown(data.join(name), Some(54321), Some(54322)).unwrap();
    }
    fs::set_permissions(data.join("program"), Permissions::from_mode(0o6755)).unwrap();
    for (file, name, value) in ATTRIBUTES {
        lsetxattr(data.join(file), name, value, XattrFlags::empty()).unwrap();
    }
}

/// All that a copy must preserve.
fn describe(path: &Path) -> Vec<(PathBuf, String)> {
    let file = path.symlink_metadata().unwrap();
    let attributes = ATTRIBUTES.map(|(_, name, _)| {
        let mut value = [0_u8; 256];
        lgetxattr(path, name, &mut value[..]).ok().map(|length| value[..length].to_vec())
    });
    let content = file.is_file().then(|| (blake3::hash(&fs::read(path).unwrap()), file.blocks() * 512 / MIB));
    let inode = (file.mode(), file.uid(), file.gid(), file.nlink(), file.modified().unwrap());
    let mut all =
        vec![(path.to_owned(), format!("{inode:?} {attributes:?} {content:?} {:?}", path.read_link().ok()))];
    if file.is_dir() {
        all.extend(fs::read_dir(path).unwrap().flat_map(|entry| describe(&entry.unwrap().path())));
    }
    all
}

#[test]
fn data_moves_in_and_out_unchanged() {
    let server = Server::new();
    let before = server.content();
    assert!(server.open().has_files().unwrap());
    let copy = server.start();
    assert!(copy.is_mounted().unwrap());
    assert_eq!(server.content(), before);
    fs::write(server.data.join("new"), "written in the volume").unwrap();
    let after = server.content();
    assert_eq!(server.start().id(), copy.id());
    assert_eq!(copy.move_out(true).unwrap(), None);
    assert_eq!(server.content(), after);
    assert!(!Volume::exists(&server.plan.home));

    // The directories from before the first mirror are still there, and must not be taken for the data.
    server.start();
    assert_eq!(server.content(), after);
}

#[test]
fn an_unmounted_directory_is_empty_and_immutable_despite_a_visitor() {
    let server = Server::new();
    let copy = server.start();
    let mut visitor = server.visitor();
    copy.unmount().unwrap();
    assert_eq!(visitor.wait().unwrap().signal(), Some(nix::libc::SIGKILL));
    assert!(!copy.is_mounted().unwrap());
    for directory in &server.plan.directories {
        assert_eq!(fs::read_dir(directory).unwrap().count(), 0);
        fs::write(directory.join("PG_VERSION"), "15").unwrap_err();
    }
}

#[test]
fn what_a_package_writes_on_a_secondary_never_reaches_the_volume() {
    let server = Server::new();
    let (copy, scratch) = (server.start(), Scratch::of(&server.plan.home));
    let before = server.content();
    scratch.open().unwrap();
    assert_eq!(server.content(), before, "a primary keeps its volume");

    copy.unmount().unwrap();
    scratch.open().unwrap();
    fs::write(server.data.join("flag"), "").unwrap();
    // The next call of dpkg, and a secondary that connects again.
    scratch.open().unwrap();
    copy.seal().unwrap();
    scratch.close_if_idle(&server.disk).unwrap();
    assert!(server.data.join("flag").exists());

    fs::create_dir(server.data.join("base")).unwrap();
    let mut script = server.visitor();
    copy.mount().unwrap();
    assert_eq!(script.wait().unwrap().signal(), Some(nix::libc::SIGKILL));
    assert_eq!(server.content(), before);
    copy.unmount().unwrap();
    fs::write(server.data.join("flag"), "").unwrap_err();

    scratch.open().unwrap();
    assert_eq!(copy.move_out(true).unwrap(), None);
    assert_eq!(server.content(), before);
}

#[test]
fn the_files_of_a_copy_are_measured_without_mounting_it() {
    let server = Server::new();
    let measure = |in_volume| Content::total(&Disks.content(&server.plan, in_volume).unwrap().parts);
    let original = measure(false);
    assert!(original.bytes > 0 && original.changed_s > 0);
    server.open();
    Disks.content(&server.plan, true).unwrap_err();

    let copy = server.start();
    copy.unmount().unwrap();
    let before = measure(true);
    assert_eq!((measure(false), before.changed_s), (original, original.changed_s));

    copy.mount().unwrap();
    let later = original.changed_s + 1000;
    for (name, changed_s) in [("kept", later), ("deleted", later + 1)] {
        let file = File::create(server.data.join(name)).unwrap();
        file.set_len(5 << 30).unwrap();
        file.set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(changed_s)).unwrap();
    }
    fs::remove_file(server.data.join("deleted")).unwrap();
    copy.unmount().unwrap();
    assert_eq!(measure(true), Content { bytes: before.bytes + (5 << 30), changed_s: later });
}

#[test]
fn the_volume_keeps_its_space_and_works_on_a_full_disk() {
    let server = Server::new();
    let copy = server.start();
    run(command("fstrim").arg(&copy.root)).unwrap_err();
    copy.unmount().unwrap();
    // ext4 zeroes blocks with the same kind of request, which may also punch holes.
    let spare = format!("--offset={}", server.plan.size);
    run(command("fallocate").args(["--punch-hole", &spare, "--length=1M"]).arg(copy.backing.path()))
        .unwrap_err();
    let image = copy.volume.image().metadata().unwrap();
    assert!(image.blocks() * 512 >= image.len());
    server.fill_disk();
    server.start().mark_ahead(true).unwrap();
    farm_files::replace(&server.data.join("big"), &vec![1; 32 << 20]).unwrap();
    assert!(server.open().is_ahead());
}

#[test]
fn an_interrupted_move_in_starts_again() {
    let server = Server::new();
    let before = server.content();
    let copy = server.open();
    copy.seal().unwrap();
    // One directory was renamed but not replaced, and the volume is still mounted with a part of the copy.
    run(command("chattr").arg("-i").arg(&server.data)).unwrap();
    fs::remove_dir(&server.data).unwrap();
    mounts::format(&copy.backing.path(), server.plan.size).unwrap();
    mounts::mount(&copy.backing.path(), &copy.root).unwrap();
    fs::create_dir_all(directories::recorded(&server.plan).unwrap()[0].within(&copy.root).join("part"))
        .unwrap();
    assert!(server.open().has_files().unwrap());
    server.start();
    assert_eq!(server.content(), before);
}

#[test]
fn an_interrupted_move_out_continues() {
    let server = Server::new();
    let copy = server.start();
    fs::write(server.data.join("new"), vec![1; 8 << 20]).unwrap();
    let before = server.content();
    let filler = server.fill_disk();
    assert_eq!(copy.move_out(true).unwrap_err().code, "mirror_no_space");
    fs::remove_file(filler).unwrap();
    nix::unistd::syncfs(File::open(&server.disk).unwrap()).unwrap();
    // The daemon dies after the first directory, and the next one no longer knows that the volume was fresh.
    copy.stage_outgoing().unwrap();
    run(command("chattr").arg("-i").arg(&server.data)).unwrap();
    fs::rename(server.data.with_added_extension("from-farm"), &server.data).unwrap();
    assert_eq!(server.open().move_out(false).unwrap(), None);
    assert_eq!(server.content(), before);
}

#[test]
fn data_that_does_not_fit_is_refused_and_given_back() {
    let server = Server::new();
    fs::write(server.data.join("big"), vec![1; 64 << 20]).unwrap();
    let before = server.content();
    assert_eq!(refusals(&server.plan), ["volume_too_small"]);
    assert!(server.open().move_in().unwrap_err().fact.contains("No space left"));
    assert_eq!(server.open().move_out(true).unwrap(), None);
    assert_eq!(server.content(), before);
}

#[test]
fn a_volume_that_is_not_fresh_is_kept_as_a_plain_image() {
    let server = Server::new();
    let before = server.content();
    let old = server.start();
    fs::write(server.data.join("new"), "only here").unwrap();
    let kept = old.move_out(false).unwrap().unwrap();
    assert_eq!(server.content(), before);
    run(command("mount").args(["-o", "loop,ro"]).args([&kept, &old.root])).unwrap();
    assert_eq!(
        fs::read(old.root.join(server.data.strip_prefix("/").unwrap()).join("new")).unwrap(),
        b"only here"
    );
    let new = server.open();
    assert_ne!(new.id(), old.id());
    assert_eq!(new.kept(), [kept]);
}

#[test]
fn files_from_before_a_mirror_are_known_as_such_until_data_is_moved_out() {
    let server = Server::new();
    let renamed = Plan { home: server.disk.join("renamed"), ..server.plan.clone() };
    let is_restored = |plan: &Plan| Disks.content(plan, false).unwrap().is_restored;
    assert!(!is_restored(&server.plan));
    let kept = server.start().move_out(false).unwrap().unwrap();
    fs::remove_file(kept).unwrap();
    assert!(is_restored(&server.plan) && is_restored(&renamed));
    assert!(!is_restored(&Plan { directories: vec![server.disk.join("other")], ..renamed }));
    server.start().move_out(true).unwrap();
    assert!(!is_restored(&server.plan));
}

#[test]
fn a_restored_image_is_used_once_the_engine_has_stopped() {
    let server = Server::new();
    let copy = server.open();
    copy.move_in().unwrap();
    let saved = server.disk.join("saved.img");
    fs::copy(copy.volume.image(), &saved).unwrap();
    copy.mount().unwrap();
    fs::remove_file(server.data.join("program")).unwrap();
    fs::rename(saved, copy.volume.image()).unwrap();
    assert!(!copy.close_if_replaced().unwrap());
    copy.stop().unwrap();
    assert!(copy.close_if_replaced().unwrap());
    assert!(!server.open().close_if_replaced().unwrap());
    server.start();
    assert!(server.data.join("program").exists());
}

#[test]
fn the_directories_and_the_fallback_outlive_a_deleted_image() {
    let server = Server::new();
    let before = server.content();
    let copy = server.open();
    copy.seal().unwrap();
    fs::write(copy.volume.directory.join("before-resync.img"), "consistent").unwrap();
    fs::remove_file(copy.volume.image()).unwrap();
    assert!(copy.close_if_replaced().unwrap());
    Executor::new(Arc::new(Disks), server.plan.clone(), Arc::default()).move_out(true).unwrap();
    assert_eq!(server.content(), before);
    assert_eq!(fs::read(&server.open().kept()[0]).unwrap(), b"consistent");
}

#[test]
fn a_blank_volume_starts_empty_if_the_originals_were_deleted() {
    let server = Server::new();
    server.open().seal().unwrap();
    for directory in directories::recorded(&server.plan).unwrap() {
        fs::remove_dir_all(directory.original).unwrap();
    }
    server.start();
    fs::create_dir(server.data.join("restored")).unwrap();
}

#[test]
fn a_mounted_volume_still_reports_its_owners() {
    let server = Server::new();
    let before = preflight::survey(&server.plan).owners;
    let _mounted = server.start();
    assert_eq!(preflight::survey(&server.plan).owners, before);
}

fn refusals(plan: &Plan) -> Vec<String> {
    preflight::survey(plan).problems.iter().map(|problem| problem.observed().code).collect()
}

#[test]
fn unsuitable_directories_and_sizes_are_refused() {
    let server = Server::new();
    let of = |path: PathBuf| refusals(&Plan { directories: vec![path], ..server.plan.clone() });
    assert_eq!(of(server.data.join("link/below")), ["directory_is_link"]);
    assert_eq!(of(server.data.join("program")), ["directory_is_file"]);
    assert_eq!(of(server.disk.clone()), ["directory_overlaps_home"]);
    assert_eq!(refusals(&Plan { size: 200 * MIB, ..server.plan.clone() }), ["volume_no_space"]);
    let survey = preflight::survey(&server.plan);
    assert_eq!(survey.problems, []);
    assert_eq!(survey.owners.iter().map(|owner| &owner.name).collect::<Vec<_>>(), ["root", "root"]);

    let copy = server.start();
    assert!(refusals(&server.plan).is_empty());
    let second = Plan {
        home: server.disk.join("second"),
        directories: vec![server.data.clone()],
        ..server.plan.clone()
    };
    assert_eq!(refusals(&second), ["directory_is_mounted"]);
    copy.unmount().unwrap();
    assert_eq!(refusals(&second), ["directory_cannot_seal"]);
}

/// It needs `CAP_SYS_RESOURCE`, which many containers lack. The scenario `grow` of the mirror lab always has it.
fn may_resize_online() -> bool {
    const CAP_SYS_RESOURCE: u64 = 1 << 24;
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let capabilities = status.lines().find_map(|line| line.strip_prefix("CapEff:")).unwrap();
    u64::from_str_radix(capabilities.trim(), 16).unwrap() & CAP_SYS_RESOURCE != 0
}

#[test]
fn a_mounted_volume_grows_and_an_interrupted_growth_is_taken_back() {
    let server = Server::new();
    let (before, larger) = (server.content(), Plan { size: 128 * MIB, ..server.plan.clone() });
    let copy = server.start();
    assert_eq!(refusals(&Plan { size: 250 * MIB, ..server.plan.clone() }), ["volume_no_space"]);
    copy.volume.extend(larger.size).unwrap();
    copy.stop().unwrap();
    assert!(copy.close_if_replaced().unwrap() && server.open().close_if_growth_was_interrupted().unwrap());

    let copy = server.start();
    assert!(copy.volume.size() == Size::of(64 * MIB) && copy.volume.has_length_for(64 * MIB).unwrap());
    let filler = File::create(server.data.join("filler")).unwrap();
    let allocate = |size| rustix::fs::fallocate(&filler, rustix::fs::FallocateFlags::empty(), 0, size);
    assert!(!copy.is_full() && allocate(80 * MIB).is_err() && copy.is_full());
    copy.set_plan(larger);
    copy.grow().unwrap();
    let old_metadata = 68 * MIB;
    let device = File::options().write(true).open(copy.backing.path());
    let marked =
        device.and_then(|device| device.write_all_at(&[1; 4096], old_metadata).and(device.sync_all()));
    // A kernel may forbid writes to a mounted device. The growth then goes on without clearing.
    let is_marked = !marked.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::ResourceBusy);
    let extended = copy.extend_file_system();
    if is_marked {
        marked.unwrap();
        let mut block = [1; 4096];
        File::open(copy.volume.image()).unwrap().read_exact_at(&mut block, old_metadata).unwrap();
        assert!(block == [0; 4096], "{extended:?}");
    }
    if may_resize_online() {
        assert_eq!(extended, Ok(true));
        assert!(!copy.is_full() && allocate(80 * MIB).is_ok());
    } else {
        assert!(extended.unwrap_err().fact.contains("resize2fs"));
    }
    let table = server.data.join("base/table");
    assert_eq!(server.content()[&table], before[&table]);
}

#[test]
fn an_added_directory_is_mounted_at_once_only_if_it_is_empty() {
    let mut server = Server::new();
    let copy = server.start();
    let [empty, filled] = ["empty", "new/filled"].map(|name| server.disk.join(name));
    server.plan.directories.push(empty);
    copy.set_plan(server.plan.clone());
    copy.add_directories().unwrap();
    assert!(copy.is_mounted().unwrap());

    populate(&filled, &filled.join("log"));
    let before = BTreeMap::from_iter(describe(&filled));
    server.plan.directories.push(filled.clone());
    assert_eq!(preflight::survey(&server.plan).filled, [filled.as_path()]);
    copy.set_plan(server.plan.clone());
    copy.add_directories().unwrap();
    assert!(!copy.is_mounted().unwrap());
    copy.mount().unwrap();
    assert!(copy.is_mounted().unwrap());
    assert_eq!(BTreeMap::from_iter(describe(&filled)), before);
    copy.move_out(true).unwrap();
    assert_eq!(BTreeMap::from_iter(describe(&filled)), before);
}

#[test]
fn drbd_is_refused_on_a_file_system_without_synchronous_files() {
    let server = Server::new();
    let on_tmpfs = Plan { home: server.scratch.path().join("farm"), ..server.plan.clone() };
    assert_eq!(refusals(&on_tmpfs), ["drbd_no_synchronous_writes"]);
    assert!(refusals(&Plan { engine: EngineKind::Md, ..on_tmpfs }).is_empty());
}

#[test]
fn a_directory_in_use_is_not_moved() {
    let server = Server::new();
    let before = server.content();
    let mut visitor = server.visitor();
    let (refused, moved) = (refusals(&server.plan), server.open().move_in());
    visitor.kill().unwrap();
    visitor.wait().unwrap();
    assert_eq!(refused, ["directory_in_use"]);
    assert!(moved.unwrap_err().fact.contains(&format!("sh (pid {})", visitor.id())));
    assert_eq!(server.content(), before);
}

#[test]
fn a_program_that_is_being_started_is_not_killed_for_inherited_descriptors() {
    let server = Server::new();
    let inherited = File::open(&server.data).unwrap();
    let starter = std::thread::spawn(|| (0..300).try_for_each(|_| run(&mut command("true")).map(drop)));
    while !starter.is_finished() {
        crate::users::kill_users(inherited.metadata().unwrap().dev()).unwrap();
    }
    starter.join().unwrap().unwrap();
}
