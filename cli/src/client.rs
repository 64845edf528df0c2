//! Calls to a daemon, with a timeout. An error becomes a [`Problem`].

use std::io;
use std::time::Duration;

use farm_proto::MESSAGE_MAX;
use farm_proto::v1::farm_client::FarmClient;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status, Streaming};

use crate::error::{Error, Problem, START, innermost};
use crate::exit::Exit;
use crate::global::Global;
use crate::remote::{Bearer, CREATE_TOKEN, Tls, handshake_problem};

/// Timeout of an ordinary call: several times a leader election with the slowest profile (2 s).
pub const ORDINARY: Duration = Duration::from_secs(10);
/// Timeout of a call that first measures the machine or moves buckets.
pub const LONG: Duration = Duration::from_secs(60);
/// Timeout of a connection: a host that is up answers immediately.
const CONNECT: Duration = Duration::from_secs(3);

/// The generated client, which sends the token if there is one.
pub type Client = FarmClient<InterceptedService<Channel, Bearer>>;

/// A connection to one daemon.
#[derive(Debug)]
pub struct Daemon {
    client: Client,
    limit: Option<Duration>,
}

impl Daemon {
    /// Connects to the daemon given by the options.
    ///
    /// # Errors
    /// `unreachable`: no daemon responds there. `server_untrusted`, or a token or CA file that cannot be used.
    pub async fn connect(global: &Global) -> Result<Self, Error> {
        Self::open(global, Tls::of(global)?).await
    }

    /// Connects for a request that contains a password or an invitation.
    ///
    /// # Errors
    /// As [`Daemon::connect`]; `token_missing` if the request would cross the network in clear.
    pub async fn connect_privately(global: &Global) -> Result<Self, Error> {
        let tls = Tls::of(global)?;
        if global.server.is_some() && tls.is_none() {
            let fact = "with --server, this command needs a token: pass --token-file, or set FARM_API_TOKEN";
            return Err(Problem::new(Exit::Usage, "token_missing", fact, CREATE_TOKEN).into());
        }
        Self::open(global, tls).await
    }

    async fn open(global: &Global, tls: Option<Tls>) -> Result<Self, Error> {
        let (uri, shown) = match &global.server {
            Some(server) => (format!("http://{server}"), server.to_string()),
            None => (format!("unix://{}", global.socket.display()), global.socket.display().to_string()),
        };
        let endpoint = Endpoint::from_shared(uri).map_err(|e| unreachable(global, &shown, &e))?;
        let wait = global.timeout.map_or(CONNECT, |limit| limit.min(CONNECT));
        let connecting = async {
            match tls {
                Some(tls) => tls.connect(&endpoint).await,
                None => Ok((endpoint.connect().await?, Bearer::default())),
            }
        };
        match tokio::time::timeout(wait, connecting).await {
            Ok(Ok((channel, bearer))) => {
                let client =
                    FarmClient::with_interceptor(channel, bearer).max_decoding_message_size(MESSAGE_MAX);
                Ok(Self { client, limit: global.timeout })
            }
            Ok(Err(error)) => Err(unreachable(global, &shown, &error)),
            Err(_) => Err(unreachable(global, &shown, &io::Error::from(io::ErrorKind::TimedOut))),
        }
    }

    /// Makes one call, waiting no longer than `--timeout`, or `usual` without it.
    ///
    /// # Errors
    /// The daemon's refusal, or `timeout`.
    pub async fn call<T, F>(&self, usual: Duration, call: F) -> Result<T, Error>
    where
        F: AsyncFnOnce(Client) -> Result<Response<T>, Status>,
    {
        let limit = self.limit.unwrap_or(usual);
        match tokio::time::timeout(limit, call(self.client.clone())).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(Problem::from_status(&status).into()),
            Err(_) => Err(Problem::timeout(limit).into()),
        }
    }

    /// The next message of a stream that ends by itself, with the timeout of a call.
    ///
    /// # Errors
    /// The daemon's refusal, or `timeout`.
    pub async fn next<T>(&self, stream: &mut Streaming<T>) -> Result<Option<T>, Error> {
        let limit = self.limit.unwrap_or(ORDINARY);
        let message = tokio::time::timeout(limit, stream.message()).await;
        message.map_err(|_| Problem::timeout(limit))?.map_err(|s| Problem::from_status(&s).into())
    }

    /// The first message of an endless stream, with the timeout of a call.
    ///
    /// # Errors
    /// As [`follow`], or `timeout`.
    pub async fn first<T>(&self, stream: &mut Streaming<T>) -> Result<T, Error> {
        let limit = self.limit.unwrap_or(ORDINARY);
        tokio::time::timeout(limit, follow(stream)).await.map_err(|_| Problem::timeout(limit))?
    }
}

/// The next message of an endless stream. If the stream ends, the daemon has stopped.
///
/// # Errors
/// `stream_ended`, or the daemon's refusal.
pub async fn follow<T>(stream: &mut Streaming<T>) -> Result<T, Error> {
    let ended = |fact: String| Error::from(Problem::new(Exit::Unreachable, "stream_ended", fact, START));
    match stream.message().await {
        Ok(Some(message)) => Ok(message),
        Ok(None) => Err(ended("the daemon closed the connection: it is stopping".into())),
        Err(status) => {
            let problem = Problem::from_status(&status);
            if problem.code == "connection_lost" {
                return Err(ended(format!("the connection to the daemon was lost: {}", innermost(&status))));
            }
            Err(problem.into())
        }
    }
}

fn unreachable(global: &Global, shown: &str, error: &(dyn std::error::Error + 'static)) -> Error {
    if let Some(problem) = handshake_problem(shown, error) {
        return problem.into();
    }
    let fact = format!("no daemon responds at {shown}: {}", innermost(error));
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    let denied = causes.any(|cause| {
        cause
            .downcast_ref::<std::io::Error>()
            .is_some_and(|io| io.kind() == std::io::ErrorKind::PermissionDenied)
    });
    let cure = match &global.server {
        None if denied => format!("sudo farmctl --socket {shown} cluster status"),
        Some(_) | None => START.into(),
    };
    Problem::new(Exit::Unreachable, "unreachable", fact, cure).into()
}
