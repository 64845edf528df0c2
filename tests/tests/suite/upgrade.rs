//! A rolling upgrade under load is invisible to clients. New features are used once all members support them.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use farm_lab::witness::Verdict;
use farm_lab::{FIRST_VIP, Mode, Place, Spec, Status, binaries, shell};
use farm_tests::farm::{Farm, LIMIT, Service};
use farm_tests::load::{Load, Seen};
use farm_tests::planted;
use farm_tests::talk::{Servers, Talk, Talking};

const ALL: [Place; 3] = [Place::Node(1), Place::Node(2), Place::Node(3)];
const ONE: Place = ALL[0];
const WITNESS: Place = Place::Node(4);
const PASSWORD: &str = "planted-in-the-release";
const LEVEL: u32 = farm_core::apply::LEVEL.0;

/// Installs another build on `node` and lets its daemon become it.
fn upgrade(farm: &Farm, node: Place, build: &Path) -> Result<()> {
    farm.install_farmd(node, build)?;
    farm.farmctl(node, &["node", "restart"]).map(drop)
}

fn levels(status: &Status) -> Vec<u32> {
    status.nodes.iter().map(|n| n.feature_level).collect()
}

fn unnoticed(seen: &Seen) -> Result<()> {
    ensure!(seen.verdict() == Verdict::Upheld, "{:?}", seen.verdict());
    ensure!(seen.unanswered().is_empty(), "nobody is left without an answer: {:?}", seen.unanswered());
    Ok(())
}

/// `FARM_RELEASED` names a directory with the `farmd` of an earlier release, of feature level 1. Returns it and this build.
fn builds() -> Result<(PathBuf, PathBuf)> {
    let directory = std::env::var_os("FARM_RELEASED").context("FARM_RELEASED is not set")?;
    Ok((Path::new(&directory).join("farmd"), binaries::find("farmd")?))
}

#[test]
fn members_of_an_earlier_release_are_upgraded_one_after_the_other_and_back_until_it_is_final() -> Result<()> {
    let (released, present) = builds()?;
    let farm = Farm::unborn("upgrade", Mode::Directed)?;
    // A program of its own, that can be replaced while the daemon runs.
    ALL.iter().try_for_each(|node| farm.install_farmd(*node, &released))?;
    farm.run_farm()?;
    let load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&ALL)?;

    upgrade(&farm, ALL[1], &present)?;
    farm.await_status(ONE, "the second is newer", LIMIT, |s| levels(s) == [1, LEVEL, 1])?;
    // Not all know it.
    farm.refuses(ALL[1], &["cluster", "rename", "airport"], "level_not_final")?;
    farm.refuses(ALL[1], &["cluster", "finalize"], "bad_level")?;
    upgrade(&farm, ALL[1], &released)?;
    farm.await_status(ONE, "and back", LIMIT, |s| levels(s) == [1, 1, 1])?;

    for node in ALL {
        upgrade(&farm, node, &present)?;
        farm.await_status(node, "it takes part again", LIMIT, Status::at_rest)?;
        // Old and new understand each other, whichever node leads.
        farm.farmctl(node, &["module", "set", "web", "--drain", "20s"])?;
        farm.farmctl(farm.others(node)[0], &["module", "set", "web", "--drain", "30s"])?;
    }
    farm.await_status(ONE, "all are newer", LIMIT, |s| levels(s) == [LEVEL; 3])?;
    private_files_need_the_final_level(&farm)?;
    farm.farmctl(ONE, &["cluster", "finalize"])?;
    farm.farmctl(ALL[2], &["cluster", "rename", "airport"])?;
    farm.await_status(ALL[1], "all know the new name", LIMIT, |s| s.name == "airport")?;

    farm.install_farmd(ALL[2], &released)?;
    // There is no way back any more.
    farm.refuses(ALL[2], &["node", "restart"], "restart_failed")?;
    load.await_answers_of(&ALL)?;
    unnoticed(&load.stop(ONE)?)
}

/// The release cannot read the key `files`, and a node may still go back to it.
fn private_files_need_the_final_level(farm: &Farm) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let new = ["module", "new", "pages", "--template", "nginx"];
    shell::run(farm.command(ONE, "farmctl")?.args(new).current_dir(&directory))?;
    let module = directory.path().join("pages");
    let text = std::fs::read_to_string(module.join("module.toml"))?;
    ensure!(text.contains("#files = \"private\""), "{text}");
    std::fs::write(module.join("module.toml"), text.replace("#files = ", "files = "))?;
    farm.refuses(ONE, &["module", "apply", &module.to_string_lossy()], "level_not_final")
}

/// Three servers of the release with a module, and a machine for a witness.
fn released_farm(released: &Path, service: Service) -> Result<Farm> {
    let farm = Farm::unborn_of("secured", |spec| Spec { nodes: 4, ..spec.witness() })?;
    for node in ALL {
        farm.install_farmd(node, released)?;
        farm.power_on(node)?;
    }
    farm.farmctl(ONE, &["cluster", "init", "--profile", "standard"])?;
    ALL[1..].iter().try_for_each(|node| farm.join_without_token(*node, ONE))?;
    farm.add_web_service()?;
    farm.add_service(service, "source-port")?;
    planted::apply(&farm, ONE, PASSWORD)?;
    farm.await_applied()?;
    Ok(farm)
}

#[test]
fn a_released_farm_moves_to_keys_without_losing_a_connection() -> Result<()> {
    let ((released, present), service) = (builds()?, Service::tcp(FIRST_VIP, 7000));
    let farm = released_farm(&released, service)?;
    let _servers = Servers::echo_tcp(&farm, service.at)?;
    let on_each_server = ALL.iter().map(|node| {
        let clients = (20_000..20_100).map(|port| (Place::Client.address(), port).into());
        Talk::open(&farm, Place::Client, farm.client_of(*node, service, clients)?, service.at)
    });
    let talking = Talking::start(on_each_server.collect::<Result<_>>()?);
    let load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&ALL)?;
    for node in ALL {
        upgrade(&farm, node, &present)?;
        farm.await_status(node, "it takes part again", LIMIT, Status::at_rest)?;
    }
    farm.farmctl(ONE, &["cluster", "finalize"])?;

    farm.start_farmd(WITNESS)?;
    farm.join_without_token(WITNESS, ONE)?;
    farm.await_members(ONE, 4)?;
    ensure!(planted::is_on_disk(&farm, WITNESS, PASSWORD)?, "void: the search finds nothing");
    farm.kill_farmd(WITNESS)?;
    farm.refuses(ONE, &["cluster", "secure"], "node_silent")?;
    farm.farmctl(ONE, &["node", "leave", "node4"])?;
    farm.await_members(ONE, 3)?;
    std::fs::remove_dir_all(farm.directory(WITNESS)?.join("data"))?;
    farm.start_farmd(WITNESS)?;

    farm.farmctl(ALL[1], &["cluster", "secure"])?;
    farm.refuses(WITNESS, &["node", "join", &ONE.address().to_string()], "not_invited")?;
    farm.join(WITNESS, ONE)?;
    farm.await_members(ONE, 4)?;
    ensure!(!planted::is_on_disk(&farm, WITNESS, PASSWORD)?, "the new witness got old entries");

    std::fs::remove_file(farm.directory(ONE)?.with_file_name("secret"))?;
    for node in ALL {
        farm.farmctl(node, &["node", "restart"])?;
        planted::await_readable(&farm, node, PASSWORD)?;
    }
    talking.await_rounds(20)?;
    talking.stop()?;
    load.await_answers_of(&ALL)?;
    unnoticed(&load.stop(ONE)?)
}
