//! Calls against a daemon that answers what the test tells it to.

mod mirror;

use crate::common;

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use common::{counters, green};
use farm_proto::v1;
use farm_proto::v1::farm_server::{Farm, FarmServer};
use farmctl::args::{self, parse};
use farmctl::error::{Error, Problem, told};
use farmctl::exit::Exit;
use farmctl::output::Output;
use nix::sys::termios::{LocalFlags, Termios, tcgetattr};
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::UnixListener;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_stream::wrappers::{TcpListenerStream, UnixListenerStream};
use tokio_stream::{Stream, StreamExt, iter};
use tonic::transport::Server;
use tonic::{Code, Request, Response, Status};

/// How the fake daemon answers everything.
#[derive(Clone)]
enum Answers {
    /// As a healthy member; streams end after two messages.
    Good,
    /// With this status.
    Refusal(Status),
    /// As a healthy member; streams never end.
    Steady,
    /// As a healthy member whose status goes through these states.
    Changing(Vec<v1::StatusResponse>),
    /// Never.
    Never,
    /// As a daemon that belongs to no cluster.
    Outside,
}

#[derive(Clone)]
struct Fake {
    answers: Answers,
    /// Requests that came, as text.
    asked: Arc<Mutex<Vec<String>>>,
}

type Streamed<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl Fake {
    async fn answer<T>(&self, request: &impl std::fmt::Debug, good: T) -> Result<Response<T>, Status> {
        self.asked.lock().unwrap().push(format!("{request:?}"));
        match &self.answers {
            Answers::Good | Answers::Steady | Answers::Changing(_) => Ok(Response::new(good)),
            Answers::Refusal(status) => Err(status.clone()),
            Answers::Never => std::future::pending().await,
            Answers::Outside => {
                Err(coded(Code::FailedPrecondition, "not_a_member", "no cluster", "farmctl cluster init"))
            }
        }
    }

    fn streamed<T: Send + 'static>(
        &self,
        some: impl Stream<Item = Result<T, Status>> + Send + 'static,
    ) -> Streamed<T> {
        let endless = matches!(self.answers, Answers::Steady);
        if endless { Box::pin(some.chain(tokio_stream::pending())) } else { Box::pin(some) }
    }
}

fn files() -> v1::ModuleFiles {
    let file = |path: &str, content: &[u8], executable| v1::ModuleFile {
        path: path.into(),
        content: content.to_vec().into(),
        executable,
    };
    let files =
        vec![file("bin/start_both", b"#!/bin/sh\n", true), file("module.toml", b"kind = \"farm\"\n", false)];
    v1::ModuleFiles { module: "web".into(), revision: 17, files }
}

fn tie_break() -> v1::TieBreak {
    let failure = "192.0.2.1 answers 0 of 4 pings".into();
    v1::TieBreak {
        kind: v1::TieBreakKind::Exclusive.into(),
        routers: vec![v1::Router { ip: "192.0.2.1".into(), mac: vec![2, 0, 0, 0, 0, 9].into() }],
        address: "192.0.2.99".into(),
        start_alone_ms: 60_000,
        rehearsed: Some(v1::Rehearsal {
            at_ms: 0,
            nodes: vec![1, 2],
            failure,
            profile: v1::Profile::Fast.into(),
            again: false,
            ..Default::default()
        }),
    }
}

fn event(id: &str) -> v1::Event {
    v1::Event {
        id: id.into(),
        node: 1,
        kind: "leader".into(),
        text: "node2 leads".into(),
        ..Default::default()
    }
}

/// Implements [`Farm`] from rows of the form `call(REQUEST) -> RESPONSE [= ANSWER];`, where `[RESPONSE]` is a stream of the
/// items of the answer. Without an answer, the response is empty.
macro_rules! answers {
    (@type [$item:ident]) => { Streamed<v1::$item> };
    (@type $message:ident) => { v1::$message };
    (@good $fake:ident, [$item:ident], $items:expr) => { $fake.streamed(iter($items).map(Ok)) };
    (@good $fake:ident, $message:ident, $answer:expr) => { $answer };
    (@good $fake:ident, $message:ident) => { v1::$message::default() };
    (|$fake:ident, $request:ident| $($call:ident($input:ident) -> $output:tt $(= $answer:expr)?;)*) => {
        #[tonic::async_trait]
        impl Farm for Fake {
            type BackupStream = Streamed<v1::BackupPart>;
            type CollectStream = Streamed<v1::CollectedPart>;
            type EventsStream = Streamed<v1::Event>;
            type ModuleApplogStream = Streamed<v1::ModuleLogLines>;
            type WatchStream = Streamed<v1::StatusResponse>;

            async fn status(&self, request: Request<v1::StatusRequest>) -> Result<Response<v1::StatusResponse>, Status> {
                let is_outside = matches!(self.answers, Answers::Outside);
                if is_outside { Ok(Response::new(Default::default())) } else { self.answer(request.get_ref(), green()).await }
            }

            $(async fn $call(&self, request: Request<v1::$input>) -> Result<Response<answers!(@type $output)>, Status> {
                let ($fake, $request) = (self, request.get_ref());
                $fake.answer($request, answers!(@good $fake, $output $(, $answer)?)).await
            })*
        }
    };
}

const DONE: v1::Done = v1::Done { epoch: 43, index: 0 };

answers! {
    |fake, r|
    invite(InviteRequest) -> InviteResponse;
    cluster_secure(ClusterSecureRequest) -> Done;
    module_templates(ModuleTemplatesRequest) -> ModuleTemplatesResponse;
    module_probe(ModuleProbeRequest) -> ModuleProbeResponse;
    module_history(ModuleHistoryRequest) -> ModuleHistoryResponse;
    module_import(ModuleImportRequest) -> ModuleImportResponse;
    preview(PreviewRequest) -> Consequences;
    tie_break_suggest(TieBreakSuggestRequest) -> TieBreakSuggestion;
    firewall_check(FirewallCheckRequest) -> FirewallCheckResponse;
    firewall_open(FirewallOpenRequest) -> NodeFirewall;
    module_weights(ModuleWeightsRequest) -> Done;
    unit_disable(UnitDisableRequest) -> ModuleProbeResponse;
    password_link(PasswordLinkRequest) -> PasswordLinkResponse;
    password_choose(PasswordChooseRequest) -> LoginResponse;
    console_show(ConsoleShowRequest) -> ConsoleSettings;
    console_set(ConsoleSetRequest) -> ConsoleSettings;
    console_confirm(ConsoleConfirmRequest) -> ConsoleSettings;
    login(LoginRequest) -> LoginResponse;
    login_renew(LoginRenewRequest) -> LoginResponse;
    logout(LogoutRequest) -> Done;
    who_am_i(WhoAmIRequest) -> Identity;
    password_change(PasswordChangeRequest) -> LoginResponse;
    setup_code(SetupCodeRequest) -> SetupCodeResponse;
    first_user(FirstUserRequest) -> LoginResponse;
    user_list(UserListRequest) -> UserListResponse;
    user_add(UserAddRequest) -> Done;
    user_set(UserSetRequest) -> Done;
    user_put(UserPutRequest) -> UserPutResponse;
    user_remove(UserRemoveRequest) -> Done;
    token_list(TokenListRequest) -> TokenListResponse;
    token_create(TokenCreateRequest) -> TokenCreateResponse;
    token_revoke(TokenRevokeRequest) -> Done;
    access_show(AccessShowRequest) -> AccessShowResponse;
    access_set(AccessSetRequest) -> Done;
    authority(AuthorityRequest) -> AuthorityResponse;
    history(HistoryRequest) -> HistoryResponse;
    incidents(IncidentsRequest) -> IncidentsResponse;

    leave(LeaveRequest) -> Done = DONE;
    node_set(NodeSetRequest) -> Done = DONE;
    service_add(ServiceAddRequest) -> Done = DONE;
    service_remove(ServiceRemoveRequest) -> Done = DONE;
    module_weight(ModuleWeightRequest) -> Done = DONE;
    cluster_finalize(ClusterFinalizeRequest) -> Done = DONE;
    cluster_rename(ClusterRenameRequest) -> Done = DONE;
    module_remove(ModuleRemoveRequest) -> Done = DONE;
    module_set(ModuleSetRequest) -> Done = DONE;
    module_hold(ModuleHoldRequest) -> Done = DONE;
    node_restart(NodeRestartRequest) -> Done = DONE;
    maintenance_on(MaintenanceOnRequest) -> Done = DONE;
    maintenance_off(MaintenanceOffRequest) -> Done = DONE;
    profile_set(ProfileSetRequest) -> Done = DONE;

    init(InitRequest) -> InitResponse = v1::InitResponse {
        cluster: vec![1; 16].into(), node: 1, profile: v1::Profile::Fast.into(), reasons: vec!["stalls stay below 5 ms".into()],
    };
    join(JoinClusterRequest) -> JoinClusterResponse =
        v1::JoinClusterResponse { node: 4, cluster: vec![1; 16].into(), name: "prod".into() };
    module_apply(ModuleApplyRequest) -> ModuleApplyResponse = applied(r);
    module_rollback(ModuleRollbackRequest) -> ModuleApplyResponse = v1::ModuleApplyResponse { revision: 18, ..Default::default() };
    module_export(ModuleExportRequest) -> ModuleFiles = files();
    module_template(ModuleTemplateRequest) -> ModuleFiles = files();
    module_control(ModuleControlRequest) -> ModuleControlResponse = controlled();
    module_rolling_restart(ModuleRollingRestartRequest) -> ModuleRollingRestartResponse;
    module_swap(ModuleSwapRequest) -> PrimaryChange = mirror::change("");
    module_prim(ModulePrimRequest) -> PrimaryChange = mirror::installed_earlier();
    module_force(ModuleForceRequest) -> PrimaryChange = mirror::change("node2 is outdated");
    module_verify(ModuleVerifyRequest) -> ModuleVerifyResponse = v1::ModuleVerifyResponse { node: "node1".into(), previous: None };
    script(ScriptRequest) -> ScriptResponse = v1::ScriptResponse { limit_reached: true, loops: 3, life: None };
    explain(ExplainRequest) -> ExplainResponse = explained(r);
    counters(CountersRequest) -> CountersResponse = counters();
    notify_show(NotifyShowRequest) -> NotifyShowResponse;
    notify_set(NotifySetRequest) -> Done;
    notify_test(NotifyTestRequest) -> NotifyTestResponse =
        v1::NotifyTestResponse { ways: vec![v1::NotifyWay { way: "smtp".into(), ..Default::default() }] };
    drill(DrillRequest) -> DrillResponse = v1::DrillResponse { node: 2, name: "node2".into(), begins_in_ms: 0, for_ms: 10_000 };
    why(WhyRequest) -> WhyResponse = incident();
    tie_break_set(TieBreakRequest) -> TieBreakResponse = v1::TieBreakResponse { tie_break: Some(tie_break()) };
    tie_break_rehearse(TieBreakRehearseRequest) -> TieBreakResponse = v1::TieBreakResponse { tie_break: Some(tie_break()) };
    cluster_check(ClusterCheckRequest) -> ClusterCheckResponse = losses();
    doctor(DoctorRequest) -> DoctorResponse = examined(r);

    backup(BackupRequest) -> [BackupPart] = ["farm ", "backup"].map(|content| v1::BackupPart { content: content.into() });
    collect(CollectRequest) -> [CollectedPart] = [part("events.jsonl", ""), part("machine/dmesg.txt", "not permitted")];
    events(EventsRequest) -> [Event] = [event("a"), event("b")];
    module_applog(ModuleApplogRequest) -> [ModuleLogLines] = output(r);
    watch(StatusRequest) -> [StatusResponse] = match &fake.answers {
        Answers::Changing(states) => states.clone(),
        _ => vec![green(), v1::StatusResponse { epoch: 43, leader: 1, ..green() }],
    };
}

fn applied(request: &v1::ModuleApplyRequest) -> v1::ModuleApplyResponse {
    let change = v1::ModuleChange {
        text: "drain: as usual → 1m".into(),
        effect: v1::ChangeEffect::AtOnce.into(),
        ..Default::default()
    };
    let wrong = v1::Finding {
        file: "module.toml".into(),
        line: Some(2),
        fact: "unknown field `kolor`".into(),
        remedy: "take it out".into(),
        ..Default::default()
    };
    match request.files.iter().any(|f| f.content.windows(5).any(|w| w == b"kolor")) {
        true => v1::ModuleApplyResponse { findings: vec![wrong], ..Default::default() },
        false => v1::ModuleApplyResponse { changes: vec![change], revision: 17, ..Default::default() },
    }
}

fn controlled() -> v1::ModuleControlResponse {
    let node = |node, name: &str, failed: &str| v1::ModuleControlled {
        node,
        name: name.into(),
        failed: failed.into(),
        ..Default::default()
    };
    v1::ModuleControlResponse { nodes: vec![node(1, "node1", ""), node(2, "node2", "it does not answer")] }
}

fn output(request: &v1::ModuleApplogRequest) -> [v1::ModuleLogLines; 2] {
    // As long as a log can be that a node reads at once.
    let more = if request.module == "big" { "x".repeat(8 << 20) } else { "more".into() };
    ["hello", &more]
        .map(|line| v1::ModuleLogLines { lines: vec![format!("start_both: {line}")], ..Default::default() })
}

fn explained(request: &v1::ExplainRequest) -> v1::ExplainResponse {
    // A client of port 1 is the one that the two verdicts disagree about; of port 2, nothing can be asked.
    let program = match request.client_port {
        1 => Some("not_owner"),
        2 => None,
        _ => Some("accept_owner"),
    };
    let decided = program.map(|_| "accept_owner".to_owned());
    let program = program.map(str::to_owned);
    let agree = program.as_ref().map(|_| program == decided);
    v1::ExplainResponse { owner: 2, decided, program, agree, ..Default::default() }
}

fn part(path: &str, missing: &str) -> v1::CollectedPart {
    let (path, content, missing) = (path.into(), vec![7; 3].into(), missing.into());
    v1::CollectedPart { node: "node2".into(), path, content, missing, ..Default::default() }
}

fn incident() -> v1::WhyResponse {
    let lines = vec!["Cause: node3 does not renew its lease".into(), "Next: farmctl status".into()];
    let (silent, next) = (vec!["node3".into()], "farmctl status".into());
    v1::WhyResponse { lines, next, events: vec![event("a")], silent, unknown: false, incident: None }
}

fn losses() -> v1::ClusterCheckResponse {
    let loss = |node: &str, room: &str, reason: &str, cure: &str| v1::Loss {
        node: node.into(),
        room: room.into(),
        reasons: Some(reason.to_owned()).filter(|r| !r.is_empty()).into_iter().collect(),
        cure: cure.into(),
        gone: false,
        ..Default::default()
    };
    let dark = loss("", "east", "without room east 1 of 3 voters is left", "farmctl doctor");
    let losses = vec![loss("node1", "", "", ""), dark];
    v1::ClusterCheckResponse { losses, notes: vec!["ask again".into()], ..Default::default() }
}

fn examined(request: &v1::DoctorRequest) -> v1::DoctorResponse {
    let finding = |level: v1::DoctorLevel, node: &str, remedy: &str| v1::DoctorFinding {
        check: "disk".into(),
        level: level.into(),
        node: node.into(),
        resource: "/var/lib/farm".into(),
        fact: "it is there".into(),
        remedy: remedy.into(),
        ..v1::DoctorFinding::default()
    };
    // Of node2 alone something is wrong.
    let (fault, ok) = (v1::DoctorLevel::Fault, v1::DoctorLevel::Ok);
    let wrong = (request.node == "node2").then(|| finding(fault, "node2", "df"));
    v1::DoctorResponse { findings: wrong.into_iter().chain([finding(ok, "node1", "")]).collect() }
}

/// A fake daemon behind a socket in a scratch directory; ends with the runtime of its test.
struct Daemon {
    directory: TempDir,
    asked: Arc<Mutex<Vec<String>>>,
}

impl Daemon {
    fn start(answers: Answers) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let asked = Arc::default();
        serve(&directory.path().join("farmd.sock"), Fake { answers, asked: Arc::clone(&asked) });
        Self { directory, asked }
    }

    fn socket(&self) -> PathBuf {
        self.directory.path().join("farmd.sock")
    }

    /// Runs `farmctl <line>` against it.
    async fn run(&self, line: &str) -> (Result<Exit, Error>, String) {
        run(&format!("--socket {} {line}", self.socket().display())).await
    }

    fn asked(&self) -> String {
        self.asked.lock().unwrap().join("\n")
    }
}

/// Serves on the runtime of the caller.
fn serve(socket: &Path, fake: Fake) {
    let listener = UnixListener::bind(socket).unwrap();
    let serving = Server::builder().add_service(FarmServer::new(fake));
    tokio::spawn(serving.serve_with_incoming(UnixListenerStream::new(listener)));
}

/// A fake daemon that can go away: its connections end with its runtime.
struct Mortal(Runtime);

impl Mortal {
    fn start(socket: &Path, answers: Answers) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let inside = runtime.enter();
        serve(socket, Fake { answers, asked: Arc::default() });
        drop(inside);
        Self(runtime)
    }

    fn die(self, socket: &Path) {
        self.0.shutdown_background();
        std::fs::remove_file(socket).unwrap();
    }
}

/// An output whose text can be awaited.
struct Heard(UnboundedSender<String>);

impl std::io::Write for Heard {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        // The receiver is gone at the end of a test.
        let _ = self.0.send(String::from_utf8(bytes.to_vec()).unwrap());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// What a command said so far.
struct Said {
    pieces: UnboundedReceiver<String>,
    text: String,
}

impl Said {
    /// Waits until it said `part` after all that was awaited before; what it said up to there.
    async fn until(&mut self, part: &str) -> String {
        while !self.text.contains(part) {
            self.text +=
                &self.pieces.recv().await.unwrap_or_else(|| panic!("{part} is not in {}", self.text));
        }
        let end = self.text.find(part).unwrap() + part.len();
        self.text.drain(..end).collect()
    }
}

/// Runs `farmctl <line>` while `script` listens; how it ended, if it did before `script`.
async fn listen(line: &str, script: impl AsyncFnOnce(&mut Said)) -> Option<Result<Exit, Error>> {
    /// Many times what any of the scripts takes.
    const LIMIT: Duration = Duration::from_secs(30);
    let cli = parse(["farmctl"].into_iter().chain(line.split_whitespace()).map(OsString::from)).unwrap();
    let (send, pieces) = unbounded_channel();
    let mut heard = Heard(send);
    let mut out = Output::plain(&mut heard, false);
    let mut said = Said { pieces, text: String::new() };
    let both = async {
        tokio::select! {
            ended = args::run(cli, &mut out) => Some(ended),
            () = script(&mut said) => None,
        }
    };
    tokio::time::timeout(LIMIT, both).await.expect("watch says what is awaited")
}

async fn run(line: &str) -> (Result<Exit, Error>, String) {
    let args = ["farmctl"].into_iter().chain(line.split_whitespace()).map(OsString::from);
    let cli = parse(args).unwrap();
    let json = cli.global.json;
    let mut text = Vec::new();
    let result = args::run(cli, &mut Output::plain(&mut text, json)).await;
    (result, String::from_utf8(text).unwrap())
}

fn problem(result: Result<Exit, Error>) -> Problem {
    match result {
        Err(Error::Problem(problem)) => problem,
        other => panic!("not a problem: {other:?}"),
    }
}

fn coded(grpc: Code, code: &str, fact: &str, cure: &str) -> Status {
    let mut status = Status::new(grpc, fact);
    status.metadata_mut().insert("farm-code", code.parse().unwrap());
    status.metadata_mut().insert("farm-cure", cure.parse().unwrap());
    status
}

#[tokio::test]
async fn node_set_does_not_create_a_network_that_differs_only_in_case() {
    for (arguments, network) in
        [("LAN=192.0.2.9", "lan"), ("Backup=192.0.2.9", "Backup"), ("LAN=192.0.2.9 --no-address lan", "LAN")]
    {
        let daemon = Daemon::start(Answers::Good);
        daemon.run(&format!("node set node1 --address {arguments}")).await.0.unwrap();
        let asked = daemon.asked();
        assert!(asked.contains(&format!("network: {network:?}")), "{arguments}: {asked}");
    }
    let daemon = Daemon::start(Answers::Good);
    let (result, _) = daemon.run("node set node1 --address backup=192.0.2.9 Backup=192.0.2.10").await;
    assert_eq!(problem(result).fact, "the network Backup is given twice");
}

#[tokio::test]
async fn every_change_says_what_it_did_and_asks_what_it_was_told() {
    let daemon = Daemon::start(Answers::Good);
    let table = [
        ("cluster init --name prod --profile fast", "cluster prod created", "name: \"prod\", profile: Fast"),
        ("cluster init", "because stalls stay below 5 ms", "name: \"farm\", profile: Unspecified"),
        ("cluster profile virtual", "the timing profile is now virtual (epoch 43)", "profile: Virtual"),
        ("node join 192.0.2.1", "has joined cluster prod", "peer: \"192.0.2.1:7601\""),
        ("node join 2001:db8::1", "with id 4", "peer: \"[2001:db8::1]:7601\""),
        ("node join localhost:7700", "with id 4", ":7700"),
        ("node leave", "this node is leaving", "node: \"\", now: false"),
        ("node leave node3", "node3 is leaving", "node: \"node3\", now: false"),
        (
            "node set node1 --address lan=192.0.2.9",
            "node1 updated",
            "network: \"lan\", ip: \"192.0.2.9\" }], room: None",
        ),
        (
            "node set node1 --no-address san",
            "node1 updated",
            "addresses: [], room: None, no_networks: [\"san\"]",
        ),
        ("node set node1 --room east", "node1 updated", "addresses: [], room: Some(\"east\")"),
        ("node set node1 --no-room", "node1 updated", "room: Some(\"\")"),
        (
            "service add --module web --vip 192.0.2.100 --port 80",
            "web serves 192.0.2.100:80/tcp (epoch 43)",
            "protocol: Tcp, port: 80, criterion: SourceAddress, vlan: \"\", ports: \"\", link_address: None, routing: None }), mode: Directed",
        ),
        (
            "service add --module dns --vip 192.0.2.100 --port 53 --protocol udp --criterion source-port --mode flood",
            "dns serves 192.0.2.100:53/udp",
            "protocol: Udp, port: 53, criterion: SourcePort, vlan: \"\", ports: \"\", link_address: None, routing: None }), mode: Flood",
        ),
        (
            "service add --module web --vip 192.0.2.100 --vlan 030 --port 80",
            "web serves 192.0.2.100:80/tcp vlan 30 (epoch 43)",
            "criterion: SourceAddress, vlan: \"30\", ports: \"\", link_address: None, routing: None })",
        ),
        (
            "service remove --module web --vip 192.0.2.100 --port 80",
            "web no longer serves 192.0.2.100:80/tcp",
            "vip: \"192.0.2.100\", protocol: Tcp, port: 80",
        ),
        ("module weight web node1 0", "node1 now has weight 0 for web", "node: \"node1\", weight: 0"),
        ("why shop", "(incomplete: no answer from node3)", "about: \"shop\", at_ms: 0"),
        ("why 5m", "Cause: node3 does not renew", "about: \"\", at_ms: 1"),
        ("notify test", "smtp: sent", "NotifyTestRequest"),
        ("drill node2", "the daemon of node2 is frozen for 10 s", "node: \"node2\", leader: false"),
        (
            "drill leader --for 3s",
            "nothing was changed",
            "leader: true, module: \"\", for_ms: 3000, dry_run: true",
        ),
        ("drill app shop --node node2", "application of shop on node2 is killed", "module: \"shop\""),
        ("doctor", "0 faults, 0 warnings; 1 check is ok", "node: \"\""),
        ("events --all", "node", "all: true"),
        ("events --node node2", "node", "node: \"node2\", all: false"),
    ];
    for (line, said, asked) in table {
        daemon.asked.lock().unwrap().clear();
        let (result, text) = daemon.run(line).await;
        assert_eq!(result.unwrap(), Exit::Done, "{line}");
        assert!(text.contains(said), "{line}: {text}");
        assert!(daemon.asked().contains(asked), "{line}: {}", daemon.asked());
    }
}

#[tokio::test]
async fn commands_about_access_send_what_was_typed() {
    for (line, said, asked) in [
        ("node invite", "\n", "InviteRequest { role: Server }"),
        ("node invite --role Witness", "\n", "InviteRequest { role: Witness }"),
        ("node join 192.0.2.1 --role witness --token abc", "has joined", "token: \"abc\""),
        ("cluster secure", "You may delete the shared secret", "ClusterSecureRequest"),
        ("user role ann Administrator", "ann now has the role admin", "role: Admin, password: None"),
        ("user remove ann", "ann was removed", "UserRemoveRequest { name: \"ann\" }"),
        ("token create ci --role control --expires 2D", "\n", "role: Control, valid_ms: 172800000"),
        ("token revoke farm_a2", "the token was revoked", "TokenRevokeRequest { name: \"farm_a2\" }"),
        ("token revoke ci", "ci was revoked", "TokenRevokeRequest { name: \"ci\" }"),
        ("access open", "the farm is open", "open: true"),
        ("access close", "the farm is closed", "open: false"),
    ] {
        let daemon = Daemon::start(Answers::Good);
        let (result, text) = daemon.run(line).await;
        assert_eq!(result.unwrap(), Exit::Done, "{line}");
        assert!(text.contains(said) && daemon.asked().contains(asked), "{line}: {text} {}", daemon.asked());
    }
}

#[tokio::test]
async fn a_daemon_that_would_ignore_now_is_not_asked_to_shut_a_node_out() {
    let daemon = Daemon::start(Answers::Good);
    assert_eq!(problem(daemon.run("node leave node3 --now").await.0).code, "secret_in_use");
    assert_eq!(daemon.asked(), "StatusRequest");
}

#[tokio::test]
async fn no_token_or_password_is_sent_to_a_server_without_tls() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("--server {}", listener.local_addr().unwrap());
    let fake = Fake { answers: Answers::Good, asked: Arc::default() };
    let serving = Server::builder().add_service(FarmServer::new(fake.clone()));
    tokio::spawn(serving.serve_with_incoming(TcpListenerStream::new(listener)));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "farm_abc\n").unwrap();
    let refused = problem(run(&format!("{server} --token-file {} status", file.path().display())).await.0);
    assert!(refused.fact.contains("does not answer with TLS"), "{refused:?}");
    for line in ["user add ann --role admin", "user password ann", "node join 192.0.2.1 --token abc"] {
        assert_eq!(problem(run(&format!("{server} {line}")).await.0).code, "token_missing");
    }
    assert_eq!(fake.asked.lock().unwrap().len(), 0);
    assert_eq!(run(&format!("{server} status")).await.0.unwrap(), Exit::Done);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_is_typed_twice_without_echo() {
    for (second, code) in
        [("correct horse\n", 0), ("correct house\n", 2), ("correct horse\x03", 2), ("\x04", 2)]
    {
        let daemon = Daemon::start(Answers::Good);
        let (mut user, usual) = OnTerminal::start(&daemon.socket(), "user add ann --role admin");
        for (prompt, typed) in [("for ann: ", "correct horse\n"), ("Repeat the password: ", second)] {
            user.until(prompt);
            assert!(!tcgetattr(&user.terminal).unwrap().local_flags.contains(LocalFlags::ECHO));
            user.terminal.write_all(typed.as_bytes()).unwrap();
        }
        user.until(if code == 0 { "ann can log in" } else { "nothing was changed" });
        assert_eq!(user.child.wait().unwrap().code(), Some(code));
        assert_eq!(tcgetattr(&user.terminal).unwrap(), usual);
        assert_eq!(daemon.asked().contains("password: \"correct horse\""), code == 0, "{second:?}");
    }
}

#[tokio::test]
async fn a_module_is_written_applied_and_taken_back() {
    let daemon = Daemon::start(Answers::Good);
    let scratch = tempfile::tempdir().unwrap();
    let at = scratch.path().join("web");
    let at = at.display();
    let (result, text) = daemon.run(&format!("module export web {at}")).await;
    assert!(result.is_ok() && text.contains("wrote revision 17 of web to"), "{text}");
    let again = problem(daemon.run(&format!("module export web {at}")).await.0);
    assert_eq!((again.code.as_str(), again.exit), ("exists", Exit::Local));
    let (result, text) = daemon.run(&format!("module apply {at}")).await;
    assert_eq!(
        (result.unwrap(), text.as_str()),
        (Exit::Done, "  drain: as usual → 1m\nweb is now at revision 17\n")
    );
    let asked = daemon.asked();
    for part in ["module: \"web\"", "path: \"bin/start_both\"", "executable: true", "path: \"module.toml\""] {
        assert!(asked.contains(part), "{part} is not in {asked}");
    }
    std::fs::write(scratch.path().join("web/module.toml"), "kolor = 1").unwrap();
    let (result, text) = daemon.run(&format!("module apply {at} --name shop --dry-run")).await;
    let expected = "module.toml:2: unknown field `kolor`; take it out\nshop was not changed\n";
    assert_eq!((result.unwrap(), text.as_str()), (Exit::Refused, expected));
    let (_, json) = daemon.run(&format!("module apply {at} --json")).await;
    assert!(json.contains("\"file\":\"module.toml\",\"line\":2"), "{json}");
    let empty = scratch.path().display().to_string();
    assert_eq!(problem(daemon.run(&format!("module apply {empty}")).await.0).code, "no_module");
    let (_, text) = daemon.run("module rollback web --revision 12").await;
    assert_eq!(text, "web is already up to date\n");
    assert!(daemon.asked().contains("revision: 12"));
}

#[tokio::test]
async fn a_directory_is_read_as_people_keep_it() {
    let daemon = Daemon::start(Answers::Good);
    let scratch = tempfile::tempdir().unwrap();
    let (at, apply) = (scratch.path().join("web"), format!("module apply {}/web", scratch.path().display()));
    let put = |path: &str, content: &[u8]| {
        std::fs::create_dir_all(at.join(path).parent().unwrap()).unwrap();
        std::fs::write(at.join(path), content).unwrap();
    };
    put("Module.toml.txt", b"kind = \"farm\"\n");
    let told = problem(daemon.run(&apply).await.0);
    let cure = format!("mv {0}/Module.toml.txt {0}/module.toml", at.display());
    assert_eq!((told.code.as_str(), told.cure), ("no_module", cure));
    std::fs::rename(at.join("Module.toml.txt"), at.join("module.toml")).unwrap();
    let (result, text) = daemon.run(&format!("module apply {}/module.toml", at.display())).await;
    assert!(result.is_ok() && text.contains("web is now at revision"), "{text}");
    let zone = "module.toml:Zone.Identifier";
    for path in
        [".git/HEAD", "bin/start_both", "bin/start_both~", "bin/.start_both.swp", "bin/.swallow", "#x#", zone]
    {
        put(path, b"#!/bin/sh\n");
    }
    std::os::unix::fs::symlink("somebody@pc.1234", at.join("bin/.#start_both")).unwrap();
    daemon.asked.lock().unwrap().clear();
    let (_, text) = daemon.run(&apply).await;
    let ignored = "ignored: #x#, .git, bin/.#start_both, bin/.start_both.swp, bin/start_both~, module.toml:Zone.Identifier\n";
    assert!(text.starts_with(ignored), "{text}");
    let asked = daemon.asked();
    assert_eq!(asked.matches("path: ").count(), 3, "{asked}");
    assert!(asked.contains("path: \"bin/.swallow\""), "{asked}");

    let pipe = at.join("bin/queue");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let told = problem(daemon.run(&apply).await.0);
    assert!(told.code == "unreadable" && told.fact.contains("bin/queue: it is a pipe"), "{told:?}");
    std::fs::remove_file(pipe).unwrap();
    put("one.iso", &vec![0; 7 << 20]);
    put("two.iso", &vec![0; 7 << 20]);
    let told = problem(daemon.run(&apply).await.0);
    assert!(told.code == "too_large" && told.fact.contains(".iso"), "{told:?}");
}

#[tokio::test]
async fn a_module_toml_that_cannot_be_read_is_not_called_missing() {
    let daemon = Daemon::start(Answers::Good);
    let scratch = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("../gone.toml", scratch.path().join("module.toml")).unwrap();
    let told = problem(daemon.run(&format!("module apply {} --name web", scratch.path().display())).await.0);
    assert!(
        told.code == "unreadable"
            && told.fact.starts_with("cannot read ")
            && told.fact.contains("module.toml: No such file"),
        "{told:?}"
    );
}

#[tokio::test]
async fn who_cannot_be_asked_is_named_and_the_others_are_not_held_up() {
    let daemon = Daemon::start(Answers::Good);
    let (result, text) = daemon.run("module stop web --node node2").await;
    let expected = "node1: requested stop of web\nnode2: cannot stop web: it does not answer\n";
    assert_eq!((result.unwrap(), text.as_str()), (Exit::Refused, expected));
    assert!(daemon.asked().contains("node: \"node2\", action: Stop"));
    let (_, text) = daemon.run("module applog web --node node2 --last 5").await;
    assert_eq!(text, "start_both: hello\nstart_both: more\n");
    assert!(daemon.asked().contains("node: \"node2\", last: 5, follow: false"));
    let (result, text) = daemon.run("module applog big").await;
    assert!(result.is_ok() && text.len() > 8 << 20, "{result:?}");
    let (result, text) = daemon.run("module applog web --follow").await;
    assert_eq!((problem(result).code.as_str(), text.lines().count()), ("stream_ended", 2));
    let (_, text) = daemon.run("module log web --last 2").await;
    assert_eq!(text.lines().next(), Some("1970-01-01T00:00:00.000Z node1 node2 leads"));
    assert!(daemon.asked().contains("follow: false, last: 2, node: \"\", all: false, module: \"web\""));
    assert_eq!(problem(daemon.run("module show nothing").await.0).code, "unknown_module");
    assert_eq!(problem(daemon.run("script log hello").await.0).code, "bad_token");
}

#[tokio::test]
async fn a_fault_is_told_with_its_remedy_and_in_the_exit_code() {
    let daemon = Daemon::start(Answers::Good);
    let (result, text) = daemon.run("doctor --node node2").await;
    let expected =
        "fault   node2 disk /var/lib/farm: it is there\n        df\n1 fault, 0 warnings; 1 check is ok\n";
    assert_eq!((result.unwrap(), text.as_str()), (Exit::Failed, expected));
    let (result, text) = daemon.run("doctor --node node2 --json").await;
    let object: Value = serde_json::from_str(&text).unwrap();
    assert_eq!((result.unwrap(), &object["schema"]), (Exit::Failed, &1.into()));
    let [worst, ok] = &object["findings"].as_array().unwrap()[..] else { panic!("two: {text}") };
    assert_eq!((&worst["level"], &ok["level"]), (&"fault".into(), &"ok".into()));
}

#[tokio::test]
async fn state_comes_as_text_and_as_json() {
    let daemon = Daemon::start(Answers::Good);
    for (line, key) in [
        ("cluster status", "nodes"),
        ("node list", "nodes"),
        ("node counters", "counters"),
        ("service list", "services"),
    ] {
        let (result, text) = daemon.run(line).await;
        assert_eq!(result.unwrap(), Exit::Done);
        assert!(serde_json::from_str::<Value>(&text).is_err() && !text.is_empty());
        let (result, text) = daemon.run(&format!("{line} --json")).await;
        assert_eq!(result.unwrap(), Exit::Done);
        let object: Value = serde_json::from_str(&text).unwrap();
        assert!(object[key].is_array() && object["schema"] == 1, "{line}: {text}");
    }
    let (_, text) = daemon.run("module weight web node1 5 --json").await;
    assert_eq!(serde_json::from_str::<Value>(&text).unwrap()["epoch"], 43);
}

#[tokio::test]
async fn explain_asks_for_exactly_the_flow_and_tells_disagreement_to_the_shell() {
    let daemon = Daemon::start(Answers::Good);
    let (result, text) = daemon.run("explain 192.0.2.7:4711 192.0.2.100:53/udp").await;
    assert_eq!(result.unwrap(), Exit::Done);
    assert!(text.contains("owner    node2"), "{text}");
    let asked = daemon.asked();
    assert!(
        asked.contains(
            "client: \"192.0.2.7\", client_port: 4711, vip: \"192.0.2.100\", protocol: Udp, port: 53"
        ),
        "{asked}"
    );
    let (result, _) = daemon.run("explain 192.0.2.7:1 192.0.2.100:53/udp --json").await;
    assert_eq!(result.unwrap(), Exit::Disagree);
    let (result, text) = daemon.run("explain 192.0.2.7:2 192.0.2.100:53/udp").await;
    assert_eq!(result.unwrap(), Exit::Done);
    assert!(text.contains("was not asked") && !text.contains("agree"), "{text}");
}

#[tokio::test]
async fn refusals_keep_code_fact_and_cure() {
    let cases = [
        (Code::FailedPrecondition, "vip_in_use", Exit::Refused),
        (Code::InvalidArgument, "unknown_node", Exit::Refused),
        (Code::Unavailable, "no_leader", Exit::Unknown),
        (Code::Unknown, "outcome_unknown", Exit::Unknown),
        (Code::FailedPrecondition, "not_a_member", Exit::NotMember),
    ];
    for (grpc, code, exit) in cases {
        let daemon =
            Daemon::start(Answers::Refusal(coded(grpc, code, "192.0.2.1 is häßlich", "farmctl node list")));
        let (result, text) = daemon.run("module weight web node1 5").await;
        let problem = problem(result);
        assert_eq!(problem, Problem::new(exit, code, "192.0.2.1 is häßlich", "farmctl node list"));
        assert_eq!(text, "");
        assert_eq!(
            told(&problem, false),
            format!("error[{code}]: 192.0.2.1 is häßlich\n  try: farmctl node list\n")
        );
        let object: Value = serde_json::from_str(&told(&problem, true)).unwrap();
        let error =
            serde_json::json!({ "code": code, "fact": "192.0.2.1 is häßlich", "cure": "farmctl node list" });
        assert_eq!(object["error"], error);
    }
}

#[tokio::test]
async fn a_status_without_a_code_still_has_one() {
    for (status, code, exit) in [
        (Status::unimplemented("no such call"), "unknown_call", Exit::Refused),
        (Status::permission_denied("no"), "refused", Exit::Refused),
        (Status::internal("broken"), "connection_lost", Exit::Unknown),
    ] {
        let daemon = Daemon::start(Answers::Refusal(status));
        let problem = problem(daemon.run("cluster status").await.0);
        assert_eq!((problem.code.as_str(), problem.exit), (code, exit));
        farmctl::args::parse_cure(&problem.cure).unwrap();
    }
}

#[tokio::test]
async fn a_socket_that_is_not_there_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("farmd.sock");
    let problem = problem(run(&format!("--socket {} cluster status", path.display())).await.0);
    assert_eq!((problem.code.as_str(), problem.exit), ("unreachable", Exit::Unreachable));
    assert!(problem.fact.contains(path.to_str().unwrap()), "{}", problem.fact);
    assert!(problem.fact.contains("No such file"), "{}", problem.fact);
}

#[tokio::test]
async fn what_one_node_does_not_do_is_refused_and_the_others_did_it() {
    let daemon = Daemon::start(Answers::Good);
    for (line, said, asked) in [
        ("module stop WEB --no-drain", "node1: requested stop of web\n", "action: Stop, no_drain: true"),
        (
            "checker off web tcp.a --until 1h",
            "node2: cannot disable check tcp.a of web until 20",
            "resource: \"tcp.a\", until_ms: 1",
        ),
        ("checker on web tcp.a --node node2", "enabled check tcp.a", "node: \"node2\", action: CheckOn"),
    ] {
        daemon.asked.lock().unwrap().clear();
        let (result, text) = daemon.run(line).await;
        assert_eq!(result.unwrap(), Exit::Refused, "{line}");
        assert!(text.contains(said), "{line}: {text}");
        assert!(daemon.asked().contains(asked), "{line}: {}", daemon.asked());
    }
}

#[tokio::test]
async fn a_socket_without_a_daemon_is_unreachable() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("farmd.sock");
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    let problem = problem(run(&format!("--socket {} node list", path.display())).await.0);
    assert_eq!(problem.exit, Exit::Unreachable);
    assert!(problem.fact.contains("refused"), "{}", problem.fact);
}

#[tokio::test]
async fn a_port_without_a_daemon_is_unreachable() {
    // Bound but not listening: connections are refused, and no other process can take the port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    let problem = problem(run(&format!("--server {address} cluster status")).await.0);
    assert_eq!(problem.exit, Exit::Unreachable);
    assert!(problem.fact.contains(&address.to_string()), "{}", problem.fact);
}

#[tokio::test]
async fn no_answer_in_time_is_an_unknown_outcome() {
    let daemon = Daemon::start(Answers::Never);
    for line in ["module weight web node1 5", "cluster status", "watch", "events", "events --follow"] {
        let problem = problem(daemon.run(&format!("--timeout 500ms {line}")).await.0);
        assert_eq!((problem.code.as_str(), problem.exit), ("timeout", Exit::Unknown), "{line}");
        assert!(problem.fact.contains("500ms"), "{}", problem.fact);
    }
}

#[tokio::test]
async fn a_bounded_stream_ends_well_and_an_endless_one_does_not() {
    let daemon = Daemon::start(Answers::Good);
    let (result, text) = daemon.run("events --json --last 2").await;
    assert_eq!(result.unwrap(), Exit::Done);
    let ids: Vec<Value> =
        text.lines().map(|l| serde_json::from_str::<Value>(l).unwrap()["id"].clone()).collect();
    assert_eq!(ids, ["a", "b"]);
    assert!(daemon.asked().contains("follow: false, last: 2"));

    let (result, text) = daemon.run("events --follow").await;
    let problem = problem(result);
    assert_eq!((problem.code.as_str(), problem.exit), ("stream_ended", Exit::Unreachable));
    assert!(text.contains("node"), "{text}");
}

#[tokio::test]
async fn watch_says_that_the_daemon_went_away_and_goes_on_when_it_is_back() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("farmd.sock");
    let daemon = Mortal::start(&socket, Answers::Steady);
    let line = format!("--socket {} watch", socket.display());
    let ended = listen(&line, async |said| {
        said.until("epoch 43  leader: node1 (was node2)\n").await;
        daemon.die(&socket);
        let lost = said.until("; reconnecting\n").await;
        assert!(lost.contains("\nthe connection to the daemon was lost"), "{lost}");
        let daemon = Mortal::start(&socket, Answers::Steady);
        let back = said.until("epoch 42  leader: node2 (was node1)\n").await;
        assert_eq!(back.lines().next(), Some("connected again"), "{back}");
        daemon.die(&socket);
    });
    assert!(ended.await.is_none(), "watch ended by itself");
}

#[tokio::test]
async fn watch_asks_no_longer_than_it_was_told_to() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("farmd.sock");
    let daemon = Mortal::start(&socket, Answers::Steady);
    let line = format!("--socket {} --timeout 1s watch", socket.display());
    let ended = listen(&line, async |said| {
        said.until("epoch 43").await;
        daemon.die(&socket);
        std::future::pending().await
    });
    let problem = problem(ended.await.expect("it gave up"));
    assert_eq!((problem.code.as_str(), problem.exit), ("unreachable", Exit::Unreachable));
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_in_json_stays_json_while_the_daemon_is_away() {
    let daemon = Daemon::start(Answers::Good);
    let mut command = Command::new(env!("CARGO_BIN_EXE_farmctl"));
    command.args(["--json", "watch"]).env("FARM_SOCKET", daemon.socket());
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines().take(3);
    // The third comes over a second connection.
    let epochs: Vec<Value> =
        lines.map(|l| serde_json::from_str::<Value>(&l.unwrap()).unwrap()["epoch"].clone()).collect();
    assert_eq!(epochs, [42, 43, 42]);
    child.kill().unwrap();
    let told = child.wait_with_output().unwrap().stderr;
    let first = told.split(|b| *b == b'\n').next().unwrap();
    let object: Value = serde_json::from_slice(first).unwrap();
    assert_eq!(object["error"]["code"], "stream_ended");
}

/// `farmctl watch` on a terminal of 80 times 24.
struct OnTerminal {
    child: std::process::Child,
    terminal: std::fs::File,
    /// What it has drawn; ends with the program, as its last holder of the other side.
    drawn: std::sync::mpsc::Receiver<u8>,
}

impl OnTerminal {
    fn start(socket: &Path, line: &str) -> (Self, Termios) {
        let size = nix::libc::winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 };
        let pty = nix::pty::openpty(&size, None).unwrap();
        let usual = tcgetattr(&pty.master).unwrap();
        let slave = || Stdio::from(pty.slave.try_clone().unwrap());
        let mut command = Command::new(env!("CARGO_BIN_EXE_farmctl"));
        command.args(line.split(' ')).env("FARM_SOCKET", socket).env("TERM", "xterm");
        command.stdin(slave()).stdout(slave()).stderr(slave());
        let child = command.spawn().unwrap();
        let terminal = std::fs::File::from(pty.master);
        let (tell, drawn) = std::sync::mpsc::channel();
        let reading = terminal.try_clone().unwrap();
        // When the program ends, the other side is closed and the read fails.
        std::thread::spawn(move || {
            BufReader::new(reading).bytes().map_while(Result::ok).try_for_each(|byte| tell.send(byte))
        });
        (Self { child, terminal, drawn }, usual)
    }

    /// Waits until it draws `part`, a word, after all that was awaited before: it jumps over blanks.
    fn until(&self, part: &str) {
        let end = std::time::Instant::now() + Duration::from_secs(20);
        let mut seen = Vec::new();
        while !seen.ends_with(part.as_bytes()) {
            let left = end.saturating_duration_since(std::time::Instant::now());
            let next = self.drawn.recv_timeout(left);
            seen.push(next.unwrap_or_else(|e| panic!("{part}: {e}: {:?}", String::from_utf8_lossy(&seen))));
        }
    }

    /// How it ends, when the terminal is as it was before.
    fn end(mut self, usual: &Termios) -> Option<i32> {
        self.until("\x1b[?1049l");
        let code = self.child.wait().unwrap().code();
        assert_eq!(tcgetattr(&self.terminal).unwrap(), *usual);
        code
    }
}

impl Drop for OnTerminal {
    fn drop(&mut self) {
        // It has ended, but for a test that failed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_fills_a_terminal_and_gives_it_back() {
    let daemon = Daemon::start(Answers::Steady);
    for (key, code) in [("q", 0), ("\x1b", 0), ("\x03", 0)] {
        let (mut watch, usual) = OnTerminal::start(&daemon.socket(), "watch");
        watch.until("\x1b[?1049h");
        watch.until("GREEN");
        watch.until("leads");
        assert_ne!(tcgetattr(&watch.terminal).unwrap(), usual, "keys are read one by one");
        watch.terminal.write_all(key.as_bytes()).unwrap();
        assert_eq!(watch.end(&usual), Some(code), "{key:?}");
    }
    let (watch, usual) = OnTerminal::start(&daemon.socket(), "watch");
    watch.until("GREEN");
    let id = nix::unistd::Pid::from_raw(watch.child.id().try_into().unwrap());
    nix::sys::signal::kill(id, nix::sys::signal::Signal::SIGTERM).unwrap();
    assert_eq!(watch.end(&usual), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_says_since_when_it_knows_nothing_and_comes_back_by_itself() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("farmd.sock");
    let daemon = Mortal::start(&socket, Answers::Steady);
    let (mut watch, usual) = OnTerminal::start(&socket, "watch");
    watch.until("leads");
    daemon.die(&socket);
    watch.until("No news since ");
    watch.until("reconnecting");
    let daemon =
        Mortal::start(&socket, Answers::Refusal(coded(Code::Unavailable, "not_yet", "it starts", "farmd")));
    daemon.die(&socket);
    let daemon = Mortal::start(&socket, Answers::Steady);
    // Where there were no news the nodes stand again.
    watch.until("NODE");
    watch.terminal.write_all(b"q").unwrap();
    assert_eq!(watch.end(&usual), Some(0));
    daemon.die(&socket);
}

#[tokio::test]
async fn a_daemon_without_a_cluster_is_code_5_and_its_state_is_printed_all_the_same() {
    let daemon = Daemon::start(Answers::Outside);
    for line in ["cluster status", "node list", "service list"] {
        let (result, text) = daemon.run(line).await;
        assert_eq!(result.unwrap(), Exit::NotMember, "{line}");
        assert!(text.contains("farmctl"), "{line}: {text}");
    }
    let (result, text) = daemon.run("cluster status --json").await;
    assert_eq!(result.unwrap(), Exit::NotMember);
    assert_eq!(serde_json::from_str::<Value>(&text).unwrap()["member"], false);
    for line in ["watch", "events", "node counters", "module weight web node1 5"] {
        assert_eq!(problem(daemon.run(line).await.0).exit, Exit::NotMember, "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_ends_with_the_code_and_survives_a_closed_pipe() {
    let daemon = Daemon::start(Answers::Good);
    let farmctl = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_farmctl"));
        command.env("FARM_SOCKET", daemon.socket());
        command
    };
    let status = farmctl().args(["cluster", "status"]).output().unwrap();
    assert_eq!(status.status.code(), Some(0), "{status:?}");
    assert!(status.stdout.ends_with(b"All green.\n"));

    let gone = farmctl().args(["--socket", "/nonexistent/farmd.sock", "--json", "watch"]).output().unwrap();
    assert_eq!(gone.status.code(), Some(3));
    assert_eq!(serde_json::from_slice::<Value>(&gone.stderr).unwrap()["error"]["code"], "unreachable");

    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let closed =
        farmctl().args(["completions", "bash"]).stdout(writer).stderr(Stdio::piped()).output().unwrap();
    assert_eq!((closed.status.code(), closed.stderr.as_slice()), (Some(0), b"".as_slice()));

    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let full = farmctl().args(["version"]).stdout(full).stderr(Stdio::piped()).output().unwrap();
    assert_eq!(full.status.code(), Some(6));
    assert!(full.stderr.starts_with(b"error[output_failed]"));
}

/// Whether `text` has the words `lab` and `demo`.
fn mentions_the_lab(text: &[u8]) -> [bool; 2] {
    ["lab", "demo"].map(|name| text.split(|c| !c.is_ascii_alphabetic()).any(|word| word == name.as_bytes()))
}

#[test]
fn lab_and_demo_become_farm_lab_word_for_word() {
    let directory = tempfile::tempdir().unwrap();
    let program = directory.path().join("farm-lab");
    std::fs::write(&program, "#!/bin/sh\nprintf '%s\\n' \"$@\"\nexit 42\n").unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    let run = |args: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_farmctl"));
        command.env("FARM_BIN_DIR", directory.path()).args(args).output().unwrap()
    };
    for (args, passed) in [
        (vec!["lab", "up", "--nodes", "3", "--json"], "up\n--nodes\n3\n--json\n"),
        (
            vec!["lab", "exec", "node1", "--", "farmctl", "--json", "watch"],
            "exec\nnode1\n--\nfarmctl\n--json\nwatch\n",
        ),
        (vec!["lab", "--help"], "--help\n"),
        (vec!["demo", "--json", "--runs", "2"], "demo\n--json\n--runs\n2\n"),
        (vec!["--timeout", "1s", "demo", "--runs", "2"], "demo\n--runs\n2\n"),
    ] {
        let output = run(&args);
        assert_eq!(String::from_utf8(output.stdout).unwrap(), passed, "{args:?}");
        assert_eq!(output.status.code(), Some(42));
    }
    for help in ["--help", "help"] {
        assert_eq!(mentions_the_lab(&run(&[help]).stdout), [true; 2], "{help}");
    }
    for shell in ["bash", "zsh", "fish"] {
        let script = String::from_utf8(run(&["completions", shell]).stdout).unwrap();
        assert!(script.contains("drill") && mentions_the_lab(script.as_bytes()) == [false; 2], "{shell}");
    }
    assert!(run(&["man", directory.path().to_str().unwrap()]).status.success());
    let page = |name: &str| std::fs::read(directory.path().join(format!("{name}.1")));
    assert!(page("farmctl-drill").is_ok() && page("farmctl-lab").is_err() && page("farmctl-demo").is_err());
    assert_eq!(mentions_the_lab(&page("farmctl").unwrap()), [false; 2]);
    let misplaced = run(&["--json", "demo"]);
    assert_eq!((misplaced.status.code(), misplaced.stdout.as_slice()), (Some(2), b"".as_slice()));
}

#[test]
fn a_missing_farm_lab_is_said_with_its_remedy() {
    let directory = tempfile::tempdir().unwrap();
    // Alone in a directory, so that nothing that was built beside it is found.
    let program = directory.path().join("farmctl");
    std::fs::copy(env!("CARGO_BIN_EXE_farmctl"), &program).unwrap();
    let run = |args: &[&str]| {
        let mut command = Command::new(&program);
        command.args(args).env("PATH", directory.path()).env_remove("FARM_BIN_DIR").output().unwrap()
    };
    for help in [&["--help"][..], &["help"], &[]] {
        let output = run(help);
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains("drill") && mentions_the_lab(text.as_bytes()) == [false; 2], "{text}");
    }
    let output = run(&["lab", "up"]);
    assert_eq!(output.status.code(), Some(6));
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.starts_with("error[program_not_installed]: farm-lab is not installed"), "{text}");
    assert!(text.ends_with("  try: cargo build -p farm-lab\n"), "{text}");
}

#[tokio::test]
async fn setting_the_hold_time_leaves_the_drain_timeout() {
    let daemon = Daemon::start(Answers::Good);
    let (result, text) = daemon.run("module set web --hold 10s").await;
    assert_eq!(result.unwrap(), Exit::Done, "{text}");
    let asked = daemon.asked();
    assert!(asked.contains("hold_ms: 10000") && !asked.contains("drain_ms"), "{asked}");
}
