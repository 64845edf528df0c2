//! Collects system information by running standard tools.

use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

/// A command that takes longer is left out of the snapshot.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The file name in the snapshot, and the command that produces it. All commands are read-only.
const COMMANDS: [(&str, &[&str]); 16] = [
    ("uname.txt", &["uname", "-a"]),
    ("os-release.txt", &["cat", "/etc/os-release"]),
    ("uptime.txt", &["cat", "/proc/uptime", "/proc/loadavg"]),
    ("memory.txt", &["cat", "/proc/meminfo"]),
    ("disks.txt", &["df", "-h"]),
    ("mounts.txt", &["cat", "/proc/mounts"]),
    ("addresses.txt", &["ip", "-details", "-statistics", "address"]),
    ("routes.txt", &["ip", "route", "show", "table", "all"]),
    ("neighbours.txt", &["ip", "neighbour"]),
    ("sockets.txt", &["ss", "-s"]),
    ("listening.txt", &["ss", "-lntup"]),
    ("ruleset.txt", &["nft", "list", "ruleset"]),
    ("bpf.txt", &["bpftool", "net"]),
    (
        "clock.txt",
        &[
            "cat",
            "/sys/devices/system/clocksource/clocksource0/current_clocksource",
            "/proc/self/timens_offsets",
        ],
    ),
    ("dmesg.txt", &["dmesg"]),
    ("journal.txt", &["journalctl", "--no-pager", "--unit=farmd", "--lines=2000"]),
];

/// The names of all files.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    COMMANDS.iter().map(|(name, _)| *name)
}

/// Runs the command for the file `name`; `None` if the name is unknown.
///
/// # Errors
/// The program is missing, times out, or fails without output.
pub(super) async fn read(name: &str) -> Option<Result<Vec<u8>, String>> {
    let (_, words) = COMMANDS.iter().find(|(known, _)| *known == name)?;
    Some(run(words).await)
}

async fn run(words: &[&str]) -> Result<Vec<u8>, String> {
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).env("LC_ALL", "C.UTF-8").stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(TIMEOUT, command.output()).await;
    let output = output.map_err(|_| format!("{} did not end within {TIMEOUT:?}", words.join(" ")))?;
    let output = output.map_err(|error| format!("{} cannot be run: {error}", words[0]))?;
    if output.stdout.is_empty() && !output.status.success() {
        return Err(format!("{}: {}", words.join(" "), String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(output.stdout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn returns_the_output_or_the_cause_of_failure() {
        let output = read("uname.txt").await.expect("it is known").expect("every machine has it");
        assert!(output.starts_with(b"Linux "));
        assert!(read("shadow.txt").await.is_none(), "nothing but what is listed");
        assert!(run(&["no-such-program"]).await.unwrap_err().contains("cannot be run"));
        assert!(run(&["cat", "/no/such/file"]).await.unwrap_err().contains("No such file"));
    }
}
