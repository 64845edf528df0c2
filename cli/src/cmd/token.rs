//! `farmctl token …`

use std::time::Duration;

use clap::Subcommand;
use farm_proto::v1;
use serde::Serialize;

use super::done;
use crate::client::{Daemon, ORDINARY};
use crate::error::Error;
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::render;
use crate::values::{UserRole, validity};

/// Manage the tokens of scripts and other programs.
#[derive(Debug, Subcommand)]
pub enum Token {
    /// Create a token and print it. The farm keeps only its hash, so it cannot be shown again
    ///
    /// Example: (umask 077; farmctl token create prometheus --role monitor > prometheus.token)
    Create {
        /// A name for the list of tokens and for audit events
        name: String,
        /// What the token allows
        #[arg(long, ignore_case = true)]
        role: UserRole,
        /// When it expires: 12h, 90d, 1y, or a date in UTC, 2030-01-31
        #[arg(long, default_value = "90d", value_parser = validity, value_name = "TIME")]
        expires: Duration,
        /// Keep a token of this name if it has this role and has not expired, and print nothing; otherwise replace it.
        /// The command can then be repeated
        #[arg(long)]
        update: bool,
        /// Dry run: only say whether a token would be created
        #[arg(long, requires = "update")]
        dry_run: bool,
    },
    /// List the tokens with their roles and expiry dates
    List,
    /// Revoke a token
    Revoke {
        /// The name or the value of the token
        name: String,
    },
}

pub(crate) async fn run(command: Token, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    match command {
        Token::Create { name, role, expires, update, dry_run } => {
            let valid_ms = u64::try_from(expires.as_millis()).unwrap_or(u64::MAX);
            let request = v1::TokenCreateRequest { name, role: v1::UserRole::from(role).into(), valid_ms };
            if update {
                return create_or_keep(&daemon, request, dry_run, out).await;
            }
            let answer = daemon.call(ORDINARY, async |mut c| c.token_create(request).await).await?;
            out.hint(&render::token_created(&answer))?;
            out.show(&answer, || format!("{}\n", answer.token)).map(|()| Exit::Done)
        }
        Token::List => {
            let answer =
                daemon.call(ORDINARY, async |mut c| c.token_list(v1::TokenListRequest {}).await).await?;
            out.show(&answer, || render::tokens(&answer)).map(|()| Exit::Done)
        }
        Token::Revoke { name } => {
            let request = v1::TokenRevokeRequest { name: name.clone() };
            let answer = daemon.call(ORDINARY, async |mut c| c.token_revoke(request).await).await?;
            // A value is secret.
            let token = if name.contains("farm_") { "the token".into() } else { format!("the token {name}") };
            done(out, &answer, &format!("{token} was revoked"))
        }
    }
}

/// The JSON of `token create --update`.
#[derive(Serialize)]
struct Updated {
    /// A token was created or, in a dry run, would be.
    changed: bool,
    #[serde(flatten)]
    created: Option<v1::TokenCreateResponse>,
}

async fn create_or_keep(
    daemon: &Daemon,
    request: v1::TokenCreateRequest,
    dry_run: bool,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let all = daemon.call(ORDINARY, async |mut c| c.token_list(v1::TokenListRequest {}).await).await?;
    let known = all.tokens.into_iter().find(|token| token.name.eq_ignore_ascii_case(request.name.trim()));
    let changed = known.as_ref().is_none_or(|token| token.expired || token.role != request.role);
    if !changed || dry_run {
        let name = &request.name;
        if !changed {
            out.hint(&format!("the token {name} is already up to date"))?;
        }
        let said = || {
            if changed {
                format!("the token {name} would be created\ndry run: nothing was changed\n")
            } else {
                String::new()
            }
        };
        return out.show(&Updated { changed, created: None }, said).map(|()| Exit::Done);
    }
    if let Some(v1::ApiToken { name, .. }) = known {
        let outdated = v1::TokenRevokeRequest { name };
        daemon.call(ORDINARY, async |mut c| c.token_revoke(outdated).await).await?;
    }
    let created = daemon.call(ORDINARY, async |mut c| c.token_create(request).await).await?;
    out.hint(&render::token_created(&created))?;
    let line = format!("{}\n", created.token);
    out.show(&Updated { changed, created: Some(created) }, || line).map(|()| Exit::Done)
}
