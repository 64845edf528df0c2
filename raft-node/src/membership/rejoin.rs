//! A membership can end although the node did not leave: a peer has continued without it, or its store is a copy. The
//! node then sets its log aside and rejoins automatically, with a new id and an empty store.
//!
//! A file says that it is rejoining, so that it continues after a restart.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use farm_consensus::{Cluster, Denied, Endpoint};
use farm_core::code::ConditionCode;
use farm_core::{Fact, Problem, fact};
use farm_host::file;
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use farm_wire::condition;
use serde::{Deserialize, Serialize};

/// A rejoin in progress.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rejoin {
    /// Why its membership is over.
    pub why: String,
    /// The code and the values of `why`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coded_why: Option<v1::Fact>,
    /// Since when, Unix time in ms.
    pub since_ms: u64,
    /// The name of the node in the cluster.
    #[serde(default)]
    pub name: String,
    /// Its id when others continued without it: it rejoins only if it is still missed. Otherwise 0.
    #[serde(default)]
    pub former: u64,
    /// Peer addresses of the other members, and of the one that reported the end of the membership, which may have moved in
    /// the meantime.
    pub peers: Vec<SocketAddr>,
    /// It was found to be a copy of a running member, and asks no more: it needs an invitation.
    #[serde(default)]
    pub refused: bool,
}

impl Rejoin {
    /// The rejoin of a member that the node at `reporter` has rejected for the reason `why`.
    #[must_use]
    pub fn of(cluster: &Cluster, why: &Denied, reporter: Option<SocketAddr>) -> Self {
        let snapshot = cluster.snapshot();
        let others = snapshot.state.nodes.values().filter(|n| n.id != cluster.me());
        let peers: BTreeSet<SocketAddr> = others.flat_map(|n| Endpoint::of(n).0).chain(reporter).collect();
        Self {
            why: why.to_string(),
            coded_why: farm_wire::coded(&why.to_fact()),
            since_ms: now_ms(),
            name: snapshot.state.name_of(cluster.me()),
            former: if matches!(why, Denied::HigherGeneration { .. }) { cluster.me().0 } else { 0 },
            peers: peers.into_iter().collect(),
            refused: false,
        }
    }

    /// The record of a copy of the running member `name`. It has no peers, so that earlier versions do not rejoin either.
    #[must_use]
    pub fn refused(name: &str) -> Self {
        let (coded_why, why) = (farm_wire::coded(&refusal(name)), refusal(name).text);
        Self {
            why,
            coded_why,
            since_ms: now_ms(),
            name: name.into(),
            former: 0,
            peers: Vec::new(),
            refused: true,
        }
    }

    /// Loads the rejoin that is saved in `data_dir`, if any.
    ///
    /// # Errors
    /// `data_dir`: there is one, and it cannot be read.
    pub fn load(data_dir: &Path) -> Result<Option<Self>, Problem> {
        let path = path(data_dir);
        let bytes = match std::fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(unusable(&path, &error)),
        };
        serde_json::from_slice(&bytes).map(Some).map_err(|error| unusable(&path, &error))
    }

    /// Saves the rejoin, so that it continues after a restart.
    ///
    /// # Errors
    /// `data_dir`.
    pub fn save(&self, data_dir: &Path) -> Result<(), Problem> {
        let (path, text) = (path(data_dir), serde_json::to_vec(self).expect("strings and numbers"));
        file::replace(&path, &text).map_err(|error| unusable(&path, &error))
    }

    /// Removes the saved rejoin.
    ///
    /// # Errors
    /// `data_dir`.
    pub fn forget(data_dir: &Path) -> Result<(), Problem> {
        let path = path(data_dir);
        file::remove(&path).map_err(|error| unusable(&path, &error))
    }

    /// The condition `rejoining`. `last` is the result of the last attempt.
    #[must_use]
    pub fn condition(&self, name: &str, last: &Fact) -> v1::Condition {
        v1::Condition { since_ms: self.age_ms(), ..rejoining(name, &self.why(), last) }
    }

    /// The condition `copy_refused`.
    #[must_use]
    pub fn refused_condition(&self) -> v1::Condition {
        let refused =
            condition(ConditionCode::CopyRefused, &self.name, refusal(&self.name), "farmctl node invite");
        v1::Condition { since_ms: self.age_ms(), ..refused }
    }

    /// Why its membership is over.
    #[must_use]
    pub fn why(&self) -> Fact {
        farm_wire::fact_from_wire(&self.why, self.coded_why.as_ref())
    }

    fn age_ms(&self) -> u64 {
        now_ms().saturating_sub(self.since_ms)
    }
}

/// The condition of a node that is not a member again yet. `last` is the result of the last attempt.
#[must_use]
pub fn rejoining(name: &str, why: &Fact, last: &Fact) -> v1::Condition {
    let cause = fact!("rejoining", "{name} is rejoining: {why}; {last}", name, why, last);
    condition(ConditionCode::Rejoining, name, cause, "farmctl events")
}

/// The condition of a node that was a member, and does not rejoin by itself.
#[must_use]
pub fn former_member(name: &str) -> v1::Condition {
    let cause = fact!(
        "former_member",
        "{name} has left its cluster, or has lost its log; to return, it needs an invitation from a member",
        name
    );
    condition(ConditionCode::FormerMember, name, cause, "farmctl node invite")
}

/// Why a copy of the member `name` is not a member.
#[must_use]
pub fn refusal(name: &str) -> Fact {
    fact!(
        "copy_refused",
        "this machine has a copy of the data directory of {name}, which was running elsewhere. It stays out until a member invites it, which needs its own name and addresses in its farmd.toml",
        name
    )
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("rejoin.json")
}

fn unusable(path: &Path, error: &dyn std::fmt::Display) -> Problem {
    Problem::new(
        "data_dir",
        Fact::foreign(format!("{}: {error}", path.display())),
        format!("df {}", path.display()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_rejoin_is_loaded_until_it_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(Rejoin::load(directory.path()).unwrap(), None);
        let peers = vec!["192.0.2.1:7601".parse().unwrap()];
        let rejoin = Rejoin {
            coded_why: None,
            why: "a survivor".into(),
            since_ms: 7,
            name: "node1".into(),
            former: 1,
            peers,
            refused: false,
        };
        rejoin.save(directory.path()).unwrap();
        assert_eq!(Rejoin::load(directory.path()).unwrap(), Some(rejoin));
        Rejoin::forget(directory.path()).unwrap();
        Rejoin::forget(directory.path()).unwrap();
        assert_eq!(Rejoin::load(directory.path()).unwrap(), None);
        std::fs::write(path(directory.path()), r#"{"why":"","since_ms":7,"peers":[]}"#).unwrap();
        assert!(!Rejoin::load(directory.path()).unwrap().unwrap().refused);
        std::fs::write(path(directory.path()), "{").unwrap();
        assert_eq!(Rejoin::load(directory.path()).unwrap_err().code, "data_dir");
    }
}
