//! The editor of a module: from a template or from SafeKit to UP, changes, versions, and everything that interrupts typing.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use anyhow::{Result, ensure};
use farm_lab::app::App;
use farm_lab::{Place, shell};
use farm_tests::browser::{Browser, Goal, Options};
use farm_tests::farm::Farm;

use super::{PASSWORD, add_user, address, log_in, logged_in};

const BOTH: [Place; 2] = [Place::Node(1), Place::Node(2)];
const ONE: Place = BOTH[0];
const TWO: Place = BOTH[1];
pub(super) const START: &str = "bin/start_both";
pub(super) const EDIT: &str = "/modules/small1/edit";
const APPLY: &str = "Apply to 2 servers";
const IN_PLACE: &str = "The new version is in place on node1 and node2";
const MARKUP: &str = "</textarea><img src=x> &amp;";
/// Files that a text area would change.
const FRAGILE: [(&str, &[u8]); 4] = [
    ("logo.png", b"\x89PNG\r\n\0"),
    ("dos.ini", b"a\r\nb\r\n"),
    ("mixed.txt", b"a\r\nb\n"),
    ("blank.txt", b"\n\na"),
];
/// `small1` as a module of SafeKit.
const USERCONFIG: &str = r#"<safe><macro name="VIP" value="10.77.0.61"/>
<service mode="farm" automatic_reboot="on">
<vip><interface_list><interface><virtual_interface type="vmac_directed"><virtual_addr addr="%VIP%"/></virtual_interface></interface></interface_list>
<loadbalancing_list><group name="web"><rule port="9101" proto="tcp" filter="on_port"/></group></loadbalancing_list></vip>
<check><tcp ident="web" when="both"><to addr="%VIP%" port="9101"/></tcp></check>
<user><var name="PORT" value="9101"/></user>
</service></safe>"#;

fn farm(prefix: &str, nodes: u8) -> Result<(Farm, App)> {
    let (farm, app) = (Farm::of(prefix, nodes, |spec| spec)?, App::small(1)?);
    add_user(&farm, "anne", "admin")?;
    for (path, bytes) in FRAGILE {
        fs::write(app.directory().join(path), bytes)?;
    }
    Ok((farm, app))
}

/// A file of `small1`, as node2 has it.
fn stored(farm: &Farm, path: &str) -> Result<Vec<u8>> {
    let scratch = tempfile::tempdir()?;
    let directory = scratch.path().join("small1");
    farm.farmctl(TWO, &["module", "export", "small1", &directory.to_string_lossy()])?;
    Ok(fs::read(directory.join(path))?)
}

pub(super) fn ensure_stored(farm: &Farm, path: &str, part: &str) -> Result<()> {
    let text = String::from_utf8(stored(farm, path)?)?;
    ensure!(text.contains(part), "{part:?} is not in {text:?}");
    Ok(())
}

fn ensure_fragile_files_are_intact(farm: &Farm) -> Result<()> {
    for (path, bytes) in FRAGILE {
        ensure!(stored(farm, path)? == bytes, "{path} has changed");
    }
    Ok(())
}

fn await_value(browser: &Browser, label: &str, part: &str) -> Result<()> {
    browser.await_true(
        &format!("{label} has {part:?}"),
        &format!("find(FIELDS, {label:?}).value.includes({part:?})"),
    )
}

/// Selects a part of a file, and types over it.
pub(super) fn replace(browser: &Browser, path: &str, old: &str, new: &str) -> Result<()> {
    await_value(browser, path, old)?;
    browser.run(&format!(
        "const area = document.getElementsByName('lf:{path}')[0], at = area.value.indexOf({old:?});
         area.focus(); area.setSelectionRange(at, at + {old:?}.length)"
    ))?;
    browser.type_more(path, new)
}

#[test]
#[ignore = "slow"]
fn a_script_is_checked_while_typing_applied_and_rolled_back() -> Result<()> {
    let (farm, app) = farm("con-edit", 2)?;
    app.run(&farm)?;
    let (browser, original) = (logged_in(&farm, ONE, "anne", Options::default())?, stored(&farm, START)?);
    browser.open(&address(ONE, EDIT))?;
    browser.await_text("This module listens on port 9101 on node1 and node2")?;
    browser.flow("script-error", Goal { clicks: 0, fields: 1, seconds: 1 }, || {
        replace(&browser, START, "mkdir", "fi")?;
        browser.await_true("the line is marked", "document.querySelector('.code mark').textContent === '3'")
    })?;
    browser.click(APPLY)?;
    browser.await_text("The draft was not applied")?;
    ensure!(stored(&farm, START)? == original);
    browser.click("bin/start_both, line 3")?;
    browser.await_true(
        "the cursor is on the line",
        "document.activeElement.value.startsWith('fi', document.activeElement.selectionStart)",
    )?;
    browser.reload()?;
    browser.await_text("One error is left")?;
    browser.click("Discard the changes")?;
    browser.await_text("The draft is the same as the applied version")?;

    browser.click("small1")?;
    browser.flow("change-script", Goal { clicks: 2, fields: 1, seconds: 3 }, || {
        browser.click("Edit")?;
        replace(&browser, START, "$FARM_NODE", "new")?;
        browser.click(APPLY)?;
        browser.await_text(IN_PLACE)
    })?;
    browser.await_text("still runs with the previous files on node1 and node2")?;
    farm.farmctl(ONE, &["module", "restart", "small1", "--wait"])?;
    browser.await_no_text("still runs with the previous files")?;
    ensure!(app.texts(&farm, Place::Client, 10)?.iter().eq(["new"]));
    ensure_fragile_files_are_intact(&farm)?;

    browser.click("Edit")?;
    browser.click("Versions")?;
    browser.await_text("Applied by anne")?;
    browser.screenshot("versions")?;
    browser.click("Return to this version…")?;
    browser.await_text("At the next start bin/start_both is changed")?;
    browser.click(APPLY)?;
    browser.await_text(IN_PLACE)?;
    ensure!(stored(&farm, START)? == original);
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_template_is_filled_in_tested_started_and_rebalanced() -> Result<()> {
    let (farm, app) = farm("con-new", 2)?;
    let browser = logged_in(&farm, ONE, "anne", Options::default())?;
    let other_program = farm.namespace(TWO).run(|| Ok(TcpListener::bind("0.0.0.0:9101")?))?;
    browser.click("Add a module")?;
    browser.await_text("Still to fill in: Virtual IP")?;
    browser.screenshot("new-module")?;
    browser.click("PostgreSQL")?;
    browser.fill("Virtual IP", &app.at.ip().to_string())?;
    browser.await_text("Network between the servers")?;
    browser.await_no_text("Still to fill in")?;
    browser.screenshot("new-mirror")?;
    browser.click("nginx")?;
    browser.fill("Name of the module", "Small 1")?;
    browser.await_text("Use up to 63 characters")?;
    browser.fill("Name of the module", "small1")?;
    browser.fill("Virtual IP", &Place::Client.address().to_string())?;
    browser.await_text("is already in use")?;
    browser.fill("Virtual IP", &app.at.ip().to_string())?;
    browser.fill("Directory of the pages (ROOT)", "/nonexistent")?;
    edit_both_views(&browser)?;

    browser.choose("New health check", "TCP port")?;
    browser.click("Add the check")?;
    browser.fill("TCP port (tcp)", "%PORT%")?;
    for result in [
        "Port 9101 is free on node1",
        "Another program uses port 9101 on node2",
        "tcp.tcp fails on node1",
        "tcp.tcp passes on node2",
    ] {
        browser.await_text(result)?;
    }
    browser.screenshot("new-module-tested")?;
    drop(other_program);
    browser.click("Remove TCP port (tcp)")?;
    browser.await_no_text("tcp.tcp")?;
    browser.choose("Start at boot", "Always")?;
    browser.click("Apply and start")?;
    browser.await_text("Runs on 2 of 2 servers")?;
    browser.await_text("50 %")?;
    ensure!(app.texts(&farm, Place::Client, 1)?.iter().all(|text| text.starts_with("small1 on node")));
    ensure_stored(&farm, "module.toml", "boot = \"on\"")?;

    browser.click("Edit")?;
    browser.click("By connection")?;
    browser.await_text("This change interrupts 10.77.0.61:9101")?;
    browser.screenshot("interruption")?;
    browser.click("Interrupt and apply")?;
    browser.await_text(IN_PLACE)?;
    shell::await_value("one client reaches both servers", shell::LIMIT, || {
        Ok(app.texts(&farm, Place::Client, 30).ok().filter(|texts| texts.len() == 2).map(drop))
    })
}

fn edit_both_views(browser: &Browser) -> Result<()> {
    browser.click("module.toml")?;
    browser.fill("Port", "81")?;
    replace(browser, "module.toml", "\"81\"", "\"82")?;
    browser.await_text("The fields are locked")?;
    browser.type_more("module.toml", "\" # mine")?;
    await_value(browser, "Port", "82")?;
    browser.fill("Port", "9101")?;
    await_value(browser, "module.toml", "PORT = \"9101\" # mine")
}

#[test]
#[ignore = "slow"]
fn two_people_edit_one_module_and_neither_loses_a_change() -> Result<()> {
    let (farm, app) = farm("con-both", 2)?;
    app.apply(&farm, ONE)?;
    add_user(&farm, "bruno", "admin")?;
    let anne = logged_in(&farm, ONE, "anne", Options { keyboard: true, ..Options::default() })?;
    let bruno = logged_in(
        &farm,
        TWO,
        "bruno",
        Options { french: true, phone: true, dark: true, ..Options::default() },
    )?;
    anne.open(&address(ONE, EDIT))?;
    anne.fill("Restart limit", "7")?;
    anne.await_text("3 → 7")?;

    bruno.open(&address(TWO, EDIT))?;
    bruno.fill("PORT", MARKUP)?;
    bruno.await_text("Au prochain démarrage")?;
    bruno.screenshot("editor-phone")?;
    bruno.click("Appliquer aux 2 serveurs")?;
    bruno.await_text("en place sur node1 et node2")?;

    anne.click(APPLY)?;
    anne.await_text("bruno changed this module while you were editing")?;
    anne.await_text(MARKUP)?;
    anne.screenshot("conflict")?;
    anne.click("Merge into my draft")?;
    await_value(&anne, "PORT", MARKUP)?;
    anne.click(APPLY)?;
    anne.await_text(IN_PLACE)?;
    ensure_stored(&farm, "module.toml", MARKUP)?;
    ensure_stored(&farm, "module.toml", "maxloop = 7")
}

#[test]
#[ignore = "slow"]
fn a_draft_survives_a_reload_the_end_of_the_login_and_the_death_of_the_server() -> Result<()> {
    let (farm, app) = farm("con-keep", 3)?;
    app.apply(&farm, ONE)?;
    let browser = logged_in(&farm, ONE, "anne", Options::default())?;
    browser.open(&address(ONE, EDIT))?;
    browser.click("Add or replace a file")?;
    browser.fill("Path in the module", "www/")?;
    browser.type_more("File to upload (optional)", &app.directory().join("logo.png").to_string_lossy())?;
    browser.click("Add the file")?;
    browser.type_more(START, "# one")?;
    browser.reload()?;
    browser.await_text("www/logo.png is added")?;
    browser.type_more(START, " two")?;
    ensure!(farm.farmctl_input(ONE, &["user", "password", "anne"], PASSWORD)?.status.success());
    log_in(&browser, "anne")?;
    browser.await_text("Live, from node1")?;

    farm.power_off(ONE)?;
    browser.type_more(START, " three")?;
    await_value(&browser, START, "# one two three")?;
    browser.fill("Restart limit", "7")?;
    // The banner covers the top of the window, and the driver does not scroll to a button behind it.
    browser.await_text("Continue on node2")?;
    browser.run("document.querySelector('[value=apply]').scrollIntoView({ block: 'center' })")?;
    browser.click("Apply to 3 servers")?;
    browser.await_text("Your request got no answer")?;
    browser.click("Continue on node2")?;
    browser.switch_to_new_tab()?;
    log_in(&browser, "anne")?;
    browser.await_text("www/logo.png is added")?;
    browser.click("Apply to 3 servers")?;
    browser.await_text("in place on node2 and node3. Waiting for node1")?;
    ensure!(stored(&farm, "www/logo.png")? == FRAGILE[0].1);
    ensure_stored(&farm, START, "# one two three")?;
    ensure_stored(&farm, "module.toml", "maxloop = 7")
}

/// Packs `app` as a .safe file, and returns its path.
pub(super) fn safekit_archive(app: &App) -> Result<String> {
    app.edit(START, |script| {
        script
            .replace("mkdir", "\"$SAFE/safekit\" printi \"hello from $SAFEMODULE\"\nmkdir")
            .replace("FARM_VAR", "SAFEUSERVAR")
    })?;
    fs::create_dir(app.directory().join("conf"))?;
    fs::write(app.directory().join("conf/userconfig.xml"), USERCONFIG)?;
    shell::run(
        Command::new("zip").args(["-qr", "../Small1.safe", "bin", "conf"]).current_dir(app.directory()),
    )?;
    Ok(app.directory().with_file_name("Small1.safe").display().to_string())
}

pub(super) fn import(browser: &Browser, file: &str) -> Result<()> {
    browser.click("SafeKit module")?;
    browser.type_more(".safe file or userconfig.xml", file)?;
    browser.click("Import")
}

#[test]
#[ignore = "slow"]
fn a_safekit_module_is_imported_and_its_scripts_run() -> Result<()> {
    let (farm, app) = farm("con-safe", 2)?;
    let (browser, archive) = (logged_in(&farm, ONE, "anne", Options::default())?, safekit_archive(&app)?);
    browser.flow("import", Goal { clicks: 4, fields: 1, seconds: 10 }, || {
        browser.click("Add a module")?;
        import(&browser, &archive)?;
        await_value(&browser, "Virtual IP", &app.at.ip().to_string())?;
        browser.reload()?;
        browser.await_text("userconfig.xml, line 2 <service automatic_reboot=\"on\"> has no equivalent")?;
        browser.screenshot("import-report")?;
        browser.click("Apply and start")?;
        browser.await_text("Runs on 2 of 2 servers")
    })?;
    app.await_served_by(&farm, &BOTH)?;
    ensure!(farm.farmctl(ONE, &["module", "log", "small1"])?.contains("hello from small1"));
    Ok(())
}

#[test]
#[ignore = "slow"]
fn without_scripts_a_module_is_edited_removed_and_imported() -> Result<()> {
    let (farm, app) = farm("con-bare", 2)?;
    app.run(&farm)?;
    let browser = logged_in(&farm, ONE, "anne", Options { no_script: true, ..Options::default() })?;
    browser.open(&address(ONE, EDIT))?;
    browser.type_more(START, &format!("# {MARKUP}\n"))?;
    browser.fill("Restart limit", "7")?;
    browser.click("Add a port")?;
    browser.fill("Port (2)", "http")?;
    browser.click("Check the draft")?;
    browser.await_text("Enter ports from 1 to 65535")?;
    browser.fill("Port (2)", "9102")?;
    browser.click("Test on all servers")?;
    browser.await_text("Port 9102 is free on node1 and node2")?;
    browser.click("Add or replace a file")?;
    browser.fill("Path in the module", "passwords.txt")?;
    browser.click("Add the file")?;
    browser.fill("passwords.txt", "é\nà\n")?;
    ensure!(farm.farmctl_input(ONE, &["user", "password", "anne"], PASSWORD)?.status.success());
    browser.click(APPLY)?;
    browser.fill("User name", "anne")?;
    browser.fill("Password", PASSWORD)?;
    browser.click("Log in and send the form")?;
    browser.await_text("10.77.0.61:9102")?;
    farm.await_applied()?;
    for (path, part) in [(START, MARKUP), ("module.toml", "maxloop = 7\n"), ("passwords.txt", "é\nà\n")] {
        ensure_stored(&farm, path, part)?;
    }
    ensure_fragile_files_are_intact(&farm)?;

    browser.click("Edit")?;
    browser.click("Remove the module…")?;
    browser.await_text("cannot be removed while it runs on node1 and node2")?;
    farm.farmctl(ONE, &["module", "stop", "small1", "--wait"])?;
    browser.reload()?;
    browser.click("Remove small1")?;
    browser.await_text("Nothing was removed")?;
    browser.screenshot("removal")?;
    browser.click("I understand that this cannot be undone")?;
    browser.click("Remove small1")?;

    browser.click("Add a module")?;
    import(&browser, &app.directory().join("logo.png").to_string_lossy())?;
    browser.await_text("neither a .safe file")?;
    import(&browser, &safekit_archive(&app)?)?;
    await_value(&browser, "Port", "9101")?;
    ensure!(browser.value("Name of the module")? == "small1", "the name is still in use");
    Ok(())
}
