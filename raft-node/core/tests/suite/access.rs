//! Commands about users, tokens and the authority.

use farm_core::access::AccessChange::{
    self, AddFirstAdmin, AddToken, AddUser, LogOut, OpenAtSecretJoin, RemoveUser, SetAuthority, SetClosed,
    SetUser,
};
use farm_core::access::{ApiToken, Authority, User, UserRole};
use farm_core::apply::LEVEL;
use farm_core::command::{Body, Command};
use farm_core::id::{EntryId, NodeId};
use farm_core::keyring::{DataKeys, Newcomer, NodeKey, SecretUse, Ticket};
use farm_core::limits;
use farm_core::state::ClusterState;
use farm_core::time::UnixTime;

use crate::world::{code, founding, node};

fn founded(secret: SecretUse) -> ClusterState {
    let (mut state, mut command) = (ClusterState::default(), Command { level: LEVEL, ..founding() });
    if let Body::Found { keyring, .. } = &mut command.body {
        (keyring.secret, keyring.data.count) = (secret, 1);
    }
    assert!(state.apply(&command, EntryId { index: 1, ..EntryId::default() }).unwrap().is_applied());
    state
}

fn change(state: &mut ClusterState, change: AccessChange) -> Result<(), &'static str> {
    let before = state.clone();
    let outcome = state.apply(&Command::any(Body::Access(change)), EntryId::default()).unwrap();
    assert!(outcome.is_applied() || *state == before);
    outcome.result.map(drop).map_err(code)
}

fn user(role: UserRole) -> User {
    User::new(role, [1].into())
}

#[test]
fn a_new_farm_is_closed_and_one_with_a_shared_secret_is_open() {
    assert!(founded(SecretUse::JoinOnly).access.closed);
    let mut old = founded(SecretUse::Required);
    assert!(!old.access_on(NodeId(1)).unwrap().closed);
    assert_eq!(change(&mut old, SetClosed(true)), Err("secret_in_use"));
    assert_eq!(old.access_on(NodeId(9)), None, "a later member that replays this state must not fall open");
    assert_eq!(ClusterState::default().access_on(NodeId(1)), None);
}

/// Admits node `number`, and returns whether that is reported to have opened the farm.
fn join(state: &mut ClusterState, number: u8, ticket: Ticket) -> bool {
    let key = NodeKey { tls: [number; 32], exchange: [number; 32] };
    let data = DataKeys { count: 1, wrapped: [(key, [number].into())].into() };
    let admit = Command::any(Body::NodeAdmit(Box::new(Newcomer { node: node(number), key, ticket, data })));
    let outcome = state.apply(&admit, EntryId { index: number.into(), ..EntryId::default() }).unwrap();
    assert_eq!(outcome.refusal(), None);
    outcome.events.iter().any(|event| event.kind.code().as_str() == "access_opened")
}

#[test]
fn only_an_untouched_farm_opens_at_its_first_join_and_only_by_the_secret() {
    let token =
        ApiToken { role: UserRole::Monitor, hash: [0; 32], created: UnixTime(1), expires: UnixTime(2) };
    let add_user = || AddUser("ann".into(), user(UserRole::Monitor));
    let cases = [
        (vec![OpenAtSecretJoin], Ticket::Secret, true),
        (vec![OpenAtSecretJoin], Ticket::Invitation, false),
        (vec![], Ticket::Secret, false),
        (vec![OpenAtSecretJoin, SetClosed(true)], Ticket::Secret, false),
        (vec![OpenAtSecretJoin, SetClosed(false), SetClosed(true)], Ticket::Secret, false),
        (vec![OpenAtSecretJoin, AddToken("ci".into(), token)], Ticket::Secret, false),
        (vec![OpenAtSecretJoin, AddFirstAdmin("ann".into(), user(UserRole::Admin))], Ticket::Secret, false),
        (vec![OpenAtSecretJoin, add_user(), RemoveUser("ann".into())], Ticket::Secret, false),
        (vec![add_user(), OpenAtSecretJoin], Ticket::Secret, false),
    ];
    for (changes, ticket, opens) in cases {
        let state = &mut founded(SecretUse::JoinOnly);
        changes.iter().for_each(|made| change(state, made.clone()).unwrap());
        assert!(state.access.closed, "{changes:?}");
        assert_eq!((join(state, 2, ticket), !state.access.closed), (opens, opens), "{changes:?}, {ticket:?}");
        assert!(!state.access.opens_at_secret_join, "{changes:?}, {ticket:?}");
    }
}

#[test]
fn the_set_up_ends_for_good_with_the_first_administrator() {
    let state = &mut founded(SecretUse::Ended);
    let demote = || SetUser { name: "ann".into(), role: Some(UserRole::Control), password: Some([2].into()) };
    assert_eq!(change(state, AddUser("wall".into(), user(UserRole::Monitor))), Ok(()));
    assert_eq!(change(state, AddFirstAdmin("wall".into(), user(UserRole::Admin))), Err("user_exists"));
    assert_eq!(change(state, AddFirstAdmin("ann".into(), user(UserRole::Admin))), Ok(()));
    assert_eq!(change(state, AddFirstAdmin("bob".into(), user(UserRole::Admin))), Err("setup_done"));
    assert_eq!(change(state, RemoveUser("ann".into())), Err("last_admin"));
    assert_eq!(change(state, demote()), Err("last_admin"));
    assert_eq!(change(state, AddUser("bob".into(), user(UserRole::Admin))), Ok(()));
    assert_eq!(change(state, demote()), Ok(()));
    assert_eq!(state.access.users["ann"], User::new(UserRole::Control, [2].into()));
}

#[test]
fn names_and_their_number_are_limited() {
    let state = &mut founded(SecretUse::Ended);
    let mut add = |name: &str| change(state, AddUser(name.into(), user(UserRole::Monitor)));
    for name in ["", "..", "-a", "a b", "a\n", "a/b", "Ann", "é", &"a".repeat(64)] {
        assert_eq!(add(name), Err("bad_name"), "{name:?}");
    }
    (0..limits::ACCOUNTS).try_for_each(|n| add(&format!("{n}_jean-luc@example.org"))).unwrap();
    assert_eq!(add("more"), Err("access_full"));
}

#[test]
fn an_ended_login_stays_ended_although_few_are_remembered() {
    let state = &mut founded(SecretUse::Ended);
    change(state, AddUser("ann".into(), user(UserRole::Admin))).unwrap();
    let ended = || (1..=100).map(|n| UnixTime(2 * n));
    for began in ended() {
        change(state, LogOut("ann".into(), began)).unwrap();
        assert!(!state.access.users["ann"].has_logged_out(UnixTime(began.0 - 1)));
    }
    let ann = &state.access.users["ann"];
    assert!(ended().all(|began| ann.has_logged_out(began)));
    assert_eq!(ann.logged_out.len(), 32);
}

#[test]
fn of_two_servers_that_create_an_authority_one_wins() {
    let state = &mut founded(SecretUse::Ended);
    let mut set = |certificate: &str, data_key, replaces: Option<&str>| {
        let authority = Authority { certificate: certificate.into(), key: [1].into(), data_key };
        change(state, SetAuthority { authority, replaces: replaces.map(String::from) })
    };
    assert_eq!(set("a", 1, None), Ok(()));
    assert_eq!(set("b", 1, None), Err("keys_changed"));
    assert_eq!(set("b", 0, Some("a")), Err("keys_changed"));
    assert_eq!(set("b", 1, Some("a")), Ok(()));
}
