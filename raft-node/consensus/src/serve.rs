//! The gRPC servers of the peer port, on Raft's own runtime.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use farm_proto::MESSAGE_MAX;
use farm_proto::v1::admission_server::AdmissionServer;
use farm_proto::v1::peer_server::PeerServer;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;

use crate::Handle;
use crate::listener::{ADMISSION_BYTES, Connection, Listener};
use crate::server::{PeerHandler, PeerService};

/// A peer that vanished is noticed after this much silence, and its connection freed.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// Connections that may wait to be accepted. If a burst fills the queue, the connection of a member times out.
const BACKLOG: i32 = 1024;
/// Open calls on one connection. A node makes one at a time; the others are calls that it has cancelled.
const STREAMS_MAX: u32 = 32;

impl Handle {
    /// Answers peers on `sockets` (bound to addresses of the cluster networks, never to all) until
    /// [`Handle::shutdown`]. `handler` answers what is not Raft's. Calls that no failover waits for run on the caller's runtime.
    ///
    /// # Errors
    /// A socket that cannot be used, or a handle that was shut down.
    pub async fn serve(&self, sockets: Vec<TcpListener>, handler: Arc<dyn PeerHandler>) -> io::Result<()> {
        let normal_priority = tokio::runtime::Handle::current();
        let threads = self.inner.threads();
        let runtime = threads.0.as_ref().ok_or_else(|| io::Error::other("Raft has been shut down"))?;
        let _entered = runtime.enter();
        let gate = self.gate();
        let service =
            Arc::new(PeerService { raft: self.raft().clone(), gate: gate.clone(), handler, normal_priority });
        let peer = PeerServer::from_arc(service.clone())
            .max_decoding_message_size(MESSAGE_MAX)
            .max_encoding_message_size(MESSAGE_MAX);
        let peer = spawn_server(Routes::new(InterceptedService::new(peer, gate.clone())));
        let admission = AdmissionServer::from_arc(service).max_decoding_message_size(ADMISSION_BYTES);
        let listener = Listener::new(
            gate.credentials().clone(),
            self.state(),
            peer,
            spawn_server(Routes::new(admission)),
        );
        for socket in sockets {
            socket2::SockRef::from(&socket).listen(BACKLOG)?;
            socket.set_nonblocking(true)?;
            tokio::spawn(listener.clone().run(tokio::net::TcpListener::from_std(socket)?));
        }
        Ok(())
    }
}

/// Serves `routes` on the connections that are sent to the result.
fn spawn_server(routes: Routes) -> mpsc::Sender<io::Result<Connection>> {
    let (sender, connections) = mpsc::channel(1);
    let serving = Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE))
        .http2_keepalive_timeout(Some(KEEPALIVE))
        .max_concurrent_streams(STREAMS_MAX)
        .add_routes(routes)
        .serve_with_incoming(ReceiverStream::new(connections));
    tokio::spawn(async move {
        if let Err(error) = serving.await {
            tracing::error!("the peer API has ended: {error}");
        }
    });
    sender
}
