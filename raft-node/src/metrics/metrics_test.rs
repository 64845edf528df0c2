use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use farm_common::tally::{PeerCounts, ServiceCounts};
use farm_proto::v1;
use farm_supervisor::RunLabels;
use farm_telemetry::histogram::Histogram;
use farm_traffic::Spread;
use sample::{Lease, MemberSample, ModuleSample, Raft};

use super::*;

const BOUNDS: [f64; 2] = [0.0, 0.5];

fn histogram(ms: &[u64]) -> Histogram {
    let mut histogram = Histogram::new(&BOUNDS);
    ms.iter().for_each(|ms| histogram.add(Duration::from_millis(*ms)));
    histogram
}

/// A member with something in every family.
fn full() -> Sample {
    let counter =
        v1::Counter { verdict: "drop".into(), reason: "no_service".into(), packets: 7, ..Default::default() };
    let resource = v1::Resource {
        name: "tcp.we\"b".into(),
        state: v1::ResourceState::Down.into(),
        ..v1::Resource::default()
    };
    let life = v1::ModuleLife {
        module: "shop".into(),
        place: v1::Place::Up.into(),
        status: v1::LifeStatus::Ready.into(),
        loops: 2,
        replica: Some(v1::Replica {
            frozen: true,
            out_of_sync_bytes: 4096,
            resync: Some(v1::ReplicaProgress { remaining_ms: Some(90_000), ..Default::default() }),
            ..Default::default()
        }),
        resources: vec![resource],
        ..v1::ModuleLife::default()
    };
    let part = ModuleSample {
        module: "shop".into(),
        owned: 2048,
        leaving: 3,
        open: 5,
        unowned: 6,
        draining: 9,
        spread: Some(Spread { connections: 70, fullest: 4 }),
        ready: true,
        copies: Some(1),
    };
    let counts = ServiceCounts { packets: 9, bytes: 900, attempts: 3, repeats: 2, completions: 1 };
    let member = MemberSample {
        services: vec![("shop".into(), "10.0.0.1:80/tcp".into(), counts, 7)],
        peers: vec![("node2".into(), PeerCounts { forwarded: 5, received: 4 })],
        packets: vec![counter],
        attached: true,
        sound: false,
        lease: Lease { left: 0.075, margins: histogram(&[0, 75, 900]), grants: 3, lapses: 1, refused: 4 },
        epochs: (12, 11),
        modules: vec![part],
        lives: vec![life],
        runs: vec![(RunLabels { module: "shop".into(), script: "start_both", ok: false }, histogram(&[200]))],
        flushes: histogram(&[900]),
        raft: Raft { term: 6, applied: 40, leader: 2, leads: false, votes: true },
        tie_breaks: BTreeMap::from([("lost", 1), ("won", 2)]),
        conditions: BTreeMap::from([(("filter_lost".into(), false), 1)]),
    };
    Sample { node: "node1".into(), member: Some(member) }
}

fn value(text: &str, line: &str) -> Option<f64> {
    text.lines().find_map(|l| l.strip_prefix(line)?.strip_prefix(' ')?.parse().ok())
}

#[test]
fn every_metric_has_its_sampled_value() {
    let text = render(full());
    for (line, wanted) in [
        (concat!("farm_build_info{version=\"", env!("CARGO_PKG_VERSION"), "\",node=\"node1\"}"), 1.0),
        ("farm_member", 1.0),
        ("farm_packets_total{verdict=\"drop\",reason=\"no_service\"}", 7.0),
        ("farm_filter_attached", 1.0),
        ("farm_filter_sound", 0.0),
        ("farm_lease_left_seconds", 0.075),
        ("farm_lease_margin_seconds_bucket{le=\"0.0\"}", 1.0),
        ("farm_lease_margin_seconds_bucket{le=\"0.5\"}", 2.0),
        ("farm_lease_margin_seconds_bucket{le=\"+Inf\"}", 3.0),
        ("farm_lease_margin_seconds_count", 3.0),
        ("farm_lease_margin_seconds_sum", 0.975),
        ("farm_lease_lapses_total", 1.0),
        ("farm_epoch", 12.0),
        ("farm_epoch_applied", 11.0),
        ("farm_module_ready{module=\"shop\"}", 1.0),
        ("farm_module_buckets{module=\"shop\"}", 2048.0),
        ("farm_module_buckets_leaving{module=\"shop\"}", 3.0),
        ("farm_module_changes_open{module=\"shop\"}", 5.0),
        ("farm_module_buckets_unowned{module=\"shop\"}", 6.0),
        ("farm_module_connections_draining{module=\"shop\"}", 9.0),
        ("farm_module_connections{module=\"shop\"}", 70.0),
        ("farm_module_bucket_connections_max{module=\"shop\"}", 4.0),
        ("farm_module_state{module=\"shop\",state=\"up\"}", 1.0),
        ("farm_module_state{module=\"shop\",state=\"stop\"}", 0.0),
        ("farm_module_status{module=\"shop\",status=\"ready\"}", 1.0),
        ("farm_module_loops{module=\"shop\"}", 2.0),
        ("farm_resource_state{module=\"shop\",resource=\"tcp.we\\\"b\",state=\"down\"}", 1.0),
        ("farm_resource_state{module=\"shop\",resource=\"tcp.we\\\"b\",state=\"up\"}", 0.0),
        ("farm_script_run_seconds_count{module=\"shop\",script=\"start_both\",result=\"failed\"}", 1.0),
        ("farm_store_append_seconds_bucket{le=\"0.5\"}", 0.0),
        ("farm_store_append_seconds_count", 1.0),
        ("farm_mirror_copies{module=\"shop\"}", 1.0),
        ("farm_mirror_connected{module=\"shop\"}", 0.0),
        ("farm_mirror_frozen{module=\"shop\"}", 1.0),
        ("farm_mirror_out_of_sync_bytes{module=\"shop\"}", 4096.0),
        ("farm_mirror_resync_remaining_seconds{module=\"shop\"}", 90.0),
        ("farm_raft_term", 6.0),
        ("farm_raft_applied_index", 40.0),
        ("farm_raft_leader_id", 2.0),
        ("farm_raft_is_leader", 0.0),
        ("farm_raft_is_voter", 1.0),
        ("farm_tie_break_contests_total{result=\"won\"}", 2.0),
        ("farm_conditions{code=\"filter_lost\",level=\"red\"}", 1.0),
    ] {
        assert_eq!(value(&text, line), Some(wanted), "{line} in\n{text}");
    }
}

#[test]
fn services_and_peers_have_their_counters() {
    let text = render(full());
    let services = [
        ("packets", 9.0),
        ("received_bytes", 900.0),
        ("attempts", 3.0),
        ("repeats", 2.0),
        ("completions", 1.0),
        ("refused", 7.0),
    ];
    for (name, wanted) in services {
        let line = format!("farm_service_{name}_total{{module=\"shop\",service=\"10.0.0.1:80/tcp\"}}");
        assert_eq!(value(&text, &line), Some(wanted), "{line}");
    }
    assert_eq!(value(&text, "farm_peer_forwarded_packets_total{peer=\"node2\"}"), Some(5.0));
    assert_eq!(value(&text, "farm_peer_received_packets_total{peer=\"node2\"}"), Some(4.0));
}

#[test]
fn a_node_without_a_cluster_says_so_and_nothing_else() {
    let text = render(Sample::default());
    assert_eq!(value(&text, "farm_member"), Some(0.0));
    assert!(!text.contains("farm_epoch"), "{text}");
}

/// Maps NAME to TEXT for each line of the form `# WHAT NAME TEXT`.
fn metadata<'t>(text: &'t str, what: &str) -> BTreeMap<&'t str, &'t str> {
    let line = |l: &'t str| l.strip_prefix("# ")?.strip_prefix(what)?.strip_prefix(' ')?.split_once(' ');
    text.lines().filter_map(line).collect()
}

#[test]
fn every_family_has_meaning_type_and_unit_and_every_sample_a_family() {
    let text = render(full());
    assert!(text.ends_with("# EOF\n"));
    let (help, types, units) = (metadata(&text, "HELP"), metadata(&text, "TYPE"), metadata(&text, "UNIT"));
    assert!(help.len() > 20 && help.keys().eq(types.keys()), "{help:?}");
    assert!(help.values().all(|h| h.len() > 10 && h.ends_with('.')), "{help:?}");
    for name in help.keys() {
        assert_eq!(name.ends_with("_seconds"), units.get(name) == Some(&"seconds"), "{name}");
    }
    for line in text.lines().filter(|l| !l.starts_with('#')) {
        let name = line.split(['{', ' ']).next().expect("a name");
        let suffixes = ["", "_total", "_info", "_sum", "_count", "_bucket"];
        let known = |s: &str| name.strip_suffix(s).is_some_and(|family| help.contains_key(family));
        assert!(suffixes.iter().any(|s| known(s)), "{line}");
    }
}

#[test]
fn only_bounded_labels_are_used() {
    let bounded = BTreeSet::from([
        "code", "le", "level", "module", "node", "peer", "reason", "resource", "result", "script", "service",
        "state", "status", "verdict", "version",
    ]);
    let text = render(full());
    let labels = text.lines().filter(|l| !l.starts_with('#')).filter_map(|l| l.split_once('{'));
    let names = labels.flat_map(|(_, rest)| rest.split("=\"").map(|part| part.rsplit([',', '{']).next()));
    let names: BTreeSet<&str> =
        names.flatten().filter(|n| n.chars().all(|c| c.is_ascii_lowercase())).collect();
    assert!(names.is_subset(&bounded) && names.contains("resource"), "{names:?}");
}
