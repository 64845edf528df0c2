//! A firewall closes the leader's TCP port. The leader still sends its log, but no other node can call it.

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::{Mode, Place, WEB_MODULE, shell};
use farm_tests::farm::{Farm, LIMIT};

const DROP: &str = "tcp dport 7601 drop";

fn close(farm: &Farm, node: Place, rule: &str) -> Result<()> {
    let chain = "add table inet closed; add chain inet closed input { type filter hook input priority 0; }";
    shell::run(farm.command(node, "nft")?.arg(format!("{chain}; add rule inet closed input {rule}")))
        .map(drop)
}

/// Closes the port of `leader`, and waits until the connections of `follower` have ended. The outcome of a change on one of
/// them would be unknown.
fn cut_calls(farm: &Farm, (follower, leader): (Place, Place), rule: &str) -> Result<()> {
    close(farm, leader, rule)?;
    let port = format!("{}:7601", leader.address());
    shell::await_value("the old connections end", LIMIT, || {
        let open =
            shell::run(farm.command(follower, "ss")?.args(["-Ht", "state", "established", "dst", &port]))?;
        Ok(open.is_empty().then_some(()))
    })
}

fn await_condition(farm: &Farm, asked: Place, code: &str) -> Result<()> {
    farm.await_status(asked, code, LIMIT, |status| status.conditions.iter().any(|c| c.code == code)).map(drop)
}

#[test]
fn the_next_step_does_not_need_the_closed_leader() -> Result<()> {
    let (farm, app) =
        (Farm::up("port-next", Mode::Directed)?, App::nginx("shop", [10, 77, 0, 101].into(), 8080)?);
    app.run(&farm)?;
    let leader = farm.leader()?;
    let others = farm.others(leader);
    for other in &others {
        farm.farmctl(leader, &["module", "weight", "shop", &other.to_string(), "0"])?;
    }
    app.await_served_by(&farm, &[leader])?;
    farm.farmctl(leader, &["module", "stop", "shop", "--node", &leader.to_string()])?;
    await_condition(&farm, others[0], "not_served")?;

    close(&farm, leader, DROP)?;
    await_condition(&farm, others[0], "peer_port_closed")?;
    let screen = farm.farmctl(others[0], &["status"])?;
    let (_, next) = screen.trim_end().rsplit_once("Next: farmctl ").with_context(|| screen.clone())?;
    ensure!(next == format!("module weight shop {} 100", others[0]), "{screen}");
    farm.farmctl(others[0], &next.split(' ').collect::<Vec<_>>())?;
    app.await_served_by(&farm, &others[..1])
}

#[test]
#[ignore = "slow"]
fn a_change_that_cannot_be_repeated_reaches_the_leader_of_two_and_of_three() -> Result<()> {
    for (nodes, rule) in [(2, DROP), (3, "tcp dport 7601 reject with tcp reset")] {
        let farm = Farm::of("port-change", nodes, |spec| spec.mode(Mode::Directed))?;
        let leader = farm.leader()?;
        let follower = farm.others(leader)[0];
        cut_calls(&farm, (follower, leader), rule)?;
        farm.farmctl(follower, &["cluster", "rename", "renamed"]).context(rule)?;
        ensure!(farm.leader()? == leader, "{rule}: the leader has changed");

        await_condition(&farm, follower, "peer_port_closed")?;
        shell::run(farm.command(leader, "nft")?.arg("delete table inet closed"))?;
        farm.await_status(follower, "the port is open again", LIMIT, |status| {
            status.conditions.iter().all(|c| c.code != "peer_port_closed")
        })?;
        farm.farmctl(follower, &["cluster", "rename", "reopened"]).context(rule)?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_follower_drains_and_stops_and_the_others_keep_their_quorum() -> Result<()> {
    let farm = Farm::up("port-stop", Mode::Directed)?;
    let leader = farm.leader()?;
    let others = farm.others(leader);
    farm.farmctl(leader, &["module", "set", WEB_MODULE, "--drain", "1h"])?;
    cut_calls(&farm, (others[0], leader), DROP)?;
    farm.terminate_farmd(others[0])?;
    farm.await_status(leader, "the stop was planned", LIMIT, |status| {
        status.settled(WEB_MODULE, &[leader, others[1]])
            && status.conditions.iter().any(|c| c.code == "node_away")
    })?;
    farm.farmctl(others[1], &["module", "weight", WEB_MODULE, &leader.to_string(), "50"]).map(drop)
}
