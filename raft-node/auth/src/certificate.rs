//! Certificates for the ports that people and their programs use. docs/operate/https.md says which one a node shows.

mod authority;
mod names;
mod pem_files;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use farm_core::{Problem, fact};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, SanType};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, ServerConfig};

use crate::tls::PROVIDER;

pub use self::authority::{Signer, next_authority};
pub use self::names::ServerNames;
pub use self::pem_files::{PemFiles, expiry, parse_upload};

const DAY: Duration = Duration::from_hours(24);
/// How long a certificate is used before it is issued or loaded again.
pub const RENEW_AFTER: Duration = DAY.saturating_mul(30);
/// People have to accept each self-signed certificate, so it lasts almost as long as Apple allows (825 days).
const SELF_SIGNED_LIFETIME: Duration = DAY.saturating_mul(820);

/// The settings of a TLS server for the protocols `alpn`. It resumes no session, so it remembers nothing about clients.
#[must_use]
pub fn server_config(certificates: Arc<dyn ResolvesServerCert>, alpn: &[&str]) -> ServerConfig {
    let mut config = ServerConfig::builder_with_provider(PROVIDER.clone())
        .with_safe_default_protocol_versions()
        .expect("ring supports them")
        .with_no_client_auth()
        .with_cert_resolver(certificates);
    config.alpn_protocols = alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config
}

/// The self-signed certificate in `files`. It is replaced if it lacks one of `names`, or expires soon.
///
/// # Errors
/// `certificate_failed`.
pub fn self_signed(files: &PemFiles, names: &ServerNames, now: SystemTime) -> Result<CertifiedKey, Problem> {
    let lasts = |kept: &CertifiedKey| {
        [now, now + RENEW_AFTER].iter().all(|at| verify(kept, &kept.cert, names, *at).is_ok())
    };
    if let Some(kept) = files.load().ok().filter(lasts) {
        return Ok(kept);
    }
    let key = KeyPair::generate().map_err(failed)?;
    let certificate =
        server_params(&key, names, now, SELF_SIGNED_LIFETIME)?.self_signed(&key).map_err(failed)?;
    for (path, pem) in [(&files.key, key.serialize_pem()), (&files.certificate, certificate.pem())] {
        // HTTPS must also work with a full disk. The next start then makes another certificate.
        let _ = farm_host::file::replace(path, pem.as_bytes());
    }
    certified(certificate, key)
}

fn server_params(
    key: &KeyPair,
    names: &ServerNames,
    now: SystemTime,
    lifetime: Duration,
) -> Result<CertificateParams, Problem> {
    let mut params = CertificateParams::new(Vec::from_iter(names.dns.clone())).map_err(failed)?;
    params.subject_alt_names.extend(names.addresses.iter().copied().map(SanType::IpAddress));
    params.distinguished_name.push(DnType::CommonName, common_name("server", key));
    let now = rcgen::date_time_ymd(1970, 1, 1) + since_1970(now);
    // The clock of a client may be behind.
    (params.not_before, params.not_after) = (now - DAY, now + lifetime);
    params.is_ca = IsCa::ExplicitNoCa;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// Different for each key, because trust stores look certificates up by name. The spaces keep OpenSSL from checking it as a
/// host name.
fn common_name(kind: &str, key: &KeyPair) -> String {
    format!("Farm {kind} {}", &blake3::hash(key.public_key_raw()).to_hex()[..8])
}

fn certified(certificate: rcgen::Certificate, key: KeyPair) -> Result<CertifiedKey, Problem> {
    CertifiedKey::from_der(vec![certificate.into()], key.into(), &PROVIDER).map_err(failed)
}

/// Checks `shown` for all `names`, as a client that trusts `trusted` does.
fn verify(
    shown: &CertifiedKey,
    trusted: &[CertificateDer<'_>],
    names: &ServerNames,
    now: SystemTime,
) -> Result<(), rustls::Error> {
    let certificate = ParsedCertificate::try_from(shown.end_entity_cert()?)?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    let now = UnixTime::since_unix_epoch(since_1970(now));
    let algorithms = PROVIDER.signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(&certificate, &roots, &[], now, algorithms)?;
    let dns = names.dns.iter().flat_map(|name| ServerName::try_from(name.as_str()));
    let addresses = names.addresses.iter().map(|ip| ServerName::from(*ip));
    dns.chain(addresses).try_for_each(|name| verify_server_name(&certificate, &name))
}

fn since_1970(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

fn failed(error: impl std::fmt::Display) -> Problem {
    Problem::new(
        "certificate_failed",
        fact!("certificate_failed", "cannot make a certificate for HTTPS: {error}", error),
        "farmctl doctor",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn names(text: &str) -> ServerNames {
        let mut names = ServerNames::default();
        text.split(' ').for_each(|name| names.add(name).unwrap());
        names
    }

    pub(super) fn files_in(directory: &tempfile::TempDir) -> PemFiles {
        PemFiles { certificate: directory.path().join("a.crt"), key: directory.path().join("a.key") }
    }

    #[test]
    fn a_self_signed_certificate_is_kept_while_it_fits() {
        let (directory, now) = (tempfile::tempdir().unwrap(), SystemTime::now());
        let shown =
            |text, days| self_signed(&files_in(&directory), &names(text), now + DAY * days).unwrap().cert;
        let first = shown("node1 192.0.2.1", 0);
        assert_eq!(shown("node1 192.0.2.1", 700), first);
        let moved = shown("node1 192.0.2.2", 0);
        assert_ne!(moved, first);
        assert_ne!(shown("node1 192.0.2.2", 800), moved);
    }
}
