//! `farmctl user …`

use clap::Subcommand;
use farm_proto::v1;

use super::done;
use crate::client::{Daemon, ORDINARY};
use crate::error::Error;
use crate::exit::Exit;
use crate::global::Global;
use crate::input::new_password;
use crate::output::Output;
use crate::render;
use crate::values::UserRole;

/// Manage the users who can log in.
#[derive(Debug, Subcommand)]
pub enum User {
    /// Add a user. Asks for a password of at least 10 characters, or reads it from the standard input
    Add {
        /// The name for the login
        name: String,
        /// What the user may do
        #[arg(long, ignore_case = true)]
        role: UserRole,
        /// If the user exists, change the role and the password where they differ. The command can then be repeated
        #[arg(long)]
        update: bool,
        /// Use the password only for a new user
        #[arg(long, requires = "update")]
        keep_password: bool,
        /// Dry run: only say whether something would change
        #[arg(long, requires = "update")]
        dry_run: bool,
    },
    /// List the users with their roles
    List,
    /// Set the password of a user, and end the user's logins. Asks for it, or reads it from the standard input
    Password {
        /// The user
        name: String,
    },
    /// Print a link with which a user chooses a password. It works once, for 24 hours
    Link {
        /// The user
        name: String,
        /// Add the user with this role
        #[arg(long, ignore_case = true)]
        role: Option<UserRole>,
    },
    /// Set the role of a user
    Role {
        /// The user
        name: String,
        /// What the user may do
        #[arg(ignore_case = true)]
        role: UserRole,
    },
    /// Remove a user. Tokens stay valid, because they belong to no user
    Remove {
        /// The user
        name: String,
    },
}

pub(crate) async fn run(command: User, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    match command {
        User::Add { name, role, update: false, .. } => add(&name, role.into(), global, out).await,
        User::Add { name, role, update: true, keep_password, dry_run } => {
            let role = v1::UserRole::from(role).into();
            put(
                v1::UserPutRequest { name, role, password: String::new(), keep_password, dry_run },
                global,
                out,
            )
            .await
        }
        User::List => {
            let users = list(&Daemon::connect(global).await?).await?;
            out.show(&users, || render::users(&users)).map(|()| Exit::Done)
        }
        User::Password { name } => set_password(&name, global, out).await,
        User::Link { name, role } => link(name, role.map(Into::into).unwrap_or_default(), global, out).await,
        User::Role { name, role } => set_role(&name, role.into(), global, out).await,
        User::Remove { name } => remove(&name, global, out).await,
    }
}

async fn list(daemon: &Daemon) -> Result<v1::UserListResponse, Error> {
    daemon.call(ORDINARY, async |mut c| c.user_list(v1::UserListRequest {}).await).await
}

/// Asks only if the caller may manage users. Connects again afterwards, because a daemon closes idle connections.
async fn ask_password(name: &str, global: &Global) -> Result<(String, Daemon), Error> {
    list(&Daemon::connect_privately(global).await?).await?;
    Ok((new_password(name)?, Daemon::connect_privately(global).await?))
}

async fn add(name: &str, role: v1::UserRole, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let (password, daemon) = ask_password(name, global).await?;
    let request = v1::UserAddRequest { name: name.into(), role: role.into(), password };
    let answer = daemon.call(ORDINARY, async |mut c| c.user_add(request).await).await?;
    done(out, &answer, &format!("{name} can log in with the role {}", render::user_role(role.into())))
}

async fn put(request: v1::UserPutRequest, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let (name, dry_run) = (request.name.clone(), request.dry_run);
    let (password, daemon) = ask_password(&name, global).await?;
    let request = v1::UserPutRequest { password, ..request };
    let answer = daemon.call(ORDINARY, async |mut c| c.user_put(request).await).await?;
    out.show(&answer, || match (answer.changed, dry_run) {
        (false, _) => format!("the user {name} is already up to date\n"),
        (true, true) => format!("the user {name} would be added or changed\ndry run: nothing was changed\n"),
        (true, false) => format!("the user {name} was added or changed\n"),
    })?;
    Ok(Exit::Done)
}

async fn set_password(name: &str, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let (password, daemon) = ask_password(name, global).await?;
    let request = v1::UserSetRequest { name: name.into(), password: Some(password), ..Default::default() };
    let answer = daemon.call(ORDINARY, async |mut c| c.user_set(request).await).await?;
    done(out, &answer, &format!("{name} has a new password, and must log in again"))
}

async fn link(
    name: String,
    role: v1::UserRole,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let request = v1::PasswordLinkRequest { name, role: role.into() };
    let answer = daemon.call(ORDINARY, async |mut c| c.password_link(request).await).await?;
    out.show(&answer, || render::password_link(&answer)).map(|()| Exit::Done)
}

async fn set_role(
    name: &str,
    role: v1::UserRole,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let request = v1::UserSetRequest { name: name.into(), role: role.into(), password: None };
    let answer = daemon.call(ORDINARY, async |mut c| c.user_set(request).await).await?;
    done(out, &answer, &format!("{name} now has the role {}", render::user_role(role.into())))
}

async fn remove(name: &str, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let request = v1::UserRemoveRequest { name: name.into() };
    let answer = daemon.call(ORDINARY, async |mut c| c.user_remove(request).await).await?;
    done(out, &answer, &format!("the user {name} was removed"))
}
