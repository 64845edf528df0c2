//! A server in QEMU that takes the place of a node in a [`Lab`]. Its `eth0` is the node's port of the switch, so the network
//! faults of the lab apply to it. Its `eth1` is a control network that no fault touches.

use std::io::{self, Read};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Error, Result, ensure};
use nix::sys::signal::Signal;

use super::agent::{self, Reply, Request};
use super::{Disk, LIMIT, Machine};
use crate::process::Process;
use crate::shell::await_value;
use crate::topology::mac_text;
use crate::{Lab, NetNs, Network, Place, binaries};

/// With `norandmaps`, QEMU need not translate the libraries again for each process.
const KERNEL_PARAMETERS: &str = "console=hvc0 quiet mitigations=off norandmaps cryptomgr.notests no_timer_check \
    acpi=noirq rodata=off initcall_blacklist=init_kprobe_trace,slab_sysfs_init,tracer_init_tracefs,trace_eval_init \
    tsc=reliable init_on_alloc=0 audit=0 lsm=capability net.ifnames=0 systemd.show_status=no SYSTEMD_SECCOMP=0 SYSTEMD_COLORS=0";
const MACHINE: &str = "-accel tcg -cpu Nehalem,+rdrand -smp 1 -m 768 -display none -vga none -nodefaults \
    -device virtio-serial-pci -chardev file,id=console,path=console,append=on -device virtconsole,chardev=console \
    -drive file=nbd:unix:disk,format=raw,if=virtio,werror=report -drive file=agent,format=raw,if=virtio,readonly=on";

/// The rate of the host's time stamp counter, which a guest reads too. A guest that measures it on a busy host can be wrong
/// by a factor of 100, and its clock then runs that much too fast.
fn counter_khz() -> Result<String> {
    let processors = std::fs::read_to_string("/proc/cpuinfo")?;
    // On x86, this figure is twice that rate in MHz.
    let line = processors.lines().find_map(|line| line.strip_prefix("bogomips")?.split_once(':'));
    let bogomips: f64 = line.context("/proc/cpuinfo has no bogomips")?.1.trim().parse()?;
    Ok(format!("{:.0}", bogomips * 500.0))
}

/// A server of the lab.
pub struct Guest {
    /// Its name, and its place in the network.
    pub place: Place,
    /// Its only disk.
    pub disk: Disk,
    disk_socket: UnixListener,
    image: PathBuf,
    directory: PathBuf,
    control: Control,
    running: Mutex<Option<Running>>,
}

struct Running {
    qemu: Child,
    disk_server: JoinHandle<Result<()>>,
}

/// The way to a guest's agent.
#[derive(Clone)]
struct Control {
    switch: NetNs,
    address: Ipv4Addr,
}

/// A pending kill of farmd: see [`Guest::kill_daemon_after`].
pub struct PendingKill(TcpStream);

impl Guest {
    /// Replaces the node's cable, and relays the node's socket, so that [`Lab::farmctl`] reaches the guest's daemon.
    /// `scripts/guest-disk.sh` creates `image`.
    ///
    /// # Errors
    /// The image is missing.
    pub fn new(lab: &Lab, place: Place, image: &Path) -> Result<Self> {
        let control = Control::of(lab, place)?;
        let gateway = Ipv4Addr::from_bits(control.address.to_bits() - 1);
        control.switch.ip(&format!(
            "link delete {place}\ntuntap add {place} mode tap\nlink set {place} master lan up\n\
             tuntap add {place}-c mode tap\naddress add {gateway}/24 dev {place}-c\nlink set {place}-c up\n"
        ))?;
        let directory = lab.directory(place)?;
        std::fs::create_dir_all(directory.join("run"))?;
        std::os::unix::fs::symlink(binaries::find("farm-mirror-lab")?, directory.join("agent"))?;
        let (socket, relayed) = (UnixListener::bind(lab.socket(place)?)?, control.clone());
        std::thread::spawn(move || {
            for farmctl in socket.incoming().map_while(Result::ok) {
                let control = relayed.clone();
                std::thread::spawn(move || agent::relay(&control.request(&Request::Relay)?, &farmctl));
            }
        });
        let (disk, disk_socket) =
            (Disk::from_image(&image.join("disk"))?, UnixListener::bind(directory.join("disk"))?);
        Ok(Self {
            place,
            disk,
            disk_socket,
            image: image.into(),
            directory,
            control,
            running: Mutex::new(None),
        })
    }

    /// Its address on the control network, reachable from the namespace of the switch.
    pub fn control_address(&self) -> Ipv4Addr {
        self.control.address
    }

    /// The file with the messages of its kernel and its journal, of all boots.
    pub fn console(&self) -> PathBuf {
        self.directory.join("console")
    }

    fn running(&self) -> MutexGuard<'_, Option<Running>> {
        self.running.lock().expect("no thread panics with this lock")
    }

    fn qemu(&self) -> Result<Command> {
        let (place, control) = (self.place, self.control.address);
        let addresses =
            format!("lan={} router={} control={control}", place.address(), Place::Router.address());
        let mut qemu = self.control.switch.command("qemu-system-x86_64")?;
        qemu.current_dir(&self.directory).stdin(Stdio::null()).args(MACHINE.split_whitespace());
        // Huge pages speed up the table in which QEMU looks up translated code.
        qemu.env("GLIBC_TUNABLES", "glibc.malloc.hugetlb=1");
        qemu.arg("-kernel").arg(self.image.join("kernel")).arg("-initrd").arg(self.image.join("initrd"));
        let own = format!("tsc_early_khz={} {addresses} systemd.hostname={place}", counter_khz()?);
        qemu.args(["-append", &format!("{KERNEL_PARAMETERS} {own}")]);
        for (tap, network) in [(place.to_string(), Network::Lan), (format!("{place}-c"), Network::Second)] {
            let mac = mac_text(place.mac(network).context("a guest is a node")?);
            qemu.args(["-netdev", &format!("tap,id={tap},ifname={tap},script=no,downscript=no")]);
            qemu.args(["-device", &format!("virtio-net-pci,netdev={tap},mac={mac},romfile=")]);
        }
        Ok(qemu)
    }

    /// Boots it unless it runs, and waits until it takes commands.
    ///
    /// # Errors
    /// It does not boot.
    pub fn power_on(&self) -> Result<()> {
        let mut running = self.running();
        if running.is_some() {
            return Ok(());
        }
        let (disk, socket) = (self.disk.clone(), self.disk_socket.try_clone()?);
        let qemu = self.qemu()?.spawn().context("cannot start QEMU: scripts/setup.sh mirrors installs it")?;
        let disk_server = std::thread::spawn(move || disk.serve(socket.accept()?.0));
        let running = running.insert(Running { qemu, disk_server });
        await_value(&format!("{} boots", self.place), LIMIT, || {
            ensure!(running.qemu.try_wait()?.is_none(), "QEMU of {} has exited", self.place);
            std::thread::sleep(Duration::from_millis(200));
            Ok(self.run(":").ok().map(drop))
        })
    }

    /// Cuts its power. The disk loses every write that was not flushed.
    ///
    /// # Errors
    /// It is off already.
    pub fn power_off(&self) -> Result<()> {
        let mut running = self.running().take().with_context(|| format!("{} is off", self.place))?;
        running.qemu.kill()?;
        running.qemu.wait()?;
        // A flush that is under way must not complete.
        self.disk.ignore_flushes();
        ensure!(running.disk_server.join().is_ok(), "the disk of {} has panicked", self.place);
        self.disk.lose_power();
        Ok(())
    }

    /// Shuts it down as an administrator would.
    ///
    /// # Errors
    /// The shutdown hangs.
    pub fn shut_down(&self) -> Result<()> {
        self.control.request(&Request::Shell("systemctl start --no-block poweroff.target".into()))?;
        self.process()?.await_end(LIMIT).with_context(|| format!("{} does not shut down", self.place))?;
        self.power_off()
    }

    /// Stops its processor, as a hypervisor may.
    ///
    /// # Errors
    /// It is off.
    pub fn freeze(&self) -> Result<()> {
        self.process()?.signal(Signal::SIGSTOP).map(drop)
    }

    /// Ends [`Guest::freeze`].
    ///
    /// # Errors
    /// It is off.
    pub fn thaw(&self) -> Result<()> {
        self.process()?.signal(Signal::SIGCONT).map(drop)
    }

    fn process(&self) -> Result<Process> {
        let id = self.running().as_ref().with_context(|| format!("{} is off", self.place))?.qemu.id();
        Process::of(i32::try_from(id)?)
    }

    /// As [`Guest::run`], with `input` on the script's standard input.
    ///
    /// # Errors
    /// As [`Guest::run`].
    pub fn feed(&self, script: &str, mut input: impl Read) -> Result<String> {
        let output = self.control.request(&Request::Shell(script.into())).and_then(|agent| {
            io::copy(&mut input, &mut &agent)?;
            finish(&agent)
        });
        output.with_context(|| format!("{}# {script}", self.place))
    }

    /// Kills farmd as soon as the guest's kernel has shown `steps` changes of the application, the mounts or the engine.
    ///
    /// # Errors
    /// The guest does not respond.
    pub fn kill_daemon_after(&self, steps: u32) -> Result<PendingKill> {
        self.control.request(&Request::KillDaemonAfter(steps)).map(PendingKill)
    }
}

impl Machine for Guest {
    fn place(&self) -> Place {
        self.place
    }

    fn run(&self, script: &str) -> Result<String> {
        self.feed(script, io::empty())
    }
}

impl PendingKill {
    /// Cancels the kill. If it has happened, returns the state in which the daemon left the server.
    ///
    /// # Errors
    /// The guest does not respond.
    pub fn cancel(self) -> Result<Option<String>> {
        Ok(Some(finish(&self.0)?).filter(|state| !state.is_empty()))
    }
}

/// As [`Guest::run`], in the lab of another process.
///
/// # Errors
/// As [`Guest::run`].
pub fn run_in_guest(lab: &Lab, place: Place, script: &str) -> Result<String> {
    finish(&Control::of(lab, place)?.request(&Request::Shell(script.into()))?)
}

impl Control {
    fn of(lab: &Lab, place: Place) -> Result<Self> {
        let host = place.host().context("a guest is a node")?;
        Ok(Self { switch: lab.namespace(Place::Switch), address: Ipv4Addr::new(10, 99, host, 2) })
    }

    fn request(&self, request: &Request) -> Result<TcpStream> {
        let address = SocketAddr::from((self.address, agent::PORT));
        let agent = self.switch.run(|| Ok(TcpStream::connect_timeout(&address, Duration::from_secs(10))?))?;
        agent.set_read_timeout(Some(LIMIT))?;
        agent.set_write_timeout(Some(LIMIT))?;
        request.send(&agent)?;
        Ok(agent)
    }
}

/// Ends the input of a request, and reads the reply.
fn finish(agent: &TcpStream) -> Result<String> {
    agent.shutdown(Shutdown::Write)?;
    serde_json::from_str::<Reply>(&io::read_to_string(agent)?)?.map_err(Error::msg)
}
