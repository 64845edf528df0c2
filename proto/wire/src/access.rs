//! Users, API tokens and the certificate authority, and the commands that change them.

use farm_core::access::{Access, AccessChange, ApiToken, Authority, User, UserRole};
use farm_core::time::UnixTime;
use farm_proto::v1;
use farm_proto::v1::access_change::Change;

use super::{Wire, WireError, required, text};

wire_enum!(UserRole = UserRole, "UserRole", { Monitor, Control, Admin });

/// The default is absent, so that a cluster below feature level 3 writes the same bytes as earlier versions.
impl Wire for Access {
    type Proto = Option<v1::Access>;

    fn to_wire(&self) -> Option<v1::Access> {
        (*self != Self::default()).then(|| v1::Access {
            closed: self.closed,
            opens_at_secret_join: self.opens_at_secret_join,
            users: self.users.iter().map(|(name, user)| user_to_wire(name, user)).collect(),
            tokens: self.tokens.iter().map(|(name, token)| token_to_wire(name, token)).collect(),
            authority: self.authority.as_ref().map(Wire::to_wire),
        })
    }

    fn from_wire(p: Option<v1::Access>) -> Result<Self, WireError> {
        let p = p.unwrap_or_default();
        Ok(Self {
            closed: p.closed,
            opens_at_secret_join: p.opens_at_secret_join,
            users: p.users.into_iter().map(parse_user).collect::<Result<_, _>>()?,
            tokens: p.tokens.into_iter().map(parse_token).collect::<Result<_, _>>()?,
            authority: p.authority.map(Authority::from_wire).transpose()?,
        })
    }
}

impl Wire for Authority {
    type Proto = v1::StoredAuthority;

    fn to_wire(&self) -> v1::StoredAuthority {
        v1::StoredAuthority {
            certificate: self.certificate.clone(),
            key: self.key.to_vec().into(),
            data_key: self.data_key,
        }
    }

    fn from_wire(p: v1::StoredAuthority) -> Result<Self, WireError> {
        Ok(Self { certificate: p.certificate, key: p.key[..].into(), data_key: p.data_key })
    }
}

impl Wire for AccessChange {
    type Proto = v1::AccessChange;

    fn to_wire(&self) -> v1::AccessChange {
        let change = match self {
            Self::SetClosed(closed) => Change::SetClosed(*closed),
            Self::OpenAtSecretJoin => Change::OpenAtSecretJoin(v1::OpenAtSecretJoin {}),
            Self::AddUser(name, user) => Change::AddUser(user_to_wire(name, user)),
            Self::AddFirstAdmin(name, user) => Change::AddFirstAdmin(user_to_wire(name, user)),
            Self::SetUser { name, role, password } => Change::SetUser(v1::UserChange {
                name: name.clone(),
                role: role.as_ref().map(Wire::to_wire),
                password: password.as_ref().map(|password| password.to_vec().into()),
            }),
            Self::RemoveUser(name) => Change::RemoveUser(name.clone()),
            Self::LogOut(name, began) => {
                Change::LogOut(v1::EndedLogin { name: name.clone(), began_ms: began.0 })
            }
            Self::AddToken(name, token) => Change::AddToken(token_to_wire(name, token)),
            Self::RevokeToken(name) => Change::RevokeToken(name.clone()),
            Self::SetAuthority { authority, replaces } => Change::SetAuthority(v1::AuthorityChange {
                authority: Some(authority.to_wire()),
                replaces: replaces.clone(),
            }),
        };
        v1::AccessChange { change: Some(change) }
    }

    fn from_wire(p: v1::AccessChange) -> Result<Self, WireError> {
        Ok(match p.change.ok_or(WireError::Missing { field: "AccessChange.change" })? {
            Change::SetClosed(closed) => Self::SetClosed(closed),
            Change::OpenAtSecretJoin(_) => Self::OpenAtSecretJoin,
            Change::AddUser(p) => parse_user(p).map(|(name, user)| Self::AddUser(name, user))?,
            Change::AddFirstAdmin(p) => parse_user(p).map(|(name, user)| Self::AddFirstAdmin(name, user))?,
            Change::SetUser(p) => Self::SetUser {
                name: p.name,
                role: p.role.map(UserRole::from_wire).transpose()?,
                password: p.password.map(|password| password[..].into()),
            },
            Change::RemoveUser(name) => Self::RemoveUser(name),
            Change::LogOut(p) => Self::LogOut(p.name, UnixTime(p.began_ms)),
            Change::AddToken(p) => parse_token(p).map(|(name, token)| Self::AddToken(name, token))?,
            Change::RevokeToken(name) => Self::RevokeToken(name),
            Change::SetAuthority(p) => Self::SetAuthority {
                authority: required("AuthorityChange.authority", p.authority)?,
                replaces: p.replaces,
            },
        })
    }
}

fn user_to_wire(name: &str, user: &User) -> v1::StoredUser {
    v1::StoredUser {
        name: name.into(),
        role: user.role.to_wire(),
        password: user.password.to_vec().into(),
        logged_out_ms: user.logged_out.iter().map(|began| began.0).collect(),
    }
}

fn parse_user(p: v1::StoredUser) -> Result<(String, User), WireError> {
    let logged_out = p.logged_out_ms.into_iter().map(UnixTime).collect();
    Ok((p.name, User { role: UserRole::from_wire(p.role)?, password: p.password[..].into(), logged_out }))
}

fn token_to_wire(name: &str, token: &ApiToken) -> v1::StoredToken {
    v1::StoredToken {
        name: name.into(),
        role: token.role.to_wire(),
        hash: token.hash.to_vec().into(),
        created_ms: token.created.0,
        expires_ms: token.expires.0,
    }
}

fn parse_token(p: v1::StoredToken) -> Result<(String, ApiToken), WireError> {
    let (role, hash) = (UserRole::from_wire(p.role)?, text::array("StoredToken.hash", &p.hash)?);
    Ok((p.name, ApiToken { role, hash, created: UnixTime(p.created_ms), expires: UnixTime(p.expires_ms) }))
}
