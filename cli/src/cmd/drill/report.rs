//! The report of a drill: one page of text.

use std::net::SocketAddr;
use std::time::Duration;

use farm_proto::v1;
use serde::Serialize;

use crate::probe::Felt;

/// A connection that takes longer was delayed by the failure: a lost SYN is sent again after a second (RFC 6298 §2).
const LATE: Duration = Duration::from_millis(100);
/// The results that show whether a service is back. Timeouts of earlier connections arrive among them.
const LAST: usize = 10;

/// What clients noticed at one service.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(super) struct Clients {
    /// Its address and port.
    pub service: SocketAddr,
    /// New connections.
    pub connections: usize,
    /// Those that took longer than 100 ms.
    pub late: usize,
    /// Those that failed.
    pub failed: usize,
    /// The longest that succeeded, in milliseconds.
    pub slowest_ms: u128,
    /// Connections that were open before.
    pub kept: usize,
    /// Those of them that ended.
    pub ended: usize,
    /// New connections succeeded at the end.
    pub recovered: bool,
}

impl Clients {
    pub(super) fn of(service: SocketAddr, felt: &Felt) -> Self {
        let took: Vec<Duration> = felt.attempts.iter().filter_map(|attempt| attempt.took).collect();
        Self {
            service,
            connections: felt.attempts.len(),
            late: took.iter().filter(|took| **took > LATE).count(),
            failed: felt.attempts.len() - took.len(),
            slowest_ms: took.iter().max().map_or(0, Duration::as_millis),
            kept: felt.kept,
            ended: felt.ended,
            recovered: felt.attempts.iter().rev().take(LAST).any(|attempt| attempt.took.is_some()),
        }
    }

    fn line(&self) -> String {
        let Self { service, connections, late, failed, slowest_ms, kept, ended, .. } = self;
        format!(
            "  {service}: {connections} new connections, {failed} failed, {late} took longer than {} ms (slowest: \
             {slowest_ms} ms); {ended} of {kept} open connections were cut\n",
            LATE.as_millis()
        )
    }
}

/// A completed drill.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Report {
    pub cluster: String,
    pub what: String,
    /// Number of new connections that may fail: a killed application refuses them until Farm detects the failure.
    pub spared: usize,
    pub begun: String,
    /// Time from the end of the outage to recovery, or what has not recovered.
    pub back: Result<Duration, String>,
    pub clients: Vec<Clients>,
    /// Services whose address is this machine's own.
    pub here: Vec<SocketAddr>,
    /// Services whose application runs only on the failing node. They are unavailable until it has started again.
    pub restarted: Vec<SocketAddr>,
    pub why: Vec<String>,
}

impl Report {
    /// The farm has recovered, and no more than the allowed new connections have failed.
    pub(super) fn passed(&self) -> bool {
        let is_acceptable = |clients: &Clients| {
            if self.restarted.contains(&clients.service) {
                clients.recovered
            } else {
                clients.failed <= self.spared
            }
        };
        self.back.is_ok() && self.clients.iter().all(is_acceptable)
    }

    pub(super) fn text(&self) -> String {
        let verdict = match (self.passed(), self.clients.is_empty()) {
            (false, _) => "FAILED",
            (true, false) => "PASSED",
            (true, true) => "PASSED, but no client was measured",
        };
        let back = match &self.back {
            Ok(after) => format!("to normal {:.1} s after the end of the outage", after.as_secs_f32()),
            Err(left) => format!("not in time: {left}"),
        };
        let mut text = format!(
            "Failover drill, cluster {}\n\nResult: {verdict}\nDrill:  {}\nStart:  {}\nBack:   {back}\n\n\
             What clients noticed:\n",
            self.cluster, self.what, self.begun
        );
        self.clients.iter().for_each(|clients| text.push_str(&clients.line()));
        for at in &self.here {
            text.push_str(&format!("  {at}: not measured, because this machine has the address itself\n"));
        }
        if self.clients.is_empty() && self.here.is_empty() {
            text.push_str("  not measured, because there is no TCP service with a single port; name a port of a range with --port\n");
        }
        if !self.here.is_empty() {
            text.push_str("  To measure it, run farmctl on a client: see farmctl drill --help.\n");
        }
        if !self.why.is_empty() {
            text.push_str("\nIncident:\n");
            self.why.iter().for_each(|line| text.push_str(&format!("  {line}\n")));
        }
        text
    }
}

/// The failure, in words.
pub(super) fn what(request: &v1::DrillRequest, drill: &v1::DrillResponse, over: bool) -> String {
    let (name, module) = (&drill.name, &request.module);
    let (is_killed, is_frozen) = if over { ("was killed", "was frozen") } else { ("is killed", "is frozen") };
    if !module.is_empty() {
        return format!("the application of {module} on {name} {is_killed}");
    }
    let seconds = Duration::from_millis(drill.for_ms).as_secs_f32();
    let leader = if request.leader { ", the leader," } else { "" };
    format!("the daemon of {name}{leader} {is_frozen} for {seconds} s, as on a machine that hangs")
}

/// The result of a dry run.
pub(super) fn plan(request: &v1::DrillRequest, drill: &v1::DrillResponse) -> String {
    format!(
        "Dry run: nothing was changed. The farm would survive this now: {}.\nThe drill cuts connections that \
         are open there, as a real failure does. To run it, add --yes.\n",
        what(request, drill, false)
    )
}

/// The report as JSON.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(super) struct Summary {
    /// `false`: it was a dry run.
    done: bool,
    what: String,
    node: String,
    for_ms: u64,
    passed: Option<bool>,
    back_after_ms: Option<u128>,
    not_green: Option<String>,
    clients: Vec<Clients>,
    not_measured: Vec<SocketAddr>,
    why: Vec<String>,
}

impl Summary {
    pub(super) fn plan(request: &v1::DrillRequest, drill: &v1::DrillResponse) -> Self {
        Self {
            done: false,
            what: what(request, drill, false),
            node: drill.name.clone(),
            for_ms: drill.for_ms,
            passed: None,
            back_after_ms: None,
            not_green: None,
            clients: Vec::new(),
            not_measured: Vec::new(),
            why: Vec::new(),
        }
    }

    pub(super) fn done(drill: &v1::DrillResponse, report: &Report) -> Self {
        Self {
            done: true,
            what: report.what.clone(),
            node: drill.name.clone(),
            for_ms: drill.for_ms,
            passed: Some(report.passed()),
            back_after_ms: report.back.as_ref().ok().map(Duration::as_millis),
            not_green: report.back.as_ref().err().cloned(),
            clients: report.clients.clone(),
            not_measured: report.here.clone(),
            why: report.why.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::Attempt;

    fn felt(took_ms: &[Option<u64>]) -> Felt {
        let attempt = |ms: &Option<u64>| Attempt { took: ms.map(Duration::from_millis) };
        Felt { attempts: took_ms.iter().map(attempt).collect(), kept: 16, ended: 5 }
    }

    fn report(took_ms: &[Option<u64>]) -> Report {
        let at = SocketAddr::from(([192, 0, 2, 100], 80));
        Report {
            cluster: "airport".into(),
            what: "the daemon of node2 was frozen for 10 s".into(),
            spared: 0,
            begun: "2026-01-31T06:00:00Z".into(),
            back: Ok(Duration::from_millis(1500)),
            clients: vec![Clients::of(at, &felt(took_ms))],
            here: Vec::new(),
            restarted: Vec::new(),
            why: vec!["Cause: a drill".into()],
        }
    }

    #[test]
    fn one_page_says_whether_it_passed_and_what_clients_felt() {
        let text = report(&[Some(1), Some(1040), Some(2)]).text();
        assert_eq!(
            text,
            "Failover drill, cluster airport\n\nResult: PASSED\nDrill:  the daemon of node2 was frozen for 10 s\n\
             Start:  2026-01-31T06:00:00Z\nBack:   to normal 1.5 s after the end of the outage\n\nWhat clients noticed:\n  \
             192.0.2.100:80: 3 new connections, 0 failed, 1 took longer than 100 ms (slowest: 1040 ms); 5 of 16 open \
             connections were cut\n\nIncident:\n  Cause: a drill\n"
        );
    }

    #[test]
    fn a_mirror_may_be_unavailable_during_its_failover_but_not_afterwards() {
        let passed = |took_ms: &[_]| {
            Report { restarted: vec![([192, 0, 2, 100], 80).into()], ..report(took_ms) }.passed()
        };
        assert!(passed(&[[Some(1); LAST], [None; LAST], [Some(1); LAST]].concat()));
        assert!(!passed(&[[Some(1); LAST], [None; LAST]].concat()));
    }

    #[test]
    fn a_client_that_failed_or_a_farm_that_did_not_come_back_is_no_success() {
        assert!(report(&[Some(1)]).passed());
        assert!(!report(&[Some(1), None]).passed());
        assert!(Report { spared: 1, ..report(&[Some(1), None]) }.passed());
        assert!(!Report { spared: 1, ..report(&[None, None]) }.passed());
        let late = Report { back: Err("node2: node_silent".into()), ..report(&[Some(1)]) };
        assert!(
            !late.passed() && late.text().contains("FAILED") && late.text().contains("node2: node_silent")
        );
        let blind = Report { clients: Vec::new(), here: vec![([192, 0, 2, 100], 80).into()], ..report(&[]) };
        assert!(
            blind.passed()
                && blind.text().contains("no client was measured")
                && blind.text().contains("not measured")
        );
    }
}
