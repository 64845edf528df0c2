//! `farmctl node invite`, `join` and `leave`.

use std::path::Path;

use clap::Args;
use farm_proto::v1;

use super::{ask_to_join, done, setup, status};
use crate::client::{Daemon, LONG, ORDINARY};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::{Global, SOCKET};
use crate::output::Output;
use crate::values::{HostPort, NodeRole};
use crate::{input, render};

/// Arguments of `farmctl node join`.
#[derive(Debug, Args)]
pub struct Join {
    /// The member that created the token; the default port is 7601
    #[arg(value_parser = HostPort::peer, value_name = "PEER[:PORT]")]
    peer: HostPort,
    /// The token of `node invite`; - reads it from the standard input
    #[arg(long)]
    token: Option<String>,
    /// The role to set this machine up for. A running daemon keeps its role [default: as configured, or server]
    #[arg(long, requires = "token", ignore_case = true)]
    role: Option<NodeRole>,
}

pub(super) async fn invite(role: NodeRole, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let request = v1::InviteRequest { role: v1::NodeRole::from(role).into() };
    let answer = daemon.call(ORDINARY, async |mut c| c.invite(request).await).await?;
    let minutes = answer.valid_ms / 60_000;
    out.hint(&format!("Run this as root on the new node. It works once, for {minutes} minutes:"))?;
    out.show(&answer, || format!("{}\n", answer.command))?;
    Ok(Exit::Done)
}

pub(super) async fn join(join: Join, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let token = join.token.as_deref().map(input::join_token).transpose()?;
    // Setup only knows the daemon that systemd starts.
    let can_set_up = global.server.is_none() && global.socket == Path::new(SOCKET);
    let daemon = match &token {
        None => Daemon::connect(global).await?,
        Some(token) => match Daemon::connect_privately(global).await {
            Err(_) if can_set_up => {
                return setup::run_for_join(join.peer, token, join.role, global, out).await;
            }
            connected => connected?,
        },
    };
    let answer = ask_to_join(&daemon, &join.peer, token.as_deref()).await?;
    out.show(&answer, || render::join(&answer))?;
    Ok(Exit::Done)
}

pub(super) async fn leave(
    name: Option<String>,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let said = name.clone().unwrap_or_else(|| "this node".into());
    // An empty name means the node that answers.
    let request = v1::LeaveRequest { node: name.unwrap_or_default(), now: false };
    let answer = daemon.call(LONG, async |mut c| c.leave(request).await).await?;
    done(out, &answer, &format!("{said} is leaving the cluster; its clients are being moved to other nodes"))
}

pub(super) async fn shut_out(name: &str, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    /// The feature level that brought keys. A daemon from before it would ignore `now`, and report success.
    const KEYS_LEVEL: u32 = 3;
    let daemon = Daemon::connect(global).await?;
    let before = status(&daemon).await?;
    if before.member && before.feature_level < KEYS_LEVEL {
        let fact = "a node cannot be shut out while the cluster uses a shared secret: remove it without --now, finish the \
                    upgrade, then run farmctl cluster secure";
        return Err(
            Problem::new(Exit::Refused, "secret_in_use", fact, format!("farmctl node leave {name}")).into()
        );
    }
    let mut nodes = before.nodes.iter().flat_map(|entry| &entry.node);
    let role = nodes.find(|node| node.name.eq_ignore_ascii_case(name)).map(v1::Node::role);
    let request = v1::LeaveRequest { node: name.into(), now: true };
    let answer = daemon.call(LONG, async |mut c| c.leave(request).await).await?;
    out.show(&answer, || render::shut_out(name, role.unwrap_or_default(), &answer))?;
    Ok(Exit::Done)
}
