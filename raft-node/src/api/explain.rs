//! `explain`: which node serves a client, and why. It queries both the pure decision function and the loaded XDP program.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use farm_common::decide::Given;
use farm_common::judge::{Ingress, judge};
use farm_common::layout;
use farm_common::parse::Ethernet;
use farm_common::verdict::{BootTime, Reason, Socket};
use farm_core::id::NodeId;
use farm_core::model::{BucketState, Criterion, OwnPorts, Phase, Protocol, ServiceKey, VirtualIp, Vlan};
use farm_core::state::ClusterState;
use farm_core::table::bucket_of;
use farm_core::{Fact, fact};
use farm_dataplane::attach::Port;
use farm_dataplane::clock::boot_now;
use farm_dataplane::explain::{Payload, SYN, synthetic_frame, tagged};
use farm_proto::v1;
use farm_wire::Wire;
use tonic::Status;

use super::refuse::invalid;
use crate::handles::Handles;

/// Source of the synthetic frame: any unicast MAC that is no node's.
const CLIENT_MAC: [u8; 6] = [0x02, 0, 0, 0, 0, 0x01];

/// How long a disagreement must last to be reported. The filter catches up within milliseconds, and a lease that has just
/// expired is renewed.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(2);
/// Polling is needed because the lease thread sends no notifications.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Explains the decision for one client and service. Retries while the pure function and the program disagree, because they are
/// not queried at the same instant.
pub(super) async fn explain(
    handles: &Handles,
    request: v1::ExplainRequest,
) -> Result<v1::ExplainResponse, Status> {
    let mut since = None;
    loop {
        let answer = answer(handles, &handles.cluster.snapshot().state, &request)?;
        if answer.agree != Some(false)
            || since.get_or_insert_with(Instant::now).elapsed() >= AGREEMENT_TIMEOUT
        {
            return Ok(answer);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn answer(
    handles: &Handles,
    state: &ClusterState,
    request: &v1::ExplainRequest,
) -> Result<v1::ExplainResponse, Status> {
    let client: IpAddr = parse("client", &request.client)?;
    let vip = VirtualIp { ip: parse("service", &request.vip)?, vlan: parse_vlan(&request.vlan)? };
    let protocol = Protocol::from_wire(request.protocol).map_err(|e| {
        invalid("bad_request", Fact::foreign(e), "farmctl explain 192.0.2.7:40000 192.0.2.100:80/tcp")
    })?;
    let port = u16::try_from(request.port).unwrap_or(0);
    let client = SocketAddr::new(client, u16::try_from(request.client_port).unwrap_or(0));
    let found = find_service(state, &handles.host.local_ports(state), (vip, protocol, port))?;
    let bucket = bucket_of(state, client, found.criterion).index();
    let Some(assigned) = state.modules.get(&found.module).and_then(|m| m.assignment.get(bucket)) else {
        return Err(invalid(
            "no_assignment",
            fact!(
                "no_assignment",
                "no clients have been assigned to the nodes of module {module} yet",
                module = found.module
            ),
            "farmctl cluster status",
        ));
    };
    // A dry run does not query the filter, because the first query loads a program, which can take seconds.
    let verdicts = if super::dry_run::is_active() {
        None
    } else {
        tokio::task::block_in_place(|| verdicts(handles, state, client, (vip, port), protocol))?
    };
    Ok(v1::ExplainResponse {
        module: found.module.0.clone(),
        bucket: u32::try_from(bucket).unwrap_or(u32::MAX),
        owner: assigned.current.map_or(0, |n| n.0),
        previous: assigned.previous.map_or(0, |n| n.0),
        phase: assigned.phase.to_wire(),
        epoch: state.epoch.0,
        agree: verdicts.map(|v| v.decided == v.program),
        decided: verdicts.map(|v| v.decided.name().into()),
        program: verdicts.map(|v| v.program.name().into()),
        why: why(state, assigned) + flow_tracking_note(handles, found.key),
        answered_by: handles.cluster.me().0,
    })
}

struct ServiceMatch {
    module: farm_core::model::ModuleName,
    criterion: Criterion,
    key: ServiceKey,
}

fn find_service(
    state: &ClusterState,
    local_ports: &OwnPorts,
    (vip, protocol, port): (VirtualIp, Protocol, u16),
) -> Result<ServiceMatch, Status> {
    for (name, module) in &state.modules {
        let Some(key) = module.service_at(vip, protocol, port) else { continue };
        if key.2.is_range() && state.own_ports(local_ports).contains(&(protocol, port)) {
            let fact = fact!(
                "own_port_excluded",
                "no service at {at}: a range never includes the ports of Farm",
                at = vip.at(port)
            );
            return Err(invalid("unknown_service", fact, "farmctl service list"));
        }
        return Ok(ServiceMatch { module: name.clone(), criterion: module.services[&key].criterion, key });
    }
    let fact = fact!("no_service_at", "no service at {at}", at = vip.at(port));
    Err(invalid("unknown_service", fact, "farmctl service list"))
}

#[derive(Clone, Copy)]
struct Verdicts {
    /// The verdict of the pure function.
    decided: Reason,
    /// The verdict of the loaded program.
    program: Reason,
}

/// Both verdicts for a new flow from this client to this node; `None` if there is no filter to query.
fn verdicts(
    handles: &Handles,
    state: &ClusterState,
    client: SocketAddr,
    (vip, port): (VirtualIp, u16),
    protocol: Protocol,
) -> Result<Option<Verdicts>, Status> {
    let failed = |e: &dyn std::fmt::Display| {
        invalid(
            "explain_failed",
            fact!("explain_failed", "the filter could not be queried: {error}", error = e),
            "farmctl events",
        )
    };
    let service = SocketAddr::new(vip.ip, port);
    let Some(Port { config, proof }) = handles.host.port_for(vip) else { return Ok(None) };
    let payload = match protocol {
        Protocol::Tcp => Payload::Tcp { flags: SYN },
        Protocol::Udp => Payload::Udp,
    };
    let frame = synthetic_frame(CLIENT_MAC, config.mac, client, service, payload).map_err(|e| failed(&e))?;
    let frame = tagged(frame, config.vlan);
    let mut image = farm_core::table::render(state, handles.cluster.me()).map_err(|e| failed(&e))?;
    let (mac, ifindex, vlan) = (config.mac, config.ifindex, config.vlan.number());
    let port = layout::Port { mac, proof, ifindex, vlan, ..Default::default() };
    let ingress = Ingress { link: config.link, port: &port };
    let program = handles.host.explain(config.link, &frame).map_err(|e| failed(&e))?;
    // Read afterwards, because the first query loads the program, which can take longer than a lease.
    image.head.deadline = handles.lease.deadline();
    // Only the program can look up whether this client already has a connection here. In flood mode, it then drops the SYN.
    let is_connected =
        program.as_ref().is_some_and(|p| matches!(p.reason, Reason::AcceptSocket | Reason::Duplicate));
    let socket = if is_connected { Socket::Flow } else { Socket::None };
    let env = Given { socket, now: BootTime(boot_now()) };
    let frame = frame.as_slice();
    let ethernet = Ethernet::parse(frame).ok_or_else(|| failed(&"the frame has no header"))?;
    let decided = judge(&image, &ingress, &ethernet, frame, &env).reason();
    Ok(program.map(|p| Verdicts { decided, program: p.reason }))
}

/// Describes how established connections are recognized if the service has no socket on this node.
fn flow_tracking_note(handles: &Handles, service: ServiceKey) -> &'static str {
    let socketless = &handles.host.socketless;
    if socketless.trouble().is_some() {
        "; connections without a socket on this node are cut when their clients are moved to another node (farmctl cluster status)"
    } else if socketless.has(&farm_traffic::service(service)) {
        "; no socket on this node serves it, so the filter remembers the connections that it accepted"
    } else {
        ""
    }
}

fn why(state: &ClusterState, bucket: &BucketState) -> String {
    let name = |id: Option<NodeId>| {
        id.and_then(|i| state.nodes.get(&i)).map_or_else(|| "no node".to_string(), |n| n.name.clone())
    };
    let (to, from) = (name(bucket.current), name(bucket.previous));
    match bucket.phase {
        Phase::Stable => format!("{to} has owned the bucket since epoch {}", bucket.changed),
        Phase::Prepare => format!("{from} accepts new connections; {to} is being prepared to take over"),
        Phase::Move => format!("{from} forwards new connections to {to}, and keeps its open ones"),
        Phase::MoveClosed => {
            format!(
                "new connections wait until it is certain that {from} accepts none; then {to} accepts them"
            )
        }
        Phase::Activate => {
            format!("{to} accepts new connections; {from} keeps its open ones until they end")
        }
    }
}

/// An empty string means no VLAN.
fn parse_vlan(text: &str) -> Result<Vlan, Status> {
    let vlan = if text.is_empty() { Ok(Vlan::NONE) } else { text.parse() };
    vlan.map_err(|error| {
        let fact = fact!("bad_vlan", "vlan {text}: {error}", text = format!("{text:?}"), error);
        invalid("bad_request", fact, "farmctl explain --vlan 30 192.0.2.7:40000 192.0.2.100:80/tcp")
    })
}

fn parse(what: &str, text: &str) -> Result<IpAddr, Status> {
    text.parse().map_err(|_| {
        let fact = fact!("bad_address_of", "{what}: {text} is not an IP address", what, text);
        invalid("bad_address", fact, "farmctl explain 192.0.2.7:40000 192.0.2.100:80/tcp")
    })
}
