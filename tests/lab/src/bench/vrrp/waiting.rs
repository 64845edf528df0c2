//! A client with an open connection to the web server, on which nothing is sent.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Result;
use socket2::{Domain, Socket, Type};

use crate::lab::Lab;
use crate::names::Place;

/// How long it waits: twice the default hold time.
pub(super) const LIMIT: Duration = Duration::from_secs(6);

/// Its request lacks the last line.
pub(super) struct Waiting(TcpStream);

impl Waiting {
    pub(super) fn open(lab: &Lab, client: SocketAddr, service: SocketAddr) -> Result<Self> {
        let socket =
            lab.namespace(Place::Client).run(|| Ok(Socket::new(Domain::IPV4, Type::STREAM, None)?))?;
        socket.bind(&client.into())?;
        socket.connect_timeout(&service.into(), LIMIT)?;
        let mut stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(LIMIT))?;
        stream.write_all(b"GET / HTTP/1.1\r\nHost: farm\r\n")?;
        Ok(Self(stream))
    }

    /// Measures the time from now until the connection is reset; `None` if it is not.
    pub(super) fn watch(&self) -> Result<JoinHandle<Option<Duration>>> {
        let (mut stream, start) = (self.0.try_clone()?, Instant::now());
        Ok(std::thread::spawn(move || {
            let is_reset =
                stream.read_exact(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::ConnectionReset);
            is_reset.then(|| start.elapsed())
        }))
    }

    /// Completes the request, and returns whether an answer comes.
    pub(super) fn is_answered(&mut self) -> bool {
        self.0.write_all(b"\r\n").and_then(|()| self.0.read_exact(&mut [0])).is_ok()
    }
}
