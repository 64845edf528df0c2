//! A rolling upgrade under load is invisible to clients. New features are used once all members support them.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use farm_core::id::FeatureLevel;
use farm_lab::witness::Verdict;
use farm_lab::{FIRST_VIP, Mode, Place, Spec, Status, binaries, shell};
use farm_tests::builds::{AttachedFilter, Build};
use farm_tests::farm::{Farm, LIMIT, Service, farmctl_problem};
use farm_tests::load::{Load, Seen};
use farm_tests::planted;
use farm_tests::talk::{Servers, Talk, Talking};

const ALL: [Place; 3] = [Place::Node(1), Place::Node(2), Place::Node(3)];
const ONE: Place = ALL[0];
const WITNESS: Place = Place::Node(4);
const PASSWORD: &str = "planted-in-the-release";
const LEVEL: u32 = farm_core::apply::LEVEL.0;
/// The feature level of `cluster rename`.
const RENAME_LEVEL: u32 = 2;

/// Installs another build on `node` and lets its daemon become it. Each build must run the filter that it contains.
fn replace(farm: &Farm, node: Place, from: &Build, to: &Build) -> Result<()> {
    let before = AttachedFilter::on(farm, node)?;
    ensure!(before.tag == from.filter_tag, "{node} runs {before:?} instead of {}", from.filter_tag);
    farm.install_farmd(node, &to.farmd)?;
    farm.farmctl(node, &["node", "restart"])?;
    farm.await_status(node, "it takes part again", LIMIT, Status::at_rest)?;
    // The id also tells two builds with the same filter apart.
    let after = shell::await_value(&format!("{node} replaces {before:?}"), LIMIT, || {
        Ok(Some(AttachedFilter::on(farm, node)?).filter(|now| now.id != before.id))
    })?;
    ensure!(after.tag == to.filter_tag, "{node} runs {after:?} instead of {}", to.filter_tag);
    Ok(())
}

fn levels(status: &Status) -> Vec<u32> {
    status.nodes.iter().map(|n| n.feature_level).collect()
}

fn unnoticed(seen: &Seen) -> Result<()> {
    ensure!(seen.verdict() == Verdict::Upheld, "{:?}", seen.verdict());
    ensure!(seen.unanswered().is_empty(), "nobody is left without an answer: {:?}", seen.unanswered());
    Ok(())
}

/// `FARM_RELEASED` names a directory with the `farmd` of an earlier release (`scripts/released.sh`). Returns it and this build.
fn builds() -> Result<(Build, Build)> {
    let directory = std::env::var_os("FARM_RELEASED").context("FARM_RELEASED is not set")?;
    Ok((Build::of(Path::new(&directory).join("farmd"))?, Build::of(binaries::find("farmd")?)?))
}

/// Opens a connection to each server, and keeps them in use.
fn talk_to_each_server(farm: &Farm, service: Service) -> Result<Talking> {
    let on_each_server = ALL.iter().map(|node| {
        let clients = (20_000..20_100).map(|port| (Place::Client.address(), port).into());
        Talk::open(farm, Place::Client, farm.client_of(*node, service, clients)?, service.at)
    });
    Ok(Talking::start(on_each_server.collect::<Result<_>>()?))
}

#[test]
#[ignore = "slow"]
fn members_of_an_earlier_release_are_upgraded_one_after_the_other_and_back_until_it_is_final() -> Result<()> {
    let ((released, present), service) = (builds()?, Service::tcp(FIRST_VIP, 7000));
    let old = released.level;
    let farm = Farm::unborn("upgrade", Mode::Directed)?;
    // A program of its own, that can be replaced while the daemon runs.
    ALL.iter().try_for_each(|node| farm.install_farmd(*node, &released.farmd))?;
    farm.run_farm()?;
    farm.add_service(service, "source-port")?;
    farm.await_applied()?;
    let _servers = Servers::echo_tcp(&farm, service.at)?;
    let talking = talk_to_each_server(&farm, service)?;
    let load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&ALL)?;

    replace(&farm, ALL[1], &released, &present)?;
    farm.await_status(ONE, "the second is newer", LIMIT, |s| levels(s) == [old, LEVEL, old])?;
    // Not all know it.
    if old < RENAME_LEVEL {
        farm.refuses(ALL[1], &["cluster", "rename", "airport"], "level_not_final")?;
    }
    let refused = farmctl_problem(&farm.farmctl_output(ALL[1], &["cluster", "finalize", "--json"])?)?;
    let names_the_old = old == LEVEL || refused.fact.ends_with("on node1 and node3");
    ensure!(refused.code == "bad_level" && names_the_old, "{refused:?}");
    replace(&farm, ALL[1], &present, &released)?;
    farm.await_status(ONE, "and back", LIMIT, |s| levels(s) == [old; 3])?;

    replace_all(&farm, &released, &present)?;
    replace_all(&farm, &present, &released)?;
    replace_all(&farm, &released, &present)?;
    if old < FeatureLevel::KEYS.0 {
        private_files_need_the_final_level(&farm)?;
    }
    if old < LEVEL {
        finalizing_ends_the_way_back(&farm, &released)?;
    }
    farm.farmctl(ALL[2], &["cluster", "rename", "airport"])?;
    farm.await_status(ALL[1], "all know the new name", LIMIT, |s| s.name == "airport")?;
    talking.await_rounds(20)?;
    talking.stop()?;
    load.await_answers_of(&ALL)?;
    unnoticed(&load.stop(ONE)?)
}

fn replace_all(farm: &Farm, from: &Build, to: &Build) -> Result<()> {
    for node in ALL {
        replace(farm, node, from, to)?;
        // Old and new understand each other, whichever node leads.
        farm.farmctl(node, &["module", "set", "web", "--drain", "20s"])?;
        farm.farmctl(farm.others(node)[0], &["module", "set", "web", "--drain", "30s"])?;
    }
    farm.await_status(ONE, "all are replaced", LIMIT, |s| levels(s) == [to.level; 3]).map(drop)
}

fn finalizing_ends_the_way_back(farm: &Farm, released: &Build) -> Result<()> {
    let recommends = |node| {
        Ok::<_, anyhow::Error>(
            farm.farmctl(node, &["status"])?.contains("recommended: farmctl cluster finalize"),
        )
    };
    shell::await_value("the status recommends the next step", LIMIT, || Ok(recommends(ONE)?.then_some(())))?;
    farm.farmctl(ONE, &["cluster", "finalize"])?;
    farm.await_status(ALL[2], "it uses the new level", LIMIT, |s| s.feature_level == LEVEL)?;
    ensure!(!recommends(ALL[2])?, "the upgrade is finished");
    let before = AttachedFilter::on(farm, ALL[2])?;
    farm.install_farmd(ALL[2], &released.farmd)?;
    farm.refuses(ALL[2], &["node", "restart"], "restart_failed")?;
    let after = AttachedFilter::on(farm, ALL[2])?;
    ensure!(after.id == before.id, "the refused build replaced the filter: {before:?}, then {after:?}");
    Ok(())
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
#[ignore = "slow"]
fn a_released_farm_moves_to_keys_without_losing_a_connection() -> Result<()> {
    let ((released, present), service) = (builds()?, Service::tcp(FIRST_VIP, 7000));
    ensure!(released.level < FeatureLevel::KEYS.0, "void: FARM_RELEASED must name a release without keys");
    let farm = released_farm(&released.farmd, service)?;
    let _servers = Servers::echo_tcp(&farm, service.at)?;
    let talking = talk_to_each_server(&farm, service)?;
    let load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&ALL)?;
    ALL.iter().try_for_each(|node| replace(&farm, *node, &released, &present))?;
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
