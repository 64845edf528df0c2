//! Names, times and sentences that several outputs use.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use farm_proto::v1;

use crate::view::{self, BUCKETS};

/// Names of the nodes by id.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Names(BTreeMap<u64, String>);

impl Names {
    /// The names in a status.
    #[must_use]
    pub fn of(status: &v1::StatusResponse) -> Self {
        let nodes = status.nodes.iter().filter_map(|n| n.node.as_ref());
        Self(nodes.map(|n| (n.id, n.name.clone())).collect())
    }

    /// The name of a node; id 0 is no node.
    #[must_use]
    pub fn name(&self, id: u64) -> String {
        match (id, self.0.get(&id)) {
            (0, _) => "none".into(),
            (_, Some(name)) => name.clone(),
            (_, None) => format!("node {id}"),
        }
    }
}

/// A service as text: `10.0.0.100:80/tcp`, `10.0.0.100:80/tcp vlan 30`.
#[must_use]
pub fn service(service: &v1::Service) -> String {
    let v1::Service { vip, protocol, vlan, .. } = service;
    let (port, protocol) = (view::ports(service), view::protocol(*protocol));
    let ip = if vip.contains(':') { format!("[{vip}]") } else { vip.clone() };
    format!("{ip}:{port}/{protocol}{}", in_vlan(vlan))
}

/// ` vlan 30`; nothing without one.
#[must_use]
pub fn in_vlan(vlan: &str) -> String {
    if vlan.is_empty() { String::new() } else { format!(" vlan {vlan}") }
}

/// The next steps of a daemon without a cluster.
pub(super) const NO_CLUSTER: &str = "\
This node belongs to no cluster yet. On the first node, create one:
  next: farmctl cluster init
To join one, run this on one of its servers, and paste the result here:
  next: farmctl node invite
";

/// The text if there is no service.
pub(super) const NO_SERVICE: &str = "There are no services yet.\n  next: farmctl service add --help\n";

/// A time, from Unix time in ms.
pub(super) fn time(unix_ms: u64) -> String {
    let at = UNIX_EPOCH.checked_add(Duration::from_millis(unix_ms)).unwrap_or(UNIX_EPOCH);
    humantime::format_rfc3339_millis(at).to_string()
}

/// A duration, rounded.
pub(super) fn span(ms: u64) -> String {
    let rounded = if ms < 10_000 { ms } else { ms / 1000 * 1000 };
    humantime::format_duration(Duration::from_millis(rounded)).to_string()
}

/// A share in percent.
pub(super) fn percent(buckets: u32) -> String {
    format!("{:.1}%", f64::from(buckets) * 100.0 / f64::from(BUCKETS))
}
