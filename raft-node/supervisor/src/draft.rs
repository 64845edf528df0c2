//! Tries the health checks and the ports of a definition that has not been applied. It never runs a program of the draft, because
//! the console asks while the administrator is still typing.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use farm_core::Fact;
use farm_core::model::{Module, Protocol, Service};
use farm_core::resource::Verdict;
use farm_host::cgroup::Cgroup;
use farm_host::check::holder;
use farm_host::sockets::SockDiag;
use farm_module::{Check, Definition};
use farm_proto::v1::{self, PortUse, ProbeResult};
use farm_wire::Wire;
use futures::future::join_all;

use crate::Modules;
use crate::scripts::is_watched;
use crate::supervision::{body_pattern, check_network, verdict};

/// Shortens longer timeouts, because a person is waiting.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

impl Modules {
    /// Tries `draft` on this node. `applied` is the module that it would replace.
    pub async fn probe(&self, draft: &Definition, applied: Option<&Module>) -> v1::ProbedServer {
        let checks = join_all(draft.checks.iter().map(try_check)).await;
        let mut ports = Vec::new();
        for (service, _) in &draft.services {
            let (state, holder) = match is_bound(service).await {
                Ok(true) => self.user_of(service, draft, applied).await,
                Ok(false) => (PortUse::Free, String::new()),
                Err(_) => (PortUse::Unknown, String::new()),
            };
            let v1::Service { vip, protocol, port, .. } = service.to_wire();
            ports.push(v1::ProbedPort { vip, protocol, port, state: state.into(), holder });
        }
        v1::ProbedServer { checks, ports, ..v1::ProbedServer::default() }
    }

    /// Finds out who has the port of `service`, which is in use.
    async fn user_of(
        &self,
        service: &Service,
        draft: &Definition,
        applied: Option<&Module>,
    ) -> (PortUse, String) {
        let Service { vip, protocol, port, .. } = *service;
        let is_up = matches!(self.place(&draft.name), Some(("UP", _)));
        // The application may run outside of the module's control group, for example in a container.
        if is_up && applied.is_some_and(|module| module.services.contains_key(&(vip, protocol, port))) {
            return (PortUse::Own, String::new());
        }
        if protocol == Protocol::Udp {
            return (PortUse::Taken, String::new());
        }
        let group =
            self.root.get().and_then(|root| Cgroup::existing(&format!("{root}/modules/{}", draft.name)).ok());
        let group = group.map(|group| group.path().to_owned()).unwrap_or_default();
        match tokio::task::spawn_blocking(move || holder(&[port], &group)).await.ok().flatten() {
            Some(holder) if is_watched(draft, &holder) => (PortUse::Own, String::new()),
            Some(holder) => (PortUse::Taken, format!("{} (pid {})", holder.name, holder.pid)),
            None => (if is_up { PortUse::Own } else { PortUse::Taken }, String::new()),
        }
    }
}

async fn try_check(check: &Check) -> v1::ProbedCheck {
    let found =
        check_network(&check.probe, body_pattern(check).as_ref(), check.timeout.min(CHECK_TIMEOUT)).await;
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

/// Whether a socket would already receive the clients of `service`.
async fn is_bound(service: &Service) -> Result<bool, farm_host::Error> {
    let (mut diag, ports) = (SockDiag::open()?, BTreeSet::from([service.port]));
    let bound = match service.protocol {
        Protocol::Tcp => diag.listeners(&ports).await?,
        Protocol::Udp => diag.receivers(&ports).await?,
    };
    Ok(bound.iter().map(SocketAddr::ip).any(|ip| ip.is_unspecified() || ip == service.vip.ip))
}
