//! One lease message per UDP datagram: protobuf, sealed with a keyed MAC (BLAKE3 in keyed mode).

use std::sync::Arc;

use farm_auth::LeaseKeys;
use farm_core::id::{ClusterId, FeatureLevel, NodeId};
use farm_core::lease::{Grant, Renewal};
use farm_core::reach::Reach;
use farm_core::run::Mark;
use farm_proto::v1;
use farm_wire::Wire;
use prost::Message;

/// Largest datagram that is read; a lease message has about 150 bytes, and some for each other node.
pub const DATAGRAM_MAX: usize = 512;
/// The feature level of the lease protocol. Raise it when the meaning of leases changes.
const LEASE_LEVEL: FeatureLevel = FeatureLevel(1);
/// Length of the truncated MAC (128 bits).
const MAC_LEN: usize = 16;

/// Matches an echo to its call.
pub type Nonce = [u8; 16];

/// Data that is sent along with a renewal. Older builds omit some of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RenewalExtras {
    /// The run and extent of the sender's store.
    pub mark: Option<Mark>,
    /// The nodes that the sender can reach.
    pub reach: Option<Reach>,
}

/// The content of a datagram.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseMessage {
    /// A node asks for its next lease.
    Renewal(Renewal, RenewalExtras),
    /// An elector grants it.
    Grant(Grant),
    /// A probe of the lease port.
    Call(Nonce),
    /// The answer to a probe.
    Echo(Nonce),
}

impl LeaseMessage {
    /// The node that the message claims to be from.
    fn sender(&self) -> Option<NodeId> {
        match self {
            Self::Renewal(renewal, _) => Some(renewal.node),
            Self::Grant(grant) => Some(grant.elector),
            Self::Call(_) | Self::Echo(_) => None,
        }
    }
}

/// Why a datagram was not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DatagramError {
    /// Not protobuf, or a field is missing.
    #[error("malformed")]
    Malformed,
    /// It is forged, speaks for another node, or has a key that does not count.
    #[error("not authentic")]
    NotAuthentic,
    /// The sender belongs to another cluster.
    #[error("another cluster")]
    ForeignCluster,
    /// The sender speaks a lease protocol that this build does not know.
    #[error("a newer lease protocol")]
    Newer,
}

/// Which key authenticates a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyOf {
    /// The key from the shared secret.
    Cluster,
    /// The key between this node and that one.
    Pair(NodeId),
}

/// Seals and opens the datagrams of one node.
#[derive(Clone)]
pub struct Sealer {
    cluster: ClusterId,
    me: NodeId,
    keys: Arc<LeaseKeys>,
}

impl Sealer {
    /// For the node `me` of `cluster`.
    #[must_use]
    pub fn new(cluster: ClusterId, me: NodeId, keys: LeaseKeys) -> Self {
        Self { cluster, me, keys: Arc::new(keys) }
    }

    /// The key for a request to `node`. An answer uses the key of its request, so nodes need not switch at the same time.
    #[must_use]
    pub fn key_for(&self, node: NodeId) -> KeyOf {
        if self.keys.sends_shared { KeyOf::Cluster } else { KeyOf::Pair(node) }
    }

    /// The bytes to send; `None` if this node does not have that key.
    #[must_use]
    pub fn seal(&self, message: &LeaseMessage, key: KeyOf) -> Option<Vec<u8>> {
        let (key, from) = match key {
            KeyOf::Cluster => (self.keys.shared?, 0),
            KeyOf::Pair(node) => (self.keys.pairs.get(&node)?.send, self.me.0),
        };
        let none = RenewalExtras::default();
        let (kind, extras) = match message {
            LeaseMessage::Renewal(r, extras) => (v1::lease_body::Kind::Renewal(r.to_wire()), extras),
            LeaseMessage::Grant(g) => (v1::lease_body::Kind::Grant(g.to_wire()), &none),
            LeaseMessage::Call(nonce) => (v1::lease_body::Kind::Call(call(nonce)), &none),
            LeaseMessage::Echo(nonce) => (v1::lease_body::Kind::Echo(call(nonce)), &none),
        };
        let body = self.encode_body(Some(kind), extras, LEASE_LEVEL);
        let mac = mac(&key, &body).to_vec();
        Some(v1::Sealed { body: body.into(), mac: mac.into(), from }.encode_to_vec())
    }

    fn encode_body(
        &self,
        kind: Option<v1::lease_body::Kind>,
        extras: &RenewalExtras,
        level: FeatureLevel,
    ) -> Vec<u8> {
        let (mark, reach) =
            (extras.mark.map(|mark| mark.to_wire()), extras.reach.as_ref().map(Wire::to_wire));
        let cluster = self.cluster.0.to_vec().into();
        v1::LeaseBody { cluster, feature_level: level.0, mark, reach, kind }.encode_to_vec()
    }

    /// The message in `bytes`, and the key that authenticates it.
    ///
    /// # Errors
    /// [`DatagramError`]; nothing of an unauthentic datagram is interpreted.
    pub fn open(&self, bytes: &[u8]) -> Result<(LeaseMessage, KeyOf), DatagramError> {
        let sealed = v1::Sealed::decode(bytes).map_err(|_| DatagramError::Malformed)?;
        let given: [u8; MAC_LEN] = sealed.mac.as_ref().try_into().map_err(|_| DatagramError::Malformed)?;
        let (key_of, key) = match NodeId(sealed.from) {
            NodeId(0) => (KeyOf::Cluster, self.keys.shared),
            from => (KeyOf::Pair(from), self.keys.pairs.get(&from).map(|pair| pair.receive)),
        };
        if !key.is_some_and(|key| constant_time_eq(&given, &mac(&key, &sealed.body))) {
            return Err(DatagramError::NotAuthentic);
        }
        let message = self.decode_body(&sealed.body)?;
        match (key_of, message.sender()) {
            (KeyOf::Pair(from), Some(claimed)) if claimed != from => Err(DatagramError::NotAuthentic),
            _ => Ok((message, key_of)),
        }
    }

    fn decode_body(&self, bytes: &[u8]) -> Result<LeaseMessage, DatagramError> {
        let body = v1::LeaseBody::decode(bytes).map_err(|_| DatagramError::Malformed)?;
        if body.cluster.as_ref() != self.cluster.0 {
            return Err(DatagramError::ForeignCluster);
        }
        if FeatureLevel(body.feature_level) > LEASE_LEVEL {
            return Err(DatagramError::Newer);
        }
        match body.kind.ok_or(DatagramError::Malformed)? {
            v1::lease_body::Kind::Renewal(r) => {
                let (mark, reach) = (body.mark.map(Mark::from_wire), body.reach.map(Reach::from_wire));
                let extras = || Ok(RenewalExtras { mark: mark.transpose()?, reach: reach.transpose()? });
                extras().and_then(|extras| Ok(LeaseMessage::Renewal(Renewal::from_wire(r)?, extras)))
            }
            v1::lease_body::Kind::Grant(g) => Grant::from_wire(g).map(LeaseMessage::Grant),
            v1::lease_body::Kind::Call(c) => return nonce(&c).map(LeaseMessage::Call),
            v1::lease_body::Kind::Echo(c) => return nonce(&c).map(LeaseMessage::Echo),
        }
        .map_err(|_| DatagramError::Malformed)
    }
}

fn mac(key: &[u8; 32], body: &[u8]) -> [u8; MAC_LEN] {
    let full = blake3::keyed_hash(key, body);
    std::array::from_fn(|at| full.as_bytes()[at])
}

fn call(nonce: &Nonce) -> v1::Call {
    v1::Call { nonce: nonce.to_vec().into() }
}

fn nonce(call: &v1::Call) -> Result<Nonce, DatagramError> {
    call.nonce.as_ref().try_into().map_err(|_| DatagramError::Malformed)
}

/// Compares in constant time.
fn constant_time_eq(a: &[u8; MAC_LEN], b: &[u8; MAC_LEN]) -> bool {
    a.iter().zip(b).fold(0u8, |acc, (x, y)| acc | (x ^ y)) == 0
}

#[cfg(test)]
mod tests {
    use farm_auth::{Credentials, PrivateKey, Secret};
    use farm_core::id::{Epoch, Generation, Incarnation, NodeId, Seq};
    use farm_core::keyring::{Roster, SecretUse};
    use farm_core::model::Role;
    use farm_core::run::{Extent, Run};

    use super::*;

    fn renewal() -> LeaseMessage {
        let renewal = Renewal {
            generation: Generation { number: 1, survivor: NodeId(1), nonce: 7, ..Generation::default() },
            node: NodeId(3),
            incarnation: Incarnation([9; 16]),
            seq: Seq(42),
            applied: Epoch(5),
            leased: true,
            lease: farm_core::time::Span::millis(100),
        };
        let most = Extent { term: u64::MAX, index: u64::MAX };
        let run = Run { number: u64::MAX, nonce: u64::MAX };
        // Ids are indices of the log; the busiest cluster takes years to come to this one.
        let others = (1..32).map(|id| NodeId(id + (1 << 28))).collect();
        let standings = farm_core::service::Standings { failing: u32::MAX, sound: u32::MAX };
        let reach = Some(Reach { reached: others, standings, ..Reach::default() });
        LeaseMessage::Renewal(
            renewal,
            RenewalExtras { mark: Some(Mark { run, began: most, holds: most }), reach },
        )
    }

    const TO_ONE: KeyOf = KeyOf::Pair(NodeId(1));

    fn sealer_in(members: &[u8], me: u8, secret: SecretUse) -> Sealer {
        let key = |node: u8| PrivateKey::from_seed(&[node; 32]);
        let members =
            members.iter().map(|n| (NodeId((*n).into()), (key(*n).public(), Role::Server))).collect();
        let roster = Roster { secret, members, ..Roster::default() };
        let credentials = Credentials::new(key(me), Some(Secret::from(&b"shared"[..])), roster);
        Sealer::new(ClusterId([1; 16]), NodeId(me.into()), credentials.lease_keys())
    }

    fn sealer(me: u8) -> Sealer {
        sealer_in(&[1, 2, 3], me, SecretUse::Ended)
    }

    fn relabelled(bytes: &[u8], from: u64) -> Vec<u8> {
        v1::Sealed { from, ..v1::Sealed::decode(bytes).unwrap() }.encode_to_vec()
    }

    #[test]
    fn what_was_sealed_is_opened() {
        for message in [renewal(), LeaseMessage::Call([7; 16]), LeaseMessage::Echo([8; 16])] {
            let bytes = sealer(3).seal(&message, TO_ONE).unwrap();
            assert!(relabelled(&bytes, u64::MAX).len() <= DATAGRAM_MAX);
            assert_eq!(sealer(1).open(&bytes), Ok((message, KeyOf::Pair(NodeId(3)))));
        }
    }

    #[test]
    fn a_flipped_bit_anywhere_is_noticed() {
        let [sender, receiver] = [3, 1].map(|me| sealer_in(&[1, 2, 3], me, SecretUse::Accepted));
        for key in [KeyOf::Cluster, TO_ONE] {
            let bytes = sender.seal(&renewal(), key).unwrap();
            for at in 0..bytes.len() * 8 {
                let mut forged = bytes.clone();
                forged[at / 8] ^= 1 << (at % 8);
                assert!(receiver.open(&forged).is_err(), "bit {at}");
            }
        }
    }

    #[test]
    fn no_member_speaks_for_another() {
        let LeaseMessage::Renewal(Renewal { generation, incarnation, seq, lease, .. }, _) = renewal() else {
            unreachable!("it is a renewal")
        };
        let grant = Grant {
            generation,
            elector: NodeId(3),
            node: NodeId(1),
            incarnation,
            seq,
            lease,
            epoch: Epoch(5),
        };
        for of_three in [renewal(), LeaseMessage::Grant(grant)] {
            assert!(sealer(1).open(&sealer(3).seal(&of_three, TO_ONE).unwrap()).is_ok());
            let bytes = sealer(2).seal(&of_three, TO_ONE).unwrap();
            for from in 0..=3 {
                assert_eq!(sealer(1).open(&relabelled(&bytes, from)), Err(DatagramError::NotAuthentic));
            }
        }
    }

    #[test]
    fn a_datagram_cannot_be_reflected_or_redirected() {
        // A probe names no sender, so only the key protects it.
        let bytes = sealer(3).seal(&LeaseMessage::Call([7; 16]), TO_ONE).unwrap();
        for (receiver, from) in [(3, 1), (3, 3), (2, 3), (2, 1)] {
            assert_eq!(sealer(receiver).open(&relabelled(&bytes, from)), Err(DatagramError::NotAuthentic));
        }
    }

    #[test]
    fn a_removal_ends_only_the_keys_of_that_node() {
        let (after, call) = (sealer_in(&[1, 2], 1, SecretUse::Ended), LeaseMessage::Call([7; 16]));
        assert!(after.open(&sealer(2).seal(&call, TO_ONE).unwrap()).is_ok());
        assert_eq!(after.open(&sealer(3).seal(&call, TO_ONE).unwrap()), Err(DatagramError::NotAuthentic));
        assert_eq!(after.seal(&call, KeyOf::Pair(NodeId(3))), None);
    }

    #[test]
    fn nodes_hear_each_other_at_every_step_from_the_secret_to_keys() {
        use SecretUse::{Accepted, Ended, JoinOnly, Required};
        let answers = |asking, asked| {
            let (asking, asked) = (sealer_in(&[1, 3], 3, asking), sealer_in(&[1, 3], 1, asked));
            let (_, key) = asked.open(&asking.seal(&renewal(), asking.key_for(NodeId(1))).unwrap())?;
            asking.open(&asked.seal(&LeaseMessage::Echo([7; 16]), key).unwrap()).map(drop)
        };
        for (behind, ahead) in [(Required, Required), (Required, Accepted), (Accepted, Ended)] {
            assert_eq!((answers(behind, ahead), answers(ahead, behind)), (Ok(()), Ok(())));
        }
        for secured in [JoinOnly, Ended] {
            assert_eq!(answers(Required, secured), Err(DatagramError::NotAuthentic));
        }
    }

    #[test]
    fn leases_of_a_newer_kind_are_not_guessed_at() {
        let LeaseMessage::Renewal(known, extras) = renewal() else { unreachable!("it is a renewal") };
        let kind = v1::lease_body::Kind::Renewal(known.to_wire());
        let body = sealer(3).encode_body(Some(kind), &extras, FeatureLevel(LEASE_LEVEL.0 + 1));
        assert_eq!(sealer(1).decode_body(&body), Err(DatagramError::Newer));
    }

    #[test]
    fn another_secret_and_another_cluster_are_refused() {
        let sealer = |cluster, key| {
            Sealer::new(
                ClusterId([cluster; 16]),
                NodeId(3),
                LeaseKeys { shared: Some([key; 32]), ..LeaseKeys::default() },
            )
        };
        let bytes = sealer(1, 2).seal(&renewal(), KeyOf::Cluster).unwrap();
        assert_eq!(sealer(1, 3).open(&bytes), Err(DatagramError::NotAuthentic));
        assert_eq!(sealer(4, 2).open(&bytes), Err(DatagramError::ForeignCluster));
    }
}
