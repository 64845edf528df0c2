//! Keeps the farm's certificate authority up to date, and chooses the certificate that this node shows to a client.
//!
//! Certificates are issued, renewed and reloaded during a handshake, so an idle daemon does nothing for them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use farm_auth::Vault;
use farm_auth::certificate::{PemFiles, RENEW_AFTER, ServerNames, Signer, next_authority, self_signed};
use farm_consensus::{Cluster, Proposer};
use farm_core::Problem;
use farm_core::access::{AccessChange, Authority};
use farm_core::command::{Body, Command};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::sync::watch;

use super::console::ConsoleSettings;

/// Pause after a proposal that had no effect.
const RETRY: Duration = Duration::from_secs(1);

/// On a server, proposes an authority if there is none, if it does not cover its names, or if a removed server knows its key.
pub async fn maintain_authority(
    mut settings: watch::Receiver<ConsoleSettings>,
    cluster: Cluster,
    proposer: Proposer,
) {
    let mut states = cluster.states();
    let mut checked = None;
    states.mark_changed();
    loop {
        let changed = tokio::select! {
            changed = states.changed() => changed,
            changed = settings.changed() => changed.inspect(|()| checked = None),
        };
        if changed.is_err() {
            return;
        }
        let (snapshot, vault) = (cluster.snapshot(), cluster.vault());
        let current = snapshot.state.access.authority.as_ref();
        let replaces = current.map(|authority| authority.certificate.clone());
        let version = Some((replaces.clone(), vault.count()));
        if vault.count() == 0 || snapshot.state.ensure_secured().is_err() || checked == version {
            continue;
        }
        let names = settings.borrow().names.clone();
        match next_authority(current, &vault, &names) {
            Ok(None) => checked = version,
            Ok(Some(authority)) => {
                let command = Command::any(Body::Access(AccessChange::SetAuthority { authority, replaces }));
                // Another server may have been faster, or there is no leader.
                if !proposer.propose_and_learn(command).await.is_ok_and(|done| done.refused.is_none()) {
                    tokio::time::sleep(RETRY).await;
                }
                states.mark_changed();
            }
            Err(problem) => tracing::warn!("{}", problem.fact),
        }
    }
}

/// The authority of `cluster` and the keys that open it, if this node has both.
#[must_use]
pub fn usable_authority(cluster: &Cluster) -> Option<(Authority, Vault)> {
    let (authority, vault) = (cluster.snapshot().state.access.authority.clone()?, cluster.vault());
    (authority.data_key <= vault.count()).then_some((authority, vault))
}

/// Shows the operator's certificate, otherwise one from the farm's authority, otherwise a self-signed one.
pub struct Certificates {
    settings: watch::Receiver<ConsoleSettings>,
    self_signed: PemFiles,
    authority: Box<dyn Fn() -> Option<(Authority, Vault)> + Send + Sync>,
    issued: Mutex<BTreeMap<ServerNames, Issued>>,
}

struct Issued {
    /// Identifies the key of the authority. That stays when a new server widens it, so a browser does not warn again.
    by: Option<(u32, Vault)>,
    at: SystemTime,
    certificate: Arc<CertifiedKey>,
}

impl Certificates {
    /// Asks `authority` at each handshake, because the node may join or leave a cluster.
    pub fn new(
        settings: watch::Receiver<ConsoleSettings>,
        data_dir: &Path,
        authority: impl Fn() -> Option<(Authority, Vault)> + Send + Sync + 'static,
    ) -> Self {
        let certificates = Self {
            settings,
            self_signed: PemFiles {
                certificate: data_dir.join("https.crt"),
                key: data_dir.join("https.key"),
            },
            authority: Box::new(authority),
            issued: Mutex::default(),
        };
        // Report unusable files now, and write a self-signed certificate before a client needs a copy.
        certificates.choose(None, SystemTime::now());
        certificates
    }

    fn choose(&self, name: Option<&str>, now: SystemTime) -> Option<Arc<CertifiedKey>> {
        let ConsoleSettings { names, certificate, .. } = self.settings.borrow().clone();
        let issue =
            || self.issue(names, name, now).inspect_err(|problem| tracing::warn!("{}", problem.fact)).ok();
        certificate.and_then(|own| own.current()).or_else(issue)
    }

    fn issue(
        &self,
        all: ServerNames,
        name: Option<&str>,
        now: SystemTime,
    ) -> Result<Arc<CertifiedKey>, Problem> {
        let authority = (self.authority)();
        let by = authority.as_ref().map(|(authority, vault)| (authority.data_key, vault.clone()));
        let names = if by.is_some() { all.asked_for(name) } else { all };
        let mut issued = self.issued.lock().unwrap_or_else(PoisonError::into_inner);
        issued.retain(|_, old| old.by == by && (old.at..old.at + RENEW_AFTER).contains(&now));
        if let Some(current) = issued.get(&names) {
            return Ok(current.certificate.clone());
        }
        let certificate = Arc::new(match &authority {
            Some((authority, vault)) => Signer::open(authority, vault)?.issue(&names, now)?,
            None => self_signed(&self.self_signed, &names, now)?,
        });
        issued.insert(names, Issued { by, at: now, certificate: certificate.clone() });
        Ok(certificate)
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.choose(hello.server_name(), SystemTime::now())
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_renewed_when_it_is_old_or_the_clock_was_set_back() {
        let directory = tempfile::tempdir().unwrap();
        let names = ServerNames { addresses: [[192, 0, 2, 1].into()].into(), ..ServerNames::default() };
        let vault = Vault::default().with_new_key().unwrap();
        let authority = next_authority(None, &vault, &names).unwrap().zip(Some(vault));
        let (settings, watched) = watch::channel(ConsoleSettings::default());
        settings.send_modify(|settings| settings.names = names);
        let certificates = Certificates::new(watched, directory.path(), move || authority.clone());
        let shown = |name, at| certificates.choose(name, at).unwrap().cert.clone();
        let now = SystemTime::now();
        let first = shown(None, now);
        assert_eq!(shown(Some("unknown.example"), now + RENEW_AFTER / 2), first);
        let renewed = shown(None, now + RENEW_AFTER);
        assert_ne!(renewed, first);
        assert_ne!(shown(None, now), renewed);
    }
}
