//! What the test program does inside a machine: it stands in for the daemon, or for the application.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::process::{self, Command};
use std::sync::Arc;
use std::time::Duration;
use std::{env, thread};

use anyhow::{Result, bail, ensure};
use farm_core::mirror::Step;
use farm_mirror::{Disks, Executor, Link, Plan};
use farm_module::EngineKind;

pub const PORT: u16 = 7000;
pub const DATA: &str = "/srv/data";
pub const IMAGE: &str = "/srv/mirror/volume/data.img";

pub fn address(number: u8) -> IpAddr {
    [192, 0, 2, number].into()
}

/// A line of a writer's file.
pub fn record(file: &str, index: usize) -> String {
    blake3::hash(format!("{file} {index}").as_bytes()).to_hex().repeat(8)
}

pub fn run(number: u8, engine: EngineKind, size: u64) -> Result<()> {
    if let Ok(file) = env::var("FARM_WRITER") {
        return write(&file);
    }
    tracing_subscriber::fmt().with_ansi(false).init();
    let plan = Plan {
        module: "shop".into(),
        slot: 0,
        position: number - 1,
        home: "/srv/mirror".into(),
        directories: vec![DATA.into()],
        size,
        engine,
    };
    let link = Link {
        local: address(number),
        peer: address(3 - number),
        port: 7700,
        secret: [7; 32],
        endpoint: None,
    };
    let executor = Executor::new(Arc::new(Disks), plan, Arc::default());
    for stream in TcpListener::bind((link.local, PORT))?.incoming() {
        let (mut stream, mut request) = (stream?, String::new());
        BufReader::new(&stream).read_line(&mut request)?;
        if let Some(file) = request.trim_end().strip_prefix("write ") {
            start_writer(file, stream)?;
        } else {
            let reply =
                execute(&executor, &link, size, request.trim_end()).map_err(|error| format!("{error:#}"));
            stream.write_all(&serde_json::to_vec(&reply)?)?;
        }
    }
    Ok(())
}

fn execute(executor: &Executor, link: &Link, size: u64, request: &str) -> Result<String> {
    if let Some(script) = request.strip_prefix("sh ") {
        let output = Command::new("sh").args(["-ec", script]).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        return Ok(String::from_utf8_lossy(&output.stdout).into());
    }
    let step = match request {
        "state" => return Ok(format!("{:?}", executor.observe()?)),
        "verify" => return Ok(executor.verify().map(|()| String::new())?),
        "checksum" => return checksum(size),
        "crash" => process::exit(1),
        "attach" => Step::Attach,
        "connect" => Step::Connect,
        "disconnect" => Step::Disconnect,
        "promote" => Step::Promote { force: false },
        "force" => Step::Promote { force: true },
        "resume" => Step::Resume,
        "mount" => Step::Mount,
        "demote" => Step::Demote,
        "abort" => Step::Abort,
        "detach" => Step::Detach,
        _ => bail!("unknown request"),
    };
    executor.execute(step, Some(link))?;
    Ok(String::new())
}

/// Of the file system on the disk, whatever the page cache holds.
fn checksum(size: u64) -> Result<String> {
    const PIECE: usize = 1 << 20;
    let mut image = File::options().read(true).custom_flags(nix::libc::O_DIRECT).open(IMAGE)?;
    let (mut memory, mut hasher) = (vec![0_u8; 2 * PIECE], blake3::Hasher::new());
    let aligned = memory.as_ptr().align_offset(PIECE);
    let piece = &mut memory[aligned..][..PIECE];
    while hasher.count() < size {
        image.read_exact(piece)?;
        hasher.update(piece);
    }
    Ok(hasher.finalize().to_string())
}

/// In a process of its own, because it must outlive a crash of the daemon.
fn start_writer(file: &str, stream: TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut command = Command::new(env::current_exe()?);
    let mut writer =
        command.args(env::args().skip(1)).env("FARM_WRITER", file).stdout(OwnedFd::from(stream)).spawn()?;
    thread::spawn(move || writer.wait());
    Ok(())
}

/// Appends records, and prints their number after each `fdatasync`, until that fails or the stop file exists.
fn write(name: &str) -> Result<()> {
    let mut file = File::create_new(format!("{DATA}/{name}"))?;
    File::open(DATA)?.sync_all()?;
    for index in (0..usize::MAX).take_while(|_| !Path::new(&stop_file(name)).exists()) {
        let line = record(name, index) + "\n";
        // As a database does with its log. Most records then need no journal commit, whose failure would hide a wrong success.
        if index % 64 == 0 {
            file.write_all_at(&vec![b' '; 64 * line.len()], (index * line.len()) as u64)?;
        }
        file.write_all(line.as_bytes())?;
        file.sync_data()?;
        writeln!(io::stdout(), "\n{}", index + 1)?;
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

pub fn stop_file(name: &str) -> String {
    format!("/run/{name}.stop")
}
