//! The smallest application of a mirror: it appends each line that a client sends to a file, and acknowledges it after
//! `fdatasync`. An empty line asks for the file.

use std::fs::{self, File, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;

use anyhow::Result;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

pub(super) const PORT: u16 = 7000;
/// Locked while the ledger runs.
pub(super) const LOCK: &str = "/run/ledger.lock";

/// Serves clients until a write fails.
///
/// # Errors
/// The file cannot be created, or the port is in use.
pub fn serve(directory: &Path) -> Result<()> {
    let lock = File::create(LOCK)?;
    lock.lock()?;
    let path = directory.join("ledger");
    let file = OpenOptions::new().create(true).append(true).open(&path)?;
    File::open(directory)?.sync_all()?;
    let host = fs::read_to_string("/proc/sys/kernel/hostname")?;
    let instance = format!("{} {}", host.trim(), fs::read_to_string("/proc/sys/kernel/random/uuid")?);
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT))?;
    std::thread::scope(|scope| {
        loop {
            let (client, _) = listener.accept()?;
            let (file, path, instance) = (&file, &path, &instance);
            scope.spawn(move || answer(&client, file, path, instance));
        }
    })
}

fn answer(mut client: &TcpStream, mut file: &File, path: &Path, instance: &str) -> Result<()> {
    for line in BufReader::new(client).lines() {
        let line = line?;
        if line.is_empty() {
            // The judge asks what the volume has, not the page cache.
            posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
            return Ok(client.write_all(&fs::read(path)?)?);
        }
        // The first newline separates it from a line that a crash has torn.
        if let Err(error) = file.write_all(format!("\n{line}\n").as_bytes()).and_then(|()| file.sync_data()) {
            // As a database does, because the kernel reports a failed write only once.
            eprintln!("ledger: {error}");
            std::process::exit(1);
        }
        client.write_all(instance.as_bytes())?;
    }
    Ok(())
}
