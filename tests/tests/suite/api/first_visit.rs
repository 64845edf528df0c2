//! What a new farm needs: open ports, a tie-break, and the way to its console.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, ensure};
use farm_lab::{Mode, Place, shell};
use farm_tests::farm::Farm;
use serde_json::{Value, json};

use super::{ONE, with_role};

const TWO: Place = Place::Node(2);
/// Understands `ufw allow proto PROTOCOL from SOURCE to any port PORTS`.
const UFW: &str = r#"[ "$1" = status ] && exec echo 'Status: active'
exec nft "insert rule inet filter input ip saddr $5 $3 dport { $9 } accept""#;

/// Stands in for a program of `node`, because a real firewall manager would change the host.
fn install(farm: &Farm, node: Place, name: &str, script: &str) -> Result<()> {
    let bin = farm.directory(node)?.join("bin");
    fs::create_dir_all(&bin)?;
    fs::write(bin.join(name), format!("#!/bin/sh\n{script}\n"))?;
    Ok(fs::set_permissions(bin.join(name), fs::Permissions::from_mode(0o755))?)
}

fn block(farm: &Farm, rule: &str) -> Result<()> {
    let chain = "add table inet filter; add chain inet filter input { type filter hook input priority 0; }";
    shell::run(farm.command(TWO, "nft")?.arg(format!("{chain}; insert rule inet filter input {rule} drop")))
        .map(drop)
}

#[test]
#[ignore = "slow"]
fn a_blocked_port_is_named_and_opened() -> Result<()> {
    let farm = Farm::up("con-firewall", Mode::Directed)?;
    let admin = with_role(&farm, "admin")?;
    for node in farm.nodes() {
        ["firewall-cmd", "ufw"].into_iter().try_for_each(|name| install(&farm, node, name, "exit 1"))?;
    }
    let open = || admin.api("POST", "/servers/node2/firewall", &Value::Null);
    let blocked = |from: &str, protocol: &str| json!({ "from": from, "node": "node2", "ip": "10.77.0.12", "protocol": protocol, "port": 7601, "node_responds": true });

    block(&farm, "udp dport 7601")?;
    let found = admin.get("/farm/firewall")?;
    ensure!(found["blocked"] == json!([blocked("node1", "udp"), blocked("node3", "udp")]), "{found}");
    open()?.problem(409, "no_firewall_manager")?;
    for command in serde_json::from_value::<Vec<String>>(found["nodes"][1]["commands"].clone())? {
        shell::run(farm.command(TWO, "sh")?.args(["-c", &command]))?;
    }
    farm.farmctl(ONE, &["firewall", "check"])?;

    block(&farm, "udp dport 7601")?;
    install(&farm, TWO, "ufw", UFW)?;
    ensure!(open()?.json(200)?["manager"] == "ufw");
    let found = admin.get("/farm/firewall?module=web")?;
    ensure!(found["blocked"] == json!([]), "{found}");
    ensure!(
        found["nodes"][1]["commands"][0] == "ufw allow proto tcp from any to 10.77.0.100 port 80",
        "{found}"
    );

    block(&farm, "tcp dport 7601")?;
    let found = admin.get("/farm/firewall")?;
    ensure!(
        found["blocked"][0] == blocked("node1", "tcp")
            && found["nodes"][1]["commands"][0] == "farmctl firewall open",
        "{found}"
    );
    farm.farmctl(TWO, &["firewall", "open"])?;
    farm.farmctl(ONE, &["firewall", "check"])?;

    install(
        &farm,
        TWO,
        "firewall-cmd",
        "[ $1 = --state ] && exec echo running; echo INVALID_ZONE >&2; exit 1",
    )?;
    farm.refuses(TWO, &["firewall", "open"], "firewall_failed")
}

#[test]
#[ignore = "slow"]
fn the_suggested_tie_break_passes_its_self_test() -> Result<()> {
    let farm = Farm::of("con-suggest", 2, |spec| spec)?;
    let admin = with_role(&farm, "admin")?;
    farm.namespace(Place::Client).ip("address add 10.77.0.254/24 dev eth0\n")?;
    let suggested = admin.get("/farm/tie-break/suggestion")?;
    ensure!(suggested["router"] == "10.77.0.1" && suggested["address"] == "10.77.0.253", "{suggested}");
    let printed = farm.farmctl(TWO, &["cluster", "tie-break", "suggest"])?;
    let command: Vec<&str> = printed.split_whitespace().skip_while(|word| *word != "cluster").collect();
    let set: Value = farm.farmctl_json(ONE, &command)?;
    ensure!(set["tie_break"]["rehearsed"]["failure"] == "", "{set}");
    farm.namespace(ONE).ip("route del default\n")?;
    ensure!(admin.get("/farm/tie-break/suggestion")?["router"] == "");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_notification_links_to_the_console_of_each_server() -> Result<()> {
    let farm = Farm::unborn_of("con-links", farm_lab::Spec::witness)?;
    let (config, message) = (farm.configure(ONE)?, farm.directory(ONE)?.join("message"));
    let notify = format!("\n[notify]\ncommand = [\"/bin/sh\", \"-c\", \"cat >> {}\"]\n", message.display());
    fs::write(&config, fs::read_to_string(&config)? + &notify)?;
    farm.run_farm()?;
    farm.farmctl(ONE, &["notify", "test"])?;
    let text = fs::read_to_string(message)?;
    ensure!(
        text.ends_with("  node1: https://10.77.0.11:9010/\n  node2: https://10.77.0.12:9010/\n"),
        "{text}"
    );
    Ok(())
}
