//! The files and systemd units of each role, as the packages install them.

use crate::values::NodeRole;

/// What differs between the setup of a server and that of a witness.
pub(super) struct Layout {
    /// The value of `--role`.
    pub role: &'static str,
    /// The file that the unit of the daemon uses.
    pub config: &'static str,
    pub example: &'static str,
    /// The unit of the daemon.
    pub unit: &'static str,
    /// All units, separated by blanks.
    pub units: &'static str,
    /// Whether it has interfaces for virtual IPs.
    pub serves: bool,
}

pub(super) const SERVER: Layout = Layout {
    role: "server",
    config: "/etc/farm/farmd.toml",
    example: include_str!("../../../../conf/farmd.toml"),
    unit: "farmd",
    units: "farmd farm-applications",
    serves: true,
};

pub(super) const WITNESS: Layout = Layout {
    role: "witness",
    config: "/etc/farm/witness.toml",
    example: include_str!("../../../../conf/witness.toml"),
    unit: "farm-witness",
    units: "farm-witness",
    serves: false,
};

impl Layout {
    pub const fn of(role: NodeRole) -> &'static Self {
        match role {
            NodeRole::Server => &SERVER,
            NodeRole::Witness => &WITNESS,
        }
    }

    /// The command that shows the log of the daemon.
    pub fn journal(&self) -> String {
        format!("journalctl -u {}", self.unit)
    }
}
