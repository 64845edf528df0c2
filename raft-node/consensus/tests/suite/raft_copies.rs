//! A copied or reverted store is detected before it votes, and does not crash the leader.

use std::path::Path;

use farm_consensus::{Denied, Link, Runs};
use farm_core::id::NodeId;
use farm_core::run::{Extent, Mark, Run};
use farm_proto::v1;
use farm_store::LogStore;
use prost::Message;
use raft_support::{Group, PATIENCE, weight, weight_in};

use crate::raft_support;

/// A copy of a directory of files.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a directory");
    for entry in std::fs::read_dir(from).expect("readable") {
        let entry = entry.expect("an entry");
        let to = to.join(entry.file_name());
        if entry.path().is_dir() { copy(&entry.path(), &to) } else { drop(std::fs::copy(entry.path(), to)) }
    }
}

/// Backs up a follower's store, commits more entries with that follower, and stops it.
async fn with_an_old_copy(group: &mut Group) -> (NodeId, tempfile::TempDir) {
    let leader = group.leader().await;
    let follower = group.others(leader)[0];
    group.at_mut(follower).stop().await;
    let kept = tempfile::tempdir().expect("a scratch directory");
    copy(group.at(follower).dir(), kept.path());
    group.at_mut(follower).start().await;
    // A node can detect the copy only if it has seen the original.
    for other in group.others(follower) {
        let gate = group.at(follower).handle().gate().clone();
        let mut link = Link::new(gate, Some(other), group.at(other).endpoint());
        let asked =
            link.call(PATIENCE, |mut c| async move { c.join(v1::JoinRequest::default()).await }).await;
        asked.expect("it answers");
    }
    // A follower may apply an entry before the leader has its answer. The leader sends the next one only after that.
    for value in [6, 7] {
        let decided = group.do_at(leader, weight(value)).await;
        assert_eq!(weight_in(&*group.agree(decided.entry).await), value);
    }
    group.at_mut(follower).stop().await;
    (follower, kept)
}

fn put_back(group: &Group, node: NodeId, kept: &Path) {
    let dir = group.at(node).dir();
    std::fs::remove_dir_all(dir).expect("it goes");
    copy(kept, dir);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_from_a_backup_is_refused_and_says_so() {
    let mut group = Group::of(3).await;
    let (node, kept) = with_an_old_copy(&mut group).await;
    put_back(&group, node, kept.path());
    group.at_mut(node).start().await;
    let mut trouble = group.at(node).handle().gate().trouble();
    let told = tokio::time::timeout(PATIENCE, trouble.wait_for(Option::is_some)).await;
    let told = told.expect("it is told").expect("it runs").clone();
    assert_eq!(told, Some(Denied::Copied { node }));
    // The other nodes keep working.
    let leader = group.leader().await;
    assert_ne!(leader, node);
    group.do_at(leader, weight(8)).await;
    group.at_mut(node).stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_original_is_told_from_its_copy_after_a_restart_of_the_others() {
    let mut group = Group::of(3).await;
    let (node, kept) = with_an_old_copy(&mut group).await;
    for other in group.others(node) {
        group.at_mut(other).stop().await;
        group.at_mut(other).start().await;
    }
    put_back(&group, node, kept.path());
    group.at_mut(node).start().await;
    let mut trouble = group.at(node).handle().gate().trouble();
    tokio::time::timeout(PATIENCE, trouble.wait_for(Option::is_some)).await.expect("told").expect("it runs");
    group.leader().await;
    group.at_mut(node).stop().await;
}

/// Simulates a running virtual machine that is reverted before any peer knew the extent of its store.
#[tokio::test(flavor = "multi_thread")]
async fn a_reverted_log_is_rejected_without_crashing_the_leader() {
    let mut group = Group::of(3).await;
    let (node, kept) = with_an_old_copy(&mut group).await;
    put_back(&group, node, kept.path());
    let store = group.at(node).open();
    let (done, written) = std::sync::mpsc::channel();
    let later = v1::StoreRun { number: 1_000, ..v1::StoreRun::default() };
    store.put_meta("run", later.encode_to_vec().into(), Box::new(move |result| drop(done.send(result))));
    written.recv().expect("an answer").expect("written");
    drop(store);
    let leader = group.leader().await;
    group.at_mut(node).start().await;
    let mut trouble = group.at(node).handle().gate().trouble();
    let told = tokio::time::timeout(PATIENCE, trouble.wait_for(Option::is_some)).await;
    assert_eq!(*told.expect("the leader sees it").expect("it runs"), Some(Denied::Copied { node }));
    // A crash of the leader would fail the test through the group's `fatal` hook.
    let decided = group.do_at(leader, weight(9)).await;
    assert_eq!(weight_in(&*group.at(leader).applied(decided.entry).await), 9);
    group.at_mut(node).stop().await;
}

#[test]
fn replayed_marks_of_earlier_runs_do_not_make_the_present_run_a_copy() {
    let (me, node) = (Some(NodeId(1)), NodeId(2));
    let extent = |run: u64| Extent { term: run, index: run * 10 };
    let mark = |number| Mark {
        run: Run { number, nonce: !number },
        began: extent(number),
        holds: extent(number + 1),
    };
    let present = mark(3);
    // Every sequence of five marks from four runs.
    for sequence in 0..4u64.pow(5) {
        let runs = Runs::default();
        for position in 0..5 {
            runs.hear(me, node, &mark(sequence / 4u64.pow(position) % 4));
        }
        assert!(runs.hear(me, node, &present), "sequence {sequence}");
        assert_eq!((runs.newest(node), runs.lacking(node)), (Some(present.run), None));
    }
}
