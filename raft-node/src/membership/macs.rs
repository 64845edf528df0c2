//! Tells the cluster when the MAC of a service link changes, by a bond failover or by hand. Otherwise the other nodes
//! would keep forwarding to the old MAC.
//!
//! Level-triggered: the links are compared with the agreed state when either changes, and periodically. Added and
//! removed addresses and links are reported only at the next start, because a link that is briefly down has no address,
//! and must not lose its virtual IPs.

use std::time::Duration;

use farm_core::code::EventCode;
use farm_core::command::{Body, Command};
use farm_core::model::Node;
use farm_core::{Fact, fact};
use farm_dataplane::guard::format_mac;
use farm_host::links::LinkInfo;
use farm_traffic::LinkChanges;
use tokio::time::sleep;

use super::Presence;

/// Interval of the periodic check, which covers missed events and refused proposals.
const CHECK_EVERY: Duration = Duration::from_secs(5);

impl Presence {
    /// Runs until Raft has ended.
    pub async fn follow_macs(self) {
        let mut state = self.cluster.states();
        let (mut events, mut reported) = (LinkChanges::watch(), String::new());
        loop {
            drop(state.borrow_and_update());
            self.report_macs(&mut reported).await;
            tokio::select! {
                changed = state.changed() => if changed.is_err() { return },
                () = events.changed() => {}
                () = sleep(CHECK_EVERY) => {}
            }
        }
    }

    /// Each change is noted once, and proposed until the cluster knows it.
    async fn report_macs(&self, reported: &mut String) {
        let snapshot = self.cluster.snapshot();
        let Some(known) = snapshot.state.nodes.get(&self.cluster.me()) else { return };
        // A missing link is reported with the state of the filter.
        let Ok(links) = self.host.service_links().await else { return };
        let Some((now, text)) = changed_macs(known, &links) else { return reported.clear() };
        if *reported != text.text {
            self.journal.note_about(EventCode::LinkChanged, &known.name, text.clone(), "");
            *reported = text.text;
        }
        // Conditional on this epoch, so that it does not undo a concurrent change of this node.
        let command = Command::at(snapshot.state.epoch, Body::NodeUpdate(now));
        match self.proposer.propose_and_learn(command).await.map(|proposed| proposed.refused) {
            Ok(None) => {}
            Ok(Some(why)) => {
                tracing::warn!(code = &*why.code, fact = why.fact, "the cluster refused the new MAC address")
            }
            Err(error) => tracing::warn!(%error, "the cluster does not know the new MAC address yet"),
        }
    }
}

/// The node with its current MACs, and a description of the changes; `None` if nothing has changed.
fn changed_macs(known: &Node, links: &[LinkInfo]) -> Option<(Node, Fact)> {
    let (mut now, mut texts) = (known.clone(), Vec::new());
    for link in &mut now.links {
        let there = links.iter().find(|there| there.name == link.name && there.mac != link.mac);
        let Some(there) = there.filter(|there| there.mac != [0; 6]) else { continue };
        let [old, new] = [link.mac, there.mac].map(|mac| format_mac(&mac));
        texts.push(fact!(
            "mac_changed",
            "{link} has the MAC address {new} instead of {old}; the cluster is being informed",
            link = link.name,
            new,
            old
        ));
        link.mac = there.mac;
    }
    (!texts.is_empty()).then(|| (now, Fact::sequence(texts)))
}

#[cfg(test)]
mod tests {
    use farm_core::id::NodeId;
    use farm_core::model::{Link, Membership, Role, Vlan};

    use super::*;

    const OLD: [u8; 6] = [2, 0, 0, 0, 0, 1];
    const NEW: [u8; 6] = [2, 0, 0, 0, 0, 2];

    fn known() -> Node {
        let link = |name: &str| Link {
            name: name.into(),
            mac: OLD,
            addresses: vec![("192.0.2.1".parse().unwrap(), 24)],
            vlan: Vlan::NONE,
        };
        Node {
            id: NodeId(1),
            name: "node1".into(),
            role: Role::Server,
            membership: Membership::Member,
            addresses: std::collections::BTreeMap::new(),
            links: vec![link("eth0"), link("eth1")],
            peer_port: 1,
            lease_port: 2,
            api_port: 3,
            room: String::new(),
        }
    }

    fn there(name: &str, mac: [u8; 6]) -> LinkInfo {
        LinkInfo {
            ifindex: 2,
            name: name.into(),
            mac,
            addresses: Vec::new(),
            driver: String::new(),
            mtu: 1500,
            up: false,
            carrier: false,
            loopback: false,
            vlan: None,
            master: None,
        }
    }

    #[test]
    fn only_the_changed_mac_is_reported() {
        let (now, text) = changed_macs(&known(), &[there("eth1", NEW), there("eth0", OLD)]).unwrap();
        let mut expected = known();
        expected.links[1].mac = NEW;
        assert_eq!(now, expected);
        assert_eq!(
            text,
            "eth1 has the MAC address 02:00:00:00:00:02 instead of 02:00:00:00:00:01; the cluster is being informed"
        );
    }

    #[test]
    fn unchanged_and_missing_links_are_not_reported() {
        assert!(changed_macs(&known(), &[there("eth0", OLD), there("eth1", OLD)]).is_none());
        assert!(changed_macs(&known(), &[there("eth7", NEW)]).is_none());
        assert!(changed_macs(&known(), &[there("eth0", [0; 6])]).is_none());
    }
}
