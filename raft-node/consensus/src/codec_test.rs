//! Round trips of every variant of Raft's messages through protobuf.

use std::collections::{BTreeMap, BTreeSet};

use farm_core::command::{Body, Command};
use farm_core::id::FeatureLevel;
use farm_core::model::Profile;
use farm_core::time::UnixTime;
use farm_wire::WireError;
use openraft::raft::{
    AppendEntriesRequest, AppendError, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    VoteRequest, VoteResponse,
};

use crate::codec::{
    RaftWire, appended_from_wire, appended_to_wire, candidacy_from_wire, candidacy_to_wire,
    transfer_from_wire, transfer_to_wire,
};
use crate::types::{
    Endpoint, Entry, LeaderId, LogId, Members, Payload, Proposal, SnapshotMeta, StoredMembers, Types, Vote,
};

fn log_id(index: u64) -> LogId {
    LogId::new(LeaderId { term: 3, node_id: 2 }, index)
}

fn vote(committed: bool) -> Vote {
    Vote { leader_id: LeaderId { term: 4, node_id: 5 }, committed }
}

fn endpoint(text: &str) -> Endpoint {
    text.parse().expect("a sound endpoint")
}

/// Two voter sets and a learner, one member on two networks, one on IPv6.
fn joint() -> Members {
    let configs = vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 7])];
    let at = ["10.0.0.1:7601,10.1.0.1:7601", "[fd00::2]:7601", "10.0.0.7:7601", "10.0.0.9:7601"];
    let nodes: BTreeMap<u64, Endpoint> = [1, 2, 7, 9].into_iter().zip(at.map(endpoint)).collect();
    Members::new(configs, nodes).expect("every voter is a node")
}

fn entries() -> Vec<Entry> {
    let command = Command { level: FeatureLevel(1), base: None, body: Body::ProfileSet(Profile::Virtual) };
    let payloads =
        [Payload::Blank, Payload::Normal(Proposal(command, UnixTime(7))), Payload::Membership(joint())];
    (1..).zip(payloads).map(|(index, payload)| Entry { log_id: log_id(index), payload }).collect()
}

fn assert_round_trip<T: RaftWire + PartialEq + std::fmt::Debug>(value: T) {
    assert_eq!(T::from_wire(value.to_wire()).as_ref(), Ok(&value));
}

#[test]
fn votes_members_and_entries_survive() {
    assert_round_trip(vote(true));
    assert_round_trip(vote(false));
    assert_round_trip(log_id(0));
    assert_round_trip(joint());
    assert_round_trip(Members::default());
    entries().into_iter().for_each(assert_round_trip);
    assert_round_trip(SnapshotMeta::default());
    let last_membership = StoredMembers::new(Some(log_id(3)), joint());
    assert_round_trip(SnapshotMeta { last_log_id: Some(log_id(8)), last_membership });
}

#[test]
fn requests_and_answers_survive() {
    assert_round_trip(SnapshotResponse::<Types>::new(vote(true)));
    for granted in [false, true] {
        assert_round_trip(VoteResponse::<Types>::new(vote(false), Some(log_id(2)), granted));
    }
}

#[test]
fn a_transfer_overrides_only_the_lease_of_the_term_before_it() {
    let leader = |term| Vote { leader_id: LeaderId { term, node_id: 2 }, committed: true };
    let request = |from| VoteRequest::<Types> {
        vote: vote(false),
        last_log_id: Some(log_id(2)),
        leadership_transfer_from: from,
    };
    let received = |from, own| candidacy_from_wire(candidacy_to_wire(&request(from)), own);
    assert_eq!(received(Some(leader(3)), leader(3)), Ok(request(Some(leader(3)))));
    assert_eq!(received(Some(leader(3)), leader(4)), Ok(request(None)));
    assert_eq!(received(None, leader(3)), Ok(request(None)));
}

#[test]
fn the_answers_to_an_append_survive() {
    let asked = |prev_log_id, entries| AppendEntriesRequest::<Types> {
        vote: vote(true),
        prev_log_id,
        entries,
        leader_commit: None,
    };
    let (prev, conflict) = (Some(log_id(0)), Err(AppendError::Conflict { log_id: log_id(0), hint: None }));
    for (asked, answer) in [
        (asked(prev, entries()), Ok(Some(log_id(3)))),
        (asked(prev, Vec::new()), Ok(prev)),
        (asked(None, Vec::new()), Ok(None)),
        (asked(prev, entries()), conflict.clone()),
        (asked(prev, entries()), Err(AppendError::HigherVote(vote(true)))),
    ] {
        assert_eq!(appended_from_wire(appended_to_wire(&answer), &asked), Ok(answer));
    }
    assert!(appended_from_wire(appended_to_wire(&conflict), &asked(None, entries())).is_err());
}

/// openraft's own type cannot be compared, so its parts are.
#[test]
fn an_append_survives() {
    for (prev, commit) in [(None, None), (Some(log_id(0)), Some(log_id(1)))] {
        let sent = AppendEntriesRequest::<Types> {
            vote: vote(true),
            prev_log_id: prev,
            entries: entries(),
            leader_commit: commit,
        };
        let got = AppendEntriesRequest::<Types>::from_wire(sent.to_wire()).expect("sound");
        assert_eq!((got.vote, got.prev_log_id, got.leader_commit), (sent.vote, prev, commit));
        assert_eq!(got.entries, sent.entries);
    }
}

#[test]
fn a_transfer_and_its_refusals_survive() {
    let asked = TransferLeaderRequest::<Types>::new(vote(true), 7, Some(log_id(4)));
    assert_round_trip(asked.clone());
    let behind = |actual| TransferLeaderError::LogNotFlushed { expected: Some(log_id(4)), actual };
    let changed = TransferLeaderError::VoteChanged { expected: vote(true), actual: vote(false) };
    for answer in [Ok(()), Err(changed), Err(behind(None)), Err(behind(Some(log_id(2))))] {
        assert_eq!(transfer_from_wire(transfer_to_wire(&answer), &asked), Ok(answer));
    }
}

#[test]
fn members_that_contradict_themselves_are_refused() {
    let mut stranger = joint().to_wire();
    stranger.configs[0].ids.push(99);
    let mut garbled = joint().to_wire();
    garbled.nodes[0].endpoint = "nowhere".into();
    for (proto, blamed) in [(stranger, "Membership.configs"), (garbled, "Members.endpoint")] {
        let refused = Members::from_wire(proto);
        assert!(matches!(&refused, Err(WireError::Invalid { field, .. }) if *field == blamed), "{refused:?}");
    }
}
