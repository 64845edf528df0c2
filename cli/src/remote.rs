//! The connection to another machine over TLS, and the token that is sent on it.

use std::error::Error;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::{env, fs, io, iter};

use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::transport::{self, Channel, Endpoint};
use tonic::{Request, Status};

use crate::error::Problem;
use crate::exit::Exit;
use crate::global::Global;
use crate::input::ascii;
use crate::values::HostPort;

/// Not `FARM_TOKEN`, because farmd sets that for the scripts of modules, which may call another farm.
const TOKEN_VARIABLE: &str = "FARM_API_TOKEN";
pub const CREATE_TOKEN: &str = "farmctl token create NAME --role ROLE";
const PRINT_CERTIFICATE: &str = "farmctl access certificate";

/// Adds the token to every call. Only [`Tls::connect`] gives out one that has a token, so none is sent in clear.
#[derive(Clone, Debug, Default)]
pub struct Bearer(Option<AsciiMetadataValue>);

impl Bearer {
    fn of(global: &Global) -> Result<Self, Problem> {
        match (&global.token_file, env::var_os(TOKEN_VARIABLE)) {
            (Some(path), _) => Self::parse(&read(path)?, &path.to_string_lossy()),
            (None, Some(token)) if !token.is_empty() => Self::parse(token.as_bytes(), TOKEN_VARIABLE),
            (None, _) => Ok(Self(None)),
        }
    }

    /// Accepts only one word, so that a wrong file is not sent to the server.
    fn parse(content: &[u8], source: &str) -> Result<Self, Problem> {
        let text = ascii(content);
        let token = text.trim().trim_matches(['"', '\'']);
        let is_word = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
        let header = AsciiMetadataValue::try_from(format!("Bearer {token}")).ok().filter(|_| is_word);
        let mut header = header.ok_or_else(|| {
            let fact = format!("{source} must contain one token and nothing else");
            Problem::new(Exit::Usage, "token_missing", fact, CREATE_TOKEN)
        })?;
        header.set_sensitive(true);
        Ok(Self(Some(header)))
    }
}

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(header) = &self.0 {
            request.metadata_mut().insert("authorization", header.clone());
        }
        Ok(request)
    }
}

/// How to reach one server over TLS.
#[derive(Clone)]
pub struct Tls {
    server: HostPort,
    connector: TlsConnector,
    bearer: Bearer,
}

impl Tls {
    /// `None` for the Unix socket, and without a token or a CA file: an open farm needs neither.
    pub fn of(global: &Global) -> Result<Option<Self>, Problem> {
        let Some(server) = global.server.clone() else { return Ok(None) };
        let bearer = Bearer::of(global)?;
        let roots = match (&global.ca_file, &bearer.0) {
            (Some(path), _) => roots_in(path)?,
            (None, Some(_)) => roots(rustls_native_certs::load_native_certs().certs),
            (None, None) => return Ok(None),
        };
        #[expect(deprecated, reason = "it chooses ring, as the daemon does")]
        let mut config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Some(Self { server, connector: Arc::new(config).into(), bearer }))
    }

    pub async fn connect(self, endpoint: &Endpoint) -> Result<(Channel, Bearer), transport::Error> {
        let bearer = self.bearer.clone();
        let connector = tower::service_fn(move |_| self.clone().handshake());
        Ok((endpoint.connect_with_connector(connector).await?, bearer))
    }

    async fn handshake(self) -> io::Result<TokioIo<TlsStream<TcpStream>>> {
        let HostPort { host, port } = self.server;
        let stream = TcpStream::connect((host.as_str(), port)).await?;
        stream.set_nodelay(true)?;
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        self.connector.connect(name, stream).await.map(TokioIo::new)
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Problem> {
    fs::read(path).map_err(|error| Problem::unreadable(path, &error))
}

fn roots(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    roots
}

/// Reads PEM, or one certificate in DER, as Windows exports it.
fn roots_in(path: &Path) -> Result<RootCertStore, Problem> {
    let content = read(path)?;
    let text = ascii(&content);
    let roots =
        roots(CertificateDer::pem_slice_iter(text.as_bytes()).map_while(Result::ok).chain([content.into()]));
    if roots.is_empty() {
        let fact = format!("{} contains no certificate in PEM or DER format", path.display());
        return Err(Problem::new(Exit::Local, "unreadable", fact, PRINT_CERTIFICATE));
    }
    Ok(roots)
}

/// The problem, if `error` comes from the TLS handshake with `server`.
pub fn handshake_problem(server: &str, error: &(dyn Error + 'static)) -> Option<Problem> {
    let mut causes = iter::successors(Some(error), |&error| error.source());
    let tls = causes.find_map(|cause| cause.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())?;
    let rustls::Error::InvalidCertificate(cause) = tls else {
        let fact = format!(
            "{server} does not answer with TLS ({tls}): it is another port, or an older version of Farm"
        );
        return Some(Problem::new(Exit::Unreachable, "unreachable", fact, "farmd --version"));
    };
    let (fact, cure) = match cause {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => (
            "an unknown authority has issued it. Save the farm's certificate on a server, and pass it with --ca-file".into(),
            PRINT_CERTIFICATE,
        ),
        other => (other.to_string(), "farmctl help server_untrusted"),
    };
    let fact = format!("the certificate of {server} is not trusted: {fact}");
    Some(Problem::new(Exit::Unreachable, "server_untrusted", fact, cure))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_read_as_editors_and_shells_save_it() {
        let utf16: Vec<u8> = "\u{feff}farm_a2\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for content in [&b"farm_a2"[..], b"\xef\xbb\xbffarm_a2\r\n", b"\"farm_a2\" \n\n", &utf16] {
            let bearer = Bearer::parse(content, "file").unwrap();
            assert!(!format!("{bearer:?}").contains("farm_a2"));
            assert_eq!(bearer.0.unwrap(), "Bearer farm_a2");
        }
    }

    #[test]
    fn another_file_is_neither_sent_nor_shown() {
        for content in ["", "\n", "password hunter2", "farm_a2\nhunter2"] {
            let problem = Bearer::parse(content.as_bytes(), "file").unwrap_err();
            assert_eq!(problem.fact, "file must contain one token and nothing else");
        }
    }
}
