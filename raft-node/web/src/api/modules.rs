//! The state of modules, their services, and actions on their applications.

use axum::http::StatusCode;
use farm_proto::schema::Shape;
use farm_proto::v1;

use super::farm::member_status;
use super::output::Json;
use super::route::{Call, object};
use crate::client::{Client, rpc};
use crate::problem::{Problem, Result};

const PORT: Shape = Shape::Unsigned(u16::MAX as u64);

object! {
    ModuleList: Serialize {
        modules: Vec<v1::ModuleStatus> = Shape::List(&Shape::Object(v1::ModuleStatus::OBJECT)),
    }
}

pub(super) async fn list(call: Call, _: v1::StatusRequest) -> Result<Json<ModuleList>> {
    Ok(Json::new(ModuleList { modules: member_status(&call.client).await?.modules }))
}

object! {
    ModulePath: Deserialize {
        module: String = Shape::Text,
    }
}

pub(super) async fn status(call: Call, path: ModulePath) -> Result<Json<v1::ModuleStatus>> {
    find(&call.client, &path.module).await.map(Json::new)
}

pub(super) async fn cancel_rolling_restart(
    call: Call,
    path: ModulePath,
) -> Result<Json<v1::ModuleRollingRestartResponse>> {
    let request = v1::ModuleRollingRestartRequest { module: path.module, cancel: true };
    rpc!(call.client, module_rolling_restart, request).map(Json::new)
}

pub(super) async fn find(client: &Client, name: &str) -> Result<v1::ModuleStatus> {
    let mut modules = member_status(client).await?.modules.into_iter();
    modules.find(|status| status.module.as_ref().is_some_and(|module| module.name == name)).ok_or_else(|| {
        Problem::new("unknown_module", format!("there is no module {name}"), "farmctl module list")
            .with_status(StatusCode::NOT_FOUND)
    })
}

/// Fails unless every node has accepted the action, so that a script can rely on the HTTP status.
pub(super) async fn control(
    client: &Client,
    request: v1::ModuleControlRequest,
) -> Result<v1::ModuleControlResponse> {
    let remedy = format!("farmctl module show {}", request.module);
    let response = rpc!(client, module_control, request)?;
    let failed = response.nodes.iter().filter(|node| !node.failed.is_empty());
    let facts: Vec<String> = failed.map(|node| format!("{}: {}", node.name, node.failed)).collect();
    if facts.is_empty() {
        return Ok(response);
    }
    let mut problem = Problem::new("not_accepted", facts.join("; "), remedy);
    problem.details.nodes = response.nodes;
    Err(problem.with_status(StatusCode::CONFLICT))
}

object! {
    CheckSetting: Deserialize {
        module: String = Shape::Text,
        /// The name in the module's `resources`.
        check: String = Shape::Text,
        /// All servers by default.
        node: String = Shape::Text,
        off: bool = Shape::Bool,
        /// Unix time at which a disabled check is enabled again; never by default.
        until_ms: u64 = Shape::Unsigned(u64::MAX),
    }
}

pub(super) async fn set_check(call: Call, setting: CheckSetting) -> Result<Json<v1::ModuleControlResponse>> {
    let CheckSetting { module, check: resource, node, off, until_ms } = setting;
    let action = if off { v1::ModuleAction::CheckOff } else { v1::ModuleAction::CheckOn }.into();
    let request = v1::ModuleControlRequest { module, node, action, resource, until_ms, no_drain: false };
    control(&call.client, request).await.map(Json::new)
}

object! {
    ServiceSetting: Deserialize {
        module: String = Shape::Text,
        vip: String = Shape::Text,
        /// Required, unless `ports` is given.
        port: Option<u32> = PORT,
        /// A range such as `30000-30999`, `all`, or ports and ranges with commas between them.
        ports: String = Shape::Text,
        vlan: String = Shape::Text,
        /// `tcp` by default.
        protocol: Option<i32> = v1::Protocol::SHAPE,
        /// `source-address` by default.
        criterion: Option<i32> = v1::Criterion::SHAPE,
        /// `directed` by default.
        mode: Option<i32> = v1::Mode::SHAPE,
        /// For a routed address: `route` or `none`. By default `route`, or as it is.
        attract: Option<i32> = v1::Attract::SHAPE,
        /// The link of an address that is in no subnet of the servers, if several are possible.
        interface: String = Shape::Text,
    }
}

impl TryFrom<ServiceSetting> for v1::ServiceAddRequest {
    type Error = Problem;

    fn try_from(setting: ServiceSetting) -> Result<Self> {
        let ServiceSetting { module, vip, port, ports, vlan, protocol, criterion, mode, attract, interface } =
            setting;
        let port = port
            .or((!ports.is_empty()).then_some(0))
            .ok_or_else(|| Problem::bad_request("port is required"))?;
        let protocol = protocol.unwrap_or(v1::Protocol::Tcp.into());
        let criterion = criterion.unwrap_or(v1::Criterion::SourceAddress.into());
        let routing = attract.map(|attract| v1::Routing { attract, replies: v1::Replies::Any.into() });
        let service =
            Some(v1::Service { vip, protocol, port, ports, criterion, vlan, link_address: None, routing });
        Ok(Self { module, service, mode: mode.unwrap_or(v1::Mode::Directed.into()), interface })
    }
}

pub(super) async fn add_service(call: Call, setting: ServiceSetting) -> Result<Json<v1::Done>> {
    let request: v1::ServiceAddRequest = setting.try_into()?;
    rpc!(call.client, service_add, request).map(Json::new)
}

pub(super) async fn remove_service(call: Call, setting: ServiceSetting) -> Result<Json<v1::Done>> {
    let v1::ServiceAddRequest { module, service, .. } = setting.try_into()?;
    rpc!(call.client, service_remove, v1::ServiceRemoveRequest { module, service }).map(Json::new)
}

object! {
    /// The answer is for the first service of the module that matches `vip`, `port`, `protocol` and `vlan`.
    OwnerQuery: Deserialize {
        module: String = Shape::Text,
        /// An IP address.
        client: String = Shape::Text,
        /// Required if the service is balanced by `source-port`.
        client_port: u32 = PORT,
        vip: Option<std::net::IpAddr> = Shape::Text,
        port: Option<u32> = PORT,
        protocol: Option<i32> = v1::Protocol::SHAPE,
        vlan: Option<String> = Shape::Text,
    }
}

impl OwnerQuery {
    fn matches(&self, service: &v1::Service) -> bool {
        let same_family = service.vip.contains(':') == self.client.contains(':');
        same_family
            && self.vip.is_none_or(|vip| service.vip.parse() == Ok(vip))
            && self.port.is_none_or(|port| farm_view::port_range(service).contains(&port))
            && self.protocol.is_none_or(|protocol| protocol == service.protocol)
            && self.vlan.as_ref().is_none_or(|vlan| *vlan == service.vlan)
    }
}

pub(super) async fn owner(call: Call, query: OwnerQuery) -> Result<Json<v1::ExplainResponse>> {
    let services = find(&call.client, &query.module).await?.module.unwrap_or_default().services;
    if query.client.parse::<std::net::IpAddr>().is_err() {
        return Err(Problem::bad_request("client must be an IP address; its port belongs in client_port"));
    }
    let service = services.into_iter().find(|service| query.matches(service)).ok_or_else(|| {
        let fact = format!("{} has no such service for the client {}", query.module, query.client);
        Problem::new("unknown_service", fact, "farmctl service list").with_status(StatusCode::NOT_FOUND)
    })?;
    if service.criterion() == v1::Criterion::SourcePort && query.client_port == 0 {
        return Err(Problem::bad_request(
            "client_port is required, because the service is balanced by source-port",
        ));
    }
    let port = query.port.unwrap_or(*farm_view::port_range(&service).end());
    let (v1::Service { vip, protocol, vlan, .. }, OwnerQuery { client, client_port, .. }) = (service, query);
    rpc!(call.client, explain, v1::ExplainRequest { client, client_port, vip, protocol, port, vlan })
        .map(Json::new)
}
