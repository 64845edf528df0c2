//! Two servers and a witness with the mirror module `shop`, in namespaces that belong to the calling thread.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, thread};

use farm_auth::access::Origin;
use farm_host::applog;
use farm_host::cgroup::Cgroup;
use farm_mirror::fake::Pair;
use farm_proto::v1::farm_server::Farm;
use farm_proto::v1::{self, LifeStatus, ModuleAction, Place};
use farm_supervisor::LOG_LIMITS;
use nix::sched::{CloneFlags, unshare};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;

use crate::api::Api;
use crate::config::Config;
use crate::daemon::Daemon;
use crate::handles::Lifecycle;
use crate::membership::program::Program;

pub const MODULE: &str = "shop";
pub const NAMES: [&str; 3] = ["a", "b", "w"];
pub const A: usize = 0;
pub const B: usize = 1;
pub const WITNESS: usize = 2;
/// Only a failing test waits this long.
const PATIENCE: Duration = Duration::from_secs(40);

/// Every script logs its call. A file `hold-SCRIPT` keeps it from ending, and `fail-SCRIPT` makes it fail.
const SCRIPT: &str = r#"#!/bin/sh
cd "$FARM_VAR"; name=${0##*/}
[ "$1" = force ] || echo "$name" >>calls
while [ -e "hold-$name" ]; do sleep 0.05; done
[ ! -e "fail-$name" ] || exit 1
[ "$name" != start_prim ] || { tail -f calls >/dev/null & }
"#;

const SETTINGS: &str = r#"kind = "mirror"
maxloop = 1
[[process]]
name = "server"
command = "tail"
action = "restart"
[replicate]
directories = ["/srv/shop"]
"#;

struct Node {
    daemon: Arc<Daemon>,
    runtime: Runtime,
}

pub struct Trio {
    pub disks: Pair,
    nodes: [Option<Node>; 3],
    /// The writes that a primary has acknowledged.
    pub acknowledged: Vec<u64>,
    /// The last byte of each node's address.
    pub hosts: [u8; 3],
    directory: TempDir,
}

/// A call from the Unix socket.
pub fn local<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.extensions_mut().insert(Origin::Socket);
    request
}

fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

fn isolate_thread() {
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).expect("the tests run as root");
    let commands = "mount --make-rprivate /; mount -t bpf bpf /sys/fs/bpf; ip link set lo up
        ip link add lan-a up type veth peer name lan-b; ip link set lan-b up";
    assert!(Command::new("sh").args(["-ec", commands]).status().unwrap().success());
}

impl Trio {
    /// The module is applied, and not started.
    pub fn new() -> Self {
        Self::with("")
    }

    /// The same with more keys of `[replicate]`.
    pub fn with(keys: &str) -> Self {
        isolate_thread();
        // An earlier test may have installed it.
        let _ = tracing_subscriber::fmt()
            .with_env_filter("farm=info")
            .with_test_writer()
            .with_ansi(false)
            .try_init();
        // The store refuses a file system in memory.
        let parent = std::env::var_os("FARM_LAB_DIR").unwrap_or_else(|| "/var/lib/farm-lab".into());
        fs::create_dir_all(&parent).unwrap();
        let directory = TempDir::with_prefix_in(".trio-", parent).unwrap();
        let mut trio = Self {
            disks: Pair::default(),
            nodes: Default::default(),
            acknowledged: Vec::new(),
            hosts: [1, 2, 3],
            directory,
        };
        trio.start(A);
        let init =
            v1::InitRequest { name: "test".into(), profile: v1::Profile::Standard.into(), stay_closed: true };
        trio.call(A, async |api| api.init(local(init)).await);
        for node in [B, WITNESS] {
            trio.start(node);
            let join = v1::JoinClusterRequest { peer: "127.0.0.1".into(), token: String::new() };
            let Node { daemon, runtime } = trio.node(node);
            runtime.block_on(daemon.clone().join(join)).unwrap();
        }
        trio.until_all_vote();
        trio.apply(keys);
        trio
    }

    /// The module runs on `a`, and `b` is up to date.
    pub fn running() -> Self {
        let mut trio = Self::new();
        trio.control(None, ModuleAction::Start);
        trio.until_redundant(A);
        trio
    }

    /// Applies the module with more keys of `[replicate]`, or with another size.
    pub fn apply(&self, keys: &str) {
        let size = if keys.contains("size") { "" } else { "size = '64MiB'\n" };
        let scripts = ["bin/start_prim", "bin/stop_prim", "bin/start_second", "bin/stop_second"];
        let texts = scripts
            .map(|path| (path, SCRIPT.to_owned()))
            .into_iter()
            .chain([("module.toml", [SETTINGS, size, keys].concat())]);
        let files = texts.map(|(path, text)| v1::ModuleFile {
            path: path.into(),
            content: text.into(),
            executable: true,
        });
        let request =
            v1::ModuleApplyRequest { module: MODULE.into(), files: files.collect(), ..Default::default() };
        assert_eq!(self.call(A, async |api| api.module_apply(local(request)).await).findings, []);
    }

    pub fn start(&mut self, node: usize) {
        let (name, base, cgroup) = (NAMES[node], self.directory.path().display(), self.cgroup());
        let own = if node == WITNESS {
            "role = 'witness'".into()
        } else {
            format!("interfaces.service = ['lan-{name}']")
        };
        let text = format!(
            "name = '{name}'\n{own}\ndata_dir = '{base}/{name}'\nsocket = '{base}/{name}/socket'\nsecret_file = '{base}/secret'
             pin_dir = '/sys/fs/bpf/{name}'\ncgroup = '{cgroup}/{name}'\naddress = [{{ network = 'lan', ip = '127.0.0.{}' }}]",
            self.hosts[node]
        );
        let path = self.directory.path().join(name).with_extension("toml");
        fs::write(&path, text).unwrap();
        let (config, runtime) = (Config::load(&path, None).unwrap(), runtime());
        let daemon = runtime.block_on(async {
            let daemon = Daemon::new(
                config,
                self.disks.storage(node),
                Program::running().unwrap(),
                mpsc::channel(1).0,
            );
            let daemon = Arc::new(daemon.unwrap());
            daemon.resume().await.unwrap();
            daemon
        });
        self.nodes[node] = Some(Node { daemon, runtime });
    }

    /// Ends the daemon without a handover. Its application and its engine keep running.
    pub fn kill(&mut self, node: usize) {
        let Some(Node { daemon, runtime }) = self.nodes[node].take() else { return };
        if let Some(member) = daemon.member.send_replace(None) {
            runtime.block_on(member.stop());
        }
    }

    /// Ends the daemon as SIGTERM does.
    pub fn terminate(&mut self, node: usize) {
        let Node { daemon, runtime } = self.nodes[node].take().unwrap();
        runtime.block_on(daemon.stop());
    }

    pub fn lose_power(&mut self, node: usize) {
        self.kill(node);
        self.group(node).kill().unwrap();
        self.disks.crash(node);
        let path = self.home(node).join("memory.json");
        fs::write(&path, fs::read_to_string(&path).unwrap().replace(r#""boot":""#, r#""boot":"before-"#))
            .unwrap();
    }

    #[track_caller]
    pub fn call<T>(
        &self,
        node: usize,
        call: impl AsyncFnOnce(Api) -> Result<tonic::Response<T>, tonic::Status>,
    ) -> T {
        let Node { daemon, runtime } = self.node(node);
        runtime.block_on(async { call(Api::new(daemon.clone())).await }).unwrap().into_inner()
    }

    #[track_caller]
    pub fn control(&self, node: Option<usize>, action: ModuleAction) {
        let name = node.map_or("", |node| NAMES[node]).into();
        let request = v1::ModuleControlRequest {
            module: MODULE.into(),
            node: name,
            action: action.into(),
            ..Default::default()
        };
        let answer = self.call(node.unwrap_or(A), async |api| api.module_control(local(request)).await);
        assert!(answer.nodes.iter().all(|node| node.failed.is_empty()), "{answer:?}");
    }

    pub fn life(&self, node: usize) -> v1::ModuleLife {
        self.nodes[node]
            .as_ref()
            .and_then(|node| node.daemon.handles()?.modules.lives().pop())
            .unwrap_or_default()
    }

    /// How many events of this kind `node` has recorded.
    pub fn count_events(&self, node: usize, kind: &str) -> usize {
        let (events, _) = self.node(node).daemon.handles().unwrap().journal.tail(usize::MAX);
        events.iter().filter(|event| event.kind == kind).count()
    }

    /// The processes of the module.
    pub fn group(&self, node: usize) -> Cgroup {
        Cgroup::open(&format!("{}/{}/modules/{MODULE}", self.cgroup(), NAMES[node])).unwrap()
    }

    /// The scripts that have been called on `node`, in order.
    pub fn calls(&self, node: usize) -> String {
        fs::read_to_string(self.home(node).join("var/calls")).unwrap_or_default().trim().replace('\n', " ")
    }

    /// Creates or removes one of the files that steer the scripts.
    pub fn set(&self, node: usize, flag: &str, on: bool) {
        let path = self.home(node).join("var").join(flag);
        if on { fs::write(path, "") } else { fs::remove_file(path) }.unwrap();
    }

    /// Logs a line of the application. The test program cannot act as the log writer.
    pub fn print(&self, node: usize, line: &str) {
        applog::append(&self.home(node).join("log"), "start_prim", line, &LOG_LIMITS).unwrap();
    }

    /// A package manager runs on `node` until the result is dropped.
    pub fn upgrade(&self, node: usize) -> fs::File {
        farm_mirror::packages::lock(&self.directory.path().join(NAMES[node])).unwrap()
    }

    pub fn has_volume(&self, node: usize) -> bool {
        self.directory.path().join(NAMES[node]).join("mirror/shop/layout.json").exists()
    }

    /// Waits for a condition. Meanwhile it writes wherever it can, and checks that no acknowledged write is missing there.
    #[track_caller]
    pub fn until(&mut self, holds: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let done = holds(self);
            for node in [A, B] {
                let value = self.acknowledged.len() as u64;
                if self.disks.write(node, value) {
                    self.acknowledged.push(value);
                    assert_eq!(
                        self.disks.read(node),
                        self.acknowledged,
                        "writes are lost on {}",
                        NAMES[node]
                    );
                }
            }
            if done {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "{:?}",
                [A, B].map(|node| (self.life(node), self.disks.state(node), self.calls(node)))
            );
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Waits until `node` rests in `place`.
    #[track_caller]
    pub fn until_in(&mut self, node: usize, place: Place) {
        self.until(|trio| {
            let life = trio.life(node);
            life.place() == place && life.status() != LifeStatus::Transient && !life.busy
        });
    }

    #[track_caller]
    pub fn until_redundant(&mut self, primary: usize) {
        self.until_in(primary, Place::Prim);
        self.until_in(1 - primary, Place::Second);
        self.until_all_vote();
        for node in [A, B] {
            let found = (self.disks.is_mounted(node), self.group(node).is_populated().unwrap());
            assert_eq!(found, (node == primary, node == primary), "mounted, and running, on {}", NAMES[node]);
            assert_eq!(self.disks.read(node), self.acknowledged);
        }
    }

    #[track_caller]
    pub fn until_all_vote(&mut self) {
        self.until(|trio| {
            trio.nodes.iter().flatten().all(|node| {
                let Some(handles) = node.daemon.handles() else { return false };
                let (cluster, state) = (&handles.cluster, &handles.cluster.snapshot().state);
                let mut servers = NAMES[..WITNESS].iter().map(|name| state.node_named(name));
                cluster.role().voters.len() == 3
                    && state.electors.all().len() == 3
                    && servers.all(|id| id.is_some_and(|id| cluster.absence(id).is_none()))
            })
        });
    }

    fn node(&self, node: usize) -> &Node {
        self.nodes[node].as_ref().expect("its daemon runs")
    }

    fn home(&self, node: usize) -> PathBuf {
        self.directory.path().join(NAMES[node]).join("modules").join(MODULE)
    }

    fn cgroup(&self) -> String {
        format!("farm{}", self.directory.path().file_name().unwrap().display())
    }
}

impl Drop for Trio {
    fn drop(&mut self) {
        for node in [A, B, WITNESS] {
            self.kill(node);
        }
        let group = Cgroup::open(&self.cgroup()).unwrap();
        group.kill().unwrap();
        runtime().block_on(group.emptied()).unwrap();
        group.remove().unwrap();
    }
}
