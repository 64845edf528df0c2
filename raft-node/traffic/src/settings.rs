//! The settings that the daemon passes to this crate.

use std::path::PathBuf;

use farm_core::model::{OwnPorts, Role, Vlan};
use farm_dataplane::attach::XdpMode;

/// Where and how the filter and the guard are installed.
#[derive(Debug, Clone)]
pub struct Settings {
    /// A witness installs nothing.
    pub role: Role,
    /// Interfaces that may carry virtual IPs.
    pub links: Vec<LinkConfig>,
    /// How the filter is attached.
    pub xdp_mode: XdpMode,
    /// Directory for pins in the host's bpffs.
    pub pin_dir: PathBuf,
    /// Name of the nftables guard table.
    pub guard_table: String,
    /// The daemon's Unix socket. The original values of changed sysctls are saved beside it.
    pub socket: PathBuf,
    /// The ports of this daemon that the agreed state does not have.
    pub local_ports: OwnPorts,
    /// The tunnel of routed addresses.
    pub hop: HopSettings,
}

/// The tunnel of routed addresses. All servers need the same settings.
#[derive(Debug, Clone)]
pub struct HopSettings {
    /// The cluster network that it uses; `None` for the one that has the most servers.
    pub network: Option<String>,
    /// Its UDP port.
    pub port: u16,
}

/// An interface that may carry virtual IPs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkConfig {
    /// The interface that receives the frames and has the node's addresses in that network.
    pub device: String,
    /// The VLAN of the network.
    pub vlan: Vlan,
    /// Where the filter sits: on the device itself, or on the interface below, where frames still carry the tags.
    pub filter: String,
}

impl LinkConfig {
    /// An interface without a VLAN.
    #[must_use]
    pub fn untagged(name: &str) -> Self {
        Self { device: name.into(), vlan: Vlan::NONE, filter: name.into() }
    }

    /// The tags that the filter sees.
    #[must_use]
    pub fn tags(&self) -> Vlan {
        if self.filter == self.device { Vlan::NONE } else { self.vlan }
    }
}
