//! Users, tokens and the audit, as clients on the network see them.

mod grpc;
mod table;

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use farm_lab::{Place, shell};
use farm_proto::v1;
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::planted;
use serde_json::{Value, json};

use self::grpc::{Channel, Client, outcome};

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const WITNESS: Place = Place::Node(3);
const PASSWORD: &str = "cheval de bataille, 7 €";
const NEW_PASSWORD: &str = "another long one";

fn cluster(prefix: &str, nodes: u8) -> Result<Farm> {
    let farm = Farm::bare(prefix, nodes)?;
    farm.run_cluster()?;
    Ok(farm)
}

fn tls(farm: &Farm, node: Place) -> Result<Client> {
    Client::connect(farm, Place::Client, node, Channel::Tls)
}

fn login(name: &str, password: &str) -> v1::LoginRequest {
    v1::LoginRequest { name: name.into(), password: password.into() }
}

fn log_in(client: &Client, name: &str, password: &str) -> Result<String> {
    client.call("Login", login(name, password)).map(|login: v1::LoginResponse| login.cookie)
}

/// Sends a request such as `GET users` with a login cookie. Returns `ok`, or the code of the refusal.
fn browse(farm: &Farm, node: Place, cookie: &str, request: &str, body: Option<Value>) -> Result<String> {
    let (method, path) = request.split_once(' ').context("a method and a path")?;
    let site = format!("https://{}:9010", node.address());
    let mut curl = farm.command(Place::Client, "curl")?;
    curl.args(["-sS", "-m", "20", "--noproxy", "*", "--fail-with-body", "-X", method, "--cacert"])
        .arg(farm.authority(node)?);
    curl.args([
        "-b",
        &format!("farm_login={cookie}"),
        "-H",
        &format!("Origin: {site}"),
        "-H",
        "Content-Type: application/json",
    ]);
    curl.args(body.iter().flat_map(|body| ["-d".into(), body.to_string()]));
    let output = curl.arg(format!("{site}/api/v1/{path}")).output()?;
    if output.status.success() {
        return Ok("ok".into());
    }
    let problem: Value = serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
    Ok(problem["code"].as_str().context("a code")?.into())
}

fn await_outcome(expected: &str, attempt: impl Fn() -> Result<String>) -> Result<()> {
    shell::await_value(expected, LIMIT, || Ok((attempt()? == expected).then_some(())))
}

fn texts(farm: &Farm, kind: &str) -> Result<Vec<String>> {
    Ok(farm.events(ONE)?.into_iter().filter(|event| event.kind == kind).map(|event| event.text).collect())
}

#[test]
fn the_first_user_logs_in_and_guessing_is_throttled() -> Result<()> {
    let farm = cluster("login", 1)?;
    let (root, client) = (Client::connect(&farm, ONE, ONE, Channel::Socket)?, tls(&farm, ONE)?);
    let v1::SetupCodeResponse { code, link } = root.call("SetupCode", ())?;
    ensure!(link == format!("https://{}:9010/setup#{code}", ONE.address()), "{link}");
    let first = |code: &str, password: &str| {
        client.attempt(
            "FirstUser",
            v1::FirstUserRequest { code: code.into(), name: "Ann ".into(), password: password.into() },
        )
    };
    ensure!(first("", PASSWORD)? == "setup_code_wrong");
    ensure!(first(&code, "too short")? == "bad_password");
    ensure!(first(&code, PASSWORD)? == "ok");
    ensure!(first(&code, NEW_PASSWORD)? == "setup_done");

    let guesser = Client::connect(&farm, Place::Router, ONE, Channel::Tls)?;
    for name in ["typed-into-the-wrong-field", "ann"] {
        let (began, mut failures) = (Instant::now(), 0);
        // A slow machine may outlast the first delays.
        while guesser.attempt("Login", login(name, "a wrong guess"))? == "login_failed" {
            failures += 1;
            ensure!(
                began.elapsed() >= Duration::from_secs((1 << (failures - 5).max(0)) - 1),
                "{failures} guesses"
            );
        }
        ensure!(failures >= 5);
    }
    log_in(&client, "ANN", PASSWORD).context("another address is not locked out")?;
    await_outcome("ok", || guesser.attempt("Login", login("ann", PASSWORD)))?;
    let failed = format!("a login with the name ann failed (gRPC with TLS, {})", Place::Router.address());
    ensure!(texts(&farm, "access_denied")?.contains(&failed));
    for secret in [PASSWORD, "a wrong guess", "typed-into-the-wrong-field", &code] {
        ensure!(
            !planted::is_on_disk(&farm, ONE, secret)?
                && !fs::read_to_string(farm.log(ONE)?)?.contains(secret),
            "{secret}"
        );
    }
    logins_end(&farm, &client)
}

fn logins_end(farm: &Farm, client: &Client) -> Result<()> {
    farm.add_user(ONE, "bob", "admin", PASSWORD)?;
    let (desk, phone) = (log_in(client, "bob", PASSWORD)?, log_in(client, "bob", PASSWORD)?);
    let users = |cookie: &str| browse(farm, ONE, cookie, "GET users", None);
    ensure!(browse(farm, ONE, &phone, "DELETE login", None)? == "ok");
    ensure!([users(&phone)?, users(&desk)?] == ["login_expired", "ok"]);
    farm.farmctl(ONE, &["user", "role", "bob", "monitor"])?;
    ensure!(users(&desk)? == "forbidden");
    let change = |current| {
        browse(
            farm,
            ONE,
            &desk,
            "PUT login/password",
            Some(json!({ "current": current, "password": NEW_PASSWORD })),
        )
    };
    ensure!(
        [change(NEW_PASSWORD)?, change(PASSWORD)?, users(&desk)?] == ["login_failed", "ok", "login_expired"]
    );
    let cookie = log_in(client, "bob", NEW_PASSWORD)?;
    farm.farmctl(ONE, &["user", "remove", "bob"])?;
    farm.add_user(ONE, "bob", "admin", NEW_PASSWORD)?;
    ensure!(users(&cookie)? == "login_expired", "a new user has inherited a login");
    Ok(())
}

#[test]
fn streams_end_when_their_caller_loses_access() -> Result<()> {
    let farm = cluster("streams", 1)?;
    let (root, anonymous) = (Client::connect(&farm, ONE, ONE, Channel::Socket)?, tls(&farm, ONE)?);
    let follow = || v1::EventsRequest { follow: true, ..Default::default() };
    let recommended = || {
        root.call("Status", ())
            .map(|s: v1::StatusResponse| Vec::from_iter(s.recommendations.into_iter().map(|r| r.next)))
    };
    farm.open_access()?;
    ensure!(recommended()? == ["farmctl access close"]);
    let token = farm.create_token(ONE, "wall", "monitor")?;
    let (watch, mut events) = (
        anonymous.open::<()>("Watch", ())?,
        anonymous.showing(&token).open::<v1::Event>("Events", follow())?,
    );
    farm.farmctl(ONE, &["access", "close"])?;
    ensure!(outcome(watch.all())? == "login_required");
    ensure!(recommended()?.is_empty());
    while events.next()?.context("the stream with a token continues")?.kind != "access_closed" {}
    farm.farmctl(ONE, &["token", "revoke", &token])?;
    ensure!(outcome(events.all())? == "api_token_invalid");

    let brief =
        v1::TokenCreateRequest { name: "brief".into(), role: v1::UserRole::Monitor.into(), valid_ms: 1000 };
    let brief: v1::TokenCreateResponse = root.call("TokenCreate", brief)?;
    let idle = anonymous.showing(&brief.token).open::<()>("Events", follow());
    ensure!(outcome(idle.and_then(grpc::Responses::all))? == "api_token_expired");
    ensure!(!planted::is_on_disk(&farm, ONE, &token)?);
    Ok(())
}

#[test]
fn changes_and_attempts_are_recorded_with_caller_and_address() -> Result<()> {
    let farm = cluster("audit", 1)?;
    let (admin, monitor) =
        (farm.create_token(ONE, "deploy", "admin")?, farm.create_token(ONE, "wall", "monitor")?);
    let (admin, monitor) = (tls(&farm, ONE)?.showing(&admin), tls(&farm, ONE)?.showing(&monitor));
    let rename = |client: &Client, name: &str| {
        client.attempt("ClusterRename", v1::ClusterRenameRequest { name: name.into() })
    };
    ensure!(rename(&admin, "shop")? == "ok");
    ensure!(rename(&admin.dry_run(), "other")? == "ok");
    ensure!([rename(&admin, "a\nb")?, rename(&admin, "a\nb")?] == ["bad_name"; 2]);
    for _ in 0..25 {
        ensure!(rename(&monitor, "mine")? == "forbidden");
    }
    ensure!(monitor.call::<v1::StatusResponse>("Status", ())?.name == "shop");
    let from = format!("(gRPC with TLS, {})", Place::Client.address());
    let expected = [
        "root (Unix socket) created the cluster",
        "root (Unix socket) created the token deploy with the role admin",
        "root (Unix socket) created the token wall with the role monitor",
        &format!("the token deploy {from} renamed the cluster to shop"),
        &format!("the token deploy {from} tried to rename the cluster to a\\nb (bad_name)"),
    ];
    assert_eq!(texts(&farm, "audit")?, expected);
    let denied = texts(&farm, "access_denied")?;
    ensure!(denied.len() == 20);
    assert_eq!(denied[0], format!("the token wall {from} tried to rename the cluster to mine (forbidden)"));
    Ok(())
}

#[test]
#[ignore = "slow"]
fn only_an_administrator_reaches_module_files() -> Result<()> {
    const UNRECOGNIZABLE: &str = "tangerine";
    let farm = cluster("files", 1)?;
    planted::apply(&farm, ONE, UNRECOGNIZABLE)?;
    for role in ["control", "admin"] {
        let client = tls(&farm, ONE)?.showing(&farm.create_token(ONE, role, role)?);
        let parts = client.open::<v1::CollectedPart>("Collect", ())?.all()?;
        let is_shown =
            parts.iter().any(|part| String::from_utf8_lossy(&part.content).contains(UNRECOGNIZABLE));
        ensure!(is_shown == (role == "admin"), "{role}");
        let outside = v1::ModuleApplogRequest { module: "../modules/planted".into(), ..Default::default() };
        ensure!(client.attempt("ModuleApplog", outside)? == "unknown_module");
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn logins_and_tokens_survive_quorum_loss_a_restart_and_a_restore() -> Result<()> {
    let farm = Farm::unborn_of("users", |spec| spec.witness())?;
    farm.run_cluster()?;
    farm.await_members(ONE, 3)?;
    farm.add_user(ONE, "ann", "admin", PASSWORD)?;
    let (cookie, token) =
        (log_in(&tls(&farm, ONE)?, "ann", PASSWORD)?, farm.create_token(TWO, "wall", "monitor")?);
    let witness = Client::connect(&farm, Place::Client, WITNESS, Channel::Plain)?;
    await_outcome("ok", || witness.showing(&token).attempt("Status", ()))?;
    ensure!(witness.attempt("Status", ())? == "login_required");
    let backup = farm.directory(TWO)?.join("users.farm");
    farm.farmctl(TWO, &["backup", &backup.to_string_lossy()])?;
    let works = |node| {
        let client = tls(&farm, node)?;
        ensure!(
            [client.attempt("Status", ())?, client.showing(&token).attempt("Status", ())?]
                == ["login_required", "ok"]
        );
        log_in(&client, "ann", PASSWORD)
    };

    farm.nodes().try_for_each(|node| farm.kill_farmd(node))?;
    farm.start_farmd(TWO)?;
    works(TWO)?;
    ensure!(browse(&farm, TWO, &cookie, "GET users", None)? == "ok");

    farm.kill_farmd(TWO)?;
    fs::remove_dir_all(farm.directory(ONE)?.join("data"))?;
    farm.start_farmd(ONE)?;
    ensure!(
        Client::connect(&farm, Place::Client, ONE, Channel::Plain)?.attempt("Status", ())? == "not_a_member"
    );
    farm.kill_farmd(ONE)?;
    let restored = farm.restore(ONE, &backup, &["--yes"])?;
    ensure!(restored.status.success(), "{restored:?}");
    farm.start_farmd(ONE)?;
    farm.await_event(ONE, "authority_replaced", 0)?;
    works(ONE)?;
    ensure!(browse(&farm, ONE, &cookie, "GET users", None)? == "login_expired");
    Ok(())
}

#[test]
fn the_configuration_overrides_the_setting_of_the_farm() -> Result<()> {
    let farm = cluster("override", 1)?;
    let path = farm.directory(ONE)?.join("farmd.toml");
    let config = fs::read_to_string(&path)?;
    for (setting, open, expected) in
        [("close", true, ["ok", "read_only"]), ("open", false, ["login_required"; 2])]
    {
        farm.farmctl(ONE, &["access", setting])?;
        farm.kill_farmd(ONE)?;
        fs::write(&path, format!("{config}\n[http]\nopen = {open}\n"))?;
        farm.start_farmd(ONE)?;
        let client = Client::connect(&farm, Place::Client, ONE, Channel::Plain)?;
        ensure!([client.attempt("Status", ())?, client.attempt("Backup", ())?] == expected);
    }
    Ok(())
}
