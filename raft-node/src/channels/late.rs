//! A mail for those whom the server put off while others were told: it is busy, down, or takes nothing of a stranger at first
//! (greylisting).

use farm_core::time::{BootTime, Span};

use super::Delivery;
use super::smtp::Smtp;

/// Pause between two attempts, and how many there are: an hour in all. Who is still not told by then has other mails.
const PAUSE: Span = Span::seconds(60);
const ATTEMPTS: u8 = 60;

/// The mail, and to whom it is still to go.
#[derive(Debug)]
pub struct MailRetry {
    smtp: Box<Smtp>,
    subject: String,
    body: String,
    due: BootTime,
    left: u8,
}

impl MailRetry {
    /// What is left to do of a message that somebody has got.
    pub fn of(said: &[Delivery], subject: &str, body: &str, now: BootTime) -> Option<Self> {
        let smtp = said.iter().find_map(|(_, told)| told.as_ref().err()?.later.clone())?;
        Some(Self { smtp, subject: subject.into(), body: body.into(), due: now + PAUSE, left: ATTEMPTS })
    }

    /// Whether it is time.
    pub fn is_due(&self, now: BootTime) -> bool {
        self.due <= now
    }

    /// What it is called.
    pub fn subject(&self) -> &str {
        &self.subject
    }

    /// Sends it again; what came of it, and what is left to do then.
    pub async fn again(self, now: BootTime) -> (Delivery, Option<Self>) {
        let told = self.smtp.send(&self.subject, &self.body).await;
        let smtp = told.as_ref().err().and_then(|missed| missed.later.clone());
        let left = self.left.saturating_sub(1);
        let late = smtp.filter(|_| left > 0).map(|smtp| Self { smtp, due: now + PAUSE, left, ..self });
        (("smtp", told), late)
    }
}
