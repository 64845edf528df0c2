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
    use farm_core::id::{Epoch, Generation, Incarnation, NodeId, Seq};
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
        let reach = Some(Reach { reached: others, ..Reach::default() });
        LeaseMessage::Renewal(
            renewal,
            RenewalExtras { mark: Some(Mark { run, began: most, holds: most }), reach },
        )
    }

    #[test]
    fn what_was_sealed_is_opened() {
        let sealer = Sealer::new(ClusterId([1; 16]), [2; 32]);
        let bytes = sealer.seal(&renewal());
        assert!(bytes.len() <= DATAGRAM_MAX);
        assert_eq!(sealer.open(&bytes), Ok(renewal()));
        for message in [LeaseMessage::Call([7; 16]), LeaseMessage::Echo([8; 16])] {
            assert_eq!(sealer.open(&sealer.seal(&message)), Ok(message));
        }
    }

    #[test]
    fn a_flipped_bit_anywhere_is_noticed() {
        let sealer = Sealer::new(ClusterId([1; 16]), [2; 32]);
        let bytes = sealer.seal(&renewal());
        for at in 0..bytes.len() * 8 {
            let mut forged = bytes.clone();
            forged[at / 8] ^= 1 << (at % 8);
            assert!(sealer.open(&forged).is_err(), "bit {at}");
        }
    }

    #[test]
    fn leases_of_a_newer_kind_are_not_guessed_at() {
        let sealer = Sealer::new(ClusterId([1; 16]), [2; 32]);
        let LeaseMessage::Renewal(known, extras) = renewal() else { unreachable!("it is a renewal") };
        let kind = v1::lease_body::Kind::Renewal(known.to_wire());
        let body = sealer.encode_body(Some(kind), &extras, FeatureLevel(LEASE_LEVEL.0 + 1));
        let mac = sealer.mac(&body).to_vec();
        let bytes = v1::Sealed { body: body.into(), mac: mac.into() }.encode_to_vec();
        assert_eq!(sealer.open(&bytes), Err(DatagramError::Newer));
    }

    #[test]
    fn another_secret_and_another_cluster_are_refused() {
        let bytes = Sealer::new(ClusterId([1; 16]), [2; 32]).seal(&renewal());
        let other_secret = Sealer::new(ClusterId([1; 16]), [3; 32]);
        assert_eq!(other_secret.open(&bytes), Err(DatagramError::NotAuthentic));
        let other_cluster = Sealer::new(ClusterId([4; 16]), [2; 32]);
        assert_eq!(other_cluster.open(&bytes), Err(DatagramError::ForeignCluster));
    }
}
