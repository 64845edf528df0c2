//! Users, tokens and access. The API confirms each change.

use anyhow::{Result, ensure};
use farm_tests::browser::{Browser, Options};
use farm_tests::farm::Farm;
use farm_tests::web::Caller;
use serde_json::Value;

use super::{ONE, secret};
use crate::console::{PASSWORD, add_user, logged_in};

const NEW_PASSWORD: &str = " <another> & longer ";

#[test]
fn access_is_managed_with_the_keyboard() -> Result<()> {
    manage_access("con-users", Options { keyboard: true, ..Options::default() })
}

#[test]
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
    ensure!(browser.download("Download the certificate")? == std::fs::read(farm.authority(ONE)?)?);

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
    visitor.log_in("anne", NEW_PASSWORD).map(drop)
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
