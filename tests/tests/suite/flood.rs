//! Overload on all ports of one server, from the client of its lab.

use std::io::{self, Read};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::ops::Range;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::{Mode, Network, Place, shell};
use farm_tests::farm::Farm;
use farm_tests::web::{HTTP_PORT, ask, ask_itself};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;

const GRPC_PORT: u16 = 7600;
const PEER_PORT: u16 = 7601;
/// Longer than the timeout for a first request, and than two periods of the filter for datagrams.
const DURATION: Duration = Duration::from_secs(12);
/// The last bytes of the addresses that flood. They belong to the client's crowd.
const HOSTS: Range<u8> = 200..208;
/// The time in which `farmctl status` and the check of a load balancer must be answered.
const PROMISE: Duration = Duration::from_secs(1);
/// A single failure restarts the application.
const CHECK: &str =
    "[[check]]\nname = 'web'\nhttp = 'http://127.0.0.1:8080/'\ninterval = '200ms'\nfall = 1\n";

#[test]
#[ignore = "slow"]
fn a_flood_disturbs_no_lease_check_balancer_or_command() -> Result<()> {
    let farm = Farm::optimised("flood", Mode::Directed)?;
    farm.run_farm()?;
    // An open farm does more for anonymous clients.
    farm.open_access()?;
    let app = App::nginx("shop", Network::Lan.address(101).into(), 8080)?;
    app.edit("module.toml", |text| text.to_owned() + CHECK)?;
    app.run(&farm)?;
    let target = farm.leader()?;
    let pid = farm.farmd(target)?.context("it runs")?.pid;
    shell::run(Command::new("prlimit").args(["--nofile=1024:", &format!("--pid={pid}")]))?;
    let client = farm.namespace(Place::Client);
    let spared = farm.others(target)[0].address();
    let connect = |port| client.run(|| Ok(TcpStream::connect((spared, port))?));
    let silent = [connect(HTTP_PORT)?, connect(GRPC_PORT)?, connect(PEER_PORT)?];
    let stable = || -> Result<_> {
        let lapses: Result<Vec<_>> =
            farm.nodes().map(|node| metric(&farm, node, "farm_lease_lapses_total")).collect();
        Ok((lapses?, farm.leader()?, app.group(&farm, target)?.processes()?))
    };
    let (before, memory, end) = (stable()?, resident_mib(pid)?, Instant::now() + DURATION);

    let (worst, datagrams) = thread::scope(|scope| -> Result<_> {
        let tcp = scope.spawn(|| client.run(|| flood_tcp(target.address(), end)));
        let udp = scope.spawn(|| client.run(|| flood_udp(target.address(), end)));
        let worst = observe(&farm, &app, target, pid, end);
        tcp.join().expect("no panic")?;
        Ok((worst?, udp.join().expect("no panic")?))
    })?;

    let read = metric(&farm, target, "farm_lease_datagrams_refused_total")?;
    println!("{worst:?}; {memory} MiB before; {read} of {datagrams} datagrams were read");
    ensure!(stable()? == before, "lapses, leader or application: {before:?} became {:?}", stable()?);
    ensure!(worst.status < PROMISE && worst.balancer < PROMISE);
    ensure!((400..768).contains(&worst.descriptors), "the limits must be reached, and leave a reserve");
    ensure!(worst.resident_mib < memory + 100);
    ensure!((1..datagrams / 4).contains(&read), "the kernel must drop most datagrams");
    for mut stream in silent {
        stream.set_nonblocking(true)?;
        ensure!(matches!(stream.read(&mut [0]), Ok(0)), "{stream:?} has not timed out");
    }
    Ok(())
}

#[derive(Debug, Default)]
struct Worst {
    status: Duration,
    balancer: Duration,
    descriptors: usize,
    resident_mib: u64,
}

/// Acts as an administrator, a load balancer and the clients of `app`.
fn observe(farm: &Farm, app: &App, target: Place, pid: i32, end: Instant) -> Result<Worst> {
    let mut worst = Worst::default();
    while Instant::now() < end {
        let start = Instant::now();
        let status = farm.farmctl_output(target, &["status"])?;
        worst.status = worst.status.max(start.elapsed());
        ensure!(String::from_utf8_lossy(&status.stdout).contains("shop"), "{status:?}");
        for path in ["/healthz", "/var/modules/shop/ready.txt"] {
            let start = Instant::now();
            let answer = ask(farm, Place::Router, target.address().into(), path)?;
            worst.balancer = worst.balancer.max(start.elapsed());
            ensure!(answer.code == 200, "{path}: {answer:?}");
        }
        app.answers(farm, Place::Router, 3)?;
        worst.descriptors = worst.descriptors.max(fs::read_dir(format!("/proc/{pid}/fd"))?.count());
        worst.resident_mib = worst.resident_mib.max(resident_mib(pid)?);
    }
    Ok(worst)
}

fn number_after(name: &str, text: &str) -> Result<u64> {
    let word = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
    Ok(word.with_context(|| format!("no {name} in {text}"))?.parse()?)
}

fn metric(farm: &Farm, node: Place, name: &str) -> Result<u64> {
    number_after(name, &ask_itself(farm, node, "/metrics")?.body)
}

fn resident_mib(pid: i32) -> Result<u64> {
    Ok(number_after("VmRSS:", &fs::read_to_string(format!("/proc/{pid}/status"))?)? >> 10)
}

/// Sends bursts that exceed the queue of a socket, and returns the number of datagrams.
fn flood_udp(target: Ipv4Addr, end: Instant) -> Result<u64> {
    let socket = UdpSocket::bind((Network::Lan.address(HOSTS.start), 0))?;
    let mut sent = 0;
    while Instant::now() < end {
        for _ in 0..300 {
            socket.send_to(&[0x55; 400], (target, PEER_PORT))?;
            sent += 1;
        }
        thread::sleep(Duration::from_millis(20));
    }
    Ok(sent)
}

/// The port, the number of connections from each address, and what each connection sends. Together they exceed 1024.
fn loads(target: Ipv4Addr) -> Result<Vec<(u16, usize, Vec<u8>)>> {
    let get = |path: &str| format!("GET {path} HTTP/1.1\r\nHost: {target}\r\n\r\n").into_bytes();
    let upload = format!(
        "POST /api/v1/login HTTP/1.1\r\nHost: {target}\r\nContent-Type: application/json\r\nContent-Length: 900000\r\n\r\n"
    );
    let large_message = |length: u32| [&[0][..], &length.to_be_bytes(), &[0; 60_000]].concat();
    let mut loads = vec![
        (HTTP_PORT, 8, b"GET / HTTP/1.1\r\nHost: ".to_vec()),
        (HTTP_PORT, 20, get("/api/status").repeat(50)),
        (HTTP_PORT, 4, get("/api/live")),
        (HTTP_PORT, 2, get("/healthz").repeat(500)),
        (HTTP_PORT, 2, [upload.into_bytes(), vec![b' '; 800_000]].concat()),
        (GRPC_PORT, 4, calls("Watch", 16, &[0; 5], END_STREAM)),
        (GRPC_PORT, 2, calls("Status", 100, &[0; 5], END_STREAM)),
        (GRPC_PORT, 2, calls("ModuleApply", 1, &large_message(4 << 20), 0)),
        (GRPC_PORT, 1, calls("ModuleApply", 1, &large_message(u32::MAX), 0)),
        (GRPC_PORT, 1, [preface(), frame(PING, 0, 0, &[0; 8]).repeat(20_000)].concat()),
    ];
    for port in [HTTP_PORT, GRPC_PORT, PEER_PORT] {
        loads.extend([(port, 30, Vec::new()), (port, 10, client_hello(target)?)]);
    }
    Ok(loads)
}

fn flood_tcp(target: Ipv4Addr, end: Instant) -> Result<()> {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    for (port, count, bytes) in loads(target)? {
        let bytes: Arc<[u8]> = bytes.into();
        for host in HOSTS.cycle().take(count * HOSTS.len()) {
            let bytes = bytes.clone();
            runtime.spawn(async move {
                while Instant::now() < end {
                    // The server resets many of them.
                    let _ = hold(Network::Lan.address(host), (target, port).into(), &bytes).await;
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            });
        }
    }
    runtime.block_on(async { tokio::time::sleep_until(end.into()).await });
    Ok(())
}

/// Sends `bytes`, and reads until the server closes the connection.
async fn hold(from: Ipv4Addr, to: SocketAddr, bytes: &[u8]) -> io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((from, 0).into())?;
    let mut stream = socket.connect(to).await?;
    let ((mut read, mut write), mut sink) = (stream.split(), tokio::io::sink());
    tokio::try_join!(write.write_all(bytes), tokio::io::copy(&mut read, &mut sink)).map(drop)
}

/// The first message of TLS, which makes the server sign.
fn client_hello(target: Ipv4Addr) -> Result<Vec<u8>> {
    let config = ClientConfig::builder_with_provider(farm_auth::tls::PROVIDER.clone())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    let mut hello = Vec::new();
    ClientConnection::new(config.into(), target.into())?.write_tls(&mut hello)?;
    Ok(hello)
}

// Frames and flags of HTTP/2 (RFC 9113 §6). A client library would keep to the limits of the server.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn preface() -> Vec<u8> {
    [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(SETTINGS, 0, 0, &[])].concat()
}

/// A connection with `count` calls of `method`.
fn calls(method: &str, count: usize, body: &[u8], flags: u8) -> Vec<u8> {
    let path = format!("/farm.v1.Farm/{method}");
    let headers =
        [(":method", "POST"), (":scheme", "http"), (":path", &path), ("content-type", "application/grpc")];
    let literal = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    let headers = headers.map(|(name, value)| [vec![0], literal(name), literal(value)].concat()).concat();
    let mut bytes = preface();
    for stream in (1..).step_by(2).take(count) {
        bytes.extend(frame(HEADERS, END_HEADERS, stream, &headers));
        bytes.extend(body.chunks(16 << 10).flat_map(|chunk| frame(DATA, flags, stream, chunk)));
    }
    bytes
}
