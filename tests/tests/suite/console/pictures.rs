//! Charts, incidents and the colour of the farm, and what they cost.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use farm_lab::{Mode, Place, WEB_MODULE};
use farm_proto::v1;
use farm_telemetry::history::HistoryFiles;
use farm_telemetry::journal::now_ms;
use farm_tests::browser::{Browser, Options};
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::web::Caller;

use super::{PASSWORD, add_user, address, logged_in};
use crate::history::clients;

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const PHONE_AT_NIGHT: Options =
    Options { french: true, phone: true, dark: true, no_script: false, keyboard: false };

fn await_element(browser: &Browser, selector: &str) -> Result<()> {
    browser.await_true(selector, &format!("document.querySelector({selector:?})"))
}

#[test]
#[ignore = "slow"]
fn a_failover_shows_in_the_charts_in_the_incidents_and_in_the_header() -> Result<()> {
    let farm = Farm::up("con-chart", Mode::Directed)?;
    let load = clients(&farm)?;
    add_user(&farm, "anne", "admin")?;
    let browser = logged_in(&farm, ONE, "anne", Options::default())?;
    await_element(&browser, "#modules td:last-child .bar.real rect:not([width='0%'])")?;
    await_element(&browser, "#colour .up")?;
    browser.screenshot("overview")?;
    browser.click(WEB_MODULE)?;
    await_element(&browser, ".plot .line1[d*=L]")?;

    farm.power_off(TWO)?;
    await_element(&browser, "#colour .failed")?;
    await_element(&browser, ".plot .incident")?;
    browser.await_text("The history of node2 cannot be read now")?;
    await_element(&browser, ".plot .line1[d*=M]")?;
    browser.screenshot("charts-server-down")?;
    browser.click("Incidents")?;
    browser.await_text("Ongoing")?;
    browser.click("Timeline")?;
    browser.await_text("The clients of node2 are moved to other servers")?;
    await_element(&browser, ".strip rect:not(.stop, .up)")?;
    browser.screenshot("incidents")?;
    browser.click("Logs")?;
    browser.await_text("node2 does not respond")?;
    await_element(&browser, "#colour .failed")?;
    ensure!(!browser.text()?.contains("epoch"), "{}", browser.text()?);

    farm.power_on(TWO)?;
    await_element(&browser, "#colour .up")?;
    browser.open(&address(ONE, "/modules/web"))?;
    await_element(&browser, ".plot .line1[d*=L]")?;
    browser.click("New connections a second, as a table")?;
    browser.await_text("No data")?;
    browser.screenshot("charts-failover")?;
    load.stop()?;

    browser.open(&address(ONE, "/new-module"))?;
    browser.fill("Virtual IP", "10.77.0.61")?;
    browser.await_text("At once")?;
    ensure!(browser.is_in_view("Apply and start", (1366, 800))?);

    let phone = logged_in(&farm, ONE, "anne", PHONE_AT_NIGHT)?;
    for (path, name) in [
        ("/modules/web", "charts-phone"),
        ("/servers/node2", "server-charts-phone"),
        ("/incidents", "incidents-phone"),
    ] {
        phone.open(&address(ONE, path))?;
        await_element(&phone, ".plot, .strip")?;
        phone.screenshot(name)?;
    }
    Ok(())
}

/// Gives every server a full hour, day and month of uneven traffic, which is the most that a page has to draw.
fn fill_history(farm: &Farm, modules: &[String]) -> Result<()> {
    let now = now_ms() - 60_000;
    for (number, node) in (0_u64..).zip(farm.nodes()) {
        let files = HistoryFiles::new(&farm.data(node)?);
        let steps = [7_200_000, 240_000, 10_000]
            .into_iter()
            .flat_map(|ms: u64| (0..360).rev().map(move |step: u64| now - step * ms));
        for (index, at_ms) in (0_u64..).zip(steps) {
            let level = 300 + 150 * number + (index % 180).abs_diff(90) * 4 + index * 7919 % 60;
            let traffic = v1::Traffic {
                at_ms,
                measured_ms: 10_000,
                connections: level,
                received_bytes: 900 * level,
                open_connections: level / 4,
                ..Default::default()
            };
            modules.iter().try_for_each(|module| files.add(module, traffic))?;
        }
    }
    Ok(())
}

/// The median time of a request.
fn median(caller: &Caller, path: &str) -> Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..9 {
        let began = Instant::now();
        let reply = caller.send("GET", path, b"")?;
        times.push(began.elapsed());
        ensure!(reply.status == 200, "{reply}");
    }
    times.sort();
    Ok(times[4])
}

/// As in the flows, the time counts only with `FARM_TIMED=1`.
#[test]
#[ignore = "slow"]
fn with_64_open_pages_and_32_modules_a_page_takes_200_ms_and_no_lease_lapses() -> Result<()> {
    let farm = Farm::optimised("con-scale", Mode::Directed)?;
    farm.run_farm()?;
    let modules: Vec<String> =
        (1..32).map(|number| format!("m{number}")).chain([WEB_MODULE.to_owned()]).collect();
    for (host, module) in (61..92).zip(&modules) {
        farm.farmctl(
            ONE,
            &["service", "add", "--module", module, "--vip", &format!("10.77.0.{host}"), "--port", "80"],
        )?;
    }
    fill_history(&farm, &modules)?;
    farm.await_status(ONE, "all is well", LIMIT, |status| status.at_rest() && status.colour == "green")?;
    add_user(&farm, "mona", "monitor")?;
    for (name, options) in [("charts-full", Options::default()), ("charts-full-phone", PHONE_AT_NIGHT)] {
        let browser = logged_in(&farm, ONE, "mona", options)?;
        browser.open(&address(ONE, "/modules/web"))?;
        browser.screenshot(name)?;
    }

    let reader = Caller::new(&farm, ONE)?.log_in("mona", PASSWORD)?;
    let viewer = reader.with_header("Accept", "text/event-stream");
    let known = farm.nodes().map(|node| Ok(farm.events(node)?.len())).collect::<Result<Vec<_>>>()?;
    let others = ["/", "/incidents", "/servers/node1", "/servers/node2?period=month"];
    let charts = modules
        .iter()
        .flat_map(|name| ["hour", "day"].map(|period| format!("/modules/{name}?period={period}")));
    let paths = others.map(String::from).into_iter().chain(charts).take(64);
    let mut pages = paths.map(|path| viewer.follow(&path)).collect::<Result<Vec<_>>>()?;
    pages.iter_mut().try_for_each(|page| page.await_line("event: page").map(drop))?;

    // The time for starting curl and for TLS is not that of the page.
    let empty = median(&reader, "/healthz")?;
    for path in others.into_iter().chain(["/modules/web?period=month"]) {
        let time = median(&reader, path)?.saturating_sub(empty);
        println!("{path}: {time:.0?}");
        ensure!(
            time <= Duration::from_millis(200) || std::env::var_os("FARM_TIMED").is_none(),
            "{path}: {time:?}"
        );
    }
    viewer.follow("/")?.await_line("data: busy")?;
    for (node, known) in farm.nodes().zip(known) {
        farm.ensure_no_event(node, &["lease_lost", "buckets_moved"], known)?;
    }
    Ok(())
}
