//! Quorum loss: an operator recovers one server, and the others rejoin automatically.

use anyhow::{Result, ensure};
use farm_lab::witness::BootTime;
use farm_lab::{Mode, Place, Status};
use farm_tests::farm::{Farm, LIMIT, Service};
use farm_tests::load::Load;
use farm_tests::talk::{Servers, Talk};

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const THREE: Place = Place::Node(3);
const ALL: [Place; 3] = [ONE, TWO, THREE];

fn recover(farm: &Farm, node: Place, more: &[&str]) -> Result<std::process::Output> {
    let config = farm.directory(node)?.join("farmd.toml");
    let config = config.to_str().expect("a path of the lab's").to_owned();
    farm.farmctl_output(node, &[&["recover", "--config", &config], more].concat())
}

fn is_closed(status: &Status) -> bool {
    status.conditions.iter().any(|c| c.code == "no_lease")
}

#[test]
#[ignore = "slow"]
fn one_of_three_goes_on_alone_and_the_others_join_anew() -> Result<()> {
    let farm = Farm::up("recover", Mode::Directed)?;
    farm.farmctl(ONE, &["module", "weight", "web", "node2", "50"])?;
    let mut load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&ALL)?;
    let before = farm.names(ONE)?;
    let at = BootTime::now();
    farm.power_off(TWO)?;
    farm.power_off(THREE)?;
    farm.await_status(ONE, "it accepts nothing alone", LIMIT, is_closed)?;

    let runs = recover(&farm, ONE, &["--yes"])?;
    let told = String::from_utf8_lossy(&runs.stderr).into_owned();
    ensure!(!runs.status.success() && told.contains("store_locked"), "its daemon runs: {told}");
    farm.terminate_farmd(ONE)?;
    let asked = recover(&farm, ONE, &[])?;
    let told = String::from_utf8_lossy(&asked.stdout).into_owned();
    ensure!(
        !asked.status.success() && told.contains("node2, node3"),
        "nobody is there to say yes: {asked:?}"
    );
    let done = recover(&farm, ONE, &["--yes"])?;
    ensure!(done.status.success(), "{done:?}");
    farm.start_farmd(ONE)?;
    farm.await_owned_by(&[ONE])?;
    for lost in [TWO, THREE] {
        load.expect_change(lost, ONE, at);
    }
    load.await_everybody()?;
    let kept = farm.events(ONE)?;
    ensure!(kept.iter().any(|e| e.kind == "recovered"), "it is on record who decided");
    ensure!(kept.iter().any(|e| e.kind == "taken_over"), "and in the log");
    let added = Service::tcp(farm_lab::FIRST_VIP, 8080);
    farm.service_at(ONE, "add", added, &["--criterion", "source-port"])?;

    farm.power_on(TWO)?;
    farm.power_on(THREE)?;
    farm.await_status(ONE, "all vote again", LIMIT, |status| {
        status.nodes.len() == 3 && status.electors.len() == 3 && status.at_rest()
    })?;
    let back = BootTime::now();
    for returned in [TWO, THREE] {
        load.expect_change(ONE, returned, back);
    }
    load.await_answers_of(&ALL)?;
    load.await_everybody()?;
    let after = farm.names(TWO)?;
    ensure!(after.iter().filter(|(id, place)| before.get(id) == Some(place)).count() == 1, "{after:?}");
    let shares = farm.status(THREE)?;
    let (half, whole) = (shares.buckets("web", TWO), shares.buckets("web", THREE));
    ensure!(half * 2 <= whole + 2 && whole <= half * 2 + 2, "node2 has its weight again: {half} and {whole}");
    // The two were a majority of the previous generation, in which node1 seemed to have failed.
    for about in ["", "node1"] {
        let told = farm.farmctl(TWO, &["why", about])?;
        ensure!(!told.contains("node1 does not respond") && !told.contains("to node1 waited"), "{told}");
    }
    load.upheld(ONE).map(drop)
}

/// The server to be recovered is the one that is isolated.
#[test]
fn nobody_goes_on_alone_beside_others_that_answer() -> Result<()> {
    let farm = Farm::up("recover-beside", Mode::Directed)?;
    farm.terminate_farmd(TWO)?;
    let refused = recover(&farm, TWO, &["--yes"])?;
    let told = String::from_utf8_lossy(&refused.stderr).into_owned();
    ensure!(!refused.status.success() && told.contains("peer_answers"), "{told}");
    ensure!(told.contains("farmd responds on node1") && told.contains("systemctl start farmd"), "{told}");
    farm.start_farmd(TWO)?;
    farm.await_shared_by(&ALL).map(drop)
}

#[test]
fn there_is_nothing_to_recover_without_a_cluster_or_alone() -> Result<()> {
    let farm = Farm::unborn("recover-none", Mode::Directed)?;
    farm.start_farmd(ONE)?;
    farm.terminate_farmd(ONE)?;
    let none = recover(&farm, ONE, &["--yes"])?;
    let told = String::from_utf8_lossy(&none.stderr).into_owned();
    ensure!(!none.status.success() && told.contains("nothing_to_recover"), "{told}");
    farm.start_farmd(ONE)?;
    farm.farmctl(ONE, &["cluster", "init", "--profile", "fast"])?;
    farm.terminate_farmd(ONE)?;
    let alone = recover(&farm, ONE, &["--yes"])?;
    let told = String::from_utf8_lossy(&alone.stderr).into_owned();
    ensure!(!alone.status.success() && told.contains("is already the only voter"), "{alone:?}");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_leaving_server_is_recovered_after_the_loss_of_its_peer() -> Result<()> {
    let farm = Farm::of("rec-leave", 2, |spec| spec)?;
    let service = Service::tcp(farm_lab::FIRST_VIP, 8080);
    farm.add_service(service, "source-port")?;
    farm.await_applied()?;
    let _servers = Servers::echo_tcp(&farm, service.at)?;
    // They keep the drain open.
    let _talks = Talk::open_many(&farm, service.at, 60)?;
    farm.farmctl(TWO, &["node", "leave"])?;
    farm.await_status(TWO, "node2 has given up its vote", LIMIT, |status| status.electors.len() == 1)?;
    farm.power_off(ONE)?;
    farm.kill_farmd(TWO)?;
    let done = recover(&farm, TWO, &["--yes"])?;
    ensure!(done.status.success(), "{done:?}");
    farm.start_farmd(TWO)?;
    farm.await_sole_owner(&[TWO])?;
    Load::start(&farm, Place::Client)?.await_everybody()
}
