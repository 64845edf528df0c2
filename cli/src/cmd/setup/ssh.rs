//! For `setup --join` without a token: gets what a join needs from the peer with ssh, which may ask for a password.

use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use super::layout::Layout;
use crate::error::Problem;
use crate::exit::Exit;
use crate::fresh::Fresh;

const SECRET: &str = "/etc/farm/secret";

/// The token of a new invitation, or `None` if the cluster still uses a shared secret.
pub(super) fn invite(host: &str, layout: &Layout) -> Result<Option<String>, Problem> {
    let printed = run(host, &format!("farmctl --json node invite --role {} 2>&1", layout.role));
    printed.and_then(|printed| token_in(&String::from_utf8_lossy(&printed.stdout))).map_err(|why| {
        let fact = format!("cannot get an invitation from {host} with ssh: {why}. Create one there, and paste the result here");
        let role = if layout.serves { "" } else { " --role witness" };
        Problem::new(Exit::Local, "secret_missing", fact, format!("farmctl node invite{role}"))
    })
}

fn token_in(printed: &str) -> Result<Option<String>, String> {
    // Login scripts may print lines before it.
    let last = printed.lines().last().unwrap_or("there is no answer");
    let answer: Value = serde_json::from_str(last).unwrap_or_default();
    match (answer["token"].as_str(), answer["error"]["code"].as_str()) {
        (Some(token), _) => Ok(Some(token.into())),
        // The last two come from a farmd or a farmctl without invitations.
        (None, Some("secret_in_use" | "unknown_call" | "usage")) => Ok(None),
        (None, _) => Err(answer["error"]["fact"].as_str().unwrap_or(last).into()),
    }
}

/// Copies the shared secret of the cluster.
pub(super) fn fetch_secret(host: &str) -> Result<(), Problem> {
    let from = if host.contains(':') { format!("[{host}]:{SECRET}") } else { format!("{host}:{SECRET}") };
    let failed = |why: String| {
        let fact = format!(
            "cannot copy the secret of the cluster from {host}: {why}. Copy the file {SECRET} to this server, then run this command again"
        );
        Problem::new(Exit::Local, "secret_missing", fact, format!("scp {from} {SECRET}"))
    };
    // Through a pipe, so that other users cannot read the file before its mode is set.
    let copied = run(host, &format!("cat {SECRET}")).map_err(failed)?;
    if !copied.status.success() || copied.stdout.is_empty() {
        return Err(failed("ssh did not return the file".into()));
    }
    let path = Path::new(SECRET);
    let mut secret = Fresh::create(path, &format!("mv {SECRET} {SECRET}.old"))?;
    let written = secret.write_all(&copied.stdout).and_then(|()| secret.finish());
    written.map_err(|error| Problem::unwritable(path, &error))
}

fn run(host: &str, command: &str) -> Result<Output, String> {
    let batch = if io::stdin().is_terminal() { "-oBatchMode=no" } else { "-oBatchMode=yes" };
    let mut ssh = Command::new("ssh");
    ssh.args(["-oConnectTimeout=10", batch, host, command]).stderr(Stdio::inherit());
    ssh.output().map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_secret_is_only_copied_from_a_cluster_without_invitations() {
        let refused =
            |code| token_in(&crate::error::told(&Problem::new(Exit::Refused, code, "the cause", ""), true));
        assert_eq!(token_in("Welcome\n{\"token\":\"abc\"}\n"), Ok(Some("abc".into())));
        assert_eq!([refused("secret_in_use"), refused("usage")], [Ok(None), Ok(None)]);
        assert_eq!(refused("not_a_member"), Err("the cause".into()));
        assert_eq!(token_in("sh: farmctl: not found\n"), Err("sh: farmctl: not found".into()));
    }
}
