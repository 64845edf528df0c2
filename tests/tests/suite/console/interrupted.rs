//! The server that shows the page loses power in the middle of a flow, and the user finishes it on another one.
//!
//! The other files do that for the first visit, adding a server, weights, a changed script, a maintenance and a drill.

use std::net::TcpStream;

use anyhow::{Result, ensure};
use farm_lab::Place;
use farm_lab::app::App;
use farm_tests::browser::{Browser, Options};
use farm_tests::farm::Farm;
use farm_tests::web::Caller;

use super::editor::{EDIT, START, ensure_stored, import, replace, safekit_archive};
use super::operate::{await_state, running};
use super::{add_user, address, log_in, logged_in};

const ALL: [Place; 3] = [Place::Node(1), Place::Node(2), Place::Node(3)];
const ONE: Place = ALL[0];
const TWO: Place = ALL[1];
const THREE: Place = ALL[2];

/// A browser that is logged in on three servers.
struct Operator<'a> {
    farm: &'a Farm,
    browser: Browser<'a>,
}

impl<'a> Operator<'a> {
    fn new(farm: &'a Farm, options: Options) -> Result<Self> {
        let browser = logged_in(farm, THREE, "anne", options)?;
        for node in [TWO, ONE] {
            Caller::new(farm, node)?;
            browser.open(&address(node, "/login"))?;
            log_in(&browser, "anne")?;
        }
        Ok(Self { farm, browser })
    }

    fn lose(&self, asked: Place, next: Place) -> Result<()> {
        let link = format!(
            "[...document.querySelectorAll('#elsewhere a:not([hidden])')].some((a) => a.text.endsWith('{next}'))"
        );
        self.browser.await_true("the page knows the next server", &format!("isSettled() && {link}"))?;
        self.farm.power_off(asked)?;
        self.browser.click(&format!("Continue on {next}"))
    }

    fn fail_over(&self, asked: Place, next: Place) -> Result<()> {
        self.lose(asked, next)?;
        self.browser.await_true(
            "the next server answers",
            &format!("isSettled() && location.hostname === '{}'", next.address()),
        )
    }

    fn fail_over_with_draft(&self, asked: Place, next: Place) -> Result<()> {
        self.lose(asked, next)?;
        self.browser.switch_to_new_tab()?;
        self.browser.await_text("Your unsaved changes were restored")?;
        self.browser.close_old_tab()
    }

    fn repair(&self, node: Place) -> Result<()> {
        self.farm.power_on(node)?;
        self.farm.await_members(node, 3)?;
        Caller::new(self.farm, node).map(drop)
    }
}

#[test]
#[ignore = "slow"]
fn a_stop_a_repair_at_night_the_logs_and_the_support_file_are_finished_elsewhere() -> Result<()> {
    let (farm, app) = running("con-lost", 3)?;
    let operator = Operator::new(&farm, Options { phone: true, ..Options::default() })?;
    stop(&operator, &app)?;
    repair_at_night(&operator, &app)?;
    save_logs(&operator)?;
    get_help(&operator)
}

fn stop(operator @ Operator { farm, browser }: &Operator, app: &App) -> Result<()> {
    let connect = || (0..96).map(|_| Ok(TcpStream::connect(app.at)?)).collect::<Result<Vec<_>>>();
    browser.click("small1 on node3")?;
    let _open = farm.namespace(Place::Client).run(connect)?;
    browser.click("Stop on node3")?;
    browser.await_text("connections are still open")?;
    operator.fail_over(ONE, TWO)?;
    browser.click("Cut the remaining connections")?;
    await_state(browser, "STOP")?;
    app.await_served_by(farm, &[TWO])?;
    browser.click("Start on node3")?;
    operator.repair(ONE)?;
    app.await_served_by(farm, &ALL)
}

fn repair_at_night(operator @ Operator { farm, browser }: &Operator, app: &App) -> Result<()> {
    let broken = app.beside("broken")?;
    app.die(farm, THREE)?;
    browser.open(&address(TWO, "/"))?;
    browser.await_text("STOP, failed")?;
    std::fs::remove_dir(broken)?;
    operator.fail_over(TWO, THREE)?;
    browser.click("small1 on node3")?;
    browser.await_text("the disk is full")?;
    browser.click("Start on node3")?;
    app.await_served_by(farm, &[ONE, THREE])?;
    operator.repair(TWO)
}

fn save_logs(operator @ Operator { browser, .. }: &Operator) -> Result<()> {
    browser.click("Logs")?;
    browser.fill("Search", "hello")?;
    browser.click("Filter")?;
    browser.await_true("the filter is set", "location.search.includes('hello')")?;
    operator.fail_over(THREE, ONE)?;
    let saved = String::from_utf8(browser.download("Save as a file")?)?;
    ensure!(
        ["# The logs of node3", "from node1", "from node2"].iter().all(|part| saved.contains(part)),
        "{saved}"
    );
    ensure!(!saved.contains("logged in"), "the filter was lost: {saved}");
    operator.repair(THREE)
}

fn get_help(operator @ Operator { browser, .. }: &Operator) -> Result<()> {
    browser.open(&address(ONE, "/support"))?;
    operator.fail_over(ONE, TWO)?;
    let archive = browser.download("Download the support file")?;
    std::io::copy(&mut flate2::read::GzDecoder::new(&archive[..]), &mut std::io::sink())?;
    ["node1: no answer", "node2: received", "node3: received"]
        .iter()
        .try_for_each(|text| browser.await_text(text))?;
    browser.screenshot("support-progress")
}

#[test]
#[ignore = "slow"]
fn a_tie_break_an_import_a_script_error_and_the_start_at_boot_are_finished_elsewhere() -> Result<()> {
    let (farm, app) = (Farm::of("con-gone", 3, |spec| spec)?, App::small(1)?);
    add_user(&farm, "anne", "admin")?;
    let operator = Operator::new(&farm, Options::default())?;
    import_a_module(&operator, &app)?;
    correct_a_script_and_start_at_boot(&operator, &app)?;
    set_a_tie_break(&operator)
}

fn import_a_module(operator @ Operator { farm, browser }: &Operator, app: &App) -> Result<()> {
    browser.click("Add a module")?;
    import(browser, &safekit_archive(app)?)?;
    browser.await_text("has no equivalent")?;
    operator.fail_over_with_draft(ONE, TWO)?;
    browser.await_text("has no equivalent")?;
    browser.click("Apply and start")?;
    app.await_served_by(farm, &[TWO, THREE])?;
    operator.repair(ONE)?;
    browser.click("small1 on node1")?;
    browser.click("Start on node1")?;
    await_state(browser, "UP")
}

fn correct_a_script_and_start_at_boot(
    operator @ Operator { farm, browser }: &Operator,
    app: &App,
) -> Result<()> {
    browser.open(&address(ONE, EDIT))?;
    browser.choose("Start at boot", "Always")?;
    replace(browser, START, "mkdir", "done; mkdir")?;
    browser.await_text("One error is left")?;
    operator.fail_over_with_draft(ONE, THREE)?;
    browser.await_true("the line is marked", "document.querySelector('.code mark')")?;
    replace(browser, START, "done; mkdir", "true; mkdir")?;
    browser.await_no_text("One error is left")?;
    browser.click("Apply to 3 servers")?;
    browser.await_text("in place on node2 and node3")?;
    ensure_stored(farm, START, "true; mkdir")?;
    ensure_stored(farm, "module.toml", "boot = \"on\"")?;
    operator.repair(ONE)?;
    browser.await_text("Runs on 3 of 3 servers")?;
    app.await_served_by(farm, &ALL)
}

fn set_a_tie_break(operator @ Operator { farm, browser }: &Operator) -> Result<()> {
    const FREE: &str = "10.77.0.99";
    browser.open(&address(THREE, "/tie-break"))?;
    browser.fill("Free address", FREE)?;
    operator.fail_over_with_draft(THREE, TWO)?;
    browser.click("Apply this choice")?;
    // The self-test needs all servers.
    operator.repair(THREE)?;
    browser.await_text(&format!("node3 claimed {FREE} and got answers"))?;
    ensure!(farm.farmctl(TWO, &["cluster", "tie-break"])?.contains(": passed"));
    browser.screenshot("tie-break-steps")
}
