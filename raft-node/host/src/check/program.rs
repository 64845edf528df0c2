//! Runs a program as a check: exit code 0 passes, 1 fails, and the first line of output says why.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::time::Duration;

use farm_core::fact;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::time::timeout;

use super::{Found, Limit, bad, unknown, words};
use crate::cgroup::Cgroup;
use crate::script::{Outcome, Script};

/// How much of the first line is kept, in bytes. The rest of the output is read and discarded, because a program whose
/// output is not read would hang. This is far more than is shown, so that the caller sees whole secrets when it redacts.
const LINE_BYTES: usize = 8 << 10;
/// What a pipe holds at most, in bytes (pipe(7)): all that can be left in it when its writers have ended.
const PIPE_BYTES: usize = 64 << 10;
/// How long killed processes may take to end. Only a process that hangs in the kernel needs longer than an instant.
const GONE: Duration = Duration::from_secs(1);

/// A program that is run as a check: exit code 0 passes, 1 fails with the first line of its output as the reason. Every
/// other result fails too, also if it, or a program that it calls, is not installed: what cannot be checked is not proven to
/// work. The result is unknown only if this host cannot start any program.
///
/// At the timeout all of its processes are killed without SIGTERM, because a check has nothing to clean up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    /// The program.
    pub program: PathBuf,
    /// Its arguments.
    pub arguments: Vec<OsString>,
    /// Its environment. Only `PATH` is added.
    pub environment: Vec<(OsString, OsString)>,
    /// Its working directory.
    pub directory: PathBuf,
    /// Directory of a control group for this check alone: everything in it is killed before the check, at its end, and when
    /// the result is no longer needed. It is created if it is missing, and removed at the end unless a process hangs in it.
    pub cgroup: PathBuf,
}

impl Program {
    pub(super) async fn check(&self, limit: Limit) -> Found {
        self.sweep(limit).await?;
        let group = Emptied(self.group());
        let (input, receiver) = outputs().or_else(|error| {
            unknown(fact!("script_not_run", "{name} cannot be run: {why}", name = self, why = words(&error)))
        })?;
        let mut output = Output::new(receiver);
        let script = self.script(input, limit);
        let outcome = tokio::select! {
            outcome = timeout(limit.left(), script.run()) => outcome.unwrap_or(Outcome::TimedOut),
            never = output.read() => match never {},
        };
        drop(group);
        let _ = timeout(GONE.min(limit.left()), self.group().emptied()).await;
        let _ = self.group().remove();
        self.judge(outcome, &output.rest(), limit)
    }

    pub(super) async fn keep(&self, output: io::Result<File>) -> Found {
        self.sweep(Limit::new(GONE)).await?;
        let group = Emptied(self.group());
        let output = output.or_else(|error| {
            unknown(fact!("script_not_run", "{name} cannot be run: {why}", name = self, why = words(&error)))
        })?;
        let limit = Limit::new(Limit::LONGEST);
        let outcome = self.script(output.into(), limit).run().await;
        if outcome == Outcome::Exited(0) {
            // It may continue in the background.
            let _ = group.0.emptied().await;
        }
        self.judge(outcome, "", limit)
    }

    fn group(&self) -> Cgroup {
        Cgroup::at(&self.cgroup)
    }

    /// Creates the control group, and kills processes left from an earlier run.
    async fn sweep(&self, limit: Limit) -> Found {
        let group = self.group();
        let swept = async {
            farm_files::create_directories(group.path(), farm_files::PUBLIC_DIRECTORY)?;
            // In any other directory the shell would make that file, and enter nothing.
            std::fs::metadata(group.path().join("cgroup.procs"))?;
            group.kill()?;
            group.emptied().await
        };
        let swept = async {
            swept.await.or_else(|e| {
                unknown(fact!(
                    "program_without_cgroup",
                    "{name} has no control group: {error}",
                    name = self,
                    error = words(&e)
                ))
            })
        };
        limit
            .of(swept, || {
                fact!(
                    "program_hangs",
                    "{name} still hangs from an earlier run, and cannot be killed",
                    name = self
                )
            })
            .await
    }

    fn script(&self, output: OwnedFd, limit: Limit) -> Script {
        Script {
            program: self.program.clone(),
            arguments: self.arguments.clone(),
            environment: self.environment.clone(),
            directory: self.directory.clone(),
            cgroup: self.cgroup.clone(),
            output: File::from(output),
            // Never reached: it is dropped, and with that killed, before.
            limit: limit.left() + GONE,
        }
    }

    fn judge(&self, outcome: Outcome, line: &str, limit: Limit) -> Found {
        match outcome {
            Outcome::Exited(0) => Ok(()),
            Outcome::Exited(1) if !line.is_empty() => bad(line),
            Outcome::Exited(code) => {
                bad(fact!("program_exited", "{name} ended with exit code {code}", name = self, code)
                    .because(line))
            }
            Outcome::Signalled(signal) => {
                bad(fact!("script_signalled", "{name} was killed by signal {signal}", name = self, signal)
                    .because(line))
            }
            Outcome::TimedOut => {
                bad(fact!("program_timed_out", "{name} did not end within {limit}", name = self, limit)
                    .because(line))
            }
            Outcome::NotRun(why) if line.is_empty() => {
                bad(fact!("script_not_run", "{name} cannot be run: {why}", name = self, why))
            }
            Outcome::NotRun(_) => {
                bad(fact!("script_not_run", "{name} cannot be run: {why}", name = self, why = line))
            }
            Outcome::NotStarted(why) => {
                unknown(fact!("script_not_started", "{name} cannot be started: {why}", name = self, why))
            }
        }
    }
}

impl std::fmt::Display for Program {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.program.file_name().unwrap_or(self.program.as_os_str()).display().fmt(f)
    }
}

/// Kills what is in the group when dropped.
struct Emptied(Cgroup);

impl Drop for Emptied {
    fn drop(&mut self) {
        // The next run deals with processes that cannot be killed now.
        let _ = self.0.kill();
    }
}

/// A pipe: what the program writes into, and where that comes out.
fn outputs() -> io::Result<(OwnedFd, pipe::Receiver)> {
    let (sender, receiver) = pipe::pipe()?;
    Ok((sender.into_blocking_fd()?, receiver))
}

/// What comes out of a pipe, of which only the first line is kept.
struct Output {
    from: pipe::Receiver,
    line: Vec<u8>,
    ended: bool,
}

enum Never {}

impl Output {
    fn new(from: pipe::Receiver) -> Self {
        Self { from, line: Vec::new(), ended: false }
    }

    /// Reads until the end of the output.
    async fn read(&mut self) -> Never {
        let mut buffer = vec![0; PIPE_BYTES];
        loop {
            match self.from.read(&mut buffer).await {
                Ok(length) if length > 0 => self.take(&buffer[..length]),
                // All writers have closed it.
                Ok(_) | Err(_) => return std::future::pending().await,
            }
        }
    }

    /// The line, with what is still in the pipe.
    fn rest(mut self) -> String {
        let mut buffer = vec![0; PIPE_BYTES];
        if let Ok(length) = self.from.try_read(&mut buffer) {
            self.take(&buffer[..length]);
        }
        let text = String::from_utf8_lossy(&self.line).replace('\t', " ");
        let text: String = text.chars().map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect();
        text.trim().to_owned()
    }

    /// Leading empty lines are skipped.
    fn take(&mut self, written: &[u8]) {
        for byte in written {
            match byte {
                _ if self.ended => return,
                b'\n' => self.ended = !self.line.trim_ascii().is_empty(),
                byte if self.line.len() < LINE_BYTES => self.line.push(*byte),
                _ => self.ended = true,
            }
        }
    }
}
