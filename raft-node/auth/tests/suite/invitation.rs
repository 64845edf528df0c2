//! Tokens for joining.

use farm_auth::invitation::{Invitations, JoinToken, Side};
use farm_auth::tls::{Alpn, Session};
use farm_core::model::Role;
use farm_core::time::{BootTime, Span};

use crate::code;

const SERVER: [u8; 32] = [1; 32];

fn session(newcomer: u8) -> Session {
    Session { peer: [newcomer; 32], alpn: Alpn::Admission, exporter: [!newcomer; 32] }
}

struct Invited {
    invitations: Invitations,
    token: JoinToken,
    now: BootTime,
    is_member: bool,
}

impl Invited {
    fn new(role: Role) -> Self {
        let (mut invitations, now) = (Invitations::default(), BootTime(0) + Span::seconds(3600));
        let token = invitations.create(&SERVER, role, now).unwrap();
        Self { invitations, token, now, is_member: false }
    }

    fn ask(&mut self, newcomer: u8, role: Role) -> String {
        let proof = self.token.join_key().prove(Side::Newcomer, &session(newcomer));
        code(self.invitations.take(&session(newcomer), &proof, role, self.is_member, self.now))
    }
}

#[test]
fn a_token_is_read_as_people_paste_it() {
    let text = Invited::new(Role::Server).token.to_string();
    let (start, end) = text.split_at(30);
    for pasted in [
        text.to_uppercase(),
        format!("\u{feff}{text}\r\n"),
        format!("\u{a0}“{text}”."),
        format!("'{start}\\\n  {end}'"),
        format!("> {start}\u{200b}-\n> {end}"),
    ] {
        let token: JoinToken = pasted.parse().unwrap();
        assert_eq!(token.to_string(), text, "{pasted:?}");
        assert!(token.is_from(&SERVER) && !token.is_from(&[2; 32]));
    }
}

#[test]
fn a_cut_or_mistyped_token_is_noticed() {
    let text = Invited::new(Role::Server).token.to_string();
    for at in 0..text.len() {
        let (start, end) = (&text[..at], &text[at + 1..]);
        let other = if text[at..].starts_with('a') { 'b' } else { 'a' };
        for wrong in [
            start.to_owned(),
            format!("{start}{end}"),
            format!("{start}{other}{end}"),
            format!("{start}0{end}"),
            format!("{text}{start}a"),
        ] {
            assert_eq!(code(wrong.parse::<JoinToken>()), "token_mistyped", "{wrong}");
        }
    }
}

#[test]
fn a_token_is_valid_for_fifteen_minutes() {
    for (seconds, answer) in [(899, "ok"), (900, "token_unknown")] {
        let mut invited = Invited::new(Role::Server);
        invited.now = invited.now + Span::seconds(seconds);
        assert_eq!(invited.ask(2, Role::Server), answer);
    }
}

#[test]
fn a_token_admits_one_node_once() {
    let mut invited = Invited::new(Role::Server);
    assert_eq!(invited.ask(2, Role::Server), "ok");
    assert_eq!(invited.ask(3, Role::Server), "token_used");
    assert_eq!(invited.ask(2, Role::Server), "ok", "a retry after a refusal");
    invited.invitations.set_used(&session(2).peer, true);
    invited.is_member = true;
    assert_eq!(invited.ask(2, Role::Server), "ok", "a retry after a lost answer");
    invited.is_member = false;
    assert_eq!(invited.ask(2, Role::Server), "token_used", "after its removal");
}

#[test]
fn a_token_for_a_witness_admits_no_server() {
    let mut invited = Invited::new(Role::Witness);
    assert_eq!(invited.ask(2, Role::Server), "token_for_witness");
    assert_eq!(invited.ask(3, Role::Witness), "ok");
}

#[test]
fn a_proof_counts_for_one_token_one_connection_and_one_side() {
    let mut invited = Invited::new(Role::Server);
    let (key, own) = (invited.token.join_key(), session(2));
    for wrong in [
        Invited::new(Role::Server).token.join_key().prove(Side::Newcomer, &own),
        key.prove(Side::Newcomer, &Session { exporter: [0; 32], ..own }),
        key.prove(Side::Member, &own),
        Vec::new(),
    ] {
        assert_eq!(
            code(invited.invitations.take(&own, &wrong, Role::Server, false, invited.now)),
            "token_unknown"
        );
    }
    assert_eq!(invited.ask(3, Role::Server), "ok", "wrong attempts do not use it up");
}
