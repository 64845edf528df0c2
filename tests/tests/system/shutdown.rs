//! A server is shut down while a client is connected.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result};
use farm_lab::machine::{Container, LIMIT, Machine, eventually};
use farm_lab::{FIRST_VIP, Family, Lab, LabName, Place, Spec};
use farm_tests::builds::install;
use socket2::{Domain, Socket, Type};

/// A stand-in for Docker, and an application that sends its host name and then echoes. `/told` records when they stop.
const UNITS: &str = r#"printf '#!/bin/sh\necho "$*" >>/told\n' >/tell; chmod +x /tell
    unit() { printf '[Service]\nExecStart=%s\nExecStopPost=/tell %s has stopped\n' "$2" "$1" >/etc/systemd/system/$1.service; }
    unit docker 'sleep infinity'
    unit application "systemd-socket-activate --inetd --accept --listen=8080 sh -c 'uname -n; exec cat'"
    systemctl daemon-reload; systemctl start docker farmd farm-applications"#;
/// The template for units. Its scripts also record the stop, and leave a process behind.
const MODULE: &str = r#"farmctl module new shop --template service
    sed -i "s/^address = .*/address = \"$VIP\"/" shop/module.toml
    sed -i '/^stop /i [ "${1:-}" = force ] || /tell "stop_both begins: docker is $(systemctl is-active docker)"' shop/bin/stop_both
    echo '[ "${1:-}" = force ] || /tell "stop_both has ended"' >>shop/bin/stop_both
    echo 'sleep 100000 &' >>shop/bin/start_both
    farmctl module apply shop; farmctl module start shop --wait"#;
const CLIENT_STAYS: Duration = Duration::from_secs(10);

#[test]
#[ignore = "slow"]
fn the_application_stops_after_its_clients_and_before_what_it_needs() -> Result<()> {
    let _turn = crate::take_turn();
    let lab = Lab::build(Spec::new(LabName::unique("shutdown")?, 2))?;
    let (mut first, second) =
        (crate::fresh_server(&lab, 1, install)?, crate::fresh_server(&lab, 2, install)?);
    for server in [&first, &second] {
        server.configure()?;
        server.run(UNITS)?;
        eventually("farmd responds", || server.run("farmctl version"))?;
    }
    second.run(&first.run("farmctl cluster init --profile virtual >&2; farmctl node invite")?)?;
    first.run(&format!("VIP={FIRST_VIP}\n{MODULE}"))?;
    a_process_of_the_module_outlives_the_daemon(&first)?;

    let mut client =
        eventually("node1 serves a client", || lab.namespace(Place::Client).run(client_of_node1))?;
    first.run("systemctl start --no-block poweroff.target")?;
    std::thread::sleep(CLIENT_STAYS);
    client.get_ref().write_all(b"still here\n")?;
    assert_eq!(line(&mut client)?, "still here\n");
    let told = first.root.join("told");
    assert!(!told.exists(), "while the client is connected: {}", fs::read_to_string(&told)?);
    drop(client);
    first.await_end()?;
    // systemd stops the application while stop_both runs.
    let told = fs::read_to_string(told)?;
    let rest = told.replace("application has stopped\n", "");
    assert_eq!(rest, "stop_both begins: docker is active\nstop_both has ended\ndocker has stopped\n");
    assert!(told != rest && told.ends_with("docker has stopped\n"), "{told}");
    Ok(())
}

fn a_process_of_the_module_outlives_the_daemon(server: &Container) -> Result<()> {
    let process = || server.run("pgrep -fx 'sleep 100000'");
    let before = process()?;
    let group = server.run(&format!("grep ^0:: /proc/{}/cgroup", before.trim()))?;
    assert_eq!(group, "0::/system.slice/farm-modules.service/modules/shop\n");
    server.run("systemctl daemon-reload; systemctl restart farmd")?;
    eventually("the module is up", || server.run("farmctl module start shop --wait"))?;
    assert_eq!(process()?, before);
    Ok(())
}

fn client_of_node1() -> Result<BufReader<TcpStream>> {
    let connect = |from| -> Result<_> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::new(from, 0).into())?;
        socket.connect_timeout(&SocketAddr::from((FIRST_VIP, 8080)).into(), Duration::from_secs(5))?;
        socket.set_read_timeout(Some(LIMIT))?;
        let mut client = BufReader::new(TcpStream::from(socket));
        Ok((line(&mut client)? == "node1\n").then_some(client))
    };
    Place::Client.crowd(Family::V4).find_map(|from| connect(from).transpose()).context("node2 serves all")?
}

fn line(client: &mut BufReader<TcpStream>) -> Result<String> {
    let mut line = String::new();
    client.read_line(&mut line)?;
    Ok(line)
}
