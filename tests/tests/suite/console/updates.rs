//! Open pages: they follow the farm, say when they cannot, and keep what was typed.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_lab::{BUCKETS, Mode, Place, WEB_MODULE};
use farm_tests::browser::{Browser, Options};
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::web::Caller;

use super::operate::running;
use super::{PASSWORD, add_user, address, log_in, logged_in};

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);

/// The overview without a login and without TLS, as on a screen on a wall.
fn wall_screen(farm: &Farm) -> Result<Browser<'_>> {
    farm.open_access()?;
    let browser = Browser::start(farm, Options::default())?;
    browser.open(&address(ONE, "/").replace("https", "http"))?;
    browser.await_text("Live, from node1").map(|()| browser)
}

#[test]
#[ignore = "slow"]
fn the_overview_follows_failures_without_a_reload() -> Result<()> {
    let farm = Farm::up("con-wall", Mode::Directed)?;
    let browser = wall_screen(&farm)?;
    browser.await_text("All is well")?;
    browser.await_text("33 %")?;
    browser.run("window.kept = document.querySelector('#modules td a'); kept.focus()")?;

    farm.power_off(TWO)?;
    browser.await_true(
        "the heading names node2",
        "document.querySelector('#summary.failed h1').innerText.includes('node2')",
    )?;
    for text in ["Next step:", "50 %", "All are served", "The service depends on node1 and node3"] {
        browser.await_text(text)?;
    }
    browser.await_true(
        "an event reports it",
        "document.getElementById('events').innerText.includes('node2 does not respond')",
    )?;
    browser.screenshot("server-down")?;
    farm.power_on(TWO)?;
    browser.await_text("All is well")?;

    farm.kill_farmd(ONE)?;
    browser.await_text("node1 does not answer. Last update:")?;
    farm.start_farmd(ONE)?;
    browser.await_text("Live, from node1")?;
    browser.await_no_text("Continue on node2")?;
    ensure!(browser.run("return document.activeElement === window.kept")? == true, "the focus was lost");
    browser.audit()
}

#[test]
#[ignore = "slow"]
fn input_survives_a_reload_the_end_of_the_login_and_the_death_of_the_server() -> Result<()> {
    let farm = Farm::up("con-draft", Mode::Directed)?;
    add_user(&farm, "carl", "control")?;
    let browser = logged_in(&farm, ONE, "carl", Options::default())?;
    browser.click(WEB_MODULE)?;
    browser.fill("Weight of node2", "3")?;
    browser.reload()?;
    browser.await_text("Your unsaved changes were restored")?;
    browser.type_more("Weight of node2", "0")?;

    ensure!(farm.farmctl_input(ONE, &["user", "password", "carl"], PASSWORD)?.status.success());
    browser.fill("Password", "not the password")?;
    browser.click("Log in")?;
    browser.await_text("the password is wrong")?;
    browser.screenshot("login-ended")?;
    log_in(&browser, "carl")?;
    browser.await_text("Live, from node1")?;
    browser.type_more("Weight of node2", "0")?;

    farm.power_off(ONE)?;
    browser.click("Save the weights")?;
    browser.await_text("Your request got no answer")?;
    browser.await_text("node1 does not answer")?;
    browser.screenshot("server-lost")?;
    browser.click("Continue on node2")?;
    browser.switch_to_new_tab()?;
    log_in(&browser, "carl")?;
    browser.await_text("Your unsaved changes were restored")?;
    ensure!(browser.value("Weight of node2")? == "300");
    browser.click("Save the weights")?;
    farm.await_status(TWO, "node2 has 75 %", LIMIT, |status| {
        status.buckets(WEB_MODULE, TWO) == BUCKETS * 3 / 4
    })?;
    browser.await_text("The weights were saved")?;
    browser.await_no_text("unsaved changes")?;

    browser.click("Logs")?;
    browser.await_text("The logs of node1 cannot be read now")?;
    farm.power_off(Place::Node(3))?;
    browser.await_text("The configuration cannot be changed now: 1 of")?;
    ensure!(String::from_utf8(browser.download("Save as a file")?)?.starts_with("# The logs of node1"));
    browser.click("Overview")?;
    browser.await_text("Unknown without a quorum")?;
    browser.screenshot("no-quorum")?;
    browser.click("Get help")?;
    browser.await_text("node3 does not respond, so its files will be missing")?;
    browser.download("Download the support file").map(drop)
}

#[test]
#[ignore = "slow"]
fn the_audit_finds_planted_faults() -> Result<()> {
    let farm = Farm::of("con-audit", 1, |spec| spec)?;
    let browser = wall_screen(&farm)?;
    for (plant, report) in [
        ("add('script').text = 'window.ran = true'", "script-src"),
        ("add('img').src = 'data:,'", "img-src"),
        ("add('button')", "has no name"),
        ("add('hr').style.width = '330px'", "scrolls horizontally"),
        (
            "document.getElementById('elsewhere').remove(); document.dispatchEvent(new Event('farm:merged'))",
            "TypeError",
        ),
    ] {
        browser.reload()?;
        browser.audit()?;
        browser.run(&format!(
            "const add = (tag) => document.body.appendChild(document.createElement(tag)); {plant}"
        ))?;
        let found = browser.audit().err().context(plant)?.to_string();
        ensure!(found.contains(report) && browser.run("return window.ran")?.is_null(), "{found}");
    }
    Ok(())
}

/// The frozen daemon makes each rendering slow, so one is still under way when the new viewer arrives.
#[test]
#[ignore = "slow"]
fn a_new_viewer_of_an_open_page_never_gets_an_earlier_state() -> Result<()> {
    let (farm, _app) = running("con-back", 3)?;
    let viewer =
        Caller::new(&farm, ONE)?.log_in("anne", PASSWORD)?.with_header("Accept", "text/event-stream");
    let follow = || viewer.follow("/modules/small1/on/node1");
    let mut open = follow()?;
    open.await_line("Disable proc.httpd")?;
    farm.freeze(Place::Node(3))?;
    for (verb, button) in [("off", "Enable proc.httpd"), ("on", "Disable proc.httpd")].repeat(3) {
        farm.farmctl(ONE, &["checker", verb, "small1", "proc.httpd", "--node", "node1"])?;
        let first = follow()?.await_line("proc.httpd")?;
        ensure!(first.contains(button), "the first update lacks {button:?}");
    }
    Ok(())
}

/// The time for which the threads of a daemon have run.
fn processor_time(farm: &Farm, node: Place) -> Result<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", farm.farmd(node)?.context("a daemon")?.pid))?;
    // The fields utime and stime, in hundredths of a second (proc_pid_stat(5)).
    stat.split(' ').skip(13).take(2).map(|ticks| Ok(Duration::from_millis(10) * ticks.parse()?)).sum()
}

#[test]
#[ignore = "slow"]
fn sixty_four_open_pages_cost_no_lease_and_little_more_than_one() -> Result<()> {
    let farm = Farm::up("con-many", Mode::Directed)?;
    add_user(&farm, "mona", "monitor")?;
    let viewer =
        Caller::new(&farm, ONE)?.log_in("mona", PASSWORD)?.with_header("Accept", "text/event-stream");
    let peers = || {
        [TWO, Place::Node(3)].map(|node| processor_time(&farm, node)).into_iter().sum::<Result<Duration>>()
    };
    // Opens one more page, and returns the processor time of node1 for ten heartbeats, relative to that of its peers.
    // Their work stays the same, so the ratio does not drift with the speed of the machine.
    let measure = || -> Result<_> {
        let mut page = viewer.follow("/")?;
        page.await_line("All is well")?;
        let (used, peers_used) = (processor_time(&farm, ONE)?, peers()?);
        (0..10).try_for_each(|_| page.await_line("event: alive").map(drop))?;
        Ok(((processor_time(&farm, ONE)? - used).div_duration_f64(peers()? - peers_used), page))
    };
    let known = farm.events(ONE)?.len();
    let (one, first) = measure()?;
    // All at once, because a page takes half a second.
    let mut others = (0..62).map(|_| viewer.follow("/")).collect::<Result<Vec<_>>>()?;
    others.iter_mut().try_for_each(|page| page.await_line("All is well").map(drop))?;
    let (all, last) = measure()?;
    println!("with 64 pages, node1 uses {:.2} times as much as with one", all / one);
    ensure!(all / one < 4.0 / 3.0, "one page: {one}; 64 pages: {all}");
    viewer.follow("/")?.await_line("data: busy")?;
    farm.ensure_no_event(ONE, &["lease_lost", "buckets_moved"], known)?;

    farm.farmctl(ONE, &["user", "remove", "mona"])?;
    others.into_iter().chain([first, last]).try_for_each(|page| page.await_end())?;
    viewer.follow("/")?.await_line("data: login").map(drop)
}
