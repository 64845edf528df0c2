//! The standard gRPC health and reflection services on the API's TCP port, for load balancers and generic tools.

use farm_core::{Problem, fact};
use tonic::service::interceptor::InterceptedService;
use tonic::service::{Interceptor, RoutesBuilder};
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};

/// The service name of the API in reflection and health checks.
pub const FARM: &str = "farm.v1.Farm";

/// The health and reflection services.
#[derive(Clone)]
pub struct Standard {
    health: HealthReporter,
}

impl Standard {
    /// Starts with all services reported as serving.
    pub async fn new() -> Self {
        let health = HealthReporter::new();
        for service in ["", FARM] {
            health.set_service_status(service, ServingStatus::Serving).await;
        }
        Self { health }
    }

    /// Adds both services to `routes`. Health is public, and `may_read` decides about reflection.
    ///
    /// # Errors
    /// `no_reflection` if the built-in descriptor set cannot be decoded.
    pub fn add_to(
        &self,
        routes: &mut RoutesBuilder,
        may_read: impl Interceptor + Clone + Send + Sync + 'static,
    ) -> Result<(), Problem> {
        let unreadable = |e: &dyn std::fmt::Display| {
            let fact = fact!("no_reflection", "the API cannot describe itself: {error}", error = e);
            Problem::new("no_reflection", fact, "farmd --version")
        };
        let described = || {
            tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(farm_proto::FILE_DESCRIPTOR_SET)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
                // List the services explicitly, because the descriptor set also contains the peer services.
                .with_service_name(FARM)
                .with_service_name("grpc.health.v1.Health")
        };
        let v1 = described().build_v1().map_err(|e| unreadable(&e))?;
        let v1alpha = described().build_v1alpha().map_err(|e| unreadable(&e))?;
        routes
            .add_service(HealthServer::new(HealthService::from_health_reporter(self.health.clone())))
            .add_service(InterceptedService::new(v1, may_read.clone()))
            // Most tools still ask for this one first.
            .add_service(InterceptedService::new(v1alpha, may_read));
        Ok(())
    }

    /// Reports all services as not serving, so that load balancers choose another node.
    pub async fn stopping(&self) {
        for service in ["", FARM] {
            self.health.set_service_status(service, ServingStatus::NotServing).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio_stream::StreamExt;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::transport::{Channel, Endpoint, Server};
    use tonic_health::pb::HealthCheckRequest;
    use tonic_health::pb::health_check_response::ServingStatus as WireStatus;
    use tonic_health::pb::health_client::HealthClient;
    use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
    use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
    use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
    use tonic_reflection::pb::v1::{ServerReflectionRequest, ServerReflectionResponse};

    use super::*;

    async fn served(standard: &Standard) -> Channel {
        let mut routes = RoutesBuilder::default();
        standard.add_to(&mut routes, Ok).expect("the description is sound");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let at = format!("http://{}", listener.local_addr().expect("its address"));
        let server = Server::builder().add_routes(routes.routes());
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        Endpoint::from_shared(at).expect("an address").connect().await.expect("a connection")
    }

    async fn health(channel: &Channel, service: &str) -> Result<WireStatus, tonic::Code> {
        let request = HealthCheckRequest { service: service.into() };
        let answer = HealthClient::new(channel.clone()).check(request).await;
        answer.map(|a| a.into_inner().status()).map_err(|status| status.code())
    }

    async fn reflected(channel: &Channel, asked: MessageRequest) -> ServerReflectionResponse {
        let request =
            ServerReflectionRequest { message_request: Some(asked), ..ServerReflectionRequest::default() };
        let mut client = ServerReflectionClient::new(channel.clone());
        let answers = client.server_reflection_info(tokio_stream::once(request)).await.expect("a stream");
        answers.into_inner().next().await.expect("an answer").expect("that is one")
    }

    #[tokio::test]
    async fn health_reports_not_serving_during_shutdown() {
        let standard = Standard::new().await;
        let channel = served(&standard).await;
        for service in ["", FARM] {
            assert_eq!(health(&channel, service).await, Ok(WireStatus::Serving));
        }
        assert_eq!(health(&channel, "farm.v1.Other").await, Err(tonic::Code::NotFound));
        standard.stopping().await;
        for service in ["", FARM] {
            assert_eq!(health(&channel, service).await, Ok(WireStatus::NotServing));
        }
    }

    #[tokio::test]
    async fn reflection_lists_the_client_api_but_not_the_peer_api() {
        let channel = served(&Standard::new().await).await;
        let listed = reflected(&channel, MessageRequest::ListServices(String::new())).await;
        let Some(MessageResponse::ListServicesResponse(list)) = listed.message_response else {
            panic!("{listed:?}")
        };
        let names: Vec<&str> = list.service.iter().map(|s| s.name.as_str()).collect();
        assert!(names.contains(&FARM) && names.contains(&"grpc.health.v1.Health"), "{names:?}");
        assert!(!names.iter().any(|name| name.contains("Peer")), "{names:?}");
        let described = reflected(&channel, MessageRequest::FileContainingSymbol(FARM.into())).await;
        assert!(
            matches!(described.message_response, Some(MessageResponse::FileDescriptorResponse(_))),
            "{described:?}"
        );
    }
}
