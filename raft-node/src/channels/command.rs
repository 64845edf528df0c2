//! Delivers a notification to a program: the message on standard input, the subject in `FARM_SUBJECT`.

use std::process::Stdio;
use std::time::Duration;

use farm_core::{Fact, fact};
use farm_telemetry::redact::excerpt;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

/// After this time the program and its process group are killed.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum bytes of standard error in an error message.
const STDERR_BYTES_MAX: usize = 200;

/// A program and its arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command(Vec<String>);

impl Command {
    /// Validates the configured command. An empty list means that there is none.
    ///
    /// # Errors
    /// The path is not absolute.
    pub fn check(words: Vec<String>) -> Result<Option<Self>, String> {
        match words.first() {
            None => Ok(None),
            Some(program) if program.starts_with('/') => Ok(Some(Self(words))),
            Some(program) => Err(format!("[notify] command: {program} is not an absolute path")),
        }
    }

    /// Runs the program and waits for it to exit.
    ///
    /// # Errors
    /// The program cannot be started, fails, or times out.
    pub async fn run(&self, subject: &str, body: &str) -> Result<(), Fact> {
        let mut command = tokio::process::Command::new(&self.0[0]);
        command.args(&self.0[1..]).env("FARM_SUBJECT", subject).process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(|error| {
            fact!("program_not_run", "{path} cannot be run: {error}", path = self.0[0], error)
        })?;
        let group = child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw);
        let input = child.stdin.take();
        let text = format!("{subject}\n\n{body}");
        let run = async {
            if let Some(mut input) = input {
                // The program does not have to read its input.
                let _ = input.write_all(text.as_bytes()).await;
            }
            child.wait_with_output().await
        };
        let ended = timeout(TIMEOUT, run).await;
        if let Some(group) = group {
            // Kill leftover child processes, which would otherwise run forever. Usually there are none.
            let _ = killpg(group, Signal::SIGKILL);
        }
        let output = ended
            .map_err(|_| {
                fact!(
                    "notify_command_timed_out",
                    "it did not end within {limit}",
                    limit = format!("{TIMEOUT:?}")
                )
            })?
            .map_err(|e| e.to_string())?;
        if output.status.success() {
            return Ok(());
        }
        // The status shows this to every reader, and the URL of a webhook is its key.
        let urls = self.0.iter().flat_map(|word| word.split([' ', '\'', '"'])).filter_map(|word| {
            word.split_once("://")?.1.split_once('/').map(|(_, path)| path).filter(|path| !path.is_empty())
        });
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        let stderr =
            excerpt(urls.fold(stderr, |text, path| text.replace(path, "…")).trim(), STDERR_BYTES_MAX);
        Err(format!("{}: {stderr}", output.status).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        Command(["/bin/sh", "-c", script].map(str::to_owned).into())
    }

    #[tokio::test]
    async fn passes_the_message_and_reports_stderr_on_failure() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("told");
        let command = shell(&format!("{{ echo \"$FARM_SUBJECT\"; cat; }} > {}", file.display()));
        command.run("subject", "body\n").await.unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "subject\nsubject\n\nbody\n");
        let failed = shell("echo no paper >&2; exit 3").run("s", "b").await.unwrap_err();
        assert!(failed.contains("exit status: 3") && failed.contains("no paper"), "{failed}");
        assert!(Command(vec!["/no/such".into()]).run("s", "b").await.unwrap_err().contains("cannot be run"));
    }

    #[tokio::test]
    async fn a_failure_does_not_repeat_the_path_of_a_webhook() {
        let failed =
            shell("echo 404 from 'https://chat.example/in/abc' >&2; exit 1").run("s", "b").await.unwrap_err();
        assert!(failed.contains("chat.example") && !failed.contains("abc"), "{failed}");
    }
}
