//! Finds the reasons why a server cannot hold a mirror, before anything is changed.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use farm_core::{Fact, Problem, fact};
use farm_files::quoted;
use farm_module::EngineKind;
use nix::unistd::{Group, User};

use crate::copy::walk;
use crate::error::{At, Result};
use crate::mounts::{BLOCK_SIZE, BYTES_PER_INODE, MountTable};
use crate::tool::{self, command, run};
use crate::users::FileId;
use crate::volume::{self, MIB};
use crate::{Owner, Plan, Survey, directories, drbd, md};

/// Checks that this machine has the tools and kernel modules for `engine`, and loads the modules.
///
/// # Errors
/// What is missing, with the package that has it.
pub fn check_engine(engine: EngineKind) -> Result<()> {
    require_tool("mkfs.ext4", "e2fsprogs")?;
    require_tool("losetup", if has_apt() { "mount" } else { "util-linux" })?;
    if !Path::new("/dev/loop-control").exists() {
        load_module("loop")?;
    }
    match engine {
        EngineKind::Drbd => drbd::check(),
        EngineKind::Md => md::check(),
    }
}

pub(crate) fn require_tool(program: &str, package: &str) -> Result<()> {
    if tool::find(program).is_some() {
        return Ok(());
    }
    let fact = fact!(
        "storage_tool_missing",
        "{program} is not installed; it is in the package {package}",
        program,
        package
    );
    Err(Problem::new(
        "mirror_no_engine",
        fact,
        format!("{} install {package}", if has_apt() { "apt" } else { "dnf" }),
    ))
}

pub(crate) fn has_apt() -> bool {
    tool::find("apt").is_some()
}

pub(crate) fn load_module(name: &str) -> Result<()> {
    if Path::new("/sys/module").join(name).exists() {
        Ok(())
    } else {
        run(command("modprobe").arg(name)).map(drop)
    }
}

/// Refuses a unit that systemd starts at boot or through a socket or a timer, because it would run on both servers.
pub(crate) fn check_unit(unit: &str) -> Result<()> {
    if !farm_host::systemd::manages() {
        return Ok(());
    }
    // Unlike `is-enabled`, `show` resolves an alias such as mysql.service.
    refuse_enabled(unit, |unit, name| {
        run(command("systemctl").args(["show", "--value", "--property", name, "--", unit]))
    })
}

fn refuse_enabled(unit: &str, property: impl Fn(&str, &str) -> Result<String>) -> Result<()> {
    let triggers = property(unit, "TriggeredBy")?;
    let mut enabled = Vec::new();
    for unit in [unit].into_iter().chain(triggers.split_whitespace()) {
        if property(unit, "UnitFileState")?.trim() == "enabled" {
            enabled.push(unit);
        }
    }
    if enabled.is_empty() {
        return Ok(());
    }
    let fact = fact!(
        "mirror_unit_enabled",
        "systemd starts {unit} at boot, but only Farm may start the application of a mirror",
        unit = Fact::all_of(enabled.iter().map(Fact::foreign))
    );
    let units: Vec<_> = enabled.iter().map(quoted).collect();
    Err(Problem::new("mirror_unit_enabled", fact, format!("systemctl disable --now {}", units.join(" "))))
}

/// Checks the space and the directories, as far as the mirror does not have them already.
pub(crate) fn survey(plan: &Plan) -> Survey {
    let mut survey = Survey::default();
    survey.problems.extend(volume::ensure_room(&plan.home, plan.size).err());
    if plan.engine == EngineKind::Drbd {
        survey.problems.extend(drbd::check_file_system(&plan.home).err());
    }
    let surveyed = survey_directories(plan, &mut survey);
    survey.problems.extend(surveyed.err());
    survey
}

fn survey_directories(plan: &Plan, survey: &mut Survey) -> Result<()> {
    let mut content = Content::default();
    let recorded = directories::recorded(plan)?;
    // A new peer needs the same owners as the mounted volume.
    recorded.iter().try_for_each(|directory| content.add(&directory.path))?;
    let (mounts, added) = (MountTable::read()?, directories::unrecorded(plan, &recorded));
    for &path in &added {
        let checked =
            ensure_apart(path, &plan.home).and_then(|()| directories::ensure_movable(path, &mounts));
        survey.problems.extend(checked.and_then(|()| content.add(path)).err());
        if directories::has_entries(path).unwrap_or(false) {
            survey.filled.push(path.clone());
        }
    }
    survey.owners = content.owners();
    let (needed, size) = (content.volume_size().div_ceil(MIB), plan.size / MIB);
    // What is in the volume fits, whatever the estimate says.
    if needed <= size || (survey.filled.is_empty() && !recorded.is_empty()) {
        return Ok(());
    }
    let fact = fact!(
        "volume_too_small",
        "the directories need a volume of at least {needed} MiB, but size is {size} MiB; increase it in module.toml",
        needed,
        size
    );
    let paths: Vec<_> = plan.directories.iter().map(quoted).collect();
    Err(Problem::new("mirror_no_space", fact, format!("du -sh {}", paths.join(" "))))
}

fn ensure_apart(path: &Path, home: &Path) -> Result<()> {
    let real_home = home.ancestors().find_map(|path| path.canonicalize().ok()).unwrap_or_default();
    if !home.starts_with(path) && !real_home.starts_with(path) && !path.starts_with(home) {
        return Ok(());
    }
    let fact = fact!(
        "directory_overlaps_home",
        "{path} overlaps {home}, where Farm keeps the volume",
        path = path.display(),
        home = home.display()
    );
    Err(directories::unsuitable(fact, "realpath -m", home))
}

/// Checks that each source directory fits at its target, together with the others that go to the same disk.
pub(crate) fn ensure_copies_fit(trees: &[(PathBuf, PathBuf)]) -> Result<()> {
    let mut disks = HashMap::<u64, Content>::new();
    trees.iter().try_for_each(|(source, target)| {
        let parent = target.parent().unwrap_or(target);
        let content = disks.entry(parent.metadata().at(parent)?.dev()).or_default();
        content.add(source)?;
        volume::ensure_free(parent, content.bytes)
    })
}

/// Checks that `directory` fits in the volume that is mounted at `root`.
pub(crate) fn ensure_fits_in_volume(directory: &Path, root: &Path) -> Result<()> {
    let mut content = Content::default();
    content.add(directory)?;
    if content.bytes <= volume::free_bytes(root)? {
        return Ok(());
    }
    let fact = fact!(
        "volume_no_room",
        "the volume has no space for the {needed} MiB of {path}; increase size in module.toml",
        needed = content.bytes.div_ceil(MIB),
        path = directory.display()
    );
    Err(Problem::new("mirror_no_space", fact, format!("du -sh {}", quoted(directory))))
}

/// What the directories contain.
#[derive(Default)]
struct Content {
    files: HashSet<FileId>,
    bytes: u64,
    users: BTreeSet<u32>,
    groups: BTreeSet<u32>,
}

impl Content {
    fn add(&mut self, directory: &Path) -> Result<()> {
        walk(directory, |_, metadata| {
            if self.files.insert((&metadata).into()) {
                self.bytes += (metadata.blocks() * 512).next_multiple_of(BLOCK_SIZE);
                self.users.insert(metadata.uid());
                self.groups.insert(metadata.gid());
            }
            Ok(())
        })
    }

    /// The smallest volume that holds it. Journal and inode tables take up to a fifth of a small one, and 6% of a large one.
    fn volume_size(&self) -> u64 {
        let overhead = (self.bytes / 4).min(self.bytes / 16 + 64 * MIB);
        (self.bytes + overhead).max(self.files.len() as u64 * BYTES_PER_INODE + MIB)
    }

    /// Ids without a name, such as those of containers, cannot be compared.
    fn owners(&self) -> BTreeSet<Owner> {
        let user =
            |&id: &u32| Some(Owner { is_group: false, name: User::from_uid(id.into()).ok()??.name, id });
        let group =
            |&id: &u32| Some(Owner { is_group: true, name: Group::from_gid(id.into()).ok()??.name, id });
        self.users.iter().filter_map(user).chain(self.groups.iter().filter_map(group)).collect()
    }
}

/// Checks that the `owners` of the files on `peer` have the same ids here, because a volume stores only the ids.
#[must_use]
pub fn check_owners(peer: &str, owners: &BTreeSet<Owner>) -> Vec<Problem> {
    owners.iter().filter_map(|owner| owner_problem(peer, owner)).collect()
}

fn owner_problem(peer: &str, Owner { is_group, name, id }: &Owner) -> Option<Problem> {
    let (owner, local, tool, flag) = if *is_group {
        let local = Group::from_name(name).ok().flatten().map(|group| group.gid.as_raw());
        (fact!("file_owner_group", "the group {name}", name), local, "group", "--gid")
    } else {
        let local = User::from_name(name).ok().flatten().map(|user| user.uid.as_raw());
        (fact!("file_owner_user", "the user {name}", name), local, "user", "--uid")
    };
    let (fact, verb) = match local {
        Some(local) if local == *id => return None,
        Some(local) => (
            fact!(
                "file_owner_differs",
                "{owner} has the id {local} here, but owns replicated files with the id {id} on {peer}",
                owner,
                local,
                id,
                peer
            ),
            "mod",
        ),
        None => (
            fact!(
                "file_owner_missing",
                "{owner} owns replicated files on {peer}, but does not exist here",
                owner,
                peer
            ),
            "add",
        ),
    };
    Some(Problem::new("mirror_owners_differ", fact, format!("{tool}{verb} {flag} {id} {}", quoted(name))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_enabled_socket_is_refused_like_its_service() {
        let cure = |enabled: &[&str]| {
            let property = |unit: &str, name: &str| match name {
                "TriggeredBy" => Ok("db.socket db-extra.socket\n".into()),
                _ => Ok(if enabled.contains(&unit) { "enabled\n" } else { "disabled\n" }.into()),
            };
            refuse_enabled("db", property).err().map(|problem| problem.cure)
        };
        assert_eq!(cure(&[]), None);
        assert_eq!(cure(&["db", "db.socket"]).unwrap(), "systemctl disable --now db db.socket");
    }

    #[test]
    fn owners_need_the_same_ids_on_both_servers() {
        let owners = [(false, "root", 0), (true, "root", 0), (false, "root", 7), (true, "no one's", 8)];
        let owners = owners.map(|(is_group, name, id)| Owner { is_group, name: name.into(), id });
        let problems = check_owners("node1", &owners.into());
        let cures: Vec<_> = problems.iter().map(|problem| &problem.cure).collect();
        assert_eq!(cures, ["usermod --uid 7 root", r"groupadd --gid 8 'no one'\''s'"]);
    }
}
