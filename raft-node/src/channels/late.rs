//! Retries a partly delivered notification for the mail recipients that were deferred, because the server was busy, down or
//! greylisting.

use farm_core::time::{BootTime, Span};

use super::Delivery;
use super::smtp::Smtp;

/// Retries last one hour in total. After that, the recipient depends on later mails.
const RETRY_INTERVAL: Span = Span::seconds(60);
const ATTEMPTS: u8 = 60;

/// A mail and its remaining recipients.
#[derive(Debug)]
pub struct MailRetry {
    smtp: Box<Smtp>,
    subject: String,
    body: String,
    due: BootTime,
    left: u8,
}

impl MailRetry {
    /// Returns the retry for a partly delivered message, if any recipient was deferred.
    pub fn of(deliveries: &[Delivery], subject: &str, body: &str, now: BootTime) -> Option<Self> {
        let smtp = deliveries.iter().find_map(|(_, result)| result.as_ref().err()?.later.clone())?;
        Some(Self {
            smtp,
            subject: subject.into(),
            body: body.into(),
            due: now + RETRY_INTERVAL,
            left: ATTEMPTS,
        })
    }

    /// Whether the next attempt is due.
    pub fn is_due(&self, now: BootTime) -> bool {
        self.due <= now
    }

    /// The subject of the mail.
    pub fn subject(&self) -> &str {
        &self.subject
    }

    /// Sends the mail again. Returns the result, and the next retry if one is needed.
    pub async fn resend(self, now: BootTime) -> (Delivery, Option<Self>) {
        let (name, result) = (self.smtp.name, self.smtp.send(&self.subject, &self.body).await);
        let smtp = result.as_ref().err().and_then(|missed| missed.later.clone());
        let left = self.left.saturating_sub(1);
        let retry =
            smtp.filter(|_| left > 0).map(|smtp| Self { smtp, due: now + RETRY_INTERVAL, left, ..self });
        ((name, result), retry)
    }
}
