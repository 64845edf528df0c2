//! Errors in configuring the host, and the commands that fix them.

use std::net::IpAddr;

use farm_core::{Fact, fact};

use crate::network::LinkMismatch;

/// Why the host could not be brought into the wanted state.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.to_fact())]
pub enum HostError {
    /// The guard.
    #[error(transparent)]
    Guard(#[from] farm_dataplane::guard::GuardError),
    /// The filter.
    #[error(transparent)]
    Attach(#[from] farm_dataplane::attach::AttachError),
    /// The table cannot be rendered from the state.
    Table(#[from] farm_core::table::RenderError),
    /// Links and addresses.
    #[error(transparent)]
    Host(#[from] farm_host::Error),
    /// Sysctls of the interface that the virtual IP needs.
    #[error(transparent)]
    Sysctl(farm_host::Error),
    /// The last attempt to attach the filter failed for this reason, and the next one is not due yet.
    Paused(Fact),
    /// A link does not match the configuration.
    Link(LinkMismatch),
    /// A virtual IP was configured on this node outside of Farm.
    HeldElsewhere {
        /// The virtual IP.
        vip: IpAddr,
        /// The device.
        device: String,
    },
}

impl HostError {
    /// The message, with its code and values.
    #[must_use]
    pub fn to_fact(&self) -> Fact {
        match self {
            Self::Table(error) => {
                fact!("table_not_rendered", "cannot render the filter's table: {error}", error)
            }
            Self::HeldElsewhere { vip, device } => fact!(
                "vip_configured_here",
                "{vip} is configured on {device}; remove it there: ip address del {vip} dev {device}",
                vip,
                device
            ),
            Self::Link(cause) => fact!("see_command", "{cause}; see: {cure}", cause, cure = cause.cure()),
            Self::Host(error) | Self::Sysctl(error) => error.to_fact(),
            Self::Guard(error) => Fact::foreign(error),
            Self::Attach(error) => Fact::foreign(error),
            Self::Paused(cause) => cause.clone(),
        }
    }
}

impl HostError {
    /// Whether a retry is cheap, because the error occurred before the filter's program was loaded.
    pub(crate) fn is_cheap(&self) -> bool {
        match self {
            Self::Attach(error) => error.is_cheap(),
            Self::Guard(_) | Self::Table(_) | Self::Host(_) | Self::Link(_) | Self::HeldElsewhere { .. } => {
                true
            }
            Self::Sysctl(_) | Self::Paused(_) => false,
        }
    }

    /// The command that fixes or diagnoses the error.
    pub(crate) fn cure(&self) -> String {
        match self {
            Self::Attach(error) => error.cure(),
            Self::Link(wrong) => wrong.cure(),
            Self::HeldElsewhere { vip, device } => format!("ip address del {vip} dev {device}"),
            Self::Guard(_) | Self::Table(_) | Self::Host(_) | Self::Sysctl(_) | Self::Paused(_) => {
                "farmd doctor".into()
            }
        }
    }
}
