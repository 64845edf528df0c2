//! Starts the daemon: its main runtime, its signals and the listeners for clients.
//!
//! Each of the two ports for clients has a thread of its own, `farm-network`. Neither the other port, nor checks, nor the Unix
//! socket queue behind a flood.

use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::middleware::{map_request, map_request_with_state};
use axum::{BoxError, Extension, Router};
use farm_auth::access::{Channel, Level, Origin};
use farm_core::model::Role;
use farm_core::{Fact, Problem};
use farm_dataplane::realtime;
use farm_lease::socket::refused;
use farm_proto::MESSAGE_MAX;
use farm_proto::v1::farm_server::FarmServer;
use farm_web::{Connection, Protocol, Server};
use futures::{Stream, StreamExt};
use tokio::net::{TcpListener, UnixStream};
use tokio::runtime::{Handle, Runtime};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::service::RoutesBuilder;

use crate::api::standard::Standard;
use crate::api::{Api, LEVELS, offers_dry_run, socket};
use crate::config::{Config, RoleName};
use crate::daemon::{Daemon, start_threads};
use crate::handles::Lifecycle;
use crate::membership::program::Program;
use crate::membership::restart::Replace;
use crate::operations::certificates::{Certificates, usable_authority};

/// What is logged unless `FARM_LOG` says otherwise; openraft tells every timer at `info`.
const DEFAULT_LOG: &str = "info,openraft=error";
/// Limit on a gRPC request from the network: four times the largest module.
const NETWORK_MESSAGE_MAX: usize = 4 << 20;
/// The same for callers who cannot apply modules.
const SMALL_MESSAGE_MAX: usize = 16 << 10;

/// Runs the daemon until it is told to stop.
///
/// # Errors
/// The [`Problem`] that kept it from starting.
pub fn run(config: &Path, role: Option<RoleName>) -> Result<(), Problem> {
    let config = Config::load(config, role)?;
    init_logs();
    farm_host::huge_pages::refuse();
    if let Err(degraded) = realtime::lock_memory() {
        tracing::warn!("{degraded}");
    }
    if config.role == Role::Server {
        farm_dataplane::clock::refuse_time_namespace()
            .map_err(|e| Problem::new("time_namespace", Fact::foreign(e), "systemctl start farmd"))?;
    }
    let program = Program::running().map_err(|e| {
        let fact = format!("cannot find the program file of farmd: {e}");
        Problem::new("no_program", fact.into(), "mount -t proc proc /proc")
    })?;
    let (grpc, http) = (start_threads("farm-network", 1, || ())?, start_threads("farm-network", 1, || ())?);
    runtime()?.block_on(serve(config, program, grpc.handle(), http.handle()))
}

/// For everything that has no threads of its own.
pub(crate) fn runtime() -> Result<Runtime, Problem> {
    start_threads("farm-api", 2, || ())
}

fn init_logs() {
    let filter =
        tracing_subscriber::EnvFilter::try_from_env("FARM_LOG").unwrap_or_else(|_| DEFAULT_LOG.into());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(false).init();
}

async fn serve(
    config: Config,
    program: Program,
    grpc_thread: &Handle,
    http_thread: &Handle,
) -> Result<(), Problem> {
    let mut stop = signals()?;
    // A program that waits for the socket takes it for a daemon that runs.
    farm_traffic::check_links(&config.links).await?;
    let unix = socket::bind(&config.socket).await?;
    let unix = socket::incoming(unix, config.socket.clone());
    let tcp = bind_grpc(&config, grpc_thread)?;
    crate::preflight::check_ports(&config).await?;
    let (replace, mut replaced) = mpsc::channel(1);
    let daemon =
        Arc::new(Daemon::new(config.clone(), Arc::new(farm_mirror::Disks), program.clone(), replace)?);
    daemon.resume().await?;
    let standard = Standard::new().await;
    let api = Api::new(daemon.clone());
    let [grpc, http] = network_servers(&config, &daemon, &api, &standard)?;
    let mut apis = Servers(vec![serve_socket(api, unix)]);
    apis.0.extend(tcp.into_iter().map(|listener| grpc_thread.spawn(grpc.clone().run(listener))));
    let console = daemon.console();
    apis.0.push(http_thread.spawn(http.listen(console.addresses(), console.listening.clone())));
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
        let failed = |e: std::io::Error| {
            Problem::new("no_signals", format!("cannot wait for {name}: {e}").into(), "farmd")
        };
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

fn bind_grpc(config: &Config, thread: &Handle) -> Result<Vec<TcpListener>, Problem> {
    // A socket is polled by the runtime that has created it.
    let _entered = thread.enter();
    let port = config.ports.api;
    let bind = |ip: &IpAddr| farm_web::bind((*ip, port).into()).map_err(|e| refused(*ip, port, "tcp", &e));
    config.addresses.values().map(bind).collect()
}

/// Ends the servers when dropped.
struct Servers(Vec<JoinHandle<()>>);

impl Drop for Servers {
    fn drop(&mut self) {
        self.0.iter().for_each(JoinHandle::abort);
    }
}

fn serve_socket(
    api: Api,
    incoming: impl Stream<Item = io::Result<UnixStream>> + Send + 'static,
) -> JoinHandle<()> {
    // What is too large for a module is told by file.
    let service = FarmServer::new(api).max_decoding_message_size(MESSAGE_MAX);
    let server = tonic::transport::Server::builder().layer(Extension(Origin::Socket)).add_service(service);
    tokio::spawn(async move {
        if let Err(error) = server.serve_with_incoming(incoming).await {
            tracing::error!(%error, "the API on the Unix socket ended");
        }
    })
}

/// The servers of the gRPC port and of the HTTP port.
fn network_servers(
    config: &Config,
    daemon: &Arc<Daemon>,
    api: &Api,
    standard: &Standard,
) -> Result<[Arc<Server>; 2], Problem> {
    let member = daemon.clone();
    let authority = move || usable_authority(&member.handles()?.cluster);
    let certificates = Arc::new(Certificates::new(daemon.console().watch(), &config.data_dir, authority));
    let console = daemon.console();
    let settings =
        farm_web::Settings { names: Box::new(move || console.dns_names()), levels: LEVELS, offers_dry_run };
    let web = farm_web::router(
        Arc::new(api.clone()),
        daemon.journal(),
        settings,
        crate::metrics::routes(daemon.clone()),
    );
    let grpc = grpc_router(api.clone(), standard)?;
    Ok([
        Server::new(Protocol::Grpc, grpc, certificates.clone()),
        Server::new(Protocol::Http, web, certificates),
    ])
}

fn grpc_router(api: Api, standard: &Standard) -> Result<Router, Problem> {
    let mut routes = RoutesBuilder::default();
    routes.add_service(FarmServer::new(api.clone()).max_decoding_message_size(NETWORK_MESSAGE_MAX));
    let limit = map_request_with_state(api.clone(), limit_body);
    standard.add_to(&mut routes, move |request| api.authorize(&request, Level::Read).map(|_| request))?;
    Ok(routes.routes().into_axum_router().layer(limit).layer(map_request(state_origin)))
}

/// Only an administrator may send a large message, because it is decoded before its call is authorized.
async fn limit_body(State(api): State<Api>, request: Request) -> Request {
    let (head, body) = request.into_parts();
    let Err(denied) =
        api.authorize(&tonic::Request::from_http(Request::from_parts(head.clone(), ())), Level::Admin)
    else {
        return Request::from_parts(head, body);
    };
    let mut received = 0;
    let limited = body.into_data_stream().map(move |bytes| {
        received += bytes.as_ref().map_or(0, Bytes::len);
        if received > SMALL_MESSAGE_MAX { Err(BoxError::from(denied.clone())) } else { Ok(bytes?) }
    });
    Request::from_parts(head, Body::from_stream(limited))
}

/// The API finds the token of a gRPC call in its metadata.
async fn state_origin(Extension(connection): Extension<Connection>, mut request: Request) -> Request {
    let (address, encrypted) = (connection.peer.ip(), connection.encrypted);
    request.extensions_mut().insert(Origin::Network {
        address,
        channel: Channel::Grpc,
        encrypted,
        credential: None,
    });
    request
}
