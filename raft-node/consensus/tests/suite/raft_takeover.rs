//! Takeover by one of two voters: no acknowledged entry is lost, and the overruled peer is refused.

use std::collections::BTreeSet;

use farm_consensus::{Denied, Ineligible, Role, StoredState, TakeOver};
use farm_core::command::Body;
use farm_core::id::{Epoch, Generation, NodeId};
use farm_core::model::Membership;
use raft_support::{Group, PATIENCE, weight, weight_in};

use crate::raft_support;

/// What `survivor` decides.
fn without(survivor: NodeId, gone: NodeId, number: u64) -> TakeOver {
    let generation = Generation { number, survivor, nonce: 7, ..Generation::default() };
    TakeOver { generation, overruled: BTreeSet::from([gone]) }
}

/// A pair that votes and grants leases.
async fn pair() -> (Group, NodeId, NodeId) {
    let group = Group::of(2).await;
    let leader = group.leader().await;
    let other = group.others(leader)[0];
    (group, leader, other)
}

/// Makes the follower an elector too: joint, seal, final.
async fn both_grant(group: &Group, leader: NodeId) {
    let all: Vec<NodeId> = group.members.keys().copied().collect();
    let at = |base: Epoch, body: Body| farm_core::command::Command { base: Some(base), ..command(body) };
    let epoch = || group.at(leader).handle().state().borrow().state.epoch;
    let joint = at(epoch(), Body::ElectorsJoint(all.clone()));
    group.at(leader).handle().propose(joint).await.expect("in the log");
    let seal = at(epoch(), Body::ElectorsSeal { joint: epoch(), nodes: all.clone() });
    group.at(leader).handle().propose(seal).await.expect("in the log");
    let released = |node: &NodeId| farm_core::command::Evidence::Released { node: *node, epoch: epoch() };
    let last = at(epoch(), Body::ElectorsFinal(all.iter().map(released).collect()));
    let done = group.at(leader).handle().propose(last).await.expect("in the log");
    assert!(done.outcome.is_applied(), "{:?}", done.outcome.refusal());
    group.agree(done.entry).await;
}

fn command(body: Body) -> farm_core::command::Command {
    farm_core::command::Command::any(body)
}

async fn takes_over(group: &Group, survivor: NodeId, gone: NodeId) {
    let (handle, decision) = (group.at(survivor).handle(), without(survivor, gone, 2));
    handle.record(&decision).await.expect("durable");
    // A leader steps down first, so it leads alone only in a later term.
    let before = handle.role().borrow().term;
    handle.act(decision).await.expect("it runs");
    let reelected = |r: &Role| r.leadership.is_some_and(|l| l.leader == survivor && l.term > before);
    group.at(survivor).sees("itself leading anew", reelected).await;
    leads_alone(group, survivor, gone).await;
}

/// Waits until `survivor` leads, commits the takeover, and removes the peer from the voters.
async fn leads_alone(group: &Group, survivor: NodeId, gone: NodeId) {
    let (handle, member) = (group.at(survivor).handle(), group.at(survivor));
    member.sees("itself leading", |r| r.leader == Some(survivor)).await;
    let said = handle
        .propose(handle.pending_takeover().expect("the log does not know it"))
        .await
        .expect("in the log");
    assert!(said.outcome.is_applied(), "{:?}", said.outcome.refusal());
    assert_eq!(handle.pending_takeover(), None);
    let state = member.applied(said.entry).await;
    assert_eq!(state.state.generation, without(survivor, gone, 2).generation);
    assert_eq!(state.state.electors.current, BTreeSet::from([survivor]));
    assert_eq!(state.state.nodes[&gone].membership, Membership::Overruled);
    handle.set_voters(BTreeSet::from([survivor])).await.expect("it alone votes");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_goes_on_without_its_leader_and_keeps_what_was_acknowledged() {
    let (mut group, leader, survivor) = pair().await;
    let acknowledged = group.do_at(leader, weight(7)).await;
    group.at_mut(leader).stop().await;
    takes_over(&group, survivor, leader).await;
    assert_eq!(weight_in(&*group.at(survivor).applied(acknowledged.entry).await), 7);
    let more = group.do_at(survivor, weight(8)).await;
    // The takeover survives a restart.
    group.at_mut(survivor).stop().await;
    group.at_mut(survivor).start().await;
    assert_eq!(weight_in(&*group.at(survivor).applied(more.entry).await), 8);
    group.leader().await;
    group.do_at(survivor, weight(9)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_goes_on_without_its_follower_at_once() {
    let (mut group, survivor, gone) = pair().await;
    group.at_mut(gone).stop().await;
    takes_over(&group, survivor, gone).await;
    group.do_at(survivor, weight(8)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recorded_takeover_resumes_after_a_crash() {
    let (mut group, leader, survivor) = pair().await;
    group.at_mut(leader).stop().await;
    group.at(survivor).handle().record(&without(survivor, leader, 2)).await.expect("durable");
    group.at_mut(survivor).stop().await;
    group.at_mut(survivor).start().await;
    assert_eq!(group.at(survivor).handle().gate().generation().number, 2);
    leads_alone(&group, survivor, leader).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_can_make_a_learner_continue_alone() {
    let (mut group, leader, other) = pair().await;
    let follower = group.join().await;
    let kept = group.do_at(leader, weight(7)).await;
    group.agree(kept.entry).await;
    for member in [leader, other, follower] {
        group.at_mut(member).stop().await;
    }
    let store = group.at(follower).open();
    let held = StoredState::read(&store).expect("readable").expect("a member's");
    let decision = held.alone(7);
    assert!(!held.votes() && decision.overruled == BTreeSet::from([leader, other]), "{held:?}");
    held.decide(&store, &decision).expect("durable");
    let after = StoredState::read(&store).expect("readable").expect("a member's");
    assert!(after.votes() && after.voters.len() == 1, "{after:?}");
    drop(store);
    group.at_mut(follower).start().await;
    group.at(follower).sees("itself leading", |r| r.leader == Some(follower)).await;
    assert_eq!(weight_in(&*group.at(follower).applied(kept.entry).await), 7);
    group.do_at(follower, weight(8)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawn_takeover_has_no_effect() {
    let (mut group, leader, survivor) = pair().await;
    let handle = group.at(survivor).handle();
    let before = handle.gate().generation();
    handle.record(&without(survivor, leader, 2)).await.expect("durable");
    handle.withdraw().await.expect("durable");
    group.at_mut(survivor).stop().await;
    group.at_mut(survivor).start().await;
    assert_eq!(group.at(survivor).handle().gate().generation(), before);
    // The pair works as before.
    let written = group.decide(weight(9)).await;
    assert_eq!(weight_in(&*group.agree(written.entry).await), 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overruled_node_is_notified_and_cannot_lead() {
    let (mut group, leader, survivor) = pair().await;
    let before = group.at(leader).handle().gate().generation();
    group.at_mut(leader).stop().await;
    takes_over(&group, survivor, leader).await;
    group.at_mut(leader).start().await;
    let (theirs, ours) = (without(survivor, leader, 2).generation, before);
    let mut trouble = group.at(leader).handle().gate().trouble();
    let told = tokio::time::timeout(PATIENCE, trouble.wait_for(Option::is_some)).await;
    let told = told.expect("it is told").expect("it runs").clone();
    assert_eq!(told, Some(Denied::HigherGeneration { theirs, ours }));
    let kept = group.do_at(survivor, weight(9)).await;
    let role = group.at(leader).handle().role().borrow().clone();
    assert_ne!(role.leader, Some(leader), "it cannot lead");
    assert_eq!(weight_in(&*group.at(survivor).applied(kept.entry).await), 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_muted_follower_acknowledges_nothing() {
    let (group, leader, other) = pair().await;
    let before = group.do_at(leader, weight(7)).await;
    group.agree(before.entry).await;
    group.at(other).handle().gate().mute(true);
    let proposed = group.at(leader).handle().propose(command(weight(8)));
    let unconfirmed = tokio::time::timeout(std::time::Duration::from_secs(1), proposed).await;
    assert!(!matches!(unconfirmed, Ok(Ok(_))), "nobody else keeps it: {unconfirmed:?}");
    group.at(other).handle().gate().mute(false);
    group.decide(weight(9)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_needs_exactly_two_voters_and_electors() {
    let (mut group, leader, other) = pair().await;
    let eligible = async |group: &Group| group.at(other).handle().eligible(leader).await;
    assert_eq!(eligible(&group).await, Err(Ineligible::Electors), "the founder alone grants");
    both_grant(&group, leader).await;
    assert_eq!(eligible(&group).await, Ok(()));
    let third = group.join().await;
    assert_eq!(eligible(&group).await, Ok(()), "who only follows does not count");
    let all = BTreeSet::from([leader, other, third]);
    group.at(leader).handle().set_voters(all.clone()).await.expect("three vote");
    group.at(other).sees("three voting", |r| r.voters == all).await;
    assert_eq!(eligible(&group).await, Err(Ineligible::Voters));
}
