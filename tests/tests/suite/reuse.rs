//! A client uses a port again while the other owner of a moving bucket still has it in TIME_WAIT.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_lab::{FIRST_VIP, Mode, Place, WEB_MODULE, shell};
use farm_tests::farm::{Farm, LIMIT, Service};
use socket2::{Domain, Socket, Type};

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const SERVICE: SocketAddr = SocketAddr::new(FIRST_VIP, 8080);
/// One for each entry node.
const PORTS: [u16; 3] = [20_001, 20_002, 20_003];
/// Well below the 60 s of TIME_WAIT.
const PATIENCE: Duration = Duration::from_secs(10);

struct Connection {
    client: TcpStream,
    server: TcpStream,
}

impl Connection {
    fn open(farm: &Farm, port: u16, listener: &TcpListener) -> Result<Self> {
        let client =
            farm.namespace(Place::Client).run(|| Ok(Socket::new(Domain::IPV4, Type::STREAM, None)?))?;
        client.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)).into())?;
        client.connect_timeout(&SERVICE.into(), PATIENCE)?;
        let (server, _) = shell::await_value("the owner accepts", PATIENCE, || Ok(listener.accept().ok()))?;
        server.set_read_timeout(Some(PATIENCE))?;
        client.set_read_timeout(Some(PATIENCE))?;
        Ok(Self { client: client.into(), server })
    }

    fn send(&mut self) -> Result<()> {
        self.client.write_all(b"?")?;
        Ok(self.server.read_exact(&mut [0])?)
    }

    /// The server closes first, so it keeps TIME_WAIT.
    fn close(mut self) -> Result<()> {
        drop(self.server);
        ensure!(self.client.read(&mut [0])? == 0, "the server has sent nothing");
        Ok(())
    }
}

fn listen(farm: &Farm, node: Place) -> Result<TcpListener> {
    let listener =
        farm.namespace(node).run(|| Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, SERVICE.port()))?))?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

fn give_all_to(farm: &Farm, owner: Place) -> Result<()> {
    let others = farm.others(owner).into_iter().map(|node| (node, "0"));
    for (node, weight) in [(owner, "100")].into_iter().chain(others) {
        farm.farmctl(ONE, &["module", "weight", WEB_MODULE, &node.to_string(), weight])?;
    }
    farm.await_status(ONE, "one node has all buckets", LIMIT, |s| {
        s.buckets(WEB_MODULE, owner) == farm_lab::BUCKETS
    })?;
    farm.await_applied().map(drop)
}

#[test]
fn a_closed_connection_takes_no_segment_from_an_open_one() -> Result<()> {
    let farm = Farm::up("reuse", Mode::Directed)?;
    let (one, two) = (listen(&farm, ONE)?, listen(&farm, TWO)?);
    give_all_to(&farm, ONE)?;
    farm.add_service(Service::tcp(FIRST_VIP, SERVICE.port()), "source-address")?;
    farm.await_applied()?;
    for port in PORTS {
        Connection::open(&farm, port, &one)?.close()?;
    }
    let draining = Connection::open(&farm, 0, &one)?;
    give_all_to(&farm, TWO)?;
    let mut reopened = Vec::new();
    for (entry, port) in farm.nodes().zip(PORTS) {
        farm.point_at(Place::Client, entry)?;
        farm.keep_learnt_mac()?;
        reopened.push(Connection::open(&farm, port, &two).with_context(|| format!("through {entry}"))?);
    }
    draining.close()?;
    farm.await_status(ONE, "the drain ends", LIMIT, |s| {
        s.nodes.iter().all(|node| node.buckets_draining == 0)
    })?;

    give_all_to(&farm, ONE)?;
    for (entry, connection) in farm.nodes().zip(&mut reopened) {
        farm.point_at(Place::Client, entry)?;
        farm.keep_learnt_mac()?;
        connection.send().with_context(|| format!("after the return, through {entry}"))?;
    }
    Ok(())
}
