//! A first look at a lab: its console on a port of the host, and some clients, so that there is traffic to see.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::lab::Lab;
use crate::names::{FIRST_VIP, Place};
use crate::node::{WEB_PORT, tail};
use crate::record::Role;
use crate::{WEB_MODULE, binaries, shell};

/// The administrator of the lab's farm.
pub const USER: &str = "admin";
/// The port of the console on each node.
const CONSOLE_PORT: u16 = 9010;
/// The port on the host, if it is free. It is not [`CONSOLE_PORT`], which a daemon on the host may need.
const HOST_PORT: u16 = 9011;
/// Each client has one connection at a time, and keeps it for [`HOLD`].
const CLIENTS: usize = 12;
const HOLD: Duration = Duration::from_millis(400);
/// Timeout for a node that may be dead.
const TIMEOUT: Duration = Duration::from_millis(500);
/// The target of the printed link, before the password. Only [`forward`] knows it; the console has no such login.
const LINK: &str = "/?login=";

/// How to open the console of a lab.
#[derive(Clone, Debug)]
pub struct Entrance {
    /// A link on the host that logs in, and leads to the charts of the web service.
    pub url: String,
    /// The password of [`USER`].
    pub password: String,
}

impl Lab {
    /// Adds an administrator, and starts the process that runs [`serve`].
    ///
    /// # Errors
    /// The farm refused, or the process did not start.
    pub fn open_console(&self) -> Result<Entrance> {
        // An administrator runs scripts as root, so other users of the host must not be able to guess the password.
        let mut random = [0; 8];
        File::open("/dev/urandom")?.read_exact(&mut random)?;
        let password = format!("{:016x}", u64::from_ne_bytes(random));
        self.add_user(Place::Node(1), USER, "admin", &password)?;

        let bind = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let at = bind(HOST_PORT).or_else(|_| bind(0))?.local_addr()?;
        let mut command = Command::new(binaries::find("farm-lab")?);
        command.args(["visit", "--name", self.spec.name.as_str(), "--port", &at.port().to_string()]);
        let log = self.directory(Place::Client)?.join("visit.log");
        let process = self.spawn(Place::Client, Role::Visit, &mut command, &log)?;
        shell::await_value("the console is forwarded", shell::LIMIT, || {
            ensure!(process.alive(), "its process ended: {}", tail(&log));
            Ok(TcpStream::connect(at).ok().map(drop))
        })?;
        Ok(Entrance { url: format!("http://{at}{LINK}{password}"), password })
    }
}

/// Forwards `port` of the host's loopback address, and runs the clients, until this process is killed.
///
/// # Errors
/// The port is taken.
pub fn serve(lab: &Lab, port: u16) -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).with_context(|| format!("port {port}"))?;
    thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(|| lab.namespace(Place::Client).run(keep_asking));
        }
        for browser in listener.incoming().flatten() {
            // After an error the browser sees a closed connection, and retries.
            scope.spawn(move || forward(lab, &browser));
        }
    });
    Ok(())
}

fn keep_asking() -> Result<()> {
    let ask = || -> io::Result<TcpStream> {
        let mut stream = TcpStream::connect_timeout(&SocketAddr::new(FIRST_VIP, WEB_PORT), TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(b"GET / HTTP/1.1\r\nHost: farm\r\n\r\n")?;
        let _answered = shell::uninterrupted(|| stream.read(&mut [0; 1024]))?;
        Ok(stream)
    };
    loop {
        // Requests fail while the user tries failures.
        let _open = ask();
        thread::sleep(HOLD);
    }
}

/// Connects to the first server that is plugged in and runs its daemon, or else to any that runs it. The connection comes from
/// the loopback address of that server, where the console needs no TLS, so the browser shows no warning.
fn forward(lab: &Lab, browser: &TcpStream) -> Result<()> {
    let connect = |from: Place, ip: Ipv4Addr| {
        let at = SocketAddr::from((ip, CONSOLE_PORT));
        lab.namespace(from).run(|| Ok(TcpStream::connect_timeout(&at, TIMEOUT)?)).ok()
    };
    let plugged_in = lab.servers().filter(|node| connect(Place::Client, node.address()).is_some());
    let console = plugged_in.chain(lab.servers()).find_map(|node| connect(node, Ipv4Addr::LOCALHOST));
    let console = console.context("no daemon is running")?;
    thread::scope(|scope| {
        scope.spawn(|| pump(browser, &console, as_login));
        pump(&console, browser, |_| None);
    });
    Ok(())
}

/// Copies until either side ends the connection, in any way. `replace` may give other bytes for those of one read.
fn pump(mut from: &TcpStream, mut to: &TcpStream, replace: fn(&[u8]) -> Option<String>) {
    let mut buffer = vec![0; 64 << 10];
    let _ = to.set_nodelay(true);
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        let other = replace(&buffer[..length]);
        if to.write_all(other.as_ref().map_or(&buffer[..length], String::as_bytes)).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Both);
}

/// Turns a request for the printed link into the login form. A browser sends such a request in one piece.
fn as_login(request: &[u8]) -> Option<String> {
    let request = std::str::from_utf8(request).ok()?.strip_prefix("GET ")?.strip_prefix(LINK)?;
    let (password, _) = request.strip_suffix("\r\n\r\n")?.split_once(' ')?;
    let form = format!("name={USER}&password={password}");
    Some(format!(
        "POST /login?next=/modules/{WEB_MODULE} HTTP/1.1\r\nHost: 127.0.0.1\r\n\
         Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
        form.len()
    ))
}
