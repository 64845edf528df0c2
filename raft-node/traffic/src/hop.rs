//! Keeps the rules and the peers of the hop ([`farm_dataplane::hop`]) in line with the agreed state. The follower creates the
//! device switched off, and attaches the filter. This task switches it on when its rules are in place.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use farm_core::id::{FeatureLevel, NodeId};
use farm_core::state::ClusterState;
use farm_core::{Fact, fact};
use farm_dataplane::hop::{DEVICE, HopRules, HopTables};
use farm_host::Mac;
use farm_host::links::{self, LinkInfo};
use farm_host::tunnel::Tunnel;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use crate::routing::RoutingPart;
use crate::task::HostTask;
use crate::{Alarm, HopSettings, stopped};

/// This node's end of the hop; `None` if it needs none, or has no address for it.
pub(crate) fn tunnel(state: &ClusterState, me: NodeId, settings: &HopSettings) -> Option<Tunnel> {
    let local = *state.hop_addresses(settings.network.as_deref()).get(&me)?;
    Some(Tunnel { name: DEVICE, mac: state.hop_mac(me), local, port: settings.port })
}

/// What the kernel was told last.
#[derive(Clone, PartialEq, Eq)]
struct Plan {
    rules: HopRules,
    peers: BTreeMap<Mac, Ipv4Addr>,
}

struct Hop {
    task: HostTask,
    tables: HopTables,
    applied: Option<Plan>,
    /// There may be tables, also of an earlier daemon.
    has_tables: bool,
}

/// Runs until `task.stop` is set, and then removes the tables. `alarms` reports changes of the firewall and of interfaces.
pub async fn follow_hop(task: HostTask, mut alarms: mpsc::Receiver<Alarm>) {
    let view = task.view.clone();
    let mut peers_mtu = view.routing.peers_mtu.subscribe();
    let mut hop = Hop { tables: HopTables::beside(&view.guard_table), task, applied: None, has_tables: true };
    let mut is_due = true;
    while hop.task.begins().await {
        let snapshot = hop.task.states.borrow_and_update().clone();
        let state = &snapshot.state;
        let opened = if state.hop_nodes().any(|node| node.id == hop.task.me) {
            hop.open(state, is_due).await
        } else {
            hop.has_tables &= state.level >= FeatureLevel::ROUTED;
            hop.close().await;
            Ok(None)
        };
        view.routing.set_hop_mtu(opened.clone().ok().flatten());
        view.routing.set_trouble(RoutingPart::Rules, opened.err());
        is_due = tokio::select! {
            biased;
            () = stopped(&mut hop.task.stop) => break,
            changed = hop.task.states.changed() => if changed.is_err() { break } else { false },
            // This cannot fail, because `view` owns the sender.
            _ = peers_mtu.changed() => false,
            Some(alarm) = alarms.recv() => alarm != Alarm::Link,
        };
    }
    if hop.applied.is_some() {
        hop.close().await;
    }
}

impl Hop {
    /// Returns this node's MTU in the network of the hop, or `None` while the follower has not created the device. The kernel
    /// is compared with the plan if that has changed, or if a check `is_due`.
    async fn open(&mut self, state: &ClusterState, is_due: bool) -> Result<Option<u32>, Fact> {
        let (view, me) = (self.task.view.clone(), self.task.me);
        let tunnel = tunnel(state, me, &view.routing.settings).ok_or_else(|| {
            fact!(
                "hop_without_address",
                "it has no IPv4 address in the network of the other servers; give [hop] network in farmd.toml the \
                 same value on all servers"
            )
        })?;
        let all = links::list(&view.netlink).await.map_err(|error| error.to_fact())?;
        let Some(device) = all.iter().find(|link| link.name == DEVICE && link.mac == tunnel.mac) else {
            return Ok(None);
        };
        let below = all.iter().find(|link| link.addresses.iter().any(|net| net.addr() == tunnel.local));
        let mtu = below.map(|link| link.mtu).ok_or_else(|| {
            fact!("hop_address_gone", "no interface has its address {ip}", ip = tunnel.local)
        })?;
        let plan = self.plan(state, &tunnel, (device, &all), mtu);
        let forwarding = self.check_forwarding(&plan.rules);
        let is_new = self.applied.as_ref() != Some(&plan);
        let has_failed = view.routing.has_trouble(RoutingPart::Rules);
        if is_due || is_new || has_failed || !device.up {
            let known =
                self.applied.replace(plan.clone()).into_iter().flat_map(|before| before.peers.into_keys());
            let former: Vec<Mac> = known.filter(|mac| !plan.peers.contains_key(mac)).collect();
            let (tables, rules) = (self.tables.clone(), plan.rules);
            self.has_tables = true;
            let installed = spawn_blocking(move || tables.ensure(&rules).map_err(Fact::foreign)).await;
            installed.map_err(Fact::foreign)??;
            tunnel
                .open(&view.netlink, device, &plan.peers, &former)
                .await
                .map_err(|error| error.to_fact())?;
        }
        // The hop is open in either case, because it also brings this node its clients.
        forwarding.map(|()| Some(mtu))
    }

    fn check_forwarding(&self, rules: &HopRules) -> Result<(), Fact> {
        let filter = self.task.view.filter();
        let is_broken = |ifindex: u32| filter.as_ref().is_some_and(|filter| filter.loses_headers(ifindex));
        rules.interfaces.iter().find(|(_, ifindex)| is_broken(*ifindex)).map_or(Ok(()), |(interface, _)| {
            Err(fact!(
                "hop_mixed_modes",
                "this kernel cannot forward from {interface}, whose filter was loaded for native mode but runs in generic mode; \
                 set xdp_mode = \"generic\" in farmd.toml, then stop and start farmd",
                interface
            ))
        })
    }

    fn plan(
        &self,
        state: &ClusterState,
        tunnel: &Tunnel,
        (device, all): (&LinkInfo, &[LinkInfo]),
        mtu: u32,
    ) -> Plan {
        let (routing, me) = (&self.task.view.routing, self.task.me);
        let members = state.hop_addresses(routing.settings.network.as_deref());
        let names =
            state.nodes.get(&me).into_iter().flat_map(|node| node.routed_links()).map(|(_, link)| &link.name);
        let interfaces = names.filter_map(|name| all.iter().find(|link| link.name == *name));
        let peers_mtu = *routing.peers_mtu.borrow();
        let rules = HopRules {
            ifindex: device.ifindex,
            mac: tunnel.mac,
            port: tunnel.port,
            interfaces: interfaces.map(|link| (link.name.clone(), link.ifindex)).collect(),
            members: members.values().copied().collect(),
            vips: state.modules.values().flat_map(|module| module.routed()).map(|(vip, _)| vip.ip).collect(),
            mtu: peers_mtu.map_or(mtu, |theirs| theirs.min(mtu)),
        };
        let peers = members.iter().filter(|(id, _)| **id != me).map(|(id, ip)| (state.hop_mac(*id), *ip));
        Plan { rules, peers: peers.collect() }
    }

    async fn close(&mut self) {
        self.applied = None;
        if std::mem::take(&mut self.has_tables) {
            let tables = self.tables.clone();
            if let Ok(Err(error)) = spawn_blocking(move || tables.remove()).await {
                tracing::warn!(%error, "tables of the hop: not removed");
            }
        }
    }
}
