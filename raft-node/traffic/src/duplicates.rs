//! Detects hosts outside the cluster that use a virtual IP. Clients that resolve the address to such a host do not reach the
//! farm.
//!
//! Every node sees an announcement, but a reply reaches only the host that asked. So each node probes periodically, and any
//! of them can find a duplicate. The farm's own replies are recognized by their MAC addresses.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use farm_core::code::EventCode;
use farm_core::fact;
use farm_core::model::{Membership, VirtualIp, Vlan};
use farm_core::state::{ClusterState, Snapshot};
use farm_core::table::virtual_mac;
use farm_dataplane::guard::format_mac;
use farm_host::Mac;
use farm_host::claim::{Claim, Claims};
use farm_host::links::LinkInfo;
use farm_telemetry::journal::Journal;
use tokio::sync::watch;
use tokio::time::{Instant, interval_at};

use crate::view::HostView;

/// Interval between a node's probes. Each sends one broadcast per virtual IP.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// A claim expires after three probes, unless it is repeated.
const CLAIM_LIFETIME: Duration = Duration::from_secs(30);
/// Pause before retrying after listening on a link failed.
const RETRY: Duration = Duration::from_secs(5);

/// Recent claims of virtual IPs by other hosts.
#[derive(Default)]
pub struct Duplicates {
    last_claims: Mutex<BTreeMap<(VirtualIp, Mac), Instant>>,
}

impl Duplicates {
    /// The claims that have not expired at `now`.
    #[must_use]
    pub fn at(&self, now: Instant) -> Vec<(VirtualIp, Mac)> {
        self.last_claims().iter().filter(|(_, at)| now - **at < CLAIM_LIFETIME).map(|(key, _)| *key).collect()
    }

    /// Records a claim, and returns whether it is new.
    fn record_claim(&self, vip: VirtualIp, mac: Mac, now: Instant) -> bool {
        let mut last_claims = self.last_claims();
        last_claims.retain(|_, at| now - *at < CLAIM_LIFETIME);
        last_claims.insert((vip, mac), now).is_none()
    }

    fn last_claims(&self) -> std::sync::MutexGuard<'_, BTreeMap<(VirtualIp, Mac), Instant>> {
        // Every change of the map is atomic, so a panic cannot leave it inconsistent.
        self.last_claims.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Listens on one service link for as long as the daemon runs.
pub struct Watcher {
    /// Position among the service links.
    pub link: usize,
    /// The VLAN of its network.
    pub vlan: Vlan,
    /// The host.
    pub host: Arc<HostView>,
    /// The agreed state.
    pub state: watch::Receiver<Arc<Snapshot>>,
    /// Records new duplicates.
    pub journal: Journal,
}

impl Watcher {
    /// Runs until it is cancelled.
    pub async fn run(self) {
        loop {
            if let Err(error) = self.listen().await {
                tracing::debug!(%error, "cannot listen for hosts that have a virtual IP too");
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn listen(&self) -> Result<(), farm_host::Error> {
        let links = self.host.service_links().await?;
        let Some(link) = links.get(self.link) else { return Ok(()) };
        let claims = Claims::open(link.ifindex)?;
        let mut ticks = interval_at(Instant::now() + PROBE_INTERVAL, PROBE_INTERVAL);
        loop {
            tokio::select! {
                claim = claims.next() => self.record_claim(link, &claim?),
                _ = ticks.tick() => self.ask(link, &claims)?,
            }
        }
    }

    fn ask(&self, link: &LinkInfo, claims: &Claims) -> Result<(), farm_host::Error> {
        let state = self.state.borrow().clone();
        let vips = state.state.modules.values().flat_map(|m| m.vips.keys());
        let is_here =
            |vip: &&VirtualIp| link.addresses.iter().any(|net| net.contains(&state.state.locate(**vip).ip));
        vips.filter(|vip| vip.vlan == self.vlan)
            .filter(is_here)
            .try_for_each(|vip| claims.ask(link.mac, vip.ip))
    }

    fn record_claim(&self, link: &LinkInfo, claim: &Claim) {
        let vip = VirtualIp { ip: claim.ip, vlan: self.vlan };
        let foreign = is_foreign(&self.state.borrow().state, vip, claim.mac);
        if foreign && self.host.duplicates.record_claim(vip, claim.mac, Instant::now()) {
            let mac = format_mac(&claim.mac);
            let text = fact!(
                "vip_duplicate_on",
                "the host {mac} on {link} has {vip} too: clients may reach that host \
                 instead of the farm",
                mac,
                link = link.name,
                vip
            );
            self.journal.note_about(EventCode::VipDuplicate, &vip.to_string(), text, "");
        }
    }
}

/// Whether `vip` is a virtual IP and `mac` does not belong to the cluster. An overruled node no longer counts as a member.
fn is_foreign(state: &ClusterState, vip: VirtualIp, mac: Mac) -> bool {
    let is_vip = state.module_of(vip).is_some();
    let members = state.nodes.values().filter(|n| n.membership != Membership::Overruled);
    let macs = members.flat_map(|n| &n.links).map(|link| link.mac);
    is_vip && mac != virtual_mac(state.cluster, vip) && !macs.into_iter().any(|known| known == mac)
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    #[test]
    fn a_claim_is_reported_once_and_expires_unless_repeated() {
        let duplicates = Duplicates::default();
        let (vip, mac) = (VirtualIp::from(IpAddr::from([192, 0, 2, 1])), [2; 6]);
        let start = Instant::now();
        assert!(duplicates.record_claim(vip, mac, start));
        let repeated = start + CLAIM_LIFETIME / 2;
        assert!(!duplicates.record_claim(vip, mac, repeated), "it goes on");
        assert_eq!(duplicates.at(repeated + CLAIM_LIFETIME - Duration::from_millis(1)), [(vip, mac)]);
        assert!(duplicates.at(repeated + CLAIM_LIFETIME).is_empty());
        assert!(duplicates.record_claim(vip, mac, repeated + CLAIM_LIFETIME), "it is back");
    }
}
