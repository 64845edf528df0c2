//! Conditions of mirrors. A mirror is green while its secondary could take over.

use farm_core::code::ConditionCode;
use farm_core::mirror::Mirror;
use farm_core::state::ClusterState;
use farm_core::time::Span;
use farm_core::{Fact, fact};
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use farm_view::mirror::{DataState, MirrorServer, MirrorView, is_mounted_only, percent_done};
use farm_wire::{condition, fact_from_wire};

use super::status::NodeReports;

/// Two servers that are started connect within a few seconds.
const CONNECT_TIMEOUT: Span = Span::seconds(30);
/// A volume is nearly full with less than this percentage free.
const FREE_PERCENT_MIN: u64 = 10;

/// The servers that have every acknowledged write.
pub(crate) fn up_to_date(mirror: &Mirror) -> Vec<String> {
    mirror.pair.servers.iter().filter(|server| mirror.is_fresh(server)).cloned().collect()
}

pub(super) fn agreed(mirror: &Mirror) -> v1::MirrorStatus {
    let record = mirror.ledger.record;
    v1::MirrorStatus {
        servers: mirror.pair.servers.to_vec(),
        primary: mirror.primary().unwrap_or_default().into(),
        up_to_date: up_to_date(mirror),
        in_doubt: record.is_some_and(|record| record.doubt),
        handover: record.is_some_and(|record| record.handover.is_some()),
    }
}

/// The conditions of all mirrors.
pub(super) fn reported(state: &ClusterState, reports: &NodeReports) -> Vec<v1::Condition> {
    let found = state.mirrors().filter_map(|(module, mirror)| {
        let agreed = agreed(mirror);
        let view = MirrorView::new(&module.0, &agreed, |name| {
            let id = state.node_named(name);
            let life = id.and_then(|id| reports.get(&id)?.lives.iter().find(|life| life.module == module.0));
            MirrorServer {
                name,
                life,
                in_maintenance: id.is_some_and(|id| state.maintenance.contains_key(&id)),
            }
        })?;
        Some(conditions(&view, now_ms()))
    });
    found.flatten().collect()
}

/// `now_ms` is Unix time.
pub(super) fn conditions(mirror: &MirrorView<'_>, now_ms: u64) -> Vec<v1::Condition> {
    let faults = mirror.servers.into_iter().filter_map(|server| fault(mirror.name, server));
    let others = [
        redundancy(mirror, now_ms),
        difference(mirror),
        space(mirror),
        growth(mirror),
        mounted(mirror),
        versions(mirror),
    ];
    let shared = full(mirror).or_else(|| fails_on_both(mirror));
    shared.into_iter().chain(faults).chain(others.into_iter().flatten()).collect()
}

fn show(module: &str) -> String {
    format!("farmctl module show {module}")
}

fn fault(module: &str, server: MirrorServer<'_>) -> Option<v1::Condition> {
    let (node, replica) = (server.name, server.replica()?);
    if replica.disk_failed {
        let cause =
            fact!("mirror_disk_failed", "the volume of {module} on {node} has I/O errors", module, node);
        return Some(condition(
            ConditionCode::MirrorDiskFailed,
            module,
            cause,
            &format!("farmctl doctor --node {node}"),
        ));
    }
    replica.frozen.then(|| {
        let cause = fact!(
            "mirror_writes_wait",
            "writes of {module} wait on {node}: it has lost its peer, and needs a quorum to continue alone",
            module,
            node
        );
        condition(ConditionCode::MirrorFrozen, module, cause, "farmctl node list")
    })
}

fn redundancy(mirror: &MirrorView<'_>, now_ms: u64) -> Option<v1::Condition> {
    let module = mirror.name;
    if mirror.agreed.in_doubt {
        let cause = fact!(
            "mirror_not_compared",
            "after the recovery it is not known which server has the latest data of {module}: start it on both, or choose one",
            module
        );
        return Some(condition(ConditionCode::MirrorInDoubt, module, cause, "farmctl help mirror_in_doubt"));
    }
    let primary = mirror.active()?;
    let peer = mirror.peer_of(primary);
    let (node, age) = (peer.name, |server: MirrorServer<'_>| {
        server.life.map_or(0, |life| now_ms.saturating_sub(life.since_ms))
    });
    let is_cut_off = peer.is_started() && peer.replica().is_some_and(|replica| !replica.connected);
    let found = match mirror.data(peer) {
        DataState::UpToDate | DataState::DiskFailed => return None,
        DataState::Resynchronizing(done) => {
            condition(ConditionCode::MirrorResynchronizing, module, resync(module, node, done), &show(module))
        }
        _ if is_cut_off && age(primary).min(age(peer)) > CONNECT_TIMEOUT.as_millis() => {
            let cause = disconnected(module, primary.name, node, peer.replica()?);
            condition(
                ConditionCode::MirrorDisconnected,
                module,
                cause,
                &format!("farmctl firewall check --module {module}"),
            )
        }
        _ => {
            let cause = fact!(
                "mirror_degraded",
                "only {primary} has the latest data of {module}: if it fails, {node} cannot take over",
                primary = primary.name,
                module,
                node
            );
            let is_stopped = peer.life.is_some() && !peer.is_started();
            let next = if is_stopped {
                format!("farmctl module start {module} --node {node}")
            } else {
                show(module)
            };
            condition(ConditionCode::MirrorDegraded, module, cause, &next)
        }
    };
    Some(v1::Condition { since_ms: age(primary), ..found })
}

fn disconnected(module: &str, primary: &str, node: &str, replica: &v1::Replica) -> Fact {
    let port = replica.port;
    if replica.encrypted {
        return fact!(
            "mirror_no_tunnel",
            "{module} is not replicated: {primary} and {node} have no connection through their tunnel on UDP port {port}",
            module,
            primary,
            node,
            port
        );
    }
    fact!(
        "mirror_no_connection",
        "{module} is not replicated: {primary} and {node} have no connection on TCP ports {port} and {next}",
        module,
        primary,
        node,
        port,
        next = port + 1
    )
}

/// The time is in whole minutes, because `watch --plain` prints a line for every change.
fn resync(module: &str, node: &str, done: v1::ReplicaProgress) -> Fact {
    let progress = fact!(
        "mirror_resync",
        "{module} is being resynchronized on {node}: {percent}% done",
        module,
        node,
        percent = percent_done(done)
    );
    let Some(ms) = done.remaining_ms else { return progress };
    fact!(
        "mirror_time_left",
        "{progress}, about {minutes} min left",
        progress,
        minutes = ms.div_ceil(60_000).max(1)
    )
}

fn difference(mirror: &MirrorView<'_>) -> Option<v1::Condition> {
    let (module, result) = (mirror.name, mirror.verified().filter(|result| result.different_bytes > 0)?);
    let cause = fact!(
        "mirror_copies_differed",
        "at the last verification, the copies of {module} differed in {kib} KiB: check the disks and the memory of both servers",
        module,
        kib = result.different_bytes.div_ceil(1024)
    );
    Some(condition(
        ConditionCode::MirrorDiffers,
        module,
        cause,
        &format!("farmctl module verify {module} --wait"),
    ))
}

/// A server that reports no packages may have an earlier version of Farm.
fn versions(mirror: &MirrorView<'_>) -> Option<v1::Condition> {
    let [first, second] = mirror.servers;
    let (one, two) = (&first.replica()?.packages, &second.replica()?.packages);
    if one.is_empty() || two.is_empty() || one == two {
        return None;
    }
    let only = |own: &[String], peer: &[String]| {
        let differing: Vec<_> = own.iter().filter(|package| !peer.contains(package)).collect();
        Fact::all_of(if differing.is_empty() { own.iter().collect() } else { differing })
    };
    let module = mirror.name;
    let cause = fact!(
        "mirror_versions_differ",
        "the versions of {module} differ: {node} has {packages}, but {peer} has {others}; upgrade the older server",
        module,
        node = first.name,
        packages = only(one, two),
        peer = second.name,
        others = only(two, one)
    );
    Some(condition(ConditionCode::MirrorVersionsDiffer, module, cause, &show(module)))
}

/// While the application runs, [`space`] warns instead.
fn full(mirror: &MirrorView<'_>) -> Option<v1::Condition> {
    let (module, runs) = (mirror.name, mirror.active().is_some_and(MirrorServer::is_ready));
    (mirror.is_full() && !runs).then(|| {
        let cause = fact!(
            "mirror_full",
            "the volume of {module} is full on both servers, so a failover would not help: increase size in module.toml, or delete files",
            module
        );
        let is_mounted = mirror.mounted_only().is_some();
        let next = if is_mounted { show(module) } else { format!("farmctl module mount {module}") };
        condition(ConditionCode::MirrorFull, module, cause, &next)
    })
}

fn fails_on_both(mirror: &MirrorView<'_>) -> Option<v1::Condition> {
    let module = mirror.name;
    mirror.fails_on_both().map(|life| {
        let cause = fact!(
            "mirror_fails",
            "{module} fails on both servers, so it stays on {node}: {cause}",
            module,
            node = mirror.agreed.primary,
            cause = fact_from_wire(&life.cause, life.coded_cause.as_ref())
        );
        condition(ConditionCode::MirrorFails, module, cause, &format!("farmctl module mount {module}"))
    })
}

/// A secondary counts too, because it would not start the application in a failover.
fn mounted(mirror: &MirrorView<'_>) -> Option<v1::Condition> {
    let asked = mirror.servers.into_iter().find(|server| server.life.is_some_and(is_mounted_only))?;
    let (module, node) = (mirror.name, mirror.mounted_only().unwrap_or(asked).name);
    let cause = fact!(
        "mirror_mounted",
        "{node} does not start the application of {module}, because an operator has mounted its volume",
        node,
        module
    );
    Some(condition(ConditionCode::MirrorMounted, module, cause, &format!("farmctl module start {module}")))
}

fn growth(mirror: &MirrorView<'_>) -> Option<v1::Condition> {
    let (module, node) = (mirror.name, mirror.growing()?.name);
    let cause = fact!(
        "mirror_growing",
        "the volume of {module} on {node} does not have its new size yet; it grows while the module is started on both servers",
        module,
        node
    );
    Some(condition(ConditionCode::MirrorGrowing, module, cause, &format!("farmctl module log {module}")))
}

fn space(mirror: &MirrorView<'_>) -> Option<v1::Condition> {
    let (module, (free, total)) = (mirror.name, mirror.space()?);
    (free < total / 100 * FREE_PERCENT_MIN).then(|| {
        let cause = fact!(
            "mirror_space_low",
            "less than {percent}% of the volume of {module} is free",
            percent = FREE_PERCENT_MIN,
            module
        );
        condition(ConditionCode::MirrorSpaceLow, module, cause, &show(module))
    })
}
