//! The certificate that an operator has provided.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use farm_auth::certificate::{PemFiles, expiry, parse_upload};
use farm_core::code::ConditionCode;
use farm_core::time::UnixTime;
use farm_core::{Problem, fact};
use farm_proto::v1;
use farm_telemetry::journal::Journal;
use farm_wire::condition;
use rustls::sign::CertifiedKey;

/// Less than the 30 days at which automatic renewals usually happen, so that those cause no warning.
const WARN_BEFORE: Duration = Duration::from_hours(14 * 24);
/// The warning turns red then, so that every farm sends a notification, with time to spare after a weekend.
const URGENT_BEFORE: Duration = Duration::from_hours(4 * 24);
/// How soon a renewal ends the warning if no client connects.
const RECHECK_AFTER: Duration = Duration::from_secs(10);

/// A certificate with its key.
pub struct OwnCertificate(Source);

enum Source {
    Files { files: PemFiles, journal: Journal, loaded: Mutex<Loaded> },
    Upload { pem: String, parsed: Arc<CertifiedKey> },
}

#[derive(Default)]
struct Loaded {
    at: Option<Instant>,
    /// Of the files when they were last read.
    digest: [u8; 32],
    /// It stays while the files are unusable, because a renewal writes one file after the other.
    last_usable: Option<Arc<CertifiedKey>>,
}

impl OwnCertificate {
    pub(super) fn in_files(files: PemFiles, journal: Journal) -> Arc<Self> {
        Arc::new(Self(Source::Files { files, journal, loaded: Mutex::default() }))
    }

    pub(super) fn uploaded(certificate: &str, key: &str) -> Result<Arc<Self>, Problem> {
        let parsed = parse_upload(certificate, key, SystemTime::now())?.into();
        // The key comes first, because the first key of a file is used.
        Ok(Arc::new(Self(Source::Upload { pem: format!("{key}\n{certificate}\n"), parsed })))
    }

    /// The content of its file, if it has none yet.
    pub(super) fn unsaved(&self) -> Option<&str> {
        match &self.0 {
            Source::Files { .. } => None,
            Source::Upload { pem, .. } => Some(pem),
        }
    }

    /// The certificate for a handshake; `None` if its files have never been usable.
    #[must_use]
    pub fn current(&self) -> Option<Arc<CertifiedKey>> {
        self.read(Duration::ZERO)
    }

    pub(super) fn expires(&self) -> Option<UnixTime> {
        expiry(&*self.read(RECHECK_AFTER)?)
    }

    pub(super) fn condition(&self, node: &str, now: SystemTime) -> Option<v1::Condition> {
        let expires = self.expires()?;
        let left = (UNIX_EPOCH + Duration::from_millis(expires.0)).duration_since(now).ok();
        let cause = match left {
            Some(left) if left > WARN_BEFORE => return None,
            Some(_) => fact!(
                "certificate_expires",
                "the HTTPS certificate of {node} expires at {expires}",
                node,
                expires
            ),
            None => fact!(
                "certificate_expired",
                "the HTTPS certificate of {node} expired at {expires}",
                node,
                expires
            ),
        };
        let warning =
            condition(ConditionCode::CertificateExpiring, node, cause, "farmctl help certificate_expiring");
        Some(v1::Condition { passing: left > Some(URGENT_BEFORE), ..warning })
    }

    fn read(&self, max_age: Duration) -> Option<Arc<CertifiedKey>> {
        match &self.0 {
            Source::Upload { parsed, .. } => Some(parsed.clone()),
            Source::Files { files, journal, loaded } => {
                let mut loaded = loaded.lock().unwrap_or_else(PoisonError::into_inner);
                if loaded.at.is_none_or(|at| at.elapsed() >= max_age) {
                    loaded.refresh(files, journal);
                }
                loaded.last_usable.clone()
            }
        }
    }
}

impl Loaded {
    fn refresh(&mut self, files: &PemFiles, journal: &Journal) {
        self.at = Some(Instant::now());
        let digest = files.digest();
        if std::mem::replace(&mut self.digest, digest) == digest {
            return;
        }
        // Wrong dates are only reported, because this node's clock may be the wrong one.
        match files
            .load()
            .and_then(|new| files.ensure_current(self.last_usable.insert(new.into()), SystemTime::now()))
        {
            Ok(()) => tracing::info!(file = %files.certificate.display(), "loaded the certificate"),
            Err(problem) => journal.note_problem(None, &problem),
        }
    }
}
