//! The commands of the README make a farm of three servers without Farm. Only the addresses differ.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use farm_lab::machine::{Container, Machine, eventually};
use farm_lab::{FIRST_VIP, Lab, LabName, Place, Spec, shell};
use farm_tests::manual;

use crate::clients::{all_get_the_page, each_serves_its_share};

#[test]
#[ignore = "slow"]
fn the_readme_makes_a_farm_that_survives_the_loss_of_a_server() -> Result<()> {
    let _turn = crate::take_turn();
    let lab = Lab::build(Spec::new(LabName::unique("install")?, 3))?;
    let package = crate::debian_package(&lab.directory(Place::Client)?)?;
    let [first, second, third] = [1, 2, 3].map(|number| crate::fresh_server(&lab, number, |_| Ok(())));
    let servers = [&first?, &second?, &third?];
    for server in servers {
        shell::run(Command::new("cp").args([&package, &server.root]))?;
    }

    follow(&crate::in_checkout("cat README.md")?.replace("192.0.2.", "10.77.0."), &servers)?;
    each_serves_its_share(&lab, &servers)?;
    lab.cut(Place::Node(1))?;
    eventually("the other two servers take over", || all_get_the_page(&lab))
}

fn follow(page: &str, servers: &[&Container]) -> Result<()> {
    let mut printed = String::new();
    for command in manual::commands(page) {
        let typed = if let Some(file) = command.typed.strip_prefix("vi ") {
            format!("sed -i 's/^address = .*/address = \"{FIRST_VIP}\"/' {file}")
        } else if let Some(documented) = command.typed.strip_suffix("TOKEN") {
            ensure!(printed.starts_with(documented), "the invitation is {printed:?}");
            printed.clone()
        } else {
            command.typed.to_owned()
        };
        for server in servers.iter().filter(|server| command.at.is_none_or(|at| at == server.place())) {
            printed = server.run(&typed).with_context(|| format!("README.md:{}", command.line))?;
            println!("{}# {typed}\n{printed}", server.place());
        }
    }
    Ok(())
}
