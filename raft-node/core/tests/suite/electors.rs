//! The choice of voters, and of the leader's successor.

use std::collections::BTreeSet;

use farm_core::id::NodeId;

use crate::settled::settled;

#[test]
fn the_last_server_that_is_left_votes_alone() {
    // Two servers and a witness.
    let state = settled(2, 1, &[], 3);
    let all: Vec<NodeId> = state.nodes.keys().copied().collect();
    let vote = |gone: &[usize]| {
        let fit = state.fit_to_vote(|id| gone.iter().any(|n| all[n - 1] == id));
        fit.into_iter().map(|id| all.iter().position(|known| *known == id).unwrap() + 1).collect::<Vec<_>>()
    };
    assert_eq!(vote(&[]), [1, 2, 3]);
    assert_eq!(vote(&[1]), [2]);
    assert_eq!(vote(&[3]), [1, 2]);
    assert_eq!(vote(&[1, 2]), [3], "it keeps the log");
}

#[test]
fn the_first_server_that_is_heard_stands_for_election_and_a_witness_only_for_want_of_one() {
    // Nodes 1 to 4: three servers and a witness. The leader has failed.
    let state = settled(3, 1, &[], 4);
    let all: Vec<NodeId> = state.nodes.keys().copied().collect();
    let heir = |voters: &[usize], heard: &[usize]| {
        let nth = |n: &usize| all[n - 1];
        let voters: BTreeSet<NodeId> = voters.iter().map(nth).collect();
        let heard: BTreeSet<NodeId> = heard.iter().map(nth).collect();
        let first = state.heir(&voters, |id| heard.contains(&id))?;
        all.iter().position(|id| *id == first).map(|n| n + 1)
    };
    assert_eq!(heir(&[1, 2, 3], &[2, 3]), Some(2));
    assert_eq!(heir(&[1, 2, 3], &[1, 3]), Some(1));
    assert_eq!(heir(&[2, 3, 4], &[3, 4]), Some(3));
    // A learner cannot be elected, even if it responds.
    assert_eq!(heir(&[2, 3, 4], &[1, 3, 4]), Some(3));
    // No quorum.
    assert_eq!(heir(&[1, 2, 3], &[2]), None);
    assert_eq!(heir(&[1, 2], &[2]), None);
    assert_eq!(heir(&[4], &[4]), Some(4));
}
