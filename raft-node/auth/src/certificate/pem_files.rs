//! A certificate and its key in files, as authorities deliver them and people assemble them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use farm_core::time::UnixTime;
use farm_core::{Fact, Problem, fact};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, Error};

use super::{ServerNames, verify};

/// Far more than any chain. The files are read at each handshake.
const FILE_BYTES: u64 = 1 << 20;
/// X.509 has no year after 9999.
const AFTER_ALL_DATES: Duration = Duration::from_hours(10_000 * 365 * 24);

/// The two files. They may be the same one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PemFiles {
    /// The certificate and its chain, in any order.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

impl PemFiles {
    /// A value that changes with the content of the files.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        blake3::hash(&[&self.certificate, &self.key].map(|path| read(path).unwrap_or_default()).concat())
            .into()
    }

    /// Reads the files.
    ///
    /// # Errors
    /// `certificate_invalid`, with the file and its fault.
    pub fn load(&self) -> Result<CertifiedKey, Problem> {
        parse(&Input::read(&self.certificate)?, &Input::read(&self.key)?)
    }

    /// Checks the dates of what was `loaded` from these files.
    ///
    /// # Errors
    /// `certificate_invalid`.
    pub fn ensure_current(&self, loaded: &CertifiedKey, now: SystemTime) -> Result<(), Problem> {
        ensure_current(&Fact::foreign(self.certificate.display()), loaded, now)
    }
}

/// Like [`PemFiles::load`] and [`PemFiles::ensure_current`], for the fields of a request. `key` may be empty.
///
/// # Errors
/// `certificate_invalid`, with the field and its fault.
pub fn parse_upload(certificate: &str, key: &str, now: SystemTime) -> Result<CertifiedKey, Problem> {
    let certificate =
        Input { name: fact!("field_certificate", "the certificate field"), bytes: certificate.into() };
    let key = Input { name: fact!("field_key", "the key field"), bytes: key.into() };
    let parsed = parse(&certificate, if key.bytes.is_empty() { &certificate } else { &key });
    let current = parsed.and_then(|parsed| ensure_current(&certificate.name, &parsed, now).map(|()| parsed));
    current.map_err(|problem| Problem { cure: "farmctl help certificate_invalid".into(), ..problem })
}

/// When a certificate expires.
#[must_use]
pub fn expiry(loaded: &CertifiedKey) -> Option<UnixTime> {
    // rustls reveals the date only in this error.
    match verify(loaded, &[], &ServerNames::default(), UNIX_EPOCH + AFTER_ALL_DATES) {
        Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
            Some(UnixTime(not_after.as_secs() * 1000))
        }
        _ => None,
    }
}

/// The content of a file or a field, and its name in messages.
struct Input {
    name: Fact,
    bytes: Vec<u8>,
}

impl Input {
    fn read(path: &Path) -> Result<Self, Problem> {
        Ok(Self { name: Fact::foreign(path.display()), bytes: read(path)? })
    }
}

fn parse(certificate: &Input, private: &Input) -> Result<CertifiedKey, Problem> {
    let mut chain = certificates(certificate)?;
    let key = any_supported_type(&private_key(private)?).map_err(|_| {
        invalid(
            &private.name,
            &fact!(
                "pem_key_unsupported",
                "has an unsupported key; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519"
            ),
        )
    })?;
    let has_key = |one: &CertificateDer<'static>| {
        CertifiedKey::new(vec![one.clone()], key.clone()).keys_match().is_ok()
    };
    let Some(own) = chain.iter().position(has_key) else {
        let fault = match ParsedCertificate::try_from(&chain[0]) {
            Ok(_) => {
                fact!("pem_key_mismatch", "has no certificate for the key in {path}", path = private.name)
            }
            Err(_) => {
                fact!("pem_not_x509", "is damaged, or not X.509 version 3; issue it with a subjectAltName")
            }
        };
        return Err(invalid(&certificate.name, &fault));
    };
    // TLS requires the server's own certificate first.
    chain[..=own].reverse();
    Ok(CertifiedKey::new(chain, key))
}

fn ensure_current(name: &Fact, loaded: &CertifiedKey, now: SystemTime) -> Result<(), Problem> {
    // The dates are checked before the issuer, which is unknown here.
    let fault = match verify(loaded, &[], &ServerNames::default(), now) {
        Err(Error::InvalidCertificate(CertificateError::ExpiredContext { .. })) => {
            fact!("pem_expired", "has expired; renew it")
        }
        Err(Error::InvalidCertificate(CertificateError::NotValidYetContext { .. })) => {
            fact!("pem_not_yet_valid", "is not valid yet; check the clock")
        }
        _ => return Ok(()),
    };
    Err(invalid(name, &fault))
}

fn certificates(Input { name, bytes }: &Input) -> Result<Vec<CertificateDer<'static>>, Problem> {
    let whole = CertificateDer::from(bytes.clone());
    if ParsedCertificate::try_from(&whole).is_ok() {
        return Ok(vec![whole]);
    }
    let text = tidy(&whole);
    let fault = match CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(chain) if !chain.is_empty() => return Ok(chain),
        Ok(_) if text.contains("CERTIFICATE REQUEST") => {
            fact!("pem_signing_request", "is a signing request; use the certificate that was issued for it")
        }
        Ok(_) if text.contains("PRIVATE KEY") => {
            fact!("pem_only_key", "has only a key; set [http] certificate to the certificate")
        }
        Ok(_) => {
            fact!(
                "pem_no_certificate",
                "has no PEM certificate; convert .pfx and .p12 with openssl pkcs12 -nodes, and .p7b with openssl pkcs7 -print_certs"
            )
        }
        Err(_) => fact!("pem_damaged", "is incomplete or damaged; copy it again"),
    };
    Err(invalid(name, &fault))
}

fn private_key(Input { name, bytes }: &Input) -> Result<PrivateKeyDer<'static>, Problem> {
    let text = tidy(bytes);
    // The errors of the parser are not shown, because they may quote the key.
    let fault = match PrivateKeyDer::try_from(bytes.clone())
        .or_else(|_| PrivateKeyDer::from_pem_slice(text.as_bytes()))
    {
        Ok(key) => return Ok(key),
        Err(_) if text.contains("ENCRYPTED") => {
            fact!("pem_encrypted", "is protected by a passphrase; remove that with openssl pkey")
        }
        Err(pem::Error::NoItemsFound) => {
            fact!("pem_no_key", "has no PEM private key; set [http] key to the file of the key")
        }
        Err(_) => fact!("pem_damaged", "is incomplete or damaged; copy it again"),
    };
    Err(invalid(name, &fault))
}

/// Undoes what editors and `cat` do to PEM: other encodings, indentation, and files that were joined without a line break.
fn tidy(bytes: &[u8]) -> String {
    let text = farm_module::text(bytes).replace("-----BEGIN", "\n-----BEGIN");
    text.split(['\n', '\r', '\u{feff}']).flat_map(|line| [line.trim(), "\n"]).collect()
}

fn read(path: &Path) -> Result<Vec<u8>, Problem> {
    let name = &Fact::foreign(path.display());
    let unreadable =
        |error: std::io::Error| invalid(name, &fact!("pem_unreadable", "cannot be read: {error}", error));
    let metadata = fs::metadata(path).map_err(unreadable)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES {
        return Err(invalid(name, &fact!("pem_not_a_file", "is not a regular file of at most 1 MiB")));
    }
    fs::read(path).map_err(unreadable)
}

fn invalid(name: &Fact, fault: &Fact) -> Problem {
    Problem::new("certificate_invalid", fact!("with_fault", "{name} {fault}", name, fault), "farmd --check")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificate::tests::{files_in, names};
    use crate::certificate::{DAY, self_signed};

    /// A certificate and its key.
    fn pair() -> (String, String) {
        let made = rcgen::generate_simple_self_signed(["a.example".to_owned()]).unwrap();
        (made.cert.pem(), made.signing_key.serialize_pem())
    }

    fn load(certificate: &[u8], key: &str) -> Result<CertifiedKey, Problem> {
        let directory = tempfile::tempdir().unwrap();
        let files = files_in(&directory);
        fs::write(&files.certificate, certificate).unwrap();
        fs::write(&files.key, key).unwrap();
        files.load()
    }

    #[test]
    fn files_are_read_as_people_bring_them() {
        let ((own, key), (other, _)) = (pair(), pair());
        let der = CertificateDer::from_pem_slice(own.as_bytes()).unwrap();
        for (file, count) in [
            (der.to_vec(), 1),
            (format!("\u{feff}{own}").encode_utf16().flat_map(u16::to_le_bytes).collect(), 1),
            (own.replace('\n', " \r\n    ").into(), 1),
            (format!("Bag Attributes\n{key}subject=CN = a\n{own}").into(), 1),
            (format!("{}{other}", own.trim()).into(), 2),
            (format!("{other}\u{feff}{own}").into(), 2),
        ] {
            let chain = load(&file, &key).unwrap().cert;
            assert_eq!((&chain[0], chain.len()), (&der, count));
        }
    }

    #[test]
    fn each_mistake_is_named() {
        let ((own, key), (other, _)) = (pair(), pair());
        for (certificate, key, wanted) in [
            (&other, &key, "a.crt has no certificate for the key"),
            (&key, &own, "a.crt has only a key"),
            (&own, &own, "a.key has no PEM private key"),
            (&own[..200].into(), &key, "a.crt is incomplete"),
            (&own.replace("CERTIFICATE", "CERTIFICATE REQUEST"), &key, "a.crt is a signing request"),
            (&own, &key.replace("PRIVATE", "ENCRYPTED PRIVATE"), "a.key is protected by a passphrase"),
        ] {
            let fact = load(certificate.as_bytes(), key).unwrap_err().fact;
            assert!(fact.contains(wanted), "{fact}");
        }
    }

    #[test]
    fn dates_are_checked() {
        let (directory, now) = (tempfile::tempdir().unwrap(), SystemTime::now());
        let files = files_in(&directory);
        let loaded = self_signed(&files, &names("node1"), now).unwrap();
        assert!(files.ensure_current(&loaded, now).is_ok());
        assert!(files.ensure_current(&loaded, now + 900 * DAY).unwrap_err().fact.contains("expired"));
        assert!(files.ensure_current(&loaded, now - 2 * DAY).unwrap_err().fact.contains("not valid yet"));
    }
}
