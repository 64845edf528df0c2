//! The error type of this crate: the action that the kernel refused, the cause, and the fix.

use std::io;

use farm_core::{Fact, fact};
use nix::errno::Errno;
use rtnetlink::proto::NetlinkProtoError;

/// The host refused, or does not have, what was asked for.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.to_fact())]
pub enum Error {
    /// A system call or netlink request failed.
    System {
        /// What was attempted, as an infinitive: `add 192.0.2.1 to lo`.
        action: Fact,
        /// The kernel's answer.
        source: io::Error,
    },
    /// No interface has this name or index in this network namespace.
    NoSuchInterface(String),
    /// IPv6 is disabled on an interface that needs it.
    NoIpv6 {
        /// What was attempted.
        action: Fact,
        /// The interface's name.
        interface: String,
    },
    /// The kernel answered with something else than the interface defines.
    Malformed {
        /// What was attempted.
        action: Fact,
        /// What came instead.
        detail: Box<Fact>,
    },
    /// The task that drives the netlink socket has ended, with its runtime.
    Closed {
        /// What was attempted.
        action: Fact,
    },
}

impl Error {
    /// The message, with its code and values.
    #[must_use]
    pub fn to_fact(&self) -> Fact {
        match self {
            Self::NoSuchInterface(name) => fact!(
                "host_no_interface",
                "there is no interface {name} here; `ip -brief link` lists those that exist",
                name
            ),
            Self::NoIpv6 { action, interface } => fact!(
                "host_no_ipv6",
                "cannot {action}: IPv6 is disabled on {interface}; \
         `sysctl -w net.ipv6.conf.{interface}.disable_ipv6=0` enables it",
                action,
                interface
            ),
            Self::Malformed { action, detail } => fact!(
                "host_invalid_answer",
                "cannot {action}: the kernel's answer is not valid ({detail}); is this kernel 5.14 or newer?",
                action,
                detail = **detail
            ),
            Self::Closed { action } => fact!(
                "host_closed",
                "cannot {action}: the netlink connection is closed; open a new one",
                action
            ),
            Self::System { action, source: error } if error.kind() == io::ErrorKind::PermissionDenied => {
                fact!(
                    "host_denied",
                    "cannot {action}: {error}; this needs CAP_NET_ADMIN and CAP_NET_RAW: run as root or from farmd's systemd unit",
                    action,
                    error
                )
            }
            Self::System { action, source: error } => {
                fact!("host_failed", "cannot {action}: {error}", action, error)
            }
        }
    }
}

impl Error {
    /// The errno behind the error, where the kernel gave one.
    #[must_use]
    pub fn errno(&self) -> Option<Errno> {
        match self {
            Error::System { source, .. } => source.raw_os_error().map(Errno::from_raw),
            Error::NoSuchInterface(_) => Some(Errno::ENODEV),
            Error::NoIpv6 { .. } => Some(Errno::EACCES),
            Error::Malformed { .. } | Error::Closed { .. } => None,
        }
    }

    pub(crate) fn system(action: impl Into<Fact>, source: impl Into<io::Error>) -> Self {
        Error::System { action: action.into(), source: source.into() }
    }

    pub(crate) fn rtnetlink(action: impl Into<Fact>, error: rtnetlink::Error) -> Self {
        let action = action.into();
        match error {
            rtnetlink::Error::NetlinkError(message) => Error::System { action, source: message.to_io() },
            rtnetlink::Error::NetlinkProtoError(error) => Self::netlink(action, error),
            other => Error::Malformed { action, detail: Fact::foreign(other).into() },
        }
    }

    pub(crate) fn netlink(action: Fact, error: NetlinkProtoError) -> Self {
        match error {
            NetlinkProtoError::SocketIo(source) => Error::System { action, source },
            NetlinkProtoError::ConnectionClosed => Error::Closed { action },
            other => Error::Malformed { action, detail: Fact::foreign(other).into() },
        }
    }
}
