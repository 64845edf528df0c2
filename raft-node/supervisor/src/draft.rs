//! Tries the health checks and the ports of a definition that has not been applied. It never runs a program of the draft, because
//! the console asks while the administrator is still typing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use farm_core::Fact;
use farm_core::model::{Module, Protocol, Service};
use farm_core::resource::Verdict;
use farm_core::service::Listener;
use farm_host::cgroup::Cgroup;
use farm_host::check::{Holder, holder, holders};
use farm_host::installed::is_installed;
use farm_host::sockets::SockDiag;
use farm_host::systemd;
use farm_module::{Check, Definition, What};
use farm_proto::v1::{self, PortUse, ProbeResult};
use farm_wire::Wire;
use futures::future::join_all;

use crate::Modules;
use crate::scripts::is_watched;
use crate::supervision::{body_pattern, check_network, verdict};

/// Shortens longer timeouts, because a person is waiting.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Farm never offers to disable these units: its own, the administrator's access, and those that run many applications.
const ESSENTIAL_UNITS: [&str; 10] =
    ["farmd.", "farm-", "ssh.", "sshd.", "systemd-", "user@", "cron", "docker.", "containerd.", "podman."];

impl Modules {
    /// Tries `draft` on this node. `applied` is the module that it would replace. If the systemd unit `disable` competes with
    /// the draft, it is disabled first; any other unit is left alone.
    pub async fn probe(
        &self,
        draft: &Definition,
        applied: Option<&Module>,
        disable: &str,
    ) -> v1::ProbedServer {
        let mut found = self.ports_and_units(draft, applied).await;
        if let Some(unit) = found.units.iter_mut().find(|unit| unit.name == disable) {
            match systemd::disable(&unit.name, unit.must_stop).await {
                Ok(()) => found = self.ports_and_units(draft, applied).await,
                Err(error) => unit.failed = error.to_string(),
            }
        }
        v1::ProbedServer {
            installation: installation(draft).await,
            checks: join_all(draft.checks.iter().map(|check| try_check(check, draft))).await,
            ..found
        }
    }

    /// The listeners in the ranges of `draft`: its own, and those that it exposes.
    pub async fn listeners_in_ranges(&self, draft: &Definition) -> Vec<v1::ProbedPort> {
        let mut ports = Vec::new();
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            let services = draft.services.iter().map(|(service, _)| service);
            let ranges: Vec<&Service> =
                services.filter(|s| s.protocol == protocol && s.port.is_range()).collect();
            let Some(first) = ranges.first() else { continue };
            let Ok(listeners) = listeners_with_holders(protocol).await else {
                ports.push(probed_port(first, first.port.first(), PortUse::Unknown, String::new()));
                continue;
            };
            let own = Cgroup::at(&self.group_of(draft)).processes().unwrap_or_default();
            for service in ranges {
                let reached = listeners.iter().filter(|(listener, holder)| {
                    let port = listener.at.port();
                    let is_farm = holder.as_ref().is_some_and(|holder| holder.pid == std::process::id());
                    service.port.contains(port)
                        && listener.covers(SocketAddr::new(service.vip.ip, port))
                        && !is_farm
                });
                let by_port: BTreeMap<u16, Option<&Holder>> =
                    reached.map(|(listener, holder)| (listener.at.port(), holder.as_ref())).collect();
                ports.extend(by_port.into_iter().map(|(port, holder)| match holder {
                    Some(holder) if own.contains(&holder.pid) || is_watched(draft, holder) => {
                        probed_port(service, port, PortUse::Own, String::new())
                    }
                    _ => probed_port(
                        service,
                        port,
                        PortUse::Exposed,
                        holder.map(|holder| holder.name.clone()).unwrap_or_default(),
                    ),
                }));
            }
        }
        ports
    }

    /// The control group of the module; empty if it has none.
    fn group_of(&self, draft: &Definition) -> PathBuf {
        let group =
            self.root.get().and_then(|root| Cgroup::existing(&format!("{root}/modules/{}", draft.name)).ok());
        group.map(|group| group.path().to_owned()).unwrap_or_default()
    }

    async fn ports_and_units(&self, draft: &Definition, applied: Option<&Module>) -> v1::ProbedServer {
        let (mut ports, mut holders) = (Vec::new(), BTreeSet::new());
        for (service, _) in &draft.services {
            let Some(port) = service.port.single() else { continue };
            let (state, holder) = match is_bound(service, port).await {
                Ok(true) => self.user_of(service, port, draft, applied).await,
                Ok(false) => (PortUse::Free, None),
                Err(_) => (PortUse::Unknown, None),
            };
            holders.extend(holder.as_ref().map(|holder| holder.unit.clone()));
            let holder =
                holder.map(|holder| format!("{} (pid {})", holder.name, holder.pid)).unwrap_or_default();
            ports.push(probed_port(service, port, state, holder));
        }
        ports.extend(self.listeners_in_ranges(draft).await);
        let is_new_mirror = draft.replicate.is_some() && applied.is_none();
        let units = if systemd::manages() {
            competing_units(draft, holders, is_new_mirror).await
        } else {
            Vec::new()
        };
        v1::ProbedServer { ports, units, ..v1::ProbedServer::default() }
    }

    /// Finds out who has the port of `service`, which is in use.
    async fn user_of(
        &self,
        service: &Service,
        port: u16,
        draft: &Definition,
        applied: Option<&Module>,
    ) -> (PortUse, Option<Holder>) {
        let Service { vip, protocol, .. } = *service;
        let is_up = matches!(self.place(&draft.name), Some(("UP" | "PRIM" | "ALONE", _)));
        // The application may run outside of the module's control group, for example in a container.
        if is_up && applied.is_some_and(|module| module.services.contains_key(&service.key())) {
            return (PortUse::Own, None);
        }
        if protocol == Protocol::Udp {
            return (PortUse::Taken, None);
        }
        let group = self.group_of(draft);
        match tokio::task::spawn_blocking(move || holder(&[port], &group)).await.ok().flatten() {
            Some(holder) if is_watched(draft, &holder) => (PortUse::Own, None),
            // A listener on another address does not compete with the module.
            Some(holder) => {
                let ip = holder.at.ip().to_canonical();
                (PortUse::Taken, (ip.is_unspecified() || ip == vip.ip).then_some(holder))
            }
            None => (if is_up { PortUse::Own } else { PortUse::Taken }, None),
        }
    }
}

/// What this node lacks of the application of `draft`; `None` if the draft names nothing that can be looked for here.
pub async fn installation(draft: &Definition) -> Option<v1::Installation> {
    let (requirements, mut units) = (draft.requirements(), draft.units());
    units.retain(|_| systemd::manages());
    if requirements.is_empty() && units.is_empty() {
        return None;
    }
    let look = move || {
        let missing = requirements
            .into_iter()
            .filter(|alternatives| !alternatives.iter().any(|name| is_installed(name)));
        missing.map(|alternatives| alternatives.join(" | ")).collect()
    };
    let mut missing: Vec<String> = tokio::task::spawn_blocking(look).await.ok()?;
    for unit in units {
        if systemd::is_missing(&unit).await {
            missing.push(systemd::full_name(&unit));
        }
    }
    Some(v1::Installation { node: String::new(), missing, unknown: false })
}

/// The units that systemd starts at boot, among the `holders` of the draft's ports and the units that the draft starts itself.
async fn competing_units(
    draft: &Definition,
    holders: BTreeSet<String>,
    is_new_mirror: bool,
) -> Vec<v1::ProbedUnit> {
    let own = draft.processes.iter().filter_map(|process| match &process.what {
        What::Unit(unit) => Some(systemd::full_name(unit)),
        What::Command(..) | What::CommandRegex(..) | What::Regex(..) => None,
    });
    let mut units = Vec::new();
    for name in &holders | &own.collect() {
        let is_essential = ESSENTIAL_UNITS.iter().any(|start| name.starts_with(start));
        if !name.is_empty() && !is_essential && systemd::is_enabled(&name).await {
            units.push(v1::ProbedUnit {
                must_stop: is_new_mirror || holders.contains(&name),
                name,
                failed: String::new(),
            });
        }
    }
    units
}

async fn try_check(check: &Check, draft: &Definition) -> v1::ProbedCheck {
    let found =
        check_network(&check.probe, draft, body_pattern(check).as_ref(), check.timeout.min(CHECK_TIMEOUT))
            .await;
    let (result, detail) = match found.map(verdict) {
        Some(Verdict::Good) => (ProbeResult::Passing, Fact::default()),
        Some(Verdict::Bad(why)) => (ProbeResult::Failing, why),
        Some(Verdict::Unknown(why)) => (ProbeResult::Unknown, why),
        None => (ProbeResult::Skipped, Fact::default()),
    };
    v1::ProbedCheck {
        name: check.resource(),
        result: result.into(),
        coded_detail: farm_wire::coded(&detail),
        detail: detail.text,
    }
}

fn probed_port(service: &Service, port: u16, state: PortUse, holder: String) -> v1::ProbedPort {
    let v1::Service { vip, protocol, .. } = service.to_wire();
    v1::ProbedPort { vip, protocol, port: port.into(), state: state.into(), holder }
}

/// All sockets that take new clients. One of the kernel has no holder.
async fn listeners_with_holders(
    protocol: Protocol,
) -> Result<Vec<(Listener, Option<Holder>)>, farm_host::Error> {
    let listeners = SockDiag::open()?.bound_where(protocol, false, |_| true).await?;
    let addresses = listeners.iter().map(|listener| listener.at).collect();
    let found = tokio::task::spawn_blocking(move || holders(protocol, &addresses)).await.unwrap_or_default();
    Ok(listeners
        .into_iter()
        .map(|listener| (listener, found.iter().find(|holder| holder.at == listener.at).cloned()))
        .collect())
}

/// Whether a socket would already receive the clients of `service`, which has this single port.
async fn is_bound(service: &Service, port: u16) -> Result<bool, farm_host::Error> {
    let (mut diag, ports) = (SockDiag::open()?, BTreeSet::from([port]));
    let bound = match service.protocol {
        Protocol::Tcp => diag.listeners(&ports).await?,
        Protocol::Udp => diag.receivers(&ports).await?,
    };
    Ok(bound.iter().map(SocketAddr::ip).any(|ip| ip.is_unspecified() || ip == service.vip.ip))
}
