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

fn open(farm: &Farm, node: Place) -> Result<()> {
    shell::run(farm.command(node, "nft")?.args(["delete", "table", "inet", "closed"])).map(drop)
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
fn a_change_that_cannot_be_repeated_gets_through_each_kind_of_firewall() -> Result<()> {
    for rule in [DROP, "tcp dport 7601 reject with tcp reset"] {
        let farm = Farm::up("port-kinds", Mode::Directed)?;
        let leader = farm.leader()?;
        let follower = farm.others(leader)[0];
        close(&farm, leader, rule)?;
        // The outcome of a change on an old connection would be unknown.
        let to_leader = format!("{}:7601", leader.address());
        shell::await_value("the old connections end", LIMIT, || {
            let open = shell::run(farm.command(follower, "ss")?.args([
                "-Ht",
                "state",
                "established",
                "dst",
                &to_leader,
            ]))?;
            Ok(open.is_empty().then_some(()))
        })?;
        farm.farmctl(follower, &["cluster", "rename", "renamed"]).context(rule)?;
        farm.leader_among(&farm.others(leader))?;
        open(&farm, leader)?;
        farm.await_applied().context(rule)?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_closed_leader_stays_if_no_other_node_could_lead() -> Result<()> {
    let farm = Farm::up("port-stays", Mode::Directed)?;
    let leader = farm.leader()?;
    let others = farm.others(leader);
    let term = |farm: &Farm| farm.await_status(leader, "a status", LIMIT, |_| true).map(|status| status.term);
    let before = term(&farm)?;
    close(&farm, leader, DROP)?;
    close(&farm, others[1], "tcp dport 7601 tcp flags syn / syn,ack drop")?;

    let weigh =
        |asked: Place| farm.farmctl(asked, &["module", "weight", WEB_MODULE, &leader.to_string(), "0"]);
    ensure!(weigh(others[0]).is_err(), "the command cannot reach the leader");
    ensure!(term(&farm)? == before, "there was an election");
    weigh(leader).map(drop)
}
