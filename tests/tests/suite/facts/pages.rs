//! Walks the French console of a farm in trouble, and looks for English.

use anyhow::{Context, Result, ensure};
use farm_lab::Place;
use farm_lab::app::App;
use farm_tests::browser::{Browser, Options};
use farm_tests::farm::Farm;

use super::ONE;
use crate::console::{add_user, address, logged_in};

/// Common words of Farm's English that are neither French nor part of a command.
const ENGLISH: &str = "after and are automatic be because been by cannot does failed for from has have is it its no not of \
                       scheduler that the there this to was were when with";
/// The only foreign text in this test. Nothing else may be left in English, not even in quotation marks.
const SCRIPT_OUTPUT: &str = "the disk is full";
const PAGES: [&str; 15] = [
    "/",
    "/access",
    "/drills",
    "/incidents",
    "/logs",
    "/modules/absent",
    "/modules/small1",
    "/modules/small1/edit",
    "/modules/small1/on/node2",
    "/modules/small1/versions",
    "/servers",
    "/servers/node2",
    "/servers/node3",
    "/servers/node3/remove",
    "/tie-break",
];

/// Also reads the folded parts of the page, but not the files of the module.
fn english_lines(browser: &Browser) -> Result<Vec<String>> {
    let text = browser.run(
        "document.querySelectorAll('details').forEach(part => part.open = true);
         document.querySelectorAll('pre, textarea').forEach(file => file.remove());
         return document.body.innerText",
    )?;
    let text = text.as_str().context("the text of the page")?.replace(SCRIPT_OUTPUT, "");
    let is_english = |word: &str| ENGLISH.split(' ').any(|known| known.eq_ignore_ascii_case(word));
    // Lines of an application log stay as they were written.
    let lines = text.lines().filter(|line| !line.contains("farm: "));
    Ok(lines.filter(|line| line.split_whitespace().any(is_english)).map(String::from).collect())
}

#[test]
#[ignore = "slow"]
fn french_pages_of_a_farm_in_trouble_have_no_english() -> Result<()> {
    let (farm, app) = (Farm::of("con-french", 3, |spec| spec)?, App::small(1)?);
    let broken = app.directory().with_file_name("broken");
    let failure = format!("if [ -d {} ]; then echo {SCRIPT_OUTPUT}; exit 3; fi\nmkdir", broken.display());
    app.edit("bin/start_both", |script| script.replace("mkdir", &failure))?;
    app.run(&farm)?;
    add_user(&farm, "anne", "admin")?;
    let browser = logged_in(&farm, ONE, "anne", Options { french: true, ..Options::default() })?;

    app.beside("broken")?;
    app.die(&farm, Place::Node(2))?;
    browser.await_text("STOP, en panne")?;
    browser.open(&address(ONE, "/doctor"))?;
    browser.click("Examiner la ferme")?;
    browser.await_text("vérifications réussies")?;
    let mut found = english_lines(&browser)?;

    farm.power_off(Place::Node(3))?;
    browser.open(&address(ONE, "/logs"))?;
    for text in ["node3 ne répond pas", "farm: automatic restart", SCRIPT_OUTPUT] {
        browser.await_text(text)?;
    }
    for path in PAGES {
        browser.open(&address(ONE, path))?;
        found.extend(english_lines(&browser)?.iter().map(|line| format!("{path}: {line}")));
    }
    ensure!(found.is_empty(), "{found:#?}");

    browser.open(&address(ONE, "/language?to=en"))?;
    ensure!(!english_lines(&browser)?.is_empty(), "the test does not recognize English");
    Ok(())
}
