//! The certificate authority of a farm. Every server has its key, and issues its own certificates.
//!
//! The sealed part is text: one line with the scope, then the private key as PEM.

use std::time::{Duration, SystemTime};

use farm_core::Problem;
use farm_core::access::Authority;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use rustls::sign::CertifiedKey;

use super::names::{Scope, ServerNames};
use super::{DAY, certified, common_name, failed, server_params};
use crate::{Unreadable, Vault, random};

const PURPOSE: &str = "certificate authority";
/// Of a server's certificate: three times [`super::RENEW_AFTER`].
const LIFETIME: Duration = DAY.saturating_mul(90);
/// The authority is valid between these years, so a wrong clock on the first server does no lasting harm.
const YEARS: [i32; 2] = [2020, 2060];

/// An authority with its private key.
pub struct Signer {
    key: KeyPair,
    scope: Scope,
}

impl Signer {
    /// Decrypts the key of `authority`.
    ///
    /// # Errors
    /// `certificate_failed` if `vault` cannot open it.
    pub fn open(authority: &Authority, vault: &Vault) -> Result<Self, Problem> {
        let text = String::from_utf8(vault.open(PURPOSE, &authority.key).map_err(failed)?).map_err(failed)?;
        let (scope, key) = text.split_once('\n').unwrap_or_default();
        Ok(Self { key: KeyPair::from_pem(key).map_err(failed)?, scope: Scope::from_text(scope) })
    }

    /// A new key, and its certificate for `names`.
    ///
    /// # Errors
    /// `certificate_failed`.
    pub fn issue(&self, names: &ServerNames, now: SystemTime) -> Result<CertifiedKey, Problem> {
        let key = KeyPair::generate().map_err(failed)?;
        let mut params = server_params(&key, names, now, LIFETIME)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        certified(params.signed_by(&key, &Issuer::new(self.params(), &self.key)).map_err(failed)?, key)
    }

    fn params(&self) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, common_name("authority", &self.key));
        [params.not_before, params.not_after] = YEARS.map(|year| date_time_ymd(year, 1, 1));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        // Name constraints would not keep it from signing programs or mail.
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.name_constraints = Some(self.scope.constraints());
        params
    }

    fn seal(&self, vault: &Vault) -> Result<Authority, Problem> {
        let mut params = self.params();
        // By default it depends only on the key, and Firefox refuses a second certificate with the same number.
        params.serial_number = Some(random::<16>()?.to_vec().into());
        let clear = format!("{}\n{}", self.scope.to_text(), self.key.serialize_pem());
        Ok(Authority {
            certificate: params.self_signed(&self.key).map_err(failed)?.pem(),
            key: vault.seal(PURPOSE, clear.as_bytes()).ok_or_else(|| failed(Unreadable::NoKey))?.into(),
            data_key: vault.count(),
        })
    }
}

/// The authority that must replace `current` for a server with `names`; `None` if `current` will do.
///
/// It has a new key if the data key has changed, because a removed server knows the old one. Otherwise only its constraints
/// are wider, and copies of `current` keep working for the names that they permit.
///
/// # Errors
/// `certificate_failed`.
pub fn next_authority(
    current: Option<&Authority>,
    vault: &Vault,
    names: &ServerNames,
) -> Result<Option<Authority>, Problem> {
    let is_private = current.is_some_and(|current| current.data_key == vault.count());
    let signer = current.map(|current| Signer::open(current, vault)).transpose()?;
    let scope = signer.as_ref().map(|signer| signer.scope.clone()).unwrap_or_default().with(names);
    let key = match signer.filter(|_| is_private) {
        Some(signer) if signer.scope == scope => return Ok(None),
        Some(signer) => signer.key,
        None => KeyPair::generate().map_err(failed)?,
    };
    Signer { key, scope }.seal(vault).map(Some)
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject;

    use super::*;
    use crate::certificate::tests::names;
    use crate::certificate::verify;

    fn first() -> (Vault, Authority) {
        let vault = Vault::default().with_new_key().unwrap();
        let authority = next_authority(None, &vault, &names("app farm.example.org 192.0.2.11 2001:db8::1"));
        (vault, authority.unwrap().unwrap())
    }

    fn accepts(trusted: &Authority, issuer: &Authority, vault: &Vault, name: &str) -> bool {
        let (names, now) = (names(name), SystemTime::now());
        let shown = Signer::open(issuer, vault).unwrap().issue(&names, now).unwrap();
        let trusted = CertificateDer::from_pem_slice(trusted.certificate.as_bytes()).unwrap();
        verify(&shown, &[trusted], &names, now).is_ok()
    }

    #[test]
    fn it_is_widened_exactly_for_the_names_that_clients_would_refuse() {
        let (vault, first) = first();
        for name in ["app", "farm.example.org", "a.farm.example.org", "192.0.2.200", "2001:db8::2"] {
            assert!(accepts(&first, &first, &vault, name), "{name}");
            assert!(next_authority(Some(&first), &vault, &names(name)).unwrap().is_none(), "{name}");
        }
        for name in ["bank.app", "example.org", "myfarm.example.org", "192.0.3.11", "2001:db8:1::1", "::1"] {
            assert!(!accepts(&first, &first, &vault, name), "{name}");
            let wider = next_authority(Some(&first), &vault, &names(name)).unwrap().unwrap();
            assert!(
                accepts(&wider, &wider, &vault, name) && accepts(&first, &wider, &vault, "app"),
                "{name}"
            );
            assert!(next_authority(Some(&wider), &vault, &names(name)).unwrap().is_none(), "{name}");
        }
    }

    #[test]
    fn a_removed_server_cannot_sign_for_the_next_authority() {
        let (old_vault, old) = first();
        let vault = old_vault.with_new_key().unwrap();
        let new = next_authority(Some(&old), &vault, &names("app")).unwrap().unwrap();
        assert!(accepts(&new, &new, &vault, "farm.example.org"));
        assert!(!accepts(&new, &old, &old_vault, "app") && Signer::open(&new, &old_vault).is_err());
    }
}
