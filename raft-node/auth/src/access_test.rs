use farm_core::access::{ApiToken, User};

use super::cookie::{Login, VALID_FOR};
use super::*;

const NOW: UnixTime = UnixTime(1_800_000_000_000);
const CLIENT: &str = "192.0.2.50";
const ENDED: Caller = Caller::Rejected(Denial::LoginExpired);

fn vault() -> Vault {
    Vault::import(&[7; 32])
}

fn from(address: &str, encrypted: bool, credential: Credential) -> Origin {
    Origin::Network {
        address: address.parse().unwrap(),
        channel: Channel::Http,
        encrypted,
        credential: Some(credential),
    }
}

fn with_alice(user: User) -> Access {
    Access { users: [("alice".into(), user)].into(), ..Access::default() }
}

fn alice() -> User {
    User::new(UserRole::Control, [1].into())
}

fn cookie() -> String {
    let login = Login { name: "alice", password: &[1], address: CLIENT.parse().unwrap(), began: UnixTime(5) };
    login.cookie(&vault(), NOW).unwrap()
}

#[test]
fn a_cookie_is_valid_for_eight_hours_from_its_address_over_tls() {
    let check = |address, encrypted, now| {
        from(address, encrypted, Credential::Cookie(cookie())).identify(
            &with_alice(alice()),
            &vault(),
            UnixTime(now),
        )
    };
    let user = Caller::User { name: "alice".into(), role: UserRole::Control, began: UnixTime(5) };
    let valid = VALID_FOR.as_millis();
    assert_eq!(check(CLIENT, true, NOW.0 + valid - 1), user);
    assert_eq!(check("::ffff:192.0.2.50", true, NOW.0 - 60_000), user);
    assert_eq!(check(CLIENT, true, NOW.0 + valid), ENDED);
    assert_eq!(check(CLIENT, true, NOW.0 - valid), ENDED);
    assert_eq!(check("192.0.2.51", true, NOW.0), ENDED);
    assert_eq!(check(CLIENT, false, NOW.0), Caller::Rejected(Denial::TlsRequired));
}

#[test]
fn a_cookie_follows_its_user_and_the_data_key() {
    let origin = from(CLIENT, true, Credential::Cookie(cookie()));
    let check = |user| origin.identify(&with_alice(user), &vault(), NOW);
    assert_eq!(check(User { role: UserRole::Monitor, ..alice() }).role(), Some(UserRole::Monitor));
    assert_eq!(check(User { password: [2].into(), ..alice() }), ENDED);
    assert_eq!(check(User { logged_out: [UnixTime(5)].into(), ..alice() }), ENDED);
    assert_eq!(origin.identify(&Access::default(), &vault(), NOW), ENDED);
    for other in [vault().with_new_key().unwrap(), Vault::default()] {
        assert_eq!(origin.identify(&with_alice(alice()), &other, NOW), ENDED);
    }
}

#[test]
fn a_changed_or_shortened_cookie_is_rejected() {
    let value = cookie();
    for at in 0..value.len() {
        let mut changed = value.clone();
        changed.replace_range(at..=at, if value[at..].starts_with('A') { "Q" } else { "A" });
        for wrong in [changed, value[..at].into()] {
            let origin = from(CLIENT, true, Credential::Cookie(wrong));
            assert_eq!(origin.identify(&with_alice(alice()), &vault(), NOW), ENDED, "at {at}");
        }
    }
}

#[test]
fn a_token_needs_no_vault_and_only_reads_if_others_can_see_it() {
    let (value, hash) = token::generate().unwrap();
    let token = ApiToken { role: UserRole::Admin, hash, created: UnixTime(0), expires: NOW };
    let access = Access { tokens: [("ci".into(), token)].into(), ..Access::default() };
    let shown = Credential::bearer(&format!("bearer  {value} ")).unwrap();
    let check = |address, tls, now| {
        from(address, tls, shown.clone()).identify(&access, &Vault::default(), UnixTime(now))
    };
    assert_eq!(check(CLIENT, true, NOW.0 - 1).role(), Some(UserRole::Admin));
    assert_eq!(check("::1", false, 0).role(), Some(UserRole::Admin));
    assert_eq!(check(CLIENT, false, 0).role(), Some(UserRole::Monitor));
    assert_eq!(check(CLIENT, true, NOW.0), Caller::Rejected(Denial::TokenExpired { at: NOW }));
    assert_eq!(Credential::bearer(&format!("Basic {value}")), None);
    assert!(!format!("{:?}", from(CLIENT, true, shown)).contains(&value));
}

#[test]
fn a_stored_password_is_salted_and_belongs_to_one_user() {
    let right = " mot dé 🔑 ";
    let seal = |password| password::seal(&vault(), "alice", password);
    let stored = seal(right).unwrap();
    let verify = |name, stored, password| password::verify(&vault(), name, stored, password).unwrap();
    assert!(verify("alice", stored.as_deref(), right));
    assert!(!verify("alice", stored.as_deref(), right.trim()));
    assert!(!verify("bob", stored.as_deref(), right));
    assert!(!verify("bob", None, ""));
    assert_ne!(seal(right).unwrap(), stored);
    assert_eq!(seal(right.trim_end()).unwrap_err().code, "bad_password");
}

#[test]
fn the_setup_code_can_be_typed_or_pasted() {
    let code = setup_code::of(&vault()).unwrap();
    for typed in
        [code.to_uppercase(), code.replace('-', " ") + "\r\n", format!("https://node1:9010/setup#{code}")]
    {
        assert!(setup_code::matches(&vault(), &typed), "{typed}");
    }
    assert!(!setup_code::matches(&vault(), &code[1..]));
    assert!(!setup_code::matches(&vault().with_new_key().unwrap(), &code));
    assert!(!setup_code::matches(&Vault::default(), ""));
}

#[test]
fn a_password_link_ends_with_its_time_its_password_or_its_user() {
    let expires = UnixTime(NOW.0 + 1);
    let code = password_link::code(&vault(), "alice", &alice().password, expires).unwrap();
    let user_of = |typed: &str, access: &Access, now| password_link::verify(typed, access, &vault(), now);
    let access = with_alice(alice());
    let from_a_mail = format!("<https://192.0.2.11:9010/password#{}\r\n {}>.", &code[..30], &code[30..]);
    for typed in [&code, &from_a_mail] {
        assert_eq!(user_of(typed, &access, NOW).as_deref(), Some("alice"));
    }
    assert_eq!(user_of(&code, &access, expires), None);
    assert_eq!(user_of(&code, &with_alice(User { password: [2].into(), ..alice() }), NOW), None);
    assert_eq!(user_of(&code, &Access::default(), NOW), None);
    for at in 0..code.len() {
        let mut mistyped = code.clone();
        mistyped.replace_range(at..=at, if &code[at..=at] == "b" { "c" } else { "b" });
        assert_eq!([&mistyped, &code[..at]].map(|typed| user_of(typed, &access, NOW)), [None, None]);
    }
}
