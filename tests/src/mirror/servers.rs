//! Two guests and a witness that form a cluster.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use farm_lab::machine::{Machine, eventually};
use farm_lab::{Lab, LabName, Place, Spec, Status, binaries, shell};

use super::client::Route;
use super::{Guest, LIMIT};
use crate::builds;

const WITNESS: Place = Place::Node(3);

/// The lab. Dropping it takes it down.
pub struct Servers {
    /// The network, with its faults.
    pub lab: Lab,
    /// `node1` and `node2`.
    pub guests: [Guest; 2],
    pub(super) image: PathBuf,
    /// The directory of the release with which the lab begins. Its `farmctl` stays in use after an upgrade.
    released: Option<PathBuf>,
}

impl Servers {
    /// Builds the lab, with the guests still off. `scripts/guest-disk.sh` creates `image`, and `scripts/released.sh` `released`.
    ///
    /// # Errors
    /// As [`Lab::build`], or the image is missing.
    pub fn build(name: LabName, image: &Path, released: Option<&Path>) -> Result<Self> {
        let (lab, image) = (Lab::build(Spec::new(name, 3).witness())?, std::path::absolute(image)?);
        let guests = [Guest::new(&lab, Place::Node(1), &image)?, Guest::new(&lab, Place::Node(2), &image)?];
        Ok(Self { lab, guests, image, released: released.map(std::path::absolute).transpose()? })
    }

    /// Boots the guests, installs Farm, and creates the cluster with the timing `profile`.
    ///
    /// # Errors
    /// The first step that failed.
    pub fn start(&self, profile: &str) -> Result<()> {
        self.on_both(|guest| {
            guest.power_on()?;
            guest.configure()
        })?;
        if let Some(released) = &self.released {
            self.on_both(|guest| install_package(guest, &builds::deb(released, builds::RELEASED)))?;
            self.lab.install_farmd(WITNESS, &released.join("farmd"))?;
        } else {
            self.install()?;
        }
        self.lab.start_farmd(WITNESS)?;
        self.farmctl(Place::Node(1), &format!("cluster init --profile {profile}"))?;
        self.await_rest()?;
        self.join(Place::Node(2), "server")?;
        self.join(WITNESS, "witness")
    }

    /// Invites `node` on `node1`, and waits until it votes.
    pub(super) fn join(&self, node: Place, role: &str) -> Result<()> {
        let invitation = self.farmctl(Place::Node(1), &format!("node invite --role {role}"))?;
        self.farmctl(node, invitation.trim_start_matches("farmctl"))?;
        self.await_rest()
    }

    /// Removes the node `name` from a cluster of three.
    pub(super) fn remove(&self, name: &str) -> Result<()> {
        let first = Place::Node(1);
        self.farmctl(first, &format!("node leave {name}"))?;
        eventually(&format!("{name} has left"), || {
            let status: Status = self.lab.farmctl_json(first, &["cluster", "status"])?;
            ensure!(status.nodes.len() == 2, "{status:?}");
            Ok(())
        })
    }

    /// Installs the current programs and units on both guests, and starts or replaces their daemons.
    ///
    /// # Errors
    /// The first step that failed.
    pub fn install(&self) -> Result<()> {
        const PACK: &str = "strip usr/bin/*; tar -cf farm.tar usr/bin/* usr/lib/sysctl.d/* usr/lib/systemd/system/* etc/dpkg/*/farm";
        const UNPACK: &str = "tar -xiC / -b 2048; sysctl -qp /usr/lib/sysctl.d/99-farm-sysctl.conf
            systemctl enable --quiet farmd farm-applications; sync
            systemctl kill --signal=KILL farmd || true; systemctl start farm-applications
            until [ -S /run/farm/farmd.sock ]; do sleep 0.3; done";
        let files = tempfile::tempdir()?;
        builds::install(files.path())?;
        shell::run(Command::new("sh").args(["-ec", PACK]).current_dir(&files))?;
        self.on_both(|guest| guest.feed(UNPACK, File::open(files.path().join("farm.tar"))?))
    }

    pub(super) fn upgrade_witness(&self) -> Result<()> {
        self.lab.install_farmd(WITNESS, &binaries::find("farmd")?)?;
        self.farmctl(WITNESS, "node restart").map(drop)
    }

    /// Removes the witness, and sets the router as an exclusive tie-break.
    ///
    /// # Errors
    /// The cluster refused, or the self-test fails.
    pub fn replace_witness_by_router(&self) -> Result<()> {
        let (first, router) = (Place::Node(1), Place::Router.address());
        self.remove(&WITNESS.to_string())?;
        self.lab.kill_farmd(WITNESS)?;
        self.farmctl(first, &format!("cluster tie-break exclusive --address 10.77.0.99 {router}"))?;
        self.await_tolerance()
    }

    pub(super) fn has_witness(&self) -> Result<bool> {
        Ok(self.lab.farmd(WITNESS)?.is_some())
    }

    fn await_rest(&self) -> Result<()> {
        eventually("every member votes", || {
            let status: Status = self.lab.farmctl_json(Place::Node(1), &["cluster", "status"])?;
            ensure!(status.leader().is_some() && status.electors.len() == status.nodes.len(), "{status:?}");
            Ok(())
        })
    }

    /// Waits until both servers say that the service would survive the loss of any node.
    ///
    /// # Errors
    /// One of them does not.
    pub fn await_tolerance(&self) -> Result<()> {
        self.on_both(|guest| {
            eventually("the cluster tolerates a failure", || self.farmctl(guest.place, "cluster check"))
        })
    }

    /// Runs `work` for both guests at the same time.
    ///
    /// # Errors
    /// It failed for one of them.
    pub fn on_both<T: Send>(&self, work: impl Fn(&Guest) -> Result<T> + Sync) -> Result<()> {
        std::thread::scope(|scope| {
            let second = scope.spawn(|| work(&self.guests[1]));
            work(&self.guests[0])?;
            second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map(drop)
        })
    }

    /// Runs `farmctl` natively against the daemon of `node`, in the directory with the definitions of the modules.
    ///
    /// # Errors
    /// It failed. The error has all that it printed.
    pub fn farmctl(&self, node: Place, arguments: &str) -> Result<String> {
        let program = match &self.released {
            Some(released) => released.join("farmctl"),
            None => binaries::find("farmctl")?,
        };
        let mut farmctl = self.lab.command(node, program)?;
        farmctl.args(arguments.split_whitespace()).arg(format!("--timeout={}s", LIMIT.as_secs()));
        let output = farmctl.current_dir(self.definitions()?).output()?;
        let [printed, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        ensure!(output.status.success(), "{node}# farmctl {arguments}\n{printed}{errors}");
        Ok(printed.into_owned())
    }

    pub(super) fn definitions(&self) -> Result<PathBuf> {
        self.lab.directory(Place::Client)
    }

    /// Runs a script natively on the client's machine, with the programs of the guests' release.
    pub(super) fn run_client(&self, script: &str) -> Result<String> {
        const ENTER: &str = "for d in run tmp var/cache var/lib; do mount -t tmpfs none \"$0/$d\"; done
            exec chroot \"$0\" sh -ec \"$1\"";
        let mut command = self.lab.command(Place::Client, "unshare")?;
        shell::run(
            command
                .args(["--mount", "sh", "-ec", ENTER])
                .arg(self.image.join("debian"))
                .arg(script)
                .env("LC_ALL", "C"),
        )
    }

    /// The route to `guest` over the control network. A connection survives a freeze, so a late acknowledgement is seen.
    pub(super) fn direct_route(&self, guest: &Guest) -> Route {
        Route { from: self.lab.namespace(Place::Switch), to: guest.control_address().into(), timeout: LIMIT }
    }

    /// Copies the consoles of the guests, and the status and events of every node that responds, to `directory`.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn save_logs(&self, directory: &Path) -> Result<()> {
        fs::create_dir_all(directory)?;
        for guest in &self.guests {
            fs::copy(guest.console(), directory.join(format!("{}.console", guest.place)))?;
        }
        for node in self.lab.nodes() {
            let answers = [&["status"][..], &["events", "--last", "300"]]
                .map(|arguments| self.lab.farmctl(node, arguments));
            let texts = answers.map(|answer| answer.unwrap_or_else(|error| format!("{error:#}\n")));
            fs::write(directory.join(format!("{node}.events")), texts.concat())?;
        }
        Ok(())
    }
}

/// The package starts or replaces the daemon, because the guest has a configuration.
pub(super) fn install_package(guest: &Guest, package: &Path) -> Result<()> {
    const INSTALL: &str = "cat >farm.deb; dpkg --install farm.deb; rm farm.deb; sync
        until [ -S /run/farm/farmd.sock ]; do sleep 0.3; done";
    guest.feed(INSTALL, File::open(package)?).map(drop)
}
