//! The notifications of the whole farm. The log has them encrypted, because they contain a password and often the key of a webhook.

use farm_auth::Vault;
use farm_core::notice::Patience;
use farm_core::time::Span;
use farm_core::{Fact, fact};
use farm_proto::v1;
use prost::Message;

use super::{Channel, Command, NotifyConfig, Smtp};

/// What the data key is used for.
const PURPOSE: &str = "notifications";
/// Limit on the stored settings, which are in every copy of the state.
const BYTES_MAX: usize = 8 << 10;
/// Limit on `after` and `pause`.
const DELAY_MAX: Span = Span::seconds(7 * 24 * 3600);

/// The stored form; `None` if this node has no data key.
#[must_use]
pub fn seal(vault: &Vault, request: &v1::NotifySetRequest) -> Option<Vec<u8>> {
    vault.seal(PURPOSE, &request.encode_to_vec())
}

/// Reads the stored form. It has no settings if none are set, or on a witness.
#[must_use]
pub fn open(vault: &Vault, sealed: &[u8]) -> v1::NotifySetRequest {
    let clear = vault.open(PURPOSE, sealed).unwrap_or_default();
    v1::NotifySetRequest::decode(&clear[..]).unwrap_or_default()
}

/// Takes the password from `stored` if `request` has none. It is never sent to another server, which could be anyone's.
#[must_use]
pub fn with_password(
    mut request: v1::NotifySetRequest,
    stored: v1::NotifySetRequest,
) -> v1::NotifySetRequest {
    let login =
        |of: &v1::NotifySetRequest| of.settings.as_ref().map(|s| (s.server.clone(), s.port, s.user.clone()));
    if request.password.is_empty() && login(&request) == login(&stored) {
        request.password = stored.password;
    }
    request
}

impl NotifyConfig {
    /// Validates the settings of the whole farm.
    ///
    /// # Errors
    /// What is wrong, and what to enter instead.
    pub fn of_farm(request: &v1::NotifySetRequest) -> Result<Self, Fact> {
        let Some(settings) = &request.settings else { return Ok(Self::default()) };
        if request.encoded_len() > BYTES_MAX {
            return Err(fact!(
                "notify_too_large",
                "the settings have more than {most} bytes: shorten them",
                most = BYTES_MAX
            ));
        }
        let has_mail = !settings.server.is_empty() || !settings.to.is_empty() || !request.password.is_empty();
        let smtp = has_mail.then(|| Smtp::of_farm(settings, &request.password)).transpose()?;
        let command = Command::check(settings.command.clone()).map_err(|_| {
            fact!("notify_program_relative", "the program needs an absolute path such as /usr/local/bin/tell")
        })?;
        let channels: Vec<Channel> =
            smtp.map(Channel::Smtp).into_iter().chain(command.map(Channel::FarmCommand)).collect();
        if channels.is_empty() {
            return Err(fact!("notify_without_channel", "name a mail server, a program, or both"));
        }
        let usual = Self::default().patience;
        let patience = Patience {
            after: delay(&settings.after, usual.after)?,
            pause: delay(&settings.pause, usual.pause)?,
        };
        Ok(Self { channels, patience, yellow: settings.yellow })
    }

    /// The channels of this node and those of the `farm`. A node that has its own keeps its delays.
    #[must_use]
    pub fn with_farm(&self, farm: Self) -> Self {
        if self.channels.is_empty() {
            return farm;
        }
        let channels = self.channels.iter().cloned().chain(farm.channels).collect();
        Self { channels, patience: self.patience, yellow: self.yellow || farm.yellow }
    }
}

fn delay(text: &str, usual: Span) -> Result<Span, Fact> {
    if text.is_empty() {
        return Ok(usual);
    }
    // Lowercase first, so that `5M` means five minutes and not five months.
    let nanos = humantime::parse_duration(&text.to_lowercase())
        .ok()
        .and_then(|time| u64::try_from(time.as_nanos()).ok());
    nanos.map(Span).filter(|span| *span <= DELAY_MAX).ok_or_else(|| {
        fact!(
            "notify_delay_invalid",
            "{text} is not a duration of up to 7 days: write 5s or 2m",
            text = format!("{text:?}")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Server, user, sender and recipient, with the password `p`.
    const STORED: &[u8] = b"\x0a\x16\x0a\x03m.x\x22\x01u\x32\x05a@x.y\x3a\x05b@x.y\x12\x01p";

    fn changed(change: impl FnOnce(&mut v1::NotifySettings)) -> v1::NotifySetRequest {
        let mut request = v1::NotifySetRequest::decode(STORED).unwrap();
        change(request.settings.as_mut().unwrap());
        request
    }

    #[test]
    fn settings_of_the_first_version_stay_readable_and_need_the_data_key() {
        let vault = Vault::import(&[7; 32]);
        let sealed = vault.seal("notifications", STORED).unwrap();
        assert_eq!(seal(&vault, &changed(|_| ())).unwrap(), sealed);
        let config = NotifyConfig::of_farm(&open(&vault, &sealed)).unwrap();
        assert!(
            matches!(config.channels[..], [Channel::Smtp(_)]) && !format!("{config:?}").contains("\"p\"")
        );
        assert_eq!(open(&Vault::default(), &sealed).settings, None);
    }

    #[test]
    fn the_stored_password_stays_with_its_server() {
        let kept = |request| {
            with_password(v1::NotifySetRequest { password: String::new(), ..request }, changed(|_| ()))
                .password
        };
        assert_eq!(kept(changed(|settings| settings.yellow = true)), "p");
        assert_eq!(kept(changed(|settings| settings.server = "other.x".into())), "");
    }

    #[test]
    fn each_mistake_has_its_own_message() {
        let code = |request| NotifyConfig::of_farm(&request).unwrap_err().code;
        assert_eq!(code(changed(|s| s.server = "m.x:25".into())), "mail_server_invalid");
        assert_eq!(code(changed(|s| s.to = vec!["b".into()])), "mail_address_invalid");
        assert_eq!(code(changed(|s| s.tls = "none".into())), "mail_login_in_clear");
        assert_eq!(code(changed(|s| s.command = vec!["tell".into()])), "notify_program_relative");
        assert_eq!(code(changed(|s| s.pause = "5".into())), "notify_delay_invalid");
        let empty =
            v1::NotifySetRequest { settings: Some(v1::NotifySettings::default()), password: String::new() };
        assert_eq!(code(empty), "notify_without_channel");
    }
}
