//! Standby modules and priorities: one server has all clients, and its scripts run in order.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::witness::{BootTime, Kind, Verdict, acceptances};
use farm_lab::{BUCKETS, Family, Mode, Place, Status, WEB_PORT, shell};
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::load::Load;
use farm_tests::talk::{Servers, Talk, Talking};

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const THREE: Place = Place::Node(3);
/// How long the answer to an accepted packet may take to reach the cable.
const ANSWER: Duration = Duration::from_millis(50);
const SERVE: &str = "mkdir -p $FARM_VAR/www\necho $FARM_NODE >$FARM_VAR/www/index.html\n\
                     busybox httpd -p $PORT -h $FARM_VAR/www\n";

/// A module whose scripts record their runs. It also serves the port of the lab's web server, for the packet observer.
struct Module {
    app: App,
    diary: PathBuf,
}

impl Module {
    /// `top` comes before the tables of `module.toml`, and `tables` after them.
    fn write(top: &str, tables: &str, scripts: &[(&str, &str)]) -> Result<Self> {
        let app = App::small(1)?;
        let (bin, diary) = (app.directory().join("bin"), app.beside("record")?.join("diary"));
        fs::remove_dir_all(&bin)?;
        fs::write(&diary, "")?;
        let service =
            |port| format!("[[service]]\nprotocol = \"tcp\"\nport = {port}\ncriterion = \"source-port\"\n");
        let (vip, port) = (app.at.ip(), app.at.port());
        let env = format!("[env]\nPORT = \"{port}\"\nDIARY = \"{}\"\n", diary.display());
        let traffic = format!("[[vip]]\naddress = \"{vip}\"\n{}{}", service(port), service(WEB_PORT));
        app.edit("module.toml", |_| format!("{top}\n{env}{traffic}{tables}\n"))?;
        for (name, body) in scripts {
            fs::create_dir_all(&bin)?;
            let text =
                format!("#!/bin/sh\n[ \"$1\" = force ] && exit 0\n{body}\necho $FARM_NODE {name} >>$DIARY\n");
            fs::write(bin.join(name), text)?;
            fs::set_permissions(bin.join(name), fs::Permissions::from_mode(0o755))?;
        }
        Ok(Self { app, diary })
    }

    /// `farmctl module VERB NAME MORE --wait`.
    fn command(&self, farm: &Farm, verb: &str, more: &[&str]) -> Result<String> {
        farm.farmctl(ONE, &[&["module", verb, &self.app.name, "--wait", "--timeout", "30s"], more].concat())
    }

    fn start(&self, farm: &Farm) -> Result<()> {
        self.app.apply(farm, ONE)?;
        self.command(farm, "start", &[]).map(drop)
    }

    /// The scripts that have ended since the last call, in that order.
    fn ran(&self) -> Result<Vec<String>> {
        let lines = fs::read_to_string(&self.diary)?.lines().map(String::from).collect();
        fs::write(&self.diary, "")?;
        Ok(lines)
    }

    fn await_active(&self, farm: &Farm, active: Place) -> Result<Status> {
        let has_all = |status: &Status| status.buckets(&self.app.name, active) == BUCKETS;
        farm.await_status(active, &format!("{active} has all clients"), LIMIT, has_all)
    }

    /// Waits until all servers are up in their roles, and the farm is green.
    fn await_rest(&self, farm: &Farm) -> Result<Status> {
        farm.await_status(ONE, "the farm is green", LIMIT, |status| {
            let mut lives = status.module(&self.app.name).into_iter().flat_map(|module| &module.lives);
            status.at_rest() && lives.all(|life| life.status == "ready" && life.place != "up")
        })
    }

    fn processes(&self, farm: &Farm, node: Place) -> Result<Vec<u32>> {
        Ok(self.app.group(farm, node)?.processes()?)
    }
}

/// Ends the load. The servers must have accepted new connections in exactly this order, never two at a time.
fn held_in_turn(load: Load<'_>, expected: &[Place]) -> Result<()> {
    let seen = load.stop_without_epochs()?;
    ensure!(seen.verdict() == Verdict::Upheld, "{:?}", seen.verdict());
    let mut accepted = acceptances(&seen.testimony.sightings, &seen.case.vips);
    accepted.retain(|acceptance| matches!(acceptance.kind, Kind::Opened(_)));
    accepted.sort_by_key(|acceptance| acceptance.at);
    let mut turns: Vec<(Place, BootTime)> = Vec::new();
    for acceptance in accepted {
        let is_late = matches!(turns[..], [.., (before, _), (_, since)] if before == acceptance.node && acceptance.at < since + ANSWER);
        if !is_late && turns.last().is_none_or(|(holder, _)| *holder != acceptance.node) {
            turns.push((acceptance.node, acceptance.at));
        }
    }
    ensure!(turns.iter().map(|(holder, _)| holder).eq(expected), "{turns:?}");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_drill_of_the_active_server_passes_although_clients_wait_for_its_successor() -> Result<()> {
    let farm = Farm::up("sb-drill", Mode::Directed)?;
    let start = format!("sleep 2\n{SERVE}");
    let module = Module::write("kind = \"standby\"", "[priorities]\nnode2 = 200", &[("start_prim", &start)])?;
    module.start(&farm)?;
    module.await_rest(&farm)?;
    let mut drill = farm.command(Place::Client, "farmctl")?;
    drill.env("FARM_SOCKET", farm.socket(ONE)?).current_dir(farm.directory(Place::Client)?);
    let output = drill.args(["drill", "node2", "--yes", "--json"]).output()?;
    let report: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let mut services = report["clients"].as_array().into_iter().flatten();
    ensure!(output.status.success() && services.any(|service| service["failed"] != 0), "{report}");
    Ok(())
}

#[test]
fn a_swap_closes_stops_starts_and_opens_in_this_order() -> Result<()> {
    let farm = Farm::up("sb-order", Mode::Directed)?;
    let scripts = [
        ("start_both", "sleep 1000 &"),
        ("start_prim", &format!("sleep 0.2\n{SERVE}")),
        ("stop_prim", "$FARM_CTL script log stop_prim\nsleep 0.2"),
        ("start_second", ""),
        ("stop_second", ""),
    ];
    let module = Module::write("kind = \"standby\"", "[priorities]\nnode2 = 200\nnode3 = 150", &scripts)?;
    module.start(&farm)?;
    ensure!(module.app.answers(&farm, Place::Client, 20)?.into_keys().eq([TWO]));
    module.await_rest(&farm)?;
    let mut first = module.ran()?;
    first.sort();
    let expected =
        ["1 start_both", "1 start_second", "2 start_both", "2 start_prim", "3 start_both", "3 start_second"];
    ensure!(first == expected.map(|line| format!("node{line}")), "{first:?}");
    let (proxy, known) = (module.processes(&farm, THREE)?, farm.events(TWO)?.len());

    module.command(&farm, "swap", &[])?;
    ensure!(module.app.answers(&farm, Place::Client, 20)?.into_keys().eq([THREE]));
    module.await_rest(&farm)?;
    let mut ran = module.ran()?;
    ensure!(ran.iter().any(|line| line == "node2 start_second"), "{ran:?}");
    ran.retain(|line| line != "node2 start_second");
    ensure!(ran == ["node2 stop_prim", "node3 stop_second", "node3 start_prim"], "{ran:?}");
    let steps = ["module_closed", "script_log", "standby_active", "module_opened", "buckets_moved"];
    let events = farm.events(TWO)?.into_iter().skip(known).map(|event| event.kind);
    let events: Vec<String> = events.filter(|kind| steps.contains(&kind.as_str())).collect();
    ensure!(events == steps, "{events:?}");
    ensure!(module.processes(&farm, THREE)?.contains(&proxy[0]), "start_both did not outlive the change");
    ensure!(module.processes(&farm, TWO)?.len() == 1, "only the process of start_both is left");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn without_start_prim_connections_stay_and_two_servers_never_accept() -> Result<()> {
    let farm = Farm::up("sb-plain", Mode::Directed)?;
    let module = Module::write("kind = \"standby\"", "[priorities]\nnode2 = 200\nnode3 = 150", &[])?;
    let _servers = Servers::echo_tcp(&farm, module.app.at)?;
    module.app.apply(&farm, ONE)?;
    module.await_active(&farm, TWO)?;
    farm.await_applied()?;
    let open = |ip| Talk::open(&farm, Place::Client, (ip, 20_000).into(), module.app.at);
    let talks = Place::Client.crowd(Family::V4).take(20).map(open).collect::<Result<Vec<_>>>()?;
    ensure!(talks.iter().all(|talk| talk.node == TWO));
    let (talking, load) = (Talking::start(talks), Load::on(&farm, Place::Client, module.app.at.ip())?);
    load.await_answers_of(&[TWO])?;
    // The second swap comes while the first one still drains.
    for active in [THREE, TWO] {
        module.command(&farm, "swap", &[])?;
        load.await_answers_of(&[active])?;
        load.await_everybody()?;
        talking.await_rounds(20)?;
    }
    drop(talking.stop()?);
    farm.freeze(TWO)?;
    load.await_answers_of(&[THREE])?;
    farm.thaw(TWO)?;
    module.await_rest(&farm)?;
    load.await_everybody()?;
    farm.farmctl(ONE, &["node", "maintenance", "on", "node2"])?;
    farm.farmctl(ONE, &["node", "drain", "node3"])?;
    load.await_answers_of(&[ONE])?;
    farm.refuses(ONE, &["module", "swap", &module.app.name], "standby_not_ready")?;
    held_in_turn(load, &[TWO, THREE, TWO, THREE, ONE])
}

#[test]
#[ignore = "slow"]
fn a_server_that_is_cut_off_stops_its_application_before_another_starts_it() -> Result<()> {
    let farm = Farm::up("sb-cut", Mode::Directed)?;
    // `stop_prim` hangs, so the application has to be killed. `start_second` marks the end of the stop.
    let scripts = [("start_prim", SERVE), ("stop_prim", "sleep 1000"), ("start_second", "")];
    let module = Module::write("kind = \"standby\"", "[priorities]\nnode2 = 200\nnode3 = 150", &scripts)?;
    module.start(&farm)?;
    module.await_rest(&farm)?;
    module.ran()?;
    let load = Load::on(&farm, Place::Client, module.app.at.ip())?;
    load.await_answers_of(&[TWO])?;
    farm.cut(TWO)?;
    load.await_answers_of(&[THREE])?;
    let ran = module.ran()?;
    ensure!(ran == ["node2 start_second", "node3 start_prim"], "{ran:?}");
    ensure!(module.processes(&farm, TWO)?.is_empty());
    farm.heal(TWO)?;
    module.await_rest(&farm)?;
    load.await_everybody()?;
    ensure!(
        module.app.answers(&farm, Place::Client, 20)?.into_keys().eq([THREE]) && module.ran()?.is_empty()
    );

    // The application outlives a frozen daemon, but the address does not.
    farm.freeze(THREE)?;
    load.await_answers_of(&[TWO])?;
    ensure!(!module.processes(&farm, THREE)?.is_empty(), "void: the application has ended");
    farm.thaw(THREE)?;
    module.await_rest(&farm)?;
    ensure!(module.processes(&farm, THREE)?.is_empty());
    held_in_turn(load, &[TWO, THREE, TWO])
}

#[test]
#[ignore = "slow"]
fn a_start_that_hangs_is_stopped_in_time_and_priorities_outlive_a_restore() -> Result<()> {
    let farm = Farm::up("sb-hang", Mode::Directed)?;
    let hangs_once = format!("mkdir $DIARY.hung && sleep 1000\n{SERVE}");
    let scripts = [("start_prim", hangs_once.as_str()), ("stop_prim", "")];
    let module = Module::write("kind = \"standby\"", "[priorities]\nnode2 = 200\nnode3 = 150", &scripts)?;
    module.app.apply(&farm, ONE)?;
    farm.farmctl(ONE, &["module", "start", &module.app.name])?;
    let hung = module.diary.with_extension("hung");
    shell::await_value("start_prim hangs", LIMIT, || Ok(hung.exists().then_some(())))?;
    farm.cut(TWO)?;
    module.await_active(&farm, THREE)?;
    let ran = module.ran()?;
    ensure!(ran == ["node2 stop_prim", "node3 start_prim"], "{ran:?}");

    let backup = module.diary.with_extension("farm");
    farm.farmctl(ONE, &["backup", &backup.to_string_lossy()])?;
    for node in [ONE, TWO, THREE] {
        farm.power_off(node)?;
        let data = farm.directory(node)?.join("data");
        fs::remove_dir_all(&data)?;
        fs::create_dir(&data)?;
    }
    farm.heal(ONE)?;
    let restored = farm.restore(ONE, &backup, &["--yes"])?;
    ensure!(restored.status.success(), "{restored:?}");
    [ONE, TWO].into_iter().try_for_each(|node| farm.power_on(node))?;
    farm.await_owned_by(&[ONE])?;
    farm.join_with(TWO, &farm.invite(ONE, false)?)?;
    farm.await_status(ONE, "two servers are stopped", LIMIT, |status| {
        status.module(&module.app.name).is_some_and(|module| module.lives.len() == 2)
    })?;
    // It fails for node3, which has not returned.
    farm.farmctl_output(ONE, &["module", "start", &module.app.name])?;
    module.app.await_served_by(&farm, &[TWO])
}

#[test]
#[ignore = "slow"]
fn the_application_outlives_a_daemon_restart_and_moves_for_a_failure_or_a_stop() -> Result<()> {
    let farm = Farm::up("sb-daemon", Mode::Directed)?;
    let tables = "[priorities]\nnode2 = 200\nnode3 = 150\n[[process]]\nname = \"httpd\"\nregex = \"^busybox httpd\"\n\
                  [[process]]\nname = \"proxy\"\ncommand = \"sleep\"\non = \"all\"";
    let module = Module::write(
        "kind = \"standby\"",
        tables,
        &[("start_both", "sleep 1000 &"), ("start_prim", SERVE)],
    )?;
    module.start(&farm)?;
    module.await_rest(&farm)?;
    module.ran()?;
    for node in [TWO, THREE] {
        farm.farmctl(node, &["node", "restart"])?;
        module.await_rest(&farm)?;
    }
    farm.kill_farmd(TWO)?;
    farm.start_farmd(TWO)?;
    module.await_rest(&farm)?;
    ensure!(module.app.answers(&farm, Place::Client, 5)?.into_keys().eq([TWO]));
    let ran = module.ran()?;
    ensure!(ran.is_empty(), "{ran:?}");

    module.app.die(&farm, ONE)?;
    shell::await_value("start_both runs again", LIMIT, || {
        Ok((module.ran()? == ["node1 start_both"]).then_some(()))
    })?;
    module.app.die(&farm, TWO)?;
    module.app.await_served_by(&farm, &[THREE])?;
    module.await_rest(&farm)?;
    // node2 is passed over until its wait as a returning node has ended.
    farm.await_owned_by(&[ONE, TWO, THREE])?;
    farm.terminate_farmd(THREE)?;
    ensure!(module.processes(&farm, THREE)?.len() == 1, "only the process of start_both is left");
    module.app.await_served_by(&farm, &[TWO])?;
    farm.start_farmd(THREE)?;
    module.await_rest(&farm)?;

    module.ran()?;
    module.command(&farm, "stop", &[])?;
    ensure!(module.ran()?.is_empty(), "a stop on all servers caused a failover");
    farm.farmctl(ONE, &["module", "remove", &module.app.name]).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_new_daemon_knows_the_state_that_the_disk_refused() -> Result<()> {
    let farm = Farm::unborn("sb-disk", Mode::Directed)?;
    farm.mount_disk(TWO)?;
    farm.run_farm()?;
    let scripts = [("start_prim", SERVE), ("stop_prim", "")];
    let module = Module::write("kind = \"standby\"", "[priorities]\nnode3 = 200", &scripts)?;
    module.start(&farm)?;
    module.await_rest(&farm)?;
    // A full disk would have room again whenever the store gives up its ballast.
    let file = farm.data(TWO)?.join("modules").join(&module.app.name).join("memory.json");
    let chattr = |flag| shell::run(Command::new("chattr").arg(flag).arg(&file));
    chattr("+i")?;

    module.command(&farm, "prim", &["node2"])?;
    module.await_rest(&farm)?;
    farm.kill_farmd(TWO)?;
    module.app.await_served_by(&farm, &[THREE])?;
    module.ran()?;
    farm.start_farmd(TWO)?;
    module.await_rest(&farm)?;
    ensure!(module.processes(&farm, TWO)?.is_empty(), "the application runs on two servers");
    ensure!(module.ran()? == ["node2 stop_prim"]);

    module.command(&farm, "stop", &["--node", "node2"])?;
    farm.kill_farmd(TWO)?;
    farm.start_farmd(TWO)?;
    let is_wanted = || Ok::<_, anyhow::Error>(fs::read_to_string(&file)?.contains(r#""wanted":true"#));
    ensure!(is_wanted()?, "void: the disk has taken the state");
    chattr("-i")?;
    shell::await_value("the stop reaches the disk", LIMIT, || Ok((!is_wanted()?).then_some(())))
}

#[test]
#[ignore = "slow"]
fn a_check_needs_no_script_and_the_clients_return_with_failback() -> Result<()> {
    let farm = Farm::up("sb-check", Mode::Directed)?;
    let check = format!("[[check]]\nname = \"web\"\ntcp = \"{WEB_PORT}\"\ninterval = \"100ms\"");
    let top = "kind = \"standby\"\nfailback = true\nmaxloop = 0";
    let module = Module::write(top, &format!("[priorities]\nnode3 = 200\nnode1 = 50\n{check}"), &[])?;
    let _servers = Servers::echo_tcp(&farm, module.app.at)?;
    // The address is served before it gets its first check.
    module.app.edit("module.toml", |text| text.replace(&check, ""))?;
    module.app.apply(&farm, ONE)?;
    module.await_active(&farm, THREE)?;
    let known = farm.events(THREE)?.len();
    module.app.edit("module.toml", |text| format!("{text}{check}"))?;
    module.app.apply(&farm, ONE)?;
    farm.await_status(THREE, "node3 is PRIM", LIMIT, |status| {
        status.module(&module.app.name).is_some_and(|m| m.lives.iter().any(|life| life.place == "prim"))
    })?;
    let events: Vec<String> = farm.events(THREE)?.into_iter().skip(known).map(|event| event.kind).collect();
    ensure!(
        !events.iter().any(|kind| ["module_closed", "module_opened"].contains(&kind.as_str())),
        "{events:?}"
    );
    for _ in 0..2 {
        farm.kill_nginx(THREE)?;
        module.await_active(&farm, TWO)?;
        farm.start_nginx(THREE)?;
        module.await_active(&farm, THREE)?;
    }
    module.await_rest(&farm)?;
    farm.farmctl(ONE, &["module", "remove", &module.app.name]).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_server_of_last_resort_gets_the_clients_of_a_farm_only_without_the_others() -> Result<()> {
    let farm = Farm::up("sb-resort", Mode::Directed)?;
    let module = Module::write(
        "kind = \"farm\"",
        "[priorities]\nnode1 = 1",
        &[("start_both", SERVE), ("stop_both", "")],
    )?;
    module.start(&farm)?;
    module.app.await_served_by(&farm, &[TWO, THREE])?;
    for (stopped, serving) in [("node2", THREE), ("node3", ONE)] {
        module.command(&farm, "stop", &["--node", stopped])?;
        module.app.await_served_by(&farm, &[serving])?;
    }
    module.command(&farm, "start", &[])?;
    module.app.await_served_by(&farm, &[TWO, THREE])
}

#[test]
#[ignore = "slow"]
fn two_servers_with_a_tie_break() -> Result<()> {
    let farm = Farm::of("sb-two", 2, |spec| spec.mode(Mode::Directed))?;
    farm.set_tie_break()?;
    let scripts = [("start_prim", SERVE), ("stop_prim", "")];
    let module = Module::write("kind = \"standby\"", "[priorities]\nnode2 = 200", &scripts)?;
    module.start(&farm)?;
    module.await_rest(&farm)?;
    ensure!(module.ran()? == ["node2 start_prim"]);

    let known = farm.events(TWO)?.len();
    farm.cut(ONE)?;
    farm.await_event(TWO, "taken_over", known)?;
    module.app.await_served_by(&farm, &[TWO])?;
    farm.heal(ONE)?;
    farm.await_members(TWO, 2)?;
    module.await_rest(&farm)?;
    let ran = module.ran()?;
    ensure!(ran.is_empty(), "the loss of the standby server disturbed the application: {ran:?}");

    farm.cut(TWO)?;
    module.app.await_served_by(&farm, &[ONE])?;
    farm.heal(TWO)?;
    farm.await_members(ONE, 2)?;
    module.await_rest(&farm)?;
    let ran = module.ran()?;
    ensure!(ran == ["node2 stop_prim", "node1 start_prim"], "{ran:?}");
    let shown = farm.farmctl(ONE, &["module", "show", &module.app.name])?;
    ensure!(shown.contains("priorities: node2 200"), "the priority did not outlive the rejoin: {shown}");
    module.command(&farm, "swap", &[]).context("after the rejoin")?;
    module.app.await_served_by(&farm, &[TWO])
}
