//! A backup restores the cluster's settings on new machines with other addresses.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::{Mode, Place, Status, WEB_MODULE, shell};
use farm_tests::farm::{Farm, LIMIT, Service, farmctl_problem};
use farm_tests::load::Load;
use farm_tests::planted;
use tempfile::TempDir;

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const THREE: Place = Place::Node(3);
const ALL: [Place; 3] = [ONE, TWO, THREE];
const PASSWORD: &str = "planted-before-the-backup";
/// Last bytes of the addresses of new machines.
const MOVED: [u8; 3] = [31, 32, 33];

/// The machine is replaced by one that knows nothing and has another address.
fn replace(farm: &Farm, node: Place, host: u8) -> Result<()> {
    farm.power_off(node)?;
    farm.heal(node)?;
    let home = farm.directory(node)?;
    std::fs::remove_dir_all(home.join("data"))?;
    std::fs::create_dir(home.join("data"))?;
    let address = format!("10.77.0.{host}");
    // Its web server, which is not the farm's business, stays where it was.
    farm.namespace(node).ip(&format!("addr add {address}/24 dev eth0\n"))?;
    let config = home.join("farmd.toml");
    let text = std::fs::read_to_string(&config)?;
    let (old, new) = (format!("\"{}\"", node.address()), format!("\"{address}\""));
    ensure!(text.contains(&old), "{text}");
    std::fs::write(&config, text.replace(&old, &new)).context("its configuration")
}

fn daily_copies(farm: &Farm, node: Place) -> Result<Vec<PathBuf>> {
    let directory = farm.directory(node)?.join("data/backups");
    if !directory.exists() {
        return Ok(Vec::new());
    }
    std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

#[test]
#[ignore = "slow"]
fn fresh_machines_with_other_addresses_serve_what_the_old_ones_served() -> Result<()> {
    let farm = Farm::up("backup", Mode::Directed)?;
    farm.farmctl(ONE, &["module", "weight", WEB_MODULE, "node2", "50"])?;
    farm.farmctl(ONE, &["node", "set", "node3", "--room", "cellar"])?;
    let second = Service::tcp(farm_lab::FIRST_VIP, 8080);
    farm.add_service(second, "source-port")?;
    planted::apply(&farm, ONE, PASSWORD)?;
    farm.await_applied()?;
    for node in ALL {
        shell::await_value("a copy of its own", LIMIT, || {
            Ok((daily_copies(&farm, node)?.len() == 1).then_some(()))
        })?;
    }
    let directory = TempDir::new()?;
    let file = directory.path().join("kept.farm");
    let shown = file.to_str().context("a path of the test's")?.to_owned();
    let said = farm.farmctl(TWO, &["backup", &shown])?;
    ensure!(said.contains("has the settings of cluster"), "{said}");
    let again = farmctl_problem(&farm.farmctl_output(TWO, &["backup", &shown, "--json"])?)?;
    ensure!(again.code == "exists", "{again:?}");
    let member = farm.restore(ONE, &file, &["--yes"])?;
    ensure!(!member.status.success(), "it serves: {member:?}");

    ALL.into_iter().zip(MOVED).try_for_each(|(node, host)| replace(&farm, node, host))?;
    std::fs::remove_file(farm.directory(ONE)?.with_file_name("secret"))?;
    refused(&farm, &directory, &file)?;
    let asked = farm.restore(ONE, &file, &[])?;
    let told = String::from_utf8_lossy(&asked.stdout).into_owned();
    ensure!(!asked.status.success() && told.contains("awaited         node2, node3"), "{asked:?}");
    let done = farm.restore(ONE, &file, &["--yes"])?;
    ensure!(done.status.success(), "{done:?}");
    let over = farm.restore(ONE, &file, &["--yes"])?;
    ensure!(String::from_utf8_lossy(&over.stderr).contains("already_member"), "{over:?}");
    for node in ALL {
        farm.start_nginx(node)?;
        farm.start_farmd(node)?;
    }
    farm.await_owned_by(&[ONE])?;
    // The servers that are awaited are not asked.
    App::light("job")?.apply(&farm, ONE)?;
    farm.farmctl(ONE, &["module", "start", "job", "--wait"])?;
    for node in [TWO, THREE] {
        farm.join_with(node, &farm.invite(ONE, false)?)?;
        planted::await_readable(&farm, node, PASSWORD)?;
    }
    let status = farm.await_status(ONE, "all vote and serve again", LIMIT, |status: &Status| {
        let all = status.nodes.len() == 3 && status.electors.len() == 3;
        all && ALL.iter().all(|node| status.buckets(WEB_MODULE, *node) > 0) && status.at_rest()
    })?;
    let [one, two] = [ONE, TWO].map(|node| status.buckets(WEB_MODULE, node));
    ensure!(two * 2 <= one + 2 && one <= two * 2 + 2, "node2 has half the weight again: {one} and {two}");
    let nodes = farm.farmctl(THREE, &["node", "list"])?;
    ensure!(nodes.contains("cellar") && nodes.contains("10.77.0.33"), "{nodes}");
    let services = farm.farmctl(THREE, &["service", "list"])?;
    ensure!(services.contains(&second.at.to_string()), "{services}");
    ensure!(farm.events(ONE)?.iter().any(|event| event.kind == "restored"), "it is on record");
    let load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&ALL)?;
    load.await_everybody()?;
    load.upheld(ONE).map(drop)
}

/// What is no backup, or a damaged one, changes nothing.
fn refused(farm: &Farm, directory: &TempDir, file: &Path) -> Result<()> {
    let bytes = std::fs::read(file)?;
    let half = directory.path().join("half.farm");
    std::fs::write(&half, &bytes[..bytes.len() / 2])?;
    let none = directory.path().join("none.farm");
    for wrong in [&half, &none] {
        let output = farm.restore(ONE, wrong, &["--yes"])?;
        let told = String::from_utf8_lossy(&output.stderr).into_owned();
        let named = wrong.file_name().and_then(|name| name.to_str()).context("a name")?;
        ensure!(!output.status.success() && told.contains("no_backup") && told.contains(named), "{told}");
    }
    ensure!(!farm.directory(ONE)?.join("data/log").exists(), "nothing was changed");
    Ok(())
}
