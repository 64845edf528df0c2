//! Whether a caller may make a call.

use super::UserRole;
use crate::time::UnixTime;
use crate::{Problem, fact};

/// What a call needs. Each level includes the previous one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Level {
    /// Nothing.
    Public,
    /// Nothing while the farm is open, otherwise the role monitor.
    Read,
    /// The role monitor.
    Monitor,
    /// The role control.
    Control,
    /// The role admin.
    Admin,
    /// The Unix socket.
    Local,
}

impl Level {
    /// Its name in texts and in the description of the API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::Read => "read",
            Self::Monitor => "monitor",
            Self::Control => "control",
            Self::Admin => "admin",
            Self::Local => "local",
        }
    }
}

impl From<UserRole> for Level {
    fn from(role: UserRole) -> Self {
        match role {
            UserRole::Monitor => Self::Monitor,
            UserRole::Control => Self::Control,
            UserRole::Admin => Self::Admin,
        }
    }
}

/// Who makes a call, as far as that is proved.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Caller {
    /// It shows no credential.
    Anonymous,
    /// Its credential does not count. It has the rights of an anonymous caller, because a proxy may add a header of its own.
    Rejected(Denial),
    /// It shows a login cookie.
    User {
        /// The user.
        name: String,
        /// The user's current role.
        role: UserRole,
        /// When the login began.
        began: UnixTime,
    },
    /// It shows an API token.
    Token {
        /// The name of the token.
        name: String,
        /// The role of the token.
        role: UserRole,
        /// Whether the connection hides the token from the network.
        confidential: bool,
    },
    /// It uses the Unix socket.
    Root,
}

impl Caller {
    /// The role that counts on its connection.
    #[must_use]
    pub const fn role(&self) -> Option<UserRole> {
        match self {
            Self::Anonymous | Self::Rejected(_) => None,
            Self::Token { confidential: false, .. } => Some(UserRole::Monitor),
            Self::Token { role, .. } | Self::User { role, .. } => Some(*role),
            Self::Root => Some(UserRole::Admin),
        }
    }

    /// Decides whether it may make a call of the level `needed`, on a node that is `open` or not.
    ///
    /// # Errors
    /// Why it may not.
    pub fn check(&self, needed: Level, open: bool) -> Result<(), Denial> {
        let everyone = if open { Level::Read } else { Level::Public };
        if needed <= self.role().map_or(everyone, Level::from) {
            return Ok(());
        }
        match self {
            Self::Root => Ok(()),
            Self::Anonymous if open => Err(Denial::ReadOnly),
            Self::Anonymous => Err(Denial::LoginRequired),
            Self::Rejected(denial) => Err(*denial),
            Self::User { .. } | Self::Token { .. } if needed == Level::Local => Err(Denial::LocalOnly),
            Self::Token { role, .. } if needed <= Level::from(*role) => Err(Denial::TlsRequired),
            Self::User { role, .. } | Self::Token { role, .. } => {
                Err(Denial::Forbidden { role: *role, needed })
            }
        }
    }
}

/// Why a call is not allowed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "each variant is spelt out by `problem`")]
pub enum Denial {
    ReadOnly,
    LoginRequired,
    LoginExpired,
    TokenInvalid,
    TokenExpired { at: UnixTime },
    TlsRequired,
    Forbidden { role: UserRole, needed: Level },
    LocalOnly,
    NotMember,
}

impl Denial {
    /// What the caller is told.
    #[must_use]
    pub fn problem(self) -> Problem {
        let new_token = |level: Level| format!("farmctl token create NAME --role {}", level.name());
        let socket = "farmctl --socket /run/farm/farmd.sock cluster status";
        match self {
            Self::ReadOnly => {
                let fact = fact!(
                    "read_only",
                    "this address is read-only without a login or an API token; use one, or the Unix socket of a node"
                );
                Problem::new("read_only", fact, socket)
            }
            Self::LoginRequired => Problem::new(
                "login_required",
                fact!("login_required", "this farm needs a login or an API token"),
                new_token(Level::Monitor),
            ),
            Self::LoginExpired => {
                let fact =
                    fact!("login_expired", "the login has ended, or began at another address: log in again");
                Problem::new("login_expired", fact, "farmctl help login_expired")
            }
            Self::TokenInvalid => {
                let fact = fact!(
                    "api_token_invalid",
                    "the API token is incomplete, was revoked, or belongs to another farm"
                );
                Problem::new("api_token_invalid", fact, "farmctl token list")
            }
            Self::TokenExpired { at } => Problem::new(
                "api_token_expired",
                fact!("api_token_expired", "the API token expired at {at}", at),
                "farmctl token list",
            ),
            Self::TlsRequired => {
                let fact = fact!(
                    "tls_required",
                    "without TLS, logins are refused and an API token can only read: use TLS on the same port, \
                            and replace the password or token that was sent unencrypted"
                );
                Problem::new("tls_required", fact, "farmctl access certificate")
            }
            Self::Forbidden { role, needed } => {
                let fact = fact!(
                    "role_too_low",
                    "this needs the role {needed}, but the caller has the role {role}",
                    needed = needed.name(),
                    role
                );
                Problem::new("forbidden", fact, new_token(needed))
            }
            Self::LocalOnly => Problem::new(
                "local_only",
                fact!("local_only", "only root on the node itself can do this"),
                socket,
            ),
            Self::NotMember => {
                let fact = fact!(
                    "only_socket_answers",
                    "this node belongs to no cluster yet, or is joining or stopping: it answers only on its Unix socket"
                );
                Problem::new("not_a_member", fact, socket)
            }
        }
    }
}
