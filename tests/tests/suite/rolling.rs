//! A changed script is pending until a rolling restart has reached every server.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::witness::SynStream;
use farm_lab::{Family, Mode, Place, Status, shell};
use farm_tests::farm::{Farm, LIMIT, farmctl_problem};
use farm_tests::slow_nft::stub_nft;
use farm_tests::web::Caller;
use serde_json::{Value, json};

use crate::starved::{LATE_REPORT, while_busy};

const ALL: [Place; 3] = [Place::Node(1), Place::Node(2), Place::Node(3)];
const ONE: Place = ALL[0];
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 77, 0, 101));
pub(super) const ROLL: [&str; 4] = ["module", "restart", "shop", "--rolling"];

/// The module runs, and then gets a start script that begins with `line`.
fn changed(prefix: &str, line: &str) -> Result<(Farm, App)> {
    let farm = Farm::up(prefix, Mode::Directed)?;
    let app = App::nginx("shop", VIP, 8080)?;
    app.run(&farm)?;
    app.edit("bin/start_both", |text| text.replace("set -eu", &format!("set -eu\n{line}")))?;
    app.apply(&farm, ONE)?;
    await_condition(&farm, "restart_pending")?;
    Ok((farm, app))
}

/// The same with a script that leaves a line in a file at each start.
fn counting(prefix: &str) -> Result<(Farm, App)> {
    changed(prefix, "echo started >>\"$FARM_VAR/starts\"")
}

fn starts(farm: &Farm, node: Place) -> Result<usize> {
    let file = farm.directory(node)?.join("data/modules/shop/var/starts");
    Ok(std::fs::read_to_string(file).unwrap_or_default().lines().count())
}

/// Returns the next step of the condition.
fn await_condition(farm: &Farm, code: &str) -> Result<String> {
    shell::await_value(&format!("the status has {code}"), LIMIT, || {
        let status: Value = farm.farmctl_json(ONE, &["cluster", "status"])?;
        let found =
            status["conditions"].as_array().into_iter().flatten().find(|condition| condition["code"] == code);
        Ok(found.and_then(|condition| condition["next"].as_str()).map(String::from))
    })
}

fn paste(farm: &Farm, command: &str) -> Result<String> {
    farm.farmctl(ONE, &command.split(' ').skip(1).collect::<Vec<_>>())
}

fn await_green(farm: &Farm) -> Result<()> {
    farm.await_status(ONE, "all is well", LIMIT, |status| status.conditions.is_empty()).map(drop)
}

fn without_failed_requests<T>(farm: &Farm, app: &App, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let (lab, is_done) = (&**farm, AtomicBool::new(false));
    std::thread::scope(|scope| {
        let client = scope.spawn(|| -> Result<()> {
            while !is_done.load(Ordering::Relaxed) {
                ensure!(!app.texts(lab, Place::Client, 10)?.contains(""), "a request has failed");
                std::thread::sleep(Duration::from_millis(20));
            }
            Ok(())
        });
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        client.join().expect("the client does not panic")?;
        result
    })
}

#[test]
fn a_restart_is_pending_until_the_next_step_has_restarted_every_server_without_a_failed_request() -> Result<()>
{
    let (farm, app) = counting("roll")?;
    let next = await_condition(&farm, "restart_pending")?;
    ensure!(next == "farmctl module restart shop --rolling", "{next}");
    without_failed_requests(&farm, &app, || paste(&farm, &next))?;
    for node in ALL {
        ensure!(starts(&farm, node)? == 1, "{node}");
    }
    await_green(&farm)
}

#[test]
#[ignore = "slow"]
fn a_pending_restart_outlasts_a_single_restart_and_the_daemons_but_not_a_rollback() -> Result<()> {
    let (farm, _app) = counting("roll-pending")?;
    farm.farmctl(ONE, &["module", "restart", "shop", "--node", "node2", "--wait"])?;
    farm.farmctl(ONE, &["node", "restart", "--all"])?;
    let await_pending = |count: usize| {
        shell::await_value(&format!("{count} restarts are pending"), LIMIT, || {
            Ok((farm.farmctl(ONE, &["module", "list"])?.matches("restart pending").count() == count)
                .then_some(()))
        })
    };
    await_pending(2)?;
    farm.farmctl(ONE, &["module", "rollback", "shop"])?;
    await_pending(1)
}

#[test]
#[ignore = "slow"]
fn it_stops_at_the_first_server_that_fails_and_the_next_step_rolls_back() -> Result<()> {
    let (farm, app) = changed("roll-back", "echo started >>\"$FARM_VAR/starts\"; exit 1")?;
    without_failed_requests(&farm, &app, || {
        let problem = farmctl_problem(&farm.farmctl_output(ONE, &[&ROLL[..], &["--json"]].concat())?)?;
        ensure!(problem.code == "rolling_restart_failed", "{problem:?}");
        ensure!(problem.cure.starts_with("farmctl module rollback shop"), "{problem:?}");
        ensure!(await_condition(&farm, "rolling_restart_failed")? == problem.cure);
        paste(&farm, &problem.cure)
    })?;
    ensure!(starts(&farm, ALL[1])? > 0 && starts(&farm, ALL[2])? == 0 && starts(&farm, ONE)? == 0);
    app.await_served_by(&farm, &ALL)?;
    await_green(&farm)
}

#[test]
#[ignore = "slow"]
fn it_stops_at_the_first_server_whose_port_stays_closed() -> Result<()> {
    let (farm, app) = counting("roll-port")?;
    ensure_stops_at_closed_port(&farm, &app)
}

/// After a slow reading of the firewall, the next one waits. Until then, a rule might translate the port.
#[test]
#[ignore = "slow"]
fn it_stops_at_a_closed_port_although_the_firewall_is_slow_to_read() -> Result<()> {
    let (farm, app) = counting("roll-nft")?;
    let is_slow = stub_nft(&farm, ALL[1], "sleep 1")?;
    app.await_served_by(&farm, &ALL)?;
    // The slow reading takes place during the start, so it lacks this service.
    let lines = format!("set -eu\ntouch {}\nnft add table inet other\nsleep 4", is_slow.display());
    app.edit("bin/start_both", |text| text.replace("set -eu", &lines))?;
    ensure_stops_at_closed_port(&farm, &app)
}

fn ensure_stops_at_closed_port(farm: &Farm, app: &App) -> Result<()> {
    app.edit("nginx.conf", |text| {
        text.replace("listen @PORT@;", "listen 127.0.0.1:@PORT@;").replace("listen [::]:@PORT@;", "")
    })?;
    app.apply(farm, ONE)?;
    let sources = SynStream::clients(Place::Client, Family::V4, 60);
    let clients = SynStream { from: Place::Client, sources, service: app.at, rate: 50 }.start(farm)?;
    let problem = farmctl_problem(&farm.farmctl_output(ONE, &[&ROLL[..], &["--json"]].concat())?)?;
    ensure!(problem.code == "rolling_restart_failed", "{problem:?}");
    ensure!(starts(farm, ALL[1])? == 1 && starts(farm, ALL[2])? == 0 && starts(farm, ONE)? == 0);
    paste(farm, &problem.cure)?;
    clients.stop()?;
    app.await_served_by(farm, &ALL)
}

/// No client calls, so the closed ports count as those of applications that are starting.
#[test]
#[ignore = "slow"]
fn a_rollback_begins_with_the_servers_whose_port_is_closed() -> Result<()> {
    let (farm, app) = (Farm::up("roll-order", Mode::Directed)?, App::nginx("shop", VIP, 8080)?);
    app.run(&farm)?;
    app.edit("nginx.conf", |text| text.replace("@PORT@;", "9999;"))?;
    app.apply(&farm, ONE)?;
    // Without the closed ports, node2 would go first.
    for node in ["node1", "node3"] {
        farm.farmctl(ONE, &["module", "restart", "shop", "--node", node, "--wait"])?;
    }
    shell::await_value("node2 is the only server", LIMIT, || {
        let preview = farm.farmctl_output(ONE, &["preview", "restart", "shop", "--node", "node2"])?;
        Ok((preview.status.code() == Some(8)).then_some(()))
    })?;
    farm.farmctl(ONE, &["module", "rollback", "shop", "--rolling"])?;
    app.await_served_by(&farm, &ALL)
}

#[test]
#[ignore = "slow"]
fn a_rollback_that_no_rolling_restart_can_follow_is_refused_and_changes_nothing() -> Result<()> {
    let (farm, _app) = changed("roll-twice", "sleep 5")?;
    // Not the times: each node notes its own, and which of them is shown varies from call to call.
    let revisions = || -> Result<Vec<u64>> {
        let history: Value = farm.farmctl_json(ONE, &["module", "history", "shop"])?;
        let revisions = history["revisions"].as_array().context("revisions")?;
        revisions.iter().map(|revision| revision["number"].as_u64().context("a number")).collect()
    };
    let before = revisions()?;
    ensure!(before.len() == 2, "{before:?}");
    let waited = farm.farmctl_output(ONE, &[&ROLL[..], &["--timeout", "1s", "--json"]].concat())?;
    ensure!(farmctl_problem(&waited)?.code == "timeout");
    let refusal = || {
        farmctl_problem(&farm.farmctl_output(ONE, &["module", "rollback", "shop", "--rolling", "--json"])?)
    };
    let open = refusal()?;
    ensure!(open.code == "rolling_restart_open", "{open:?}");
    paste(&farm, &open.cure)?;
    farm.farmctl(ONE, &["module", "stop", "shop", "--wait"])?;
    let stopped = refusal()?;
    ensure!(
        stopped.code == "rolling_restart_impossible" && stopped.cure == "farmctl module rollback shop",
        "{stopped:?}"
    );
    let after = revisions()?;
    ensure!(after == before, "the revisions were {before:?}, and are {after:?}");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn it_continues_after_the_loss_of_the_leader_that_was_asked() -> Result<()> {
    let (farm, _app) = counting("roll-lost")?;
    let asked = farm.leader()?;
    let others = farm.others(asked);
    let waited = farm.farmctl_output(asked, &[&ROLL[..], &["--timeout", "1s", "--json"]].concat())?;
    ensure!(farmctl_problem(&waited)?.code == "timeout");
    let has_it = |status: &Status| status.conditions.iter().any(|c| c.code == "rolling_restart");
    farm.await_status(others[0], "it has begun", LIMIT, has_it)?;
    farm.kill_farmd(asked)?;
    farm.await_status(others[0], "it has ended", LIMIT, |status| !has_it(status))?;
    for node in &others {
        ensure!(starts(&farm, *node)? == 1, "{node}");
    }
    ensure!(starts(&farm, asked)? == 0);
    farm.start_farmd(asked)?;
    let is_pending = |status: &Status| status.conditions.iter().any(|c| c.code == "restart_pending");
    farm.await_status(others[0], "a restart is pending", LIMIT, is_pending)
        .context("the skipped server")
        .map(drop)
}

#[test]
#[ignore = "slow"]
fn a_server_that_is_busy_at_its_beginning_is_not_left_out() -> Result<()> {
    let (farm, _app) = counting("roll-busy")?;
    let asked = farm.leader()?;
    let busy = farm.others(asked)[0];
    while_busy(&farm, busy, LATE_REPORT, || farm.farmctl(asked, &ROLL))?;
    ensure!(starts(&farm, busy)? == 1);
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_module_that_cannot_spare_its_clients_is_refused() -> Result<()> {
    let (farm, _app) = counting("roll-one")?;
    farm.refuses(ONE, &["module", "swap", "shop"], "module_kind")?;
    for node in ["node2", "node3"] {
        farm.farmctl(ONE, &["module", "stop", "shop", "--node", node, "--wait"])?;
    }
    farm.refuses(ONE, &ROLL, "rolling_restart_impossible")?;
    let next = await_condition(&farm, "restart_pending")?;
    ensure!(next == "farmctl module restart shop --node node1", "{next}");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn another_server_follows_the_operation_of_the_api() -> Result<()> {
    let (farm, _app) = counting("roll-api")?;
    let token = farm.create_token(ONE, "deploy", "control")?;
    let begun = Caller::new(&farm, ONE)?
        .with_token(&token)
        .api("POST", "/modules/shop/rolling-restart", &json!({}))?
        .json(202)?;
    let operation = format!("/operations/{}", begun["operation"]["id"].as_str().context("an operation")?);
    let other = Caller::new(&farm, ALL[1])?.with_token(&token);
    shell::await_value("the operation is done", LIMIT, || {
        let state = other.api("GET", &operation, &json!({}))?.json(200)?;
        ensure!(state["state"] != "failed", "{state}");
        Ok((state["state"] == "done").then_some(()))
    })?;
    for node in ALL {
        ensure!(starts(&farm, node)? == 1, "{node}");
    }
    Ok(())
}
