//! The private key of a node.

use std::sync::Arc;

use farm_core::keyring::NodeKey;
use ring::signature::{Ed25519KeyPair, KeyPair};
use rustls::sign::CertifiedKey;
use x25519_dalek::{PublicKey, StaticSecret};

use crate::tls;

/// The private key of a node. It never leaves the machine.
#[derive(Clone)]
pub struct PrivateKey {
    public: NodeKey,
    exchange: StaticSecret,
    pub(crate) tls: Arc<CertifiedKey>,
}

impl PrivateKey {
    /// Derives both key pairs from a random `seed`.
    ///
    /// # Panics
    /// Never, because any 32 bytes are an Ed25519 key.
    #[must_use]
    pub fn from_seed(seed: &[u8; 32]) -> Self {
        let signing = blake3::derive_key("farm 2026 node tls key v1", seed);
        let exchange = StaticSecret::from(blake3::derive_key("farm 2026 node exchange key v1", seed));
        let pair = Ed25519KeyPair::from_seed_unchecked(&signing).expect("32 bytes");
        let public = NodeKey {
            tls: pair.public_key().as_ref().try_into().expect("32 bytes"),
            exchange: PublicKey::from(&exchange).to_bytes(),
        };
        Self { public, exchange, tls: tls::raw_key(&signing, &public.tls) }
    }

    /// The public keys.
    #[must_use]
    pub fn public(&self) -> NodeKey {
        self.public
    }

    /// The secret that this node shares with the owner of an exchange key.
    pub(crate) fn agree(&self, other: &[u8; 32]) -> Option<[u8; 32]> {
        agree(&self.exchange, other)
    }
}

/// X25519. `None` if `other` is one of the few keys with which the result is public (RFC 7748 §6.1).
pub(crate) fn agree(own: &StaticSecret, other: &[u8; 32]) -> Option<[u8; 32]> {
    let shared = own.diffie_hellman(&PublicKey::from(*other));
    shared.was_contributory().then(|| shared.to_bytes())
}
