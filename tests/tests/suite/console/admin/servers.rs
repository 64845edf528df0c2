//! Maintenance, restarts, removal, upgrades and drills.

use std::fs;
use std::net::TcpStream;
use std::path::Path;

use anyhow::{Result, ensure};
use farm_lab::app::App;
use farm_lab::{Mode, Place};
use farm_tests::browser::{Browser, Goal, Options};
use farm_tests::farm::{Farm, WEB};
use farm_tests::web::Caller;
use serde_json::Value;

use super::{BOTH, ONE, THREE, TWO};
use crate::console::{add_user, address, log_in, logged_in};

const REASON: &str = "<b>\"disque\" à 100 %";

#[test]
#[ignore = "slow"]
fn a_maintenance_counts_connections_and_outlives_the_asked_server() -> Result<()> {
    let farm = Farm::up("con-work", Mode::Directed)?;
    add_user(&farm, "anne", "admin")?;
    let browser = logged_in(&farm, ONE, "anne", Options::default())?;
    let connect = || (0..64).map(|_| Ok(TcpStream::connect(WEB)?)).collect::<Result<Vec<_>>>();
    let open = farm.namespace(Place::Client).run(connect)?;
    browser.flow("maintenance", Goal { clicks: 2, fields: 2, seconds: 5 }, || {
        browser.click("node3")?;
        browser.await_text("open connections can finish")?;
        browser.fill("Reason (optional)", REASON)?;
        browser.choose("Ends", "In 2 h")?;
        browser.screenshot("server")?;
        browser.click("Begin the maintenance")?;
        browser.await_text("connections are still open on node3")
    })?;
    farm.await_owned_by(&BOTH)?;
    browser.click("Cut the remaining connections")?;
    browser.await_text("node3 has no clients. You can work on it now")?;
    drop(open);

    farm.power_off(ONE)?;
    browser.click("Continue on node2")?;
    log_in(&browser, "anne")?;
    [REASON, "ends automatically"].iter().try_for_each(|text| browser.await_text(text))?;
    browser.click("End the maintenance")?;
    farm.await_owned_by(&[TWO, THREE])?;

    browser.click("Servers")?;
    browser.click("node1")?;
    browser.click("Remove node1 from the farm…")?;
    browser.click("Shut node1 out")?;
    browser.await_text("Nothing was changed")?;
    browser.screenshot("removal")?;
    browser.click("I understand that node1 is shut out at once")?;
    browser.click("Shut node1 out")?;
    // There is no event `node_shut_out` if the dead node has been removed, with its key, before that step.
    farm_lab::shell::await_value("the audit has the successful call", farm_tests::farm::LIMIT, || {
        Ok(farm.farmctl(TWO, &["events"])?.contains(") shut out node1").then_some(()))
    })?;
    farm.await_members(TWO, 2)?;
    log_in(&browser, "anne")?;
    browser.await_text("If one of the two servers fails now")
}

#[test]
#[ignore = "slow"]
fn a_server_is_maintained_restarted_and_removed_without_scripts() -> Result<()> {
    let farm = Farm::up("con-server", Mode::Directed)?;
    add_user(&farm, "anne", "admin")?;
    let browser = logged_in(&farm, ONE, "anne", Options { no_script: true, ..Options::default() })?;
    browser.click("node1")?;
    browser.click("Begin the maintenance")?;
    farm.await_owned_by(&[TWO, THREE])?;
    browser.click("End the maintenance")?;
    farm.await_shared_by(&[ONE, TWO, THREE])?;

    browser.fill("Room", REASON)?;
    browser.click("Save the room")?;
    browser.await_true("the room is refused", "document.querySelector('#location .problem')")?;
    ensure!(browser.value("Room")? == REASON);
    browser.fill("Room", "Hall B ")?;
    browser.click("Save the room")?;
    browser.await_text("room hall-b")?;

    let run =
        || farm.farmctl_json::<Value>(TWO, &["node", "list"]).map(|list| list["nodes"][0]["run"].clone());
    let before = run()?;
    browser.click("Restart the daemon")?;
    browser.await_text("The restart was requested")?;
    farm.await_event(TWO, "restart_ended", 0)?;
    ensure!(run()? != before);
    Caller::new(&farm, ONE)?;
    browser.click("Refresh")?;
    browser.await_text("restart of the daemon of node1 has ended")?;

    browser.click("Remove node1 from the farm…")?;
    browser.click("Open this page on node2")?;
    log_in(&browser, "anne")?;
    browser.click("I understand that node1 needs a new invitation to return")?;
    browser.click("Remove node1")?;
    farm.await_alone(ONE)?;
    farm.await_shared_by(&[TWO, THREE]).map(drop)
}

#[test]
#[ignore = "slow"]
fn the_page_names_the_commands_that_secure_a_released_farm() -> Result<()> {
    let farm = Farm::bare("con-upgrade", 1)?;
    farm.configure(ONE)?;
    let backup = Path::new(env!("CARGO_MANIFEST_DIR")).join("released/218d80b/backup.farm");
    ensure!(farm.restore(ONE, &backup, &["--yes"])?.status.success());
    farm.power_on(ONE)?;
    farm.await_owned_by(&[ONE])?;
    let browser = Browser::start(&farm, Options::default())?;
    browser.open(&address(ONE, "/servers").replace("https", "http"))?;
    browser.await_text("All nodes must respond to finish an upgrade")?;
    ["node2", "node3"].iter().try_for_each(|node| farm.farmctl(ONE, &["node", "leave", node]).map(drop))?;
    for step in ["finalize", "secure"] {
        browser.await_text(&format!("Run this as root on a server: farmctl cluster {step}"))?;
        farm.farmctl(ONE, &["cluster", step])?;
    }
    browser.await_text("All nodes run version")
}

#[test]
#[ignore = "slow"]
fn an_operator_tests_the_farm_from_a_french_phone() -> Result<()> {
    let (farm, app) = (Farm::unborn("con-drill", Mode::Directed)?, App::small(1)?);
    let (config, message) = (farm.configure(ONE)?, farm.directory(ONE)?.join("message"));
    let notify = format!("\n[notify]\ncommand = [\"/bin/sh\", \"-c\", \"cat >> {}\"]\n", message.display());
    fs::write(&config, fs::read_to_string(&config)? + &notify)?;
    farm.run_cluster()?;
    app.run(&farm)?;
    add_user(&farm, "carl", "control")?;
    let browser = logged_in(
        &farm,
        ONE,
        "carl",
        Options { french: true, phone: true, dark: true, ..Options::default() },
    )?;

    browser.open(&address(ONE, "/doctor"))?;
    fs::write(&message, "")?;
    browser.click("Envoyer un test depuis node1")?;
    browser.await_text("Envoyé :")?;
    ensure!(fs::read_to_string(message)?.contains("test"));

    browser.open(&address(ONE, "/drills"))?;
    browser.click("small1 s’arrête brutalement sur node3")?;
    browser.await_text("33 % des clients de small1")?;
    browser.screenshot("drill-phone")?;
    ensure!(
        !farm.events(THREE)?.iter().any(|event| event.kind == "drill_began"),
        "the dry run has started a drill"
    );
    browser.click("Lancer l’exercice")?;
    browser.await_text("Début de la panne")?;
    farm.await_event(THREE, "process_down", 0)?;

    farm.power_off(ONE)?;
    browser.click("Continuer sur node2")?;
    log_in(&browser, "carl")?;
    browser.await_text("L’exercice a réussi")?;
    browser.screenshot("drill-report-phone")?;
    app.await_served_by(&farm, &[TWO, THREE])?;

    browser.click("Exercices")?;
    browser.await_text("Cet exercice est impossible")?;
    browser.click("Diagnostic et notifications")?;
    browser.click("Envoyer un test depuis node2")?;
    browser.await_text("node2 n’a aucun canal")?;
    browser.click("Examiner la ferme")?;
    browser.await_text("Erreur node1")?;
    browser.screenshot("doctor-phone")
}
