//! Clients that write entries to an application and read them back. They speak the protocols themselves, so that the judge
//! sees the moment of each acknowledgement.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use farm_lab::NetNs;
use socket2::{SockRef, TcpKeepalive};

use super::{LIMIT, ledger};

/// A connection to an application.
pub trait Client {
    /// Stores `entry` durably. Returns the *instance* that acknowledged it: the server's name, and something that changes
    /// with each start of the application.
    ///
    /// # Errors
    /// The entry was not acknowledged. It may be stored nevertheless.
    fn write(&mut self, entry: &str) -> Result<String>;

    /// Reads all entries.
    ///
    /// # Errors
    /// The application failed.
    fn read(self: Box<Self>) -> Result<Vec<String>>;
}

/// Connects to one kind of application.
pub type Connect = fn(&Route) -> Result<Box<dyn Client>>;

/// A way to an application.
#[derive(Clone)]
pub struct Route {
    /// Where the client runs.
    pub from: NetNs,
    /// The address of the application.
    pub to: IpAddr,
    /// How long a connection survives without any packet from the server.
    pub timeout: Duration,
}

impl Route {
    pub(super) fn connect(&self, port: u16) -> Result<BufReader<TcpStream>> {
        const SECOND: Duration = Duration::from_secs(1);
        let address = SocketAddr::new(self.to, port);
        let stream = self.from.run(|| Ok(TcpStream::connect_timeout(&address, SECOND / 2)?))?;
        let socket = SockRef::from(&stream);
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(SECOND).with_interval(SECOND))?;
        socket.set_tcp_user_timeout(Some(self.timeout))?;
        stream.set_read_timeout(Some(LIMIT))?;
        Ok(BufReader::new(stream))
    }
}

pub(super) fn receive(server: &mut impl Read, length: u32) -> Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(length)?];
    server.read_exact(&mut bytes)?;
    Ok(bytes)
}

pub(super) struct Ledger(BufReader<TcpStream>);

impl Ledger {
    pub(super) fn connect(route: &Route) -> Result<Box<dyn Client>> {
        Ok(Box::new(Self(route.connect(ledger::PORT)?)))
    }
}

impl Client for Ledger {
    fn write(&mut self, entry: &str) -> Result<String> {
        self.0.get_mut().write_all(format!("{entry}\n").as_bytes())?;
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        Ok(line.strip_suffix('\n').context("the ledger has closed the connection")?.into())
    }

    fn read(mut self: Box<Self>) -> Result<Vec<String>> {
        self.0.get_mut().write_all(b"\n")?;
        let mut file = Vec::new();
        self.0.read_to_end(&mut file)?;
        ensure!(!file.is_empty(), "the ledger has closed the connection");
        Ok(String::from_utf8_lossy(&file).lines().map(String::from).collect())
    }
}

/// Needs the table `ledger`, and `trust` in `pg_hba.conf`.
pub(super) struct Postgres(BufReader<TcpStream>);

impl Postgres {
    pub(super) fn connect(route: &Route) -> Result<Box<dyn Client>> {
        let mut client = Self(route.connect(5432)?);
        client.call(b"", "\0\x03\0\0user\0postgres\0")?;
        Ok(Box::new(client))
    }

    /// Returns rows of one column when the server is ready for the next query, which is after the commit.
    fn call(&mut self, kind: &[u8], body: &str) -> Result<Vec<String>> {
        let length = u32::try_from(body.len() + 5)?.to_be_bytes();
        self.0.get_mut().write_all(&[kind, &length, body.as_bytes(), b"\0"].concat())?;
        let mut rows = Vec::new();
        loop {
            let header = receive(&mut self.0, 5)?;
            let body = receive(&mut self.0, u32::from_be_bytes(header[1..].try_into()?) - 4)?;
            match header[0] {
                b'D' => rows.push(String::from_utf8_lossy(&body[6..]).into_owned()),
                b'E' => bail!("PostgreSQL: {}", String::from_utf8_lossy(&body).replace('\0', " ")),
                b'Z' => return Ok(rows),
                _ => {}
            }
        }
    }
}

impl Client for Postgres {
    fn write(&mut self, entry: &str) -> Result<String> {
        let instance = "pg_read_file('/proc/sys/kernel/hostname', 0, 5) || ' ' || pg_postmaster_start_time()";
        self.call(b"Q", &format!("INSERT INTO ledger VALUES ('{entry}') RETURNING {instance}"))?
            .pop()
            .context("no row")
    }

    fn read(mut self: Box<Self>) -> Result<Vec<String>> {
        self.call(b"Q", "SELECT entry FROM ledger")
    }
}

/// Needs the table `lab.ledger`, and the user `lab` without a password.
pub(super) struct Mariadb(BufReader<TcpStream>);

impl Mariadb {
    pub(super) fn connect(route: &Route) -> Result<Box<dyn Client>> {
        /// `CLIENT_MYSQL | CLIENT_PROTOCOL_41 | CLIENT_SECURE_CONNECTION`, packets of 16 MiB, UTF-8.
        const SETTINGS: &[u8] = b"\x01\x82\0\0\0\0\0\x01\x21";
        let mut client = Self(route.connect(3306)?);
        client.packet()?;
        client.send(1, &[SETTINGS, &[0; 23], b"lab\0\0"].concat())?;
        client.packet()?;
        Ok(Box::new(client))
    }

    fn send(&mut self, sequence: u8, body: &[u8]) -> Result<()> {
        Ok(self.0.get_mut().write_all(&[&body.len().to_le_bytes()[..3], &[sequence], body].concat())?)
    }

    fn packet(&mut self) -> Result<Vec<u8>> {
        let header = receive(&mut self.0, 4)?;
        let body = receive(&mut self.0, u32::from_le_bytes([header[0], header[1], header[2], 0]))?;
        ensure!(body[0] != 0xff, "MariaDB: {}", String::from_utf8_lossy(&body[3..]));
        Ok(body)
    }

    /// Returns rows of one short column after the last packet, which follows the commit.
    fn query(&mut self, query: &str) -> Result<Vec<String>> {
        const END: u8 = 0xfe;
        self.send(0, format!("\x03{query}").as_bytes())?;
        while self.packet()?[0] != END {}
        let mut rows = Vec::new();
        loop {
            match self.packet()? {
                packet if packet[0] == END => return Ok(rows),
                row => rows.push(String::from_utf8_lossy(&row[1..]).into_owned()),
            }
        }
    }
}

impl Client for Mariadb {
    fn write(&mut self, entry: &str) -> Result<String> {
        // The upper bits of UUID_SHORT are the time of the server's start.
        let instance = "CONCAT(@@hostname, ' ', UUID_SHORT() >> 24)";
        self.query(&format!("INSERT INTO lab.ledger VALUES ('{entry}') RETURNING {instance}"))?
            .pop()
            .context("no row")
    }

    fn read(mut self: Box<Self>) -> Result<Vec<String>> {
        self.query("SELECT entry FROM lab.ledger")
    }
}
