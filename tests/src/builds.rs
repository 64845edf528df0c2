//! A build of `farmd`: its feature level, the filter that it contains, and its installation.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use aya::programs::Xdp;
use farm_lab::{Lab, Place, binaries, shell};
use serde_json::Value;

/// The version of this build.
pub const CURRENT: &str = env!("CARGO_PKG_VERSION");
/// The version that `scripts/released.sh` builds.
pub const RELEASED: &str = "0.2.0";

/// The directory of the optimised programs: `BUILT`, or else that of `make build`.
///
/// # Errors
/// It has no `farmd`.
pub fn optimised() -> Result<PathBuf> {
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let target = checkout.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()));
    let built =
        std::env::var_os("BUILT").map_or_else(|| target.join("release"), |built| checkout.join(built));
    ensure!(built.join("farmd").exists(), "{} has no farmd: run `make build`, or set BUILT", built.display());
    Ok(built)
}

/// A program file of the daemon.
pub struct Build {
    /// Where it is.
    pub farmd: PathBuf,
    /// The highest feature level that it supports.
    pub level: u32,
    /// The tag of its filter, which is the kernel's hash of the instructions.
    pub filter_tag: String,
}

impl Build {
    /// Examines the program `farmd`.
    ///
    /// # Errors
    /// It does not run, or the kernel refuses its filter.
    pub fn of(farmd: PathBuf) -> Result<Self> {
        let version = shell::run(Command::new(&farmd).arg("--version"))?;
        // The first release does not print its level.
        let level = version.lines().find_map(|line| line.strip_prefix("feature level ")).unwrap_or("1");
        let filter_tag = filter_tag(&farmd).with_context(|| format!("the filter in {}", farmd.display()))?;
        Ok(Self { farmd, level: level.parse()?, filter_tag })
    }
}

/// Loads the BPF object file that is embedded in `farmd`, without the help of that program.
fn filter_tag(farmd: &Path) -> Result<String> {
    /// The ELF header of a 64-bit little-endian relocatable file, up to its machine, `EM_BPF`.
    const HEADER: &[u8] = b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0\x01\0\xf7\0";
    let program = std::fs::read(farmd)?;
    let start = program.windows(HEADER.len()).position(|bytes| bytes == HEADER).context("there is none")?;
    // A copy, because aya needs aligned bytes. It ignores what follows the object.
    let object = program[start..].to_vec();
    let mut ebpf = aya::Ebpf::load(&object)?;
    let filter: &mut Xdp = ebpf.programs_mut().next().context("it has no program")?.1.try_into()?;
    filter.load()?;
    Ok(format!("{:016x}", filter.info()?.tag()))
}

/// The XDP program on the service interface of a node, as the kernel reports it.
#[derive(Debug)]
pub struct AttachedFilter {
    /// Changes with every load.
    pub id: u64,
    /// See [`Build::filter_tag`].
    pub tag: String,
}

impl AttachedFilter {
    /// Asks the kernel of `node`.
    ///
    /// # Errors
    /// No program is attached.
    pub fn on(lab: &Lab, node: Place) -> Result<Self> {
        let shown = shell::run(lab.command(node, "ip")?.args(["-json", "link", "show", "dev", "eth0"]))?;
        let links: Value = serde_json::from_str(&shown)?;
        let program = &links[0]["xdp"]["prog"];
        let (id, tag) = program["id"]
            .as_u64()
            .zip(program["tag"].as_str())
            .with_context(|| format!("no filter on {node}: {shown}"))?;
        Ok(Self { id, tag: tag.to_owned() })
    }
}

/// Installs the current build below `root`, with `make install`.
///
/// # Errors
/// It is not built.
pub fn install(root: &Path) -> Result<()> {
    const INSTALL: &str = r#"make --silent -C "$0/.." install DESTDIR="$1" BUILT="${2%/*}""#;
    let farmd = binaries::find("farmd")?;
    shell::run(Command::new("sh").args(["-c", INSTALL, env!("CARGO_MANIFEST_DIR")]).args([root, &farmd]))
        .map(drop)
}

/// Builds the packages of `farmd` and the `farmctl` beside it in `directory`, and returns the one for Debian.
///
/// # Errors
/// A program or a packager is missing.
pub fn package(farmd: &Path, directory: &Path) -> Result<PathBuf> {
    const PACK: &str = r#"export BUILT="${3%/*}"; "$0/../scripts/packages.sh" "$2" "$1=$BUILT""#;
    shell::run(
        Command::new("sh").args(["-c", PACK, env!("CARGO_MANIFEST_DIR"), CURRENT]).args([directory, farmd]),
    )?;
    Ok(deb(directory, CURRENT))
}

/// The Debian package of `version` in `directory`.
#[must_use]
pub fn deb(directory: &Path, version: &str) -> PathBuf {
    directory.join(format!("farm_{version}-1_amd64.deb"))
}
