//! Runs other programs to completion, and includes their error output in failures.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

/// Guard against what never comes: many times what it takes on a busy machine.
pub const LIMIT: Duration = Duration::from_secs(60);
/// Shortest time between two looks at a condition that cannot be awaited.
const PAUSE: Duration = Duration::from_millis(10);

/// Runs `command` and returns what it printed.
///
/// # Errors
/// It cannot be started, or it failed: then with what it wrote to stderr.
pub fn run(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output().with_context(|| missing(command))?;
    check(command, &output)
}

/// Writes a program from a separate process. Otherwise a concurrent fork by another thread could keep the file open for
/// writing, and executing it would fail with `ETXTBSY`.
///
/// # Errors
/// It cannot be written.
pub fn write_program(path: &Path, text: &str) -> Result<()> {
    let write = "printf '%s\\n' \"$1\" > \"$0\" && chmod 755 \"$0\"";
    run(Command::new("/bin/sh").args(["-c", write]).arg(path).arg(text)).map(drop)
}

/// As [`run`], with `input` on its stdin.
///
/// # Errors
/// As [`run`].
pub fn feed(command: &mut Command, input: &str) -> Result<String> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().with_context(|| missing(command))?;
    let mut stdin = child.stdin.take().context("stdin is piped")?;
    // A program that refuses early closes its stdin: its own message says more than the broken pipe.
    let written = stdin.write_all(input.as_bytes());
    drop(stdin);
    let output = child.wait_with_output()?;
    let printed = check(command, &output)?;
    written.with_context(|| format!("writing to {command:?}"))?;
    Ok(printed)
}

fn check(command: &Command, output: &Output) -> Result<String> {
    // Some say on standard output what they could not do.
    let said = if output.stderr.is_empty() { &output.stdout } else { &output.stderr };
    let complaint = String::from_utf8_lossy(said);
    ensure!(output.status.success(), "{command:?} failed ({}): {}", output.status, complaint.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn missing(command: &Command) -> String {
    format!("cannot start {:?}: scripts/setup.sh installs what the lab needs", command.get_program())
}

/// Writes a line to standard error. Unlike `eprintln!`, it does not panic if the reader has gone.
pub fn report(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Repeats a read that a signal interrupts. The kernel restarts none on a socket with a timeout, and the end of a child
/// process can interrupt any thread while another child is being spawned.
///
/// # Errors
/// Any other error of `read`.
pub fn uninterrupted<T>(mut read: impl FnMut() -> std::io::Result<T>) -> std::io::Result<T> {
    loop {
        match read() {
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// Waits until `probe` gives a value, and no longer than `limit`. Pauses as long as each look took: what is awaited needs
/// the processors, too.
///
/// # Errors
/// `probe` failed, or the time is up: then `what` was not reached.
pub fn await_value<T>(
    what: &str,
    limit: Duration,
    mut probe: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let end = Instant::now() + limit;
    loop {
        let begun = Instant::now();
        if let Some(value) = probe()? {
            return Ok(value);
        }
        let now = Instant::now();
        if now >= end {
            bail!("not within {} ms: {what}", limit.as_millis());
        }
        std::thread::sleep(PAUSE.max(now - begun));
    }
}
