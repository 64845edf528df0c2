//! Users, tokens and access. The API confirms each change.

use std::fs;

use anyhow::{Context, Result, ensure};
use farm_lab::Place;
use farm_tests::browser::{Browser, Options};
use farm_tests::farm::Farm;
use farm_tests::web::{Caller, ask};
use serde_json::Value;

use super::{ONE, secret};
use crate::console::{PASSWORD, add_user, address, log_in, logged_in};
use crate::https;

const NEW_PASSWORD: &str = " <another> & longer ";

#[test]
#[ignore = "slow"]
fn access_is_managed_with_the_keyboard() -> Result<()> {
    manage_access("con-users", Options { keyboard: true, ..Options::default() })
}

#[test]
#[ignore = "slow"]
fn access_is_managed_without_scripts() -> Result<()> {
    manage_access("con-tokens", Options { no_script: true, ..Options::default() })
}

fn manage_access(prefix: &str, options: Options) -> Result<()> {
    let farm = Farm::of(prefix, 1, |spec| spec)?;
    add_user(&farm, "anne", "admin")?;
    let (browser, visitor) = (logged_in(&farm, ONE, "anne", options)?, Caller::new(&farm, ONE)?);
    browser.click("Settings")?;
    manage_users(&browser, &visitor)?;
    manage_tokens(&browser, &visitor)?;
    for (button, state, status) in
        [("Allow reading without a login", "Open:", 200), ("Require a login", "Closed:", 401)]
    {
        browser.click(button)?;
        browser.await_text(state)?;
        visitor.api("GET", "/farm", &Value::Null)?.json(status)?;
    }
    ensure!(browser.download("Download the certificate")? == fs::read(farm.authority(ONE)?)?);

    for (current, repeated, answer) in [
        ("not my password", NEW_PASSWORD, "not your current password"),
        (PASSWORD, "mistyped", "passwords differ"),
        (PASSWORD, NEW_PASSWORD, "Your password was changed"),
    ] {
        browser.fill("Current password", current)?;
        browser.fill("New password", NEW_PASSWORD)?;
        browser.fill("Repeat the new password", repeated)?;
        browser.click("Change the password")?;
        browser.await_text(answer)?;
    }
    visitor.log_in("anne", NEW_PASSWORD)?;
    use_a_password_link(&browser, &visitor, options)?;
    check_caching(&browser, &visitor)?;
    move_the_console(&farm, &browser)
}

fn use_a_password_link(browser: &Browser, visitor: &Caller, options: Options) -> Result<()> {
    browser.fill("User name", "Dora")?;
    browser.click("Administrator")?;
    browser.click("Add the user")?;
    let link = secret(browser)?;
    browser.screenshot("password-link")?;
    ensure!(visitor.log_in("dora", "").is_err());
    for (password, answer) in [(PASSWORD, "dora (admin)"), (NEW_PASSWORD, "link was already used")] {
        browser.open(&link)?;
        if options.no_script {
            browser.fill("Code", &link)?;
        }
        browser.fill("New password", password)?;
        browser.fill("Repeat the new password", password)?;
        browser.click("Save and log in")?;
        browser.await_text(answer)?;
    }
    browser.screenshot("password-link-used")?;
    visitor.log_in("dora", PASSWORD).map(drop)
}

fn check_caching(browser: &Browser, visitor: &Caller) -> Result<()> {
    let styles = browser.run("return document.querySelector('[rel=stylesheet]').getAttribute('href')")?;
    let styles = styles.as_str().context("a path")?;
    for (path, caching) in
        [(styles, "immutable"), ("/assets/older/farm.css", "no-store"), ("/login", "no-store")]
    {
        let reply = visitor.send("GET", path, b"")?;
        ensure!(reply.status == 200 && reply.header("cache-control").ends_with(caching), "{reply}");
    }
    Ok(())
}

/// Changes the certificate, and replaces the address that the browser uses.
fn move_the_console(farm: &Farm, browser: &Browser) -> Result<()> {
    const NEW: Place = Place::Node(2);
    farm.namespace(ONE).ip(&format!("address add {}/32 dev eth0\n", NEW.address()))?;
    let [certificate, key] =
        https::issue(&farm.directory(ONE)?.join("own"), "ec -pkeyopt ec_paramgen_curve:P-256")?;
    browser.open(&address(ONE, "/access"))?;
    browser.click("Change the address or the certificate")?;
    browser.fill("Addresses", &Place::Client.address().to_string())?;
    browser.fill("New certificate (optional)", &fs::read_to_string(&certificate)?)?;
    browser.fill("Its private key", &fs::read_to_string(&key)?)?;
    browser.click("Try these settings")?;
    browser.await_text("is not an address of this machine")?;
    ensure!(browser.value("Its private key")?.is_empty(), "the key was sent back");
    browser.fill("Its private key", &fs::read_to_string(&key)?)?;
    browser.fill("Addresses", &format!("127.0.0.1; {}", NEW.address()))?;
    browser.click("Try these settings")?;
    browser.await_text("To confirm, open the console")?;
    ensure!(!browser.has_control("Keep the new settings")?);
    browser.screenshot("console-reopen")?;
    browser.click(&address(NEW, "/"))?;
    log_in(browser, "dora")?;
    browser.click("Keep the new settings")?;
    browser.await_text("The settings were saved")?;
    browser.screenshot("console-settings")?;
    ensure!(https::accepts(farm, NEW, &certificate, https::NAME)?);
    ensure!(ask(farm, Place::Client, ONE.address().into(), "/healthz").is_err());
    browser.click("Overview")?;
    browser.await_text("The certificate of node1 must be renewed")
}

fn manage_users(browser: &Browser, visitor: &Caller) -> Result<()> {
    browser.fill("User name", "Bert@example.org ")?;
    browser.click("Control")?;
    browser.fill("Initial password", "short")?;
    browser.click("Add the user")?;
    browser.await_true("the password is refused", "document.querySelector('#users .problem')")?;
    browser.fill("Initial password", PASSWORD)?;
    browser.click("Add the user")?;
    browser.click("bert@example.org")?;
    let bert = visitor.log_in("bert@example.org", PASSWORD)?;
    ensure!(bert.get("/login")?["role"] == "control");
    for (path, form) in [("/access", "do=token&token=mine&token-role=admin"), ("/servers", "")] {
        let refused =
            bert.with_header("Sec-Fetch-Site", "same-origin").send("POST", path, form.as_bytes())?;
        ensure!(refused.status == 403 && refused.text().contains("role admin"), "{refused}");
    }

    browser.click("Monitor")?;
    browser.click("Save")?;
    browser.await_text("Saved")?;
    ensure!(bert.get("/login")?["role"] == "monitor");
    browser.click("bert@example.org")?;
    browser.click("Remove bert@example.org")?;
    browser.click("anne")?;
    bert.api("GET", "/farm", &Value::Null)?.json(401)?;
    browser.click("Remove anne")?;
    browser.await_text("is the only administrator")?;
    browser.screenshot("user")?;
    browser.click("Settings")
}

fn manage_tokens(browser: &Browser, visitor: &Caller) -> Result<()> {
    browser.fill("Name of the token", "deploy")?;
    browser.choose("Role of the token", "Control")?;
    browser.click("Create the token")?;
    let token = secret(browser)?;
    let script = visitor.with_token(&token);
    ensure!(script.get("/login")?["role"] == "control");
    if browser.has_control("Copy")? {
        browser.click("Copy")?;
        browser.await_text("Copied.")?;
    }
    browser.screenshot("settings")?;
    browser.click("Settings")?;
    browser.await_no_text(&token)?;
    browser.click("Revoke deploy")?;
    browser.click("Revoke for good")?;
    browser.await_no_text("deploy")?;
    script.api("GET", "/farm", &Value::Null)?.problem(401, "api_token_invalid")
}
