//! The notification channels: mail and an external program.

mod command;
pub mod farm;
mod late;
mod smtp;

pub use command::Command;
use farm_core::notice::Patience;
use farm_core::time::Span;
use futures::future::join_all;
pub use late::MailRetry;
use serde::Deserialize;
pub use smtp::{Smtp, SmtpSection, Undelivered};

/// The `[notify]` section of farmd.toml, before validation.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, default)]
pub struct NotifySection {
    command: Vec<String>,
    smtp: Option<SmtpSection>,
    after: Option<String>,
    pause: Option<String>,
    yellow: bool,
}

/// A channel for notifications.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Channel {
    /// By mail.
    Smtp(Smtp),
    /// By a program.
    Command(Command),
    /// By the program that is set for the whole farm.
    FarmCommand(Command),
}

/// The name of a channel, and the result of sending a message through it.
pub type Delivery = (&'static str, Result<(), Undelivered>);

impl Channel {
    /// Sends one message through this channel.
    async fn send(&self, subject: &str, body: &str) -> Delivery {
        match self {
            Self::Smtp(smtp) => (smtp.name, smtp.send(subject, body).await),
            Self::Command(command) | Self::FarmCommand(command) => {
                let name = if matches!(self, Self::Command(_)) { "command" } else { "farm command" };
                let done = command.run(subject, body).await;
                (name, done.map_err(|why| Undelivered { all_failed: true, why, later: None }))
            }
        }
    }
}

/// The channels, and how long to wait before a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotifyConfig {
    /// Every message goes to all of these channels.
    pub channels: Vec<Channel>,
    /// The delays before and between messages.
    pub patience: Patience,
    /// Whether to report yellow conditions too, which end automatically.
    pub yellow: bool,
}

impl Default for NotifyConfig {
    fn default() -> Self {
        let patience = Patience { after: Span::seconds(5), pause: Span::seconds(60) };
        Self { channels: Vec::new(), patience, yellow: false }
    }
}

impl NotifyConfig {
    /// Validates the section.
    ///
    /// # Errors
    /// A message that names the invalid key.
    pub fn check(section: NotifySection) -> Result<Self, String> {
        let defaults = Self::default();
        let span = |name: &str, text: Option<String>, defaults: Span| {
            let Some(text) = text else { return Ok(defaults) };
            // Lowercase first, so that `5M` means five minutes and not five months.
            let parsed = humantime::parse_duration(&text.to_lowercase());
            parsed
                .map(|d| Span(u64::try_from(d.as_nanos()).unwrap_or(u64::MAX)))
                .map_err(|_| format!("[notify] {name} = \"{text}\" is not a duration: write 5s or 2m"))
        };
        let after = span("after", section.after, defaults.patience.after)?;
        let pause = span("pause", section.pause, defaults.patience.pause)?;
        let smtp = section.smtp.map(Smtp::check).transpose()?.map(Channel::Smtp);
        let command = Command::check(section.command)?.map(Channel::Command);
        Ok(Self {
            channels: smtp.into_iter().chain(command).collect(),
            patience: Patience { after, pause },
            yellow: section.yellow,
        })
    }

    /// Sends a message through all channels concurrently, and returns the result of each.
    pub async fn deliver(&self, subject: &str, body: &str) -> Vec<Delivery> {
        join_all(self.channels.iter().map(|channel| channel.send(subject, body))).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str) -> Result<NotifyConfig, String> {
        NotifyConfig::check(toml::from_str(text).map_err(|e| e.to_string())?)
    }

    #[test]
    fn invalid_settings_are_rejected_on_load() {
        let good = "command = [\"/bin/true\"]\nafter = \"10s\"\n[smtp]\nserver = \"mail.example\"\ntls = \"none\"\n\
                    from = \"farm@example.org\"\nto = [\"ops@example.org\"]\n";
        let config = check(good).unwrap();
        assert_eq!(config.patience.after, Span::seconds(10));
        assert!(config.channels.len() == 2 && NotifyConfig::default().channels.is_empty());
        for (bad, says) in [
            ("after = \"soon\"", "[notify] after"),
            ("command = [\"tell\"]", "absolute"),
            ("comand = []", "unknown field"),
            ("[smtp]\nserver = \"m\"\nfrom = \"farm\"\nto = [\"a@b.c\"]", "from = \"farm\""),
            ("[smtp]\nserver = \"m\"\nfrom = \"a@b.c\"\nto = []", "there is no recipient"),
            ("[smtp]\nserver = \"m\"\nfrom = \"a@b.c\"\nto = [\"a@b.c\"]\nuser = \"x\"", "password_file"),
            ("[smtp]\nserver = \"m\"\nfrom = \"a@b.c\"\nto = [\"a@b.c\"]\ntls = \"maybe\"", "maybe"),
            (
                "[smtp]\nserver = \"m\"\nfrom = \"a@b.c\"\nto = [\"a@b.c\"]\nhelo_name = \"node1\"",
                "full host name",
            ),
        ] {
            let error = check(bad).expect_err(bad);
            assert!(error.contains(says), "{bad}: {error}");
        }
    }
}
