//! Commands about users, API tokens and the certificate authority.

use std::sync::Arc;

use super::keys::keys_changed;
use super::{Done, NO_EVENT, ensure, happened};
use crate::access::{Access, AccessChange, AccessEvent, ApiToken, Authority, User, UserRole};
use crate::event::{Event, Kind};
use crate::keyring::Ticket;
use crate::state::ClusterState;
use crate::{Problem, fact, limits};

impl ClusterState {
    /// Checks that the first administrator can be created with the set-up code.
    ///
    /// # Errors
    /// `secret_in_use`, `setup_done`.
    pub fn ensure_needs_setup(&self) -> Result<(), Problem> {
        self.ensure_secured()?;
        ensure(self.access.admins().next().is_none(), || {
            let fact = fact!(
                "admin_exists",
                "the farm already has an administrator; root can replace a forgotten password"
            );
            Problem::new("setup_done", fact, "farmctl user password NAME")
        })
    }

    pub(super) fn change_access(&mut self, change: &AccessChange) -> Done {
        // While the shared secret counts, everyone who listens on the network could add a user.
        self.ensure_secured()?;
        match change {
            AccessChange::SetClosed(closed) => self.access.set_closed(*closed),
            AccessChange::OpenAtSecretJoin => {
                let is_unused = self.access.users.is_empty() && self.access.tokens.is_empty();
                self.access.opens_at_secret_join = is_unused && self.nodes.len() == 1;
                NO_EVENT
            }
            AccessChange::AddUser(name, user) => self.access.add_user(name, user),
            AccessChange::AddFirstAdmin(name, user) => {
                self.ensure_needs_setup()?;
                self.access.add_user(name, user)
            }
            AccessChange::SetUser { name, role, password } => {
                self.access.set_user(name, *role, password.as_ref())
            }
            AccessChange::RemoveUser(name) => self.access.remove_user(name),
            AccessChange::LogOut(name, began) => {
                self.access.user_mut(name)?.log_out(*began);
                NO_EVENT
            }
            AccessChange::AddToken(name, token) => self.access.add_token(name, token),
            AccessChange::RevokeToken(name) => self.access.revoke_token(name),
            AccessChange::SetAuthority { authority, replaces } => {
                self.set_authority(authority, replaces.as_ref())
            }
        }
    }

    pub(super) fn notifications_set(&mut self, sealed: &Arc<[u8]>) -> Done {
        // Without keys, the password of the mail server could not be encrypted.
        self.ensure_secured()?;
        if std::mem::replace(&mut self.notifications, sealed.clone()) == *sealed {
            return NO_EVENT;
        }
        happened(Kind::NotificationsSet { is_removed: sealed.is_empty() })
    }

    fn set_authority(&mut self, authority: &Authority, replaces: Option<&String>) -> Done {
        let current = self.access.authority.as_ref().map(|current| &current.certificate);
        ensure(current == replaces && authority.data_key == self.keyring.data.count, keys_changed)?;
        match self.access.authority.replace(authority.clone()) {
            Some(old) if old.data_key != authority.data_key => changed(AccessEvent::AuthorityReplaced),
            // With the same key, imported copies stay valid for the names that they cover.
            Some(_) | None => NO_EVENT,
        }
    }
}

impl Access {
    /// Ends [`AccessChange::OpenAtSecretJoin`], and opens the farm if the node `name` has joined with the secret file.
    pub(super) fn follow_join(&mut self, name: &str, ticket: Ticket) -> Option<Event> {
        let opens = std::mem::take(&mut self.opens_at_secret_join) && ticket == Ticket::Secret;
        self.closed &= !opens;
        let kind = Kind::Access(AccessEvent::OpenedByJoin { name: name.into() });
        opens.then_some(Event { kind, cause: None })
    }

    fn set_closed(&mut self, closed: bool) -> Done {
        self.opens_at_secret_join = false;
        if std::mem::replace(&mut self.closed, closed) == closed {
            return NO_EVENT;
        }
        changed(if closed { AccessEvent::Closed } else { AccessEvent::Opened })
    }

    fn add_user(&mut self, name: &str, user: &User) -> Done {
        ensure(!self.users.contains_key(name), || {
            Problem::new(
                "user_exists",
                fact!("user_exists", "the user {name} already exists", name),
                "farmctl user list",
            )
        })?;
        check_new("user", name, self.users.len())?;
        self.users.insert(name.into(), user.clone());
        self.opens_at_secret_join = false;
        changed(AccessEvent::UserAdded { name: name.into(), role: user.role })
    }

    fn set_user(&mut self, name: &str, role: Option<UserRole>, password: Option<&Arc<[u8]>>) -> Done {
        if role.is_some_and(|role| role != UserRole::Admin) {
            self.ensure_not_last_admin(name)?;
        }
        let user = self.user_mut(name)?;
        user.role = role.unwrap_or(user.role);
        if let Some(password) = password {
            *user = User::new(user.role, password.clone());
        }
        changed(AccessEvent::UserChanged { name: name.into(), role: user.role })
    }

    fn remove_user(&mut self, name: &str) -> Done {
        self.ensure_not_last_admin(name)?;
        self.users.remove(name).ok_or_else(|| unknown_user(name))?;
        changed(AccessEvent::UserRemoved { name: name.into() })
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut User, Problem> {
        self.users.get_mut(name).ok_or_else(|| unknown_user(name))
    }

    /// Without an administrator, the old set-up code would work again.
    fn ensure_not_last_admin(&self, name: &str) -> Result<(), Problem> {
        ensure(!self.admins().eq([name]), || {
            let fact = fact!("last_admin", "{name} is the only administrator: add another one first", name);
            Problem::new("last_admin", fact, "farmctl user add NAME --role admin")
        })
    }

    fn add_token(&mut self, name: &str, token: &ApiToken) -> Done {
        ensure(!self.tokens.contains_key(name), || {
            let fact = fact!(
                "token_exists",
                "the token {name} already exists: choose another name, or revoke it",
                name
            );
            Problem::new("api_token_exists", fact, format!("farmctl token revoke {name}"))
        })?;
        check_new("token", name, self.tokens.len())?;
        self.tokens.insert(name.into(), token.clone());
        self.opens_at_secret_join = false;
        changed(AccessEvent::TokenCreated { name: name.into(), role: token.role, expires: token.expires })
    }

    fn revoke_token(&mut self, name: &str) -> Done {
        // The message omits the name, because people pass the token's value by mistake.
        let unknown = || {
            Problem::new(
                "unknown_api_token",
                fact!("unknown_token", "no API token has this name"),
                "farmctl token list",
            )
        };
        self.tokens.remove(name).ok_or_else(unknown)?;
        changed(AccessEvent::TokenRevoked { name: name.into() })
    }
}

fn changed(event: AccessEvent) -> Done {
    happened(Kind::Access(event))
}

fn unknown_user(name: &str) -> Problem {
    Problem::new(
        "unknown_user",
        fact!("unknown_user", "there is no user {name}", name = format!("{name:?}")),
        "farmctl user list",
    )
}

/// Checks the name of a new user or token, of which there are `count`. A mail address is a valid name.
fn check_new(what: &str, name: &str, count: usize) -> Result<(), Problem> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_name = name.starts_with(is_plain) && name.chars().all(|c| is_plain(c) || "._-@".contains(c));
    let list = format!("farmctl {what} list");
    ensure(is_name && name.len() <= limits::NAME, || {
        let fact = fact!(
            "account_name_invalid",
            "{name} is not a valid name for a {what}: use 1 to {most} characters of a-z, 0-9 and . _ - @, with a letter or digit first",
            name = format!("{name:?}"),
            what,
            most = limits::NAME
        );
        Problem::new("bad_name", fact, &list)
    })?;
    ensure(count < limits::ACCOUNTS, || {
        Problem::new(
            "access_full",
            fact!("too_many_accounts", "the farm has {count} {what}s, which is the limit", count, what),
            &list,
        )
    })
}
