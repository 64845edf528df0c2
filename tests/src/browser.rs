//! A headless Chromium on the client machine of a lab. It uses pages as a person does: it finds controls by their names, and
//! waits for them to appear.
//!
//! Every method fails if the browser does not answer, or if what it waits for does not happen within [`LIMIT`].

mod driver;

use std::cell::Cell;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use driver::Driver;
use farm_lab::{Lab, shell};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::farm::LIMIT;

const FUNCTIONS: &str = include_str!("browser/page.js");
const SCREENSHOTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/console");
/// Width and height in CSS pixels. WCAG 2.2 (1.4.10) requires pages to fit this width.
const PHONE: (u64, u64) = (320, 640);
const DESKTOP: (u64, u64) = (1200, 800);
/// Presses of Tab within which every control must be reached.
const TABS_MAX: usize = 150;
/// WebDriver's codes for keys.
const TAB: &str = "\u{e004}";
const ENTER: &str = "\u{e007}";
const ARROW_DOWN: &str = "\u{e015}";
const SELECT_ALL_AND_DELETE: &str = "\u{e009}a\u{e000}\u{e003}";

/// How a browser differs from an English one on a desktop.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// It prefers French.
    pub french: bool,
    /// It is 320 pixels wide.
    pub phone: bool,
    /// It prefers the dark theme.
    pub dark: bool,
    /// Pages may not run scripts.
    pub no_script: bool,
    /// Controls are reached with Tab, and used with Enter or Space.
    pub keyboard: bool,
}

/// The most that a flow may take.
#[derive(Clone, Copy, Debug)]
pub struct Goal {
    /// Clicks on links, buttons and boxes.
    pub clicks: u32,
    /// Values that are typed or chosen.
    pub fields: u32,
    /// Its time, without that of audits and screenshots.
    pub seconds: u64,
}

/// A browser. It ends with the value.
pub struct Browser<'a> {
    driver: Driver<'a>,
    home: TempDir,
    options: Options,
    clicks: Cell<u32>,
    fields: Cell<u32>,
    untimed: Cell<Duration>,
}

impl<'a> Browser<'a> {
    /// Starts one with an empty profile.
    pub fn start(lab: &'a Lab, options: Options) -> Result<Self> {
        let home = tempfile::tempdir()?;
        let language = format!("--accept-lang={}", if options.french { "fr-FR,fr" } else { "en-US,en" });
        let capabilities = json!({
            // Chromium does not know the authority of the lab's farm. The tests with curl verify the certificates.
            "acceptInsecureCerts": true,
            "goog:loggingPrefs": { "browser": "SEVERE" },
            "goog:chromeOptions": {
                // The sandbox does not work for root. The browser can reach only the lab, which has no name server.
                "args": [
                    "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--hide-scrollbars", language,
                    "--disable-features=RenderDocument,SpareRendererForSitePerProcess,WebUIOmniboxPopup,WebUIOmniboxAimPopup",
                    "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 10.*",
                ],
                "prefs": {
                    "credentials_enable_service": false,
                    "profile.managed_default_content_settings.javascript": if options.no_script { 2 } else { 1 },
                },
            },
        });
        let driver = Driver::start(lab, home.path(), &capabilities)?;
        let browser =
            Self { driver, home, options, clicks: 0.into(), fields: 0.into(), untimed: Cell::default() };
        browser.set_up_tab().map(|()| browser)
    }

    /// Goes to a page.
    pub fn open(&self, url: &str) -> Result<()> {
        self.driver.post("/url", json!({ "url": url })).map(drop)
    }

    /// Loads the page again.
    pub fn reload(&self) -> Result<()> {
        self.driver.post("/refresh", json!({})).map(drop)
    }

    /// Continues in the other one of two tabs.
    pub fn switch_to_new_tab(&self) -> Result<()> {
        let current = self.driver.get("/window")?;
        let handle = self.await_some("another tab opens", || {
            let handles: Vec<Value> = serde_json::from_value(self.driver.get("/window/handles")?)?;
            Ok(handles.into_iter().rfind(|handle| *handle != current))
        })?;
        self.driver.post("/window", json!({ "handle": handle }))?;
        self.set_up_tab()
    }

    /// Closes the other one of two tabs.
    pub fn close_old_tab(&self) -> Result<()> {
        let current = self.driver.get("/window")?;
        self.switch_to_new_tab()?;
        self.driver.delete("/window")?;
        self.driver.post("/window", json!({ "handle": current })).map(drop)
    }

    /// Uses the first link, button or box with this name.
    pub fn click(&self, name: &str) -> Result<()> {
        self.find("CLICKABLE", name)?;
        self.audit()?;
        let control = self.find("CLICKABLE", name)?;
        self.clicks.update(|clicks| clicks + 1);
        if !self.options.keyboard {
            return self
                .driver
                .element(&control, "click", json!({}))
                .with_context(|| format!("a click on {name:?}"));
        }
        self.tab_to(&control).with_context(|| name.to_owned())?;
        self.press(if self.call("arguments[0].matches('input')", &[control])? == true { " " } else { ENTER })
    }

    /// Replaces the text of the field with this label.
    pub fn fill(&self, label: &str, text: &str) -> Result<()> {
        self.type_more(label, &format!("{SELECT_ALL_AND_DELETE}{text}"))
    }

    /// Types into the field with this label: at its cursor if it has the focus, otherwise at its end.
    pub fn type_more(&self, label: &str, text: &str) -> Result<()> {
        self.driver.element(&self.enter_field(label)?, "value", json!({ "text": text }))
    }

    /// Chooses an option of the list with this label.
    pub fn choose(&self, label: &str, option: &str) -> Result<()> {
        let found = self.call("pick(...arguments)", &[self.enter_field(label)?, option.into()])?;
        ensure!(found == true, "{label:?} has no option {option:?}");
        Ok(())
    }

    /// The value of the field with this label.
    pub fn value(&self, label: &str) -> Result<String> {
        Ok(serde_json::from_value(self.call("arguments[0].value", &[self.find("FIELDS", label)?])?)?)
    }

    /// Whether the page offers a control with this name.
    pub fn has_control(&self, name: &str) -> Result<bool> {
        self.await_true("the page is loaded", "isSettled()")?;
        Ok(!self.call("find(`${FIELDS}, ${CLICKABLE}`, arguments[0])", &[name.into()])?.is_null())
    }

    /// Whether all of a control is visible at the top of the page, in a window of this width and height.
    pub fn is_in_view(&self, name: &str, size: (u64, u64)) -> Result<bool> {
        let control = self.find("CLICKABLE", name)?;
        Ok(self.with_size(size, || self.call("isInView(arguments[0])", &[control]))? == true)
    }

    /// Clicks on a control, and returns the file that the browser then saves.
    pub fn download(&self, name: &str) -> Result<Vec<u8>> {
        let directory = tempfile::tempdir_in(&self.home)?;
        self.driver.devtools(
            "Browser.setDownloadBehavior",
            json!({ "behavior": "allow", "downloadPath": directory.path() }),
        )?;
        self.click(name)?;
        self.await_some("the download is complete", || {
            let names =
                fs::read_dir(&directory)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
            let complete = names.filter(|name| !name.starts_with('.') && !name.ends_with(".crdownload"));
            Ok(complete
                .filter_map(|name| fs::read(directory.path().join(name)).ok())
                .find(|content| !content.is_empty()))
        })
    }

    /// The visible text, with single ordinary spaces between words.
    pub fn text(&self) -> Result<String> {
        Ok(serde_json::from_value(self.call("tidy(document.body?.innerText)", &[])?)?)
    }

    /// Waits until the page shows this text.
    pub fn await_text(&self, text: &str) -> Result<()> {
        self.await_true(
            &format!("the page shows {text:?}"),
            &format!("isSettled() && shows({})", json!(text)),
        )
    }

    /// Waits until the page does not show this text.
    pub fn await_no_text(&self, text: &str) -> Result<()> {
        self.await_true(&format!("{text:?} disappears"), &format!("isSettled() && !shows({})", json!(text)))
    }

    /// Waits until this expression is true in the page.
    pub fn await_true(&self, what: &str, expression: &str) -> Result<()> {
        self.await_some(what, || Ok((self.call(&format!("!!({expression})"), &[])? == true).then_some(())))
    }

    /// Runs a script in the page, and returns its result.
    pub fn run(&self, script: &str) -> Result<Value> {
        self.driver.post("/execute/sync", json!({ "script": script, "args": [] }))
    }

    /// Runs the steps of a flow, prints what they took, and keeps a screenshot of the end. Fails if they miss the goal.
    /// The time counts only with `FARM_TIMED=1`, because other tests share the processors.
    pub fn flow<T>(&self, name: &str, goal: Goal, steps: impl FnOnce() -> Result<T>) -> Result<T> {
        let (began, clicks, fields, untimed) =
            (Instant::now(), self.clicks.get(), self.fields.get(), self.untimed.get());
        let result = steps().with_context(|| format!("in the flow {name:?}"));
        let time = began.elapsed() - (self.untimed.get() - untimed);
        let (clicks, fields) = (self.clicks.get() - clicks, self.fields.get() - fields);
        let audited = self.screenshot(name);
        let (value, report) = (result?, format!("flow {name}: {clicks} clicks, {fields} fields, {time:.1?}"));
        println!("{report}");
        let in_time = time <= Duration::from_secs(goal.seconds) || std::env::var_os("FARM_TIMED").is_none();
        ensure!(clicks <= goal.clicks && fields <= goal.fields && in_time, "{report}; {goal:?}");
        audited.map(|()| value)
    }

    /// Saves the whole page as `target/console/NAME.png`, and audits it.
    pub fn screenshot(&self, name: &str) -> Result<()> {
        let height = self.call("document.documentElement.scrollHeight", &[])?.as_u64().context("a height")?;
        let image =
            self.with_size((self.size().0, height.min(4 * DESKTOP.1)), || self.driver.get("/screenshot"))?;
        let encoded = self.home.path().join("screenshot");
        fs::write(&encoded, image.as_str().context("an image")?)?;
        fs::create_dir_all(SCREENSHOTS)?;
        let file = File::create(Path::new(SCREENSHOTS).join(name.replace([' ', '/'], "-") + ".png"))?;
        ensure!(Command::new("base64").arg("--decode").arg(encoded).stdout(file).status()?.success());
        self.audit()
    }

    /// Fails on a CSP violation or a script error since the last audit, a request to another host, a control without a
    /// name, and horizontal scrolling on a phone.
    pub fn audit(&self) -> Result<()> {
        let (faults, log) = self.with_size(PHONE, || {
            Ok((self.call("faults()", &[])?, self.driver.post("/se/log", json!({ "type": "browser" }))?))
        })?;
        // Refused forms and dead servers are logged as network errors.
        let errors = log.as_array().into_iter().flatten().filter(|entry| {
            entry["source"] != "network"
                || entry["message"]
                    .as_str()
                    .is_some_and(|text| text.contains("/assets/") && text.contains("404"))
        });
        let all: Vec<_> =
            errors.map(|entry| &entry["message"]).chain(faults.as_array().into_iter().flatten()).collect();
        ensure!(all.is_empty(), "{}: {all:#?}", self.driver.get("/url")?);
        Ok(())
    }

    fn set_up_tab(&self) -> Result<()> {
        let scheme = json!({ "name": "prefers-color-scheme", "value": if self.options.dark { "dark" } else { "light" } });
        self.driver.devtools("Emulation.setEmulatedMedia", json!({ "features": [scheme] }))?;
        self.driver
            .devtools("Emulation.setTouchEmulationEnabled", json!({ "enabled": self.options.phone }))?;
        self.resize(self.size())
    }

    fn size(&self) -> (u64, u64) {
        if self.options.phone { PHONE } else { DESKTOP }
    }

    fn resize(&self, (width, height): (u64, u64)) -> Result<()> {
        let metrics = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.driver.devtools("Emulation.setDeviceMetricsOverride", metrics)
    }

    /// Inspects the page at another size. A user does not do that, so the time does not count for a flow.
    fn with_size<T>(&self, size: (u64, u64), inspect: impl FnOnce() -> Result<T>) -> Result<T> {
        let began = Instant::now();
        self.resize(size)?;
        let result = inspect();
        self.resize(self.size())?;
        self.untimed.update(|time| time + began.elapsed());
        result
    }

    /// Evaluates an expression that may use [`FUNCTIONS`].
    fn call(&self, expression: &str, arguments: &[Value]) -> Result<Value> {
        self.driver.post(
            "/execute/sync",
            json!({ "script": format!("{FUNCTIONS} return {expression}"), "args": arguments }),
        )
    }

    /// A probe fails while the browser changes pages, so an error counts only if it is the last result.
    fn await_some<T>(&self, what: &str, probe: impl Fn() -> Result<Option<T>>) -> Result<T> {
        let found = shell::await_value(what, LIMIT, || Ok(probe().ok().flatten()));
        found.with_context(|| {
            format!("the page shows {:?}; errors: {:?}", self.text(), [probe().err(), self.audit().err()])
        })
    }

    fn find(&self, selector: &str, name: &str) -> Result<Value> {
        self.await_some(&format!("the page offers {name:?}"), || {
            Ok(Some(self.call(&format!("find({selector}, arguments[0])"), &[name.into()])?)
                .filter(Value::is_object))
        })
    }

    fn enter_field(&self, label: &str) -> Result<Value> {
        let field = self.find("FIELDS", label)?;
        self.fields.update(|fields| fields + 1);
        if self.options.keyboard {
            self.tab_to(&field).with_context(|| label.to_owned())?;
        }
        Ok(field)
    }

    fn tab_to(&self, control: &Value) -> Result<()> {
        for _ in 0..TABS_MAX {
            match self.call("wayTo(arguments[0])", std::slice::from_ref(control))?.as_str() {
                Some("there") => return Ok(()),
                Some("arrow") => self.press(ARROW_DOWN)?,
                _ => self.press(TAB)?,
            }
        }
        bail!("the keyboard does not reach the control")
    }

    fn press(&self, key: &str) -> Result<()> {
        let actions = ["keyDown", "keyUp"].map(|kind| json!({ "type": kind, "value": key }));
        self.driver
            .post("/actions", json!({ "actions": [{ "type": "key", "id": "keyboard", "actions": actions }] }))
            .map(drop)
    }
}
