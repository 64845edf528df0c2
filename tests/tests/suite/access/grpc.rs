//! A blocking gRPC client that can make every call by its name, on every channel.

use std::fmt;
use std::sync::{Arc, LazyLock};

use anyhow::{Context, Result};
use farm_lab::{Lab, Place};
use farm_tests::farm::LIMIT;
use hyper_util::rt::TokioIo;
use prost::Message;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::{Builder, Runtime};
use tokio_rustls::TlsConnector;
use tonic::client::Grpc;
use tonic::transport::Endpoint;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

const API_PORT: u16 = 7600;

static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap());

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Channel {
    Socket,
    Plain,
    Tls,
}

/// The stable code of a refusal. A status without one is no answer of Farm.
#[derive(Debug)]
struct Refusal(String);

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn failed(status: Status) -> anyhow::Error {
    match status.metadata().get("farm-code").and_then(|code| code.to_str().ok()).map(String::from) {
        Some(code) => anyhow::Error::new(status).context(Refusal(code)),
        None => status.into(),
    }
}

/// `ok`, or the code of the refusal.
pub fn outcome<T>(result: Result<T>) -> Result<String> {
    result.map_or_else(|error| error.downcast().map(|Refusal(code)| code), |_| Ok("ok".into()))
}

#[derive(Clone)]
pub struct Client {
    grpc: Grpc<tonic::transport::Channel>,
    metadata: Vec<(&'static str, String)>,
}

impl Client {
    pub fn connect(lab: &Lab, from: Place, node: Place, channel: Channel) -> Result<Self> {
        let tcp = || {
            let stream =
                lab.namespace(from).run(|| Ok(std::net::TcpStream::connect((node.address(), API_PORT))?))?;
            stream.set_nodelay(true)?;
            stream.set_nonblocking(true)?;
            anyhow::Ok(TcpStream::from_std(stream)?)
        };
        wait(async {
            match channel {
                Channel::Socket => Self::over(UnixStream::connect(lab.socket(node)?).await?).await,
                Channel::Plain => Self::over(tcp()?).await,
                Channel::Tls => {
                    Self::over(trusting(lab, node)?.connect(ServerName::from(node.address()), tcp()?).await?)
                        .await
                }
            }
        })
    }

    async fn over(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Result<Self> {
        let mut stream = Some(TokioIo::new(stream));
        let once =
            tower::service_fn(move |_| std::future::ready(stream.take().context("the connection has ended")));
        let channel = Endpoint::from_static("http://farm.test").connect_with_connector(once).await?;
        Ok(Self { grpc: Grpc::new(channel), metadata: Vec::new() })
    }

    /// The same connection, with `token` in every call.
    pub fn showing(&self, token: &str) -> Self {
        self.with("authorization", format!("Bearer {token}"))
    }

    pub fn dry_run(&self) -> Self {
        self.with(farm_proto::DRY_RUN, "true".into())
    }

    fn with(&self, key: &'static str, value: String) -> Self {
        Self { grpc: self.grpc.clone(), metadata: [&self.metadata[..], &[(key, value)]].concat() }
    }

    /// On the wire, a single response is a stream of one message.
    pub fn open<T: Message + Default + 'static>(
        &self,
        call: &str,
        message: impl Message + 'static,
    ) -> Result<Responses<T>> {
        let (mut grpc, mut request) = (self.grpc.clone(), Request::new(message));
        for (key, value) in &self.metadata {
            request.metadata_mut().insert(*key, value.parse()?);
        }
        wait(async {
            grpc.ready().await?;
            let response = grpc.server_streaming(
                request,
                format!("/farm.v1.Farm/{call}").parse()?,
                ProstCodec::default(),
            );
            Ok(Responses(response.await.map_err(failed)?.into_inner()))
        })
    }

    /// Makes a call that has a single response.
    pub fn call<T: Message + Default + 'static>(
        &self,
        call: &str,
        message: impl Message + 'static,
    ) -> Result<T> {
        self.open(call, message)?.all()?.pop().context("a response")
    }

    /// The [`outcome`] of a call. `()` is the empty request of every call.
    pub fn attempt(&self, call: &str, message: impl Message + 'static) -> Result<String> {
        outcome(self.open::<()>(call, message)).with_context(|| call.to_owned())
    }
}

pub struct Responses<T>(Streaming<T>);

impl<T> Responses<T> {
    pub fn next(&mut self) -> Result<Option<T>> {
        wait(async { self.0.message().await.map_err(failed) })
    }

    /// Waits for the end of the stream.
    pub fn all(mut self) -> Result<Vec<T>> {
        wait(async {
            let mut all = Vec::new();
            while let Some(message) = self.0.message().await.map_err(failed)? {
                all.push(message);
            }
            Ok(all)
        })
    }
}

fn wait<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    RUNTIME.block_on(async { tokio::time::timeout(LIMIT, work).await? })
}

fn trusting(lab: &Lab, node: Place) -> Result<TlsConnector> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(lab.authority(node)?)?)?;
    let builder = rustls::ClientConfig::builder_with_provider(farm_auth::tls::PROVIDER.clone());
    let mut config =
        builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![b"h2".into()];
    Ok(Arc::new(config).into())
}
