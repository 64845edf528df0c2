//! Nodes join by invitation, keep module files from the network and from a witness, and stay out once they are removed.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use farm_lab::witness::BootTime;
use farm_lab::{Mode, Place, shell};
use farm_tests::farm::{Farm, LIMIT, copy};
use farm_tests::load::Load;
use farm_tests::planted::{self, Capture};
use farm_tests::web;

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const THREE: Place = Place::Node(3);
const FOUR: Place = Place::Node(4);
const ALL: [Place; 3] = [ONE, TWO, THREE];
const AT_ONE: &str = "10.77.0.11";
const FIRST: &str = "first-planted-password";
const SECOND: &str = "second-planted-password";

/// Starts `node` like a fresh machine, without a secret file. Returns the path that this file would have.
fn start_fresh(farm: &Farm, node: Place) -> Result<PathBuf> {
    let (config, secret) = (farm.configure(node)?, farm.directory(node)?.join("own-secret"));
    let own = |line: &str| {
        if line.starts_with("secret_file") {
            format!("secret_file = {secret:?}\n")
        } else {
            format!("{line}\n")
        }
    };
    fs::write(&config, fs::read_to_string(&config)?.lines().map(own).collect::<String>())?;
    farm.start_nginx(node)?;
    farm.start_farmd(node).map(|_| secret)
}

/// Runs the line that `node invite` prints on the first server in a shell on `node`. Returns its token.
fn invite_and_paste(farm: &Farm, node: Place) -> Result<String> {
    let printed = farm.farmctl(ONE, &["node", "invite"])?;
    let line = printed.lines().find(|line| line.contains("--token")).context("a line to paste")?;
    shell::run(farm.command(node, "sh")?.args(["-c", line]))?;
    line.split_whitespace().last().map(str::to_owned).context("a token")
}

#[test]
fn invited_nodes_join_once_and_only_servers_see_module_files() -> Result<()> {
    let farm = Farm::unborn_of("invited", |spec| spec.witness())?;
    let secrets = ALL.iter().map(|node| start_fresh(&farm, *node)).collect::<Result<Vec<_>>>()?;
    let mut cable = Capture::start(&farm, ONE)?;
    farm.farmctl(ONE, &["cluster", "init", "--profile", "standard"])?;
    planted::apply(&farm, ONE, FIRST)?;

    let for_witness = farm.invite(ONE, true)?;
    farm.refuses(TWO, &["node", "join", AT_ONE], "secret_missing")?;
    farm.refuses(TWO, &["node", "join", AT_ONE, "--token", &for_witness.token[..40]], "token_mistyped")?;
    farm.refuses(TWO, &["node", "join", AT_ONE, "--token", &for_witness.token], "token_for_witness")?;
    let used = invite_and_paste(&farm, TWO)?;
    farm.refuses(THREE, &["node", "join", AT_ONE, "--token", &used], "token_used")?;
    farm.refuses(THREE, &["node", "join", "10.77.0.12", "--token", &for_witness.token], "wrong_peer")?;
    farm.join_with(THREE, &for_witness)?;
    farm.await_members(ONE, 3)?;
    ensure!(!secrets[1].exists() && !secrets[2].exists(), "an invited node got a secret file");

    planted::await_readable(&farm, TWO, FIRST)?;
    planted::apply(&farm, TWO, SECOND)?;
    planted::await_readable(&farm, ONE, SECOND)?;
    farm.await_applied()?;
    for text in [FIRST, SECOND, &used] {
        ensure!(!cable.has_seen(text)?, "{text} was on the network");
        ensure!(!planted::is_on_disk(&farm, THREE, text)?, "{text} is on the witness");
    }
    farm.refuses(THREE, &["node", "invite"], "witness")?;
    farm.refuses(THREE, &["node", "leave", "node2"], "witness")?;
    ensure!(planted::apply(&farm, THREE, FIRST).is_err_and(|e| e.to_string().contains("[witness]")));

    farm.farmctl(TWO, &["node", "leave"])?;
    farm.await_alone(TWO)?;
    farm.refuses(TWO, &["node", "join", AT_ONE, "--token", &used], "token_used")
}

/// This is also the control for the test above: the same searches find the password while the farm has no keys.
#[test]
fn module_files_are_exposed_until_a_farm_with_a_shared_secret_is_secured() -> Result<()> {
    let farm = Farm::unborn_of("exposed", |spec| spec.witness())?;
    farm.configure(ONE)?;
    let backup = Path::new(env!("CARGO_MANIFEST_DIR")).join("released/218d80b/backup.farm");
    ensure!(farm.restore(ONE, &backup, &["--yes"])?.status.success());
    ALL.iter().try_for_each(|node| farm.power_on(*node))?;
    farm.await_owned_by(&[ONE])?;
    [TWO, THREE].iter().try_for_each(|node| farm.join_without_token(*node, ONE))?;
    farm.await_members(ONE, 3)?;
    let exposure = |password| -> Result<[bool; 2]> {
        let mut cable = Capture::start(&farm, ONE)?;
        planted::apply(&farm, ONE, password)?;
        farm.await_applied()?;
        Ok([cable.has_seen(password)?, planted::is_on_disk(&farm, THREE, password)?])
    };
    assert_eq!(exposure(FIRST)?, [true, true]);
    farm.refuses(ONE, &["cluster", "secure"], "level_not_final")?;
    farm.farmctl(ONE, &["cluster", "finalize"])?;
    farm.refuses(ONE, &["node", "invite"], "secret_in_use")?;
    farm.refuses(ONE, &["node", "leave", "node2", "--now"], "secret_in_use")?;
    farm.refuses(THREE, &["cluster", "secure"], "witness")?;
    farm.farmctl(TWO, &["cluster", "secure"])?;
    planted::await_readable(&farm, ONE, FIRST)?;
    assert_eq!(exposure(SECOND)?, [false, false]);
    planted::await_readable(&farm, TWO, SECOND)
}

#[test]
#[ignore = "slow"]
fn a_script_that_copies_the_secret_still_builds_a_farm() -> Result<()> {
    let farm = Farm::bare("copied-secret", 3)?;
    let secret = start_fresh(&farm, ONE)?;
    farm.farmctl(ONE, &["cluster", "init", "--profile", "standard"])?;
    planted::apply(&farm, ONE, FIRST)?;
    for (node, member) in [(TWO, ONE), (THREE, TWO)] {
        let own = start_fresh(&farm, node)?;
        fs::copy(&secret, &own)?;
        fs::write(&own, "the secret of another farm")?;
        farm.refuses(node, &["node", "join", AT_ONE], "peer_refused")?;
        fs::copy(&secret, &own)?;
        farm.join_without_token(node, member)?;
        planted::await_readable(&farm, node, FIRST)?;
    }
    farm.await_members(ONE, 3)?;
    farm.farmctl(ONE, &["node", "leave", "node3"])?;
    farm.await_alone(THREE)?;
    farm.refuses(THREE, &["node", "join", AT_ONE], "not_invited")
}

#[test]
fn a_script_of_the_first_release_reads_the_farm_that_it_has_built() -> Result<()> {
    let farm = Farm::bare("scripted", 3)?;
    farm.nodes().try_for_each(|node| farm.start_farmd(node).map(drop))?;
    farm.farmctl(ONE, &["cluster", "init", "--profile", "standard"])?;
    assert_eq!(web::ask(&farm, Place::Client, ONE.address().into(), "/metrics")?.code, 401);
    for node in [TWO, THREE] {
        farm.join_without_token(node, ONE)?;
        // Without a wait, as in a script.
        for reached in [node, ONE] {
            for path in ["/metrics", "/api/status"] {
                assert_eq!(
                    web::ask(&farm, Place::Client, reached.address().into(), path)?.code,
                    200,
                    "{path}"
                );
            }
            farm.farmctl(Place::Client, &["--server", &reached.address().to_string(), "cluster", "status"])?;
        }
    }
    let opened = farm.await_event(ONE, "access_opened", 0)?;
    ensure!(opened.text.contains("node2"), "{opened:?}");
    let status: serde_json::Value = farm.farmctl_json(ONE, &["cluster", "status"])?;
    let recommended = status["recommendations"].as_array().context("recommendations")?;
    ensure!(recommended.iter().any(|step| step["code"] == "access_open"), "{status}");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn an_unused_invitation_keeps_a_new_farm_closed() -> Result<()> {
    let farm = Farm::bare("inviting", 2)?;
    farm.nodes().try_for_each(|node| farm.start_farmd(node).map(drop))?;
    farm.farmctl(ONE, &["cluster", "init", "--profile", "standard"])?;
    farm.invite(ONE, false)?;
    farm.terminate_farmd(ONE)?;
    farm.start_farmd(ONE)?;
    farm.await_members(ONE, 1)?;
    farm.join_without_token(TWO, ONE)?;
    assert_eq!(web::ask(&farm, Place::Client, ONE.address().into(), "/metrics")?.code, 401);
    Ok(())
}

/// How often the lease of each of `nodes` has expired.
fn lapses(farm: &Farm, nodes: &[Place]) -> Result<Vec<String>> {
    let of = |node: &Place| {
        let metrics = web::ask_itself(farm, *node, "/metrics")?.body;
        let line = metrics.lines().find(|line| line.starts_with("farm_lease_lapses_total"));
        line.map(str::to_owned).with_context(|| metrics.clone())
    };
    nodes.iter().map(of).collect()
}

/// Removes `node` from `members` with `flags`, and checks that the others keep their leases and replace the data key.
fn remove(farm: &Farm, members: &mut Vec<Place>, node: Place, flags: &[&str]) -> Result<()> {
    members.retain(|member| *member != node);
    let (before, known) = (lapses(farm, members)?, farm.events(members[0])?.len());
    farm.farmctl(members[0], &[&["node", "leave", &node.to_string()], flags].concat())?;
    farm.await_members(members[0], members.len())?;
    farm.await_shared_by(members)?;
    farm.await_event(members[0], "data_key_replaced", known)?;
    let after = lapses(farm, members)?;
    ensure!(after == before, "the removal of {node} cost {members:?} a lease: {before:?}, then {after:?}");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn running_servers_are_removed_down_to_one_and_no_other_lease_lapses() -> Result<()> {
    let farm = Farm::of("removed", 5, |spec| spec.mode(Mode::Flood))?;
    farm.open_access()?;
    let mut members: Vec<Place> = farm.nodes().collect();
    let mut load = Load::start(&farm, Place::Client)?;
    // The last one is the leader of two.
    for (leads, flags) in [(false, &[][..]), (true, &["--now"]), (false, &["--now"]), (true, &["--now"])] {
        let (leader, at) = (farm.leader_among(&members)?, BootTime::now());
        let node = *members.iter().rfind(|node| (**node == leader) == leads).context("two are left")?;
        remove(&farm, &mut members, node, flags)?;
        farm.await_alone(node)?;
        load.await_everybody()?;
        load.expect_filter_gone(node, at);
        members.iter().for_each(|member| load.expect_change(node, *member, at));
    }
    load.upheld(members[0]).map(drop)
}

#[test]
fn a_stolen_server_cannot_return_with_its_disk() -> Result<()> {
    let farm = Farm::up("stolen", Mode::Directed)?;
    farm.open_access()?;
    let (stolen, mut members) = (farm.leader()?, ALL.to_vec());
    farm.power_off(stolen)?;
    let data = farm.directory(stolen)?.join("data");
    let image = data.with_extension("image");
    copy(&data, &image)?;
    farm.await_owned_by(&farm.others(stolen))?;
    remove(&farm, &mut members, stolen, &["--now"])?;
    planted::apply(&farm, members[0], SECOND)?;
    let (before, peer) = (farm.names(members[0])?, members[0].address().to_string());

    farm.power_on(stolen)?;
    farm.await_alone(stolen)?;
    farm.refuses(stolen, &["node", "join", &peer], "not_invited")?;

    // With its key, its roster and the secret file, but no log, it asks like a member whose store was lost.
    farm.kill_farmd(stolen)?;
    fs::remove_dir_all(&data)?;
    copy(&image, &data)?;
    fs::remove_dir_all(data.join("log"))?;
    farm.start_farmd(stolen)?;
    farm.refuses(stolen, &["node", "join", &peer], "not_invited")?;
    ensure!(farm.names(members[0])? == before, "the members have changed");

    farm.join(stolen, members[0])?;
    planted::await_readable(&farm, stolen, SECOND)
}

/// Its generation is higher than that of the farm, which would otherwise make the farm give way.
#[test]
#[ignore = "slow"]
fn a_removed_server_that_was_recovered_alone_does_not_overrule_the_farm() -> Result<()> {
    let farm = Farm::up("usurper", Mode::Directed)?;
    farm.power_off(THREE)?;
    farm.await_owned_by(&[ONE, TWO])?;
    farm.farmctl(ONE, &["node", "leave", "node3", "--now"])?;
    farm.await_members(ONE, 2)?;
    let before = farm.names(ONE)?;
    let config = farm.directory(THREE)?.join("farmd.toml");
    farm.farmctl(THREE, &["recover", "--yes", "--config", &config.to_string_lossy()])?;
    farm.power_on(THREE)?;
    // It calls the overruled nodes before it takes a lease, unless it has learned of its removal by then.
    shell::await_value("it has called the others", LIMIT, || {
        let serves = farm.status(THREE).is_ok_and(|status| status.shared("web", &[THREE]));
        let left = !farm.directory(THREE)?.join("data/node.key").exists();
        Ok((serves || left).then_some(()))
    })?;
    planted::apply(&farm, TWO, FIRST)?;
    ensure!(farm.names(ONE)? == before, "the members have changed");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_server_that_missed_new_members_and_keys_returns_under_an_unknown_leader() -> Result<()> {
    let farm = Farm::bare("missed", 4)?;
    farm.nodes().try_for_each(|node| start_fresh(&farm, node).map(drop))?;
    farm.farmctl(ONE, &["cluster", "init", "--profile", "standard"])?;
    [TWO, THREE].iter().try_for_each(|node| farm.join(*node, ONE))?;
    planted::apply(&farm, ONE, FIRST)?;
    farm.await_members(ONE, 3)?;
    farm.power_off(THREE)?;

    farm.join(FOUR, ONE)?;
    farm.farmctl(TWO, &["node", "leave", "node1"])?;
    farm.await_alone(ONE)?;
    farm.await_event(TWO, "data_key_replaced", 0)?;
    planted::apply(&farm, TWO, SECOND)?;
    // A node in maintenance hands the leadership over.
    farm.farmctl(TWO, &["node", "maintenance", "on", "node2"])?;
    let before = farm.await_status(FOUR, "the new server leads", LIMIT, |s| s.leader() == Some(FOUR))?;
    farm.farmctl(FOUR, &["node", "maintenance", "off", "node2"])?;
    let ids = farm.names(FOUR)?;

    farm.power_on(THREE)?;
    planted::await_readable(&farm, THREE, SECOND)?;
    let after = farm.await_members(THREE, 3)?;
    ensure!(
        after.leader == before.leader && farm.names(THREE)? == ids,
        "it did not simply catch up: {after:?}"
    );
    Ok(())
}
