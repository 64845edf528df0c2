//! Tests the ports and the health checks of a draft on every server. It takes seconds, so it is not part of the review.

use std::collections::BTreeMap;

use farm_proto::v1::{self, PortUse, ProbeResult};
use farm_view::mirror::runs_application;
use maud::{Markup, Render, html};

use super::draft::{Draft, to_wire};
use super::{Action, View};
use crate::client::{Client, rpc};
use crate::facts;
use crate::problem::Result;
use crate::ui::{self, Tone};

pub(super) async fn run(client: &Client, draft: &Draft) -> Result<v1::ModuleProbeResponse> {
    rpc!(
        client,
        module_probe,
        v1::ModuleProbeRequest { module: draft.name.clone(), files: to_wire(&draft.files) }
    )
}

pub(super) async fn disable_unit(
    client: &Client,
    draft: &Draft,
    unit: &str,
) -> Result<v1::ModuleProbeResponse> {
    let (module, files) = (draft.name.clone(), to_wire(&draft.files));
    rpc!(client, unit_disable, v1::UnitDisableRequest { module, files, unit: unit.into() })
}

impl View<'_> {
    /// The units that systemd would start beside the module, each with the button that disables it.
    pub(super) fn probed_units(&self) -> Markup {
        let t = self.t;
        let results =
            self.by_result(|server| server.units.iter().map(|unit| (&unit.name, unit.must_stop)).collect());
        html! {
            @if let Action::DisableUnit(unit) = self.action {
                @match &self.review.probe {
                    Some(Ok(response)) if response.findings.is_empty() => (line(Tone::Up, &t.unit_disabled(unit), "")),
                    Some(Err(problem)) => (ui::problem(t.0, Some(problem))),
                    _ => (line(Tone::Stop, &t.probe_needs_valid(), "")),
                }
            }
            @for ((unit, must_stop), nodes) in results {
                (line(Tone::Wait, &t.unit_enabled(unit, nodes), if must_stop { t.unit_must_stop() } else { t.unit_keeps_running() }))
                p.hint {
                    button.button.risky[must_stop] name="do" value={ "disable " (unit) } formaction=(self.at("address")) {
                        @if must_stop { (t.stop_unit(unit)) } @else { (t.disable_unit(unit)) }
                    }
                }
            }
        }
    }

    /// Whether the application is installed. The review has that, because it takes no time.
    pub(super) fn installations(&self) -> Markup {
        let t = self.t;
        let mut groups = BTreeMap::<_, Vec<&str>>::new();
        for one in &self.review.installations {
            groups.entry((one.unknown, &one.missing)).or_default().push(&one.node);
        }
        html! {
            @for ((unknown, missing), nodes) in groups {
                @let nodes = t.0.list(nodes);
                @if unknown {
                    (line(Tone::Stop, &t.installation_unknown(nodes), ""))
                } @else if missing.is_empty() {
                    (line(Tone::Up, &t.installed(nodes), ""))
                } @else {
                    (ui::notice(Tone::Wait, t.not_installed(nodes, missing.join(", "))))
                }
            }
        }
    }

    /// The ports whose state is `shown`.
    pub(super) fn probed_ports(&self, shown: fn(PortUse) -> bool) -> Markup {
        let t = self.t;
        let results = self.by_result(|server| {
            let ports = server.ports.iter().filter(|port| shown(port.state()));
            ports.map(|port| (port.port, port.state(), port.holder.as_str())).collect()
        });
        html! {
            @for ((port, state, holder), nodes) in results {
                @match state {
                    PortUse::Free => (line(Tone::Up, &t.port_free(port, nodes), "")),
                    PortUse::Own => (line(Tone::Up, &t.port_own(port, nodes), "")),
                    PortUse::Taken => (line(Tone::Wait, &t.port_taken(port, nodes), holder)),
                    PortUse::Exposed => (line(Tone::Wait, &t.port_exposed(port, nodes), holder)),
                    PortUse::Unknown | PortUse::Unspecified => (line(Tone::Stop, &t.untested(port, nodes), "")),
                }
            }
        }
    }

    pub(super) fn probed_checks(&self) -> Markup {
        let t = self.t;
        let servers = match &self.review.probe {
            None => return Markup::default(),
            Some(Err(problem)) => return ui::problem(t.0, (self.action == Action::Probe).then_some(problem)),
            Some(Ok(response)) if !response.findings.is_empty() => {
                return line(Tone::Stop, &t.probe_needs_valid(), "");
            }
            Some(Ok(response)) => &response.servers,
        };
        let results = self.by_result(|server| {
            server
                .checks
                .iter()
                .map(|check| {
                    let has_cause = matches!(check.result(), ProbeResult::Failing | ProbeResult::Unknown);
                    (
                        &check.name,
                        check.result(),
                        if has_cause {
                            facts::say(t.0, &check.detail, check.coded_detail.as_ref())
                        } else {
                            String::new()
                        },
                    )
                })
                .collect()
        });
        let runs = self
            .visit
            .module(&self.draft.name)
            .is_ok_and(|(_, status)| status.lives.iter().any(runs_application));
        html! {
            @if !runs && results.iter().any(|((_, result, _), _)| *result == ProbeResult::Failing) { p.small.soft { (t.not_running()) } }
            @for ((name, result, cause), nodes) in results {
                @match result {
                    ProbeResult::Passing => (line(Tone::Up, &t.passes(name, nodes), "")),
                    ProbeResult::Failing => (line(if runs { Tone::Wait } else { Tone::Stop }, &t.fails(name, nodes), &cause)),
                    ProbeResult::Skipped => (line(Tone::Stop, &t.skipped(name), "")),
                    ProbeResult::Unknown | ProbeResult::Unspecified => (line(Tone::Stop, &t.untested(name, nodes), &cause)),
                }
            }
            @for server in servers.iter().filter(|server| !server.failed.is_empty()) {
                (line(Tone::Wait, &t.no_answer(&server.node), html! { span { (facts::clause(t.0, &server.failed, server.coded_failed.as_ref())) } }))
            }
        }
    }

    /// Each result, with the names of the servers that have it.
    fn by_result<'a, R: Ord>(&'a self, results: impl Fn(&'a v1::ProbedServer) -> Vec<R>) -> Vec<(R, String)> {
        let mut groups = BTreeMap::<R, Vec<&str>>::new();
        for server in self.review.probe.iter().flatten().flat_map(|response| &response.servers) {
            for result in results(server) {
                let nodes = groups.entry(result).or_default();
                nodes.push(&server.node);
                nodes.dedup();
            }
        }
        groups.into_iter().map(|(result, nodes)| (result, self.t.0.list(nodes))).collect()
    }
}

fn line(tone: Tone, text: &str, detail: impl Render) -> Markup {
    html! { p.hint { (ui::icon(tone)) span { (text) " " span.soft { (detail) } } } }
}
