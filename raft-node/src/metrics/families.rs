//! The metric families. The values of labels are bounded: modules, resources and scripts of the configuration, and
//! constants of this code.

use std::fmt::Error;

use farm_common::tally::{PeerCounts, ServiceCounts};
use farm_proto::v1;
use farm_traffic::Spread;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::registry::Unit;

use super::sample::{Lease, MemberSample, ModuleSample, Raft, Sample};
use super::table::{Family, Page};

/// States of an application.
const PLACES: [(v1::Place, &str); 6] = [
    (v1::Place::Stop, "stop"),
    (v1::Place::Wait, "wait"),
    (v1::Place::Up, "up"),
    (v1::Place::Prim, "prim"),
    (v1::Place::Alone, "alone"),
    (v1::Place::Second, "second"),
];
/// Statuses of an application in its state.
const STATUSES: [(v1::LifeStatus, &str); 3] = [
    (v1::LifeStatus::NotReady, "not-ready"),
    (v1::LifeStatus::Transient, "transient"),
    (v1::LifeStatus::Ready, "ready"),
];
/// States of a resource.
const STATES: [(v1::ResourceState, &str); 4] = [
    (v1::ResourceState::Init, "init"),
    (v1::ResourceState::Up, "up"),
    (v1::ResourceState::Down, "down"),
    (v1::ResourceState::Unknown, "unknown"),
];

impl Collector for Sample {
    fn encode(&self, encoder: DescriptorEncoder) -> Result<(), Error> {
        let mut page = Page(encoder);
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let labels = [("version", version), ("node", self.node.clone())];
        page.info(&Family("build", None, "The daemon that answers."), &labels)?;
        page.gauge(
            &Family("member", None, "1 if the node belongs to a cluster."),
            flag(self.member.is_some()),
        )?;
        self.member.as_ref().map_or(Ok(()), |member| member.write(&mut page))
    }
}

impl MemberSample {
    fn write(&self, page: &mut Page) -> Result<(), Error> {
        self.filter(page)?;
        self.clients(page)?;
        self.lease.write(page)?;
        self.epochs(page)?;
        modules(&self.modules, page)?;
        self.applications(page)?;
        self.mirrors(page)?;
        let help = "Time until an appended entry of the log is on the disk.";
        page.histogram(&Family("store_append", Some(Unit::Seconds), help), &self.flushes)?;
        self.raft.write(page)?;
        let family = Family("tie_break_contests", None, "How tie-breaks with the other voter ended.");
        let rows = self.tie_breaks.iter().map(|(result, n)| ([("result", (*result).to_owned())], *n));
        page.counters(&family, rows)?;
        let family = Family("conditions", None, "Number of conditions that are not green, by code.");
        let level = |passing: bool| if passing { "yellow" } else { "red" }.to_owned();
        let rows = self
            .conditions
            .iter()
            .map(|((code, passing), n)| ([("code", code.clone()), ("level", level(*passing))], number(*n)));
        page.gauges(&family, rows)
    }

    fn filter(&self, page: &mut Page) -> Result<(), Error> {
        let family = Family("packets", None, "Packets that the filter has received, by verdict and reason.");
        let labels = |c: &v1::Counter| [("verdict", c.verdict.clone()), ("reason", c.reason.clone())];
        page.counters(&family, self.packets.iter().map(|c| (labels(c), c.packets)))?;
        page.gauge(&Family("filter_attached", None, "1 if a filter is attached."), flag(self.attached))?;
        let help = "1 if filter and guard are in place, or not needed; 0: the node accepts no clients.";
        page.gauge(&Family("filter_sound", None, help), flag(self.sound))
    }

    fn clients(&self, page: &mut Page) -> Result<(), Error> {
        let mut write = |name, unit, help, value: fn(&ServiceCounts, u64) -> u64| {
            let rows = self.services.iter().map(|(module, service, counts, refused)| {
                ([("module", module.clone()), ("service", service.clone())], value(counts, *refused))
            });
            page.counters(&Family(name, unit, help), rows)
        };
        write("service_packets", None, "Packets that this node has accepted for a service.", |c, _| {
            c.packets
        })?;
        write("service_received", Some(Unit::Bytes), "Size of the accepted packets.", |c, _| c.bytes)?;
        write("service_attempts", None, "New TCP connection attempts.", |c, _| c.attempts)?;
        write("service_repeats", None, "SYNs that repeated an open attempt.", |c, _| c.repeats)?;
        write("service_completions", None, "Attempts that the client continued.", |c, _| c.completions)?;
        write("service_refused", None, "Attempts while the port was closed or blocked.", |_, refused| {
            refused
        })?;
        let mut write = |name, help, value: fn(&PeerCounts) -> u64| {
            let rows = self.peers.iter().map(|(peer, counts)| ([("peer", peer.clone())], value(counts)));
            page.counters(&Family(name, None, help), rows)
        };
        write("peer_forwarded_packets", "Packets of clients that this node forwarded to a peer.", |c| {
            c.forwarded
        })?;
        write("peer_received_packets", "Packets of clients that a peer forwarded to this node.", |c| {
            c.received
        })
    }

    fn epochs(&self, page: &mut Page) -> Result<(), Error> {
        let (known, applied) = self.epochs;
        page.gauge(&Family("epoch", None, "Epoch of the state that this node knows."), number(known))?;
        let help = "Epoch of this node's filter.";
        page.gauge(&Family("epoch_applied", None, help), number(applied))
    }

    fn mirrors(&self, page: &mut Page) -> Result<(), Error> {
        let help =
            "Servers that have every acknowledged write of a mirror: 2, or 1 if no failover is possible.";
        let copies =
            |sample: &ModuleSample| Some(([("module", sample.module.clone())], count(sample.copies?)));
        page.gauges(&Family("mirror_copies", None, help), self.modules.iter().filter_map(copies))?;
        let mut write = |name, unit, help, value: fn(&v1::Replica) -> Option<u64>| {
            let row = |life: &v1::ModuleLife| {
                Some(([("module", life.module.clone())], number(value(life.replica.as_ref()?)?)))
            };
            page.gauges(&Family(name, unit, help), self.lives.iter().filter_map(row))
        };
        write("mirror_connected", None, "1 if the replication is connected.", |r| Some(r.connected.into()))?;
        write("mirror_frozen", None, "1 while writes wait for a quorum.", |r| Some(r.frozen.into()))?;
        write("mirror_size", Some(Unit::Bytes), "Size of the volume.", |r| Some(r.size_bytes))?;
        write("mirror_free", Some(Unit::Bytes), "Free space in the mounted volume.", |r| r.free_bytes)?;
        let help = "Size of the blocks that are known to differ from the peer's.";
        write("mirror_out_of_sync", Some(Unit::Bytes), help, |r| Some(r.out_of_sync_bytes))?;
        let help = "Estimated time until the resynchronization ends.";
        write("mirror_resync_remaining", Some(Unit::Seconds), help, |r| {
            Some(r.resync?.remaining_ms? / 1000)
        })?;
        let help = "Unix time of the last verification by this server.";
        write("mirror_verify_timestamp", Some(Unit::Seconds), help, |r| Some(r.verified?.at_ms / 1000))?;
        let help = "Size of the blocks that differed at that verification.";
        write("mirror_verify_different", Some(Unit::Bytes), help, |r| Some(r.verified?.different_bytes))
    }

    fn applications(&self, page: &mut Page) -> Result<(), Error> {
        let lives = || self.lives.iter();
        let family = Family("module_state", None, "1 for the current state of the application on this node.");
        page.gauges(&family, lives().flat_map(|life| one_of("state", &PLACES, life.place(), &life.module)))?;
        let family =
            Family("module_status", None, "1 for the current status of the application in its state.");
        page.gauges(
            &family,
            lives().flat_map(|life| one_of("status", &STATUSES, life.status(), &life.module)),
        )?;
        let family = Family("module_loops", None, "Automatic restarts that count against maxloop.");
        let rows = lives().map(|life| ([("module", life.module.clone())], f64::from(life.loops)));
        page.gauges(&family, rows)?;
        let family = Family(
            "resource_state",
            None,
            "1 for the current state of a resource that the module depends on.",
        );
        page.gauges(&family, lives().flat_map(resources))?;
        let family = Family("script_run", Some(Unit::Seconds), "Duration of a module's scripts, by result.");
        let result = |ok: bool| if ok { "ok" } else { "failed" }.to_owned();
        let rows = self.runs.iter().map(|(of, tally)| {
            let labels =
                [("module", of.module.clone()), ("script", of.script.to_owned()), ("result", result(of.ok))];
            (labels, tally.clone())
        });
        page.histograms(&family, rows)
    }
}

impl Lease {
    fn write(&self, page: &mut Page) -> Result<(), Error> {
        let help = "Time until the lease expires; 0: the node accepts no clients.";
        page.gauge(&Family("lease_left", Some(Unit::Seconds), help), self.left)?;
        let help = "Time that was left each time the lease was renewed; 0: it had expired.";
        page.histogram(&Family("lease_margin", Some(Unit::Seconds), help), &self.margins)?;
        page.counter(&Family("lease_grants", None, "Grants that renewed the lease."), self.grants)?;
        let help = "Grants that came after the lease had expired.";
        page.counter(&Family("lease_lapses", None, help), self.lapses)?;
        let help = "Lease packets that were malformed, forged or from another cluster.";
        page.counter(&Family("lease_datagrams_refused", None, help), self.refused)
    }
}

fn modules(modules: &[ModuleSample], page: &mut Page) -> Result<(), Error> {
    let each = |value: fn(&ModuleSample) -> f64| {
        modules.iter().map(move |sample| ([("module", sample.module.clone())], value(sample)))
    };
    let help = "1 if this node accepts clients of the module: ready.txt answers 200.";
    page.gauges(&Family("module_ready", None, help), each(|sample| flag(sample.ready)))?;
    let help = "Buckets of the module that this node owns, or will own after the open change.";
    page.gauges(&Family("module_buckets", None, help), each(|sample| count(sample.owned)))?;
    let help = "Buckets that were moved to other nodes, with connections that may still be here.";
    page.gauges(&Family("module_buckets_leaving", None, help), each(|sample| count(sample.leaving)))?;
    let help = "Buckets of all nodes that are being moved.";
    page.gauges(&Family("module_changes_open", None, help), each(|sample| count(sample.open)))?;
    let help = "Buckets without an owner, as far as this node knows: their clients are not served.";
    page.gauges(&Family("module_buckets_unowned", None, help), each(|sample| count(sample.unowned)))?;
    let help = "Connections that are draining from this node.";
    page.gauges(&Family("module_connections_draining", None, help), each(|sample| number(sample.draining)))?;
    let spread = |value: fn(&Spread) -> u64| {
        let row = move |sample: &ModuleSample| {
            Some(([("module", sample.module.clone())], number(value(sample.spread.as_ref()?))))
        };
        modules.iter().filter_map(row)
    };
    let help = "Connections in the buckets that this node owns.";
    page.gauges(&Family("module_connections", None, help), spread(|s| s.connections))?;
    let help = "Connections in the fullest bucket that this node owns.";
    page.gauges(&Family("module_bucket_connections_max", None, help), spread(|s| s.fullest))
}

impl Raft {
    fn write(&self, page: &mut Page) -> Result<(), Error> {
        page.gauge(&Family("raft_term", None, "Highest term that this node has seen."), number(self.term))?;
        let help = "Index of the last entry of the log that this node has applied.";
        page.gauge(&Family("raft_applied_index", None, help), number(self.applied))?;
        let help = "Id of the leader, as far as this node knows; 0: none.";
        page.gauge(&Family("raft_leader_id", None, help), number(self.leader))?;
        page.gauge(&Family("raft_is_leader", None, "1 if this node is the leader."), flag(self.leads))?;
        page.gauge(&Family("raft_is_voter", None, "1 if this node is a voter."), flag(self.votes))
    }
}

type Row<const N: usize> = ([(&'static str, String); N], f64);

/// A row for each value: 1 for the current one, 0 for the others.
fn one_of<T: PartialEq + Copy>(
    label: &'static str,
    words: &'static [(T, &'static str)],
    is: T,
    module: &str,
) -> impl Iterator<Item = Row<2>> + use<T> {
    let module = module.to_owned();
    words.iter().map(move |(value, word)| {
        ([("module", module.clone()), (label, (*word).to_owned())], flag(*value == is))
    })
}

fn resources(life: &v1::ModuleLife) -> impl Iterator<Item = Row<3>> + '_ {
    life.resources.iter().flat_map(|resource| {
        one_of("state", &STATES, resource.state(), &life.module)
            .map(|([module, state], value)| ([module, ("resource", resource.name.clone()), state], value))
    })
}

fn flag(is: bool) -> f64 {
    f64::from(u8::from(is))
}

/// Counts are far below 2^53, up to which a gauge is exact.
#[allow(clippy::cast_precision_loss)]
fn number(n: u64) -> f64 {
    n as f64
}

fn count(n: usize) -> f64 {
    number(u64::try_from(n).unwrap_or(u64::MAX))
}
