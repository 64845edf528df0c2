//! The answer to an update of a module agrees with what the cluster has stored.

use anyhow::{Result, ensure};
use farm_lab::{Mode, Place};
use farm_tests::farm::Farm;
use serde_json::Value;

use super::modules::upload;
use super::{ONE, with_role};

const SHOP: &str = "/modules/shop";

/// The concurrent copies meet what a daemon meets when it proposes again: the same files, stored after its own check.
#[test]
fn a_repeated_update_is_no_conflict() -> Result<()> {
    let farm = Farm::of("api-repeat", 1, |spec| spec)?;
    let admin = with_role(&farm, "admin")?;
    let created = admin.api("PUT", SHOP, &upload("echo first"))?;
    let editor = admin.with_header("If-Match", created.header("etag"));
    let update = || Ok(editor.api("PUT", SHOP, &upload("echo second"))?.json(200)?["revision"].take());
    let mut revisions = std::thread::scope(|scope| {
        let copies = [(); 4].map(|()| scope.spawn(update));
        copies.into_iter().map(|copy| copy.join().expect("no panic")).collect::<Result<Vec<Value>>>()
    })?;
    revisions.push(update()?);
    let stored = admin.get("/modules/shop/versions")?["revisions"].take();
    ensure!(stored.as_array().map(Vec::len) == Some(2), "{stored}");
    ensure!(revisions.iter().all(|revision| *revision == stored[1]["number"]), "{revisions:?}, {stored}");
    editor.api("PUT", SHOP, &upload("echo third"))?.problem(412, "revision_conflict")?;
    admin.with_header("If-Match", "*").api("PUT", SHOP, &upload("echo third"))?.json(200)?;
    editor.api("PUT", SHOP, &upload("echo second"))?.problem(412, "revision_conflict")
}

#[test]
#[ignore = "slow"]
fn a_node_that_is_cut_off_does_not_call_its_stale_copy_current() -> Result<()> {
    let farm = Farm::up("api-stale", Mode::Directed)?;
    let admin = with_role(&farm, "admin")?;
    admin.api("PUT", SHOP, &upload("echo first"))?.json(200)?;
    let directory = tempfile::tempdir()?;
    let files = directory.path().join("shop").display().to_string();
    farm.farmctl(ONE, &["module", "export", "shop", &files])?;
    let (three, apply) = (Place::Node(3), ["module", "apply", &files]);
    farm.await_applied()?;
    ensure!(farm.farmctl(three, &apply)?.contains("already up to date"));

    farm.cut(three)?;
    farm.await_shared_by(&[ONE, Place::Node(2)])?;
    admin.with_header("If-Match", "*").api("PUT", SHOP, &upload("echo second"))?.json(200)?;
    farm.refuses(three, &apply, "no_leader")
}
