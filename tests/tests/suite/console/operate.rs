//! Daily work: stopping and starting, weights, health checks, logs and downloads.

use std::io::Read;
use std::net::TcpStream;

use anyhow::{Result, ensure};
use farm_lab::app::App;
use farm_lab::{BUCKETS, Place};
use farm_tests::browser::{Browser, Goal, Options};
use farm_tests::farm::{Farm, LIMIT};

use super::{PASSWORD, add_user, address, logged_in};

const BOTH: [Place; 2] = [Place::Node(1), Place::Node(2)];
const ONE: Place = BOTH[0];
const TWO: Place = BOTH[1];
const SECRET: &str = "Xk29fjq0Lm3";

/// Servers that run `small1`. Its start fails while the directory `broken` exists beside the module.
pub(super) fn running(prefix: &str, servers: u8) -> Result<(Farm, App)> {
    let (farm, app) = (Farm::of(prefix, servers, |spec| spec)?, App::small(1)?);
    let broken = app.directory().with_file_name("broken");
    let lines = format!(
        "DB_PASSWORD={SECRET}\necho \"<b>hello</b> from $FARM_NODE\"\n\
         if [ -d {} ]; then echo 'error: the disk is full'; exit 3; fi\nmkdir",
        broken.display()
    );
    app.edit("bin/start_both", |script| script.replace("mkdir", &lines))?;
    app.run(&farm)?;
    add_user(&farm, "anne", "admin")?;
    Ok((farm, app))
}

pub(super) fn await_state(browser: &Browser, state: &str) -> Result<()> {
    browser.await_true(
        state,
        &format!("isSettled() && document.getElementById('state').innerText.trim() === {state:?}"),
    )
}

fn await_share(farm: &Farm, node: Place, percent: u32) -> Result<()> {
    let what = format!("{node} has {percent} % of the clients");
    farm.await_status(ONE, &what, LIMIT, |status| status.buckets("small1", node) == BUCKETS * percent / 100)
        .map(drop)
}

#[test]
fn a_stop_shows_its_consequences_and_the_last_one_needs_a_tick() -> Result<()> {
    let (farm, app) = running("con-stop", 2)?;
    let browser = logged_in(&farm, ONE, "anne", Options::default())?;
    browser.flow("stop", Goal { clicks: 2, fields: 0, seconds: 2 }, || {
        browser.click("small1 on node2")?;
        browser.await_text("50 % of the clients of small1 go to node1")?;
        browser.screenshot("stop-consequences")?;
        browser.click("Stop on node2")?;
        await_share(&farm, TWO, 0)
    })?;
    app.await_served_by(&farm, &[ONE])?;
    await_state(&browser, "STOP")?;

    browser.open(&address(ONE, "/modules/small1/on/node1"))?;
    browser.click("Stop on node1")?;
    browser.await_text("Nothing was changed")?;
    app.await_served_by(&farm, &[ONE])?;
    browser.click("I accept that no client will be served")?;
    browser.click("Stop on node1")?;
    await_state(&browser, "STOP")?;
    browser.click("Overview")?;
    browser.await_text("Not served: small1")?;
    browser.click("Start small1")?;
    browser.await_text("Runs on 2 of 2 servers")?;
    app.await_served_by(&farm, &BOTH)
}

#[test]
#[ignore = "slow"]
fn weights_logs_and_downloads_meet_their_goals() -> Result<()> {
    let (farm, _app) = running("con-daily", 2)?;
    let browser = logged_in(&farm, ONE, "anne", Options::default())?;
    change_weights(&farm, &browser)?;
    read_logs(&farm, &browser)?;

    browser.click("Overview")?;
    let archive = browser.flow("support", Goal { clicks: 2, fields: 0, seconds: 30 }, || {
        browser.click("Get help")?;
        browser.download("Download the support file")
    })?;
    BOTH.iter().try_for_each(|node| browser.await_text(&format!("{node}: received")))?;
    let mut files = Vec::new();
    flate2::read::GzDecoder::new(&archive[..]).read_to_end(&mut files)?;
    let files = String::from_utf8_lossy(&files);
    ensure!(
        ["from node1", "from node2", "DB_PASSWORD"].iter().all(|part| files.contains(part))
            && !files.contains(SECRET)
    );

    browser.click("Overview")?;
    browser.await_text("None recently")?;
    browser.click("Back up the farm")?;
    ensure!(String::from_utf8_lossy(&browser.download("Download a backup")?).contains("small1"));
    browser.click("Overview")?;
    browser.await_text("Last backup downloaded")?;
    browser.await_no_text("None recently")
}

fn change_weights(farm: &Farm, browser: &Browser) -> Result<()> {
    browser.flow("weights", Goal { clicks: 2, fields: 1, seconds: 3 }, || {
        browser.click("small1")?;
        browser.fill("Weight of node2", "300")?;
        browser.await_text("25 % of the clients of small1 go to node2")?;
        browser.screenshot("weights-preview")?;
        browser.click("Save the weights")?;
        await_share(farm, TWO, 75)
    })?;
    browser.click("Undo")?;
    await_share(farm, TWO, 50)?;
    browser.fill("Weight of node1", "half")?;
    browser.await_text("Enter a whole number")?;
    // The Home key moves a slider to 0.
    browser.type_more("Slider for node1", "\u{e011}")?;
    browser.await_text("Only node2 will serve small1")?;
    ensure!(browser.value("Weight of node1")? == "0");
    browser.fill("Weight of node2", "0")?;
    browser.await_text("With weight 0 on all servers")?;
    browser.click("Save the weights")?;
    browser.await_text("Nothing was changed")?;
    browser.screenshot("weights-zero")?;
    ensure!(farm.farmctl(ONE, &["module", "weights", "small1", "node1=7", "node9=1"]).is_err());
    ensure!(farm.events(ONE)?.iter().filter(|event| event.kind == "weight_set").count() == 2);
    browser.fill("Weight of node1", "3")?;
    browser.fill("Weight of node2", "1")?;
    browser.await_text("25 % of the clients of small1 go to node1")?;
    browser.click("Save the weights")?;
    await_share(farm, TWO, 25)
}

fn read_logs(farm: &Farm, browser: &Browser) -> Result<()> {
    let saved = browser.flow("logs", Goal { clicks: 2, fields: 0, seconds: 2 }, || {
        browser.click("Logs")?;
        Ok(String::from_utf8(browser.download("Save as a file")?)?)
    })?;
    let is_ordered = saved.lines().map(|line| line.split(' ').next()).is_sorted();
    ensure!(is_ordered && saved.contains("from node1") && saved.contains("from node2"), "{saved}");
    browser.choose("Server", "node2")?;
    browser.fill("Search", "<B>hello")?;
    browser.click("Filter")?;
    browser.await_no_text("</b> from node1")?;
    browser.await_text("<b>hello</b> from node2")?;
    farm.farmctl(ONE, &["module", "restart", "small1", "--node", "node2"])?;
    browser.await_true("the new line appears", "document.querySelectorAll('#timeline li').length === 2")
}

#[test]
#[ignore = "slow"]
fn a_failure_at_night_takes_one_tap_on_a_french_phone() -> Result<()> {
    let (farm, app) = running("con-night", 2)?;
    let browser = logged_in(
        &farm,
        ONE,
        "anne",
        Options { french: true, phone: true, dark: true, ..Options::default() },
    )?;
    let broken = app.beside("broken")?;
    app.die(&farm, TWO)?;
    browser.await_text("STOP, en panne")?;
    browser.screenshot("night-overview")?;
    browser.click("small1")?;
    browser.await_text("the disk is full")?;
    browser.screenshot("night-module")?;
    std::fs::remove_dir(broken)?;
    browser.flow("night", Goal { clicks: 1, fields: 0, seconds: 2 }, || {
        browser.open(&address(ONE, "/"))?;
        browser.await_text("start_both")?;
        browser.click("Démarrer small1 sur node2")?;
        await_share(&farm, TWO, 50)
    })?;
    app.await_served_by(&farm, &BOTH)?;
    browser.click("English")?;
    browser.await_text("small1 on node2")
}

#[test]
#[ignore = "slow"]
fn the_keyboard_alone_switches_checks_restarts_and_ends_a_drain() -> Result<()> {
    let (farm, app) = running("con-keys", 2)?;
    let browser = logged_in(&farm, ONE, "anne", Options { keyboard: true, ..Options::default() })?;
    let is_off =
        || farm.farmctl(ONE, &["cluster", "status", "--json"]).map(|status| status.contains("\"check_off\""));
    browser.click("small1 on node2")?;
    browser.click("Disable proc.httpd")?;
    browser.await_text("Disabled Ends:")?;
    ensure!(is_off()?);
    browser.click("Enable proc.httpd")?;
    browser.await_text("Passing")?;
    ensure!(!is_off()?);

    browser.click("Restart on node2")?;
    browser.await_true(
        "the script runs again",
        "document.body.innerText.split('</b> from node2').length === 3",
    )?;
    app.await_served_by(&farm, &BOTH)?;
    let connect = || (0..32).map(|_| Ok(TcpStream::connect(app.at)?)).collect::<Result<Vec<_>>>();
    let _open = farm.namespace(Place::Client).run(connect)?;
    browser.await_text("open connections can finish")?;
    browser.click("Stop on node2")?;
    browser.await_text("connections are still open")?;
    browser.screenshot("draining")?;
    browser.click("Cut the remaining connections")?;
    await_state(&browser, "STOP")
}

#[test]
#[ignore = "slow"]
fn forms_work_without_scripts_and_survive_the_end_of_the_login() -> Result<()> {
    let (farm, app) = running("con-plain", 2)?;
    let browser = logged_in(&farm, ONE, "anne", Options { no_script: true, ..Options::default() })?;
    browser.await_text("Without JavaScript")?;
    browser.click("small1 on node2")?;
    browser.click("Stop on node2")?;
    app.await_served_by(&farm, &[ONE])?;
    browser.click("Refresh")?;
    browser.click("Start on node2")?;
    app.await_served_by(&farm, &BOTH)?;

    browser.click("small1")?;
    browser.fill("Weight of node1", "300")?;
    browser.click("Show the effect")?;
    browser.await_text("go to node1")?;
    await_share(&farm, ONE, 50)?;
    ensure!(farm.farmctl_input(ONE, &["user", "password", "anne"], PASSWORD)?.status.success());
    browser.click("Save the weights")?;
    browser.fill("User name", "anne")?;
    browser.fill("Password", PASSWORD)?;
    browser.click("Log in and send the form")?;
    browser.await_text("The weights were saved")?;
    await_share(&farm, ONE, 75)?;

    browser.click("Log out")?;
    browser.await_text("Forgot your password?")?;
    browser.screenshot("login")?;
    browser.open(&address(ONE, "/").replace("https", "http"))?;
    browser.await_true("the login uses HTTPS", "location.protocol + location.pathname === 'https:/login'")
}
