//! Who may join, who is shut out, and the steps from the shared secret to keys.

use farm_core::apply::LEVEL;
use farm_core::command::{Body, Command};
use farm_core::electors::Electors;
use farm_core::id::{ClusterId, Decided, EntryId, NodeId};
use farm_core::keyring::{DataKeys, KeyChange, Newcomer, NodeKey, Roster, SecretUse, Ticket};
use farm_core::model::{Membership, Node, Role};
use farm_core::state::ClusterState;

use crate::world::{code, founding, node};

type Answer = Result<(), &'static str>;

fn key(number: u8) -> NodeKey {
    NodeKey { tls: [number; 32], exchange: [!number; 32] }
}

fn data(count: u32, owners: &[u8]) -> DataKeys {
    DataKeys { count, wrapped: owners.iter().map(|owner| (key(*owner), [*owner].into())).collect() }
}

fn witness(number: u8) -> Node {
    Node { role: Role::Witness, links: Vec::new(), ..node(number) }
}

/// Gives node 1 the first of `keys`, and so on.
fn list(keys: &[u8]) -> KeyChange {
    KeyChange::List((1..).map(NodeId).zip(keys.iter().copied().map(key)).collect())
}

struct Log {
    state: ClusterState,
    index: u64,
}

impl Log {
    /// The servers 1 and 2, and the witness 3, with a shared secret.
    fn upgraded() -> Self {
        let mut log = Self { state: ClusterState::unfounded(4), index: 0 };
        for body in
            [founding().body, Body::NodeJoin(node(2)), Body::NodeJoin(witness(3)), Body::FinalizeLevel(LEVEL)]
        {
            log.apply(body).unwrap();
        }
        log
    }

    /// The same nodes with keys.
    fn with_keys(secret: SecretUse) -> Self {
        let mut log = Self::upgraded();
        log.change(list(&[1, 2, 3])).unwrap();
        log.change(KeyChange::Use(data(1, &[1, 2]))).unwrap();
        log.state.keyring.secret = secret;
        log
    }

    fn apply(&mut self, body: Body) -> Answer {
        self.index += 1;
        let (before, entry) = (self.state.clone(), EntryId { index: self.index, ..EntryId::default() });
        let result = self.state.apply(&Command::any(body), entry).unwrap().result;
        assert!(result.is_ok() || self.state == before, "a refused command changed the state");
        result.map(drop).map_err(code)
    }

    fn change(&mut self, change: KeyChange) -> Answer {
        self.apply(Body::Keys(change))
    }

    fn admit(&mut self, node: Node, number: u8, ticket: Ticket) -> Answer {
        self.apply(Body::NodeAdmit(Box::new(Newcomer {
            node,
            key: key(number),
            ticket,
            data: data(1, &[number]),
        })))
    }

    fn take_over_from_two(&mut self) {
        let generation = self.state.generation.next(Decided::People, NodeId(1), 7);
        self.apply(Body::TakeOver { generation, overruled: vec![NodeId(2)] }).unwrap();
    }
}

#[test]
fn the_steps_to_keys_are_accepted_only_in_order_and_for_all_members() {
    let mut log = Log::upgraded();
    assert_eq!(log.change(KeyChange::EndSecret), Err("secret_in_use"));
    assert_eq!(log.change(KeyChange::Use(data(1, &[]))), Err("keys_changed"));
    assert_eq!(log.change(list(&[1, 2])), Err("keys_changed"));
    assert_eq!(log.change(list(&[1, 2, 2])), Err("key_taken"));
    log.change(list(&[1, 2, 3])).unwrap();
    for wrong in [data(1, &[1]), data(1, &[1, 2, 3]), data(2, &[1, 2])] {
        assert_eq!(log.change(KeyChange::Use(wrong)), Err("keys_changed"));
    }
    log.change(KeyChange::Use(data(1, &[1, 2]))).unwrap();
    assert_eq!(log.change(list(&[4, 5, 6])), Err("keys_changed"));
    assert_eq!(log.change(KeyChange::ShutOut(NodeId(2))), Err("secret_in_use"));
    log.change(KeyChange::EndSecret).unwrap();
    let ended = log.index;
    log.change(KeyChange::EndSecret).unwrap();
    assert_eq!((log.state.keyring.secret, log.state.keyring.clear_until), (SecretUse::Ended, ended));
}

#[test]
fn a_node_that_joins_between_two_steps_is_not_left_without_a_key() {
    let mut log = Log::upgraded();
    log.change(list(&[1, 2, 3])).unwrap();
    assert_eq!(log.admit(node(4), 4, Ticket::Secret), Err("secret_in_use"));
    log.apply(Body::NodeJoin(node(4))).unwrap();
    assert_eq!(log.change(KeyChange::Use(data(1, &[1, 2]))), Err("keys_changed"));
    assert_eq!(Log::with_keys(SecretUse::Accepted).apply(Body::NodeJoin(node(4))), Err("not_invited"));
}

#[test]
fn the_secret_of_a_new_cluster_admits_until_an_invitation_a_removal_or_the_command() {
    let endings: [fn(&mut Log) -> Answer; 3] = [
        |log| log.admit(node(6), 6, Ticket::Invitation),
        |log| log.apply(Body::NodeLeave(NodeId(2))),
        |log| log.change(KeyChange::EndSecret),
    ];
    for end in endings {
        let mut log = Log::with_keys(SecretUse::JoinOnly);
        log.admit(node(4), 4, Ticket::Secret).unwrap();
        log.admit(node(5), 5, Ticket::Secret).unwrap();
        end(&mut log).unwrap();
        assert_eq!(log.admit(node(7), 7, Ticket::Secret), Err("not_invited"));
    }
}

#[test]
fn a_key_brings_back_only_its_own_overruled_node() {
    let mut log = Log::with_keys(SecretUse::Ended);
    assert_eq!(log.admit(node(2), 2, Ticket::OwnKey), Err("name_taken"));
    assert_eq!(log.admit(node(4), 2, Ticket::Invitation), Err("not_invited"), "two nodes with one key");
    log.take_over_from_two();
    log.apply(Body::NodeOverrule(NodeId(3))).unwrap();
    for (name, number, who) in
        [(4, 2, "a clone"), (2, 9, "a stranger"), (2, 1, "another member"), (3, 3, "a witness as a server")]
    {
        assert_eq!(log.admit(node(name), number, Ticket::OwnKey), Err("not_invited"), "{who}");
    }
    log.admit(node(2), 2, Ticket::OwnKey).unwrap();
    assert_eq!(log.state.keyring.owner(&key(2).tls), Some(NodeId(log.index)));
    assert!(!log.state.keyring.needs_new_data_key());
}

#[test]
fn a_replacement_ends_the_key_of_the_lost_machine() {
    let mut log = Log::with_keys(SecretUse::Ended);
    log.take_over_from_two();
    log.admit(node(2), 9, Ticket::Invitation).unwrap();
    assert_eq!(log.state.keyring.owner(&key(2).tls), None);
    assert!(log.state.keyring.needs_new_data_key());
}

#[test]
fn a_node_that_was_told_to_leave_does_not_return_after_a_takeover() {
    let mut log = Log::with_keys(SecretUse::Ended);
    log.apply(Body::NodeLeave(NodeId(2))).unwrap();
    assert_eq!(log.admit(node(2), 2, Ticket::OwnKey), Err("not_invited"));
    log.take_over_from_two();
    assert_eq!(log.admit(node(2), 2, Ticket::OwnKey), Err("not_invited"));
}

#[test]
fn a_takeover_cancels_a_removal_only_while_the_survivor_has_its_key() {
    for (is_shut_out, expected) in [(false, Membership::Member), (true, Membership::Leaving)] {
        let mut log = Log::with_keys(SecretUse::Ended);
        log.state.electors = Electors::new([1, 2, 3].map(NodeId).into());
        log.apply(Body::NodeLeave(NodeId(1))).unwrap();
        if is_shut_out {
            log.change(KeyChange::ShutOut(NodeId(1))).unwrap();
        }
        log.take_over_from_two();
        assert_eq!(log.state.nodes[&NodeId(1)].membership, expected);
    }
}

#[test]
fn only_a_leaving_node_is_shut_out_and_never_the_quorum() {
    let mut log = Log::with_keys(SecretUse::Ended);
    log.state.electors = Electors::new([1, 2, 3].map(NodeId).into());
    assert_eq!(log.change(KeyChange::ShutOut(NodeId(2))), Err("node_busy"));
    for (id, answer) in [(2, Ok(())), (2, Ok(())), (3, Err("node_busy"))] {
        log.apply(Body::NodeLeave(NodeId(id))).unwrap();
        assert_eq!(log.change(KeyChange::ShutOut(NodeId(id))), answer);
    }
    assert!(log.state.roster(0).members.keys().eq(&[NodeId(1), NodeId(3)]));
}

#[test]
fn only_the_remaining_servers_get_the_next_data_key() {
    let mut log = Log::with_keys(SecretUse::Ended);
    log.admit(witness(4), 4, Ticket::Invitation).unwrap();
    assert_eq!(log.state.keyring.data, data(1, &[1, 2]));
    for (id, was_server) in [(3, false), (2, true)] {
        log.apply(Body::NodeLeave(NodeId(id))).unwrap();
        log.apply(Body::NodeRemove(NodeId(id))).unwrap();
        assert_eq!(log.state.keyring.needs_new_data_key(), was_server);
    }
    for wrong in [data(2, &[1, 2]), data(2, &[1, 4]), data(1, &[1])] {
        assert_eq!(log.change(KeyChange::Rotate(wrong)), Err("keys_changed"));
    }
    log.change(KeyChange::Rotate(data(2, &[1]))).unwrap();
    assert!(!log.state.keyring.needs_new_data_key());
    assert_eq!(log.admit(node(5), 5, Ticket::Invitation), Err("keys_changed"), "it would lack the new key");
}

#[test]
fn rosters_are_ordered_by_generation_and_then_by_index() {
    let mut log = Log::with_keys(SecretUse::Ended);
    let known = log.state.roster(10);
    assert!(known.supersedes(&Roster::default()) && log.state.roster(11).supersedes(&known));
    assert!(!log.state.roster(9).supersedes(&known));
    assert!(!Log::upgraded().state.roster(11).supersedes(&known), "it has no keys");
    assert!(!Roster { cluster: ClusterId([1; 16]), ..log.state.roster(11) }.supersedes(&known));
    log.take_over_from_two();
    assert!(log.state.roster(9).supersedes(&known) && !known.supersedes(&log.state.roster(9)));
}

#[test]
fn a_witness_proposes_only_changes_of_its_own_record() {
    let me = NodeId(3);
    let allowed = |body| Command::any(body).is_allowed_for_witness(me);
    assert!(allowed(Body::NodeLeave(me)) && allowed(Body::NodeUpdate(Node { id: me, ..witness(3) })));
    assert!(!allowed(Body::NodeUpdate(Node { id: me, ..node(3) })), "it would be a server");
    assert!(!allowed(Body::NodeLeave(NodeId(2))) && !allowed(Body::NodeJoin(node(4))));
    assert!(!allowed(Body::Keys(KeyChange::Rotate(data(2, &[1, 2])))));
}

#[test]
fn after_a_split_brain_a_removal_wins_against_the_higher_generation() {
    let mut log = Log::with_keys(SecretUse::Ended);
    let generation = log.state.generation.next(Decided::People, NodeId(2), 7);
    let of_two = Roster { generation, ..log.state.roster(10) };
    let shuts_out = |theirs| {
        let next = of_two.clone().reconciled(theirs, &key(2).tls);
        next.supersedes(&of_two) && next.owner(&key(2).tls).is_none()
    };
    log.take_over_from_two();
    assert!(log.state.generation < generation && !shuts_out(log.state.roster(11)));
    log.apply(Body::NodeLeave(NodeId(2))).unwrap();
    log.change(KeyChange::ShutOut(NodeId(2))).unwrap();
    assert!(shuts_out(log.state.roster(12)));
}
