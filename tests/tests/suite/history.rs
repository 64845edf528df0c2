//! The rates, the history and the incidents that Farm reports agree with what a client has done.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_lab::demo::{Load, Plan};
use farm_lab::{FIRST_VIP, Mode, Place, WEB_MODULE, shell};
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::web::Caller;
use serde_json::Value;

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
/// New connections a second.
const RATE: u32 = 60;

pub(crate) fn clients(farm: &Farm) -> Result<Load> {
    Load::start(farm, Plan { rate: RATE, ..Plan::new(FIRST_VIP) })
}

/// Answers a second in the last `seconds`. On a busy machine the client sends fewer requests than [`RATE`].
fn answered(load: &Load, seconds: u64) -> u64 {
    let recent = load.ended_since(load.now().saturating_sub(Duration::from_secs(seconds)));
    recent.iter().filter(|request| request.by.is_some()).count() as u64 / seconds
}

fn monitor(farm: &Farm) -> Result<Caller<'_>> {
    Ok(Caller::new(farm, ONE)?.with_token(&farm.create_token(ONE, "charts", "monitor")?))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

/// Waits until `check` accepts what a path returns.
fn await_answer(caller: &Caller, path: &str, what: &str, check: impl Fn(&Value) -> bool) -> Result<Value> {
    shell::await_value(what, LIMIT, || Ok(Some(caller.get(path)?).filter(&check)))
}

/// The steps that a server has recorded for the web service.
fn steps(history: &Value, node: Place) -> &[Value] {
    let is_own = |series: &&Value| series["node"] == node.to_string() && series["module"] == WEB_MODULE;
    items(&history["series"]).iter().find(is_own).map(|series| items(&series["samples"])).unwrap_or_default()
}

#[test]
fn the_rates_are_those_of_the_client_and_a_failure_is_listed() -> Result<()> {
    let farm = Farm::up("hist-rate", Mode::Directed)?;
    let (load, caller) = (clients(&farm)?, monitor(&farm)?);
    await_answer(&caller, "/farm", "three servers share the client's rate", |status| {
        let all = items(&status["modules"][0]["traffic"]).iter().map(|recent| &recent["traffic"]);
        let rates: Vec<u64> = all
            .map(|traffic| 1000 * number(&traffic["connections"]) / number(&traffic["measured_ms"]).max(1))
            .collect();
        rates.len() == 3 && !rates.contains(&0) && rates.iter().sum::<u64>().abs_diff(answered(&load, 6)) <= 5
    })?;
    await_answer(&caller, "/history", "each server has a step", |history| {
        farm.nodes().all(|node| !steps(history, node).is_empty())
    })?;
    load.stop()?;

    farm.power_off(TWO)?;
    let list = await_answer(&caller, "/incidents?module=web", "the failure is listed", |list| {
        let is_failover = |report: &Value| {
            report["incident"]["open"] == true
                && items(&report["timeline"]).iter().any(|event| event["kind"] == "buckets_activated")
        };
        items(&list["incidents"]).iter().any(is_failover)
    })?;
    let days = items(&list["availability"][0]["days"]);
    ensure!(days.len() == 30 && days.iter().any(|day| number(&day["incidents"]) > 0), "{list}");
    ensure!(days[..28].iter().all(|day| day["observed_ms"] == 0), "{list}");
    let history = caller.get("/history?period=month")?;
    ensure!(history["missing"][0] == "node2", "{history}");
    caller.api("GET", "/history?module=../node.key", &Value::Null)?.problem(404, "unknown_module")
}

#[test]
#[ignore = "slow"]
fn the_history_outlasts_a_power_cut_which_is_a_gap_in_it() -> Result<()> {
    let farm = Farm::up("hist-gap", Mode::Directed)?;
    let (load, caller) = (clients(&farm)?, monitor(&farm)?);
    let has_clients = |step: &Value| number(&step["connections"]) > 0;
    // A step is copied before the next one ends.
    let before = await_answer(&caller, "/history", "node2 has traffic in two steps", |history| {
        steps(history, TWO).iter().filter(|step| has_clients(step)).count() > 1
    })?;
    farm.power_off(TWO)?;
    let is_half = |step: &Value| {
        let (connections, ms) = (number(&step["connections"]), number(&step["measured_ms"]));
        ms >= 8000 && (1000 * connections / ms).abs_diff(answered(&load, 10) / 2) <= 4
    };
    await_answer(&caller, "/history", "node1 takes over", |h| steps(h, ONE).last().is_some_and(is_half))?;
    let count = steps(&caller.get("/history")?, ONE).len();
    let during = await_answer(&caller, "/history", "a step passes", |h| steps(h, ONE).len() > count)?;
    let gap = number(&steps(&during, ONE).last().context("a step")?["at_ms"]);
    let copied = steps(&during, TWO);
    ensure!(
        during["missing"][0] == "node2" && copied.iter().any(has_clients),
        "its line is missing: {during}"
    );
    ensure!(copied.iter().all(|step| number(&step["at_ms"]) < gap), "its line has no gap: {during}");

    farm.power_on(TWO)?;
    let after = await_answer(&caller, "/history", "node2 has traffic again", |history| {
        steps(history, TWO).iter().any(|step| number(&step["at_ms"]) > gap && has_clients(step))
    })?;
    load.stop()?;
    ensure!(steps(&after, TWO).starts_with(steps(&before, TWO)), "{before} became {after}");
    ensure!(steps(&after, TWO).iter().all(|step| step["at_ms"] != gap), "{gap} is no gap: {after}");
    Ok(())
}
