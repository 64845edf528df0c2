//! The ways in which notifications reach people: by mail and by a program.

mod command;
mod late;
mod smtp;

pub use command::Command;
use farm_core::notice::Patience;
use farm_core::time::Span;
use futures::future::join_all;
pub use late::MailRetry;
use serde::Deserialize;
pub use smtp::{Smtp, SmtpLines, Undelivered};

/// `[notify]` of farmd.toml, as it is written.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, default)]
pub struct Lines {
    command: Vec<String>,
    smtp: Option<SmtpLines>,
    after: Option<String>,
    pause: Option<String>,
    yellow: bool,
}

/// A channel for notifications.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Way {
    /// By mail.
    Smtp(Smtp),
    /// By a program.
    Command(Command),
}

/// A way by its name, and what came of a message there.
pub type Delivery = (&'static str, Result<(), Undelivered>);

impl Way {
    /// Tells it.
    async fn tell(&self, subject: &str, body: &str) -> Delivery {
        match self {
            Self::Smtp(smtp) => ("smtp", smtp.send(subject, body).await),
            Self::Command(command) => {
                let done = command.run(subject, body).await;
                ("command", done.map_err(|why| Undelivered { wholly: true, why, later: None }))
            }
        }
    }
}

/// The channels, and how long to wait before a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotifyConfig {
    /// In all of these ways.
    pub ways: Vec<Way>,
    /// When.
    pub patience: Patience,
    /// Also what ends by itself.
    pub yellow: bool,
}

impl Default for NotifyConfig {
    fn default() -> Self {
        let patience = Patience { after: Span::seconds(5), pause: Span::seconds(60) };
        Self { ways: Vec::new(), patience, yellow: false }
    }
}

impl NotifyConfig {
    /// Checks what is written.
    ///
    /// # Errors
    /// What is wrong with it, and where.
    pub fn check(lines: Lines) -> Result<Self, String> {
        let usual = Self::default();
        let span = |name: &str, text: Option<String>, usual: Span| {
            let Some(text) = text else { return Ok(usual) };
            // 5M is no five months.
            let parsed = humantime::parse_duration(&text.to_lowercase());
            parsed
                .map(|d| Span(u64::try_from(d.as_nanos()).unwrap_or(u64::MAX)))
                .map_err(|_| format!("[notify] {name} = \"{text}\" is not a duration: write 5s or 2m"))
        };
        let after = span("after", lines.after, usual.patience.after)?;
        let pause = span("pause", lines.pause, usual.patience.pause)?;
        let smtp = lines.smtp.map(Smtp::check).transpose()?.map(Way::Smtp);
        let command = Command::check(lines.command)?.map(Way::Command);
        Ok(Self {
            ways: smtp.into_iter().chain(command).collect(),
            patience: Patience { after, pause },
            yellow: lines.yellow,
        })
    }

    /// Tells it in every way at once; what came of each.
    pub async fn deliver(&self, subject: &str, body: &str) -> Vec<Delivery> {
        join_all(self.ways.iter().map(|way| way.tell(subject, body))).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str) -> Result<NotifyConfig, String> {
        NotifyConfig::check(toml::from_str(text).map_err(|e| e.to_string())?)
    }

    #[test]
    fn what_is_written_is_checked_at_once() {
        let good = "command = [\"/bin/true\"]\nafter = \"10s\"\n[smtp]\nserver = \"mail.example\"\ntls = \"none\"\n\
                    from = \"farm@example.org\"\nto = [\"ops@example.org\"]\n";
        let config = check(good).unwrap();
        assert_eq!(config.patience.after, Span::seconds(10));
        assert!(config.ways.len() == 2 && NotifyConfig::default().ways.is_empty());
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
