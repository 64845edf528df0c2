//! Runs inside a guest and serves the lab, because a login over SSH or a start of `farmctl` takes seconds in emulation.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

pub(super) const PORT: u16 = 7001;
/// Shorter than the start of any program in emulation, so that few steps of the daemon are missed.
const STEP_POLL: Duration = Duration::from_millis(15);

/// The first message of a connection.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Runs a script with the rest of the connection as its input, and replies with its output.
    Shell(String),
    /// Relays the connection to the socket of farmd.
    Relay,
    /// Kills farmd after this many changes of the storage, and replies with its state. The reply is empty if the lab ends its
    /// side of the connection first.
    KillDaemonAfter(u32),
}

/// The answer to a request.
pub(super) type Reply = Result<String, String>;

impl Request {
    pub(super) fn send(&self, mut agent: &TcpStream) -> Result<()> {
        let json = serde_json::to_vec(self)?;
        Ok(agent.write_all(&[&json.len().to_be_bytes(), json.as_slice()].concat())?)
    }

    fn receive(mut lab: &TcpStream) -> Result<Self> {
        let mut length = [0; size_of::<usize>()];
        lab.read_exact(&mut length)?;
        let mut json = vec![0; usize::from_be_bytes(length)];
        lab.read_exact(&mut json)?;
        Ok(serde_json::from_slice(&json)?)
    }
}

/// Serves requests on the guest's control network, for ever. `storage_state` describes its storage for [`super::Guest::kill_daemon_after`].
///
/// # Errors
/// This machine is not a guest of the lab.
pub fn serve(storage_state: fn() -> String) -> Result<()> {
    let parameters = fs::read_to_string("/proc/cmdline")?;
    let address = parameters.split_whitespace().find_map(|word| word.strip_prefix("control="));
    let address: Ipv4Addr = address.context("the agent runs only in a guest of the lab")?.parse()?;
    let listener = TcpListener::bind((address, PORT))?;
    loop {
        let (lab, _) = listener.accept()?;
        // The lab sees a failure as a closed connection.
        std::thread::spawn(move || answer(&lab, storage_state));
    }
}

fn answer(mut lab: &TcpStream, storage_state: fn() -> String) -> Result<()> {
    let result = match Request::receive(lab)? {
        Request::Relay => return relay(lab, &UnixStream::connect("/run/farm/farmd.sock")?),
        Request::Shell(script) => shell(&script, lab),
        Request::KillDaemonAfter(steps) => kill_daemon_after(steps, lab, storage_state),
    };
    let reply: Reply = result.map_err(|error| format!("{error:#}"));
    lab.write_all(&serde_json::to_vec(&reply)?)?;
    Ok(lab.shutdown(Shutdown::Write)?)
}

/// Copies in both directions until one side closes.
pub(super) fn relay(tcp: &TcpStream, unix: &UnixStream) -> Result<()> {
    tcp.set_nodelay(true)?;
    let copy = |from: &mut dyn Read, to: &mut dyn Write| {
        // The programs at both ends report a broken connection.
        let _ = (io::copy(from, to), tcp.shutdown(Shutdown::Both), unix.shutdown(Shutdown::Both));
    };
    std::thread::scope(|scope| {
        scope.spawn(|| copy(&mut &*tcp, &mut &*unix));
        copy(&mut &*unix, &mut &*tcp);
    });
    Ok(())
}

fn shell(script: &str, lab: &TcpStream) -> Result<String> {
    let output =
        Command::new("/bin/sh").args(["-ec", script]).stdin(OwnedFd::from(lab.try_clone()?)).output()?;
    let [printed, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(output.status.success(), "{}: {printed}{errors}", output.status);
    Ok(printed.into_owned())
}

fn kill_daemon_after(mut steps: u32, mut lab: &TcpStream, storage_state: fn() -> String) -> Result<String> {
    let mut state = storage_state();
    lab.set_read_timeout(Some(STEP_POLL))?;
    while steps > 0 {
        if lab.read(&mut [0]).is_ok() {
            return Ok(String::new());
        }
        let before = std::mem::replace(&mut state, storage_state());
        steps -= u32::from(before != state);
    }
    let processes = fs::read_to_string("/sys/fs/cgroup/system.slice/farmd.service/cgroup.procs")?;
    let daemon = processes.lines().next().context("farmd does not run")?;
    kill(Pid::from_raw(daemon.parse()?), Signal::SIGKILL)?;
    Ok(state)
}
