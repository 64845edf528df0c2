//! Tests the ports and the health checks of a draft on every server. It takes seconds, so it is not part of the review.

use std::collections::BTreeMap;

use farm_proto::v1::{self, PortUse, ProbeResult};
use maud::{Markup, Render, html};

use super::View;
use super::draft::{Draft, to_wire};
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

impl View<'_> {
    pub(super) fn probed_ports(&self) -> Markup {
        let t = self.t;
        let results = self.by_result(|server| {
            server.ports.iter().map(|port| (port.port, port.state(), port.holder.as_str())).collect()
        });
        html! {
            @for ((port, state, holder), nodes) in results {
                @match state {
                    PortUse::Free => (line(Tone::Up, &t.port_free(port, nodes), "")),
                    PortUse::Own => (line(Tone::Up, &t.port_own(port, nodes), "")),
                    PortUse::Taken => (line(Tone::Wait, &t.port_taken(port, nodes), holder)),
                    PortUse::Unknown | PortUse::Unspecified => (line(Tone::Stop, &t.untested(port, nodes), "")),
                }
            }
        }
    }

    pub(super) fn probed_checks(&self) -> Markup {
        let t = self.t;
        let servers = match &self.review.probe {
            None => return Markup::default(),
            Some(Err(problem)) => return ui::problem(t.0, Some(problem)),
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
            .is_ok_and(|(_, status)| status.lives.iter().any(|life| life.place() == v1::Place::Up));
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
                (line(Tone::Wait, &t.no_answer(&server.node), html! { span lang="en" { (server.failed) } }))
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
