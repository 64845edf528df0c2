//! Measures and records the traffic of each module on this server, and reads the records of all servers (ADR 46).

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use farm_consensus::{Cluster, Peers};
use farm_core::id::NodeId;
use farm_core::model::{Module, ModuleName, Node, Role};
use farm_core::state::ClusterState;
use farm_proto::v1::{self, HistoryPeriod};
use farm_store::Gauge;
use farm_supervisor::Modules;
use farm_telemetry::history::{HistoryFiles, STEPS, merged, period_start, step_ms, step_start};
use farm_telemetry::journal::now_ms;
use farm_traffic::{Counts, HostView};
use futures::future::join_all;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::Health;

/// Interval between measurements. The filter's counters are read once a second.
const MEASURE_EVERY: Duration = Duration::from_secs(2);
/// The measurements that the status shows as one. Fewer would make a low rate jump.
const RECENT: usize = 3;
/// A page is drawn without a server that takes longer, also if that is due to other calls in the queue.
const FETCH_TIMEOUT: Duration = Duration::from_secs(1);
/// The time after the end of a step by which a server has written it.
const WRITTEN_AFTER_MS: u64 = 3_000;

/// The traffic of this server.
pub struct TrafficHistory {
    files: HistoryFiles,
    disk: Gauge,
    recent: Mutex<Vec<v1::RecentTraffic>>,
}

/// What is known of one module between two measurements.
#[derive(Default)]
struct Meter {
    /// The count of bytes written to its volume.
    written: Option<u64>,
    recent: VecDeque<v1::Traffic>,
    /// The sum of the measurements that are not in the file yet. They are in one step.
    unwritten: Option<v1::Traffic>,
}

impl Meter {
    /// Takes the sum of a step that has ended.
    fn finish_step(&mut self, now_ms: u64) -> Option<v1::Traffic> {
        let step = |at_ms: u64| step_start(HistoryPeriod::Hour, at_ms);
        self.unwritten.take_if(|sum| step(sum.at_ms) != step(now_ms))
    }

    /// Adds a measurement, in which `written_bytes` is the count of the device.
    fn add(&mut self, mut traffic: v1::Traffic) {
        let before = std::mem::replace(&mut self.written, traffic.written_bytes);
        traffic.written_bytes = self.written.zip(before).and_then(|(now, before)| now.checked_sub(before));
        self.unwritten = Some(self.unwritten.map_or(traffic, |sum| merged(sum, traffic)));
        if self.recent.len() == RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back(traffic);
    }

    /// The last measurements as one; `None` if there has been none for a whole step.
    fn recent(&self, now_ms: u64) -> Option<v1::Traffic> {
        let last =
            self.recent.back().filter(|last| now_ms.abs_diff(last.at_ms) < step_ms(HistoryPeriod::Hour))?;
        let sum = self.recent.iter().copied().reduce(merged)?;
        Some(v1::Traffic { open_connections: last.open_connections, free_bytes: last.free_bytes, ..sum })
    }
}

impl TrafficHistory {
    /// The history below `data_dir`. It is not written while the log needs the space on `disk`.
    #[must_use]
    pub fn new(data_dir: &Path, disk: Gauge) -> Self {
        Self { files: HistoryFiles::new(data_dir), disk, recent: Mutex::default() }
    }

    /// The last few seconds of each module.
    #[must_use]
    pub fn recent(&self) -> Vec<v1::RecentTraffic> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<v1::RecentTraffic>> {
        // The list is replaced as a whole, so a panic cannot leave it inconsistent.
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Answers the peer call `History` for these modules.
    pub async fn read(
        &self,
        modules: Vec<String>,
        request: v1::PeerHistoryRequest,
    ) -> v1::PeerHistoryResponse {
        let files = match request.copy_of {
            0 => self.files.clone(),
            node => self.files.copy_of(NodeId(node)),
        };
        let (period, from_ms, now_ms) = (request.period(), request.from_ms, now_ms());
        let series = move |module: String| {
            let since_ms = files.since(&module)?;
            let wants_samples = period != HistoryPeriod::Unspecified;
            let mut samples = if wants_samples { files.samples(&module, period, now_ms) } else { Vec::new() };
            samples.retain(|sample| sample.at_ms >= from_ms);
            Some(v1::TrafficSeries { module, node: String::new(), since_ms, samples })
        };
        let all = spawn_blocking(move || modules.into_iter().filter_map(series).collect::<Vec<_>>());
        v1::PeerHistoryResponse { series: all.await.unwrap_or_default(), now_ms }
    }

    /// Measures until it is cancelled.
    pub async fn record(self: Arc<Self>, cluster: Cluster, host: Arc<HostView>, modules: Arc<Modules>) {
        let mut meters: BTreeMap<ModuleName, Meter> = BTreeMap::new();
        let mut before = host.tallies.measured();
        loop {
            sleep(MEASURE_EVERY).await;
            let (snapshot, current, now) = (cluster.snapshot(), host.tallies.measured(), now_ms());
            let measured_ms =
                u64::try_from(current.1.saturating_sub(before.1).as_millis()).unwrap_or(u64::MAX);
            meters.retain(|name, _| snapshot.state.modules.contains_key(name));
            let finished =
                meters.iter_mut().filter_map(|(name, meter)| Some((name.0.clone(), meter.finish_step(now)?)));
            let finished: Vec<(String, v1::Traffic)> = finished.collect();
            for (name, module) in &snapshot.state.modules {
                // The history begins with the first start, because availability counts from then on.
                let was_served =
                    || meters.contains_key(name) || module.assignment.iter().any(|b| b.current.is_some());
                if measured_ms == 0 || !module.has_clients() || !was_served() {
                    continue;
                }
                let volume = modules.volume_use(name);
                let traffic = v1::Traffic {
                    at_ms: now,
                    measured_ms,
                    open_connections: host.spreads.of(name).map_or(0, |spread| spread.connections),
                    written_bytes: volume.and_then(|(_, written)| written),
                    free_bytes: volume.map(|(free, _)| free),
                    ..increase(module, &before.0, &current.0)
                };
                meters.entry(name.clone()).or_default().add(traffic);
            }
            let recent = |(name, meter): (&ModuleName, &Meter)| {
                let traffic = Some(meter.recent(now)?);
                Some(v1::RecentTraffic { module: name.0.clone(), node: cluster.me().0, traffic })
            };
            *self.lock() = meters.iter().filter_map(recent).collect();
            before = current;
            if !finished.is_empty() {
                self.clone().write(finished).await;
            }
        }
    }

    /// Copies the new steps of one other server until it is cancelled, so that its line stays in the charts when it fails.
    pub async fn copy(self: Arc<Self>, cluster: Cluster, peers: Peers) {
        let step = step_ms(HistoryPeriod::Hour);
        let mut newest: Option<(NodeId, u64)> = None;
        loop {
            sleep(Duration::from_millis(step - now_ms().saturating_sub(WRITTEN_AFTER_MS) % step)).await;
            let all = servers(&cluster.snapshot().state);
            let Some(node) = all.keys().copied().find(|node| copier(&all, *node) == Some(cluster.me()))
            else {
                continue;
            };
            let from_ms = newest.filter(|(of, _)| *of == node).map_or(0, |(_, at_ms)| at_ms);
            let request =
                v1::PeerHistoryRequest { period: HistoryPeriod::Hour.into(), from_ms, ..Default::default() };
            let Ok(mut answer) = peers.history(node, request).await else { continue };
            newest =
                answer.series.iter().filter_map(|series| Some((node, series.samples.last()?.at_ms))).max();
            // Only the names of known modules reach the file system.
            answer
                .series
                .retain(|series| cluster.snapshot().state.modules.keys().any(|name| name.0 == series.module));
            let now = now_ms();
            for series in &mut answer.series {
                align(&mut series.samples, HistoryPeriod::Hour, answer.now_ms, now);
            }
            let history = self.clone();
            let write = move || {
                if history.disk.has_room()
                    && let Err(error) = history.files.update_copy(node, &answer.series)
                {
                    tracing::debug!(%error, "cannot write the copy of a history");
                }
            };
            // A panic has already been reported.
            let _ = spawn_blocking(write).await;
        }
    }

    /// A step that cannot be written is a gap in the charts. The conditions of the disk tell the operator why.
    async fn write(self: Arc<Self>, steps: Vec<(String, v1::Traffic)>) {
        let write = move || {
            let steps = if self.disk.has_room() { steps } else { Vec::new() };
            for (module, traffic) in steps {
                if let Err(error) = self.files.add(&module, traffic) {
                    tracing::debug!(%error, %module, "cannot write the history");
                }
            }
        };
        // A panic has already been reported.
        let _ = spawn_blocking(write).await;
    }
}

/// Completed handshakes count as connections, so a server whose application is down shows none.
fn increase(module: &Module, before: &Counts, current: &Counts) -> v1::Traffic {
    let mut traffic = v1::Traffic::default();
    for service in module.services.keys() {
        let [before, current] =
            [before, current].map(|counts| counts.services.get(service).copied().unwrap_or_default());
        let more = current.zip(before, u64::saturating_sub);
        traffic.connections = traffic.connections.saturating_add(more.completions);
        traffic.received_bytes = traffic.received_bytes.saturating_add(more.bytes);
    }
    traffic
}

/// The names of the servers that have a history.
fn servers(state: &ClusterState) -> BTreeMap<NodeId, String> {
    let has_history = |node: &&Node| node.role == Role::Server && !state.has_returned(node);
    state.nodes.values().filter(has_history).map(|node| (node.id, node.name.clone())).collect()
}

/// The server that copies the history of `node`: the next one, in a circle.
fn copier(servers: &BTreeMap<NodeId, String>, node: NodeId) -> Option<NodeId> {
    let later = servers.keys().filter(|id| **id > node);
    later.chain(servers.keys()).copied().find(|id| *id != node)
}

/// The history of one server.
struct Fetched {
    node: String,
    /// It did not answer, so `answer` is from its copy, or is empty.
    is_missing: bool,
    answer: v1::PeerHistoryResponse,
}

async fn ask(
    health: &Health,
    node: NodeId,
    request: v1::PeerHistoryRequest,
) -> Option<v1::PeerHistoryResponse> {
    timeout(FETCH_TIMEOUT, health.peers.history(node, request)).await.ok()?.ok()
}

/// Asks the server `node`, or all servers if that is empty.
async fn fetch(health: &Health, node: &str, request: &v1::PeerHistoryRequest) -> Vec<Fetched> {
    let all = servers(&health.cluster.snapshot().state);
    let mut asked = Vec::new();
    for (&id, name) in &all {
        if !node.is_empty() && !name.eq_ignore_ascii_case(node) {
            continue;
        }
        let (node, other) = (name.clone(), copier(&all, id));
        asked.push(async move {
            let own = ask(health, id, request.clone()).await;
            let is_missing = own.is_none();
            let answer = match other.filter(|_| is_missing) {
                Some(other) => {
                    ask(health, other, v1::PeerHistoryRequest { copy_of: id.0, ..request.clone() }).await
                }
                None => own,
            };
            Fetched { node, is_missing, answer: answer.unwrap_or_default() }
        });
    }
    join_all(asked).await
}

/// The history of the servers, on the clock of this node.
pub(super) async fn of_servers(health: &Health, request: &v1::HistoryRequest) -> v1::HistoryResponse {
    let period = request.period().max(HistoryPeriod::Hour);
    let asked = v1::PeerHistoryRequest {
        module: request.module.clone(),
        period: period.into(),
        ..Default::default()
    };
    let answers = fetch(health, &request.node, &asked).await;
    let now = now_ms();
    let mut history = v1::HistoryResponse {
        from_ms: period_start(period, now),
        step_ms: step_ms(period),
        steps: STEPS,
        ..v1::HistoryResponse::default()
    };
    for Fetched { node, is_missing, answer } in answers {
        history.missing.extend(is_missing.then(|| node.clone()));
        for mut series in answer.series {
            align(&mut series.samples, period, answer.now_ms, now);
            history.series.push(v1::TrafficSeries { node: node.clone(), ..series });
        }
    }
    history
}

/// Moves samples from a clock that shows `theirs` to one that shows `ours`, by whole steps.
fn align(samples: &mut Vec<v1::Traffic>, period: HistoryPeriod, theirs: u64, ours: u64) {
    let shift = step_start(period, theirs.abs_diff(ours).saturating_add(step_ms(period) / 2));
    samples.retain_mut(|sample| {
        sample.at_ms = if theirs < ours {
            sample.at_ms.saturating_add(shift)
        } else {
            sample.at_ms.saturating_sub(shift)
        };
        (period_start(period, ours)..=ours).contains(&sample.at_ms)
    });
}

/// The Unix time of the first measurement of each module, on any server.
pub(super) async fn served_since(health: &Health) -> BTreeMap<String, u64> {
    let answers = fetch(health, "", &v1::PeerHistoryRequest::default()).await;
    let mut first = BTreeMap::new();
    for series in answers.into_iter().flat_map(|fetched| fetched.answer.series) {
        let since = first.entry(series.module).or_insert(series.since_ms);
        *since = series.since_ms.min(*since);
    }
    first
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: u64 = 1_769_860_800_000;

    fn measured(second: u64, written_bytes: Option<u64>) -> v1::Traffic {
        let at_ms = NOON + second * 1000;
        v1::Traffic { at_ms, measured_ms: 2000, connections: 1, written_bytes, ..v1::Traffic::default() }
    }

    #[test]
    fn a_step_is_written_once_when_it_has_ended_and_the_status_forgets_a_stalled_meter() {
        let mut meter = Meter::default();
        [1, 3, 5, 7].into_iter().for_each(|second| meter.add(measured(second, None)));
        assert_eq!(meter.finish_step(NOON + 9_000), None);
        assert_eq!(
            meter.finish_step(NOON + 11_000).map(|sum| (sum.measured_ms, sum.connections)),
            Some((8000, 4))
        );
        assert_eq!(meter.finish_step(NOON + 13_000), None);
        assert_eq!(meter.recent(NOON + 9_000).map(|sum| sum.connections), Some(3));
        assert_eq!(meter.recent(NOON + 19_000), None);
    }

    #[test]
    fn writes_count_only_between_two_readings_of_the_same_device() {
        let mut meter = Meter::default();
        let written = [Some(900), Some(950), None, Some(2000), Some(10), Some(15)].map(|count| {
            meter.add(measured(0, count));
            meter.recent.back().unwrap().written_bytes
        });
        assert_eq!(written, [None, Some(50), None, None, None, Some(5)]);
    }

    #[test]
    fn each_server_is_copied_by_the_next_one() {
        let of = |ids: &[u64], node: u64| {
            let all: BTreeMap<_, _> = ids.iter().map(|id| (NodeId(*id), String::new())).collect();
            copier(&all, NodeId(node)).map(|id| id.0)
        };
        assert_eq!([1, 4, 9].map(|node| of(&[1, 4, 9], node)), [Some(4), Some(9), Some(1)]);
        assert_eq!(of(&[1], 1), None);
    }

    #[test]
    fn the_history_of_a_server_with_another_clock_is_moved() {
        for (theirs, expected) in [(NOON + 61_000, NOON - 60_000), (NOON + 900, NOON), (NOON - 900, NOON)] {
            let mut samples = vec![measured(0, None)];
            align(&mut samples, HistoryPeriod::Hour, theirs, NOON);
            assert_eq!(samples[0].at_ms, expected);
        }
    }
}
