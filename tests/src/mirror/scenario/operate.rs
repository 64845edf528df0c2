//! A mirror is operated through the HTTP API and the forms of the console. The mounts of the guests show where it runs.

use anyhow::{Context, Result, ensure};
use farm_lab::Place;
use farm_lab::machine::{Machine, eventually};
use serde_json::{Value, json};

use super::expect_error;
use crate::mirror::application::DATA;
use crate::mirror::{Application, Engine, Guest, Module, Servers};
use crate::web::{Caller, Reply};

const ONE: Place = Place::Node(1);
const PASSWORD: &str = "correct horse battery";

struct Operator<'a> {
    module: Module<'a>,
    user: Caller<'a>,
}

pub(super) fn run(servers: &Servers, engine: Engine) -> Result<()> {
    // The last administrator cannot be removed, so an earlier run in this lab has left it.
    if !servers.farmctl(ONE, "user list")?.contains("alice") {
        servers.lab.add_user(ONE, "alice", "admin", PASSWORD)?;
    }
    let user = Caller::new(&servers.lab, ONE)?
        .log_in("alice", PASSWORD)?
        .with_header("Sec-Fetch-Site", "same-origin");
    let operator = Operator { module: Module::define(servers, Application::Ledger, engine)?, user };
    operator.module.start()?;
    operator.observe()?;
    operator.move_without_loss()?;
    operator.force()?;
    operator.module.remove()
}

impl Operator<'_> {
    fn observe(&self) -> Result<()> {
        self.farmctl_says("status", "up, mirrored")?;
        self.farmctl_says("firewall check --module ledger", "saddr 10.77.0.12 tcp dport { 7700, 7701 }")?;
        self.farmctl_says("preview stop ledger --node node1", "100.0% of the clients would move")?;
        let restart = self.module.servers.farmctl(ONE, "preview restart ledger --node node1");
        expect_error(restart, &["no longer be served"])?;
        contains(&self.user.api("POST", "/examinations", &Value::Null)?.text(), "node2 could take over")?;
        contains(&self.page("/metrics")?, "farm_mirror_copies{module=\"ledger\"} 2")?;
        self.submit("verify", "", 303)?;
        eventually("the verification ends", || {
            contains(&self.page("/modules/ledger")?, "Both copies were equal")
        })
    }

    fn move_without_loss(&self) -> Result<()> {
        let [one, two] = &self.module.servers.guests;
        ensure!(self.post("swap?dry_run=true", &Value::Null)?.json(202)?["to"] == "node2");
        self.module.command(one, "restart --wait")?;
        self.runs_on(one)?;
        contains(&self.page("/modules/ledger/primary/node2")?, "stops on node1 and starts on node2")?;
        self.submit("primary/node2", "", 303)?;
        self.runs_on(two)?;
        self.farmctl_says("node drain node2", "is drained")?;
        self.runs_on(one)?;
        self.post("swap", &Value::Null)?.problem(409, "mirror_not_ready")?;
        self.module.servers.farmctl(ONE, "node maintenance off node2").map(drop)
    }

    fn force(&self) -> Result<()> {
        let [one, two] = &self.module.servers.guests;
        self.module.command(one, "stop --node node2 --wait")?;
        self.module.await_place(one, "alone")?;
        self.farmctl_says("status", "mirror_degraded")?;
        expect_error(self.module.servers.farmctl(ONE, "cluster check"), &["no up-to-date secondary"])?;
        self.module.command(one, "stop --wait")?;
        expect_error(self.module.command(one, "start --node node2 --wait"), &["node1 has newer data"])?;
        expect_error(self.module.command(one, "remove"), &["module_runs"])?;

        let node2 = json!({ "node": "node2" });
        self.post("prim", &node2)?.problem(409, "mirror_data_loss")?;
        self.post("force", &node2)?.problem(409, "not_confirmed")?;
        self.post("force", &json!({ "node": "node2", "generation": "0-1" }))?
            .problem(409, "not_confirmed")?;
        let plan = self.post("force?dry_run=true", &node2)?.json(202)?;
        let generation = plan["generation"].as_str().context("a generation")?;
        contains(&self.page("/modules/ledger/primary/node2")?, "node1 has acknowledged since")?;
        self.submit("primary/node2", &format!("generation={generation}"), 409)?;
        ensure!(self.user.get("/modules/ledger/status")?["mirror"]["primary"] == "node1");
        self.submit("primary/node2", &format!("generation={generation}&confirmed=on"), 303)?;
        self.module.command(one, "start")?;
        self.runs_on(two)?;
        contains(&self.page("/modules/ledger")?, "An earlier copy is kept on node1")
    }

    fn runs_on(&self, guest: &Guest) -> Result<()> {
        eventually("the volume is mounted", || guest.run(&format!("mountpoint {DATA}")))?;
        eventually("the mirror is redundant", || self.farmctl_says("status", "up, mirrored"))
    }

    fn farmctl_says(&self, arguments: &str, part: &str) -> Result<()> {
        contains(&self.module.servers.farmctl(ONE, arguments)?, part)
    }

    fn post(&self, action: &str, body: &Value) -> Result<Reply> {
        self.user.api("POST", &format!("/modules/ledger/{action}"), body)
    }

    fn page(&self, path: &str) -> Result<String> {
        Ok(self.user.send("GET", path, b"")?.text())
    }

    fn submit(&self, page: &str, form: &str, status: u16) -> Result<()> {
        let reply = self.user.send("POST", &format!("/modules/ledger/{page}"), form.as_bytes())?;
        ensure!(reply.status == status, "expected {status} for {reply}");
        Ok(())
    }
}

fn contains(text: &str, part: &str) -> Result<()> {
    ensure!(text.contains(part), "expected {part:?} in: {text}");
    Ok(())
}
