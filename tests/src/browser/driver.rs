//! ChromeDriver on the client machine of a lab, and the W3C WebDriver protocol (<https://www.w3.org/TR/webdriver2/>).

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};

use anyhow::{Context, Result, bail};
use farm_lab::{Lab, Place, shell};
use serde_json::{Value, json};

use crate::farm::LIMIT;

/// A lab may have several browsers.
static NEXT_PORT: AtomicU16 = AtomicU16::new(9515);

/// One session. The driver and its browser end with the value.
pub(super) struct Driver<'a> {
    lab: &'a Lab,
    process: Child,
    port: u16,
    session: String,
}

impl<'a> Driver<'a> {
    /// The browser keeps all its files in `home`.
    pub(super) fn start(lab: &'a Lab, home: &Path, capabilities: &Value) -> Result<Self> {
        let port = NEXT_PORT.fetch_add(1, Ordering::Relaxed);
        let mut command = lab.command(Place::Client, "setpriv")?;
        // As root, Chromium would raise its priority above that of the daemons.
        command.args(["--bounding-set=-sys_nice", "chromedriver"]);
        command.arg(format!("--port={port}")).envs([("HOME", home), ("TMPDIR", home)]);
        let process = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let process = process.context("cannot start setpriv")?;
        let mut driver = Self { lab, process, port, session: String::new() };
        shell::await_value("chromedriver answers (scripts/setup.sh installs it)", LIMIT, || {
            Ok(driver.get("/status").ok())
        })?;
        let created = driver.post("/session", json!({ "capabilities": { "alwaysMatch": capabilities } }))?;
        driver.session = format!("/session/{}", created["sessionId"].as_str().context("a session")?);
        Ok(driver)
    }

    pub(super) fn get(&self, path: &str) -> Result<Value> {
        self.request("GET", path, "")
    }

    pub(super) fn post(&self, path: &str, body: Value) -> Result<Value> {
        self.request("POST", path, &body.to_string())
    }

    pub(super) fn delete(&self, path: &str) -> Result<Value> {
        self.request("DELETE", path, "")
    }

    /// Sends a command to an element that a script has returned.
    pub(super) fn element(&self, element: &Value, command: &str, body: Value) -> Result<()> {
        let id = element.as_object().and_then(|reference| reference.values().next()?.as_str());
        self.post(&format!("/element/{}/{command}", id.context("no such element")?), body).map(drop)
    }

    /// Calls the Chrome DevTools Protocol.
    pub(super) fn devtools(&self, command: &str, parameters: Value) -> Result<()> {
        self.post("/goog/cdp/execute", json!({ "cmd": command, "params": parameters })).map(drop)
    }

    fn request(&self, method: &str, path: &str, body: &str) -> Result<Value> {
        let address = (Ipv4Addr::LOCALHOST, self.port);
        let mut stream = self.lab.namespace(Place::Client).run(|| Ok(TcpStream::connect(address)?))?;
        stream.set_read_timeout(Some(LIMIT))?;
        let (session, length) = (&self.session, body.len());
        let head = format!(
            "{method} {session}{path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n"
        );
        stream.write_all((head + body).as_bytes())?;
        let mut answer = read_response(BufReader::new(stream)).with_context(|| format!("{method} {path}"))?;
        if answer["value"]["error"].is_string() {
            bail!("{path}: {}", answer["value"]["message"]);
        }
        Ok(answer["value"].take())
    }
}

fn read_response(mut reader: impl BufRead) -> Result<Value> {
    let mut length = 0;
    for line in reader.by_ref().lines() {
        let line = line?.to_ascii_lowercase();
        if line.is_empty() {
            break;
        }
        if let Some(value) = line.strip_prefix("content-length:") {
            length = value.trim().parse()?;
        }
    }
    let mut body = Vec::new();
    reader.take(length).read_to_end(&mut body)?;
    Ok(serde_json::from_slice(&body)?)
}

impl Drop for Driver<'_> {
    fn drop(&mut self) {
        // An error means that the browser or the driver has already ended.
        let _ = self.delete("");
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
