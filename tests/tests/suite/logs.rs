//! Any node can show and follow the events and the application log of a module on any other node.

use std::io::{BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::{Mode, Place, binaries, clock};
use farm_telemetry::journal::now_ms;
use farm_tests::events::{Event, json_lines};
use farm_tests::farm::{Farm, LIMIT, farmctl_problem};
use serde_json::Value;

const ALL: [Place; 3] = [Place::Node(1), Place::Node(2), Place::Node(3)];
const ONE: Place = ALL[0];
const TWO: Place = ALL[1];
const THREE: Place = ALL[2];
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 77, 0, 101));

/// A long-running `farmctl` and its output. It is killed when the test ends.
struct Follower {
    child: Child,
    lines: Receiver<String>,
}

impl Follower {
    fn of(farm: &Farm, node: Place, args: &[&str]) -> Result<Self> {
        let mut command = farm.command(node, binaries::find("farmctl")?)?;
        let mut child = command.args(args).stdout(Stdio::piped()).spawn()?;
        let out = BufReader::new(child.stdout.take().context("piped")?);
        let (tell, lines) = channel();
        std::thread::spawn(move || out.lines().map_while(Result::ok).try_for_each(|line| tell.send(line)));
        Ok(Self { child, lines })
    }

    /// The lines up to the first that says this.
    fn until(&self, part: &str) -> Result<Vec<String>> {
        let end = Instant::now() + LIMIT;
        let mut seen: Vec<String> = Vec::new();
        while !seen.last().is_some_and(|line| line.contains(part)) {
            let next = self.lines.recv_timeout(end.saturating_duration_since(Instant::now()));
            seen.push(next.with_context(|| format!("no {part:?} behind {seen:#?}"))?);
        }
        Ok(seen)
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The numbers of the beats in lines.
fn beats(lines: &[String]) -> Vec<u64> {
    let number = |line: &String| line.split_once("beat ")?.1.split(' ').next()?.parse().ok();
    lines.iter().filter_map(number).collect()
}

/// Where an event stands in the log.
fn index(event: &Event) -> Option<u64> {
    event.id.strip_prefix("log-")?.split('.').next()?.parse().ok()
}

#[test]
#[ignore = "slow"]
fn what_an_application_writes_is_followed_on_another_node_over_a_restart_of_its_daemon() -> Result<()> {
    let farm = Farm::up("logs-app", Mode::Directed)?;
    let app = App::light("beats")?;
    app.edit("bin/start_both", |text| {
        let beat = "n=0; while :; do n=$((n + 1)); echo \"beat $n on $FARM_NODE\"; sleep 0.05; done";
        text.replace("sleep 1000000 &", &format!("sleep 1000000 &\n({beat}) &"))
    })?;
    app.apply(&farm, ONE)?;
    farm.farmctl(ONE, &["module", "start", "beats", "--wait"])?;
    let applog = ["module", "applog", "beats", "--node", "node2"];
    // Start from the first beat, because their current number is unknown.
    let follower = Follower::of(&farm, ONE, &[&applog[..], &["--last", "10000", "--follow"]].concat())?;
    let mut lines = follower.until("beat 3 ")?;
    let past = farm.farmctl(ONE, &[&applog[..], &["--last", "3"]].concat())?;
    ensure!(past.lines().count() == 3 && past.lines().all(|line| line.ends_with("on node2")), "{past}");

    lines.extend(follower.until("beat 40 ")?);
    farm.kill_farmd(TWO)?;
    lines.extend(follower.until("retrying")?);
    farm.start_farmd(TWO)?;
    lines.extend(follower.until("responds again")?);
    std::thread::sleep(Duration::from_secs(1));
    lines.extend(follower.until("beat ")?);
    let beats = beats(&lines);
    ensure!(beats.windows(2).all(|two| two[1] == two[0] + 1), "each once and in order: {beats:?}");
    ensure!(beats.len() > 10, "{beats:?}");
    let refused = farm.farmctl_output(THREE, &["module", "applog", "mail", "--follow", "--json"])?;
    ensure!(farmctl_problem(&refused)?.code == "unknown_module", "{refused:?}");
    Ok(())
}

#[test]
fn what_happens_to_a_module_is_told_of_all_nodes_in_the_order_of_the_log() -> Result<()> {
    let farm = Farm::up("logs-module", Mode::Directed)?;
    let app = App::nginx("shop", VIP, 8080)?;
    let farmctl = binaries::find("farmctl")?.display().to_string();
    let says = format!("set -eu\n{farmctl} script log \"wakes up\"");
    app.edit("bin/start_both", |text| text.replace("set -eu", &says))?;
    app.run(&farm)?;
    let log = ["module", "log", "shop", "--last", "500", "--json"];
    let follower = Follower::of(&farm, THREE, &[&log[..], &["--follow"]].concat())?;
    // From its first line on, it follows.
    let mut told = follower.until("")?;
    farm.farmctl(ONE, &["module", "stop", "shop", "--wait"])?;
    farm.farmctl(ONE, &["module", "start", "shop", "--wait"])?;
    app.await_served_by(&farm, &ALL)?;
    for event in json_lines::<Event>(&farm.farmctl(THREE, &log)?)? {
        let id = format!("\"{}\"", event.id);
        if !told.iter().any(|line| line.contains(&id)) {
            told.extend(follower.until(&id)?);
        }
    }
    drop(follower);

    let lines = farm.farmctl(TWO, &["module", "log", "shop", "--last", "500"])?;
    let lines: Vec<&str> = lines.lines().collect();
    let find = |from: usize, part: &str| -> Result<usize> {
        let at = lines.iter().skip(from).position(|line| line.contains(part));
        Ok(from + at.with_context(|| format!("no {part:?} from {from} on: {lines:#?}"))?)
    };
    for node in ALL {
        let said = find(0, &format!(" {node} wakes up"))?;
        let up = find(said, &format!("shop is up on {node}"))?;
        let gone = find(up, &format!("shop accepts no clients on {node}"))?;
        let again = find(gone, &format!(" {node} wakes up"))?;
        find(again, &format!("shop is up on {node}"))?;
    }
    let ordered = |args: &str| -> Result<Vec<Event>> {
        json_lines(&farm.farmctl(TWO, &args.split(' ').collect::<Vec<_>>())?)
    };
    for args in ["module log shop --last 500 --json", "events --all --last 500 --json"] {
        let events = ordered(args)?;
        let indices: Vec<u64> = events.iter().filter_map(index).collect();
        ensure!(indices.len() > 8 && indices.is_sorted(), "{args}: {indices:?}");
    }
    let one = farm.farmctl(ONE, &["module", "log", "shop", "--node", "node3", "--last", "500"])?;
    ensure!(one.contains("node3 wakes up") && !one.contains("node2 wakes up"), "{one}");
    let refused = farm.farmctl_output(ONE, &["module", "log", "mail", "--json"])?;
    ensure!(farmctl_problem(&refused)?.code == "unknown_module", "{refused:?}");
    Ok(())
}

#[test]
fn wrong_clocks_do_not_shift_the_history_of_a_module() -> Result<()> {
    const TOLERANCE_MS: u64 = 60_000;
    let farm = Farm::unborn("logs-clocks", Mode::Directed)?;
    farm.fake_clock(ONE, "+3600 x1")?;
    farm.fake_clock(TWO, "-3600 x1")?;
    farm.run_farm()?;
    let (app, began_ms) = (App::light("shop")?, now_ms());
    for revision in 0..3 {
        app.edit("bin/start_both", |text| format!("{text}# {revision}\n"))?;
        app.apply(&farm, ONE)?;
    }
    farm.await_applied()?;
    let expected = began_ms - TOLERANCE_MS..now_ms() + TOLERANCE_MS;
    let events = farm.farmctl(THREE, &["events", "--all", "--last", "500"])?;
    ensure!(events.contains("node1 (clock +") && events.contains("node2 (clock -"), "{events}");
    for node in ALL {
        let history: Value = farm.farmctl_json(node, &["module", "history", "shop"])?;
        let revisions = history["revisions"].as_array().context("revisions")?;
        let is_right =
            |revision: &Value| revision["applied_ms"].as_u64().is_some_and(|ms| expected.contains(&ms));
        ensure!(revisions.len() == 3 && revisions.iter().all(is_right), "{node}, {expected:?}: {history}");
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn events_and_incidents_keep_their_times_when_a_clock_is_corrected() -> Result<()> {
    const TOLERANCE_MS: u64 = 5_000;
    let farm = Farm::unborn("logs-set", Mode::Directed)?;
    farm.fake_clock(ONE, "+3600 x1")?;
    let born_ms = now_ms();
    farm.run_farm()?;
    let fail = |node: Place| -> Result<Range<u64>> {
        let began_ms = now_ms();
        farm.cut(node)?;
        farm.await_shared_by(&farm.others(node))?;
        // The leader records conditions at intervals.
        std::thread::sleep(Duration::from_secs(2));
        farm.heal(node)?;
        farm.await_shared_by(&ALL)?;
        Ok(began_ms - TOLERANCE_MS..now_ms())
    };
    let before = fail(TWO)?;
    farm.set_clock(ONE, clock::CORRECT)?;
    // Long enough for the next failure to be an incident of its own.
    std::thread::sleep(Duration::from_secs(15));
    let after = fail(THREE)?;
    for node in ALL {
        for (args, expected) in [(&["why", "node2"][..], &before), (&["why"], &after)] {
            let why: Value = farm.farmctl_json(node, args)?;
            let is_right = why["incident"]["began_ms"].as_u64().is_some_and(|ms| expected.contains(&ms));
            ensure!(is_right, "{node}, {expected:?}: {why}");
        }
    }
    let events = farm.farmctl(TWO, &["events", "--all", "--last", "500", "--json"])?;
    let expected = born_ms - TOLERANCE_MS..now_ms() + TOLERANCE_MS;
    for event in json_lines::<Value>(&events)?.iter().filter(|event| event["late"] != true) {
        let (time_ms, ahead_ms) = (event["time_unix_ms"].as_u64(), event["clock_ahead_ms"].as_i64());
        let corrected = time_ms.zip(ahead_ms).map(|(time, ahead)| time.saturating_sub_signed(ahead));
        ensure!(corrected.is_some_and(|ms| expected.contains(&ms)), "{expected:?}: {event}");
    }
    Ok(())
}
