//! Whole farms, as a person brings them up: `farm-lab up`, commands inside, several at once, `down`.
//! Needs farmd and farmctl: `make test` builds them first.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, ErrorKind, Read};
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_lab::process::Process;
use farm_lab::{FIRST_VIP, Lab, LabName, Place, guardian, record, shell};
use nix::sys::signal::Signal;

/// Every new lab also cleans up after crashed ones, so a test of that cleanup must run alone.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// A lab that is taken down also when a check in between fails.
struct Kept(LabName);

impl Kept {
    fn up(prefix: &str, more: &[&str]) -> Result<Self> {
        let kept = Self(LabName::unique(prefix)?);
        let output = kept.farm_lab(&["up", "--profile", "standard"], more)?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(kept)
    }

    fn farm_lab(&self, words: &[&str], more: &[&str]) -> Result<Output> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_farm-lab"));
        command.args(words).args(["--name", self.0.as_str()]).args(more);
        command.output().context("farm-lab")
    }

    /// What a command prints on a machine of the lab.
    fn exec(&self, place: &str, command: &[&str]) -> Result<String> {
        let output = self.farm_lab(&["exec"], &[&[place, "--"], command].concat())?;
        ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Who answers `count` requests, each over a connection of its own.
    fn answers(&self, from: &str, count: usize) -> Result<BTreeSet<String>> {
        let url = format!("http://{FIRST_VIP}/[1-{count}]");
        let each = ["curl", "-s", "--no-keepalive", "-H", "Connection: close", "-m", "5", &url];
        let printed = self.exec(from, &each)?;
        let names: Vec<String> = printed.lines().map(String::from).collect();
        ensure!(names.len() == count, "{} of {count} requests were answered", names.len());
        Ok(names.into_iter().collect())
    }

    fn traces(&self) -> Result<Vec<String>> {
        let labs = std::env::var_os(record::LAB_DIR).unwrap_or_else(|| record::DEFAULT_DIR.into());
        let places = ["/run/netns".into(), "/sys/fs/bpf".into(), labs];
        let entries = places.iter().filter_map(|dir| std::fs::read_dir(dir).ok()).flatten();
        let names = entries.filter_map(|e| e.ok()?.file_name().into_string().ok());
        Ok(names.filter(|name| name.contains(self.0.as_str())).collect())
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        if let Err(e) = farm_lab::down(&self.0) {
            eprintln!("{} is not wholly down: {e:#}", self.0);
        }
    }
}

fn everybody() -> BTreeSet<String> {
    ["node1", "node2", "node3"].map(String::from).into()
}

#[test]
fn two_farms_serve_side_by_side_and_leave_nothing() -> Result<()> {
    let _alone = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let directed = Kept::up("directed", &["--mode", "directed", "--second-network"])?;
    let flood = Kept::up("flood", &["--mode", "flood"])?;
    for (farm, from) in [(&directed, "client"), (&flood, "client"), (&directed, "remote"), (&flood, "remote")]
    {
        assert_eq!(farm.answers(from, 90)?, everybody(), "{} from {from}", farm.0);
    }
    for farm in [directed, flood] {
        let down = farm.farm_lab(&["down"], &[])?;
        ensure!(down.status.success(), "{}", String::from_utf8_lossy(&down.stderr));
        assert_eq!(farm.traces()?, Vec::<String>::new());
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn farmctl_inside_a_node_speaks_to_its_daemon_and_cables_can_be_pulled() -> Result<()> {
    let _alone = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let farm = Kept::up("inside", &[])?;
    let status: serde_json::Value =
        serde_json::from_str(&farm.exec("node2", &["farmctl", "cluster", "status", "--json"])?)?;
    let own = status["answered_by"].as_u64().context("who answered")?;
    let nodes = status["nodes"].as_array().context("nodes")?;
    let answered = nodes.iter().find(|n| n["node"]["id"] == own).context("the answering node is a member")?;
    assert_eq!(answered["node"]["name"], "node2");
    for verb in ["cut", "heal"] {
        let output = farm.farm_lab(&[verb], &["node3"])?;
        ensure!(output.status.success(), "{verb}: {}", String::from_utf8_lossy(&output.stderr));
        let carrier = farm.exec("node3", &["ip", "link", "show", "eth0"])?.contains("LOWER_UP");
        assert_eq!(carrier, verb == "heal");
    }
    assert!(!farm.farm_lab(&["cut"], &["node9"])?.status.success(), "there is no node9");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_printed_link_opens_the_console_with_traffic_and_outlasts_a_server() -> Result<()> {
    let _alone = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let farm = Kept(LabName::unique("visit")?);
    let printed =
        String::from_utf8(farm.farm_lab(&["up", "--profile", "standard", "--console"], &[])?.stdout)?;
    let link = printed
        .split_whitespace()
        .find(|word| word.starts_with("http://127.0.0.1:"))
        .context(printed.clone())?;
    let (url, _) = link.split_once('?').context("a query")?;
    let cookies = tempfile::NamedTempFile::new()?;
    let jar = cookies.path().to_str().context("UTF-8")?;
    let curl = |path: &str, more: &[&str]| {
        let mut curl = Command::new("curl");
        shell::run(
            curl.args(["-sS", "--fail", "--noproxy", "*", "-m", "10", "-b", jar])
                .args(more)
                .arg(format!("{url}{path}")),
        )
    };
    let await_traffic_on = |servers: usize| {
        shell::await_value("the console sees traffic", shell::LIMIT, || {
            let status: serde_json::Value = serde_json::from_str(&curl("api/v1/farm", &[])?)?;
            let all = status["modules"][0]["traffic"].as_array().context("traffic")?;
            let busy = all.iter().filter(|recent| recent["traffic"]["connections"].as_u64() > Some(0));
            Ok((busy.count() == servers).then_some(()))
        })
    };
    ensure!(curl("api/v1/farm", &[]).is_err() && curl("?login=wrong", &[]).is_err(), "the farm is open");
    shell::await_value("the link leads to the charts", shell::LIMIT, || {
        Ok(curl(&link[url.len()..], &["-L", "-c", jar])?.contains("<figure").then_some(()))
    })?;
    await_traffic_on(3)?;

    Lab::attach(&farm.0)?.cut(Place::Node(1))?;
    await_traffic_on(2)?;
    farm_lab::down(&farm.0)?;
    let address = url.trim_start_matches("http://").trim_end_matches('/');
    TcpListener::bind(address).map(drop).context("the port is still in use")
}

/// What most machines are like: /run and /tmp are in memory, and a web server has port 80. The mounts are in a mount
/// namespace of their own; the programs are copied there, because the source tree may be below /tmp.
const ORDINARY_MACHINE: &str = r#"
    name=$1 vip=$2 programs=$3
    mount -t tmpfs tmpfs /run
    cp "$programs/farmd" "$programs/farmctl" "$programs/farm-lab" /run/
    mount -t tmpfs tmpfs /tmp
    export FARM_BIN_DIR=/run FARM_LAB="$name"
    cd /
    trap '/run/farm-lab down' EXIT
    /run/farm-lab up --profile standard >&2
    /run/farm-lab exec client -- curl --silent --fail --max-time 5 "http://$vip/"
"#;

#[test]
fn a_farm_serves_where_run_and_tmp_are_in_memory_and_port_80_is_taken() -> Result<()> {
    let _alone = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let listener = TcpListener::bind(("0.0.0.0", 80));
    let taken = listener.as_ref().map_or_else(|e| e.kind() == ErrorKind::AddrInUse, |_| true);
    ensure!(taken, "port 80 is free: {listener:?}");
    let farm = Kept(LabName::unique("ordinary")?);
    let programs = Path::new(env!("CARGO_BIN_EXE_farm-lab")).parent().context("a directory")?;
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private", "sh", "-euc", ORDINARY_MACHINE, "sh"]);
    let output = command.args([farm.0.as_str(), &FIRST_VIP.to_string()]).arg(programs).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let answer = String::from_utf8(output.stdout)?;
    assert!(everybody().contains(answer.trim()), "{answer}");
    assert_eq!(farm.traces()?, Vec::<String>::new());
    Ok(())
}

/// A process that owns a farm, and all that runs for it.
struct Owner {
    child: Child,
    itself: Process,
    /// It must be able to print.
    _out: BufReader<ChildStdout>,
    guardian: Process,
    /// Daemons, web servers and their workers.
    inhabitants: Vec<Process>,
}

impl Owner {
    /// `farm-lab up --foreground`, served and looked at.
    fn up(farm: &Kept) -> Result<Self> {
        // A shell makes background jobs ignore Ctrl-C, and the test may run as one.
        let mut command = Command::new("env");
        command.args(["--default-signal=INT", env!("CARGO_BIN_EXE_farm-lab")]);
        command.args(["up", "--foreground", "--profile", "standard", "--name", farm.0.as_str()]);
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        let mut out = BufReader::new(child.stdout.take().context("stdout is piped")?);
        let is_up = |line: &std::io::Result<String>| line.as_ref().is_ok_and(|l| l.contains("is up"));
        out.by_ref().lines().find(is_up).context("the owner ended early")??;
        let itself = Process::of(i32::try_from(child.id())?)?;
        assert_eq!(farm.answers("client", 90)?, everybody());
        let (guardian, inhabitants) = (guardian_of(&farm.0)?, inhabitants(&farm.0)?);
        let owner = Self { child, itself, _out: out, guardian, inhabitants };
        owner.holds_everything(farm)?;
        Ok(owner)
    }

    /// Whatever must be gone later is there now.
    fn holds_everything(&self, farm: &Kept) -> Result<()> {
        // A daemon, a web server and its worker on each of three nodes.
        ensure!(self.inhabitants.len() >= 9, "only {} processes", self.inhabitants.len());
        let rules = farm.exec("node1", &["nft", "list", "table", "inet", "farm"])?;
        ensure!(rules.contains(&FIRST_VIP.to_string()), "no guard: {rules}");
        let traces = farm.traces()?;
        for trace in ["farm-NAME-node1", "farm-NAME-switch", "NAME"] {
            let trace = trace.replace("NAME", farm.0.as_str());
            ensure!(traces.contains(&trace), "no {trace} among {traces:?}");
        }
        let pins = std::fs::read_dir(Lab::attach(&farm.0)?.spec().pin_dir("node1".parse()?))?;
        ensure!(pins.count() > 0, "nothing is pinned");
        Ok(())
    }

    fn end(&mut self, signal: Signal) -> Result<()> {
        self.itself.signal(signal)?;
        self.child.wait().map(drop).context("the owner")
    }

    /// Waits for the cleanup process to exit, and checks that nothing is left.
    fn left_nothing(&self, farm: &Kept) -> Result<()> {
        /// After the lab is gone only the guardian's exit is left.
        const LIMIT: Duration = Duration::from_secs(20);
        guardian::await_gone(&farm.0)?;
        self.guardian.await_end(LIMIT)?;
        let alive: Vec<&Process> = self.inhabitants.iter().filter(|process| process.alive()).collect();
        ensure!(alive.is_empty(), "they still run: {alive:?}");
        assert_eq!(farm.traces()?, Vec::<String>::new());
        Ok(())
    }
}

/// What runs in the namespaces of a lab as long as that is up: daemons also run other programs, which end at any time.
fn inhabitants(name: &LabName) -> Result<Vec<Process>> {
    let lab = Lab::attach(name)?;
    let pids = lab.nodes().map(|node| lab.namespace(node).processes()).collect::<Result<Vec<_>>>()?;
    let stays = |pid: &i32| {
        std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|c| c == "farmd\n" || c == "nginx\n")
    };
    pids.concat().into_iter().filter(stays).map(Process::of).collect()
}

fn guardian_of(name: &LabName) -> Result<Process> {
    let wanted = format!("\0--name\0{name}\0");
    let pids = std::fs::read_dir("/proc")?.filter_map(|e| e.ok()?.file_name().to_str()?.parse::<i32>().ok());
    let guards = |pid: &i32| {
        std::fs::read_to_string(format!("/proc/{pid}/cmdline"))
            .is_ok_and(|c| c.contains("\0guard\0") && c.ends_with(&wanted))
    };
    Process::of(pids.into_iter().find(guards).context("the lab has a guardian")?)
}

#[test]
#[ignore = "slow"]
fn a_farm_whose_owner_is_interrupted_or_killed_leaves_nothing() -> Result<()> {
    let _alone = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    for signal in [Signal::SIGINT, Signal::SIGKILL] {
        let farm = Kept(LabName::unique(&format!("whole-{}", signal as i32))?);
        let mut owner = Owner::up(&farm)?;
        owner.end(signal)?;
        owner.left_nothing(&farm)?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_farm_that_crashed_gives_way_to_a_second_one_of_its_name() -> Result<()> {
    let _alone = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let farm = Kept(LabName::unique("again")?);
    let mut crashed = Owner::up(&farm)?;
    crashed.guardian.kill()?;
    crashed.end(Signal::SIGKILL)?;
    ensure!(crashed.inhabitants.iter().all(|process| process.alive()), "void: somebody cleaned up");
    let mut second = Owner::up(&farm)?;
    let alive: Vec<&Process> = crashed.inhabitants.iter().filter(|process| process.alive()).collect();
    ensure!(alive.is_empty(), "of the crashed farm still run: {alive:?}");
    second.end(Signal::SIGINT)?;
    second.left_nothing(&farm)
}

#[test]
fn a_daemon_starts_only_when_the_socket_of_the_last_one_is_closed() -> Result<()> {
    let _alone = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let kept = Kept::up("leftover", &["--nodes", "1"])?;
    let (lab, node) = (Lab::attach(&kept.0)?, Place::Node(1));
    lab.kill_farmd(node)?;
    std::fs::remove_file(lab.socket(node)?)?;
    let leftover = UnixListener::bind(lab.socket(node)?)?;
    // Without the wait, the lab and the daemon would both connect to it.
    std::thread::spawn(move || leftover.incoming().take(5).count());
    lab.start_farmd(node)?;
    lab.farmctl(node, &["node", "list"]).map(drop)
}
