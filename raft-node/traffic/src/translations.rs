//! TCP services whose clients may be translated to another address although a socket listens on their port. Docker does
//! both by default, and its listener gets no client from the network.
//!
//! The firewall rules tell, but rules that cannot be read count as translations too. A connection from another host that
//! reaches the listener refutes them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use farm_common::flow::protocol;
use farm_core::model::{Protocol, ServiceKey};
use farm_dataplane::memory::Service;
use farm_host::sockets::SockDiag;
use tokio::time::Instant;

use crate::socketless::service;

/// How long a connection refutes the rules. Each change is an event, so a service with few clients must not change often.
const REFUTED_FOR: Duration = Duration::from_secs(600);

/// What is known about the translation of this node's services.
#[derive(Debug, Default)]
pub struct Translations(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// What the rules said when they were last read for each service. They are not read during its drain.
    by_rules: BTreeMap<Service, bool>,
    /// When a socket of this node had a client.
    refuted: BTreeMap<Service, Instant>,
}

impl Translations {
    /// Stores for each service whether a rule may translate it.
    pub fn note(&self, rules: impl Iterator<Item = (ServiceKey, bool)>) {
        // Ranges share a key.
        let mut read = BTreeMap::new();
        rules.for_each(|(key, translated)| *read.entry(service(key)).or_default() |= translated);
        self.known().by_rules.extend(read);
    }

    /// The services whose rules were read, and do not translate them.
    pub(crate) fn untranslated(&self) -> BTreeSet<Service> {
        self.known()
            .by_rules
            .iter()
            .filter(|(_, translated)| !**translated)
            .map(|(service, _)| *service)
            .collect()
    }

    /// The translated ones of the `listening` services. Until its rules are read, a service counts as translated if it
    /// is `listed` in the filter, so that a restart of the daemon forgets no connection.
    pub(crate) async fn among(
        &self,
        listening: &BTreeSet<Service>,
        listed: &BTreeSet<Service>,
    ) -> Result<BTreeSet<Service>, farm_host::Error> {
        let mut suspects = self.suspects(listening, listed);
        // The port of a range is 0 and matches no socket, because some of its ports may be translated and others not.
        let addresses: BTreeSet<_> =
            suspects.iter().map(|service| service.at).filter(|at| at.port() != 0).collect();
        if addresses.is_empty() {
            return Ok(suspects);
        }
        let sockets = SockDiag::open()?.connections(Protocol::Tcp, |at| addresses.contains(&at)).await?;
        // Programs of this node do reach Docker's listener.
        for socket in sockets.iter().filter(|socket| socket.remote.ip() != socket.local.ip()) {
            let service = Service { at: socket.local, protocol: protocol::TCP };
            suspects.remove(&service);
            self.known().refuted.insert(service, Instant::now());
        }
        Ok(suspects)
    }

    fn suspects(&self, listening: &BTreeSet<Service>, listed: &BTreeSet<Service>) -> BTreeSet<Service> {
        let mut known = self.known();
        known.refuted.retain(|service, at| listening.contains(service) && at.elapsed() < REFUTED_FOR);
        let is_suspect = |service: &&Service| {
            service.protocol == protocol::TCP
                && !known.refuted.contains_key(*service)
                && known.by_rules.get(*service).copied().unwrap_or_else(|| listed.contains(*service))
        };
        listening.iter().filter(is_suspect).copied().collect()
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        // Each entry stands alone, so a panic cannot leave the maps inconsistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
