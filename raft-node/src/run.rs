//! Wires the shells to the core; the one place that starts runtimes.
//!
//! Three worlds share the process and wait for each other as little as can be: the lease thread (real time),
//! Raft (its own runtime, inside [`farm_consensus`]) and everything else (this runtime).

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use farm_core::Problem;
use farm_core::model::Role;
use farm_dataplane::realtime;
use farm_lease::socket::refused;
use farm_proto::MESSAGE_MAX;
use farm_proto::v1::farm_server::FarmServer;
use futures::Stream;
use tokio::net::{TcpListener, UnixStream};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::service::RoutesBuilder;
use tonic::transport::Server;

use crate::api::standard::Standard;
use crate::api::{Access, Api, socket};
use crate::config::{Config, RoleName};
use crate::daemon::Daemon;
use crate::membership::program::Program;
use crate::membership::restart::Replace;

/// What is logged unless `FARM_LOG` says otherwise; openraft tells every timer at `info`.
const DEFAULT_LOG: &str = "info,openraft=error";

/// Runs the daemon until it is told to stop.
///
/// # Errors
/// The [`Problem`] that kept it from starting.
pub fn run(config: &Path, role: Option<RoleName>) -> Result<(), Problem> {
    let config = Config::load(config, role)?;
    init_logs();
    if let Err(degraded) = realtime::lock_memory() {
        tracing::warn!("{degraded}");
    }
    if config.role == Role::Server {
        farm_dataplane::clock::refuse_time_namespace()
            .map_err(|e| Problem::new("time_namespace", e.to_string(), "systemctl start farmd"))?;
    }
    let program = Program::running().map_err(|e| {
        let fact = format!("cannot find the program file of farmd: {e}");
        Problem::new("no_program", fact, "mount -t proc proc /proc")
    })?;
    runtime()?.block_on(serve(config, program))
}

/// For everything that is neither the lease thread nor Raft.
pub(crate) fn runtime() -> Result<Runtime, Problem> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_name("farm-api")
        .enable_all()
        .build();
    runtime.map_err(|e| {
        Problem::new("no_runtime", format!("cannot start threads: {e}"), "systemctl status farmd")
    })
}

fn init_logs() {
    let filter =
        tracing_subscriber::EnvFilter::try_from_env("FARM_LOG").unwrap_or_else(|_| DEFAULT_LOG.into());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(false).init();
}

async fn serve(config: Config, program: Program) -> Result<(), Problem> {
    let mut stop = signals()?;
    // A program that waits for the socket takes it for a daemon that runs.
    farm_traffic::check_links(&config.links).await?;
    let unix = socket::bind(&config.socket).await?;
    let unix = socket::incoming(unix, config.socket.clone());
    let tcp = bind_tcp(&config).await?;
    crate::preflight::check_ports(&config).await?;
    let http = config.http.clone();
    let (replace, mut replaced) = mpsc::channel(1);
    let daemon = Arc::new(Daemon::new(config, program.clone(), replace)?);
    daemon.resume().await?;
    let standard = Standard::new().await;
    let mut apis = serve_apis(&daemon, &standard, unix, tcp)?;
    let api = Api::new(daemon.clone(), Access::ReadOnly);
    let router = farm_web::router(api, daemon.journal(), crate::metrics::routes(daemon.clone()));
    apis.0.extend(farm_web::serve(router, &http, &daemon.http()));
    tracing::info!("ready");
    let signal = loop {
        tokio::select! {
            signal = stop.recv() => break signal,
            Some(failed) = replaced.recv() => become_program(&program, failed),
        }
    };
    tracing::info!(signal = signal.unwrap_or("none"), "stopping");
    standard.stopping().await;
    daemon.stop().await;
    drop(apis);
    Ok(())
}

/// Nothing is removed before: what is pinned keeps working, and so does the lease. Returns only if the system refuses.
fn become_program(program: &Program, failed: Replace) {
    tracing::info!(program = %program.path().display(), "becoming");
    let Err(error) = program.exec();
    // The client may be gone, and then nothing waits for the answer.
    let _ = failed.send(error);
}

/// SIGTERM and SIGINT, as their names.
fn signals() -> Result<tokio::sync::mpsc::Receiver<&'static str>, Problem> {
    let (tell, told) = tokio::sync::mpsc::channel(1);
    for (kind, name) in [(SignalKind::terminate(), "SIGTERM"), (SignalKind::interrupt(), "SIGINT")] {
        let failed =
            |e: std::io::Error| Problem::new("no_signals", format!("cannot wait for {name}: {e}"), "farmd");
        let mut stream = signal(kind).map_err(failed)?;
        let tell = tell.clone();
        tokio::spawn(async move {
            while stream.recv().await.is_some() {
                // A second signal changes nothing: the hand-over is already under way.
                let _ = tell.try_send(name);
            }
        });
    }
    Ok(told)
}

async fn bind_tcp(config: &Config) -> Result<Vec<TcpListener>, Problem> {
    let mut listeners = Vec::new();
    for ip in config.addresses.values() {
        let bound = TcpListener::bind(SocketAddr::new(*ip, config.ports.api)).await;
        listeners.push(bound.map_err(|e| refused(*ip, config.ports.api, "tcp", &e))?);
    }
    Ok(listeners)
}

/// Ends the servers when dropped.
struct Servers(Vec<tokio::task::JoinHandle<()>>);

impl Drop for Servers {
    fn drop(&mut self) {
        self.0.iter().for_each(tokio::task::JoinHandle::abort);
    }
}

fn serve_apis(
    daemon: &Arc<Daemon>,
    standard: &Standard,
    unix: impl Stream<Item = io::Result<UnixStream>> + Send + 'static,
    tcp: Vec<TcpListener>,
) -> Result<Servers, Problem> {
    let full = FarmServer::new(Api::new(daemon.clone(), Access::Full));
    // What is too large for a module is told by file.
    let full = Server::builder().add_service(full.max_decoding_message_size(MESSAGE_MAX));
    let mut tasks = vec![tokio::spawn(async move {
        if let Err(error) = full.serve_with_incoming(unix).await {
            tracing::error!(%error, "the API on the Unix socket ended");
        }
    })];
    for listener in tcp {
        let mut routes = RoutesBuilder::default();
        routes.add_service(FarmServer::new(Api::new(daemon.clone(), Access::ReadOnly)));
        standard.add_to(&mut routes)?;
        let show = Server::builder().add_routes(routes.routes());
        tasks.push(tokio::spawn(async move {
            if let Err(error) = show.serve_with_incoming(TcpListenerStream::new(listener)).await {
                tracing::error!(%error, "the API on TCP ended");
            }
        }));
    }
    Ok(Servers(tasks))
}
