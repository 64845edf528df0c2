//! The role in `conf/ansible` makes a farm of three servers without Farm.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::machine::{Container, Machine, eventually};
use farm_lab::{FIRST_VIP, Lab, LabName, Place, Spec};
use serde_json::{Value, json};

use crate::in_checkout;

const PLAYBOOK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../conf/ansible/site.yml");
const ALL: [Place; 3] = [Place::Node(1), Place::Node(2), Place::Node(3)];
const PASSWORD: &str = "it's \"a\" long $password";

/// The client's machine, from which Ansible reaches the servers with ssh.
struct Controller<'a> {
    lab: &'a Lab,
    /// Short, because ssh keeps sockets there.
    home: tempfile::TempDir,
    inventory: Value,
}

impl<'a> Controller<'a> {
    fn new(lab: &'a Lab, servers: &[Container], app: &App) -> Result<Self> {
        let home = tempfile::tempdir()?;
        let at = |name: &str| home.path().join(name).display().to_string();
        let key = in_checkout(&format!(
            r#"cd '{}'; ssh-keygen -q -t ed25519 -N '' -f key; cat key.pub"#,
            home.path().display()
        ))?;
        for server in servers {
            server.run(&format!("mkdir -p -m 700 ~/.ssh; echo '{key}' >~/.ssh/authorized_keys"))?;
        }
        let hosts: serde_json::Map<String, Value> = ALL
            .iter()
            .map(|node| (node.to_string(), json!({ "ansible_host": node.address().to_string() })))
            .collect();
        let vars = json!({
            "ansible_user": "root",
            "ansible_become": false,
            "ansible_python_interpreter": "/usr/bin/python3",
            "ansible_ssh_private_key_file": at("key"),
            "ansible_ssh_common_args": format!("-F none -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile={}", at("known_hosts")),
            "farm_package": crate::debian_package(home.path())?,
            "farm_cluster": "web",
            "farm_tie_break": { "kind": "exclusive", "address": "10.77.0.99", "routers": ["10.77.0.1"] },
            "farm_users": [{ "name": "anna", "role": "admin", "password": PASSWORD }],
            "farm_tokens": [{ "name": "prometheus", "role": "monitor", "dest": at("token") }],
            "farm_modules": [{ "name": app.name, "src": app.directory().display().to_string() }],
        });
        Ok(Self { lab, home, inventory: json!({ "farm": { "hosts": hosts, "vars": vars } }) })
    }

    fn token(&self) -> Result<String> {
        Ok(fs::read_to_string(self.home.path().join("token"))?)
    }

    /// Runs the playbook, and returns how many tasks have changed something.
    fn play(&self, options: &[&str]) -> Result<u32> {
        let (home, inventory) = (self.home.path(), self.home.path().join("inventory.json"));
        fs::write(&inventory, self.inventory.to_string())?;
        let mut command = self.lab.command(Place::Client, "ansible-playbook")?;
        command.arg("-v").arg("-i").args([inventory.as_path(), Path::new(PLAYBOOK)]).args(options);
        command.env("HOME", home).env("LC_ALL", "C.UTF-8").env("ANSIBLE_PIPELINING", "true");
        let output = command.stdin(Stdio::null()).output()?;
        let printed = String::from_utf8_lossy(&output.stdout);
        ensure!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
        let has_token = self.token().is_ok_and(|token| printed.contains(token.trim()));
        ensure!(!has_token && !printed.contains("$password"), "a secret is in the output: {printed}");
        let (_, recap) = printed.rsplit_once("PLAY RECAP").context("there is no recap")?;
        recap
            .split_whitespace()
            .filter_map(|word| word.strip_prefix("changed="))
            .map(|count| Ok(count.parse::<u32>()?))
            .sum()
    }
}

#[test]
#[ignore = "slow"]
fn the_role_makes_a_farm_of_fresh_servers_and_a_second_run_changes_nothing() -> Result<()> {
    let _turn = crate::take_turn();
    let lab = Lab::build(Spec::new(LabName::unique("ansible")?, 3))?;
    let servers: Vec<Container> =
        (1..=3).map(|number| crate::fresh_server(&lab, number, |_| Ok(()))).collect::<Result<_>>()?;
    let app = App::nginx("pages", FIRST_VIP, 8080)?;
    let mut controller = Controller::new(&lab, &servers, &app)?;

    ensure!(controller.play(&["--check"])? > 0);
    for server in &servers {
        server.run("test ! -e /usr/bin/farmd; test ! -e /etc/farm")?;
    }
    // The server that is first in the inventory comes last, and must not create a cluster of its own.
    controller.play(&["--limit", "node2,node3"])?;
    controller.play(&[])?;
    app.await_served_by(&lab, &ALL)?;
    ensure!(servers[0].run("farmctl user list")?.contains("anna"));
    ensure!(servers[0].run("farmctl cluster tie-break")?.contains("10.77.0.99"));

    let (token, before) = (controller.token()?, settings(&servers[0])?);
    ensure!(controller.play(&["--check"])? == 0 && controller.play(&[])? == 0);
    ensure!(controller.token()? == token && settings(&servers[0])? == before);

    app.edit("nginx.conf", |text| text.replace("\"@NODE@", "\"new on @NODE@"))?;
    controller.inventory["farm"]["vars"]["farm_users"][0]["password"] = "another long $password".into();
    controller.inventory["farm"]["vars"]["farm_tokens"][0]["role"] = "control".into();
    ensure!(controller.play(&["--check"])? == 3, "the user, the token and the module");
    ensure!(settings(&servers[0])? == before);
    controller.play(&[])?;
    eventually("every server runs the new revision", || {
        let texts = app.texts(&lab, Place::Client, 30)?;
        ensure!(texts.len() == 3 && texts.iter().all(|text| text.starts_with("new on ")), "{texts:?}");
        Ok(())
    })?;
    ensure!(controller.token()? != token && controller.play(&[])? == 0);
    Ok(())
}

/// The revisions, the tokens, the process of the application, and the events of changed users.
fn settings(server: &Container) -> Result<String> {
    server.run(
        "farmctl module history pages --json; farmctl token list --json; pgrep --full '^nginx: master'
        farmctl events --last 2000 --json | grep -c user_changed || true",
    )
}
