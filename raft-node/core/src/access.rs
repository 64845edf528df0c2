//! Users, API tokens, and the rules that say who may make a call. `farm-auth` has the cryptography.

mod rules;
mod throttle;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

pub use rules::{Caller, Denial, Level};
pub use throttle::Throttle;

use crate::code::EventCode;
use crate::id::NodeId;
use crate::state::ClusterState;
use crate::time::UnixTime;
use crate::{Fact, fact};

/// Ended logins that are remembered for each user. Logins that began before all of them end, too.
const LOGOUTS_KEPT: usize = 32;

/// What a user or a token may do. Each role includes the previous one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum UserRole {
    /// Sees states, events and logs.
    Monitor,
    /// Operates what an administrator has set up.
    Control,
    /// Changes everything, including the scripts that run as root.
    Admin,
}

impl fmt::Display for UserRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Level::from(*self).name())
    }
}

/// A person who logs in with a password.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct User {
    /// What the user may do.
    pub role: UserRole,
    /// The salted hash of the password, encrypted with the data key.
    pub password: Arc<[u8]>,
    /// When the logins began that the user has ended.
    pub logged_out: BTreeSet<UnixTime>,
}

impl User {
    /// A user who has never logged out.
    #[must_use]
    pub fn new(role: UserRole, password: Arc<[u8]>) -> Self {
        Self { role, password, logged_out: BTreeSet::new() }
    }

    /// Whether the login that `began` then was ended.
    #[must_use]
    pub fn has_logged_out(&self, began: UnixTime) -> bool {
        let may_be_forgotten =
            self.logged_out.len() >= LOGOUTS_KEPT && Some(&began) < self.logged_out.first();
        may_be_forgotten || self.logged_out.contains(&began)
    }

    pub(crate) fn log_out(&mut self, began: UnixTime) {
        self.logged_out.insert(began);
        if self.logged_out.len() > LOGOUTS_KEPT {
            self.logged_out.pop_first();
        }
    }
}

/// The credential of a script.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ApiToken {
    /// What it may do.
    pub role: UserRole,
    /// The hash of its value. It is not encrypted, so that a witness can check tokens.
    pub hash: [u8; 32],
    /// When it was created.
    pub created: UnixTime,
    /// When it stops working.
    pub expires: UnixTime,
}

impl ApiToken {
    /// Whether it no longer works at `now`.
    #[must_use]
    pub fn is_expired(&self, now: UnixTime) -> bool {
        now >= self.expires
    }
}

/// The authority that issues the HTTPS certificates of the servers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Authority {
    /// Its certificate, as PEM.
    pub certificate: String,
    /// Its private key, encrypted with the data key.
    pub key: Arc<[u8]>,
    /// The number of that data key. If there is a newer one, a removed server knows the authority's key.
    pub data_key: u32,
}

/// The part of the replicated state that concerns people. The default is that of a cluster from before feature level 3.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Access {
    /// Whether reading needs a login or a token.
    pub closed: bool,
    /// Whether a join with the secret file opens the farm; see [`AccessChange::OpenAtSecretJoin`].
    pub opens_at_secret_join: bool,
    /// The users, by name.
    pub users: BTreeMap<String, User>,
    /// The API tokens, by name.
    pub tokens: BTreeMap<String, ApiToken>,
    /// The certificate authority.
    pub authority: Option<Authority>,
}

impl Access {
    /// The names of the administrators.
    pub fn admins(&self) -> impl Iterator<Item = &str> {
        self.users.iter().filter(|(_, user)| user.role == UserRole::Admin).map(|(name, _)| name.as_str())
    }
}

impl ClusterState {
    /// The access rules that `node` may act on. `None` while it replays the log from before it joined, because the farm may
    /// have been open then, and tokens valid that are now revoked.
    #[must_use]
    pub fn access_on(&self, node: NodeId) -> Option<&Access> {
        self.nodes.contains_key(&node).then_some(&self.access)
    }
}

/// A change of [`Access`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum AccessChange {
    /// Forbids or allows reading without a login.
    SetClosed(bool),
    /// Lets the first join with the secret file open a new farm, because the scripts that join like this read it without a login.
    /// A user, a token, [`AccessChange::SetClosed`] or any join withdraws that.
    OpenAtSecretJoin,
    /// Adds a user.
    AddUser(String, User),
    /// Like [`AccessChange::AddUser`], but only while there is no administrator.
    AddFirstAdmin(String, User),
    /// Changes a user.
    SetUser {
        /// The user.
        name: String,
        /// A new role.
        role: Option<UserRole>,
        /// A new [`User::password`].
        password: Option<Arc<[u8]>>,
    },
    /// Removes a user.
    RemoveUser(String),
    /// Ends the login of a user that began at this time.
    LogOut(String, UnixTime),
    /// Adds a token.
    AddToken(String, ApiToken),
    /// Removes a token.
    RevokeToken(String),
    /// Sets the certificate authority, unless another server was faster.
    SetAuthority {
        /// The new one.
        authority: Authority,
        /// The certificate of the current one.
        replaces: Option<String>,
    },
}

/// The event of an [`AccessChange`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(missing_docs, reason = "each variant is spelt out by `text`")]
pub enum AccessEvent {
    Opened,
    OpenedByJoin { name: String },
    Closed,
    UserAdded { name: String, role: UserRole },
    UserChanged { name: String, role: UserRole },
    UserRemoved { name: String },
    TokenCreated { name: String, role: UserRole, expires: UnixTime },
    TokenRevoked { name: String },
    AuthorityReplaced,
}

impl AccessEvent {
    pub(crate) const fn code(&self) -> EventCode {
        match self {
            Self::Opened | Self::OpenedByJoin { .. } => EventCode::AccessOpened,
            Self::Closed => EventCode::AccessClosed,
            Self::UserAdded { .. } => EventCode::UserAdded,
            Self::UserChanged { .. } => EventCode::UserChanged,
            Self::UserRemoved { .. } => EventCode::UserRemoved,
            Self::TokenCreated { .. } => EventCode::ApiTokenCreated,
            Self::TokenRevoked { .. } => EventCode::ApiTokenRevoked,
            Self::AuthorityReplaced => EventCode::AuthorityReplaced,
        }
    }

    pub(crate) fn text(&self) -> Fact {
        match self {
            Self::Opened => {
                fact!("farm_opened", "the farm is open: everyone on the network can read its state")
            }
            Self::OpenedByJoin { name } => fact!(
                "farm_opened_by_join",
                "the farm is open, because {name} joined with the secret file: everyone on the network can read its state until you run farmctl access close",
                name
            ),
            Self::Closed => {
                fact!("farm_closed", "the farm is closed: reading its state needs a login or a token")
            }
            Self::UserAdded { name, role } => {
                fact!("user_added", "the user {name} was added with the role {role}", name, role)
            }
            Self::UserChanged { name, role } => {
                fact!("user_changed", "the user {name} was changed, and has the role {role}", name, role)
            }
            Self::UserRemoved { name } => fact!("user_removed", "the user {name} was removed", name),
            Self::TokenCreated { name, role, expires } => {
                fact!(
                    "token_created",
                    "the token {name} has the role {role} until {expires}",
                    name,
                    role,
                    expires
                )
            }
            Self::TokenRevoked { name } => fact!("token_revoked", "the token {name} was revoked", name),
            Self::AuthorityReplaced => {
                fact!(
                    "authority_replaced",
                    "the farm has a new certificate authority; export it with farmctl access certificate"
                )
            }
        }
    }
}
