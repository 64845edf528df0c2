//! A rolling upgrade under load is invisible to clients. New features are used once all members support them.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use farm_lab::witness::Verdict;
use farm_lab::{Mode, Place, Status, binaries};
use farm_tests::farm::{Farm, LIMIT, farmctl_problem};
use farm_tests::load::{Load, Seen};

const ALL: [Place; 3] = [Place::Node(1), Place::Node(2), Place::Node(3)];
const ONE: Place = ALL[0];

/// `node` refuses the command, with this code.
fn refuses(farm: &Farm, node: Place, args: &[&str], code: &str) -> Result<()> {
    let with_json: Vec<&str> = args.iter().copied().chain(["--json"]).collect();
    let problem = farmctl_problem(&farm.farmctl_output(node, &with_json)?)?;
    ensure!(problem.code == code, "{node} refuses {args:?} with {problem:?}, not {code}");
    Ok(())
}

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

/// `FARM_RELEASED` names a directory with the `farmd` of an earlier release, of feature level 1.
#[test]
fn members_of_an_earlier_release_are_upgraded_one_after_the_other_and_back_until_it_is_final() -> Result<()> {
    let released = std::env::var_os("FARM_RELEASED").context("FARM_RELEASED is not set")?;
    let (released, present) = (Path::new(&released).join("farmd"), binaries::find("farmd")?);
    let farm = Farm::unborn("upgrade", Mode::Directed)?;
    // A program of its own, that can be replaced while the daemon runs.
    ALL.iter().try_for_each(|node| farm.install_farmd(*node, &released))?;
    farm.run_farm()?;
    let load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&ALL)?;

    upgrade(&farm, ALL[1], &present)?;
    farm.await_status(ONE, "the second is newer", LIMIT, |s| levels(s) == [1, 2, 1])?;
    // Not all know it.
    refuses(&farm, ALL[1], &["cluster", "rename", "airport"], "level_not_final")?;
    refuses(&farm, ALL[1], &["cluster", "finalize"], "bad_level")?;
    upgrade(&farm, ALL[1], &released)?;
    farm.await_status(ONE, "and back", LIMIT, |s| levels(s) == [1, 1, 1])?;

    for node in ALL {
        upgrade(&farm, node, &present)?;
        farm.await_status(node, "it takes part again", LIMIT, Status::at_rest)?;
        // Old and new understand each other, whichever node leads.
        farm.farmctl(node, &["module", "set", "web", "--drain", "20s"])?;
        farm.farmctl(farm.others(node)[0], &["module", "set", "web", "--drain", "30s"])?;
    }
    farm.await_status(ONE, "all are newer", LIMIT, |s| levels(s) == [2, 2, 2])?;
    farm.farmctl(ONE, &["cluster", "finalize"])?;
    farm.farmctl(ALL[2], &["cluster", "rename", "airport"])?;
    farm.await_status(ALL[1], "all know the new name", LIMIT, |s| s.name == "airport")?;

    farm.install_farmd(ALL[2], &released)?;
    // There is no way back any more.
    refuses(&farm, ALL[2], &["node", "restart"], "restart_failed")?;
    load.await_answers_of(&ALL)?;
    unnoticed(&load.stop(ONE)?)
}
