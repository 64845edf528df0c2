//! Setting up and administering a farm.

mod access;
mod first_visit;
mod servers;

use anyhow::{Context, Result};
use farm_lab::Place;
use farm_tests::browser::Browser;

const BOTH: [Place; 2] = [Place::Node(1), Place::Node(2)];
const ONE: Place = BOTH[0];
const TWO: Place = BOTH[1];
const THREE: Place = Place::Node(3);

/// The invitation or the token that the page shows.
fn secret(browser: &Browser) -> Result<String> {
    const VALUE: &str = "document.querySelector('[data-copy] pre')";
    browser.await_true("the page shows a value to copy", &format!("isSettled() && {VALUE}"))?;
    Ok(browser.run(&format!("return {VALUE}.innerText"))?.as_str().context("a text")?.into())
}
