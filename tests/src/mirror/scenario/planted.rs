//! Shows that the judge can fail, with ledgers that run without a mirror.

use std::time::Instant;

use anyhow::Result;
use farm_lab::machine::{Machine, eventually};

use super::expect_error;
use crate::mirror::application::DATA;
use crate::mirror::{Application, Guest, Judge, Servers};

pub(super) fn run(servers: &Servers) -> Result<()> {
    let [one, two] = &servers.guests;
    Application::Ledger.prepare(servers)?;
    let judge =
        Judge::start(Application::Ledger.client()?, servers.direct_route(one), &[servers.direct_route(two)]);
    let start = |guest: &Guest| guest.run("systemctl start application");
    let write = || judge.await_write(&[one.place], Instant::now());
    start(one)?;
    write()?;

    one.disk.ignore_flushes();
    write()?;
    judge.check()?;
    one.power_off()?;
    one.power_on()?;
    start(one)?;
    expect_error(judge.check(), &["acknowledged writes are lost"])?;

    write()?;
    start(two)?;
    eventually("the judge sees both", || expect_error(judge.check(), &["two primaries"]))?;
    servers.on_both(|guest| guest.run(&format!("systemctl stop application; rm -r {DATA}")))
}
