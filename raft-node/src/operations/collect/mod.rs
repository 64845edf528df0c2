//! Collects this node's part of a support snapshot. Each piece (one file) is limited in size and time, and has its secrets
//! removed. A piece that fails reports the cause and does not affect the others.

mod machine;

use std::collections::BTreeMap;
use std::sync::Arc;

use farm_consensus::{Cluster, Peers};
use farm_core::model::{BucketState, ModuleName};
use farm_core::state::ClusterState;
use farm_proto::v1;
use farm_telemetry::journal::{Journal, KEPT, Record};
use farm_telemetry::redact::{LogRedactor, redact_file};
use farm_traffic::{HostView, counters};
use farm_view::Stamped;
use serde::Serialize;

use crate::config::Config;
use crate::operations::doctor::Doctor;

/// Maximum bytes of a piece. A longer one keeps its end, because that is the newest part of a log.
const PIECE_MAX: usize = 2 << 20;
/// Lines of the log of an application.
const APPLOG_LINES: u64 = 10_000;

/// Reads the pieces of this node.
pub struct Collector {
    /// The daemon's configuration.
    pub config: Config,
    /// The events of this node.
    pub journal: Journal,
    /// The agreed state, and the leader.
    pub cluster: Cluster,
    /// Calls nodes.
    pub peers: Peers,
    /// The filter and the interfaces of this node.
    pub host: Arc<HostView>,
    /// Runs the checks of `doctor`.
    pub doctor: Arc<Doctor>,
}

impl Collector {
    /// The names of all pieces that there are now.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        let own = [
            "events.jsonl",
            "incidents.jsonl",
            "counters.json",
            "look.txt",
            "raft.txt",
            "buckets.txt",
            "doctor.json",
            "farmd.toml",
        ];
        let state = self.cluster.snapshot().state.clone();
        let of_modules = state.modules.iter().flat_map(|(name, module)| {
            let files = self.cluster.vault().newest_files(module).unwrap_or_default().0;
            let files = files.into_keys().map(move |path| format!("modules/{name}/files/{path}"));
            [format!("modules/{name}/log.txt")].into_iter().chain(files)
        });
        let machine = machine::names().map(|name| format!("machine/{name}"));
        own.map(str::to_owned).into_iter().chain(of_modules).chain(machine).collect()
    }

    /// Handles the peer call `Piece`: returns one piece, or the list of all pieces if `name` is empty.
    pub async fn answer(&self, name: &str) -> v1::PieceResponse {
        if name.is_empty() {
            return v1::PieceResponse { names: self.names(), ..Default::default() };
        }
        match self.read(name).await {
            Ok(content) => v1::PieceResponse { content: content.into(), ..Default::default() },
            Err(missing) => v1::PieceResponse { missing, ..Default::default() },
        }
    }

    /// Reads a piece, truncates it and removes secrets.
    ///
    /// # Errors
    /// Why the piece is unavailable.
    pub async fn read(&self, name: &str) -> Result<Vec<u8>, String> {
        // Redacted before it is cut, because the cut could remove the part that marks a secret.
        let mut whole = redacted(name, self.read_raw(name).await?).await;
        let from = whole.ceil_char_boundary(whole.len().saturating_sub(PIECE_MAX));
        Ok(whole.split_off(from).into_bytes())
    }

    async fn read_raw(&self, name: &str) -> Result<Vec<u8>, String> {
        let state = self.cluster.snapshot().state.clone();
        match name {
            "events.jsonl" => Ok(json_lines(self.journal.tail(KEPT).0)),
            "incidents.jsonl" => Ok(json_lines(self.journal.incidents(KEPT))),
            "counters.json" => self.counters(),
            "look.txt" => {
                let look = self.peers.look(self.cluster.me()).await.ok_or("the daemon is stopping")?;
                Ok(format!("{look:#?}\n").into_bytes())
            }
            "raft.txt" => Ok(format!("{:#?}\n", self.cluster.role()).into_bytes()),
            "buckets.txt" => Ok(buckets(&state).into_bytes()),
            "doctor.json" => Ok(json(&findings(self.doctor.examine().await))),
            "farmd.toml" => file(&self.config.path),
            name => match name.split_once('/') {
                Some(("machine", name)) => machine::read(name)
                    .await
                    .unwrap_or_else(|| Err("there is no such part of a snapshot".into())),
                Some(("modules", rest)) => self.read_module_piece(&state, rest).await,
                _ => Err("there is no such part of a snapshot".into()),
            },
        }
    }

    async fn read_module_piece(&self, state: &ClusterState, rest: &str) -> Result<Vec<u8>, String> {
        let gone = || "there is no such part of a snapshot".to_owned();
        let (name, piece) = rest.split_once('/').ok_or_else(gone)?;
        let name = ModuleName(name.into());
        let module = state.modules.get(&name).ok_or_else(gone)?;
        if piece == "log.txt" {
            let request = v1::LogRequest { module: name.0, last: APPLOG_LINES, ..v1::LogRequest::default() };
            let log = farm_supervisor::log(&self.config.data_dir, request).await.map_err(|p| p.fact)?;
            return Ok((log.lines.join("\n") + "\n").into_bytes());
        }
        let path = piece.strip_prefix("files/").ok_or_else(gone)?;
        self.cluster
            .vault()
            .newest_files(module)
            .and_then(|mut files| Some(files.0.remove(path)?.bytes))
            .ok_or_else(gone)
    }

    fn counters(&self) -> Result<Vec<u8>, String> {
        let read = counters(&self.host).map_err(|error| error.to_string())?;
        let counters = read.ok_or("no filter is attached")?;
        Ok(json(&counters.iter().map(|c| (c.reason.clone(), c.packets)).collect::<BTreeMap<_, _>>()))
    }
}

/// The text of the piece `name` without its secrets. A blocking thread does the work, because a log has several MiB.
pub async fn redacted(name: &str, content: Vec<u8>) -> String {
    let name = name.to_owned();
    let work = move || redact_piece(&name, &farm_module::text(&content));
    // It fails only while the daemon stops.
    tokio::task::spawn_blocking(work).await.unwrap_or_default()
}

fn redact_piece(name: &str, text: &str) -> String {
    if !name.ends_with("/log.txt") || name.contains("/files/") {
        return redact_file(name, text);
    }
    let mut redactor = LogRedactor::default();
    text.lines().map(|line| redactor.line(line) + "\n").collect()
}

/// Pretty-prints `body`.
#[must_use]
pub fn json<T: Serialize>(body: &T) -> Vec<u8> {
    // Serialization cannot fail: all keys are strings, and no value is fallible.
    serde_json::to_vec_pretty(&Stamped::new(body)).unwrap_or_default()
}

fn json_lines(records: Vec<Record>) -> Vec<u8> {
    let line = |record| {
        let event = v1::Event::from(record);
        // Serialization cannot fail; see `json`.
        serde_json::to_string(&Stamped::new(&event)).unwrap_or_default() + "\n"
    };
    records.into_iter().map(line).collect::<String>().into_bytes()
}

fn file(path: &std::path::Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))
}

#[derive(Serialize)]
struct Findings {
    findings: Vec<v1::DoctorFinding>,
}

fn findings(examined: v1::ExamineResponse) -> Findings {
    Findings { findings: examined.findings }
}

/// The owners of the buckets: one line for each run of equal ones.
fn buckets(state: &ClusterState) -> String {
    let mut text = format!("epoch {}\n", state.epoch);
    for (name, module) in &state.modules {
        text.push_str(&format!("\nmodule {name}\n"));
        let mut from = 0;
        for run in module.assignment.chunk_by(|a, b| a == b) {
            text.push_str(&format!("  {from}-{}: {}\n", from + run.len() - 1, bucket(state, &run[0])));
            from += run.len();
        }
    }
    text
}

fn bucket(state: &ClusterState, bucket: &BucketState) -> String {
    let name = |node: Option<_>| node.map_or_else(|| "no owner".into(), |node| state.name_of(node));
    let before =
        if bucket.previous.is_some() { format!(", before {}", name(bucket.previous)) } else { String::new() };
    format!("{}{before}, {:?} since epoch {}", name(bucket.current), bucket.phase, bucket.changed)
}

#[cfg(test)]
mod tests {
    use farm_core::id::NodeId;
    use farm_core::model::{Module, ModuleKind};

    use super::*;

    #[test]
    fn equal_buckets_share_a_line() {
        let mut module = Module::new(ModuleKind::Farm, 0, 8);
        module.assignment[3].current = Some(NodeId(7));
        let mut state = ClusterState::unfounded(8);
        state.modules.insert(ModuleName("web".into()), module);
        assert_eq!(
            buckets(&state),
            "epoch 0\n\nmodule web\n  0-2: no owner, Stable since epoch 0\n  3-3: node 7, Stable since epoch 0\n  4-7: \
             no owner, Stable since epoch 0\n"
        );
    }
}
