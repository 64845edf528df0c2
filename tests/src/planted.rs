//! Plants a password in a module, and searches for it on a node's disk and cable.

use std::fs;
use std::io::{ErrorKind, Read};
use std::os::fd::AsFd;
use std::process::Command;

use anyhow::{Result, ensure};
use farm_lab::{Lab, Place, shell};
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, Protocol, Socket, Type};

use crate::farm::LIMIT;

const MODULE: &str = "planted";
const DEFINITION: &str = r#"kind = "farm"

[[vip]]
address = "10.77.0.102"

[[service]]
protocol = "tcp"
port = 80
"#;
const FILE: &str = "database.conf";
/// Holds minutes of the traffic between nodes, so that no frame is dropped before it is read.
const CAPTURE_BYTES: usize = 256 << 20;

/// Applies a revision of a module with `password` in one of its files.
///
/// # Errors
/// `server` refuses it.
pub fn apply(lab: &Lab, server: Place, password: &str) -> Result<()> {
    let directory = tempfile::tempdir()?;
    fs::write(directory.path().join("module.toml"), DEFINITION)?;
    fs::write(directory.path().join(FILE), password)?;
    lab.farmctl(server, &["module", "apply", &directory.path().to_string_lossy(), "--name", MODULE]).map(drop)
}

/// Waits until `server` exports the module with `password`.
///
/// # Errors
/// It does not.
pub fn await_readable(lab: &Lab, server: Place, password: &str) -> Result<()> {
    shell::await_value(&format!("{server} reads {password}"), LIMIT, || {
        let directory = tempfile::tempdir()?;
        let exported = directory.path().join(MODULE);
        lab.farmctl_output(server, &["module", "export", MODULE, &exported.to_string_lossy()])?;
        Ok(fs::read_to_string(exported.join(FILE)).is_ok_and(|text| text == password).then_some(()))
    })
}

/// Whether a file in the data directory of `node` contains `password`.
///
/// # Errors
/// The directory cannot be read.
pub fn is_on_disk(lab: &Lab, node: Place, password: &str) -> Result<bool> {
    let searched =
        Command::new("grep").args(["-rqF", password]).arg(lab.directory(node)?.join("data")).output()?;
    ensure!(matches!(searched.status.code(), Some(0 | 1)), "{searched:?}");
    Ok(searched.status.success())
}

/// Records every frame that a node of a lab sends or receives.
#[derive(Debug)]
pub struct Capture {
    socket: Socket,
    frames: Vec<u8>,
}

impl Capture {
    /// Starts to record in the namespace of `node`.
    ///
    /// # Errors
    /// The packet socket cannot be opened.
    pub fn start(lab: &Lab, node: Place) -> Result<Self> {
        let all = Protocol::from(i32::from((nix::libc::ETH_P_ALL as u16).to_be()));
        let socket = lab
            .namespace(node)
            .run(|| Ok(Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(all))?))?;
        setsockopt(&socket.as_fd(), sockopt::RcvBufForce, &CAPTURE_BYTES)?;
        Ok(Self { socket, frames: Vec::new() })
    }

    /// Whether a frame so far has contained `text`.
    ///
    /// # Errors
    /// The socket failed, or there was no frame at all.
    pub fn has_seen(&mut self, text: &str) -> Result<bool> {
        let mut frame = vec![0; 128 << 10];
        loop {
            match self.socket.read(&mut frame) {
                Ok(length) => self.frames.extend(&frame[..length]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error.into()),
            }
        }
        ensure!(!self.frames.is_empty(), "void: nothing was captured");
        Ok(self.frames.windows(text.len()).any(|window| window == text.as_bytes()))
    }
}
