//! What the loss of a node or a room would do.

use std::collections::BTreeSet;

use farm_core::electors::Electors;
use farm_core::id::NodeId;
use farm_core::model::Profile;
use farm_core::state::ClusterState;
use farm_core::survival::{FailingServers, Loss, Lost, SlowPaths, View, losses, notes};
use farm_core::tiebreak::decide::Kind;
use farm_core::tiebreak::{SelfTest, TieBreak};
use farm_core::time::UnixTime;

use crate::settled::{settled, web};

/// A farm in which all nodes vote and the last `witnesses` serve nothing. `rooms` gives the room of each node.
struct Case {
    state: ClusterState,
    present: BTreeSet<NodeId>,
    voters: BTreeSet<NodeId>,
    deaf: BTreeSet<NodeId>,
    slow: SlowPaths,
    failing: FailingServers,
}

impl Case {
    fn of(servers: u8, witnesses: u8, rooms: &[&str]) -> Self {
        let state = settled(servers, witnesses, rooms, 4);
        let all: BTreeSet<NodeId> = state.nodes.keys().copied().collect();
        Self {
            state,
            present: all.clone(),
            voters: all,
            deaf: BTreeSet::new(),
            slow: SlowPaths::new(),
            failing: FailingServers::new(),
        }
    }

    fn nth(&self, n: usize) -> NodeId {
        *self.state.nodes.keys().nth(n - 1).expect("so many nodes")
    }

    fn view(&self) -> View<'_> {
        View {
            state: &self.state,
            present: &self.present,
            voters: &self.voters,
            deaf: &self.deaf,
            slow: &self.slow,
            failing: &self.failing,
        }
    }

    /// The losses that end the service.
    fn fatal(&self) -> Vec<Loss> {
        losses(&self.view()).into_iter().filter(|loss| !loss.reasons.is_empty()).collect()
    }
}

#[test]
fn three_votes_survive_the_loss_of_one_and_two_of_none() {
    assert!(Case::of(3, 0, &[]).fatal().is_empty());
    assert!(Case::of(2, 1, &[]).fatal().is_empty());
    let two = Case::of(2, 0, &[]).fatal();
    assert_eq!(two.len(), 2);
    assert!(two[0].reasons[0].contains("without node1, 1 of 2 voters are left"), "{two:?}");
    assert!(two[0].cure.contains("--role witness"), "{two:?}");
    let one = Case::of(1, 0, &[]).fatal();
    assert!(one[0].cure.contains("second server"), "{one:?}");
    assert!(one[0].reasons.iter().any(|r| r.contains("no other node could serve the clients of web")));
}

#[test]
fn a_server_that_fails_its_clients_is_no_substitute() {
    let mut case = Case::of(3, 0, &[]);
    case.failing.insert((web(), case.nth(1)));
    assert!(case.fatal().is_empty());
    case.failing.insert((web(), case.nth(2)));
    let fatal = case.fatal();
    assert_eq!(fatal.len(), 1, "{fatal:?}");
    assert_eq!((&fatal[0].lost, fatal[0].cure.text.as_str()), (&Lost::Node(case.nth(3)), "farmctl status"));
}

#[test]
fn a_router_lets_either_of_two_servers_go_on_and_no_witness_serve() {
    let with = |servers: u8, witnesses: u8, failure: &str, profile: Profile| {
        let mut case = Case::of(servers, witnesses, &[]);
        let nodes = case.state.nodes.keys().copied().collect();
        let (at, unfit) = (UnixTime(1), [].into());
        let rehearsed = SelfTest { at, nodes, profile, failure: failure.into(), again: false, unfit };
        case.state.tie_break = Some(TieBreak {
            kind: Kind::Exclusive,
            routers: [([192, 0, 2, 1].into(), [2, 0, 0, 0, 0, 9])].into(),
            address: Some([192, 0, 2, 99].into()),
            start_alone: None,
            rehearsed: Some(rehearsed),
        });
        case
    };
    let now = Case::of(2, 0, &[]).state.profile;
    assert!(with(2, 0, "", now).fatal().is_empty());
    let mut alone = with(2, 0, "", now);
    alone.present.pop_last();
    assert_eq!(alone.fatal().len(), 2, "it was not decided that the other one can be done without");
    let mut deaf = with(2, 0, "", now);
    deaf.deaf.insert(deaf.nth(1));
    let fatal = deaf.fatal();
    assert_eq!(fatal.len(), 1, "the other one is answered");
    assert_eq!(fatal[0].lost, Lost::Node(deaf.nth(2)));
    assert!(fatal[0].reasons.iter().any(|r| r.contains("do not answer node1")), "{fatal:?}");
    assert!(fatal[0].cure.contains("bring the router back"), "{fatal:?}");
    assert_eq!(with(2, 0, "it is no lock", now).fatal().len(), 2);
    assert_eq!(with(2, 0, "", Profile::Virtual).fatal().len(), 2, "tried with another timing");
    assert_eq!(with(1, 1, "", now).fatal().len(), 1, "a witness that is left serves nobody");
    let mut new = with(2, 0, "", now);
    if let Some(tie_break) = new.state.tie_break.as_mut() {
        tie_break.rehearsed.as_mut().expect("set above").nodes.pop_last();
    }
    assert_eq!(new.fatal().len(), 2, "one has not taken part");
}

#[test]
fn a_distant_voter_cannot_complete_a_quorum() {
    let fatal = |servers: u8, witnesses: u8, slow: &[(usize, usize)]| {
        let mut case = Case::of(servers, witnesses, &[]);
        case.slow = slow.iter().map(|(from, to)| (case.nth(*from), case.nth(*to))).collect();
        let fatal = case.fatal();
        assert!(fatal.iter().all(|loss| loss.cure.contains("network_slow")), "{fatal:?}");
        let is_fatal = |n: &usize| fatal.iter().any(|loss| loss.lost == Lost::Node(case.nth(*n)));
        (1..=case.state.nodes.len()).filter(is_fatal).collect::<Vec<usize>>()
    };
    assert_eq!(fatal(2, 1, &[(1, 3), (2, 3)]), [1, 2]);
    assert_eq!(fatal(2, 1, &[(1, 3)]), [2]);
    assert_eq!(fatal(3, 0, &[(1, 2), (2, 1)]), [3]);
    assert!(fatal(4, 1, &[(1, 5), (2, 5), (3, 5), (4, 5)]).is_empty());
}

#[test]
fn who_is_gone_already_makes_the_others_precious() {
    let mut case = Case::of(2, 1, &[]);
    let third = case.nth(3);
    case.present.remove(&third);
    let fatal = case.fatal();
    assert_eq!(fatal.len(), 2, "{fatal:?}");
    assert!(fatal[0].cure.starts_with("bring node3 back"), "{fatal:?}");
    assert!(losses(&case.view())[2].gone);
    assert!(notes(&case.view())[0].contains("node3 does not respond and still has a vote"));
    // One of two nodes is gone and there is no tie-break, so the service is already down.
    let mut case = Case::of(2, 0, &[]);
    let second = case.nth(2);
    case.present.remove(&second);
    let ended = &losses(&case.view())[1];
    assert!(ended.gone && ended.reasons[0].contains("without node2, 1 of 2 voters are left"), "{ended:?}");
    assert!(ended.cure.starts_with("bring node2 back"), "{ended:?}");
    // Of five two may go one after the other, as soon as the voters have followed the living.
    let mut case = Case::of(5, 0, &[]);
    let gone: BTreeSet<NodeId> = [case.nth(4), case.nth(5)].into();
    case.present = &case.present - &gone;
    assert_eq!(case.fatal().len(), 3);
    case.voters = &case.voters - &gone;
    assert!(notes(&case.view())[0].contains("being changed"));
    case.state.electors = Electors::new(case.voters.clone());
    assert!(case.fatal().is_empty() && notes(&case.view()).is_empty());
}

#[test]
fn a_room_takes_all_that_stands_in_it() {
    let lit = Case::of(2, 1, &["east", "west", "north"]);
    assert!(lit.fatal().is_empty());
    assert_eq!(losses(&lit.view()).len(), 6);
    let dark = Case::of(2, 1, &["east", "west", "west"]).fatal();
    assert_eq!(dark.len(), 1, "{dark:?}");
    assert_eq!(dark[0].lost, Lost::Room("west".into()));
    assert!(dark[0].cure.contains("three rooms"), "{dark:?}");
    let without = Case::of(4, 1, &["east", "east", "west", "west", "north"]);
    assert!(without.fatal().is_empty());
}
