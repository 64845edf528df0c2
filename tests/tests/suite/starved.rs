//! Buckets move and commands succeed while some threads of a daemon do not run, as on a busy server. The commands themselves
//! starve no other thread.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::{Mode, Place, WEB_MODULE, shell};
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::load::Load;
use nix::libc;
use nix::sys::ptrace;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

/// Twice the time after which Raft gives up a connection.
const STALL: Duration = Duration::from_secs(2);
/// Half the timeout for the report of a node that renews its lease.
pub(super) const LATE_REPORT: Duration = Duration::from_secs(1);

#[test]
fn a_server_takes_clients_without_its_threads_of_normal_priority() -> Result<()> {
    let farm = Farm::up("starved", Mode::Directed)?;
    let leader = farm.leader()?;
    let busy = farm.others(leader)[0];
    let weigh =
        |weight: &str| farm.farmctl(leader, &["module", "weight", WEB_MODULE, &busy.to_string(), weight]);
    weigh("0")?;
    farm.await_shared_by(&farm.others(busy))?;
    farm.await_applied()?;

    let load = Load::start(&farm, Place::Client)?;
    let stopped = StoppedThread::all(&farm, busy, "farm-api")?;
    weigh("100")?;
    load.await_answers_of(&[busy])?;
    drop(stopped);
    load.upheld(leader).map(drop)
}

#[test]
fn a_server_keeps_its_lease_while_a_check_of_its_interfaces_waits() -> Result<()> {
    let farm = Farm::up("checking", Mode::Directed)?;
    let leader = farm.leader()?;
    let busy = farm.others(leader)[0];
    farm.await_applied()?;
    let known = farm.events(busy)?.len();

    let stopped = StoppedThread::all(&farm, busy, "farm-netlink")?;
    // Every change of the firewall starts a check.
    shell::run(farm.command(busy, "nft")?.args(["add", "table", "inet", "other"]))?;
    farm.farmctl(leader, &["module", "weight", WEB_MODULE, &busy.to_string(), "0"])?;
    farm.await_owned_by(&farm.others(busy))?;
    farm.await_applied()?;
    drop(stopped);
    let events = farm.events(busy)?.split_off(known);
    ensure!(events.iter().all(|event| event.kind != "lease_lost"), "{events:?}");
    Ok(())
}

#[test]
fn a_command_waits_for_a_server_that_is_too_busy_to_answer() -> Result<()> {
    let farm = Farm::up("stalled", Mode::Directed)?;
    let app = App::nginx("shop", [10, 77, 0, 101].into(), 8080)?;
    app.run(&farm)?;
    let leader = farm.leader()?;
    let busy = farm.others(leader)[0];
    let control = |verb: &str| farm.farmctl(leader, &["module", verb, "shop", "--node", &busy.to_string()]);
    // Opens the connection.
    control("start")?;

    while_busy(&farm, busy, STALL, || control("stop"))?;
    app.await_served_by(&farm, &farm.others(busy)).map(drop)
}

#[test]
fn a_server_whose_report_is_late_does_not_count_as_lost() -> Result<()> {
    let farm = Farm::up("late-report", Mode::Directed)?;
    let leader = farm.leader()?;
    let busy = farm.others(leader)[0];
    let status = while_busy(&farm, busy, LATE_REPORT, || farm.status(leader))?;
    ensure!(status.nodes.iter().all(|node| !node.run.is_empty()), "{status:?}");
    ensure!(status.conditions.iter().all(|condition| condition.code != "peer_port_closed"), "{status:?}");
    while_busy(&farm, busy, LATE_REPORT, || farm.refuses(leader, &["cluster", "finalize"], "bad_level"))?;
    while_busy(&farm, busy, LATE_REPORT, || farm.farmctl(leader, &["node", "restart", &busy.to_string()]))
        .map(drop)
}

#[test]
fn a_change_waits_for_a_late_answer_of_the_leader() -> Result<()> {
    /// Holds back the answers of other daemons, but neither their own calls nor the acknowledgements of their kernels.
    const LATE: &str = "add table inet late
        add chain inet late input { type filter hook input priority 0; }
        add rule inet late input tcp sport 7601 tcp flags psh drop";
    let farm = Farm::up("late-answer", Mode::Directed)?;
    farm.farmctl(farm.leader()?, &["cluster", "profile", "standard"])?;
    let follower = farm.others(farm.leader()?)[0];
    rename(&farm, follower, "connected")?;

    shell::feed(farm.command(follower, "nft")?.args(["-f", "-"]), LATE)?;
    thread::scope(|scope| {
        let change = scope.spawn(|| rename(&farm, follower, "late"));
        thread::sleep(STALL);
        shell::run(farm.command(follower, "nft")?.args(["delete", "table", "inet", "late"]))?;
        change.join().ok().context("the change panicked")?
    })
}

#[test]
fn a_change_does_not_wait_for_a_leader_that_was_replaced() -> Result<()> {
    const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
    let farm = Farm::up("replaced", Mode::Directed)?;
    let leader = farm.leader()?;
    let follower = farm.others(leader)[0];
    rename(&farm, follower, "connected")?;

    let _stopped = StoppedThread::all(&farm, leader, "farm-raft")?;
    let begun = Instant::now();
    // It succeeds if the election comes first.
    if let Err(error) = rename(&farm, follower, "replaced") {
        ensure!(format!("{error:#}").contains("outcome_unknown"), error);
    }
    ensure!(begun.elapsed() < PROPOSE_TIMEOUT, "the change waited for its timeout");
    Ok(())
}

/// Slow work starts a thread, which stays for ten seconds. With real-time priority, it would hold up Raft and the kernel's workers.
#[test]
fn work_for_another_node_gets_no_real_time_priority() -> Result<()> {
    let farm = Farm::up("unhurried", Mode::Directed)?;
    let asking = farm.leader()?;
    let asked = farm.others(asking)[0];
    let before = threads(&farm, asked, "farm-raft")?;
    App::nginx("shop", [10, 77, 0, 101].into(), 8080)?.run(&farm)?;
    let scratch = tempfile::tempdir()?;
    let path = |name: &str| scratch.path().join(name).display().to_string();
    let (draft, archive, node) = (path("shop"), path("snapshot.tar.gz"), asked.to_string());
    farm.farmctl(asking, &["module", "export", "shop", &draft])?;

    for command in [
        &["module", "applog", "shop", "--node", &node][..],
        &["module", "probe", &draft],
        &["firewall", "check"],
        &["doctor", "--node", &node],
        &["snapshot", &archive],
    ] {
        farm.farmctl(asking, command)?;
        ensure!(threads(&farm, asked, "farm-raft")? == before, "{command:?} ran on a new thread of Raft");
    }
    Ok(())
}

/// Runs `command`. For the first `duration`, `node` renews its lease but answers no call.
pub(super) fn while_busy<T: Send>(
    farm: &Farm,
    node: Place,
    duration: Duration,
    command: impl FnOnce() -> Result<T> + Send,
) -> Result<T> {
    let stopped = StoppedThread::all(farm, node, "farm-raft")?;
    thread::scope(|scope| {
        let command = scope.spawn(command);
        thread::sleep(duration);
        drop(stopped);
        command.join().ok().context("the command panicked")?
    })
}

/// A change that is not repeated after a failure.
fn rename(farm: &Farm, node: Place, name: &str) -> Result<()> {
    farm.farmctl(node, &["cluster", "rename", name]).map(drop)
}

/// The threads with this name in the daemon of `node`.
fn threads(farm: &Farm, node: Place, name: &str) -> Result<BTreeSet<Pid>> {
    let daemon = farm.farmd(node)?.context("farmd does not run")?.pid;
    let mut named = BTreeSet::new();
    for thread in fs::read_dir(format!("/proc/{daemon}/task"))? {
        let id = Pid::from_raw(thread?.file_name().to_string_lossy().parse()?);
        if fs::read_to_string(format!("/proc/{id}/comm")).is_ok_and(|found| found.trim() == name) {
            named.insert(id);
        }
    }
    ensure!(!named.is_empty(), "farmd has no thread {name}");
    Ok(named)
}

/// Continues when this value is dropped.
struct StoppedThread(Pid);

impl StoppedThread {
    fn all(farm: &Farm, node: Place, name: &str) -> Result<Vec<Self>> {
        shell::await_value(&format!("{name} is idle"), LIMIT, || {
            let stopped: nix::Result<Vec<Self>> =
                threads(farm, node, name)?.into_iter().map(Self::stop).collect();
            // A thread of the blocking pool may just have ended.
            let Ok(stopped) = stopped else { return Ok(None) };
            Ok(stopped.iter().all(Self::is_idle).then_some(stopped))
        })
    }

    fn stop(id: Pid) -> nix::Result<Self> {
        ptrace::seize(id, ptrace::Options::empty())?;
        ptrace::interrupt(id)?;
        waitpid(id, Some(WaitPidFlag::__WALL))?;
        Ok(Self(id))
    }

    /// Whether it was waiting for work. Elsewhere, it may hold a lock that the other threads need.
    fn is_idle(&self) -> bool {
        let call = fs::read_to_string(format!("/proc/{}/syscall", self.0)).unwrap_or_default();
        let [number, _, operation, ..] = call.split(' ').collect::<Vec<&str>>()[..] else { return false };
        let wake = format!("{:#x}", libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG);
        match number.parse() {
            Ok(libc::SYS_futex) => operation != wake,
            #[cfg(target_arch = "x86_64")]
            Ok(libc::SYS_epoll_wait) => true,
            number => number == Ok(libc::SYS_epoll_pwait),
        }
    }
}

impl Drop for StoppedThread {
    fn drop(&mut self) {
        // This fails only if the thread has ended.
        let _ = ptrace::detach(self.0, None);
    }
}
