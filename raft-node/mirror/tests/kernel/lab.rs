//! Two machines of `uml.sh` on a bridge. The network namespace has no name, and the machines end with the thread of the
//! test, so nothing keeps running after a crash.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use nix::sched::{CloneFlags, CpuSet, sched_getaffinity, unshare};
use nix::unistd::Pid;
use tempfile::TempDir;

use crate::guest;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/kernel/uml.sh");
const CACHE: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/uml");
/// For anything that must happen, on a busy host.
const LIMIT: Duration = Duration::from_secs(90);
/// The command of [`Machine::fail_disk`].
pub const FAIL_DISK: &str = "dmsetup wipe_table --force --nolockfs --noudevsync disk";

fn run(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn ip(arguments: &str) -> Result<()> {
    run(Command::new("ip").args(arguments.split(' ')))
}

/// Waits until `check` passes.
pub fn eventually<T>(mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + LIMIT;
    loop {
        match check() {
            Err(_) if Instant::now() < deadline => thread::sleep(Duration::from_millis(200)),
            result => return result,
        }
    }
}

/// The file system of a machine's disk, and the size of its sectors.
#[derive(Clone, Copy, Debug)]
pub enum Disk {
    Ext4(u32),
    Xfs(u32),
}

/// Moves this thread to a new network, and boots both machines. They run the current test.
pub fn start([one, two]: [Disk; 2]) -> Result<[Machine; 2]> {
    run(Command::new(SCRIPT).args(["fetch", CACHE]))?;
    unshare(CloneFlags::CLONE_NEWNET)?;
    ip("link add name switch up address 02:00:00:00:00:09 type bridge")?;
    ip("link set lo up")?;
    ip(&format!("address add {}/24 dev switch", guest::address(9)))?;
    Ok([Machine::new(1, one)?, Machine::new(2, two)?])
}

/// Cuts or repairs the cable between the machines. The test still reaches both.
pub fn cut(cut: bool) -> Result<()> {
    let isolated = if cut { "on" } else { "off" };
    (1..=2).try_for_each(|number| ip(&format!("link set tap{number} type bridge_slave isolated {isolated}")))
}

pub struct Machine {
    number: u8,
    sector_size: u32,
    directory: TempDir,
    kernel: Option<Child>,
}

impl Machine {
    fn new(number: u8, disk: Disk) -> Result<Self> {
        let (Disk::Ext4(sector_size) | Disk::Xfs(sector_size)) = disk;
        let mut machine = Self { number, sector_size, directory: TempDir::new_in("/dev/shm")?, kernel: None };
        let image = machine.directory.path().join("disk");
        File::create(&image)?.set_len(2 << 30)?;
        match disk {
            Disk::Ext4(_) => run(Command::new("mkfs.ext4").arg(image))?,
            Disk::Xfs(_) => run(Command::new("mkfs.xfs").arg(format!("-ssize={sector_size}")).arg(image))?,
        }
        machine.boot()?;
        Ok(machine)
    }

    pub fn boot(&mut self) -> Result<()> {
        ip(&format!("tuntap add tap{} mode tap", self.number))?;
        ip(&format!("link set tap{} master switch up", self.number))?;
        let directory = self.directory.path();
        let console = File::options().create(true).append(true).open(directory.join("console"))?;
        // Each system call of a guest switches between two processes, which is much faster on one processor.
        let allowed = sched_getaffinity(Pid::this())?;
        let processors = (0..CpuSet::count()).filter(|processor| allowed.is_set(*processor) == Ok(true));
        let processor = processors.cycle().nth(self.number.into()).context("no processor")?;
        let mut command = Command::new("taskset");
        command.args(["--cpu-list", &processor.to_string(), SCRIPT]);
        command.args(["boot", CACHE, &self.number.to_string()]).arg(directory.join("disk"));
        command.arg(std::env::current_exe()?).arg(thread::current().name().context("not in a test")?);
        command.arg(self.sector_size.to_string());
        self.kernel =
            Some(command.stdin(Stdio::null()).stderr(console.try_clone()?).stdout(console).spawn()?);
        Ok(())
    }

    pub fn power_cycle(&mut self) -> Result<()> {
        self.cut_power()?;
        self.boot()
    }

    /// Its memory is lost, and its disk loses the writes that were not flushed.
    pub fn cut_power(&mut self) -> Result<()> {
        let Some(mut kernel) = self.kernel.take() else { return Ok(()) };
        kernel.kill()?;
        kernel.wait()?;
        // This fails for as long as a process of the kernel has the device open.
        eventually(|| ip(&format!("tuntap del tap{} mode tap", self.number)))
    }

    /// Limits what it receives to 2 MB/s until the next boot.
    pub fn throttle(&self) -> Result<()> {
        let limit = format!("qdisc add dev tap{} root tbf rate 16mbit burst 128k latency 100ms", self.number);
        run(Command::new("tc").args(limit.split(' ')))
    }

    /// Makes each flush of its disk take `milliseconds` longer, until the next boot.
    pub fn delay_flushes(&self, milliseconds: u32) -> Result<()> {
        let table = format!(
            "0 $(cat /sys/block/ubda/size) delay /dev/loop0 0 0 /dev/loop0 0 0 /dev/loop0 0 {milliseconds}"
        );
        self.ask(&format!(
            "sh dmsetup reload disk --table \"{table}\"; dmsetup resume --nolockfs --noudevsync disk"
        ))
        .map(drop)
    }

    /// Fails all I/O of its disk until the next boot.
    pub fn fail_disk(&self) -> Result<()> {
        self.ask(&format!("sh {FAIL_DISK}")).map(drop)
    }

    /// The daemon is started again at once.
    pub fn crash_daemon(&self) -> Result<()> {
        ensure!(self.ask("crash").is_err(), "the daemon has survived");
        self.wait_for("role")
    }

    /// Requests that are separated by spaces.
    pub fn run(&self, requests: &str) -> Result<()> {
        requests.split(' ').try_for_each(|request| self.ask(request).map(drop))
    }

    pub fn ask(&self, request: &str) -> Result<String> {
        let ask = || {
            let stream = self.send(request)?;
            stream.set_read_timeout(Some(LIMIT))?;
            serde_json::from_reader::<_, Result<String, String>>(BufReader::new(stream))?
                .map_err(|error| anyhow!(error))
        };
        ask().with_context(|| format!("node{}: {request}", self.number))
    }

    /// Fails unless the engine's state contains `text`.
    pub fn shows(&self, text: &str) -> Result<()> {
        let state = self.ask("state")?;
        ensure!(state.contains(text), "node{} does not show {text:?}: {state}", self.number);
        Ok(())
    }

    pub fn wait_for(&self, text: &str) -> Result<()> {
        eventually(|| self.shows(text))
    }

    pub fn console(&self) -> String {
        last_lines(&self.directory.path().join("console"))
    }

    fn send(&self, request: &str) -> Result<TcpStream> {
        let address = (guest::address(self.number), guest::PORT).into();
        let mut stream = eventually(|| Ok(TcpStream::connect_timeout(&address, Duration::from_secs(1))?))?;
        stream.write_all(format!("{request}\n").as_bytes())?;
        Ok(stream)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = self.cut_power();
    }
}

fn last_lines(path: &Path) -> String {
    let text = String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
    let lines: Vec<_> = text.lines().collect();
    lines[lines.len().saturating_sub(25)..].join("\n")
}

/// An application on a machine. What it acknowledges is recorded here, outside of both machines.
pub struct Writer {
    file: String,
    acknowledged: Arc<AtomicUsize>,
    stream: TcpStream,
    reader: JoinHandle<()>,
}

impl Writer {
    pub fn start(machine: &Machine, file: String) -> Result<Self> {
        let (stream, acknowledged) = (machine.send(&format!("write {file}"))?, Arc::new(AtomicUsize::new(0)));
        let (lines, count) = (BufReader::new(stream.try_clone()?).lines(), acknowledged.clone());
        let numbers = lines.map_while(Result::ok).filter_map(|line| line.parse().ok());
        let reader = thread::spawn(move || numbers.for_each(|number| count.store(number, Ordering::SeqCst)));
        Ok(Self { file, acknowledged, stream, reader })
    }

    pub fn acknowledged(&self) -> usize {
        self.acknowledged.load(Ordering::SeqCst)
    }

    pub fn wait_for_progress(&self) -> Result<()> {
        self.wait_for_records(20)
    }

    pub fn wait_for_records(&self, count: usize) -> Result<()> {
        let goal = self.acknowledged() + count;
        eventually(|| (self.acknowledged() >= goal).then_some(()).context("the writer is stuck"))
    }

    /// Fails if more is acknowledged than the one write that may have been on its way.
    pub fn ensure_stuck(&self) -> Result<()> {
        let before = self.acknowledged();
        thread::sleep(Duration::from_secs(1));
        ensure!(self.acknowledged() <= before + 1, "the primary acknowledges writes without permission");
        Ok(())
    }

    pub fn stop(&self, machine: &Machine) -> Result<()> {
        machine.ask(&format!("sh : >{}", guest::stop_file(&self.file)))?;
        eventually(|| self.reader.is_finished().then_some(()).context("the writer does not end"))
    }

    /// Looks up every acknowledged record by its content.
    pub fn look_up(&self, machine: &Machine) -> Result<()> {
        let (file, count) = (&self.file, self.acknowledged());
        let text = machine.ask(&format!("sh cat {}/{file}", guest::DATA))?;
        let found =
            text.lines().zip(0..count).filter(|(line, index)| *line == guest::record(file, *index)).count();
        ensure!(found == count, "{file} has {found} of {count} acknowledged records");
        Ok(())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}
