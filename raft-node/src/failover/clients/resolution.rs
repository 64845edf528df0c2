//! Checks that ARP replies for a virtual IP in flood mode arrive. They name a virtual MAC, which a switch may reject, and
//! then no packet of a client reaches any server. The probes of the servers need no ARP, so they still pass.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use farm_common::verdict::Reason;
use farm_core::code::ConditionCode;
use farm_core::fact;
use farm_core::id::NodeId;
use farm_core::model::{Criterion, Mode, Phase, VirtualIp};
use farm_core::state::ClusterState;
use farm_core::table::{bucket_of, virtual_mac};
use farm_proto::v1;
use farm_traffic::{Counts, HostView};
use tokio::time::Instant;

/// Time for the three requests of one check.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(150);
/// Checks that must fail in a row.
const MISSES: u32 = 3;
/// The pause after an answer. It also keeps the requests of one server from causing those of the others forever.
const PAUSE: Duration = Duration::from_secs(5);
/// Virtual IPs that are checked in one round.
const VIPS_MAX: usize = 4;

/// The state of the check.
#[derive(Default)]
pub(super) struct Resolution {
    /// The counters that an ARP request raises.
    requests: u64,
    /// Samples in a row in which they rose.
    rising: u32,
    answered_at: Option<Instant>,
    /// Failed checks in a row, and when the first one failed.
    misses: BTreeMap<VirtualIp, (u32, Instant)>,
}

impl Resolution {
    /// Asks for a virtual IP when hosts keep asking and no packet follows. `reached` has the peers that answer probes.
    pub(super) async fn check(
        &mut self,
        host: &HostView,
        state: &ClusterState,
        me: NodeId,
        reached: &[u64],
        counts: &Counts,
    ) -> Vec<v1::Condition> {
        let is_asked = self.hosts_keep_asking(host);
        let is_idle =
            |vip: VirtualIp| counts.services.iter().all(|(key, more)| key.0 != vip || more.packets == 0);
        let before = std::mem::take(&mut self.misses);
        let mut due = answerers(state);
        due.retain(|(vip, peer)| {
            reached.contains(&peer.0) && (before.contains_key(vip) || (is_asked && is_idle(*vip)))
        });
        due.truncate(VIPS_MAX);
        let mut found = Vec::new();
        for (vip, peer) in due {
            if !matches!(host.holder_of(vip, state.locate(vip).ip, ANSWER_TIMEOUT).await, Ok(None)) {
                self.answered_at = Some(Instant::now());
                continue;
            }
            let (misses, since) = before.get(&vip).copied().unwrap_or((0, Instant::now()));
            let misses = misses.saturating_add(1);
            self.misses.insert(vip, (misses, since));
            if misses >= MISSES {
                let since_ms = u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX);
                found.push(v1::Condition { since_ms, ..blocked(state, me, peer, vip) });
            }
        }
        found
    }

    fn hosts_keep_asking(&mut self, host: &HostView) -> bool {
        let counters = host.counters().ok().flatten().unwrap_or_default();
        let requests: u64 =
            [Reason::ArpAnswered, Reason::NotOwner].iter().filter_map(|r| counters.get(r.name())).sum();
        self.rising = if requests > self.requests { self.rising.saturating_add(1) } else { 0 };
        self.requests = requests;
        self.rising >= 2 && self.answered_at.is_none_or(|at| at.elapsed() >= PAUSE)
    }
}

/// The IPv4 addresses in flood mode, each with the server that answers an ARP probe, whose sender is 0.0.0.0.
fn answerers(state: &ClusterState) -> Vec<(VirtualIp, NodeId)> {
    let bucket =
        bucket_of(state, SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 0), Criterion::SourceAddress).index();
    let mut found = Vec::new();
    for module in state.modules.values() {
        let stable = module.assignment.get(bucket).filter(|bucket| bucket.phase == Phase::Stable);
        let Some(owner) = stable.and_then(|bucket| bucket.current) else { continue };
        let flooded = module.vips.iter().filter(|(vip, mode)| **mode == Mode::Flood && vip.ip.is_ipv4());
        found.extend(flooded.map(|(vip, _)| (*vip, owner)));
    }
    found
}

fn blocked(state: &ClusterState, me: NodeId, peer: NodeId, vip: VirtualIp) -> v1::Condition {
    let cause = fact!(
        "arp_blocked",
        "the ARP replies of {peer} for {vip} do not reach {node}: allow the virtual MAC {mac} on the switch ports \
         (ARP inspection, port security)",
        peer = state.name_of(peer),
        vip,
        node = state.name_of(me),
        mac = farm_dataplane::guard::format_mac(&virtual_mac(state.cluster, vip))
    );
    farm_wire::condition(ConditionCode::ArpBlocked, &vip.to_string(), cause, "farmctl help arp_blocked")
}
