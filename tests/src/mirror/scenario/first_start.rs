//! The first start of a mirror: the choice between two copies, and the first resynchronization.

use anyhow::{Context, Result, ensure};
use farm_lab::machine::{Machine, eventually};

use super::expect_error;
use crate::mirror::application::DATA;
use crate::mirror::{Application, Engine, Fault, Mirror, Module, Servers};

const PGBENCH: &str =
    "PGSSLMODE=disable PGUSER=postgres PGDATABASE=postgres /usr/lib/postgresql/*/bin/pgbench";

pub(super) fn old_data(servers: &Servers, engine: Engine) -> Result<()> {
    let [one, two] = &servers.guests;
    let mirror = Mirror::start(Module::define(servers, Application::Ledger, engine)?)?;
    Fault::Swap.inject(&mirror)?;
    mirror.module.command(two, "stop --node node1 --wait")?;
    let last = mirror.await_service(&[two])?.entry;
    let Mirror { module, judge } = mirror;
    drop(judge);
    let again = Module { servers, name: module.name.clone(), application: module.application };
    module.remove()?;
    one.run(&format!("echo >{DATA}/touched"))?;

    eventually("the mirror is applied again", || again.command(one, "apply"))?;
    let shown = ["from before a removed mirror", "node1 has", "node2 has", "last changed at"];
    expect_error(again.command(one, "prim node1 --wait"), &shown)?;
    expect_error(again.command(one, "prim node1 --force"), &shown)?;
    let chosen = again.command(one, "prim node2 --wait")?;
    ensure!(chosen.matches("last changed at").count() == 2, "{chosen}");
    two.run(&format!("grep -q {last} {DATA}/ledger"))?;
    again.command(one, "start --wait")?;
    again.await_redundancy()?;
    again.remove()
}

/// PostgreSQL has the timeout of its template, and is busy while the secondary gets its first copy.
pub(super) fn busy_resync(servers: &Servers, engine: Engine) -> Result<()> {
    let (one, application) = (&servers.guests[0], Application::Postgresql);
    let module = Module::define(servers, application, engine)?;
    module.edit(|text| text.replace("timeout = '60s' # ", "timeout = "))?;
    module.set("size", "'1GiB'")?;
    module.command(one, "apply")?;
    module.command(one, "prim node1 --force --yes --wait")?;
    let host = application.virtual_ip();
    let pgbench = |options: &str| servers.run_client(&format!("{PGBENCH} --host {host} {options}"));
    let rate = || {
        let report = pgbench("--no-vacuum --builtin simple-update --time 20 --client 4")?;
        let rate = report.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next());
        rate.and_then(|rate| rate.parse::<f64>().ok()).with_context(|| format!("no rate in: {report}"))
    };
    eventually("the database is served", || pgbench("--initialize"))?;
    let (alone, server) = (rate()?, one.run("pgrep -xo postgres")?);

    module.command(one, "start")?;
    eventually("the resynchronization begins", || {
        let life = module.life(one)?;
        ensure!(life["replica"]["resync"].is_object(), "{life}");
        Ok(())
    })?;
    // pgbench fails if its connections are cut.
    let busy = rate()?;
    println!("    {busy:.0} transactions a second during the resynchronization, {alone:.0} before it");
    module.await_redundancy()?;
    ensure!(one.run("pgrep -xo postgres")? == server, "the database was restarted");
    module.remove()
}
