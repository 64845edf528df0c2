//! Calls that add and remove the services of a module without files.

use farm_core::command::{Body, Command};
use farm_core::model::{Mode, ModuleName, Ports, Service, ServiceSettings};
use farm_core::{fact, limits};
use farm_proto::v1;
use farm_wire::{Wire, WireError};
use tonic::Status;

use super::changes::{check_vip_available, parsed, propose, try_commands};
use super::refuse::{invalid, refused, status};
use crate::handles::Handles;

pub(super) async fn add(handles: &Handles, request: v1::ServiceAddRequest) -> Result<v1::Done, Status> {
    let cure = "farmctl service add --help";
    let mut services = parse_services(request.service, cure)?;
    let interface = Some(request.interface.as_str()).filter(|name| !name.is_empty());
    let mode = parsed(Mode::from_wire(request.mode), cure)?;
    if mode == Mode::Routed && interface.is_some() {
        let fact = fact!("routed_in_vlan", "a routed address cannot have a VLAN or an interface");
        return Err(invalid("routing_invalid", fact, cure));
    }
    for service in &mut services {
        let (snapshot, vip) = (handles.cluster.snapshot(), service.vip);
        if mode == Mode::Routed {
            let present = snapshot.state.module_of(vip).and_then(|(_, module)| module.routing(vip));
            let routing = service.settings.routing.or(present).unwrap_or_default();
            service.settings =
                ServiceSettings { link_address: None, routing: Some(routing), ..service.settings };
        } else {
            let link_address = snapshot.state.link_address(vip, interface);
            service.settings.link_address =
                link_address.map_err(|problem| status(tonic::Code::FailedPrecondition, &problem))?;
        }
    }
    let add = |service: &Service| Body::ServiceAdd {
        module: ModuleName(request.module.clone()),
        service: *service,
        mode,
    };
    let bodies: Vec<Body> = services.iter().map(add).collect();
    // Skip the network probe if the cluster would refuse a command anyway.
    try_all(handles, &bodies).map_err(|problem| status(tonic::Code::FailedPrecondition, &problem))?;
    if let Some(service) = services.first() {
        check_vip_available(handles, service.vip, service.location()).await?;
    }
    propose_all(handles, bodies).await
}

pub(super) async fn remove(handles: &Handles, request: v1::ServiceRemoveRequest) -> Result<v1::Done, Status> {
    let services = parse_services(request.service, "farmctl service remove --help")?;
    let remove = |service| Body::ServiceRemove { module: ModuleName(request.module.clone()), service };
    let bodies: Vec<Body> = services.into_iter().map(remove).collect();
    // The leader decides about a single one, because the state here may be stale.
    if bodies.len() > 1 {
        try_all(handles, &bodies).map_err(|problem| refused(&problem))?;
    }
    propose_all(handles, bodies).await
}

/// One service for each entry of the list of ports.
fn parse_services(service: Option<v1::Service>, cure: &str) -> Result<Vec<Service>, Status> {
    let service = parsed(service.ok_or(WireError::Missing { field: "service" }), cure)?;
    if service.ports.is_empty() || service.port != 0 {
        return Ok(vec![parsed(Service::from_wire(service), cure)?]);
    }
    let list = Ports::parse_list(&service.ports).map_err(|why| {
        let value = format!("{:.60}", service.ports);
        invalid("bad_request", fact!("value_wrong", "{key} = {value} {why}", key = "ports", value, why), cure)
    })?;
    if list.len() > limits::SERVICES {
        let fact = fact!(
            "too_many_ports",
            "{count} ports and ranges; the limit is {most}",
            count = list.len(),
            most = limits::SERVICES
        );
        return Err(invalid("too_many_services", fact, cure));
    }
    let with = |ports: Ports| Service::from_wire(v1::Service { ports: ports.to_string(), ..service.clone() });
    parsed(list.into_iter().map(with).collect(), cure)
}

/// Each service is an entry of its own, so a list is tried first: a mistake in it must change nothing.
fn try_all(handles: &Handles, bodies: &[Body]) -> Result<(), farm_core::Problem> {
    try_commands(handles, &handles.cluster.snapshot().state, bodies.iter().cloned().map(Command::any))
}

async fn propose_all(handles: &Handles, bodies: Vec<Body>) -> Result<v1::Done, Status> {
    let mut done = v1::Done::default();
    for body in bodies {
        done = propose(handles, body).await?;
    }
    Ok(done)
}
