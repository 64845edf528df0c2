//! Calls that change the cluster: parse, check what only this host can check, propose.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use farm_consensus::{ProposeError, Proposed};
use farm_core::command::{Body, Command};
use farm_core::id::{Epoch, NodeId};
use farm_core::model::{Maintenance, Mode, ModuleName, Node, Profile, Readiness, VirtualIp, Weight};
use farm_core::restart::RESTART_LEASE;
use farm_core::state::ClusterState;
use farm_core::time::{Span, UnixTime};
use farm_core::{Fact, Problem, fact};
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use farm_wire::{Wire, WireError};
use tonic::Status;

use super::refuse::{self, invalid, status};
use crate::handles::Handles;
use crate::health::slow_paths;

/// How long an address probe waits for a holder's answer: a few round trips of a busy LAN (RFC 5227 §1.1 waits 1 s per probe).
const PROBE_WAIT: Duration = Duration::from_millis(500);

/// Retries after `stale_epoch`. With the delay below, they outlast several steps of a planned change.
const STALE_RETRIES: u32 = 20;
const STALE_RETRY_DELAY: Duration = Duration::from_millis(50);

pub(super) fn parsed<T>(result: Result<T, WireError>, cure: &str) -> Result<T, Status> {
    result.map_err(|e| invalid("bad_request", Fact::foreign(e), cure))
}

/// Proposes `body` without a base epoch and answers with the epoch after it.
pub(super) async fn propose(handles: &Handles, body: Body) -> Result<v1::Done, Status> {
    done(submit(handles, Command::any(body)).await?)
}

pub(super) async fn submit(handles: &Handles, command: Command) -> Result<Proposed, Status> {
    if !command.is_allowed_for_witness(handles.cluster.me()) {
        handles.cluster.ensure_server().map_err(|p| refuse::refused(&p))?;
    }
    check_flood_supported(handles, &command.body).await?;
    if super::dry_run::is_active() {
        let state = &handles.cluster.snapshot().state;
        return Ok(Proposed {
            epoch: state.epoch,
            index: 0,
            node: None,
            refused: state.dry_run(&command).err(),
        });
    }
    handles.proposer.propose_and_learn(command).await.map_err(|e| refuse::not_proposed(&e))
}

/// Applies `commands` to a copy of `state`, and refuses what the cluster or the settings of this node do not allow.
pub(super) fn try_commands(
    handles: &Handles,
    state: &ClusterState,
    commands: impl IntoIterator<Item = Command>,
) -> Result<(), Problem> {
    let mut after = state.clone();
    commands.into_iter().try_for_each(|command| after.suppose(&command))?;
    after.ensure_hop_port_free(state, handles.host.routing.settings.port)
}

/// Refuses a virtual IP in flood mode if this server could not serve it. `doctor` checks the other servers.
async fn check_flood_supported(handles: &Handles, body: &Body) -> Result<(), Status> {
    let floods = match body {
        Body::ServiceAdd { mode, .. } => *mode == Mode::Flood,
        Body::ModuleApply { outline, .. } => outline.services.iter().any(|(_, mode)| *mode == Mode::Flood),
        _ => false,
    };
    if floods && let Some(interface) = handles.host.interface_without_flood().await {
        let fact = fact!(
            "flood_unsupported",
            "this server cannot use flood mode on {interface}: with a filter in generic mode, that needs Linux 5.13; use directed mode, or boot a newer kernel",
            interface
        );
        return Err(invalid("flood_unsupported", fact, "farmctl doctor"));
    }
    Ok(())
}

/// Returns when this node has every change that was committed before the call. Fails without a quorum.
///
/// The log has no empty command that earlier versions know. This one changes nothing, because epoch 0 ended when the
/// cluster was created.
pub(super) async fn catch_up(handles: &Handles, module: &ModuleName) -> Result<(), Status> {
    let (module, node) = (module.clone(), handles.cluster.me());
    let outdated =
        Command::at(Epoch(0), Body::ModuleReadiness { module, node, readiness: Readiness::Closed });
    let index = submit(handles, outdated).await?.index;
    if (1..=handles.cluster.snapshot().last_applied.index).contains(&index) {
        Ok(())
    } else {
        Err(refuse::not_proposed(&ProposeError::NotLeader { leader: None }))
    }
}

pub(super) fn done(proposed: Proposed) -> Result<v1::Done, Status> {
    match proposed.refused {
        Some(refusal) => Err(refuse::refused(&refusal)),
        None => Ok(v1::Done { epoch: proposed.epoch.0, index: proposed.index }),
    }
}

/// The member called `name`.
pub(super) fn named(handles: &Handles, name: &str) -> Result<NodeId, Status> {
    let found = handles.cluster.snapshot().state.node_named(name);
    found.ok_or_else(|| {
        invalid("unknown_node", fact!("unknown_node", "there is no node {name}", name), "farmctl node list")
    })
}

/// The member called `name`, or all members if `name` is empty.
pub(super) fn named_or_all(handles: &Handles, name: &str) -> Result<Vec<NodeId>, Status> {
    if name.is_empty() {
        return Ok(handles.cluster.snapshot().state.nodes.keys().copied().collect());
    }
    named(handles, name).map(|node| vec![node])
}

/// The member called `name`, or this node if `name` is empty.
pub(super) fn named_or_own(handles: &Handles, name: &str) -> Result<NodeId, Status> {
    if name.is_empty() { Ok(handles.cluster.me()) } else { named(handles, name) }
}

pub(super) async fn maintenance_on(
    handles: &Handles,
    request: v1::MaintenanceOnRequest,
) -> Result<v1::Done, Status> {
    let node = named_or_own(handles, &request.node)?;
    let (since, until) = (UnixTime(now_ms()), request.until_ms.map(UnixTime));
    let maintenance = Maintenance { since, until, reason: request.reason, no_drain: request.no_drain };
    propose(handles, Body::MaintenanceOn { node, maintenance }).await
}

pub(super) async fn maintenance_off(
    handles: &Handles,
    request: v1::MaintenanceOffRequest,
) -> Result<v1::Done, Status> {
    let node = named_or_own(handles, &request.node)?;
    propose(handles, Body::MaintenanceOff { node, due: None }).await
}

pub(super) async fn node_restart(
    handles: &Handles,
    request: v1::NodeRestartRequest,
) -> Result<v1::Done, Status> {
    let node = named_or_own(handles, &request.node)?;
    // A node that does not respond could not return in time, and the nodes that take over its clients would still wait for
    // it.
    if handles.peers.look(node).await.is_none() {
        let fact = fact!(
            "restart_of_silent",
            "the daemon of {name} does not respond, so it cannot be restarted",
            name = request.node
        );
        return Err(invalid("node_silent", fact, "farmctl node list"));
    }
    let state = handles.cluster.snapshot().state.clone();
    let grants = |elector| elector != node && handles.cluster.absence(elector).is_none();
    let everybody = !state.electors.majority(grants);
    // A server that starts alone in the meantime must find that the lease has ended.
    let lease = state.start_alone().map_or(RESTART_LEASE, |hold| RESTART_LEASE.min(Span(hold.0 / 2)));
    let body = Body::RestartBegin { node, lease, everybody };
    // A client retries while another restart is in progress. The dry run keeps those refusals out of the log.
    state.dry_run(&Command::any(body.clone())).map_err(|p| status(tonic::Code::FailedPrecondition, &p))?;
    propose(handles, body).await
}

pub(super) async fn node_set(handles: &Handles, request: v1::NodeSetRequest) -> Result<v1::Done, Status> {
    let id = named(handles, &request.node)?;
    let snapshot = handles.cluster.snapshot();
    // Checked here and not in the core, because a daemon must still be able to report its own addresses with this command.
    snapshot.state.refuse_if_unsure().map_err(|problem| refuse::refused(&problem))?;
    let addresses = request.addresses.into_iter().map(parsed_address).collect::<Result<Vec<_>, _>>()?;
    let has =
        |network: &String| snapshot.state.nodes.get(&id).is_some_and(|n| n.addresses.contains_key(network));
    if let Some(network) = request.no_networks.iter().find(|network| !has(network)) {
        let fact = fact!(
            "unknown_network",
            "{node} has no address on the network {network}",
            node = request.node,
            network
        );
        return Err(invalid("unknown_network", fact, "farmctl node list"));
    }
    let set = |node: &mut Node| {
        node.addresses.retain(|network, _| !request.no_networks.contains(network));
        node.addresses.extend(addresses.iter().cloned());
        node.room = request.room.clone().unwrap_or_else(|| node.room.clone());
    };
    propose_current(handles, || node_update(handles, id, set)).await
}

/// Proposes a command that depends on the current epoch, and builds it again if that epoch has passed.
pub(super) async fn propose_current(
    handles: &Handles,
    command: impl Fn() -> Result<Command, Status>,
) -> Result<v1::Done, Status> {
    let mut proposed = submit(handles, command()?).await?;
    for _ in 0..STALE_RETRIES {
        // The epoch changed between reading the state and proposing, and this node may not know that yet.
        if proposed.refused.as_ref().is_none_or(|problem| problem.code != "stale_epoch") {
            break;
        }
        tokio::time::sleep(STALE_RETRY_DELAY).await;
        proposed = submit(handles, command()?).await?;
    }
    done(proposed)
}

fn parsed_address(address: v1::Address) -> Result<(String, IpAddr), Status> {
    let ip = address.ip.parse().map_err(|_| {
        let fact = fact!("bad_address", "{text} is not an IP address", text = address.ip);
        invalid("bad_address", fact, "farmctl node set NODE --address NETWORK=IP")
    })?;
    Ok((address.network, ip))
}

/// Builds a `NodeUpdate` for the current epoch only, because it replaces the whole node and could undo a concurrent change.
fn node_update(handles: &Handles, id: NodeId, change: impl Fn(&mut Node)) -> Result<Command, Status> {
    let snapshot = handles.cluster.snapshot();
    let mut node = snapshot.state.nodes.get(&id).cloned().ok_or_else(refuse::not_member)?;
    change(&mut node);
    Ok(Command::at(snapshot.state.epoch, Body::NodeUpdate(node)))
}

pub(super) async fn module_weight(
    handles: &Handles,
    request: v1::ModuleWeightRequest,
) -> Result<v1::Done, Status> {
    let node = named(handles, &request.node)?;
    let weight = parsed_weight(request.weight)?;
    propose(handles, Body::WeightSet { module: ModuleName(request.module), node, weight }).await
}

pub(super) async fn module_weights(
    handles: &Handles,
    request: v1::ModuleWeightsRequest,
) -> Result<v1::Done, Status> {
    let (module, weights) = (ModuleName(request.module), parsed_weights(handles, &request.weights)?);
    let body = match weights.first_key_value() {
        Some(_) if weights.len() > 1 => Body::WeightsSet { module, weights },
        // This command also works before an upgrade is finalized.
        Some((&node, &weight)) => Body::WeightSet { module, node, weight },
        None => {
            let fact = fact!("weights_missing", "give the weight of at least one server");
            return Err(invalid("bad_request", fact, "farmctl module weights --help"));
        }
    };
    propose(handles, body).await
}

pub(super) fn parsed_weights(
    handles: &Handles,
    given: &[v1::ServerWeight],
) -> Result<BTreeMap<NodeId, Weight>, Status> {
    let mut weights = BTreeMap::new();
    for v1::ServerWeight { node, weight } in given {
        if weights.insert(named(handles, node)?, parsed_weight(*weight)?).is_some() {
            let fact = fact!("weight_repeated", "the weight of {node} is given twice", node);
            return Err(invalid("bad_request", fact, "farmctl module weights --help"));
        }
    }
    Ok(weights)
}

fn parsed_weight(weight: u32) -> Result<Weight, Status> {
    let weight = u16::try_from(weight).map_err(|_| {
        let fact = fact!("weight_too_high", "the weight {weight} is more than {max}", weight, max = u16::MAX);
        invalid("bad_weight", fact, "farmctl module weight MODULE NODE 100")
    })?;
    Ok(Weight(weight))
}

pub(super) async fn module_set(handles: &Handles, request: v1::ModuleSetRequest) -> Result<v1::Done, Status> {
    let limit = Span::millis(request.drain_ms.min(Span::MAX_MILLIS));
    propose(handles, Body::DrainSet { module: ModuleName(request.module), limit }).await
}

pub(super) async fn module_hold(
    handles: &Handles,
    request: v1::ModuleHoldRequest,
) -> Result<v1::Done, Status> {
    let hold = Span::millis(request.hold_ms.min(Span::MAX_MILLIS));
    propose(handles, Body::HoldSet { module: ModuleName(request.module), hold }).await
}

pub(super) async fn profile_set(
    handles: &Handles,
    request: v1::ProfileSetRequest,
) -> Result<v1::Done, Status> {
    let profile = parsed(Profile::from_wire(request.profile), "farmctl cluster profile fast")?;
    slow_paths::check_profile(&handles.cluster.snapshot().state, &handles.lease, profile)
        .map_err(|problem| refuse::refused(&problem))?;
    propose(handles, Body::ProfileSet(profile)).await
}

/// Checks that a new virtual IP is a valid host address, and probes the network to make sure that it is unused.
pub(super) async fn check_vip_available(
    handles: &Handles,
    vip: VirtualIp,
    location: VirtualIp,
) -> Result<(), Status> {
    let snapshot = handles.cluster.snapshot();
    if snapshot.state.modules.values().any(|m| m.vips.contains_key(&vip)) {
        return Ok(());
    }
    let mut links = snapshot.state.nodes.values().flat_map(|node| &node.links);
    if let Some((ip, prefix)) = links.find_map(|link| link.reserves(vip)) {
        let fact = fact!(
            "vip_reserved",
            "{vip} cannot be a virtual IP: it is the network or broadcast address of {ip}/{prefix}",
            vip,
            ip,
            prefix
        );
        return Err(invalid("vip_not_unicast", fact, "farmctl service add --help"));
    }
    if location != vip
        && let Some(interface) = handles.host.interface_in_subnet_of(vip.ip).await
    {
        let fact = fact!(
            "vip_on_other_interface",
            "{vip} is in the subnet of {interface}, which is not a service interface for it; see [interfaces] in farmd.toml",
            vip,
            interface
        );
        return Err(status(
            tonic::Code::FailedPrecondition,
            &Problem::new("vip_uncovered", fact, "farmctl node list"),
        ));
    }
    let holder = handles.host.holder_of(vip, location.ip, PROBE_WAIT).await.map_err(|error| {
        let fact =
            fact!("vip_probe_failed", "cannot ask the network whether {vip} is in use: {error}", vip, error);
        invalid("probe_failed", fact, "ip -brief link")
    })?;
    match holder {
        None => Ok(()),
        Some(who) => Err(invalid(
            "vip_in_use",
            fact!("vip_in_use", "{vip} is already in use: {who}", vip, who),
            "farmctl service add --help",
        )),
    }
}
