//! Finds out who makes a call: passwords, login cookies, API tokens and the set-up code. `farm_core::access` says what that
//! caller may do.

pub mod cookie;
pub mod password;
pub mod password_link;
pub mod setup_code;
pub mod token;

use std::fmt;
use std::net::IpAddr;

use farm_core::access::{Access, Caller, Denial};
pub use farm_core::access::{Level, UserRole};
use farm_core::time::UnixTime;
use farm_core::{Fact, fact};

use crate::Vault;

/// What a listener knows about a request. It adds this as an extension, and decides nothing.
#[derive(Clone, Debug)]
pub enum Origin {
    /// The Unix socket, which only root can open.
    Socket,
    /// A TCP connection.
    Network {
        /// The address of the client.
        address: IpAddr,
        /// The listener.
        channel: Channel,
        /// Whether the connection uses TLS.
        encrypted: bool,
        /// What the client shows. The API adds the token of the gRPC metadata.
        credential: Option<Credential>,
    },
}

/// A listener on TCP.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Channel {
    /// The port of the gRPC API.
    Grpc,
    /// The port of the pages and the JSON API.
    Http,
}

/// A credential that has not been checked yet.
#[derive(Clone, PartialEq, Eq)]
pub enum Credential {
    /// An API token.
    Token(String),
    /// The value of a login cookie.
    Cookie(String),
}

impl Credential {
    /// The token in the value of an `Authorization` header (RFC 6750 §2.1); `None` for another scheme.
    #[must_use]
    pub fn bearer(header: &str) -> Option<Self> {
        let (scheme, token) = header.trim().split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| Self::Token(token.trim().into()))
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Token(_) => "Token(..)",
            Self::Cookie(_) => "Cookie(..)",
        })
    }
}

impl Origin {
    /// Whether the request is hidden from other hosts.
    #[must_use]
    pub fn is_confidential(&self) -> bool {
        matches!(self, Self::Network { encrypted: true, .. }) || self.address().is_loopback()
    }

    /// The address of the client. The Unix socket counts as loopback.
    #[must_use]
    pub fn address(&self) -> IpAddr {
        match self {
            Self::Socket => std::net::Ipv4Addr::LOCALHOST.into(),
            Self::Network { address, .. } => address.to_canonical(),
        }
    }

    /// Checks the credential.
    #[must_use]
    pub fn identify(&self, access: &Access, vault: &Vault, now: UnixTime) -> Caller {
        let Self::Network { credential, .. } = self else { return Caller::Root };
        let proved = match credential {
            None => Ok(Caller::Anonymous),
            Some(Credential::Token(value)) => token::verify(value, access, self.is_confidential(), now),
            Some(Credential::Cookie(_)) if !self.is_confidential() => Err(Denial::TlsRequired),
            Some(Credential::Cookie(value)) => {
                cookie::verify(value, access, vault, self.address(), now).ok_or(Denial::LoginExpired)
            }
        };
        proved.unwrap_or_else(Caller::Rejected)
    }
}

impl Origin {
    /// The channel and the address, for audit events.
    #[must_use]
    pub fn to_fact(&self) -> Fact {
        let Self::Network { channel, encrypted, .. } = self else {
            return fact!("origin_socket", "Unix socket");
        };
        let address = self.address();
        match (channel, encrypted) {
            (Channel::Grpc, false) => format!("gRPC, {address}").into(),
            (Channel::Grpc, true) => fact!("origin_grpc_tls", "gRPC with TLS, {address}", address),
            (Channel::Http, false) => format!("HTTP, {address}").into(),
            (Channel::Http, true) => format!("HTTPS, {address}").into(),
        }
    }
}

#[cfg(test)]
#[path = "access_test.rs"]
mod tests;
