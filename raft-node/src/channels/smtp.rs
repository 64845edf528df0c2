//! Sends mail (RFC 5321), by default over TLS (RFC 8314).

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use farm_core::{Fact, fact};
use farm_proto::v1;
use farm_telemetry::redact::redact;
use futures::{StreamExt, stream};
use lettre::address::Envelope;
use lettre::message::{Mailbox, SinglePart, header};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::extension::ClientId;
use lettre::{AsyncSmtpTransport, AsyncTransport, Message, Tokio1Executor};
use serde::Deserialize;
use tokio::net::UdpSocket;
use tokio::process::Command;
use tokio::time::timeout;

/// After this time the server counts as unavailable, although RFC 5321 §4.5.3.2 allows minutes for single steps.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// After this time the full host name counts as unknown.
const HOSTNAME_TIMEOUT: Duration = Duration::from_secs(3);
/// Microsoft 365 refuses a fourth concurrent connection from one sender.
const CONNECTIONS_MAX: usize = 3;

/// Why a message did not reach all recipients.
#[derive(Debug, PartialEq, Eq)]
pub struct Undelivered {
    /// Whether no recipient got it.
    pub all_failed: bool,
    /// The recipients that did not get it, and what the server said.
    pub why: Fact,
    /// The same server, with the recipients for which it may accept the mail later.
    pub later: Option<Box<Smtp>>,
}

/// Why a recipient did not get a mail.
struct Refusal {
    why: Fact,
    /// Whether a retry may succeed.
    transient: bool,
}

/// The `[notify.smtp]` section, before validation.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub struct SmtpSection {
    server: String,
    port: Option<u16>,
    #[serde(default)]
    tls: TlsMode,
    user: Option<String>,
    password_file: Option<PathBuf>,
    helo_name: Option<String>,
    from: String,
    to: Vec<String>,
}

/// How the connection to the server is encrypted.
#[derive(Deserialize, Debug, Default, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    /// No encryption, for a relay on this machine or in the local network.
    None,
    /// Connect in plain text, then upgrade with STARTTLS.
    #[default]
    Starttls,
    /// Implicit TLS.
    Tls,
}

/// Where the password of the user is.
#[derive(Clone, PartialEq, Eq)]
enum Password {
    File(PathBuf),
    Text(String),
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(secret)")
    }
}

impl Password {
    async fn read(&self) -> Result<String, String> {
        match self {
            Self::Text(text) => Ok(text.clone()),
            Self::File(file) => {
                let bytes =
                    tokio::fs::read(file).await.map_err(|error| format!("{}: {error}", file.display()))?;
                Ok(farm_module::text(&bytes).trim().to_owned())
            }
        }
    }
}

/// A server, the sender and the recipients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Smtp {
    /// The name of the channel.
    pub(super) name: &'static str,
    server: String,
    port: Option<u16>,
    tls: TlsMode,
    user: Option<(String, Password)>,
    helo_name: Option<String>,
    from: Mailbox,
    to: Vec<Mailbox>,
}

impl Smtp {
    /// Validates the section.
    ///
    /// # Errors
    /// A message that names the invalid key.
    pub fn check(section: SmtpSection) -> Result<Self, String> {
        let mailbox = |name: &str, text: &str| {
            text.parse::<Mailbox>().map_err(|error| format!("[notify.smtp] {name} = \"{text}\": {error}"))
        };
        if section.to.is_empty() {
            return Err("[notify.smtp] to: there is no recipient".into());
        }
        let user = match (section.user, section.password_file) {
            (Some(user), Some(file)) => Some((user, Password::File(file))),
            (None, None) => None,
            _ => return Err("[notify.smtp]: user and password_file go together".into()),
        };
        if user.is_some() && section.tls == TlsMode::None {
            return Err(
                "[notify.smtp]: a password is sent over TLS only: tls = \"starttls\" or \"tls\"".into()
            );
        }
        if let Some(name) = section.helo_name.as_ref().filter(|name| !is_fqdn(name)) {
            return Err(format!(
                "[notify.smtp] helo_name = \"{name}\" is not a full host name: node1.example.org"
            ));
        }
        Ok(Self {
            name: "smtp",
            helo_name: section.helo_name,
            from: mailbox("from", &section.from)?,
            to: section.to.iter().map(|to| mailbox("to", to)).collect::<Result<_, _>>()?,
            server: section.server,
            port: section.port,
            tls: section.tls,
            user,
        })
    }

    /// Validates the settings of the whole farm.
    ///
    /// # Errors
    /// What is wrong, and what to enter instead.
    pub fn of_farm(settings: &v1::NotifySettings, password: &str) -> Result<Self, Fact> {
        let v1::NotifySettings { server, user, helo_name, .. } = settings;
        let mailbox = |text: &String| {
            text.parse::<Mailbox>().map_err(|_| {
                fact!(
                    "mail_address_invalid",
                    "{text} is not a mail address such as farm@example.org",
                    text = format!("{text:?}")
                )
            })
        };
        let tls = match settings.tls.as_str() {
            "" | "starttls" => TlsMode::Starttls,
            "tls" => TlsMode::Tls,
            "none" => TlsMode::None,
            _ => return Err(fact!("mail_tls_unknown", "the encryption must be starttls, tls or none")),
        };
        let port = u16::try_from(settings.port)
            .map_err(|_| fact!("mail_port_invalid", "the port must be 1 to 65535"))?;
        let is_host = server.parse::<IpAddr>().is_ok() || is_fqdn(&format!("host.{server}"));
        let mistake = if !is_host {
            fact!(
                "mail_server_invalid",
                "the mail server must be a host name such as mail.example.org, or an IP address, without a port"
            )
        } else if settings.from.is_empty() || settings.to.is_empty() {
            fact!("mail_address_missing", "a mail needs a sender and at least one recipient")
        } else if user.is_empty() != password.is_empty() {
            fact!(
                "mail_login_incomplete",
                "a login needs both a user and a password; enter them again if the server, the port or the user changes"
            )
        } else if !user.is_empty() && tls == TlsMode::None {
            fact!("mail_login_in_clear", "a login needs encryption: choose starttls or tls")
        } else if !helo_name.is_empty() && !is_fqdn(helo_name) {
            fact!("mail_helo_invalid", "the HELO name must be a full host name such as node1.example.org")
        } else {
            return Ok(Self {
                name: "farm smtp",
                server: server.clone(),
                port: (port != 0).then_some(port),
                tls,
                user: (!user.is_empty()).then(|| (user.clone(), Password::Text(password.into()))),
                helo_name: (!helo_name.is_empty()).then(|| helo_name.clone()),
                from: mailbox(&settings.from)?,
                to: settings.to.iter().map(mailbox).collect::<Result<_, _>>()?,
            });
        };
        Err(mistake)
    }

    /// Sends a separate mail to each recipient, so that one that is refused does not affect the others.
    ///
    /// # Errors
    /// The recipients that failed, with the server's reply or the timeout.
    pub async fn send(&self, subject: &str, body: &str) -> Result<(), Undelivered> {
        let total_failure = |why: String| Undelivered { all_failed: true, why: why.into(), later: None };
        let mail = self.mail(subject, body).map_err(total_failure)?;
        let transport = self.transport().await.map_err(total_failure)?;
        let sent: Vec<_> = self.to.iter().map(|to| self.send_to(to, &mail, &transport)).collect();
        let sent: Vec<Result<(), Refusal>> = stream::iter(sent).buffered(CONNECTIONS_MAX).collect().await;
        self.combine_results(&sent)
    }

    /// Combines the results for the recipients into one.
    fn combine_results(&self, sent: &[Result<(), Refusal>]) -> Result<(), Undelivered> {
        let mut missed: BTreeMap<&Fact, Vec<&str>> = BTreeMap::new();
        let mut later = Vec::new();
        for (to, sent) in self.to.iter().zip(sent) {
            if let Err(Refusal { why, transient }) = sent {
                missed.entry(why).or_default().push(to.email.as_ref());
                later.extend(transient.then(|| to.clone()));
            }
        }
        if missed.is_empty() {
            return Ok(());
        }
        let all_failed = sent.iter().all(Result::is_err);
        let each = missed.iter().map(|(&why, to)| match missed.len() {
            // The error is about the server, not about a recipient.
            1 if all_failed => why.clone(),
            _ => fact!("mail_not_delivered", "not delivered to {to}: {why}", to = to.join(", "), why),
        });
        let why = Fact::from(&self.server).because(Fact::sequence(each));
        let later = (!later.is_empty()).then(|| Box::new(Self { to: later, ..self.clone() }));
        Err(Undelivered { all_failed, why, later })
    }

    async fn send_to(
        &self,
        to: &Mailbox,
        mail: &[u8],
        transport: &AsyncSmtpTransport<Tokio1Executor>,
    ) -> Result<(), Refusal> {
        let envelope = Envelope::new(Some(self.from.email.clone()), vec![to.email.clone()]);
        let envelope = envelope.map_err(|error| Refusal { why: Fact::foreign(error), transient: false })?;
        let sent = timeout(SEND_TIMEOUT, transport.send_raw(&envelope, mail)).await;
        let late = |_| Refusal {
            why: fact!(
                "mail_timed_out",
                "it did not accept the mail within {limit}",
                limit = format!("{SEND_TIMEOUT:?}")
            ),
            transient: true,
        };
        sent.map_err(late)?.map(drop).map_err(|error| Refusal {
            why: redact(&describe_error(&error)).into(),
            transient: !error.is_permanent() && !error.is_client(),
        })
    }

    /// Formats the mail with its headers.
    fn mail(&self, subject: &str, body: &str) -> Result<Vec<u8>, String> {
        let unique = farm_host::random::<16>().map_err(|error| error.to_string())?;
        // Large providers refuse a mail without a Message-ID (RFC 5322 §3.6.4), and not every relay adds one.
        let id = format!("<{}@{}>", farm_view::hex(&unique), self.from.email.domain());
        let mut message = Message::builder().from(self.from.clone()).subject(subject).message_id(Some(id));
        for to in &self.to {
            message = message.to(to.clone());
        }
        // An automatic reply is not needed (RFC 3834 §5).
        let message = message.raw_header(auto_submitted()).singlepart(SinglePart::plain(body.to_owned()));
        message.map(|message| message.formatted()).map_err(|error| error.to_string())
    }

    async fn transport(&self) -> Result<AsyncSmtpTransport<Tokio1Executor>, String> {
        let server = self.server.as_str();
        let builder = match self.tls {
            TlsMode::None => Ok(AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(server)),
            TlsMode::Starttls => AsyncSmtpTransport::<Tokio1Executor>::starttls_relay(server),
            TlsMode::Tls => AsyncSmtpTransport::<Tokio1Executor>::relay(server),
        };
        let builder = builder.map_err(|error| error.to_string())?;
        let mut builder = builder.timeout(Some(SEND_TIMEOUT)).hello_name(self.hello().await);
        if let Some(port) = self.port {
            builder = builder.port(port);
        }
        if let Some((user, password)) = &self.user {
            builder = builder.credentials(Credentials::new(user.clone(), password.read().await?));
        }
        Ok(builder.build())
    }

    /// The EHLO name: the fully qualified host name, or else the address (RFC 5321 §4.1.4). Strict relays refuse anything else.
    async fn hello(&self) -> ClientId {
        if let Some(name) = &self.helo_name {
            return ClientId::Domain(name.clone());
        }
        if let Some(name) = local_fqdn().await {
            return ClientId::Domain(name);
        }
        match self.own_address().await {
            Some(IpAddr::V6(ip)) => ClientId::Ipv6(ip),
            Some(IpAddr::V4(ip)) => ClientId::Ipv4(ip),
            None => ClientId::Ipv4(Ipv4Addr::LOCALHOST),
        }
    }

    /// The source address of the route to the server. Connecting a UDP socket sends no packet.
    async fn own_address(&self) -> Option<IpAddr> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await.ok()?;
        socket.connect((self.server.as_str(), 25)).await.ok()?;
        socket.local_addr().ok().map(|at| at.ip())
    }
}

/// The fully qualified name of this machine, according to its resolver.
async fn local_fqdn() -> Option<String> {
    let output = Command::new("hostname").arg("--fqdn").kill_on_drop(true).output();
    let output = timeout(HOSTNAME_TIMEOUT, output).await.ok()?.ok()?;
    let name = String::from_utf8(output.stdout).ok()?.trim().to_owned();
    is_fqdn(&name).then_some(name)
}

/// Whether `name` is a fully qualified host name. IP addresses and `localhost.*` are not.
fn is_fqdn(name: &str) -> bool {
    let label = |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    let address = name.parse::<IpAddr>().is_ok();
    name.contains('.') && name.split('.').all(label) && !address && !name.starts_with("localhost.")
}

/// The server's reply, or the root cause of a connection error.
fn describe_error(error: &lettre::transport::smtp::Error) -> String {
    let mut text = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(inner) = source {
        text = inner.to_string();
        source = inner.source();
    }
    error.status().map_or(text.clone(), |code| format!("{code} {text}"))
}

fn auto_submitted() -> header::HeaderValue {
    header::HeaderValue::new(
        header::HeaderName::new_from_ascii_str("Auto-Submitted"),
        "auto-generated".to_owned(),
    )
}

#[cfg(test)]
#[path = "smtp_test.rs"]
mod tests;
