//! What an operator can ask of a mirror, and why a server waits for one.

use super::{Data, Entry, Mirror, Pair, Reason, Report, Side, Wait};
use crate::apply::unknown_module;
use crate::command::Command;
use crate::model::{Membership, ModuleName, Role};
use crate::state::ClusterState;
use crate::{Fact, Problem, fact};

impl ClusterState {
    /// The mirror called `module`.
    ///
    /// # Errors
    /// `unknown_module`, `module_kind`.
    pub fn mirror(&self, module: &ModuleName) -> Result<&Mirror, Problem> {
        self.modules.get(module).ok_or_else(|| unknown_module(module))?.mirror.as_ref().ok_or_else(|| {
            Problem::new(
                "module_kind",
                fact!("record_no_mirror", "{module} is not a mirror", module),
                show(module),
            )
        })
    }

    /// All mirrors.
    pub fn mirrors(&self) -> impl Iterator<Item = (&ModuleName, &Mirror)> {
        self.modules.iter().filter_map(|(name, module)| Some((name, module.mirror.as_ref()?)))
    }

    /// The servers for a definition of `module`. Without `nodes` these are the ones that it has, or else the only two.
    ///
    /// # Errors
    /// `mirror_servers`.
    pub fn pair(&self, module: &ModuleName, nodes: &[String], prefer: Option<&str>) -> Result<Pair, Problem> {
        let refuse = |fact| Problem::new("mirror_servers", fact, "farmctl node list");
        let before = self.mirror(module).ok().map(|mirror| &mirror.pair);
        let all =
            self.nodes.values().filter(|n| n.role == Role::Server && n.membership != Membership::Leaving);
        let all: Vec<String> = all.map(|node| node.name.clone()).collect();
        let mut names: Vec<String> = match nodes {
            [] => before.map_or_else(|| all.clone(), |pair| pair.servers.to_vec()),
            named => named.iter().map(|name| name.to_ascii_lowercase()).collect(),
        };
        names.sort();
        names.dedup();
        let side_before = |name: &str| before.and_then(|pair| pair.side_of(name));
        if let Some(name) = names.iter().find(|name| !all.contains(name) && side_before(name).is_none()) {
            return Err(refuse(fact!("pair_no_server", "{name} is not a server of this cluster", name)));
        }
        let mut servers = <[String; 2]>::try_from(names).map_err(|names| {
            refuse(if names.len() < 2 {
                fact!("pair_too_few", "{module} is a mirror, and needs two servers", module)
            } else {
                fact!(
                    "pair_too_many",
                    "{module} is a mirror: name its two servers with nodes in [replicate]",
                    module
                )
            })
        })?;
        if Side::BOTH.into_iter().any(|side| side_before(&servers[side]) == Some(side.peer())) {
            servers.reverse();
        }
        let pair = Pair { servers, prefer: None };
        Ok(Pair { prefer: prefer.map(|name| pair.require(module, name)).transpose()?, ..pair })
    }

    /// The command that moves the application to the secondary.
    ///
    /// # Errors
    /// `mirror_not_ready` if the secondary cannot take over.
    pub fn swap(&self, module: &ModuleName) -> Result<Command, Problem> {
        let mirror = self.mirror(module)?;
        let Some(record) = mirror.ledger.trusted() else {
            return Err(not_ready(fact!("record_missing", "{module} has no primary", module), show(module)));
        };
        let side = record.primary.peer();
        let node = &mirror.pair.servers[side];
        if !self.node_named(node).is_some_and(|id| self.takes_part(&self.nodes[&id])) {
            let fact =
                fact!("record_out_of_service", "{node} is out of service, so it cannot take over", node);
            return Err(not_ready(fact, "farmctl node list".into()));
        }
        mirror.usable(module, side)?;
        if mirror.ledger.successor().is_none() {
            let fact = fact!("record_not_fresh", "{node} has no up-to-date copy of {module}", node, module);
            return Err(not_ready(fact, show(module)));
        }
        Ok(mirror.ledger.proposal(side, Entry::Handover(Some(Reason::Swap))).command(module))
    }

    /// The command that makes `server` the primary; `None` if it is. It uses `force` only if there is no other way, and never
    /// against a primary that is known to run.
    ///
    /// # Errors
    /// `mirror_data_loss` if it takes force, `mirror_not_ready` if force would not help.
    pub fn make_primary(
        &self,
        module: &ModuleName,
        server: &str,
        force: bool,
        peer_responds: bool,
    ) -> Result<Option<Command>, Problem> {
        let mirror = self.mirror(module)?;
        let (ledger, side) = (mirror.ledger, mirror.pair.require(module, server)?);
        let volume = mirror.usable(module, side)?.volume;
        let entry = match (mirror.loss(module, side), ledger.trusted()) {
            (None, Some(record)) if record.primary == side => return Ok(None),
            (None, Some(_)) => return self.swap(module).map(Some),
            (None, None) if ledger.is_unused() => Entry::First(volume),
            (None, None) => Entry::Found(volume),
            (Some(_), _)
                if peer_responds && ledger.reports[side.peer()].is_some_and(|peer| peer.promoted) =>
            {
                let peer = &mirror.pair.servers[side.peer()];
                let fact = fact!(
                    "record_peer_runs",
                    "{module} runs on {peer}, which may have newer data: wait until {server} is up to date, or stop it there first",
                    module,
                    peer,
                    server
                );
                return Err(not_ready(fact, show(module)));
            }
            (Some(_), _) if force => Entry::Force(volume),
            (Some(loss), _) => {
                return Err(Problem::new(
                    "mirror_data_loss",
                    loss,
                    format!("{} --force", prim(module, server)),
                ));
            }
        };
        Ok(Some(ledger.proposal(side, entry).command(module)))
    }
}

impl Pair {
    /// The side of `node`.
    ///
    /// # Errors
    /// `mirror_servers` if it holds no data.
    pub fn require(&self, module: &ModuleName, node: &str) -> Result<Side, Problem> {
        self.side_of(node).ok_or_else(|| {
            let servers = Fact::all_of(&self.servers);
            let fact = fact!(
                "pair_other_servers",
                "{module} is mirrored on {servers}, not on {node}",
                module,
                servers,
                node
            );
            Problem::new("mirror_servers", fact, "farmctl node list")
        })
    }
}

impl Mirror {
    /// What would be lost if `side` became the primary; `None` if nothing.
    #[must_use]
    pub fn loss(&self, module: &ModuleName, side: Side) -> Option<Fact> {
        let (ledger, node, peer) = (self.ledger, &self.pair.servers[side], &self.pair.servers[side.peer()]);
        let data = ledger.reports[side].map_or(Data::Blank, |report| report.data);
        if ledger.is_unused() {
            let has_files = ledger.reports.map(|report| report.is_none_or(|report| report.has_files));
            return (!has_files[side] && has_files[side.peer()]).then(|| fact!("record_loss_files", "the replicated directories are empty on {node}: {module} would start without any files that {peer} has", node, module, peer));
        }
        let diverged = ledger.reports[side.peer()].is_some_and(|report| report.diverged);
        let is_safe = match ledger.trusted() {
            Some(record) => {
                ledger.is_fresh(side)
                    && (data == Data::Complete || record.declared == Some(data))
                    && !diverged
            }
            None => ledger.has_everything(side),
        };
        let since =
            ledger.trusted().filter(|record| record.primary != side).and_then(|record| record.alone_since);
        let loss = match (data, since) {
            _ if is_safe => return None,
            (Data::Blank, _) => fact!(
                "record_loss_all",
                "{node} has no copy of {module}: all replicated data would be lost",
                node,
                module
            ),
            (Data::Incomplete | Data::Failed, _) => fact!(
                "record_loss_damaged",
                "the copy of {module} on {node} is incomplete: any file may be damaged",
                module,
                node
            ),
            (Data::Complete, Some(since)) => fact!(
                "record_loss_since",
                "{node} is outdated: all writes that {peer} has acknowledged since {since} would be lost",
                node,
                peer,
                since
            ),
            (Data::Complete, None) => fact!(
                "record_loss_unknown",
                "all writes to {module} that only {peer} has would be lost",
                module,
                peer
            ),
        };
        let kept = fact!(
            "record_loser_kept",
            "Farm would keep the copy on {peer} as a file, and then resynchronize {peer}",
            peer
        );
        Some(Fact::sequence([loss, kept]))
    }

    /// The report of a server that could run the application, if need be by force.
    fn usable(&self, module: &ModuleName, side: Side) -> Result<Report, Problem> {
        let node = &self.pair.servers[side];
        let Some(report) = self.ledger.reports[side].filter(|report| report.willing) else {
            let fact = fact!("record_not_started", "{module} is stopped or blocked on {node}", module, node);
            return Err(not_ready(fact, format!("farmctl module start {module} --node {node}")));
        };
        if report.data == Data::Failed {
            return Err(Wait::DiskFailed.problem(module, self, side));
        }
        // Its server may be setting it aside at this moment.
        if self.ledger.trusted().is_some_and(|record| record.discarded == Some(report.volume)) {
            let fact = fact!(
                "record_discarded",
                "an operator has given up the copy of {module} on {node}",
                module,
                node
            );
            return Err(not_ready(fact, show(module)));
        }
        Ok(report)
    }
}

impl Wait {
    /// What the server on `side` waits for, and the next command. That command never loses data by itself.
    #[must_use]
    pub fn problem(self, module: &ModuleName, mirror: &Mirror, side: Side) -> Problem {
        let needs_peer = matches!(self, Self::Outdated | Self::VolumeLost);
        if needs_peer && mirror.ledger.has_reported(side.peer(), Data::Failed) {
            return Self::DiskFailed.problem(module, mirror, side.peer());
        }
        let (node, peer) = (&mirror.pair.servers[side], &mirror.pair.servers[side.peer()]);
        let cure = match self {
            Self::Quorum => "farmctl node list".into(),
            Self::Peer | Self::Outdated => format!("farmctl module start {module} --node {peer}"),
            Self::FirstChoice | Self::Doubt => prim(module, "NODE"),
            Self::Diverged | Self::VolumeLost => prim(module, peer),
            Self::Suspect => prim(module, node),
            Self::DiskFailed => format!("farmctl module stop {module} --node {node}"),
        };
        not_ready(self.text(module, node, peer), cure)
    }

    fn text(self, module: &ModuleName, node: &str, peer: &str) -> Fact {
        match self {
            Self::Quorum => fact!(
                "record_wait_quorum",
                "{node} has no quorum, so it does not know which server is the primary",
                node
            ),
            Self::Peer => fact!(
                "record_wait_peer",
                "{peer} may have newer data: start {module} there, or choose the primary with farmctl module prim",
                peer,
                module
            ),
            Self::FirstChoice => fact!(
                "record_wait_first",
                "both {node} and {peer} have files in the replicated directories: choose the server whose files to use",
                node,
                peer
            ),
            Self::Doubt => fact!(
                "record_wait_doubt",
                "neither {node} nor {peer} is known to have all data: choose the copy to keep",
                node,
                peer
            ),
            Self::Outdated => {
                fact!("record_wait_outdated", "{peer} has newer data, and is not connected", peer)
            }
            Self::Diverged => fact!(
                "record_wait_diverged",
                "the copies on {node} and {peer} have different histories: choose the copy to keep",
                node,
                peer
            ),
            Self::DiskFailed => fact!(
                "record_wait_disk",
                "the volume of {module} on {node} has I/O errors: stop the module there, repair the disk, and start it again",
                module,
                node
            ),
            Self::Suspect => fact!(
                "record_wait_suspect",
                "the volume on {node} may be an old copy, because that server has a new address or was restored, and {peer} has no up-to-date one: choose the copy to keep",
                node,
                peer
            ),
            Self::VolumeLost => fact!(
                "record_wait_volume",
                "the only up-to-date volume was on {node}, and is damaged or missing: put it back, or use the older copy on {peer}",
                node,
                peer
            ),
        }
    }
}

fn not_ready(fact: Fact, cure: String) -> Problem {
    Problem::new("mirror_not_ready", fact, cure)
}

fn show(module: &ModuleName) -> String {
    format!("farmctl module show {module}")
}

fn prim(module: &ModuleName, server: &str) -> String {
    format!("farmctl module prim {module} {server}")
}
