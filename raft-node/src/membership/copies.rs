//! A data directory that starts on another machine is either a clone or a server that has moved. It must not speak as the member
//! before it knows which, because its peers take every newer run for the member's (ADR 34).

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;

use farm_auth::invitation::Side;
use farm_auth::{KeyFiles, Secret};
use farm_consensus::{DialError, Endpoint, MachineHash, StoredState, dial_admission, last_machine};
use farm_core::model::Node;
use farm_core::{Fact, Problem, fact};
use farm_proto::v1;
use farm_store::Store;
use futures::future::join_all;

use super::join::JOIN_TIMEOUT;
use crate::config::Config;

/// Differs between machines that have different cluster addresses or MAC addresses.
#[must_use]
pub fn machine_hash(node: &Node) -> MachineHash {
    let mut hasher = blake3::Hasher::new();
    for ip in node.addresses.values() {
        hasher.update(format!("{ip} ").as_bytes());
    }
    for link in &node.links {
        hasher.update(&link.mac);
    }
    hasher.finalize().into()
}

/// A member's store on a machine that the cluster does not know as that member.
pub struct Displaced {
    /// The name of the member.
    pub name: String,
    /// It has none of the member's addresses. Otherwise only its MAC addresses differ.
    pub has_moved: bool,
    /// Where the member was.
    former: Vec<SocketAddr>,
    /// Where the other members are.
    peers: BTreeSet<SocketAddr>,
    /// It does not wait until it reaches a peer.
    needs_no_peer: bool,
}

impl Displaced {
    /// Compares the machine `here` with the member that owns `store`. It reads the log only if the last run was elsewhere.
    #[must_use]
    pub fn detect(store: &Store, here: &Node) -> Option<Self> {
        if last_machine(store) == Some(machine_hash(here)) {
            return None;
        }
        // Raft reports a store that cannot be read.
        let StoredState { me, state, voters, overruled, generation, .. } =
            StoredState::read(store).ok()??;
        let member = state.nodes.get(&me)?;
        let has_moved = !here.shares_address(member);
        if !has_moved && (here.shares_mac(member) || member.links.is_empty()) {
            return None;
        }
        let is_alone = voters.iter().all(|id| *id == me || overruled.contains(id));
        let starts_alone = state.tie_break.as_ref().is_some_and(|tie_break| tie_break.start_alone.is_some());
        let is_just_recovered = generation > state.generation && generation.is_by_hand() && is_alone;
        let others = state.nodes.values().filter(|node| node.id != me);
        let peers: BTreeSet<SocketAddr> = others.flat_map(|node| Endpoint::of(node).0).collect();
        Some(Self {
            name: member.name.clone(),
            has_moved,
            former: Endpoint::of(member).0,
            // New MAC addresses can come with an ordinary reboot, which must not stop a server that could serve alone.
            needs_no_peer: peers.is_empty()
                || is_just_recovered
                || (!has_moved && (is_alone || starts_alone)),
            peers,
        })
    }

    /// Why this node does not start at once.
    #[must_use]
    pub fn cause(&self) -> Fact {
        if self.has_moved {
            fact!("displaced_address", "its data directory last ran with other addresses")
        } else {
            fact!("displaced_mac", "its data directory last ran with other MAC addresses")
        }
    }

    /// Asks at the member's former addresses and at all of its peers.
    ///
    /// # Errors
    /// The keys of this node cannot be read.
    pub async fn find_original(&self, config: &Config) -> Result<Original, Problem> {
        let ask = |address: &SocketAddr| find_original(config, &self.name, *address);
        let (former, peers) =
            tokio::join!(join_all(self.former.iter().map(ask)), join_all(self.peers.iter().map(ask)));
        // Any host may have the former address by now, also this one, so only a running original counts there.
        let former = former.into_iter().filter(|found| matches!(found, Ok(Original::Running) | Err(_)));
        let unasked = if self.needs_no_peer { Original::Gone } else { Original::Unknown };
        let found =
            former.chain(peers).try_fold(unasked, |most, found| found.map(|found| most.max(found)))?;
        // Servers that all have new MAC addresses must not wait for each other. A new address may be what a firewall rejects.
        Ok(if found == Original::PortClosed && !self.has_moved { Original::Gone } else { found })
    }
}

/// What is known about the member whose data directory this machine has. A later variant overrides an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Original {
    /// The network does not reach the node that was asked.
    Unknown,
    /// That node refuses the connection. Its daemon is stopped or waits too, or its firewall rejects the caller.
    PortClosed,
    /// That node does not hear it.
    Gone,
    /// It runs on another machine.
    Running,
}

/// Asks the node at `address` about the member `name`.
///
/// # Errors
/// The keys of this node cannot be read.
pub async fn find_original(config: &Config, name: &str, address: SocketAddr) -> Result<Original, Problem> {
    let files = KeyFiles::new(&config.data_dir);
    let (key, roster) = (files.key()?, files.roster()?.unwrap_or_default());
    let (mut client, session) = match dial_admission(&key, address).await {
        Ok(connection) => connection,
        Err(DialError::Unreachable(error)) if error.kind() == ErrorKind::ConnectionRefused => {
            return Ok(Original::PortClosed);
        }
        Err(DialError::Unreachable(_)) => return Ok(Original::Unknown),
        Err(DialError::NoTls(_)) => return Ok(Original::Gone),
    };
    let secret = Secret::load(&config.secret_file).ok().filter(|_| roster.secret.authenticates());
    let secret = secret.map(|secret| secret.join_key());
    let proof = secret.map(|key| key.prove(Side::Newcomer, &session)).unwrap_or_default().into();
    let request = v1::FindOriginalRequest { name: name.into(), proof };
    let answer = tokio::time::timeout(JOIN_TIMEOUT, client.find_original(request)).await;
    Ok(match answer.map(|answer| answer.map(tonic::Response::into_inner)) {
        // Only the original has this key. That also holds if it is too old to know the call.
        _ if session.peer == key.public().tls => Original::Running,
        Ok(Ok(v1::FindOriginalResponse { running, proof })) => {
            let is_member = roster.owner(&session.peer).is_some()
                || secret.is_some_and(|key| key.verify(Side::Member, &session, &proof));
            if running && is_member { Original::Running } else { Original::Gone }
        }
        Ok(Err(status)) if status.code() == tonic::Code::Unimplemented => Original::Gone,
        Ok(Err(_)) | Err(_) => Original::Unknown,
    })
}
