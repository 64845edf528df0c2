//! Invitations. A token names the key of the server that created it, and holds a secret. Neither side sends that secret: each
//! proves that it knows it, in a way that is valid for one TLS connection only.
//!
//! ```text
//! token, in base32   version (1) │ fingerprint of the server's key (16) │ secret (16) │ checksum (3)
//! ```

use std::fmt;
use std::str::FromStr;

use data_encoding::BASE32_NOPAD;
use farm_core::keyring::TlsKey;
use farm_core::model::Role;
use farm_core::time::{BootTime, Span};
use farm_core::{Problem, fact};

use crate::random;
use crate::tls::Session;

/// How long an invitation is valid.
pub const VALID_FOR: Span = Span::seconds(15 * 60);
/// Invitations that a server keeps: two for each node of the largest cluster. One more replaces the oldest.
const INVITATIONS_MAX: usize = 64;
const VERSION: u8 = 1;
const CHECKSUM_LEN: usize = 3;
const INVITE: &str = "farmctl node invite";

/// Which side of a join proves something.
#[derive(Clone, Copy, Debug)]
pub enum Side {
    /// The node that asks.
    Newcomer = 1,
    /// The node that answers.
    Member = 2,
}

/// The key that both sides of a join know.
#[derive(Clone, Copy)]
pub struct JoinKey(pub(crate) [u8; 32]);

impl JoinKey {
    /// The proof that `side` of `session` knows this key.
    #[must_use]
    pub fn prove(&self, side: Side, session: &Session) -> Vec<u8> {
        self.mac(side, session).as_bytes().to_vec()
    }

    /// Checks a proof, in constant time.
    #[must_use]
    pub fn verify(&self, side: Side, session: &Session, proof: &[u8]) -> bool {
        self.mac(side, session) == *proof
    }

    fn mac(&self, side: Side, session: &Session) -> blake3::Hash {
        blake3::keyed_hash(&self.0, &[&[side as u8][..], &session.exporter].concat())
    }
}

/// The argument of `farmctl node join --token`.
#[derive(Clone, Copy)]
pub struct JoinToken {
    fingerprint: [u8; 16],
    secret: [u8; 16],
}

impl JoinToken {
    /// Whether the owner of `key` created this token.
    #[must_use]
    pub fn is_from(&self, key: &TlsKey) -> bool {
        fingerprint(key) == self.fingerprint
    }

    /// The key for the proofs.
    #[must_use]
    pub fn join_key(&self) -> JoinKey {
        JoinKey(blake3::derive_key("farm 2026 join by invitation v1", &self.secret))
    }

    fn to_bytes(self) -> Vec<u8> {
        let body = [&[VERSION][..], &self.fingerprint, &self.secret].concat();
        [&body, &blake3::hash(&body).as_bytes()[..CHECKSUM_LEN]].concat()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (fingerprint, rest) = bytes.get(1..)?.split_first_chunk()?;
        let token = Self { fingerprint: *fingerprint, secret: *rest.first_chunk()? };
        (token.to_bytes() == bytes).then_some(token)
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE32_NOPAD.encode(&self.to_bytes()).to_ascii_lowercase())
    }
}

/// Ignores letter case, and the line breaks, quotes and invisible characters that come with pasted text.
impl FromStr for JoinToken {
    type Err = Problem;

    fn from_str(text: &str) -> Result<Self, Problem> {
        let letters: Vec<u8> = text.bytes().filter(u8::is_ascii_alphanumeric).collect();
        let bytes = BASE32_NOPAD.decode(&letters.to_ascii_uppercase()).unwrap_or_default();
        Self::from_bytes(&bytes).ok_or_else(|| {
            Problem::new(
                "token_mistyped",
                fact!(
                    "invitation_mistyped",
                    "the token is incomplete or mistyped: copy the whole line again"
                ),
                INVITE,
            )
        })
    }
}

fn fingerprint(key: &TlsKey) -> [u8; 16] {
    let hash = blake3::derive_key("farm 2026 key fingerprint v1", key);
    std::array::from_fn(|at| hash[at])
}

struct Invitation {
    key: JoinKey,
    role: Role,
    created: BootTime,
    taken_by: Option<TlsKey>,
    used: bool,
}

/// The invitations of one server. They are only in its memory, because a witness reads the log.
#[derive(Default)]
pub struct Invitations(Vec<Invitation>);

impl Invitations {
    /// Invites one node with `role`. `own` is the key of this server.
    ///
    /// # Errors
    /// `no_randomness`.
    pub fn create(&mut self, own: &TlsKey, role: Role, now: BootTime) -> Result<JoinToken, Problem> {
        let token = JoinToken { fingerprint: fingerprint(own), secret: random()? };
        self.0.push(Invitation { key: token.join_key(), role, created: now, taken_by: None, used: false });
        self.0.drain(..self.0.len().saturating_sub(INVITATIONS_MAX));
        Ok(token)
    }

    /// Reserves the invitation that `proof` belongs to for the caller, who may then repeat the request. After
    /// [`Invitations::set_used`] it may do so only while it `is_member`, to get an answer that was lost.
    ///
    /// # Errors
    /// `token_unknown`, `token_used` or `token_for_witness`. The invitation is unchanged then.
    pub fn take(
        &mut self,
        session: &Session,
        proof: &[u8],
        role: Role,
        is_member: bool,
        now: BootTime,
    ) -> Result<JoinKey, Problem> {
        self.0.retain(|invitation| now.since(invitation.created) < VALID_FOR);
        let Some(invitation) = self.0.iter_mut().find(|i| i.key.verify(Side::Newcomer, session, proof))
        else {
            let fact = fact!(
                "invitation_unknown",
                "the token has expired, or farmd was restarted on the server that created it"
            );
            return Err(Problem::new("token_unknown", fact, INVITE));
        };
        if invitation.taken_by.is_some_and(|key| key != session.peer) || (invitation.used && !is_member) {
            let fact = fact!(
                "invitation_used",
                "the token has already been used; if that is unexpected, check the members with farmctl node list"
            );
            return Err(Problem::new("token_used", fact, INVITE));
        }
        if (invitation.role, role) == (Role::Witness, Role::Server) {
            return Err(Problem::new(
                "token_for_witness",
                fact!("invitation_for_witness", "the token is for a witness, but this node is a server"),
                INVITE,
            ));
        }
        invitation.taken_by = Some(session.peer);
        Ok(invitation.key)
    }

    /// Records whether the node with `key` may have become a member, so that it cannot use the token after its removal.
    pub fn set_used(&mut self, key: &TlsKey, used: bool) {
        for invitation in self.0.iter_mut().filter(|i| i.taken_by == Some(*key)) {
            invitation.used = used;
        }
    }
}
