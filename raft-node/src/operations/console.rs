//! The addresses, names and certificate of this node's console.
//!
//! A wrong value can lock the administrator out. So a change is only in memory until it is confirmed: a timeout or a restart of
//! the daemon reverts it.

#[cfg(test)]
mod console_test;
mod own_certificate;
mod save;

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use farm_auth::certificate::ServerNames;
use farm_core::code::EventCode;
use farm_core::{Fact, Problem, fact};
use farm_proto::v1;
use farm_telemetry::journal::Journal;
use farm_web::Listening;
use futures::{Stream, StreamExt};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::WatchStream;

pub use self::own_certificate::OwnCertificate;
use crate::config::{Config, HttpSection};

/// Enough to open the new address, accept a certificate and log in.
const CONFIRM_WITHIN: Duration = Duration::from_mins(1);

/// How clients reach the console.
#[derive(Clone, Default)]
pub struct ConsoleSettings {
    /// The addresses of the HTTP server.
    pub listen: Vec<SocketAddr>,
    /// What clients may call this node.
    pub names: ServerNames,
    /// The operator's certificate.
    pub certificate: Option<Arc<OwnCertificate>>,
    /// The same, as `farmd.toml` has it or will have it.
    section: HttpSection,
    /// `None` if these settings are confirmed.
    reverts_at: Option<Instant>,
}

/// The settings that are in use, and those to return to.
pub struct Console {
    /// The HTTP server reports here where it cannot listen.
    pub listening: Arc<Listening>,
    config: Config,
    journal: Journal,
    active: watch::Sender<ConsoleSettings>,
    /// Locked during every change of `active`.
    confirmed: Mutex<ConsoleSettings>,
    confirm_within: Duration,
}

impl Console {
    /// Begins with the settings of `farmd.toml`.
    #[must_use]
    pub fn new(config: Config, journal: Journal) -> Self {
        let https = config.https.clone();
        let settings = ConsoleSettings {
            listen: config.http.clone(),
            names: https.names,
            certificate: https.files.map(|files| OwnCertificate::in_files(files, journal.clone())),
            section: https.section,
            reverts_at: None,
        };
        let (active, confirmed) = (watch::Sender::new(settings.clone()), Mutex::new(settings));
        Self { listening: Arc::default(), config, journal, active, confirmed, confirm_within: CONFIRM_WITHIN }
    }

    /// The settings that are in use.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<ConsoleSettings> {
        self.active.subscribe()
    }

    /// The addresses of the HTTP server: now, and after each change of any setting.
    pub fn addresses(&self) -> impl Stream<Item = Vec<SocketAddr>> + use<> {
        WatchStream::new(self.watch()).map(|settings| settings.listen)
    }

    /// The host names that browsers may use.
    #[must_use]
    pub fn dns_names(&self) -> Vec<String> {
        self.active.borrow().names.dns.iter().cloned().collect()
    }

    /// Warns before the operator's certificate expires.
    #[must_use]
    pub fn certificate_warning(&self) -> Option<v1::Condition> {
        let certificate = self.active.borrow().certificate.clone();
        certificate?.condition(&self.config.name, SystemTime::now())
    }

    /// Describes the settings that are in use.
    #[must_use]
    pub fn show(&self) -> v1::ConsoleSettings {
        let active = self.active.borrow().clone();
        let left = active.reverts_at.map(|at| at.saturating_duration_since(Instant::now()));
        v1::ConsoleSettings {
            urls: urls(&active, self.config.ports.http),
            listen: active.listen.iter().map(|at| at.ip().to_string()).collect(),
            names: active.section.names,
            certificate: active.section.certificate.unwrap_or_default().display().to_string(),
            certificate_expires_ms: active.certificate.and_then(|own| own.expires()).map(|at| at.0),
            reverts_in_ms: left.and_then(|left| left.as_millis().try_into().ok()),
        }
    }

    /// Changes the settings until they are confirmed or reverted. A further change restarts the timeout.
    ///
    /// # Errors
    /// `bad_request`, `certificate_invalid`; nothing has changed then.
    pub async fn set(
        self: Arc<Self>,
        request: v1::ConsoleSetRequest,
    ) -> Result<v1::ConsoleSettings, Problem> {
        let _confirmed = self.confirmed.lock().await;
        if let Some(changed) = self.changed(request)? {
            let deadline = Instant::now() + self.confirm_within;
            self.active.send_replace(ConsoleSettings { reverts_at: Some(deadline), ..changed });
            tokio::spawn(self.clone().revert_at(deadline));
        }
        Ok(self.show())
    }

    /// Writes the changed settings to `farmd.toml`.
    ///
    /// # Errors
    /// `console_unchanged`, `console_not_saved`.
    pub async fn confirm(&self) -> Result<v1::ConsoleSettings, Problem> {
        let mut confirmed = self.confirmed.lock().await;
        let mut active = self.active.borrow().clone();
        if active.reverts_at.take().is_none() {
            let fact = fact!(
                "console_unchanged",
                "no change waits for a confirmation: it was confirmed or reverted"
            );
            return Err(Problem::new("console_unchanged", fact, "farmctl access console show"));
        }
        let uploaded = active.certificate.as_deref().and_then(OwnCertificate::unsaved);
        // Without an await, so that a client that disconnects cannot leave the file and the memory different.
        tokio::task::block_in_place(|| {
            save::save(&self.config.path, &confirmed.section, &active.section, uploaded)
        })?;
        if uploaded.is_some() {
            let files = save::uploaded_files(&self.config.path);
            active.certificate = Some(OwnCertificate::in_files(files, self.journal.clone()));
        }
        confirmed.clone_from(&active);
        // Nothing changes for clients, so the server need not close their connections.
        self.active.send_if_modified(|settings| {
            *settings = active;
            false
        });
        Ok(self.show())
    }

    async fn revert_at(self: Arc<Self>, deadline: Instant) {
        sleep_until(deadline).await;
        let confirmed = self.confirmed.lock().await;
        if self.active.borrow().reverts_at == Some(deadline) {
            self.active.send_replace(confirmed.clone());
            let fact = fact!(
                "console_reverted",
                "the new console settings were not confirmed, so they were reverted"
            );
            self.journal.note(EventCode::ConsoleReverted, fact);
        }
    }

    /// `None` if the request repeats the settings that are in use.
    fn changed(&self, request: v1::ConsoleSetRequest) -> Result<Option<ConsoleSettings>, Problem> {
        let old = self.active.borrow().clone();
        let (mut section, mut certificate) = (old.section.clone(), old.certificate);
        let listen = parse_addresses(&request.listen)?;
        if !listen.is_empty() && !old.listen.iter().map(SocketAddr::ip).eq(listen.iter().copied()) {
            section.listen = Some(listen);
        }
        if request.no_names || !request.names.is_empty() {
            section.names = request.names;
        }
        let is_upload = !request.certificate.is_empty() || !request.key.is_empty();
        if is_upload {
            certificate = Some(OwnCertificate::uploaded(&request.certificate, &request.key)?);
            (section.certificate, section.key) =
                (Some(save::uploaded_files(&self.config.path).certificate), None);
        } else if request.no_certificate {
            (certificate, section.certificate, section.key) = (None, None, None);
        }
        let Config { name, addresses, ports, .. } = &self.config;
        let (listen, https) = section.clone().check(name, addresses, ports.http).map_err(bad_request)?;
        let differs = is_upload || section != old.section;
        Ok(differs.then_some(ConsoleSettings {
            listen,
            names: https.names,
            certificate,
            section,
            reverts_at: None,
        }))
    }
}

/// Leaves out the addresses that 0.0.0.0 or :: includes, because their sockets would conflict.
fn parse_addresses(texts: &[String]) -> Result<Vec<IpAddr>, Problem> {
    let all = texts.iter().map(|text| own_address(text)).collect::<Result<Vec<_>, _>>()?;
    let includes =
        |any: &IpAddr, ip: &IpAddr| any.is_unspecified() && any != ip && any.is_ipv4() == ip.is_ipv4();
    Ok(all.iter().copied().filter(|ip| !all.iter().any(|any| includes(any, ip))).collect())
}

fn own_address(text: &str) -> Result<IpAddr, Problem> {
    let parsed = text.trim().trim_matches(['[', ']']).parse::<IpAddr>();
    let ip = parsed.map_err(|_| bad_request(fact!("bad_address", "{text} is not an IP address", text)))?;
    if !ip.is_unspecified() && UdpSocket::bind((ip, 0)).is_err() {
        return Err(bad_request(fact!(
            "console_address_foreign",
            "{ip} is not an address of this machine",
            ip
        )));
    }
    Ok(ip)
}

/// The configured names, then the addresses that other machines can use.
fn urls(settings: &ConsoleSettings, port: u16) -> Vec<String> {
    let listens = |ip: &IpAddr| {
        settings
            .listen
            .iter()
            .any(|at| at.ip() == *ip || (at.ip().is_unspecified() && at.is_ipv4() == ip.is_ipv4()))
    };
    let mut named = ServerNames::default();
    for name in &settings.section.names {
        named.add(name).expect("the section was checked");
    }
    named.addresses.extend(settings.names.addresses.iter().filter(|ip| !ip.is_loopback() && listens(ip)));
    let addresses = named.addresses.iter().map(|ip| format!("https://{}/", SocketAddr::new(*ip, port)));
    named.dns.iter().map(|name| format!("https://{name}:{port}/")).chain(addresses).collect()
}

fn bad_request(fact: Fact) -> Problem {
    Problem::new("bad_request", fact, "farmctl access console show")
}
