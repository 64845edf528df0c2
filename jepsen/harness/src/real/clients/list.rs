//! A list of numbers in a file of a module. Clients append to it through the HTTPS API, with `If-Match`.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_lab::witness::BootTime;
use farm_lab::{Lab, Place};
use farm_tests::web::Caller;
use serde_json::{Value, json};

use crate::real::history::{Change, Outcome, Period};

const PATH: &str = "/modules/list";
const FILE: &str = "numbers";
const DEFINITION: &str = r#"kind = "farm"
vip = [{ address = "10.77.0.102" }]
service = [{ protocol = "tcp", port = 80 }]
"#;
/// Shorter than many faults, so that clients give up on changes that may still be applied.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Milliseconds between two changes of one client.
const PAUSE_MS: std::ops::Range<u64> = 200..1_400;

/// The list, and the record of all attempts to change it.
pub struct List<'a> {
    callers: BTreeMap<Place, Caller<'a>>,
    next: AtomicU32,
    changes: Mutex<Vec<Change>>,
}

impl<'a> List<'a> {
    /// Creates an empty list.
    pub fn create(lab: &'a Lab) -> Result<Self> {
        let first = Place::Node(1);
        let token = lab.create_token(first, "chaos", "admin")?;
        let caller = |node| Caller::new(lab, node).map(|caller| caller.with_token(&token));
        caller(first)?.api("PUT", PATH, &upload(&[]))?.json(200)?;
        let callers = lab.servers().map(|node| Ok((node, caller(node)?.with_timeout(TIMEOUT))));
        Ok(Self {
            callers: callers.collect::<Result<_>>()?,
            next: AtomicU32::new(1),
            changes: Mutex::default(),
        })
    }

    /// Appends through random nodes until `stop` is set.
    pub fn edit(&self, mut rng: fastrand::Rng, stop: &AtomicBool) {
        while !stop.load(Ordering::Relaxed) {
            // If the list cannot be read, no change is attempted.
            let _ = rng.choice(self.callers.keys()).map(|node| self.append(*node));
            sleep(Duration::from_millis(rng.u64(PAUSE_MS)));
        }
    }

    /// Appends through `node`, and returns the number if that was acknowledged.
    pub fn append(&self, node: Place) -> Result<u32> {
        let (revision, read) = self.read_revision(node)?;
        let (appended, began) = (self.next.fetch_add(1, Ordering::Relaxed), BootTime::now());
        let outcome = self.write(node, revision, &[&read[..], &[appended]].concat());
        let change = Change { node, period: Period::since(began), read, appended, outcome: outcome.clone() };
        self.changes.lock().expect("no thread panics with the lock").push(change);
        ensure!(outcome == Outcome::Applied, "a change through {node} ended as {outcome:?}");
        Ok(appended)
    }

    /// The list as `node` has it.
    pub fn read(&self, node: Place) -> Result<Vec<u32>> {
        self.read_revision(node).map(|(_, list)| list)
    }

    /// All attempts so far.
    pub fn changes(&self) -> Vec<Change> {
        self.changes.lock().expect("no thread panics with the lock").clone()
    }

    fn read_revision(&self, node: Place) -> Result<(u64, Vec<u32>)> {
        let module = self.callers[&node].get(PATH)?;
        let file =
            module["files"].as_array().and_then(|files| files.iter().find(|file| file["path"] == FILE));
        let content = file.and_then(|file| file["content"].as_str()).context("the module has no list")?;
        Ok((
            module["revision"].as_u64().context("the module has no revision")?,
            serde_json::from_str(content)?,
        ))
    }

    fn write(&self, node: Place, revision: u64, list: &[u32]) -> Outcome {
        let caller = self.callers[&node].with_header("If-Match", &revision.to_string());
        match caller.api("PUT", PATH, &upload(list)) {
            Ok(reply) if reply.status == 200 => Outcome::Applied,
            Ok(reply) if (400..500).contains(&reply.status) => Outcome::Refused(reply.code()),
            Ok(_) | Err(_) => Outcome::Unknown,
        }
    }
}

fn upload(list: &[u32]) -> Value {
    let file = |path: &str, content: &str| json!({ "path": path, "content": content });
    json!({ "files": [file("module.toml", DEFINITION), file(FILE, &json!(list).to_string())] })
}
