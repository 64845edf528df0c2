//! The console in a real browser, against real daemons.

mod admin;
mod editor;
mod interrupted;
mod operate;
mod pictures;
mod updates;

use anyhow::Result;
use farm_lab::{Lab, Place};
use farm_tests::browser::{Browser, Options};
use farm_tests::web::{Caller, HTTP_PORT};

const PASSWORD: &str = "première phrase";

pub(crate) fn address(node: Place, path: &str) -> String {
    format!("https://{}:{HTTP_PORT}{path}", node.address())
}

pub(crate) fn add_user(lab: &Lab, name: &str, role: &str) -> Result<()> {
    lab.add_user(Place::Node(1), name, role, PASSWORD)
}

/// A new browser that shows the overview of `node`.
pub(crate) fn logged_in<'a>(lab: &'a Lab, node: Place, user: &str, options: Options) -> Result<Browser<'a>> {
    // Waits for the final certificate, because Chromium drops its requests when that changes.
    Caller::new(lab, node)?;
    let browser = Browser::start(lab, options)?;
    browser.open(&address(node, "/login"))?;
    log_in(&browser, user).map(|()| browser)
}

/// Fills in the login page, or the login above a page.
fn log_in(browser: &Browser, user: &str) -> Result<()> {
    const FORM: &str = "document.querySelector('form[action^=\"/login\"]')";
    browser.await_true("the login appears", FORM)?;
    let [name, password, button] = match browser.run("return document.documentElement.lang")?.as_str() {
        Some("fr") => ["Nom d’utilisateur", "Mot de passe", "Se connecter"],
        _ => ["User name", "Password", "Log in"],
    };
    browser.fill(name, user)?;
    browser.fill(password, PASSWORD)?;
    browser.click(button)?;
    browser.await_true("the login is accepted", &format!("isSettled() && !{FORM}"))
}
