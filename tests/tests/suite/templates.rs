//! The modules that come with Farm, with the real programs: started, dying, stopped, found with the files of an earlier boot.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Result, ensure};
use farm_lab::app::{App, TEMPLATES};
use farm_lab::{Mode, Place, binaries, shell};
use farm_tests::container::Engines;
use farm_tests::farm::{Farm, LIMIT};

const ALL: [Place; 3] = [Place::Node(1), Place::Node(2), Place::Node(3)];
const ONE: Place = ALL[0];
const TWO: Place = ALL[1];
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 77, 0, 101));
const PORT: u16 = 8080;
/// Where the application servers behind a proxy are.
const BEHIND: u16 = 8081;

/// It is on all nodes, dies on one by `death`, comes back there, and leaves nothing when it is stopped. Then its files say
/// that this test is its server, as the number of a process may after a reboot: it starts, and leaves the test alone.
fn lives(farm: &Farm, app: &App, death: impl Fn() -> Result<()>) -> Result<()> {
    app.run(farm)?;
    let known = farm.events(TWO)?.len();
    death()?;
    farm.await_event(TWO, "module_closed", known)?;
    farm.await_event(TWO, "module_opened", known)?;
    app.await_served_by(farm, &ALL)?;
    stops(farm, app)?;
    let var = farm.directory(TWO)?.join("data/modules").join(&app.name).join("var");
    std::fs::write(var.join("server.pid"), std::process::id().to_string())?;
    farm.farmctl(ONE, &["module", "start", &app.name, "--wait"])?;
    app.await_served_by(farm, &ALL)?;
    stops(farm, app)
}

fn stops(farm: &Farm, app: &App) -> Result<()> {
    farm.farmctl(ONE, &["module", "stop", &app.name, "--wait"])?;
    for node in ALL {
        ensure!(!app.group(farm, node)?.is_populated()?, "nothing of it is left on {node}");
    }
    Ok(())
}

/// A template that starts a server itself. Only its main process is killed, because workers that survive can hide the failure.
fn server_lives(template: &str, pages: &str) -> Result<()> {
    let farm = Farm::up(template, Mode::Directed)?;
    let app = App::copy(template, "pages", VIP, PORT)?;
    lives(&farm, &app, || {
        let pid = std::fs::read_to_string(farm.directory(TWO)?.join("data/modules/pages/var/server.pid"))?;
        shell::run(farm.command(TWO, "sh")?.args(["-c", "kill -KILL $0", pid.trim()])).map(drop)
    })?;
    serves_private_pages(&farm, &app, pages)
}

/// The server drops its privileges, and still serves `pages` of the module. An unrelated user can read none of its files.
fn serves_private_pages(farm: &Farm, app: &App, pages: &str) -> Result<()> {
    app.edit("module.toml", |text| text.replace("/nonexistent", "html"))?;
    let pages = app.directory().join(pages);
    std::fs::create_dir_all(&pages)?;
    std::fs::write(pages.join("index.html"), "a page of this module\n")?;
    app.apply(farm, ONE)?;
    farm.farmctl(ONE, &["module", "start", "pages", "--wait"])?;
    let texts = app.texts(farm, Place::Client, 10)?;
    ensure!(texts.iter().eq(["a page of this module"]), "{texts:?}");
    // The configuration files have these words too, in a comment.
    let search = "find . -type f -exec setpriv --reuid 12345 --regid 12345 --clear-groups grep -l 'of this module' {} +";
    let home = farm.directory(ONE)?.join("data/modules/pages");
    let found =
        farm.command(ONE, "sh")?.current_dir(home).env("LC_ALL", "C").args(["-c", search]).output()?;
    let refusals = String::from_utf8_lossy(&found.stderr);
    ensure!(found.stdout.is_empty() && refusals.contains("index.html: Permission denied"), "{found:?}");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn nginx_is_kept_alive_and_serves_a_directory_of_its_module() -> Result<()> {
    let farm = Farm::up("nginx", Mode::Directed)?;
    let app = App::copy("nginx", "pages", VIP, PORT)?;
    lives(&farm, &app, || app.die(&farm, TWO))?;
    serves_private_pages(&farm, &app, "html")
}

#[test]
#[ignore = "slow"]
fn apache_is_kept_alive() -> Result<()> {
    server_lives("apache", "html")
}

#[test]
#[ignore = "slow"]
fn tomcat_is_kept_alive() -> Result<()> {
    server_lives("tomcat", "html/ROOT")
}

#[test]
#[ignore = "slow"]
fn haproxy_is_kept_alive_and_tells_which_application_server_is_down() -> Result<()> {
    let farm = Farm::up("haproxy", Mode::Directed)?;
    let pages = App::nginx("pages", [10, 77, 0, 102].into(), BEHIND)?;
    pages.edit("nginx.conf", |text| text.replace("\"@NODE@", "\"for $http_x_forwarded_for on @NODE@"))?;
    pages.run(&farm)?;
    let app = App::copy("haproxy", "proxy", VIP, PORT)?;
    let behind = format!("BACKENDS = \"127.0.0.1:{BEHIND}\"");
    app.edit("module.toml", |text| text.replace("BACKENDS = \"192.0.2.11:8080 192.0.2.12:8080\"", &behind))?;
    lives(&farm, &app, || app.die(&farm, TWO))?;

    farm.farmctl(ONE, &["module", "start", "proxy", "--wait"])?;
    let from = format!("for {} on node", Place::Client.address());
    let texts = app.texts(&farm, Place::Client, 10)?;
    ensure!(texts.iter().all(|text| text.starts_with(&from)), "{texts:?}");
    farm.farmctl(ONE, &["module", "stop", "pages", "--node", "node2", "--wait"])?;
    let down = format!("127.0.0.1:{BEHIND} is DOWN");
    shell::await_value(&down, LIMIT, || {
        Ok(farm.farmctl(ONE, &["module", "show", "proxy"])?.contains(&down).then_some(()))
    })
}

#[test]
#[ignore = "slow"]
fn a_container_is_kept_alive() -> Result<()> {
    let farm = Farm::up("container", Mode::Directed)?;
    let app = App::copy("container", "boxed", VIP, PORT)?;
    let engines = Engines::of(&app, &farm)?;
    lives(&farm, &app, || engines.kill(TWO))?;
    for node in ALL {
        let left = engines.containers(node)?;
        ensure!(left.is_empty(), "{node} has {left:?}");
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn every_one_of_them_is_accepted_as_farmctl_writes_it() -> Result<()> {
    let farm = Farm::up("templates", Mode::Directed)?;
    let (at, farmctl) = (tempfile::tempdir()?, binaries::find("farmctl")?.display().to_string());
    for template in TEMPLATES {
        let mut new = farm.command(ONE, &farmctl)?;
        shell::run(new.current_dir(at.path()).args(["module", "new", template, "--template", template]))?;
        let definition = at.path().join(template).join("module.toml");
        let text = std::fs::read_to_string(&definition)?;
        std::fs::write(&definition, text.replace("192.0.2.10", &VIP.to_string()))?;
        let directory = at.path().join(template).display().to_string();
        let dry = farm.farmctl(ONE, &["module", "apply", &directory, "--dry-run"])?;
        ensure!(dry.contains("dry run"), "{dry}");
        let applied = farm.farmctl(ONE, &["module", "apply", &directory])?;
        ensure!(applied.contains("revision"), "{applied}");
        farm.farmctl(ONE, &["module", "remove", template])?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_missing_application_and_a_port_of_farmd_are_reported_before_the_module_is_applied() -> Result<()> {
    let farm = Farm::up("installed", Mode::Directed)?;
    let app = App::nginx("pages", VIP, 7601)?;
    let directory = app.directory().display().to_string();
    let missing = || -> Result<Vec<serde_json::Value>> {
        let answer: serde_json::Value =
            farm.farmctl_json(ONE, &["module", "apply", &directory, "--dry-run"])?;
        Ok(answer["installations"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|one| one["missing"].clone())
            .collect())
    };
    ensure!(missing()? == vec![serde_json::json!([]); 3]);
    app.edit("module.toml", |text| text.replace("[\"nginx\"]", "[\"nginx\", \"no-such | /no/such\"]"))?;
    ensure!(missing()? == vec![serde_json::json!(["no-such | /no/such"]); 3]);

    let probed = farm.farmctl_output(ONE, &["module", "probe", &directory, "--json"])?;
    let answer: serde_json::Value = serde_json::from_slice(&probed.stdout)?;
    let server = &answer["servers"][1];
    ensure!(server["ports"][0]["state"] == "taken" && probed.status.code() == Some(8), "{answer}");
    ensure!(server["installation"]["missing"][0] == "no-such | /no/such", "{answer}");
    Ok(())
}
